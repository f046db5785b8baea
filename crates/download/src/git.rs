//! Fetches a commit with git(1) into a bare repository, and reads its objects. No hook, filter or attribute applies.

use std::collections::HashMap;
use std::fs;
use std::io::{self, BufRead, Read, Write};
use std::path::Path;
use std::process::Stdio;

use bstr::ByteSlice;

use crate::entry::{Header, HeaderKind, MAX_PATH, Visit};
use crate::error::DownloadError;
use crate::programs::{Account, Running};
use crate::retry::with_retries;
use crate::scratch::{ScratchDir, reopened, unnamed_file};
use dsau_base::text::read_to_limit;
use dsau_policy::download::{DOWNLOAD_SUFFIX, Download, Transport};

/// These variables are unset: a cfrun that a git hook has started inherits them, and they would select the repository of that hook.
const REPOSITORY_VARIABLES: [&str; 10] = [
    "GIT_ALTERNATE_OBJECT_DIRECTORIES",
    "GIT_COMMON_DIR",
    "GIT_DEFAULT_HASH",
    "GIT_DIR",
    "GIT_INDEX_FILE",
    "GIT_NAMESPACE",
    "GIT_OBJECT_DIRECTORY",
    "GIT_QUARANTINE_PATH",
    "GIT_SHALLOW_FILE",
    "GIT_WORK_TREE",
];
/// The ref under which the fetched commit is stored.
const FETCHED: &str = "refs/fetched";
/// Bytes of the answer to a query.
const MAX_ANSWER: u64 = 1 << 20;

struct Repository {
    dir: ScratchDir,
    account: Account,
}

pub(crate) struct Commit {
    pub id: String,
    repository: Repository,
}

