//! Asks whether a service has rejected an object of a copy before.

use bstr::ByteSlice;
use nix::libc::{S_IFDIR, S_IFIFO};
use nix::unistd::{getegid, geteuid};

use super::context::{CopyContext, Item};
use super::special;
use crate::Run;
use crate::services::Intent;
use crate::undo::Perms;
use dsau_transfer::fsx::Kind;

/// For an item that would be created or replaced; see `Effects::is_held`.
pub(super) fn is_held(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item) -> bool {
    if copy.options.warn || run.effects.state.services.by_key.is_empty() {
        return false;
    }
    let (entry, desired) = (&item.entry, copy.desired_perms(&item.entry));
    let mode = desired.mode_for(entry.mode, entry.kind == Kind::Dir);
    let target;
    let intent = match entry.kind {
        Kind::File => {
            let uid = desired.owners.first().copied().unwrap_or_else(|| geteuid().as_raw());
            let gid = desired.groups.first().copied().unwrap_or_else(|| getegid().as_raw());
            Intent::Copy(Perms { mode, uid, gid }, entry.digest)
        }
        Kind::Link => {
            target = special::target(copy, item);
            Intent::Link(target.as_bstr())
        }
        Kind::Dir => Intent::Create(S_IFDIR | mode),
        _ => Intent::Create(S_IFIFO | mode),
    };
    run.effects.is_held(&copy.target_path(item.rel.as_bstr()), intent)
}

/// For an item whose directory is held. The service learns whether it is still the rejected one.
pub(super) fn pass_over(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item) {
    let is_omitted = match item.entry.kind {
        Kind::File => copy.options.wrong_size(item.entry.size).is_some(),
        kind => kind == Kind::Socket,
    };
    if !is_omitted {
        is_held(run, copy, item);
    }
}

/// Whether the destination is missing and stays so. To be asked before its parents are created.
pub(super) fn is_top_held(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &[Item]) -> bool {
    let (Some((top, below)), to) = (items.split_first(), copy.destination.path()) else {
        return false;
    };
    if run.effects.state.services.by_key.is_empty() || matches!(copy.files.node(to), Ok(Some(_))) {
        return false;
    }
    // Another rule may have created the directory when the change was rejected.
    if !(top.entry.kind == Kind::Dir && run.effects.awaits_held(to)) && !is_held(run, copy, top) {
        return false;
    }
    below.iter().for_each(|item| pass_over(run, copy, item));
    true
}
