//! After a revert: removes the copies of the secrets that the withdrawn revisions had installed.
//!
//! A copy is recognized by its digest. So only content goes that the agent has written under a withdrawn revision, and no edited copy.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use bstr::{ByteSlice, ByteVec};

use super::adoption::backups_of;
use crate::Run;
use crate::changes::undo::{UndoStore, content_digest};
use dsau_policy::Phase;
use dsau_transfer::fsx::Place;

/// To be called at the end of a phase, when the run has made its own copies too.
pub(super) fn remove_copies(run: &mut Run<'_>) {
    if run.query.phase != Phase::Main || run.effects.dry {
        return;
    }
    let digests = run.effects.state.trial.withdrawn_secrets();
    if !digests.is_empty()
        && let Err(error) = remove(run, digests)
    {
        let text = format_args!("Cannot remove the copies of withdrawn secrets: {error}");
        run.effects.report.error(text);
    }
}

fn remove(run: &Run<'_>, mut digests: BTreeSet<String>) -> io::Result<()> {
    let keys = run.effects.report.redaction.files().iter();
    let files = Vec::from_iter(keys.map(|key| Vec::unescape_bytes(key).to_path_lossy().into_owned()));

    // The host may still have a secret by an earlier revision.
    for (_, digest) in files.iter().filter_map(|file| find(file)) {
        digests.remove(&digest);
    }

    if let Some(store) = UndoStore::open(&run.query.paths.state())? {
        store.remove_contents(&digests)?;
    }
    let backups = files.iter().flat_map(|file| backups_of(&run.query, file));
    for (place, digest) in backups.filter_map(|backup| find(&backup)) {
        if digests.contains(&digest) {
            place.dir.unlink(place.name())?;
        }
    }
    Ok(())
}

/// `None` unless the path has a readable file with some content.
fn find(path: &Path) -> Option<(Place, String)> {
    let place = Place::of(path).ok()?;
    let digest = content_digest(&place.dir, place.name()).ok()??;
    Some((place, digest))
}
