//! Finds the files, services, packages and accounts that no rule provides for this host any more; they are called *former*. A strict site
//! removes the former files that dsau has created. Everything else is *listed*: each run reports it as left behind. See "What no longer
//! applies" in cfagent.conf(5).
//!
//! The search compares two things that the copies of this run have left in the ledger: its entries, which say what any run has installed,
//! and `Ledger::observed`, which says what this run has provided. Something becomes former only by a new revision, or when the host
//! leaves a class.
//!
//! | file | owns |
//! |---|---|
//! | `possible` | what a rule may still ask for, at another hour or after another result of a command; that is not former |
//! | `files` | finding and removing the former files |
//! | `named` | the services, packages and accounts that rules name |

mod files;
mod named;
mod possible;

use std::collections::BTreeSet;
use std::io;

use crate::action::Promises;
use crate::actions::removal::Remover;
use crate::records::ledger::Named;
use crate::records::leftovers::{self, Leftover};
use crate::reporting::event::ChangeKind;
use crate::{Action, Level, Run, Work};
use dsau_policy::Section;
use possible::Possible;

/// It runs as a part of `copy`, so that the options and messages for that action apply.
pub static ACTION: Action = Action {
    name: "copy",
    section: Section::Copy,
    operator: "copy",
    work: Work::All(work),
    is_reversible: true,
    ..Action::DEFAULT
};

const NO_RULE: &str = "no rule names it any more";

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let state = &run.effects.state;
    let ledger = run.effects.ledger.clone();
    let (Some(revision), Some(_)) = (state.trial.revision().cloned(), state.store()) else {
        return;
    };

    // Only a whole run of the current policy, with no class switched off, shows what no rule provides.
    let options = run.query.options;
    let has_usual_classes = options.negate.is_empty() && !options.no_hard_classes;
    if !state.has_current_policy || !options.is_whole() || !has_usual_classes {
        return;
    }
    if run.query.described_roles.has_refusal() {
        ledger.progress().is_searched = false;
        return;
    }

    // The search is needed once for each revision, and again if a copy has found files of a class that the host has left.
    let current = named::current(&run.query);
    let is_searched = ledger.progress().of(&revision.id).is_searched;
    if !is_searched || !ledger.observed.borrow().of_left_classes.is_empty() {
        let is_done = search(run, promises, &current).unwrap_or_else(|error| {
            run.effects
                .report
                .error(format_args!("Cannot read the list of copied files: {error}"));
            false
        });
        ledger.progress().is_searched = is_done && run.effects.counts.failed == 0;
    }

    // In the preview of a rollback, the list is still that of the withdrawn revision.
    if !run.effects.state.has_planned_withdrawal {
        update_list(run, &current);
    }
}

/// Removes former files, and lists former services, packages and accounts. `current` are those that the rules of this run name. Returns
/// whether nothing is left to do for the next run.
fn search(run: &mut Run<'_>, promises: &mut dyn Promises, current: &BTreeSet<Named>) -> io::Result<bool> {
    let ledger = run.effects.ledger.clone();
    let mut possible = Possible::read(run, &mut ledger.progress().host_classes);
    let former_files = files::find(run, &mut possible)?;

    // What earlier runs have named and this one does not is former, unless it may be named again or no longer exists.
    let mut earlier = ledger.progress().named_items.clone();
    earlier.retain(|item| !named::has(current, &item.subject));
    let (may_return, mut former): (Vec<_>, Vec<_>) = earlier
        .into_iter()
        .partition(|item| named::may_return(&possible, &item.subject));
    former.retain(|item| named::exists(&run.query, &item.subject));

    // A service that has been stopped with the removal of its unit file is gone too.
    let mut remover = Remover::default();
    files::remove(run, promises, &mut remover, former_files, &former);
    former.retain(|item| !files::is_stopped(&remover, item));

    let mut progress = ledger.progress();
    for Named { subject, .. } in &former {
        if progress.leftovers.iter().all(|listed| listed.subject != *subject) {
            progress.leave(subject.clone(), NO_RULE);
        }
    }
    // The next search compares with all of these. A former one stays among them until it is gone.
    progress.named_items = current.iter().cloned().chain(may_return).chain(former).collect();
    Ok(!remover.has_pending)
}

/// Takes off the list what is gone or applies again, and reports what this run has added to it.
fn update_list(run: &mut Run<'_>, current: &BTreeSet<Named>) {
    let ledger = run.effects.ledger.clone();
    let state = run.query.paths.state();
    // An entry stays while no rule provides it and it still exists.
    let stays = |leftover: &Leftover| match leftover.subject.path() {
        Some(path) => {
            !ledger.observed.borrow().provided.contains(&path) && matches!(run.effects.files.node(&path), Ok(Some(_)))
        }
        None => {
            !named::has(current, &leftover.subject) && (leftover.is_new || named::exists(&run.query, &leftover.subject))
        }
    };
    ledger.progress().leftovers.retain(stays);

    // The changes that a revert could not undo are listed too, in a file of their own.
    let (not_undone, gone): (Vec<_>, Vec<_>) = leftovers::not_undone(&state).into_iter().partition(stays);
    if let Some(store) = run.effects.state.writable_store() {
        // After an error, the next run tries again.
        let _ = leftovers::forget_not_undone(store.dir(), &gone);
    }

    let all = [ledger.progress().leftovers.clone(), not_undone].concat();
    for Leftover { text, detail, .. } in all.iter().filter(|leftover| leftover.is_new) {
        if run.effects.dry {
            run.effects.report.say(Level::Inform, text);
            run.effects.changed("left behind", ChangeKind::Changed, detail);
        } else if !run.query.options.pushed {
            // cfrun lists them at the end of a push.
            run.effects.report.say(Level::Inform, text);
        }
    }
    run.effects.state.found.former = Some(all);
}
