//! Temporary files `.dsau-new.PID-RANDOM`, and what killed runs left of them.
//!
//! A large file from a server is written to a *part*, `.dsau-part.PID-MARKRANDOM`, where the *mark* comes from a digest of the final name.
//! After a broken transfer the next run continues with that part. Of several parts of one file, the one with most data is kept, for a day
//! at most.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::time::Duration;

use bstr::{BStr, BString, ByteSlice};

use super::LARGE;
use dsau_base::sys::at::{self, Dir, Meta};
use dsau_base::sys::{clock, lock, random};

const PREFIX: &str = ".dsau-new.";
const PART: &str = ".dsau-part.";

/// After this time a file is abandoned even if its process number is in use: numbers repeat, and the writer may have been in
/// another PID namespace.
const OLD: Duration = Duration::from_secs(3600);
/// How long a part of a large file is kept.
const KEEP: Duration = Duration::from_secs(24 * 3600);
/// At most this many parts of one file are used. More exist only where several runs write the same file.
const MAX_PARTS: usize = 2;

/// A new temporary name.
pub fn temp_name() -> BString {
    format!("{PREFIX}{}-{:016x}", std::process::id(), random()).into()
}

fn part_name(name: &BStr) -> BString {
    let random = random() & 0xffff_ffff;
    let mut part = BString::from(format!("{PART}{}-", std::process::id()));
    part.extend_from_slice(mark(name).as_bytes());
    part.extend_from_slice(format!("{random:08x}").as_bytes());
    part
}

/// The *mark* of a file: the eight digits of the digest of its name, which the names of all its parts have in common.
fn mark(name: &BStr) -> String {
    let digest = blake3::hash(name).to_hex();
    digest[..8].to_string()
}

/// Makes an empty file and locks it. As long as the lock is held the writer lives.
pub(super) fn create(dir: &Dir) -> io::Result<(BString, File)> {
    create_as(dir, temp_name)
}

/// As [`create`], for a part of the file `name`.
pub(super) fn create_part(dir: &Dir, name: &BStr) -> io::Result<(BString, File)> {
    create_as(dir, || part_name(name))
}

/// As [`create`], under a name from [`temp_name`].
pub(super) fn create_named(dir: &Dir, name: &BStr) -> io::Result<File> {
    let file = dir.create_new(name, 0o600)?;
    // A failure is ignored: on a file system without locks, [`sweep`] judges by the process number and the age alone.
    let _ = lock::try_exclusive(&file);
    Ok(file)
}

