//! Asks whether an object of a copy is held. A change is held if a service has rejected the same change before; the copy then leaves
//! the path alone. The question describes the change as an [`Intent`].

use std::os::unix::ffi::OsStrExt;

use bstr::ByteSlice;
use nix::libc::{S_IFDIR, S_IFIFO};
use nix::unistd::{getegid, geteuid};

use super::context::CopyContext;
use super::source::items::{Item, Items};
use crate::changes::undo::Perms;
use crate::services::Intent;
use crate::{BytesPath, Run};
use dsau_transfer::fsx::{Kind, any_matches};

/// Calls `ask` with the intent to install an item. `None` for an item that the copy omits.
fn with_intent<T>(copy: &CopyContext<'_>, item: &Item<'_>, ask: impl FnOnce(Intent<'_>) -> T) -> Option<T> {
    let entry = &item.entry;
    let desired = copy.desired_perms(&item.entry);
    let mode = desired.mode_for(entry.mode, entry.kind == Kind::Dir);
    Some(match entry.kind {
        // The rule installs this file as a link to its source, not as a copy.
        Kind::File if any_matches(&copy.options.links.to_source, copy.source_name(item)) => {
            ask(Intent::Link(copy.source_path(item).as_os_str().as_bytes().as_bstr()))
        }
        Kind::File if copy.options.wrong_size(entry.size).is_some() => return None,
        Kind::File => {
            let uid = desired.owners.first().copied().unwrap_or_else(|| geteuid().as_raw());
            let gid = desired.groups.first().copied().unwrap_or_else(|| getegid().as_raw());
            ask(Intent::Copy(Perms { mode, uid, gid }, entry.digest))
        }
        Kind::Link => ask(Intent::Link(copy.link_target(item).as_bstr())),
        Kind::Dir => ask(Intent::Create(S_IFDIR | mode)),
        Kind::Socket => return None,
        Kind::Fifo | Kind::Char(_) | Kind::Block(_) => ask(Intent::Create(S_IFIFO | mode)),
    })
}

/// Whether the creation or replacement of an item is held; see `Effects::is_held`. This is also called for the items below a held
/// directory, so that the service learns whether they are still the rejected ones.
pub(super) fn is_held(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>) -> bool {
    if copy.options.warn || run.effects.state.services.by_key.is_empty() {
        return false;
    }
    let path = copy.target_path(item.rel);
    with_intent(copy, item, |intent| run.effects.is_held(&path, intent)) == Some(true)
}

/// As [`is_held`], for a directory.
pub(super) fn is_dir_held(run: &mut Run<'_>, copy: &CopyContext<'_>, dir: &Item<'_>, items: &Items) -> bool {
    if !copy.options.warn && run.effects.state.services.has_rejections() {
        let top = copy.target_path(dir.rel);
        // When the change was rejected, another rule may have been the one that created the directory. So the directory is also held if
        // a held change awaits it, whichever rule made that change.
        if run.effects.awaits_held(&top) {
            return true;
        }
        let is_below = |item: &Item<'_>| item.rel.as_path().starts_with(dir.rel.as_path());
        // Tell the services what would be put into the directory, so that they can compare it with the rejected change.
        for item in items.after(dir).take_while(is_below) {
            let services = &mut run.effects.state.services;
            let path = copy.target_path(item.rel);
            with_intent(copy, &item, |intent| services.announce_below(&top, &path, intent));
        }
    }
    is_held(run, copy, dir)
}

/// Whether the destination is missing, and its creation is held. This must be asked before its parents are created.
pub(super) fn is_top_held(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &Items) -> bool {
    let Some(top) = &items.iter().next() else {
        return false;
    };

    let has_services = !run.effects.state.services.by_key.is_empty();
    let destination_exists = || matches!(copy.files.node(copy.destination.path()), Ok(Some(_)));
    if !has_services || destination_exists() {
        return false;
    }
    if top.entry.kind != Kind::Dir {
        return is_held(run, copy, top);
    }
    if !is_dir_held(run, copy, top, items) {
        return false;
    }
    // The answers are not needed: asking tells the service that these items are still part of the change.
    for item in items.after(top) {
        is_held(run, copy, &item);
    }
    true
}
