//! Tells the modes that a umask has given from those that somebody has chosen. Git stores neither.
//!
//! A clone has a *usual* mode, that of the umask with which it was made. An object with other read permissions has them from another
//! umask only if there is proof of that: no chmod shows in its times, and git has created a file of its own with the same permissions
//! at that moment. Without proof, the mode counts as chosen, so a private file stays private.

use std::cell::{LazyCell, OnceCell};
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::{BString, ByteSlice};

use super::git::Repository;
use super::index::{IndexEntry, Mode};

/// The read permissions of the group and of all other users.
pub(crate) const READ_BY_OTHERS: u32 = 0o044;
/// The most time between the moments at which one command of git creates two files.
const SAME_COMMAND: Duration = Duration::from_secs(10);
/// The most time that it takes to write a file.
const ONE_WRITE: Duration = Duration::from_secs(1);
/// The files that git creates anew whenever it changes the work tree or fetches.
const REWRITTEN: [&str; 3] = ["index", "HEAD", "ORIG_HEAD"];

/// Who has last written an object whose mode seems to come from a umask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writer {
    Git,
    /// The object may also be the copy of a private one, which looks the same.
    Person,
}

fn readers(meta: &Metadata) -> u32 {
    meta.mode() & READ_BY_OTHERS
}

/// In nanoseconds since the epoch.
fn modification(meta: &Metadata) -> i128 {
    i128::from(meta.mtime()) * 1_000_000_000 + i128::from(meta.mtime_nsec())
}

/// In nanoseconds since the epoch. Not every file system knows when a file was created.
fn birth(meta: &Metadata) -> i128 {
    meta.created()
        .ok()
        .and_then(|at| jiff::Timestamp::try_from(at).ok())
        .map_or(modification(meta), jiff::Timestamp::as_nanosecond)
}

fn distance(one: i128, other: i128) -> Duration {
    Duration::from_nanos(u64::try_from(one.abs_diff(other)).unwrap_or(u64::MAX))
}

/// The files of a repository that show the umasks with which git has run.
struct Traces {
    dir: PathBuf,
    objects: PathBuf,
    /// When each of them was created, with its [`readers`].
    births: OnceCell<Vec<(i128, u32)>>,
}

impl Traces {
    fn of(repository: &Repository) -> Option<Traces> {
        let answer = repository
            .ask(&["rev-parse", "--git-dir", "--git-path", "objects"], b"")
            .ok()?;
        let mut paths = answer.lines().map(|line| repository.top().join(line.to_path_lossy()));
        Some(Traces {
            dir: paths.next()?,
            objects: paths.next()?,
            births: OnceCell::new(),
        })
    }

    fn births(&self) -> &[(i128, u32)] {
        let entries = |dir: &Path| {
            fs::read_dir(dir)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
        };
        self.births.get_or_init(|| {
            entries(&self.objects)
                .flat_map(|dir| entries(&dir))
                .chain(REWRITTEN.map(|name| self.dir.join(name)))
                .filter_map(|path| path.symlink_metadata().ok())
                .map(|meta| (birth(&meta), readers(&meta)))
                .collect()
        })
    }

    /// Whether the file of git that was created nearest to the birth of an object has its permissions. Of two files at the same
    /// distance, the one that disagrees counts.
    fn agree_with(&self, meta: &Metadata, only_earlier: bool) -> bool {
        let born = birth(meta);
        let nearest = self
            .births()
            .iter()
            .filter(|(at, _)| *at <= born || !only_earlier)
            .map(|(at, others)| (distance(*at, born), *others == readers(meta)))
            .min();
        nearest.is_some_and(|(distance, agrees)| agrees && distance < SAME_COMMAND)
    }

    /// Who has written a file whose permissions are those of a umask. `object` is its blob.
    fn writer(&self, meta: &Metadata, object: &[u8]) -> Option<Writer> {
        let born = birth(meta);
        let (dir, name) = object.split_at_checked(2)?;
        let stored = self
            .objects
            .join(dir.to_path_lossy())
            .join(name.to_path_lossy())
            .metadata();
        let is_written_once = distance(modification(meta), born) < ONE_WRITE;
        match stored {
            // A new file may be added long afterwards, with the same umask.
            Ok(stored) if birth(&stored) >= born && is_written_once => {
                (readers(&stored) == readers(meta)).then_some(Writer::Person)
            }
            // An edit keeps the mode that a pull has given.
            _ if !is_written_once => self.agree_with(meta, true).then_some(Writer::Person),
            _ => self.agree_with(meta, false).then_some(Writer::Git),
        }
    }
}

/// The tracked files and their directories whose permissions come from an unusual umask, by their paths below the top of the repository.
pub(super) fn with_other_umask(repository: &Repository, index: &[IndexEntry<'_>]) -> BTreeMap<BString, Writer> {
    let usual = repository.file_mode().ok().map(|mode| mode & READ_BY_OTHERS);
    let unusual = |path: &[u8]| {
        let meta = repository.top().join(path.to_path_lossy()).symlink_metadata().ok()?;
        let shows_chmod = (meta.ctime(), meta.ctime_nsec()) != (meta.mtime(), meta.mtime_nsec());
        (readers(&meta) != READ_BY_OTHERS && Some(readers(&meta)) != usual && !shows_chmod).then_some(meta)
    };

    let traces = LazyCell::new(|| Traces::of(repository));
    let mut found = BTreeMap::new();
    // For each directory: whether git has written a file below it that is not known to have a chosen mode.
    let mut directories = BTreeMap::<&[u8], bool>::new();
    for entry in index.iter().filter(|entry| matches!(entry.mode, Mode::File { .. })) {
        let writer = unusual(entry.path).and_then(|meta| traces.as_ref()?.writer(&meta, entry.object));
        found.extend(writer.map(|writer| (entry.path.into(), writer)));
        for end in entry.path.find_iter("/") {
            *directories.entry(&entry.path[..end]).or_default() |= writer == Some(Writer::Git);
        }
    }

    for (path, has_file_of_git) in directories {
        if let Some(meta) = unusual(path)
            && traces.as_ref().is_some_and(|traces| traces.agree_with(&meta, false))
        {
            found.insert(path.into(), if has_file_of_git { Writer::Git } else { Writer::Person });
        }
    }
    found
}
