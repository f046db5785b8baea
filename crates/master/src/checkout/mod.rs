//! What git says about the directory of a site: its commit, what it ignores, and whether it has all that the commit has.
//!
//! Every repository that has a part of the site is asked: the one around it, its submodules, and any other clone within it.
//!
//! | file | owns |
//! |---|---|
//! | `git` | running git as the owner of a repository |
//! | `config`, `index` | its settings, and the files that it tracks |
//! | `work_tree` | the part of the site that one repository has |
//! | `filters` | the files that a filter such as Git LFS should have produced |
//! | `gap` | the ways in which a checkout is incomplete, each with its remedy |
//! | `umask` | the modes that nobody has chosen |
//! | `lineage` | the commits that a checkout has |
//! | `ancestry` | whether a checkout has an earlier commit |

mod ancestry;
mod config;
mod filters;
mod gap;
mod git;
mod index;
mod lineage;
mod umask;
mod work_tree;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use crate::history::TreeState;
use dsau_transfer::fsx::is_work_file;
use dsau_transfer::state::key_of;

pub(crate) use ancestry::{Ancestry, base_of, hash_of, recorded_ancestry};
pub use gap::{Gap, GapKind};
pub use git::GitError;
pub(crate) use git::Repository;
use git::is_repository;
pub(crate) use lineage::Lineage;
pub(crate) use umask::{READ_BY_OTHERS, Writer};
use work_tree::WorkTree;

/// The most characters that are kept of an author, or of the hash and subject of a commit.
const MAX_TEXT: usize = 100;

/// The directory of the working tree that is a repository.
pub fn git_repository(tree: &Path) -> Option<PathBuf> {
    let places = [tree.to_path_buf(), tree.join("inputs"), tree.join("master_files")];
    places.into_iter().find(|place| is_repository(place))
}

/// Which files of a directory `cfrun --from` takes, and how it reads their modes.
#[derive(Debug, Default)]
pub struct Tracking {
    /// The files and directories that git ignores, by their paths below the directory.
    pub ignored: BTreeSet<BString>,
    /// The permissions with which git creates a file there. `None` without git.
    pub file_mode: Option<u32>,
    /// The files and directories whose modes come from another umask, and count as those that git gives.
    pub other_umask: BTreeSet<BString>,
}

impl Tracking {
    /// Fails for a checkout that `cfrun --from` refuses, except that a submodule may be at another commit: that is an edit like any other.
    /// `dir` is canonical.
    pub fn of(dir: &Path) -> Result<Tracking, CheckoutError> {
        let checkout = Checkout::with_gaps(dir, &[GapKind::MovedSubmodule])?;
        Ok(Tracking {
            file_mode: checkout.file_mode(),
            ignored: checkout.ignored,
            other_umask: checkout.other_umask.into_keys().collect(),
        })
    }
}

/// Fails if `cfrun --from` would refuse the checkout in a canonical directory.
pub fn check_complete(dir: &Path) -> Result<(), CheckoutError> {
    Checkout::complete(dir).map(drop)
}

/// The last commit of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Commit {
    /// `a1b2c3d Subject`; `a1b2c3d-dirty Subject` with changes since.
    pub title: String,
    pub author: String,
}

/// What git says about a directory. The default describes a directory without git. Paths are below the top of the site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkout {
    /// The repository that `commit` comes from.
    pub repository: Option<Repository>,
    pub commit: Commit,
    /// The files and directories that git ignores. They are no part of the commit, and may be decrypted secrets.
    pub ignored: BTreeSet<BString>,
    /// Set if git could not read everything, in which case `ignored` may be incomplete.
    pub unread: Option<GitError>,
    pub gaps: Vec<Gap>,
    /// The files that differ from the commit.
    pub edits: BTreeSet<BString>,
    /// See [`Tracking::other_umask`].
    pub other_umask: BTreeMap<BString, Writer>,
    /// Git does not store these, and does not report them.
    pub empty_directories: Vec<BString>,
}

