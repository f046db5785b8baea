//! What git says about the working tree or a checkout. Nothing is written there.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::{BString, ByteSlice, ByteVec};
use nix::unistd::{User, geteuid};

use dsau_base::sys::process::{self, Argv, Command};

/// Characters of a message of git, an author, or the hash and subject of a commit.
const MAX_TEXT: usize = 100;

/// The directory of the tree that is a repository.
pub fn git_repository(tree: &Path) -> Option<PathBuf> {
    let places = [tree.to_path_buf(), tree.join("inputs"), tree.join("master_files")];
    places.into_iter().find(|place| place.join(".git").exists())
}

/// The last commit of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    /// `a1b2c3d Subject`; `a1b2c3d-dirty Subject` with changes since.
    pub title: String,
    pub author: String,
}

/// A directory that git tracks.
#[derive(Clone, Debug)]
pub(crate) struct Repository {
    dir: PathBuf,
    /// The `.git` of that directory, or of one above it.
    marker: PathBuf,
}

impl Repository {
    pub fn of_working_tree(tree: &Path) -> Option<Repository> {
        let dir = git_repository(tree)?;
        Some(Repository {
            marker: dir.join(".git"),
            dir,
        })
    }

    /// The site of a checkout may be a subdirectory of its repository.
    pub fn of_checkout(dir: &Path) -> Option<Repository> {
        let above = || {
            let marker = dir
                .ancestors()
                .map(|dir| dir.join(".git"))
                .find(|marker| marker.exists())?;
            let repository = Repository {
                dir: dir.into(),
                marker,
            };
            repository
                .git(&["ls-files", "--error-unmatch", "inputs/cfagent.conf"])
                .is_ok()
                .then_some(repository)
        };
        Repository::of_working_tree(dir).or_else(above)
    }

    /// `None` without a commit.
    pub fn commit(&self) -> io::Result<Option<Commit>> {
        let format = "--format=%an%x09%h %s";
        let log = self.git(&[
            "log",
            "-1",
            "--no-show-signature",
            format,
            "--ignore-missing",
            "HEAD",
            "--",
        ])?;
        let Some((author, title)) = log.first().and_then(|line| line.split_once_str("\t")) else {
            return Ok(None);
        };
        let is_dirty = !self
            .git(&["status", "--porcelain", "--untracked-files=normal", "--", "."])?
            .is_empty();
        let title = printable(title);
        Ok(Some(Commit {
            title: if is_dirty {
                title.replacen(' ', "-dirty ", 1)
            } else {
                title
            },
            author: printable(author),
        }))
    }

    /// Whether the commit with this title is an ancestor of the last one. False for a dirty commit, and if git cannot tell.
    pub fn contains(&self, title: &str) -> bool {
        let hash = title.split(' ').next().unwrap_or_default();
        let is_hash = !hash.is_empty() && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hash && self.git(&["merge-base", "--is-ancestor", hash, "HEAD"]).is_ok()
    }

    /// The files and directories that git ignores, by their paths below `top`.
    pub fn ignored(&self, top: &Path) -> io::Result<Vec<BString>> {
        let query = [
            "-c",
            "core.quotePath=false",
            "ls-files",
            "--others",
            "--ignored",
            "--exclude-standard",
            "--directory",
        ];
        let prefix = self.dir.strip_prefix(top).unwrap_or(Path::new(""));
        let path = |line: BString| {
            let quoted = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\""));
            let name = quoted.map_or(line.to_vec(), |name| {
                Vec::unescape_bytes(name.replace("\\\"", "\"").to_str_lossy())
            });
            let path = prefix.join(name.trim_end_with(|c| c == '/').to_path_lossy());
            BString::from(path.into_os_string().into_encoded_bytes())
        };
        Ok(self.git(&query)?.into_iter().map(path).collect())
    }

    /// The permissions that the umask leaves to a file that git creates.
    pub fn file_mode(&self) -> io::Result<u32> {
        // In a linked worktree `.git` is a file.
        let created = if self.marker.is_dir() {
            self.marker.join("HEAD")
        } else {
            self.marker.clone()
        };
        Ok(created.metadata()?.mode() & 0o666)
    }

    /// The lines of git's output. Git runs as the owner of the repository, whose configuration can name programs, and does not refresh
    /// the index.
    fn git(&self, query: &[&str]) -> io::Result<Vec<BString>> {
        let words = ["git", "--no-optional-locks", "-c", "core.fsmonitor=false", "-C"].map(BString::from);
        let path = BString::from(self.dir.as_os_str().as_encoded_bytes());
        // A hook has GIT_DIR and the like, which would select its repository instead.
        let names = std::env::vars_os().map(|(name, _)| BString::from(name.into_encoded_bytes()));
        let unset = names
            .filter(|name| name.starts_with(b"GIT_"))
            .flat_map(|name| ["-u".into(), name]);
        let words = std::iter::once("env".into())
            .chain(unset)
            .chain(words)
            .chain([path])
            .chain(query.iter().map(|word| BString::from(*word)));
        let mut command = Command::new(Argv::Direct(words.collect()));
        command.search_path = true;
        command.timeout = Some(Duration::from_secs(10));
        let owner = self.marker.metadata()?;
        if geteuid().is_root() && owner.uid() != 0 {
            (command.uid, command.gid) = (Some(owner.uid()), Some(owner.gid()));
            let home = User::from_uid(owner.uid().into())?.map_or("/".into(), |user| user.dir);
            command.env = vec![
                ("XDG_CONFIG_HOME".into(), home.join(".config").into()),
                ("HOME".into(), home.into()),
            ];
        }
        let mut lines = Vec::new();
        let outcome = process::run(&command, &mut |line| {
            lines.extend((!line.starts_with(b"warning: ")).then(|| BString::from(line.to_vec())))
        })?;
        match (outcome.status, lines.first()) {
            (0, _) => Ok(lines),
            (_, Some(line)) => Err(io::Error::other(printable(line))),
            (status, None) => Err(io::Error::other(format!("git exited with status {status}"))),
        }
    }
}

fn printable(text: &[u8]) -> String {
    let chars = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    chars.take(MAX_TEXT).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn repository_of_another_user_is_read_and_not_changed() {
        testkit::needs!("root", "git");
        let top = tempfile::tempdir().unwrap();
        fs::set_permissions(top.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let sh = |line: &str| {
            let status = std::process::Command::new("sh")
                .args(["-ec", line])
                .current_dir(&top)
                .status();
            assert!(status.unwrap().success());
        };
        sh("git init -q; echo a >motd; git add motd");
        let repository = Repository::of_checkout(top.path()).unwrap();
        assert_eq!(repository.commit().unwrap(), None);
        sh(
            "git -c user.name=a -c user.email=a@example.com commit -qm First; touch -d yesterday motd; chown -R 65534:65534 .",
        );
        let index = || fs::read(top.path().join(".git/index")).unwrap();
        let before = index();
        let commit = repository.commit().unwrap().unwrap().title;
        assert!(repository.contains(&commit) && !repository.contains("0123abc Other"));
        assert!(commit.ends_with(" First") && !commit.contains("dirty"), "{commit}");
        assert_eq!(index(), before);
        sh("echo junk >.git/HEAD");
        assert!(repository.commit().is_err());
    }
}
