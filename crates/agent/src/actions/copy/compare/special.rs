//! Copies the objects that have no content: symbolic links, pipes and devices.

use std::io;

use bstr::{BStr, ByteSlice};

use crate::actions::copy::context::{CopyContext, FIX, creation};
use crate::actions::copy::source::items::Item;
use crate::actions::copy::{held, type_change};
use crate::changes::planned::default_group;
use crate::changes::{At, Operation, Owner};
use crate::objects::perms::check_object;
use crate::reporting::notice::Notice;
use crate::run::FileChange;
use crate::services::Intent;
use crate::{Outcome, Run};
use dsau_transfer::fsx::Node;

/// Copies a symbolic link of the source.
pub fn link(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>) -> io::Result<()> {
    make_link(run, copy, item, copy.link_target(item).as_bstr())
}

/// Makes a symbolic link where the item goes.
pub fn make_link(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>, target: &BStr) -> io::Result<()> {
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

    // Show and report the change. A rule that only warns ends here.
    let old_target = old_target.map(|old| format!("old link {old}"));
    run.effects
        .show(&shown, old_target.into_iter().chain([format!("new link {target}")]));
    if old.is_none() {
        copy.note_created(item);
    }

    let needed = format!("Need to link {} -> {target}", shown.display());
    let place = match place {
        Some(place) if !copy.options.warn => place,
        _ => {
            copy.report_needed(run, &needed);
            return Ok(());
        }
    };

    // Make the link.
    run.effects.say_about(&shown, Notice::NeededBare(needed));
    if old.is_some_and(|old| !old.is_link()) {
        type_change::make_way(run, copy, item, &place)?;
    }

    let desired = copy.options.desired_perms(&item.entry);
    // A new link gets an owner and a group from the system. Each is kept if the rule allows it; otherwise the first allowed ID is set.
    let choose = |allowed: &[u32], default: u32| allowed.iter().find(|id| **id == default).or(allowed.first()).copied();
    // The default group depends on the parent. A parent that a dry run has planned can be found only by its path. If the path fails, as
    // it does when it is too long, the open directory is asked.
    let parent = copy
        .files
        .meta(place.path.parent().unwrap_or(&place.path))
        .or_else(|_| place.dir.self_meta())?;
    let owner = Owner {
        uid: choose(&desired.owners, nix::unistd::geteuid().as_raw()),
        gid: choose(&desired.groups, default_group(&parent)),
    };

    let at = At::of(&place);
    let done = format!("Linking files {} -> {target}", shown.display());
    run.effects
        .change(FileChange::step(Operation::Link { at, target, owner }).before(Notice::Done(done)))?;
    if copy.options.is_class_dirs() {
        run.define_changed(&shown);
    }
    run.record(copy.job, Outcome::Repaired);
    Ok(())
}

/// Copies a pipe or device of the source.
pub fn node(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>, node: Node) -> io::Result<()> {
    let shown = copy.target_path(item.rel);
    let Some(place) = copy.place_of(item.rel)? else {
        return Ok(());
    };

    let dir = &place.dir;
    let name = place.name();
    let desired = copy.options.desired_perms(&item.entry);
    if let Some(meta) = copy.look(item.rel, dir, name)? {
        let is_same = match node {
            Node::Fifo => meta.is_fifo(),
            Node::Socket => meta.is_socket(),
            Node::Char(device) => meta.is_char() && meta.rdev() == device,
            Node::Block(device) => meta.is_block() && meta.rdev() == device,
        };
        if is_same {
            if !copy.options.warn {
                check_object(&mut run.effects, At::of(&place), &meta, &desired, FIX)?;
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
    if copy.options.warn {
        copy.report_missing(run, item, &shown);
        return Ok(());
    }

    let at = At::of(&place);
    let mode = desired.mode_for(item.entry.mode, false);
    let done = Notice::Done(format!("Copying from {}:{}", copy.host, source.display()));
    run.effects
        .change(creation(Operation::Special { at, node, mode }).before(done))?;

    let meta = copy.files.look_at(&place)?.ok_or(nix::Error::ENOENT)?;
    check_object(&mut run.effects, At::of(&place), &meta, &desired, FIX)?;
    run.record(copy.job, Outcome::Repaired);
    Ok(())
}