/// Why a checkout is not pushed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckoutError {
    #[error("cannot ask git about {}: {}", .0.display(), .1)]
    Git(PathBuf, GitError),
    #[error("the checkout in {} is incomplete: {}", .0.display(), Gap::summary(.1))]
    Incomplete(PathBuf, Vec<Gap>),
    /// One of the others, as the machine that has the checkout describes it.
    #[error("{message}")]
    Remote { message: String, remedy: String },
}

impl CheckoutError {
    /// What to do about it.
    pub fn remedy(&self) -> String {
        match self {
            CheckoutError::Git(_, GitError::NotInstalled) => "install git here".into(),
            CheckoutError::Git(_, GitError::Failed { user, .. }) => {
                format!("git ran as {user}, the owner of the repository, who must be able to read all of it")
            }
            CheckoutError::Incomplete(_, gaps) => gaps.first().map_or_default(Gap::hint),
            CheckoutError::Remote { remedy, .. } => remedy.clone(),
        }
    }
}

impl Checkout {
    /// The rule for `--from`: git must be able to answer, and must find the directory complete. `dir` is canonical, and may be a
    /// subdirectory of its repository.
    pub fn complete(dir: &Path) -> Result<Checkout, CheckoutError> {
        Checkout::with_gaps(dir, &[])
    }

    /// As [`Checkout::complete`], but some kinds of gaps are accepted.
    fn with_gaps(dir: &Path, accepted: &[GapKind]) -> Result<Checkout, CheckoutError> {
        let around = dir.ancestors().find(|dir| is_repository(dir));
        let mut checkout = Checkout::inspect(dir, around).map_err(|error| CheckoutError::Git(dir.into(), error))?;
        checkout.gaps.retain(|gap| !accepted.contains(&gap.kind));
        if !checkout.gaps.is_empty() {
            return Err(CheckoutError::Incomplete(dir.into(), checkout.gaps));
        }
        match checkout.unread {
            Some(error) => Err(CheckoutError::Git(dir.into(), error)),
            None => Ok(checkout),
        }
    }

    /// See [`Tracking::file_mode`].
    pub fn file_mode(&self) -> Option<u32> {
        self.repository.as_ref()?.file_mode().ok()
    }

    /// The objects of one writer whose modes come from another umask.
    pub fn with_other_umask(&self, writer: Writer) -> impl Iterator<Item = &BString> {
        self.other_umask
            .iter()
            .filter(move |(_, of)| **of == writer)
            .map(|(path, _)| path)
    }

    /// Gives these objects the modes that they would have in a fresh clone.
    pub fn remove_other_umask(&self, tree: &mut TreeState, writer: Writer) {
        for path in self.with_other_umask(writer) {
            if let Some(object) = tree.objects.get_mut(&key_of(path)) {
                object.mode |= if object.mode & 0o100 == 0 { 0o044 } else { 0o055 };
            }
        }
    }

    /// Describes a stored revision, of which only the commit is known.
    pub fn of_commit(commit: Commit) -> Checkout {
        Checkout {
            commit,
            ..Checkout::default()
        }
    }

    pub fn of_working_tree(tree: &Path) -> Result<Checkout, GitError> {
        if git_repository(tree).is_none() {
            return Ok(Checkout::default());
        }
        Checkout::inspect(tree, is_repository(tree).then_some(tree))
    }

    /// `around` is the top of the repository at or above `dir`.
    fn inspect(dir: &Path, around: Option<&Path>) -> Result<Checkout, GitError> {
        let mut checkout = Checkout::default();
        if let Some(top) = around {
            let repository = Repository::at(top);
            // A site that its repository ignores as a whole was built there, and is no checkout.
            if top == dir || !repository.ignores_site(dir)? {
                let work_tree = WorkTree::read(&repository, dir)?;
                // A repository above the site supplies the commit only if it tracks files of the site.
                let is_tracked = top == dir || work_tree.is_tracked;
                // The empty path is the top of the site.
                checkout.add(b"", work_tree);
                checkout.repository = is_tracked.then_some(repository);
            }
        }

        checkout.add_nested(dir)?;
        if checkout.repository.is_none() {
            checkout.repository = git_repository(dir).map(|top| Repository::at(&top));
        }
        checkout.commit = checkout.read_commit()?.unwrap_or_default();
        Ok(checkout)
    }

