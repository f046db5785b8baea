//! Many new files that are written on several threads and synced together, before the first one replaces anything.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bstr::{BStr, BString, ByteSlice};

use super::{Dir, FileAttributes, StagedFile, rename_or_overwrite, sweep, sync_staged};
use dsau_base::sys::threads::map_parts;

/// A batch ends when it has this many files.
const MAX_FILES: usize = 4096;
/// A batch ends when it has this many bytes.
const MAX_BYTES: u64 = 64 << 20;
/// A batch ends when it has files in this many directories, each of which is held open.
const MAX_DIRS: usize = 128;

/// A complete file under a temporary name. It is removed unless it is installed.
#[derive(Debug)]
pub struct ReadyFile {
    dir: Arc<Dir>,
    temp: BString,
    name: BString,
    pub digest: Option<[u8; 32]>,
    is_installed: AtomicBool,
}

impl ReadyFile {
    /// Renames the file to its final name, without a sync. Fails unless `dir` is the directory in which it was written.
    pub fn install(&self, dir: &Dir) -> io::Result<()> {
        rename_or_overwrite(dir, self.temp.as_bstr(), self.name.as_bstr())?;
        self.is_installed.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Installs a batch durably.
    pub fn install_all(files: &[ReadyFile]) -> io::Result<()> {
        // Neighbours in the same directory form a group. The groups are renamed in parallel, and then each directory is synced.
        let groups = || files.chunk_by(|one, next| Arc::ptr_eq(&one.dir, &next.dir));
        map_parts(groups(), |group| {
            group.iter().try_for_each(|file| file.install(&file.dir))
        })?;
        groups().try_for_each(|group| group[0].dir.sync())
    }
}

impl Drop for ReadyFile {
    fn drop(&mut self) {
        if !*self.is_installed.get_mut() {
            let _ = self.dir.unlink(self.temp.as_bstr());
        }
    }
}

/// The directory of a path with its slash, and the name in it.
pub fn split_name(path: &[u8]) -> (&BStr, &BStr) {
    let (parent, name) = path.split_at(path.rfind_byte(b'/').map_or(0, |at| at + 1));
    (parent.as_bstr(), name.as_bstr())
}

/// How many of these files, each with its path and size, make the next batch.
pub fn batch_len<'p>(files: impl Iterator<Item = (&'p BStr, u64)>) -> usize {
    let mut count = 0;
    let mut bytes = 0;
    let mut dirs = 0;
    let mut last = None;
    for (path, size) in files.take(MAX_FILES) {
        let (parent, _) = split_name(path);
        if last != Some(parent) {
            dirs += 1;
            last = Some(parent);
        }
        count += 1;
        bytes += size;
        if bytes >= MAX_BYTES || dirs >= MAX_DIRS {
            break;
        }
    }
    count
}

fn parent_of<'p, T>((path, _): &(&'p BStr, T)) -> &'p BStr {
    let (parent, _) = split_name(path);
    parent
}

/// Writes and syncs one batch, and returns its files in order. After an error nothing is left.
///
/// Each of `files` is a path and whatever `write` needs to make its content. `open` opens the directory part of such a path.
pub fn make_ready<T: Sync>(
    files: &[(&BStr, T)],
    open: impl Fn(&BStr) -> io::Result<Dir> + Sync,
    write: impl for<'d> Fn(&T, &'d Dir) -> io::Result<(StagedFile<'d>, FileAttributes)> + Sync,
) -> io::Result<Vec<ReadyFile>> {
    // Each thread gets the files of one directory: two threads in the same one would wait for its lock.
    let groups = files.chunk_by(|one, next| parent_of(one) == parent_of(next));
    // A directory has several groups if a subdirectory lies between its files. Only the first of them sweeps it.
    let mut seen = HashSet::new();
    let groups = groups.map(|group| (group, seen.insert(parent_of(&group[0]))));
    let written = map_parts(groups, |(group, is_first_visit)| {
        let dir = Arc::new(open(parent_of(&group[0]))?);
        if *is_first_visit {
            // Temporary files of a killed process do no harm, so a failure to remove them is ignored.
            let _ = sweep(&dir);
        }

        let mut ready = Vec::new();
        for (path, file) in *group {
            let (staged, attributes) = write(file, &dir)?;
            let (_, name) = split_name(path);
            ready.push(ReadyFile {
                dir: Arc::clone(&dir),
                digest: staged.digest(),
                temp: staged.stage(name, &attributes)?,
                name: name.into(),
                is_installed: AtomicBool::new(false),
            });
        }
        Ok(ready)
    })?;
    let ready: Vec<_> = written.into_iter().flatten().collect();
    sync_staged(ready.iter().map(|file| (&*file.dir, file.temp.as_bstr())))?;
    Ok(ready)
}
