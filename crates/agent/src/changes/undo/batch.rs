//! Restores many files with few syncs. Their old contents are written beside them and synced together, before any is replaced. Each is
//! still compared and logged by itself, right before its rename. The directories are synced at the end.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::path::PathBuf;
use std::sync::Arc;

use bstr::{BStr, ByteSlice};

use super::record::{After, FileState, ObjectChange, ObjectState, OldContent};
use super::{Undo, content};
use crate::BytesPath;
use dsau_base::sys::threads::{FILES_PER_PART, map_parts};
use dsau_transfer::fsx::{Digests, Dir, Place, ReadyFile, batch_len, make_ready};

/// Fewer files are restored one by one, because a batch syncs whole file systems.
const MIN_FILES: usize = 8;

/// A change that only a file has had. Its revert cannot change where another path leads.
pub struct BatchEntry<'a> {
    path: &'a BStr,
    /// The directory of its log, the number of its content there, and its state; `None` for a file that is removed.
    old: Option<(&'a Dir, u32, &'a FileState)>,
    /// The time that it gets.
    time: i128,
}

impl<'a> BatchEntry<'a> {
    pub(super) fn of(run: &'a Dir, change: &'a ObjectChange, undo: &Undo) -> Option<Self> {
        if change.rights || matches!(change.after, After::Is(ObjectState::Dir(_) | ObjectState::Link { .. })) {
            return None;
        }
        let old = match (&change.was, &change.keep) {
            (ObjectState::File(was), OldContent::Content(number)) => Some((run, *number, was)),
            (ObjectState::Nothing, _) => None,
            _ => return None,
        };
        Some(BatchEntry {
            path: change.location().as_bstr(),
            old,
            time: old.map_or(0, |(.., was)| undo.restored_time(change.path.as_path(), was.mtime())),
        })
    }
}

/// Digests the old and new contents of many changes on several threads, so that comparing each finds them in the cache.
pub(super) fn digest_ahead(entries: &[BatchEntry<'_>], digests: &Digests) {
    let _ = map_parts(entries.chunks(FILES_PER_PART), |entries| {
        for entry in *entries {
            if let Some((run, number, _)) = entry.old {
                content::digest((run, number), digests);
            }
            if let Ok(place) = Place::of(entry.path.as_path())
                && let Ok(Some(meta)) = place.look()
                && meta.is_file()
            {
                // The comparison reports an error.
                let _ = digests.of(&place.dir, place.name(), &meta, &mut || Ok(()));
            }
        }
        Ok(())
    });
}

/// The default is no batch: each object is synced by itself.
#[derive(Default)]
pub struct RestoreBatch {
    /// By the directory of the log and the number of the content. Several logs may have the same path.
    ready: HashMap<(RawFd, u32), ReadyFile>,
    unsynced: Option<BTreeMap<PathBuf, Arc<Dir>>>,
}

impl RestoreBatch {
    /// Gets all changes that are left, and returns how many of them to restore with this batch, at least one.
    pub fn begin<'a>(changes: impl Iterator<Item = Option<BatchEntry<'a>>> + Clone) -> (RestoreBatch, usize) {
        let entries = changes.map_while(|entry| entry);
        let count = batch_len(
            entries
                .clone()
                .map(|entry| (entry.path, entry.old.map_or(0, |(.., was)| was.size))),
        );
        if count < MIN_FILES {
            return (RestoreBatch::default(), count.max(1));
        }

        let files: Vec<_> = entries
            .take(count)
            .filter_map(|entry| Some((entry.path, (entry.old?, entry.time))))
            .collect();
        let ready = make_ready(
            &files,
            |dir| Dir::open(dir.as_path()),
            |((run, number, was), time), dir| {
                Ok((content::fresh(run, *number, was, dir)?, content::wanted(was, *time)))
            },
        );

        // After an error, such as a full disk, each file is tried by itself.
        let keys = files
            .iter()
            .map(|(_, ((run, number, _), _))| (run.as_fd().as_raw_fd(), *number));
        let batch = RestoreBatch {
            ready: keys.zip(ready.unwrap_or_default()).collect(),
            unsynced: Some(BTreeMap::new()),
        };
        (batch, count)
    }

    /// As [`content::restore`].
    pub(super) fn restore(
        &mut self,
        (run, number): (&Dir, u32),
        was: &FileState,
        time: i128,
        to: &Place,
        digests: &Digests,
    ) -> io::Result<()> {
        let ready = self.ready.remove(&(run.as_fd().as_raw_fd(), number));
        let digest = ready.as_ref().and_then(|file| file.digest);
        if ready.is_none_or(|file| file.install(&to.dir).is_err()) {
            return content::restore((run, number), was, time, to);
        }
        if let (Some(digest), Ok(Some(meta))) = (digest, to.look()) {
            digests.learn_installed(&meta, digest);
        }
        Ok(())
    }

    /// Syncs the directory of a restored object, now or in [`RestoreBatch::finish`].
    pub(super) fn sync(&mut self, place: &Place) -> io::Result<()> {
        let Some((unsynced, parent)) = self.unsynced.as_mut().zip(place.path.parent()) else {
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