    /// Adds the repositories below the top, and notes the empty directories. A directory that cannot be read is no error here, because the
    /// snapshot fails on it later.
    fn add_nested(&mut self, top: &Path) -> Result<(), GitError> {
        let mut pending = vec![BString::default()];
        while let Some(path) = pending.pop() {
            let dir = top.join(path.to_path_lossy());
            if !path.is_empty() && is_repository(&dir) {
                self.add(&path, WorkTree::read(&Repository::at(&dir), &dir)?);
            }

            let entries: Vec<_> = fs::read_dir(&dir).into_iter().flatten().flatten().collect();
            if entries.is_empty() && self.repository.is_some() {
                self.empty_directories.push(path.clone());
            }

            let subdirectories = BTreeSet::from_iter(
                entries
                    .into_iter()
                    .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
                    .map(|entry| entry.file_name().into_encoded_bytes()),
            );
            pending.extend(
                subdirectories
                    .iter()
                    .filter(|name| !is_work_file(name))
                    .map(|name| joined(&path, name))
                    .filter(|path| !self.ignored.contains(path)),
            );
        }
        Ok(())
    }

    /// Adds what one repository says about the directory `dir` of the site.
    fn add(&mut self, dir: &[u8], work_tree: WorkTree) {
        let ignored = work_tree.ignored.iter().map(|path| joined(dir, path));
        self.ignored.extend(ignored);
        self.gaps.extend(work_tree.gaps.into_iter().map(|gap| Gap {
            path: joined(dir, &gap.path),
            ..gap
        }));
        self.other_umask.extend(
            work_tree
                .other_umask
                .iter()
                .map(|(path, writer)| (joined(dir, path), *writer)),
        );
        self.unread = self.unread.take().or(work_tree.unread);
        self.edits.extend(work_tree.edits.iter().map(|path| joined(dir, path)));
    }

    /// `None` without a commit.
    fn read_commit(&self) -> Result<Option<Commit>, GitError> {
        let Some(repository) = &self.repository else {
            return Ok(None);
        };

        let format = "--format=%an%x09%h %s";
        let query = [
            "log",
            "-1",
            "--no-show-signature",
            format,
            "--ignore-missing",
            "HEAD",
            "--",
        ];
        let log = repository.ask(&query, b"")?;
        Ok(log.trim_end().split_once_str("\t").map(|(author, title)| {
            let mark = if self.edits.is_empty() { " " } else { "-dirty " };
            let (hash, subject) = title.split_once_str(" ").unwrap_or((title, b""));
            Commit {
                title: git::printable(&[hash, mark.as_bytes(), subject].concat(), MAX_TEXT),
                author: git::printable(author, MAX_TEXT),
            }
        }))
    }
}

/// Joins two paths, either of which may be empty.
fn joined(dir: &[u8], path: &[u8]) -> BString {
    bstr::join("/", [dir, path].into_iter().filter(|part| !part.is_empty())).into()
}

#[cfg(test)]
mod tests {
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
        assert_eq!(Checkout::complete(top.path()).unwrap().commit, Commit::default());
        sh("git -c user.name=a -c user.email=a@example.com commit -qm First
            touch -d yesterday motd; chown -R 65534:65534 .");

        let index = || fs::read(top.path().join(".git/index")).unwrap();
        let before = index();
        let title = Checkout::complete(top.path()).unwrap().commit.title;
        assert!(title.ends_with(" First") && !title.contains("dirty"), "{title}");
        let ancestry = |title| Repository::at(top.path()).ancestry(title, &[]);
        assert_eq!(ancestry(&title), Ancestry::Contained);
        assert_eq!(ancestry("0123abc Other"), Ancestry::Missing);
        assert_eq!(index(), before);
    }
}
