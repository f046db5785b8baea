//! Objects without content: symbolic links, pipes and devices.

use std::io;

use bstr::{BStr, ByteSlice};

use super::context::CopyContext;
use super::items::Item;
use super::{held, type_change};
use crate::objects::perms::Enforcement;
use crate::run::NewObject;
use crate::services::Intent;
use crate::{Outcome, Run};
use dsau_transfer::fsx::{self, Node};

/// A symbolic link of the source.
pub(super) fn link(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>) -> io::Result<()> {
    make_link(run, copy, item, copy.link_target(item).as_bstr())
}

/// Makes a symbolic link where the item goes.
pub(super) fn make_link(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>, target: &BStr) -> io::Result<()> {
    let shown = copy.target_path(item.rel);
    let place = copy.place_of(item.rel)?;
    let old = match &place {
        Some(place) => copy.look(item.rel, &place.dir, place.name())?,
        None => None,
    };
    let old_target = match (&place, &old) {
        (Some(place), Some(old)) if old.is_link() => Some(copy.files.read_link(place)?),
        _ => None,
    };
    if old_target.as_ref().is_some_and(|old| old == target) {
        copy.record_kept(run);
        return Ok(());
    }
    if let Some(old) = old.filter(|old| !old.is_link())
        && !type_change::is_allowed(run, copy, item, &old)?
    {
        return Ok(());
    }
    if !copy.options.warn && run.effects.is_held(&shown, Intent::Link(target)) {
        return Ok(());
    }
    let old_target = old_target.map(|old| format!("old link {old}"));
    run.effects
        .show(&shown, old_target.into_iter().chain([format!("new link {target}")]));
    if old.is_none() {
        copy.note_created(item);
    }
    if copy.dry {
        copy.report_needed(run, &format!("Need to link {} -> {target}", shown.display()));
    }
    let Some(place) = place.filter(|_| !copy.options.warn) else {
        return Ok(());
    };
    let (dir, name) = (&place.dir, place.name());
    run.effects.remove_stale_temporaries(dir);
    if old.is_some_and(|old| !old.is_link()) {
        type_change::make_way(run, copy, item, &place)?;
    }
    let desired = copy.options.desired_perms(&item.entry);
    if copy.dry {
        let new = NewObject::link(target).owned_by(desired.owners.first().copied(), desired.groups.first().copied());
        return run.effects.plan_object(&shown, new);
    }
    run.effects
        .report
        .inform(format_args!("Linking files {} -> {target}", shown.display()));
    run.effects
        .with_undo((dir, name, &place.path), || fsx::place_symlink(dir, name, target))?;
    let meta = dir.meta(name)?;
    let (uid, gid) = (desired.uid_for(meta.uid()), desired.gid_for(meta.gid()));
    if uid.is_some() || gid.is_some() {
        dir.object(name)?.chown(uid, gid)?;
    }
    run.record(copy.job, Outcome::Repaired);
    Ok(())
}

/// A pipe or device of the source.
pub(super) fn node(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>, node: Node) -> io::Result<()> {
    let shown = copy.target_path(item.rel);
    let Some(place) = copy.place_of(item.rel)? else {
        return Ok(());
    };
    let (dir, name) = (&place.dir, place.name());
    let desired = copy.options.desired_perms(&item.entry);
    if let Some(meta) = copy.look(item.rel, dir, name)? {
        let same = match node {
            Node::Fifo => meta.is_fifo(),
            Node::Socket => meta.is_socket(),
            Node::Char(device) => meta.is_char() && meta.rdev() == device,
            Node::Block(device) => meta.is_block() && meta.rdev() == device,
        };
        if same {
            if !copy.dry || run.effects.dry {
                run.effects
                    .check_object(dir, name, &place.path, &meta, &desired, Enforcement::Fix("Object"))?;
            }
            copy.record_kept(run);
            return Ok(());
        }
        if !type_change::is_allowed(run, copy, item, &meta)? {
            return Ok(());
        }
        if held::is_held(run, copy, item) {
            return Ok(());
        }
        if !copy.options.warn {
            type_change::make_way(run, copy, item, &place)?;
        }
    } else if held::is_held(run, copy, item) {
        return Ok(());
    }
    let source = copy.source_path(item);
    if copy.dry {
        copy.report_missing(run, item, &shown);
        if copy.plans(run) {
            let new = NewObject {
                mode: nix::libc::S_IFIFO | desired.mode_for(item.entry.mode, false),
                ..NewObject::default()
            };
            run.effects.plan_object(&shown, new)?;
        }
        return Ok(());
    }
    run.effects
        .report
        .inform(format_args!("Copying from {}:{}", copy.host, source.display()));
    let mode = desired.mode_for(item.entry.mode, false);
    run.effects
        .with_undo((dir, name, &place.path), || fsx::make_node(dir, name, node, mode))?;
    let meta = dir.meta(name)?;
    run.effects
        .check_object(dir, name, &place.path, &meta, &desired, Enforcement::Fix("Object"))?;
    run.record(copy.job, Outcome::Repaired);
    Ok(())
}
