//! Leaves a file alone that a command or a service of the policy has rewritten, as long as its source is the same.
//! Otherwise each run would copy the file again, and so trigger the same command again. Such a file is called spared.

use std::collections::BTreeSet;
use std::io;

use super::context::CopyContext;
use super::options::{Compare, CopyOptions};
use super::provider;
use super::source::items::Item;
use crate::records::rewrites::{REMOVED, Version};
use crate::records::short_digest;
use crate::{Job, Run};
use dsau_transfer::state::key_of;

/// Notes the copy as an exact provider if it compares content. Such a copy notices any rewrite of its files, and would undo it. This is
/// called before the copy.
pub(super) fn note_provider(run: &mut Run<'_>, job: &Job, options: &CopyOptions) {
    let is_exact = options.is_class_dirs() || matches!(options.compare, Compare::Content | Compare::Any);
    if is_exact && !options.warn {
        let provider = provider::name_of(job, options.is_class_dirs());
        run.effects.state.rewrites.exact_providers.insert(provider);
    }
}

/// Whether a file that differs from its source is left alone. `local_digest` gives the digest of the file at the destination.
pub(super) fn is_spared(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    local_digest: impl FnOnce() -> io::Result<Option<[u8; 32]>>,
) -> io::Result<bool> {
    spares(run, copy, item, || Ok(local_digest()?.as_ref().map(short_digest)))
}

/// Whether a missing file is not copied again, because a command or a service has removed it.
pub(super) fn stays_removed(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>) -> io::Result<bool> {
    spares(run, copy, item, || Ok(Some(REMOVED.into())))
}

/// Whether the source and the local file are still those of a recorded rewrite. If so, the path is noted as spared.
fn spares(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    local_digest: impl FnOnce() -> io::Result<Option<String>>,
) -> io::Result<bool> {
    let rewrites = &run.effects.state.rewrites;
    if rewrites.known.is_empty() {
        return Ok(false);
    }

    let path = copy.target_path(item.rel);
    let Some(rewrite) = rewrites.known.get(&path) else {
        return Ok(false);
    };
    // The file is restored if the rewrite was not expected, if its command is about to run again, or if the policy no longer has the
    // command or service that wrote it.
    if !rewrite.is_expected || rewrites.due.contains(&path) || !run.has_writer(&rewrite.writer) {
        return Ok(false);
    }

    let (Some(delivered), Some(rewritten)) = (item.entry.digest, local_digest()?) else {
        return Ok(false);
    };

    let is_spared = rewrite.has(&Version {
        delivered: short_digest(&delivered),
        rewritten,
    });
    if is_spared {
        run.effects.state.rewrites.spared.push(path);
    }
    Ok(is_spared)
}

/// Stops sparing a file if the changes of this copy trigger the command that rewrote it. That command will run again, and must find the
/// file as on a fresh host. Returns whether there are such files; the copy must then be repeated to restore them.
pub(super) fn release(run: &mut Run<'_>, job: &Job, has_repaired: bool) -> bool {
    let spared = std::mem::take(&mut run.effects.state.rewrites.spared);
    if spared.is_empty() {
        return false;
    }

    // The classes that the changes so far define: those of the changed files, and `define=` of this rule.
    let mut classes: BTreeSet<_> = run
        .effects
        .state
        .triggers
        .of_files
        .iter()
        .map(|class| key_of(class))
        .collect();
    if has_repaired {
        classes.extend(run.query.class_list(job, "define").iter().map(|class| key_of(class)));
    }

    let state = &mut run.effects.state;
    let mut has_due = false;
    for path in spared {
        let rewrite = state.rewrites.known.get(&path);
        if rewrite.is_some_and(|rewrite| !rewrite.triggers.is_disjoint(&classes)) {
            state.services.note_consequence(&path);
            has_due |= state.rewrites.due.insert(path);
        }
    }
    has_due
}
