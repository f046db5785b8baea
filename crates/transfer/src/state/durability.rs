//! What of the state survives a power cut. Every file with a checksum is read and replaced here.
//!
//! **A record is synced if a change of the machine, its revert, or an action that must not be repeated depends on it.** All others
//! are not: statistics, and what a run has only observed, which the next run observes again.
//!
//! An unsynced version never replaces a synced one. It is written beside it, as `NAME.unsynced`, with a checksum over both versions. The
//! checksum fails if the unsynced file is torn, or if the synced file has been replaced or removed since, even by an earlier release that
//! knows no unsynced files. The unsynced version is then ignored without a message. After a power cut a file thus has at least all that was
//! synced, and [`super::Store::checkpoint`] limits how old the synced version can be.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::{BStr, ByteSlice};

use crate::fsx::{Dir, FileAttributes, StagedFile, Sync, sweep};
use dsau_base::sys::clock;

/// The largest state file; a larger one counts as damaged.
pub(super) const MAX_BYTES: u64 = 256 << 20;
const SUFFIX: &str = ".unsynced";
const MAGIC: &str = "dsau-unsynced 1 ";

/// How a new version of a state file is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Durability {
    /// A power cut may bring an earlier version back. It costs no sync.
    Unsynced,
    /// Content and name are on the disk when the write returns. It costs two syncs.
    Synced,
}

/// The versions of a file; `None` for one that is missing or invalid.
struct Versions {
    synced: Option<Vec<u8>>,
    unsynced: Option<Vec<u8>>,
}

impl Versions {
    fn read(dir: &Dir, path: &Path) -> io::Result<Versions> {
        let name = path.file_name().unwrap_or_default().as_encoded_bytes();
        // The unsynced version is read first. If a writer replaces the synced version between the two reads, a reader without the lock gets
        // that new version. In the other order it could get the old synced version and miss the unsynced one.
        let unsynced = bytes_of(dir.read([name, SUFFIX.as_bytes()].concat().as_bstr()))
            .ok()
            .flatten();
        // `Dir::read` refuses a symbolic link, so the second try, by path, follows it.
        let synced = bytes_of(dir.read(name.into())).or_else(|_| bytes_of(File::open(path)))?;
        // The unsynced version is valid only if its first line has the checksum of this synced version and of its own content.
        let unsynced = unsynced.and_then(|bytes| {
            let (_, content) = bytes.split_once_str("\n")?;
            let is_valid = bytes.starts_with(header(synced.as_deref(), content).as_bytes());
            is_valid.then(|| content.to_vec())
        });
        Ok(Versions { synced, unsynced })
    }
}

fn unsynced_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(SUFFIX);
    name.into()
}

/// The first line of an unsynced version.
fn header(synced: Option<&[u8]>, content: &[u8]) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(synced.map_or([0; 32], |bytes| blake3::hash(bytes).into()).as_slice());
    format!("{MAGIC}{}\n", hasher.update(content).finalize().to_hex())
}

