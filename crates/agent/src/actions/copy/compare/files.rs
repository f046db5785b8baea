//! Compares the plain files of a copy with those at the destination, and decides which are fetched.

use std::io;

use bstr::{BStr, BString, ByteSlice};

use super::special;
use crate::Run;
use crate::actions::copy::context::{CopyContext, FIX, is_as_released, missing};
use crate::actions::copy::held;
use crate::actions::copy::options::Compare;
use crate::actions::copy::preview;
use crate::actions::copy::rewritten;
use crate::actions::copy::source::items::Item;
use crate::actions::copy::type_change;
use crate::changes::At;
use crate::objects::perms::check_object;
use crate::reporting::notice::Notice;
use dsau_transfer::fsx::{Dir, Meta, any_matches};

/// A file that is to be fetched or linked.
pub struct Fetch {
    /// The index of its item.
    pub item: u32,
    /// The index of the item it is a hard link to.
    pub link_to: Option<u32>,
    /// It replaces an object that exists at the destination.
    pub is_update: bool,
}

impl Fetch {
    /// A second name of a file of the same tree.
    pub fn hard_link(item: usize, first: usize) -> Fetch {
        Fetch {
            item: item as u32,
            link_to: Some(first as u32),
            is_update: false,
        }
    }
}

/// Whether a plain file has to be fetched. If not, its mode and owner are repaired here.
pub fn decide(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>) -> io::Result<Option<Fetch>> {
    let rel = item.rel;
    let name = copy.source_name(item);
    // A closure: most files are as they should be and need no path.
    let shown = || copy.target_path(rel);
    if any_matches(&copy.options.links.to_source, name) {
        let target = BString::from(copy.source_path(item).as_os_str().as_encoded_bytes());
        special::make_link(run, copy, item, target.as_bstr())?;
        return Ok(None);
    }

    if let Some(why) = copy.options.wrong_size(item.entry.size) {
        run.effects.report.inform(format_args!(
            "Source file {} {why} in copy (omitting)",
            copy.source_path(item).display()
        ));
        return Ok(None);
    }
    // A rule may run in two passes, the early one before packages are installed. The early pass notes each file, so that the later pass
    // does not fetch it again.
    if copy.options.only_prerequisites
        && let Some(promise) = run.effects.begun.get_mut(&copy.job.id)
    {
        promise.copied_early.insert(shown());
    }

    let single = &copy.options.single;
    let is_single_copy = !single.is_empty()
        && (any_matches(single, name) || any_matches(single, shown().as_os_str().as_encoded_bytes().into()));
    if is_single_copy && !run.effects.written.insert(shown()) {
        run.effects.report.verbose(format_args!(
            "{} was already written in this run (SingleCopy)",
            shown().display()
        ));
        return Ok(None);
    }

    let Some((dir, name)) = copy.parent_of(rel)? else {
        return fetch(run, copy, item, None);
    };

    // The times of files that a service has reverted say nothing about their content, so such files are compared by content.
    let services = &run.effects.state.services;
    let is_reverted = services.has_rejections() && services.has_reverted_below(&shown());
    let compare = if is_reverted { Compare::Content } else { copy.compare };
    let Some(meta) = copy.look(rel, &dir, name)? else {
        if rewritten::stays_removed(run, copy, item)? {
            copy.record_kept(run);
            return Ok(None);
        }
        run.effects
            .report
            .verbose(format_args!("{} wasn't at destination (copying)", shown().display()));
        return fetch(run, copy, item, None);
    };

    if !meta.is_file() {
        // A dangling link at the destination itself may be replaced by a file.
        let is_dead_top = rel.is_empty() && is_dead_link(copy, &dir, name, &meta);
        if is_dead_top || type_change::is_allowed(run, copy, item, &meta)? {
            return fetch(run, copy, item, Some(meta));
        }
        return Ok(None);
    }
    if is_outdated(run, copy, item, compare, (&dir, name), &meta)? {
        return fetch(run, copy, item, Some(meta));
    }

    // The content is current, but the permissions may not be.
    let desired = copy.desired_perms(&item.entry);
    let mut is_repaired = false;
    if !copy.options.warn && !desired.is_met_by(&meta) {
        let at = At {
            dir: &dir,
            name,
            path: &shown(),
        };
        is_repaired = check_object(&mut run.effects, at, &meta, &desired, FIX)?;
    }
    if is_repaired {
        copy.record_repaired(run);
    } else {
        copy.record_kept(run);
    }
    Ok(None)
}

