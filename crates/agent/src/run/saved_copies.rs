//! Saves copied files before a *step* (a command, or the activation of a service), in case the step rewrites them.
//!
//! For example, a revision changes `package.json`. That triggers `npm install`, which rewrites `package-lock.json`, a copied file that the
//! revision has left unchanged. A revert must restore both files, so the journals, from which changes are reverted, need the old content of
//! the second one too. It is not known beforehand which files a step will rewrite. So the likely ones are read into memory before the step,
//! and those that differ afterwards are written to the journals.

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
    /// Before a step: reads the copied files that pass `is_related`, as many as the limits allow. The ledger lists all copied files.
    ///
    /// A file that no copy would repair is left out, because the file may hold the data of a service, which a revert must not take back.
    pub(super) fn save_copies(&self, is_related: impl Fn(&Path) -> bool) -> SavedCopies {
        let ledger = &self.effects.ledger;
        let repairing_rules = &self.effects.state.rewrites.exact_providers;

        // The files that this run has installed are in the journals already.
        let mut left_out = HashSet::<PathBuf>::from_iter(self.effects.conflicts.copied_files().map(PathBuf::from));
        // No copy repairs a file that the policy has ceased to provide, whether an earlier run or this one has noticed that.
        left_out.extend(
            ledger
                .progress()
                .leftovers
                .iter()
                .filter_map(|leftover| leftover.subject.path()),
        );
        left_out.extend(ledger.observed.borrow().of_left_classes.iter().cloned());

        let copies = ledger.select(|path, entry| {
            !entry.is_dir && repairing_rules.contains(&entry.provider) && !left_out.contains(path) && is_related(path)
        });
        let mut paths: Vec<_> = copies.into_iter().flatten().map(|(path, _)| path).collect();
        // The likeliest files come first: those that were rewritten before, and then those with the shortest paths.
        let rewritten_before = &self.effects.state.rewrites.known;
        paths.sort_by_cached_key(|path| (rewritten_before.get(path).is_none(), path.components().count()));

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
            // Another kind of object has taken the place of the file.
            Some(_) => return Ok(()),
            // The step has removed the file.
            None => None,
        };
        if digest == Some(*blake3::hash(&copy.content).as_bytes()) {
            return Ok(());
        }

        // Record the change as if the agent had made it: first the old state, then the result.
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
