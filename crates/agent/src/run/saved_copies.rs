//! A command or a service may rewrite a copied file that the revision has left unchanged, as `npm install` does with its lock file. That is
//! a part of the revision's change, so the journals get the old content. It is not known beforehand which files a step will
//! rewrite, so the likely ones are read into memory before it.

use std::collections::HashSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::Run;
use crate::changes::undo::Xattrs;
use dsau_transfer::fsx::{Meta, Place};

// The limits for one step. Lock files and configuration are small, and near the top of their tree.
const MAX_FILES: usize = 256;
const MAX_FILE_BYTES: u64 = 8 << 20;
const MAX_BYTES: u64 = 32 << 20;

struct SavedCopy {
    path: PathBuf,
    meta: Meta,
    content: Vec<u8>,
    xattrs: Xattrs,
}

/// The content of copied files before a step.
#[derive(Default)]
pub(super) struct SavedCopies(Vec<SavedCopy>);

/// Returns `None` unless the path has a regular file of at most `limit` bytes.
fn read(path: &Path, limit: u64) -> io::Result<Option<SavedCopy>> {
    let place = Place::of(path)?;
    let Some(meta) = place.look()?.filter(|meta| meta.is_file() && meta.size() <= limit) else {
        return Ok(None);
    };

    let file = place.dir.read(place.name())?;
    let xattrs = Xattrs::of(&file)?;
    let mut content = Vec::new();
    file.take(limit).read_to_end(&mut content)?;
    Ok(Some(SavedCopy {
        path: path.into(),
        meta,
        content,
        xattrs,
    }))
}

impl SavedCopies {
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().map(|copy| copy.path.as_path())
    }
}

impl Run<'_> {
    /// Reads the related copies that this run has not changed. Those that are known to be rewritten come first.
    ///
    /// A file that no copy would repair is left out. It may hold the data of its service, which a revert must not take back.
    pub(super) fn save_copies(&self, is_related: impl Fn(&Path) -> bool) -> SavedCopies {
        let ledger = &self.effects.ledger;
        let providers = &self.effects.state.rewrites.exact_providers;
        let mut left_out = HashSet::<PathBuf>::from_iter(self.effects.conflicts.copied_files().map(PathBuf::from));
        left_out.extend(
            ledger
                .progress()
                .leftovers
                .iter()
                .filter_map(|leftover| leftover.subject.path()),
        );
        left_out.extend(ledger.observed.borrow().unwanted.iter().cloned());

        let copies = ledger.select(|path, entry| {
            !entry.is_dir && providers.contains(&entry.provider) && !left_out.contains(path) && is_related(path)
        });
        let mut paths: Vec<_> = copies.into_iter().flatten().map(|(path, _)| path).collect();
        let known = &self.effects.state.rewrites.known;
        paths.sort_by_cached_key(|path| (known.get(path).is_none(), path.components().count()));

        let mut saved = SavedCopies::default();
        let mut room = MAX_BYTES;
        for path in paths.iter().take(MAX_FILES) {
            if let Ok(Some(copy)) = read(path, room.min(MAX_FILE_BYTES)) {
                room -= copy.meta.size();
                saved.0.push(copy);
            }
        }
        saved
    }

    /// After the step: records the old content of the saved files that it has changed.
    pub(super) fn journal_rewrites(&mut self, saved: &SavedCopies) {
        for copy in &saved.0 {
            // The next run repairs a file that cannot be read.
            let _ = self.journal_rewrite(copy);
        }
    }

    fn journal_rewrite(&mut self, copy: &SavedCopy) -> io::Result<()> {
        let path = &copy.path;
        let place = Place::of(path)?;
        let digests = self.effects.state.digests();
        let digest = match place.look()? {
            Some(now) if now.is_file() => Some(digests.of(&place.dir, place.name(), &now, &mut || Ok(()))?.digest),
            Some(_) => return Ok(()),
            None => None,
        };
        if digest == Some(*blake3::hash(&copy.content).as_bytes()) {
            return Ok(());
        }

        let undo = self.effects.undo();
        let at = (&*place.dir, place.name(), path.as_path());
        let entry = undo.record_rewritten(at, &copy.meta, &copy.content, &copy.xattrs);
        undo.finish(&entry, &place.dir, place.name(), digest);
        undo.flush();
        self.effects.list_if_unrecorded(path, &[entry]);
        self.effects.state.services.note_consequence(path);
        Ok(())
    }
}
