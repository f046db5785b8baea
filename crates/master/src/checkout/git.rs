//! Runs git in one repository. Nothing is written there, and nothing is fetched.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Output;

use bstr::{BString, ByteSlice};
use nix::unistd::{User, geteuid, getgrouplist};

use dsau_base::sys::child::{self, QUERY_TIMEOUT};
use dsau_base::sys::process::{self, Argv, Command};
use dsau_base::text::{error_text, read_file};

/// The most characters that are kept of a message of git.
const MAX_MESSAGE: usize = 300;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GitError {
    #[error("git is not installed")]
    NotInstalled,
    /// `message` is git's own, and `user` is the account that git ran as.
    #[error("{message}")]
    Failed { message: String, user: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Repository {
    /// The directory that has `.git`.
    top: PathBuf,
}

pub(super) fn is_repository(dir: &Path) -> bool {
    dir.join(".git").symlink_metadata().is_ok()
}

/// Text from git on one line, with at most `length` characters.
pub(super) fn printable(text: &[u8], length: usize) -> String {
    text.chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .take(length)
        .collect()
}

/// The records of an output with `-z`.
pub(super) fn records(output: &[u8]) -> impl Iterator<Item = &[u8]> {
    output.split_str("\0").filter(|record| !record.is_empty())
}

impl Repository {
    pub fn at(top: &Path) -> Repository {
        Repository { top: top.into() }
    }

    pub fn top(&self) -> &Path {
        &self.top
    }

    /// The permissions that the umask of the clone leaves to a file.
    pub fn file_mode(&self) -> io::Result<u32> {
        let marker = self.top.join(".git");
        // Git creates these two once, and most of its other files again and again. In a linked worktree `.git` is a file.
        let created = if marker.is_dir() {
            marker.join("objects")
        } else {
            marker
        };
        Ok(created.metadata()?.mode() & 0o666)
    }

    /// The standard output of a command that must succeed.
    pub(super) fn ask(&self, query: &[impl AsRef<[u8]>], input: &[u8]) -> Result<Vec<u8>, GitError> {
        Ok(self.succeed(query, input)?.stdout)
    }

    /// As [`Repository::ask`], with the warnings too.
    pub(super) fn succeed(&self, query: &[impl AsRef<[u8]>], input: &[u8]) -> Result<Output, GitError> {
        let output = self.run(query, input)?;
        if output.status.success() {
            return Ok(output);
        }
        Err(self.failure_of(&output))
    }

    /// Runs a command that answers yes with the status 0, and no with the status 1.
    pub(super) fn holds(&self, query: &[impl AsRef<[u8]>]) -> Result<bool, GitError> {
        let output = self.run(query, b"")?;
        match output.status.code() {
            Some(status @ (0 | 1)) => Ok(status == 0),
            _ => Err(self.failure_of(&output)),
        }
    }

    fn failure_of(&self, output: &Output) -> GitError {
        let is_reason = |line: &&[u8]| !line.is_empty() && !line.starts_with(b"warning: ");
        let status = format!("git exited with status {}", child::code(output.status));
        self.failure(output.stderr.lines().find(is_reason).unwrap_or(status.as_bytes()))
    }

    pub(super) fn failure(&self, message: &[u8]) -> GitError {
        let uid = match self.owner() {
            Ok(owner) if geteuid().is_root() => owner.uid().into(),
            _ => geteuid(),
        };
        let user = User::from_uid(uid).ok().flatten();
        GitError::Failed {
            message: printable(message, MAX_MESSAGE),
            user: user.map_or_else(|| format!("user {uid}"), |user| user.name),
        }
    }

    fn run(&self, query: &[impl AsRef<[u8]>], input: &[u8]) -> Result<Output, GitError> {
        let failed = |error: io::Error| self.failure(format!("cannot run git: {}", error_text(&error)).as_bytes());
        let command = self.command(query).map_err(failed)?;
        process::output(&command, input).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => GitError::NotInstalled,
            _ => failed(error),
        })
    }

    /// The metadata of the git directory, whose owner controls the configuration. Usually that directory is `.git`. In a linked worktree
    /// or a submodule, `.git` is a file with the line `gitdir: PATH`.
    fn owner(&self) -> io::Result<fs::Metadata> {
        let marker = self.top.join(".git");
        let text = read_file(&marker).unwrap_or_default();
        let named = text.strip_prefix(b"gitdir: ");
        let dir = named.map_or(marker.clone(), |dir| self.top.join(dir.trim_end().to_path_lossy()));
        dir.metadata().or_else(|_| marker.symlink_metadata())
    }

    /// Builds the command for a query. The configuration of a repository can make git start programs, so root runs git as the owner of
    /// the repository.
    fn command(&self, query: &[impl AsRef<[u8]>]) -> io::Result<Command> {
        let owner = self.owner()?;
        let is_root = geteuid().is_root();
        let options = ["git", "--no-optional-locks", "-c", "core.fsmonitor=false", "-C"];
        let mut words = Vec::from(options.map(BString::from));
        words.push(self.top.as_os_str().as_encoded_bytes().into());

        // With these options git does not search for the repository. So it neither skips a damaged one, nor checks who owns the directory
        // around it. That check is needless only if git runs as the owner of the repository.
        if is_root || owner.uid() == geteuid().as_raw() {
            words.extend(["--git-dir=.git", "--work-tree=."].map(BString::from));
        }
        words.extend(query.iter().map(|word| BString::from(word.as_ref())));

        let mut command = Command::new(Argv::Direct(words));
        command.search_path = true;
        command.timeout = Some(QUERY_TIMEOUT);
        // A git hook that runs dsau has GIT_DIR and the like, which would select the repository of the hook instead.
        let names = std::env::vars_os().map(|(name, _)| name);
        command.unset = Vec::from_iter(names.filter(|name| name.as_encoded_bytes().starts_with(b"GIT_")));
        command.env = vec![("LC_ALL".into(), "C".into()), ("GIT_NO_LAZY_FETCH".into(), "1".into())];

        if is_root && owner.uid() != 0 {
            let user = User::from_uid(owner.uid().into())?;
            let groups_of = |user: &User| getgrouplist(&CString::new(user.name.as_str()).ok()?, user.gid).ok();
            let groups = user.as_ref().and_then(groups_of).unwrap_or_default();
            command.groups = Vec::from_iter(groups.iter().map(|group| group.as_raw()));
            command.uid = Some(owner.uid());
            command.gid = Some(owner.gid());
            let home = user.map_or("/".into(), |user| user.dir);
            command.env.extend([
                ("XDG_CONFIG_HOME".into(), home.join(".config").into()),
                ("HOME".into(), home.into()),
            ]);
        }
        Ok(command)
    }
}