/// The content of a file, cut one byte above [`MAX_BYTES`]; `None` if it is missing.
fn bytes_of(file: io::Result<File>) -> io::Result<Option<Vec<u8>>> {
    let file = match file {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    // With an empty buffer, `read_to_end` would begin with a read of 32 bytes.
    let mut bytes = Vec::with_capacity(usize::try_from(file.metadata()?.len().min(MAX_BYTES)).unwrap_or(0) + 1);
    file.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

/// The latest version of a file; `None` if it is missing.
pub(super) fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    // The `.` gives a bare file name a parent.
    match Dir::open(Path::new(".").join(path).parent().unwrap_or(path)) {
        Ok(dir) => Versions::read(&dir, path).map(|versions| versions.unsynced.or(versions.synced)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        // The directory cannot be opened, but the synced version may still be readable by its path.
        Err(_) => bytes_of(File::open(path)),
    }
}

/// Replaces a file atomically with the concatenation of `parts`. The caller syncs the directory if that is needed.
fn install(dir: &Dir, name: &BStr, parts: &[&[u8]], sync: Sync) -> io::Result<()> {
    let fill = |mut file: &File| parts.iter().try_for_each(|part| file.write_all(part));
    install_with(dir, name, sync, fill)
}

/// As [`install`], with the content that `fill` writes to an empty file.
pub(super) fn install_with(
    dir: &Dir,
    name: &BStr,
    sync: Sync,
    fill: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let _ = sweep(dir);
    let staged = StagedFile::new(dir)?.vouched();
    fill(staged.file())?;
    staged.install(name, &FileAttributes::default(), sync)
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Writes a new version of a file. The caller holds its lock.
pub(super) fn write(dir: &Dir, dir_path: &Path, name: &str, content: &[u8], durability: Durability) -> io::Result<()> {
    let path = dir_path.join(name);
    match durability {
        Durability::Synced => {
            install(dir, name.into(), &[content], Sync::Rename)?;
            // If the synced content is the same as before, the checksum of an old unsynced version would still fit. So remove that version.
            remove_if_present(&unsynced_path(&path))?;
            dir.sync()
        }
        Durability::Unsynced => {
            let Versions { synced, unsynced } = Versions::read(dir, &path)?;
            if unsynced.as_deref().or(synced.as_deref()) == Some(content) {
                return Ok(());
            }
            let name = format!("{name}{SUFFIX}");
            let header = header(synced.as_deref(), content);
            install(dir, name.as_str().into(), &[header.as_bytes(), content], Sync::Off)
        }
    }
}

/// Removes both versions of a file.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    remove_if_present(&unsynced_path(path))?;
    remove_if_present(path)
}

/// The names of the files that a checkpoint syncs: all that have only an unsynced version, or else the one whose synced version is the
/// oldest, if that is older than `max_age`.
pub(super) fn due(dir: &Path, max_age: Duration) -> io::Result<Vec<String>> {
    let dir = Dir::open(dir)?;
    // For each file with an unsynced version: the mtime of its synced version, and its name.
    let mut due = Vec::new();
    for file_name in dir.names()? {
        if let Some(name) = file_name.to_str().ok().and_then(|name| name.strip_suffix(SUFFIX)) {
            let synced_at = dir.look(name.into())?.map(|meta| meta.mtime());
            due.push((synced_at, name.to_string()));
        }
    }

    // A file that was never synced has no age, and neither has one with a time in the future. Both are due.
    let age = |at: i128| u128::try_from(clock::now() - at).ok();
    due.retain(|(at, _)| at.and_then(age).is_none_or(|age| age > max_age.as_nanos()));

    // `None` sorts first, and then the oldest. Take all that were never synced, or else one.
    due.sort_unstable();
    let never_synced = due.iter().filter(|(synced_at, _)| synced_at.is_none()).count();
    let count = never_synced.max(1);
    Ok(due.into_iter().take(count).map(|(_, name)| name).collect())
}

/// Makes the unsynced version of a file the synced one. The caller holds its lock.
pub(super) fn sync(dir: &Dir, dir_path: &Path, name: &str) -> io::Result<()> {
    let path = dir_path.join(name);
    // The directory needs no sync: the version that is replaced has all that had to be synced.
    if let Some(content) = Versions::read(dir, &path)?.unsynced {
        install(dir, name.into(), &[&content], Sync::Rename)?;
    }
    remove_if_present(&unsynced_path(&path))
}

#[cfg(test)]
mod tests {
    use super::Durability::{Synced, Unsynced};
    use super::*;
    use crate::state::Store;

    fn set(store: &Store, name: &str, value: u32, durability: Durability) {
        store.update_as(name, durability, |old: &mut u32| *old = value).unwrap();
    }

    fn get(store: &Store, name: &str) -> u32 {
        let (value, damage) = store.read(name).unwrap();
        assert_eq!(damage, None);
        value
    }

    #[test]
    fn torn_unsynced_version_gives_the_synced_one() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(top.path()).unwrap();
        let path = top.path().join("a.unsynced");
        set(&store, "a", 1, Synced);
        set(&store, "a", 2, Unsynced);
        assert_eq!(get(&store, "a"), 2);

        let whole = fs::read(&path).unwrap();
        for length in 0..whole.len() {
            let zeroed = [&whole[..length], &vec![0; whole.len() - length]].concat();
            for torn in [&whole[..length], &zeroed] {
                fs::write(&path, torn).unwrap();
                assert_eq!(get(&store, "a"), 1);
            }
        }
    }

    #[test]
    fn unsynced_version_ends_with_the_synced_one() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(top.path()).unwrap();
        let path = top.path().join("a");
        set(&store, "other", 3, Synced);
        let changes: [(&dyn Fn(), u32); 4] = [
            (&|| set(&store, "a", 1, Synced), 1),
            (&|| store.remove("a").unwrap(), 0),
            // As an administrator and an earlier release do it.
            (&|| fs::remove_file(&path).unwrap(), 0),
            (&|| fs::rename(top.path().join("other"), &path).unwrap(), 3),
        ];
        for (change, expected) in changes {
            set(&store, "a", 1, Synced);
            set(&store, "a", 2, Unsynced);
            change();
            assert_eq!(get(&store, "a"), expected);
        }
    }

    #[test]
    fn damage_of_the_synced_version_is_reported() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(top.path()).unwrap();
        set(&store, "a", 1, Synced);
        set(&store, "a", 2, Unsynced);
        fs::write(top.path().join("a"), "").unwrap();
        assert!(store.read::<u32>("a").unwrap().1.is_some());
    }

    #[test]
    fn checkpoint_takes_new_files_or_the_oldest() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(top.path()).unwrap();
        let names = ["a", "b", "c"];
        let hour = Duration::from_secs(3600);
        let checkpoint = || {
            store.checkpoint(hour).unwrap();
            names.map(|name| unsynced_path(&top.path().join(name)).exists())
        };

        names.iter().for_each(|name| set(&store, name, 1, Unsynced));
        assert_eq!(checkpoint(), [false; 3]);
        names.iter().for_each(|name| set(&store, name, 2, Unsynced));
        for (name, hours) in [("a", 2), ("b", 3)] {
            let file = File::open(top.path().join(name)).unwrap();
            let modified = file.metadata().unwrap().modified().unwrap();
            file.set_modified(modified - hour * hours).unwrap();
        }
        assert_eq!(checkpoint(), [true, false, true]);
        assert_eq!(checkpoint(), [false, false, true]);
        assert_eq!(checkpoint(), [false, false, true]);
        assert_eq!(names.map(|name| get(&store, name)), [2; 3]);
    }
}
