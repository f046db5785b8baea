//! The part of a plan that concerns one built release. Its link goes from one whole release to the target in one step, or stays. Each
//! function takes changes out of the histories, of which the latest comes first.

use std::path::{Path, PathBuf};

use bstr::{ByteSlice, ByteVec};

use super::history::History;
use crate::changes::undo::{NetChange, ObjectState};
use crate::records::releases::{Application, current_id, id_of_target, releases_dir};

/// The oldest change of the link.
fn oldest<'h>(link: &Path, histories: &'h [History<'_>]) -> Option<&'h NetChange> {
    histories
        .iter()
        .flat_map(|history| &history.changes)
        .rfind(|change| change.path() == link)
}

/// Where the link has led before a change.
fn target_before(change: &NetChange) -> Option<PathBuf> {
    match change.was() {
        ObjectState::Link { target, .. } => Some(
            change
                .path()
                .with_file_name(&*Vec::unescape_bytes(target).to_path_lossy()),
        ),
        _ => None,
    }
}

/// A revert of the link may lead to no whole release, or to another one than the host must have in the end. The link then stays, and so do
/// the files of the release that it leads to. Returns their paths.
///
/// If the next revision is known, `wanted` has its release.
pub(super) fn split_off_waiting(
    link: &Path,
    application: &Application,
    histories: &mut [History<'_>],
    wanted: Option<Option<&PathBuf>>,
) -> Option<Vec<PathBuf>> {
    let reverted = target_before(oldest(link, histories)?);
    let wanted = wanted.unwrap_or(reverted.as_ref())?;
    let record = id_of_target(link, wanted).and_then(|id| application.releases.get(&id));
    let is_whole = wanted.is_dir() && record.is_none_or(|release| release.is_built);
    let running = link.read_link().ok()?;
    if (reverted.as_ref() == Some(wanted) && is_whole) || !link.is_dir() {
        return None;
    }

    let waits = |change: &mut NetChange| change.path() == link || change.path().starts_with(&running);
    let mut held = Vec::new();
    for history in histories {
        held.extend(history.changes.extract_if(.., waits).map(|change| change.path()));
    }
    Some(held)
}

/// Drops the switches after the oldest one that a service has not reverted, so that the link does not pass the releases in between. A
/// directory that was in its place comes back by a change of its own, after that switch.
pub(super) fn switch_once(link: &Path, histories: &mut [History<'_>]) {
    if current_id(link).is_none() {
        return;
    }
    let is_switch = |change: &NetChange| {
        change.path() == link && matches!(change.was(), ObjectState::Link { .. } | ObjectState::Nothing)
    };
    let is_after_directory = |history: &History<'_>| {
        history
            .changes
            .iter()
            .any(|change| change.path() == link && !is_switch(change))
    };

    let end = histories.iter().position(is_after_directory).unwrap_or(histories.len());
    let mut is_found = false;
    for history in histories[..end].iter_mut().rev() {
        if is_found {
            history.changes.retain(|change| !is_switch(change));
        } else if let Some(change) = history
            .changes
            .iter_mut()
            .find(|change| is_switch(change) && !change.is_void())
        {
            change.include_later_changes();
            is_found = true;
        }
    }
}

/// A release that the link leaves keeps its golden files, since a process may still run in it.
pub(super) fn keep_whole(link: &Path, histories: &mut [History<'_>]) {
    let kept = match oldest(link, histories) {
        Some(change) => target_before(change),
        None => link.read_link().ok(),
    };
    let releases = releases_dir(link);
    let is_in_left_release = |path: &Path| {
        let is_in_release = path
            .strip_prefix(&releases)
            .is_ok_and(|rest| rest.components().count() > 1);
        is_in_release && kept.as_ref().is_none_or(|kept| !path.starts_with(kept))
    };
    for history in histories {
        history
            .changes
            .retain(|change| *change.was() != ObjectState::Nothing || !is_in_left_release(&change.path()));
    }
}
