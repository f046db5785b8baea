//! A copy in a dry run: shows the change of a file as a diff, reports the digests of its content to whoever reads events, and
//! plans what the real run would leave.

use std::io::{self, Read};
use std::path::Path;

use bstr::ByteSlice;

use super::context::CopyContext;
use super::host_edits;
use super::source::items::Item;
use super::type_change;
use crate::reporting::diff;
use crate::reporting::event::Digest;
use crate::run::{NewObject, ShownDiff};
use crate::{Outcome, Run};
use dsau_transfer::fsx::{self, Meta, Place};

/// Bytes of the largest file that a dry run keeps for the main phase, or for later rules.
const CONTENT_LIMIT: u64 = 16 << 20;

/// The digest of the file that is at a place before the copy.
pub(super) fn old_digest(place: Option<&Place>) -> Option<Digest> {
    let file = place?.dir.read(place?.name()).ok()?;
    fsx::digest_of(file).ok().map(Digest)
}

/// Shows what writing the file would change. A new policy is kept in memory for the main phase.
pub(super) fn preview(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    place: Option<&Place>,
    shown: &Path,
    reader: &mut dyn Read,
) -> io::Result<()> {
    let is_policy = copy.previews_policy(run) && shown.starts_with(run.query.machine.inputs());
    // The dry run needs the content itself if it goes on to read it: the policy, values, roles, and a file that a rule edits. Any other
    // content is read only if it is small enough for a diff.
    let is_needed = is_policy || copy.options.is_beside_policy() || run.query.is_edited(shown);
    let limit = if is_needed { CONTENT_LIMIT } else { diff::MAX_SIZE };
    let mut new = Vec::new();
    let is_read = item.entry.size <= limit;
    if is_read {
        (&mut *reader).take(limit + 1).read_to_end(&mut new)?;
        if is_policy {
            run.query.machine.give_policy(shown.to_path_buf(), new.clone());
        }
    }

    let files = run.effects.files.clone();
    let mut diff = ShownDiff::default();
    if copy.shows_diff(run, item) {
        diff = if item.entry.size > diff::MAX_SIZE {
            run.effects.show_diff(shown, diff::too_large(shown), &[])
        } else {
            diff_with_old(run, copy, item, place, &new)
        };
        if host_edits::applies(copy, item) {
            host_edits::examine(run, copy, item, place, &new);
        }
        let old = place.map(|place| files.look_at(place)).transpose()?.flatten();
        let mode = new_mode(copy, item);
        match old.filter(Meta::is_file) {
            Some(old) => run.effects.show(shown, diff::mode(old.mode(), mode)),
            None => run.effects.show(shown, [format!("new file mode {mode:o}")]),
        }
    }

    if copy.reports_digests(run, item) {
        let after = fsx::digest_of(new.as_slice().chain(reader)).map(Digest)?;
        let before = match files.changed(shown) {
            Some(planned) => planned.digest().ok().flatten().map(Digest),
            None => {
                let existing = place.filter(|place| matches!(files.look_at(place), Ok(Some(_))));
                old_digest(existing)
            }
        };
        let name = shown.as_os_str().as_encoded_bytes();
        run.effects.report.changed(name, before, Some(after));
    }
    plan_file(run, copy, item, is_read.then_some(new), diff)
}

fn new_mode(copy: &CopyContext<'_>, item: &Item<'_>) -> u32 {
    copy.desired_perms(&item.entry).mode_for(item.entry.mode, false)
}

/// Shows the difference between the file at `place` and its new content.
pub(super) fn diff_with_old(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    place: Option<&Place>,
    new: &[u8],
) -> ShownDiff {
    let files = &run.effects.files;
    let shown = copy.target_path(item.rel);
    let old = place.and_then(|place| files.look_at(place).ok()?.filter(Meta::is_file));
    let content = match place {
        Some(place) if old.is_some() => files.read(place).ok().flatten(),
        _ => None,
    };

    // The diff is private if one of these modes is. A file of the policy gets no modes, and so is never private, because every client
    // can read the policy anyway.
    let mut modes = Vec::new();
    if !shown.starts_with(run.query.machine.inputs()) {
        modes.extend([item.entry.mode, new_mode(copy, item)]);
        modes.extend(old.map(|old| old.mode()));
        let is_in_closed_directory = item
            .rel
            .find_iter("/")
            .any(|end| copy.closed_directories.contains(&item.rel[..end]));
        if is_in_closed_directory {
            // A mode without any permission makes the diff private.
            modes.push(0);
        }
    }
    run.effects
        .show_diff(&shown, diff::with_file(&shown, content, new), &modes)
}

/// Plans and counts the file, with the backup of the one that it replaces. Does nothing for a rule that only warns.
pub(super) fn plan_file(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    content: Option<Vec<u8>>,
    diff: ShownDiff,
) -> io::Result<()> {
    let Some(place) = copy.place_of(item.rel)? else {
        return Ok(());
    };
    if !copy.plans(run) {
        return Ok(());
    }

    let backup = copy.backup_of(run, &place.path);
    match (run.effects.files.look_at(&place)?, backup) {
        (Some(old), _) if old.is_dir() => type_change::make_way(run, copy, item, &place)?,
        // The name was free when the copy began, and the planned backup of another file has taken it since. A real run looks at all
        // names before it makes any backup, so it would replace this object without backing it up.
        (Some(_), _) if copy.is_created(item) => copy.files.put(&place.path, None)?,
        (Some(_), Some(backup)) => run.effects.files.back_up(&place.path, &backup)?,
        _ => {}
    }

    let desired = copy.desired_perms(&item.entry);
    let new = NewObject {
        size: item.entry.size,
        content,
        digest: item.entry.digest,
        mtime: copy.options.preserve_times.then_some(item.entry.mtime),
        ..NewObject::file(new_mode(copy, item), Vec::new())
    };
    let new = new.owned_by(desired.owners.first().copied(), desired.groups.first().copied());
    run.effects.foresee(&place.path, Some(new), diff)?;
    run.record(copy.job, Outcome::Repaired);
    if copy.options.is_class_dirs() {
        run.define_changed(&place.path);
    }
    Ok(())
}
