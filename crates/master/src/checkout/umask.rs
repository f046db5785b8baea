//! Tells the modes that a umask has given from those that somebody has chosen. Git stores neither.
//!
//! A clone has a *usual* mode, that of the umask with which it was made. An object with other read permissions has them from another
//! umask only if there is proof of that: no chmod shows in its times, and git has created a file of its own with the same permissions
//! at that moment. Without proof, the mode counts as chosen, so a private file stays private.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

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

fn readers(meta: &Metadata) -> u32 {
    meta.mode() & READ_BY_OTHERS
}

/// Not every file system knows when a file was created.
fn birth(meta: &Metadata) -> SystemTime {
    meta.created()
        .or_else(|_| meta.modified())
        .unwrap_or(SystemTime::UNIX_EPOCH)
}

fn distance(one: SystemTime, other: SystemTime) -> Duration {
    one.duration_since(other).unwrap_or_else(|error| error.duration())
}

/// The files of a repository that show the umasks with which git has run.
struct Traces {
    dir: PathBuf,
    objects: PathBuf,
    /// When each of them was created, with its [`readers`].
    births: OnceCell<Vec<(SystemTime, u32)>>,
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

    fn births(&self) -> &[(SystemTime, u32)] {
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

    /// Whether a file or directory has the permissions of the umask with which it was created. `object` is its blob.
    fn explain(&self, meta: &Metadata, object: Option<&[u8]>) -> bool {
        if (meta.ctime(), meta.ctime_nsec()) != (meta.mtime(), meta.mtime_nsec()) {
            return false;
        }

        // A file that somebody has written may be added long afterwards, with the same umask.
        let born = birth(meta);
        let is_written_once = meta.modified().is_ok_and(|at| distance(at, born) < ONE_WRITE);
        let stored = object.and_then(|object| {
            let (dir, name) = object.split_at_checked(2)?;
            self.objects
                .join(dir.to_path_lossy())
                .join(name.to_path_lossy())
                .metadata()
                .ok()
        });
        if is_written_once && let Some(stored) = stored.filter(|stored| birth(stored) >= born) {
            return readers(&stored) == readers(meta);
        }

        // Any other file has kept the mode of its birth. Of two files at the same distance, the one that disagrees counts.
        let nearest = self
            .births()
            .iter()
            .map(|(at, others)| (distance(*at, born), *others == readers(meta)))
            .min();
        nearest.is_some_and(|(distance, agrees)| agrees && distance < SAME_COMMAND)
    }
}

/// The tracked files and their directories whose permissions come from an unusual umask, by their paths below the top of the repository.
pub(super) fn with_other_umask(repository: &Repository, index: &[IndexEntry<'_>]) -> Vec<BString> {
    let mut objects = BTreeMap::new();
    for entry in index.iter().filter(|entry| entry.mode != Mode::Submodule) {
        objects.extend(entry.path.find_iter("/").map(|end| (&entry.path[..end], None)));
        objects.insert(entry.path, Some(entry.object));
    }

    let usual = repository.file_mode().ok().map(|mode| mode & READ_BY_OTHERS);
    let traces = OnceCell::new();
    let mut found = Vec::new();
    for (path, object) in objects {
        if let Ok(meta) = repository.top().join(path.to_path_lossy()).symlink_metadata()
            && readers(&meta) != READ_BY_OTHERS
            && Some(readers(&meta)) != usual
            && let Some(traces) = traces.get_or_init(|| Traces::of(repository))
            && traces.explain(&meta, object)
        {
            found.push(path.into());
        }
    }
    found
}
