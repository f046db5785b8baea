//! Reports that a copy replaces edits which somebody has made to a file with a secret. The diff of any other file shows them.

use std::io::Read;
use std::path::Path;

use super::context::CopyContext;
use super::source::items::Item;
use crate::Run;
use crate::records::ledger::Copied;
use crate::records::secret_lines::{self, differing_lines, fingerprints};
use crate::reporting::diff::MAX_SIZE;
use dsau_base::text::counted;
use dsau_transfer::fsx::{Meta, Place};

/// Whether [`examine`] needs the content of an item.
pub(super) fn applies(copy: &CopyContext<'_>, item: &Item<'_>) -> bool {
    item.entry.is_secret() && !copy.options.is_beside_policy() && item.entry.size <= MAX_SIZE
}

/// Compares the file at `place` with what copies have installed there, before the content `new` replaces it.
pub(super) fn examine(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>, place: Option<&Place>, new: &[u8]) {
    let path = copy.target_path(item.rel);
    // What a rule of `editfiles` changes is no edit of a person.
    if !run.query.is_edited(&path)
        && let Some(place) = place
        && let Some(old) = present_content(run, place)
        && let Some(note) = describe(run, &path, &old, new)
    {
        run.effects.note_host_edits(&place.path, note);
    }

    if !copy.dry
        && let Some(store) = run.effects.state.writable_store()
    {
        // Without the record, a later message only gives an upper bound.
        let _ = secret_lines::add(store, &path, fingerprints(new));
    }
}

fn present_content(run: &Run<'_>, place: &Place) -> Option<Vec<u8>> {
    let files = &run.effects.files;
    files.look_at(place).ok()?.filter(Meta::is_file)?;
    let mut content = Vec::new();
    files.read(place).ok()??.take(MAX_SIZE).read_to_end(&mut content).ok()?;
    Some(content)
}

/// `None` if the file is as a copy has left it.
fn describe(run: &Run<'_>, path: &Path, old: &[u8], new: &[u8]) -> Option<String> {
    let ledger = &run.effects.ledger;
    let is_as_copied = |entry: &Copied| entry.has_digest(blake3::hash(old).as_bytes());
    if old == new || ledger.has(path, is_as_copied).unwrap_or(true) {
        return None;
    }

    let present = fingerprints(old);
    let lines = |count: usize| counted(count, "line");
    let from_installed = secret_lines::installed(&run.query.paths.state(), path)
        .iter()
        .map(|version| differing_lines(version, &present))
        .min();
    let from_new = differing_lines(&present, &fingerprints(new));
    match from_installed {
        Some(0) => None,
        Some(count) => Some(format!("it was edited on the host, in {}", lines(count))),
        None if ledger.observed.borrow().first_provided.contains(path) => {
            Some(format!("the host's own file differs in {}", lines(from_new)))
        }
        // An earlier version of dsau has installed the file, so edits cannot be told from the changes of the site.
        None => Some(format!("it was edited on the host, in at most {}", lines(from_new))),
    }
}