fn create_as(dir: &Dir, name: impl Fn() -> BString) -> io::Result<(BString, File)> {
    for _ in 0..16 {
        let name = name();
        match create_named(dir, name.as_ref()) {
            Ok(file) => return Ok((name, file)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::new(
        io::ErrorKind::AlreadyExists,
        "cannot find an unused temporary name",
    ))
}

/// Whether a name is that of a temporary file.
pub fn is_temporary(name: &BStr) -> bool {
    parse_name(name).is_some()
}

/// The process that writes a temporary file, and for a part its [`mark`]. `None` if the name is not a temporary one.
fn parse_name(name: &BStr) -> Option<(i32, Option<&[u8]>)> {
    let (rest, is_part) = match name.strip_prefix(PART.as_bytes()) {
        Some(rest) => (rest, true),
        None => (name.strip_prefix(PREFIX.as_bytes())?, false),
    };
    let (pid, random) = rest.split_once_str("-")?;
    if random.len() != 16 || !random.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    let pid = std::str::from_utf8(pid).ok()?.parse().ok()?;
    Some((pid, is_part.then(|| &random[..8])))
}

/// Removes what killed runs left in a directory; gives how many objects. To be called before a run first writes there.
pub fn sweep(dir: &Dir) -> io::Result<usize> {
    let mut count = 0;
    let mut remove = |name: &BString| {
        if dir.unlink(name.as_ref()).or_else(|_| dir.rmdir(name.as_ref())).is_ok() {
            count += 1;
        }
    };
    // For each mark: the progress and the name of its best part.
    let mut best_parts: BTreeMap<Vec<u8>, (Progress, BString)> = BTreeMap::new();
    for name in dir.names()? {
        let Some((pid, mark)) = parse_name(name.as_ref()) else {
            continue;
        };
        let Some(meta) = dir.look(name.as_ref())? else { continue };

        // Leave a file whose writer may still run. The age is judged by ctime: a file that waits for its batch may already have the
        // mtime of its source.
        if at::process_exists(pid) && !is_older(meta.ctime(), OLD) {
            continue;
        }
        if !is_free(dir, &name, &meta) {
            continue;
        }

        // Of the abandoned files, only a large and recent part is worth keeping.
        let mark = match mark {
            Some(mark) if meta.is_file() && meta.size() >= LARGE && !is_older(meta.mtime(), KEEP) => mark,
            _ => {
                remove(&name);
                continue;
            }
        };

        // Of several parts of one file, only the best stays.
        match best_parts.get_mut(mark) {
            Some((best, _)) if *best >= progress(&meta) => remove(&name),
            Some((best, best_name)) => {
                *best = progress(&meta);
                remove(&std::mem::replace(best_name, name));
            }
            None => {
                best_parts.insert(mark.to_vec(), (progress(&meta), name.clone()));
            }
        }
    }
    Ok(count)
}

fn is_older(time: i128, than: Duration) -> bool {
    let age = clock::now() - time;
    age > i128::try_from(than.as_nanos()).unwrap_or(i128::MAX)
}

/// Whether no writer holds the lock of a temporary file. True also if there is no lock to test, as for a symbolic link.
fn is_free(dir: &Dir, name: &BString, meta: &Meta) -> bool {
    let lock = || dir.read(name.as_ref()).and_then(|file| lock::try_exclusive(&file));
    !meta.is_file() || lock().unwrap_or(true)
}

/// Ranks the parts of a file by allocated bytes, then by size, then by mtime. The size alone would mislead: a part in which pieces were
/// written at their offsets has its whole size long before it is complete, and holes for what is missing.
type Progress = (u64, u64, i128);

fn progress(meta: &Meta) -> Progress {
    (meta.allocated().min(meta.size()), meta.size(), meta.mtime())
}

/// Sizes and names of the parts with a mark, the one with most data first.
fn parts_of(dir: &Dir, mark: &[u8]) -> Vec<(u64, BString)> {
    let mut parts = Vec::new();
    for name in dir.names().unwrap_or_default() {
        if parse_name(name.as_ref()).is_some_and(|(_, part)| part == Some(mark))
            && let Ok(Some(meta)) = dir.look(name.as_ref())
            && meta.is_file()
        {
            parts.push((progress(&meta), name));
        }
    }
    parts.sort_unstable_by(|a, b| b.cmp(a));
    parts.into_iter().map(|((_, size, _), name)| (size, name)).collect()
}

/// Opens the parts of a file that earlier runs left. Their content is unverified.
pub fn parts(dir: &Dir, name: &BStr) -> Vec<File> {
    parts_of(dir, mark(name).as_bytes())
        .into_iter()
        .filter(|(size, _)| *size >= LARGE)
        .take(MAX_PARTS)
        .filter_map(|(_, part)| dir.read(part.as_ref()).ok())
        .collect()
}

/// Removes the parts of a file, except `but`.
pub fn drop_parts(dir: &Dir, name: &BStr, but: Option<&BStr>) {
    for (_, part) in parts_of(dir, mark(name).as_bytes()) {
        if but != Some(part.as_ref()) {
            remove_if_free(dir, &part);
        }
    }
}

fn remove_if_free(dir: &Dir, part: &BString) {
    if let Ok(Some(meta)) = dir.look(part.as_ref())
        && is_free(dir, part, &meta)
    {
        let _ = dir.unlink(part.as_ref());
    }
}

/// After a broken transfer into the part `temp`: of this part and those that earlier attempts left, only the one with most
/// data is kept.
pub(super) fn keep_best_part(dir: &Dir, temp: &BStr) {
    let Some((_, Some(mark))) = parse_name(temp) else {
        return;
    };
    for (_, part) in parts_of(dir, mark).into_iter().skip(1) {
        // The caller still holds the lock of `temp`, so `remove_if_free` would leave that part.
        if part == temp {
            let _ = dir.unlink(temp);
        } else {
            remove_if_free(dir, &part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::FileExt;
    use std::time::SystemTime;

    #[test]
    fn only_files_of_dead_runs_are_removed() {
        let top = tempfile::tempdir().unwrap();
        let dir = Dir::open(top.path()).unwrap();
        // Linux has no process number above 2^22.
        let dead = format!("{PREFIX}4194305-0123456789abcdef");
        fs::write(top.path().join(&dead), "half").unwrap();

        // It is complete and closed, and has the time of its source.
        let (alive, file) = create(&dir).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        drop(file);
        let foreign = format!("{PREFIX}notes");
        fs::write(top.path().join(&foreign), "a user's own").unwrap();
        assert_eq!(sweep(&dir).unwrap(), 1);
        let mut left = vec![alive, BString::from(foreign)];
        left.sort();
        assert_eq!(dir.names().unwrap(), left);
    }

    #[test]
    fn part_with_most_data_is_kept() {
        let top = tempfile::tempdir().unwrap();
        let dir = Dir::open(top.path()).unwrap();
        // Both are as long as the file will be, and have holes where something is missing.
        for (number, data) in [(1, 4), (2, 6), (3, 2)] {
            let part = format!("{PART}4194305-{}{number:08x}", mark("f".into()));
            let file = File::create(top.path().join(part)).unwrap();
            file.set_len(16 * LARGE).unwrap();
            file.write_all_at(&vec![1; data * LARGE as usize], 8 * LARGE).unwrap();
        }

        let data = |file: &File| at::file_meta(file).unwrap().allocated() / LARGE;
        assert_eq!(parts(&dir, "f".into()).iter().map(data).collect::<Vec<_>>(), [6, 4]);
        assert_eq!(sweep(&dir).unwrap(), 2);
        assert_eq!(parts(&dir, "f".into()).iter().map(data).collect::<Vec<_>>(), [6]);
        // A transfer that broke off while it still copied what was here.
        let (mine, held) = create_part(&dir, "f".into()).unwrap();
        held.set_len(16 * LARGE).unwrap();
        keep_best_part(&dir, mine.as_ref());
        assert_eq!(parts(&dir, "f".into()).iter().map(data).collect::<Vec<_>>(), [6]);
    }

    #[test]
    fn locked_file_is_in_use() {
        let top = tempfile::tempdir().unwrap();
        let dir = Dir::open(top.path()).unwrap();
        let name = format!("{PREFIX}4194305-0123456789abcdef");
        let file = dir.create_new(name.as_bytes().as_bstr(), 0o600).unwrap();
        assert!(lock::try_exclusive(&file).unwrap());
        assert_eq!(sweep(&dir).unwrap(), 0);
        drop(file);
        assert_eq!(sweep(&dir).unwrap(), 1);
    }

    #[test]
    fn largest_part_is_kept_for_a_day() {
        let top = tempfile::tempdir().unwrap();
        let dir = Dir::open(top.path()).unwrap();
        let make = |name: &str, number: u32, size: u64| {
            let part = format!("{PART}4194305-{}{number:08x}", mark(name.into()));
            let file = File::create(top.path().join(&part)).unwrap();
            file.set_len(size).unwrap();
            (part, file)
        };
        make("f", 1, 3 * LARGE);
        make("f", 2, 5 * LARGE);
        make("f", 3, 4 * LARGE);
        make("g", 4, LARGE);
        make("small", 5, LARGE - 1);

        let (_, old) = make("old", 6, LARGE);
        let yesterday = SystemTime::now() - KEEP - Duration::from_secs(60);
        old.set_modified(yesterday).unwrap();
        drop(old);
        let (mine, _held) = create_part(&dir, "f".into()).unwrap();
        assert_eq!(sweep(&dir).unwrap(), 4);
        assert_eq!(dir.names().unwrap().len(), 3);

        let found = parts(&dir, "f".into());
        assert_eq!(found.len(), 1, "what has just begun is no use");
        assert_eq!(found[0].metadata().unwrap().len(), 5 * LARGE);
        assert!(dir.names().unwrap().iter().all(|name| is_temporary(name.as_ref())));
        keep_best_part(&dir, mine.as_ref());
        assert_eq!(parts(&dir, "f".into()).len(), 1);

        let (mine, held) = create_part(&dir, "f".into()).unwrap();
        held.set_len(6 * LARGE).unwrap();
        keep_best_part(&dir, mine.as_ref());
        assert_eq!(parts_of(&dir, mark("f".into()).as_bytes()), [(6 * LARGE, mine.clone())]);
        drop_parts(&dir, "f".into(), Some(mine.as_ref()));
        drop_parts(&dir, "g".into(), None);
        assert_eq!(dir.names().unwrap(), [mine]);
        drop(held);
    }
}