fn size_of(dir: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => size_of(&entry.path()),
        meta => meta.map_or(0, |meta| meta.len()),
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(size).sum()
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The ref of a role, if it is the whole ID of a commit. A download has the key `commit` for that.
fn commit_as_ref(download: &Download) -> Option<String> {
    let name = download.reference.as_deref()?;
    let is_id = matches!(name.len(), 40 | 64) && is_hex(name);
    (is_id && !download.pos.file.ends_with(DOWNLOAD_SUFFIX)).then(|| name.to_ascii_lowercase())
}

impl Repository {
    fn start(&self, words: &[&str], input: Stdio, output: Stdio) -> Result<Running, DownloadError> {
        let settings = [
            "gc.auto=0",
            "maintenance.auto=false",
            "fetch.unpackLimit=1",
            "core.hooksPath=/dev/null",
        ];
        let settings = settings.map(|setting| ["-c", setting]);
        let mut command = self
            .account
            .command(&[&["git", "--git-dir=."], settings.as_flattened(), words].concat());
        command.chdir = Some(self.dir.path());
        command.unset.extend(REPOSITORY_VARIABLES.map(Into::into));
        command
            .env
            .push(("GIT_ALLOW_PROTOCOL".into(), Transport::Git.schemes().join(":").into()));
        Running::start("git", &command, input, output)
    }

    /// Runs a git command to its end, and returns its output. `progress` gets the size of the repository.
    fn ask(&self, words: &[&str], progress: &mut dyn FnMut(u64)) -> Result<String, DownloadError> {
        let output = unnamed_file()?;
        self.start(words, Stdio::null(), output.try_clone()?.into())?
            .watch(&mut || {
                let size = size_of(&self.dir.path());
                progress(size);
                size
            })?;
        Ok(read_to_limit(reopened(&output)?, MAX_ANSWER)?
            .trim()
            .to_str_lossy()
            .into())
    }

    /// Asks the remote repository for the ref of the download. Returns its full name, such as `refs/tags/v1`, and the ID of its commit.
    fn look_up(&self, download: &Download, progress: &mut dyn FnMut(u64)) -> Result<(String, String), DownloadError> {
        let name = download.reference.as_deref().unwrap_or("HEAD");
        let listing = self
            .ask(
                &["ls-remote", "--", &download.address, name, &format!("{name}^{{}}")],
                progress,
            )
            .map_err(DownloadError::unavailable)?;
        let ids: HashMap<&str, &str> = listing
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .map(|(id, name)| (name, id))
            .collect();
        // The name may be a full name already, or that of a tag or a branch. Exactly one of the three must exist.
        let mut found = ["", "refs/tags/", "refs/heads/"].into_iter().filter_map(|prefix| {
            let full = format!("{prefix}{name}");
            // For an annotated tag, the commit is listed under `TAG^{}`.
            let id = ids
                .get(format!("{full}^{{}}").as_str())
                .or(ids.get(full.as_str()))?
                .to_string();
            Some((full, id))
        });
        let missing = || DownloadError::new(format_args!("no tag or branch named {name}"));
        match (found.next(), found.next()) {
            (Some(only), None) => Ok(only),
            // Only a download has the key `commit`.
            (None, _) if download.pos.file.ends_with(DOWNLOAD_SUFFIX) => Err(missing()
                .hint("push it to that repository; the ID of a commit belongs in commit, and its branch in ref")),
            (None, _) if is_hex(name) => {
                Err(missing().hint("to name a commit, write its whole ID, as 'git rev-parse' prints it"))
            }
            (None, _) => Err(missing().hint("push it to that repository")),
            _ => Err(DownloadError::new(format_args!("{name} is both a tag and a branch"))
                .hint(format!("write refs/tags/{name} or refs/heads/{name}"))),
        }
    }

    /// Fetches the ref of the download, and returns the ID of the commit to use: `pin`, or else the tip of the ref.
    fn fetch(
        &self,
        download: &Download,
        pin: Option<&str>,
        earlier: Option<&str>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<String, DownloadError> {
        if let Some(id) = commit_as_ref(download) {
            return self.fetch_by_id(download, id, progress);
        }

        let (name, tip) = self.look_up(download, progress)?;
        let wanted = pin.unwrap_or(&tip);
        let repin = format!("if you expect this content, run 'cfrun --pin {}'", download.pos.file);
        // A tag must name the pinned commit itself. A branch only has to contain it, which is checked below.
        if let Some(tag) = name.strip_prefix("refs/tags/")
            && wanted != tip
        {
            return Err(DownloadError::new(format_args!("wrong commit: the tag {tag} names {tip}")).hint(repin));
        }

        self.init(&tip)?;

        // If the tip is wanted, one commit is enough. An older commit can only be reached through the whole history.
        let refspec = format!("+{name}:{FETCHED}");
        let mut fetch = |depth: &[&str]| {
            let words = [
                &["fetch", "--quiet", "--no-tags"],
                depth,
                &["--", &download.address, &refspec],
            ]
            .concat();
            self.ask(&words, progress).map_err(DownloadError::unavailable)
        };
        let is_tip_enough = wanted == tip && earlier.is_none_or(|earlier| earlier == tip);
        match fetch(if is_tip_enough { &["--depth=1"] } else { &[] }) {
            // A plain web server can only send the whole history.
            Err(error) if error.message.contains("does not support shallow") => fetch(&[])?,
            fetched => fetched?,
        };

        if !self.contains(wanted) {
            return Err(DownloadError::new(format_args!("wrong commit: {name} does not contain {wanted}")).hint(repin));
        }
        Ok(wanted.into())
    }

    /// Only the branches and tags are searched. A server may also deliver the commits of other people's forks by their IDs.
    fn fetch_by_id(
        &self,
        download: &Download,
        id: String,
        progress: &mut dyn FnMut(u64),
    ) -> Result<String, DownloadError> {
        self.init(&id)?;
        let refspecs = ["+refs/heads/*:refs/remotes/heads/*", "+refs/tags/*:refs/remotes/tags/*"];
        let words = [
            &["fetch", "--quiet", "--no-tags", "--", &download.address][..],
            &refspecs,
        ]
        .concat();
        self.ask(&words, progress).map_err(DownloadError::unavailable)?;

        let is_commit = self
            .ask(&["cat-file", "-t", &id], progress)
            .is_ok_and(|kind| kind == "commit");
        if !is_commit {
            let error = DownloadError::new(format_args!("no branch or tag has the commit {id}"));
            return Err(error.hint("push it to that repository"));
        }
        self.ask(&["update-ref", FETCHED, &id], progress)?;
        Ok(id)
    }

    /// Creates the repository for the hash to which `id` belongs.
    fn init(&self, id: &str) -> Result<(), DownloadError> {
        // The length of an ID tells which hash the remote repository uses. git before 2.27 lacks the option.
        let mut init = vec![
            "-c",
            "init.defaultObjectFormat=sha1",
            "init",
            "--quiet",
            "--bare",
            "--template=",
        ];
        if id.len() == 64 {
            init.push("--object-format=sha256");
        }
        self.ask(&init, &mut |_| {}).map(drop)
    }

    /// Whether the fetched history has this commit.
    fn contains(&self, commit: &str) -> bool {
        self.ask(&["merge-base", "--is-ancestor", commit, FETCHED], &mut |_| {})
            .is_ok()
    }
}

impl Commit {
    /// `earlier` is a commit about which the caller will ask [`Commit::ref_contains`].
    pub fn fetch(
        download: &Download,
        pin: Option<&str>,
        earlier: Option<&str>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Commit, DownloadError> {
        let account = Account::for_fetching()?;
        let repository = Repository {
            dir: ScratchDir::new(account.0.as_ref())?,
            account,
        };
        match with_retries(|| repository.fetch(download, pin, earlier, progress)) {
            Ok(id) => Ok(Commit { id, repository }),
            Err(error) => Err(repository.account.fetch_failed(&download.shown_address(), error)),
        }
    }

    pub fn ref_contains(&self, earlier: &str) -> bool {
        self.repository.contains(earlier)
    }

    /// Visits each member of the commit. One git process lists the tree, and another one supplies the content of each file on request.
    pub fn walk(&self, visit: &mut Visit<'_>) -> Result<(), DownloadError> {
        let mut listing =
            self.repository
                .start(&["ls-tree", "-r", "-t", "-z", &self.id], Stdio::null(), Stdio::piped())?;
        let mut objects = self
            .repository
            .start(&["cat-file", "--batch"], Stdio::piped(), Stdio::piped())?;
        let unexpected = || DownloadError::new("cannot read the commit: unexpected output of git");
        let mut records = listing.output()?;
        let mut answers = objects.output()?;
        let mut requests = objects.child.stdin.take().ok_or_else(unexpected)?;

        // MODE TYPE ID<tab>PATH
        while let Some(record) = read_record(&mut records, 0)? {
            let (fields, path) = record.split_once_str("\t").ok_or_else(unexpected)?;
            let [mode, kind, id] = Vec::from_iter(fields.fields())[..] else {
                return Err(unexpected());
            };

            let mut header = Header {
                path: path.into(),
                kind: HeaderKind::Directory,
                mode: 0o644,
                size: 0,
            };
            // The type is `tree` for a directory, `commit` for a submodule, and `blob` for a file or link. Only a blob has content.
            if kind == b"commit" {
                header.kind = HeaderKind::Unusable("is a submodule");
            }
            if kind != b"blob" {
                visit(&header, &mut io::empty())?;
                continue;
            }
            requests.write_all(&[id, b"\n"].concat())?;

            // ID TYPE SIZE
            let answer = read_record(&mut answers, b'\n')?.unwrap_or_default();
            header.size = answer
                .fields()
                .nth(2)
                .and_then(|size| size.to_str().ok()?.parse().ok())
                .ok_or_else(unexpected)?;

            let mut content = (&mut answers).take(header.size);
            // The modes of git: a symbolic link, an executable file, any other file.
            (header.kind, header.mode) = match mode {
                b"120000" => (HeaderKind::link_from(&mut content)?, 0o777),
                b"100755" => (HeaderKind::File, 0o755),
                _ => (HeaderKind::File, 0o644),
            };
            visit(&header, &mut content)?;
            // Skip what `visit` has left unread, and the line feed that follows the content.
            content.set_limit(content.limit() + 1);
            io::copy(&mut content, &mut io::sink())?;
        }
        listing.finish()
    }
}

/// Reads up to the byte `end`, which is dropped; `None` at the end of the input. An overlong record is cut off; its path is then refused as
/// too long.
fn read_record(reader: impl BufRead, end: u8) -> io::Result<Option<Vec<u8>>> {
    let mut record = Vec::new();
    reader.take(2 * MAX_PATH as u64).read_until(end, &mut record)?;
    let last_byte = record.pop();
    Ok(last_byte.is_some().then_some(record))
}
