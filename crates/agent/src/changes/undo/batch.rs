//! Restores many files with few syncs. Their old contents are written beside them and synced together, before any is replaced. Each is
//! still compared and logged by itself, right before its rename. The directories are synced at the end.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::path::PathBuf;
use std::sync::Arc;

use bstr::{BStr, ByteSlice};

use super::content;
use super::record::{After, FileState, ObjectChange, ObjectState, OldContent};
use crate::BytesPath;
use dsau_base::sys::threads::{FILES_PER_PART, map_parts};
use dsau_transfer::fsx::{Digests, Dir, Place, ReadyFile, batch_len, make_ready};

/// Fewer files are restored one by one, because a batch syncs whole file systems.
const MIN_FILES: usize = 8;

/// A change that involves only regular files. Its revert cannot change where another path leads, so it may be part of a batch.
pub struct BatchEntry<'a> {
    path: &'a BStr,
    /// `None` for a file that the revert removes.
    old: Option<OldFile<'a>>,
}

/// A file to restore.
#[derive(Clone, Copy)]
struct OldFile<'a> {
    /// The directory of the log that has saved it.
    run: &'a Dir,
    /// The number of its content in that directory.
    number: u32,
    state: &'a FileState,
    /// The time that the restored file gets.
    time: i128,
}

impl<'a> BatchEntry<'a> {
    pub(super) fn of(run: &'a Dir, change: &'a ObjectChange, time: Option<i128>) -> Option<Self> {
        if change.rights || matches!(change.after, After::Is(ObjectState::Dir(_) | ObjectState::Link { .. })) {
            return None;
        }
        let old = match (&change.was, &change.keep) {
            (ObjectState::File(was), OldContent::Content(number)) => Some(OldFile {
                run,
                number: *number,
                state: was,
                time: time.unwrap_or(was.mtime()),
            }),
            (ObjectState::Nothing, _) => None,
            _ => return None,
        };
        Some(BatchEntry {
            path: change.location().as_bstr(),
            old,
        })
    }
}

/// Digests the old and new contents of many changes on several threads, so that comparing each finds them in the cache.
pub(super) fn digest_ahead(entries: &[BatchEntry<'_>], digests: &Digests) {
    let _ = map_parts(entries.chunks(FILES_PER_PART), |entries| {
        for entry in *entries {
            if let Some(old) = entry.old {
                content::digest(old.run, old.number, digests);
            }
            if let Ok(place) = Place::of(entry.path.as_path())
                && let Ok(Some(meta)) = place.look()
                && meta.is_file()
            {
                // An error is ignored here, because the comparison meets it again and reports it.
                let _ = digests.of(&place.dir, place.name(), &meta, &mut || Ok(()));
            }
        }
        Ok(())
    });
}

/// The files that are restored together. The default is no batch: each object is then synced by itself.
#[derive(Default)]
pub struct RestoreBatch {
    /// The old contents that are written and synced. The key is the file descriptor of the log's directory, and the number of the content
    /// in it. The path of the directory would not do, because several logs may have the same path.
    ready: HashMap<(RawFd, u32), ReadyFile>,
    /// The directories that [`RestoreBatch::finish`] syncs; `None` without a batch.
    unsynced: Option<BTreeMap<PathBuf, Arc<Dir>>>,
}

impl RestoreBatch {
    /// Prepares a batch for the first of the `changes` that are left. Also returns how many of them to restore with it, at least one.
    pub fn begin<'a>(changes: impl Iterator<Item = Option<BatchEntry<'a>>> + Clone) -> (RestoreBatch, usize) {
        // A change that cannot be part of a batch is `None`, and the batch ends before the first such change.
        let entries = changes.map_while(|entry| entry);
        let count = batch_len(
            entries
                .clone()
                .map(|entry| (entry.path, entry.old.map_or(0, |old| old.state.size))),
        );
        if count < MIN_FILES {
            return (RestoreBatch::default(), count.max(1));
        }

        let files: Vec<_> = entries
            .take(count)
            .filter_map(|entry| Some((entry.path, entry.old?)))
            .collect();
        let ready = make_ready(
            &files,
            |dir| Dir::open(dir.as_path()),
            |old, dir| {
                let staged = content::stage(old.run, old.number, old.state, dir)?;
                Ok((staged, content::wanted(old.state, old.time)))
            },
        );

        // After an error, such as a full disk, each file is tried by itself.
        let keys = files.iter().map(|(_, old)| (old.run.as_fd().as_raw_fd(), old.number));
        let batch = RestoreBatch {
            ready: keys.zip(ready.unwrap_or_default()).collect(),
            unsynced: Some(BTreeMap::new()),
        };
        (batch, count)
    }

    /// As [`content::restore`].
    pub(super) fn restore(
        &mut self,
        run: &Dir,
        number: u32,
        was: &FileState,
        time: i128,
        to: &Place,
        digests: &Digests,
    ) -> io::Result<()> {
        let ready = self.ready.remove(&(run.as_fd().as_raw_fd(), number));
        let digest = ready.as_ref().and_then(|file| file.digest);
        let is_installed = ready.is_some_and(|file| file.install(&to.dir).is_ok());
        if !is_installed {
            return content::restore(run, number, was, time, to);
        }
        if let (Some(digest), Ok(Some(meta))) = (digest, to.look()) {
            digests.learn_installed(&meta, digest);
        }
        Ok(())
    }

    /// Syncs the directory of a restored object, now or in [`RestoreBatch::finish`].
    pub(super) fn sync(&mut self, place: &Place) -> io::Result<()> {
        let (Some(unsynced), Some(parent)) = (&mut self.unsynced, place.path.parent()) else {
            return place.dir.sync();
        };
        unsynced.entry(parent.into()).or_insert_with(|| Arc::clone(&place.dir));
        Ok(())
    }

    /// Returns the directories that cannot be synced.
    pub fn finish(self) -> Vec<(PathBuf, io::Error)> {
        drop(self.ready);
        self.unsynced
            .into_iter()
            .flatten()
            .filter_map(|(path, dir)| Some((path, dir.sync().err()?)))
            .collect()
    }
}
