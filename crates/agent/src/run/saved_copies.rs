//! A command or a service may rewrite a copied file that the revision has left unchanged, as `npm install` does with its lock file. That is
//! a part of the revision's change, so the journals get the old content. Nobody knows beforehand which files those are.

use std::collections::HashSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::Run;
use dsau_transfer::fsx::{Meta, Place};

/// Before one step. Lock files and configuration are small, and near the top of their tree.
const MAX_FILES: usize = 256;
const MAX_FILE_BYTES: u64 = 8 << 20;
const MAX_BYTES: u64 = 32 << 20;

struct SavedCopy {
    path: PathBuf,
    meta: Meta,
    content: Vec<u8>,
}

/// The content of copied files before a step.
#[derive(Default)]
pub(super) struct SavedCopies(Vec<SavedCopy>);

/// `None` unless it is a regular file of at most `limit` bytes.
fn read(path: &Path, limit: u64) -> io::Result<Option<SavedCopy>> {
    let place = Place::of(path)?;
    let Some(meta) = place.look()?.filter(|meta| meta.is_file() && meta.size() <= limit) else {
        return Ok(None);
    };

    let mut content = Vec::new();
    place.dir.read(place.name())?.take(limit).read_to_end(&mut content)?;
    let path = path.into();
    Ok(Some(SavedCopy { path, meta, content }))
}

impl Run<'_> {
    /// Reads the related copies that this run has not changed. Those that are known to be rewritten come first.
    pub(super) fn save_copies(&self, is_related: impl Fn(&Path) -> bool) -> SavedCopies {
        let mut saved = SavedCopies::default();
        if !self.tracks_rewrites() {
            return saved;
        }

        let changed = HashSet::<&Path>::from_iter(self.effects.conflicts.copied_files());
        let copies = self
            .effects
            .ledger
            .select(|path, entry| !entry.is_dir && !changed.contains(path) && is_related(path));
        let mut paths = Vec::from_iter(copies.into_iter().flatten().map(|(path, _)| path));
        let known = &self.effects.state.rewrites.known;
        paths.sort_by_cached_key(|path| (known.get(path).is_none(), path.components().count()));

        let mut room = MAX_BYTES;
        for path in paths.iter().take(MAX_FILES) {
            if let Ok(Some(copy)) = read(path, room.min(MAX_FILE_BYTES)) {
                room -= copy.meta.size();
                saved.0.push(copy);
            }
        }
        saved
    }

    /// After the step: records those that it has changed.
    pub(super) fn journal_rewrites(&mut self, saved: &SavedCopies) {
        for copy in &saved.0 {
            // The next run repairs a file that is gone, or cannot be read.
            let _ = self.journal_rewrite(copy);
        }
    }

    fn journal_rewrite(&mut self, SavedCopy { path, meta, content }: &SavedCopy) -> io::Result<()> {
        let place = Place::of(path)?;
        let Some(now) = place.look()?.filter(Meta::is_file) else {
            return Ok(());
        };
        let digests = self.effects.state.digests();
        let digest = digests.of(&place.dir, place.name(), &now, &mut || Ok(()))?.digest;
        if digest == *blake3::hash(content).as_bytes() {
            return Ok(());
        }

        let undo = self.effects.undo();
        let entry = undo.record_rewritten((&place.dir, place.name(), path), meta, content);
        undo.finish(&entry, &place.dir, place.name(), Some(digest));
        undo.flush();
        self.effects.list_if_unrecorded(path, &[entry]);
        self.effects.state.services.note_consequence(path);
        Ok(())
    }
}