/// Whether a plain file of the destination has to be replaced: it differs, and not just because the policy itself has rewritten it.
fn is_outdated(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    compare: Compare,
    place: (&Dir, &BStr),
    meta: &Meta,
) -> io::Result<bool> {
    let digest = || old_digest(copy, item.rel, place, meta);
    Ok(copy.options.differs(compare, &item.entry, meta, digest)? && !rewritten::is_spared(run, copy, item, digest)?)
}

/// The digest of a file of the destination; none for one that a dry run has planned without reading it.
fn old_digest(
    copy: &CopyContext<'_>,
    rel: &BStr,
    (dir, name): (&Dir, &BStr),
    meta: &Meta,
) -> io::Result<Option<[u8; 32]>> {
    if !copy.files.is_empty()
        && let Some(planned) = copy.files.changed(&copy.target_path(rel))
    {
        return planned.digest();
    }
    Ok(Some(copy.digests.of(dir, name, meta, &mut || Ok(()))?.digest))
}

fn is_dead_link(copy: &CopyContext<'_>, dir: &Dir, name: &BStr, meta: &Meta) -> bool {
    meta.is_link() && matches!(copy.files.look_through(dir, name, copy.destination.path()), Ok(None))
}

/// Prepares the fetch of a file that is missing or outdated. `None` if no content is needed. A dry run needs it only for a diff, for
/// the digest in an event, for an edit that follows, for validation, or as the new policy or values.
/// `old` is the object that is at the destination, if there is one.
fn fetch(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>, old: Option<Meta>) -> io::Result<Option<Fetch>> {
    let is_update = old.is_some();
    let path = copy.target_path(item.rel);
    let was_copied_early = !copy.options.only_prerequisites
        && run
            .effects
            .begun
            .get(&copy.job.id)
            .is_some_and(|promise| promise.copied_early.contains(&path));
    if was_copied_early || held::is_held(run, copy, item) {
        return Ok(None);
    }
    if !is_update {
        copy.note_created(item);
    }

    // Report it if a member of a download replaces a local file: one that is neither as an earlier download brought it, nor known to be
    // rewritten by a command or a service.
    if let Some(old) = old
        && item.is_member()
        && !is_as_released(run, &path)
        && run.effects.state.rewrites.known.get(&path).is_none()
    {
        let is_private = old.mode() & 0o004 == 0;
        run.effects
            .report
            .downloads
            .note_local_file(&path.to_string_lossy(), is_private);
    }

    copy.auto_define(run, &path);
    if copy.dry && !copy.validates_preview(run) {
        report_needed(run, copy, item, is_update);
    }

    let needs_content = |run: &Run<'_>| {
        copy.shows_diff(run, item)
            || copy.reports_digests(run, item)
            || copy.previews_policy(run)
            || copy.options.is_beside_policy()
            || copy.validates_preview(run)
            || (copy.plans(run) && run.query.is_edited(&path))
    };
    if copy.dry && !needs_content(run) {
        preview::plan_file(run, copy, item, None, Default::default())?;
        return Ok(None);
    }

    Ok(Some(Fetch {
        item: item.number as u32,
        link_to: None,
        is_update,
    }))
}

/// Reports a file that a dry run would copy, or that a rule only warns about.
pub fn report_needed(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>, is_update: bool) {
    let path = copy.target_path(item.rel);
    let text = if is_update {
        let source = copy.source_path(item);
        let host = &copy.host;
        format!(
            "Need this: update of image {} from master {} on {host}",
            path.display(),
            source.display()
        )
    } else {
        missing(&path)
    };

    if !copy.options.warn {
        // It counts as repaired once it is planned.
        run.effects.say_about(&path, Notice::NeededBare(text));
    } else if is_update {
        copy.report_needed(run, &text);
    } else {
        copy.report_missing(run, item, &path);
    }
}
