//! Finds the files, services, packages and accounts that no rule provides for this host any more; they are called former. A strict site
//! removes the former files that dsau has created. Everything else is listed as a leftover. See "What no longer applies" in
//! cfagent.conf(5).
//!
//! Only a new revision makes something former. An object stays if its rule may hold again, at another hour or after another result of
//! a command (`outlook`).

mod outlook;
mod promised;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use crate::action::Promises;
use crate::actions::removal::{self, Candidate, Cause, Remover};
use crate::records::ledger::{Copied, Promised};
use crate::records::leftovers::{self, Leftover, Subject};
use crate::reporting::event::ChangeKind;
use crate::services::key_of_name;
use crate::{Action, BytesPath, Job, Level, Run, Work};
use dsau_policy::{Attrs, Body, ClassExpr, Pos, Rule, Section};
use outlook::Outlook;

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
        ledger.progress().is_swept = false;
        return;
    }

    let current = promised::current(&run.query);
    // A sweep searches for what has become former. It is needed once for each revision, and again if a copy has found files of a class
    // that the host has left. A sweep counts as done only if it leaves nothing pending, and the run has no failure.
    let is_swept = ledger.progress().of(&revision.id).is_swept;
    if !is_swept || !ledger.observed.borrow().unwanted.is_empty() {
        let swept = sweep(run, promises, &current);
        if let Err(error) = &swept {
            run.effects
                .report
                .error(format_args!("Cannot read the list of copied files: {error}"));
        }
        ledger.progress().is_swept = matches!(swept, Ok(true)) && run.effects.counts.failed == 0;
    }

    // In the preview of a rollback, the list is still that of the withdrawn revision.
    if !run.effects.state.has_planned_withdrawal {
        list(run, &current);
    }
}

/// Removes former files, and notes former services, packages and accounts as leftovers. `current` is what the rules ask for in this
/// run. Returns whether nothing is left to do for the next run.
fn sweep(run: &mut Run<'_>, promises: &mut dyn Promises, current: &BTreeSet<Promised>) -> io::Result<bool> {
    let ledger = run.effects.ledger.clone();
    let mut outlook = Outlook::read(run, &mut ledger.progress().named);
    add_skipped_copies(run, &mut outlook);

    // Find the former files.
    let files = {
        let observed = ledger.observed.borrow();
        // A copy that has failed may be the new source of any path below its destination.
        let failed: Vec<_> = observed
            .failed
            .iter()
            .filter_map(|number| run.query.all_rules().get(*number)?.destination())
            .flat_map(|to| run.query.iterate(to))
            .collect();
        removal::select(&ledger, |path, entry| {
            // A file is an orphan if its provider, the copy that installed it, has not run, and no other run may copy to its path.
            // `entry.from` names a class directory, and is empty for any other copy.
            let is_of_class_dir = !entry.from.is_empty();
            let is_orphan =
                || !observed.providers.contains(&entry.provider) && !outlook.may_copy(path, is_of_class_dir);
            let has_lost_provider = observed.unwanted.contains(path) || is_orphan();
            let is_below_failed_copy = || failed.iter().any(|to| path.starts_with(to.as_path()));
            has_lost_provider && !observed.provided.contains(path) && !is_below_failed_copy()
        })?
    };

    // Of the services, packages and accounts that earlier runs asked for and this one does not, the `possible` ones may be asked for
    // again. The others are former if they still exist.
    let mut earlier = ledger.progress().promised.clone();
    earlier.retain(|promised| !promised::has(current, &promised.subject));
    let (possible, mut former): (Vec<_>, Vec<_>) = earlier
        .into_iter()
        .partition(|promised| promised::may_return(&outlook, &promised.subject));
    former.retain(|promised| promised::exists(&run.query, &promised.subject));

    let mut remover = Remover::default();
    if !files.is_empty() {
        let job = run.query.add_rule(rule(run));
        if promises.begin_unlocked(run, &job) {
            remove_all(run, &job, &mut remover, files, &former);
            promises.end(run, &job);
        }
    }

    // List the former services, packages and accounts as leftovers, except the services that the removal has stopped. The next sweep
    // must know the current, the possible and the former ones.
    former.retain(|promised| !is_stopped(&remover, promised));
    let mut progress = ledger.progress();
    let is_listed = |promised: &Promised| {
        progress
            .leftovers
            .iter()
            .any(|leftover| leftover.subject == promised.subject)
    };
    let unlisted: Vec<_> = former
        .iter()
        .filter(|promised| !is_listed(promised))
        .map(|promised| promised.subject.clone())
        .collect();
    for subject in unlisted {
        progress.leave(subject, NO_RULE);
    }
    progress.promised = current.iter().cloned().chain(possible).chain(former).collect();
    Ok(!remover.has_pending)
}

/// Adds the copies that did not run although their class holds: they lack a value, or are in no action sequence.
fn add_skipped_copies(run: &Run<'_>, outlook: &mut Outlook) {
    let query = &run.query;
    let observed = run.effects.ledger.observed.borrow();
    // A job is known by the number of its rule and its own number within that rule, so `(number, 0)` is the first job of a rule.
    for (number, rule) in query.all_rules().iter().enumerate() {
        if let Some(to) = rule.destination()
            && rule.section == Section::Copy
            && query.holds(&rule.class)
            && !observed.jobs.contains(&(number, 0))
        {
            for to in query.iterate(to) {
                outlook.add(Section::Copy, rule.has_class_dirs(), to);
            }
        }
    }
}

/// The rule to which messages attribute the removals.
fn rule(run: &Run<'_>) -> Rule {
    let file = run.query.machine.inputs().join("cfagent.conf");
    Rule {
        section: Section::Copy,
        class: ClassExpr::any(),
        promiser: "former files".into(),
        quoted: true,
        attrs: Attrs::default(),
        body: Body::None,
        pos: Pos {
            file: file.to_string_lossy().as_ref().into(),
            line: 1,
            col: 1,
        },
        origin: None,
    }
}

/// Whether a service was stopped because its unit file was removed.
fn is_stopped(remover: &Remover, promised: &Promised) -> bool {
    let Subject::Service(name) = &promised.subject else {
        return false;
    };
    key_of_name(name).is_some_and(|key| remover.units.stopped.contains(key))
}

/// Removes or spares each file. `former` are the services, packages and accounts that are still there without a rule.
fn remove_all(run: &mut Run<'_>, job: &Job, remover: &mut Remover, files: Vec<(PathBuf, Copied)>, former: &[Promised]) {
    for (path, entry) in files {
        let reader = former
            .iter()
            .filter(|promised| !is_stopped(remover, promised))
            .find_map(|promised| promised::reader_of(&run.query, promised, &path));
        // A reason to keep the file. Files are removed only on a strict site, and on a host that has its identity from the master.
        let obstacle = if !run.query.site_rules().removes_former || run.query.machine.host().identity.is_none() {
            Some("it no longer applies to this host".into())
        } else if !entry.from.is_empty() && !run.effects.ledger.observed.borrow().unwanted.contains(&path) {
            // The host is still in the class, but the rule with `classdirs=` is gone. One lost line of the policy must not empty all hosts.
            Some("no rule copies its class directory any more".into())
        } else {
            reader.map(|name| format!("it configures the service {name}, which still runs"))
        };
        let place = run.effects.files.place(&path);
        let cause = Cause::Former { obstacle };
        remover.remove(run, job, &Candidate { path, entry, cause }, place);
    }
}

/// Drops the leftovers that are gone or apply again, and reports the new ones.
fn list(run: &mut Run<'_>, current: &BTreeSet<Promised>) {
    let ledger = run.effects.ledger.clone();
    let state = run.query.paths.state();
    // A leftover stays on the list while no rule provides it and it still exists.
    let stays = |leftover: &Leftover| match leftover.subject.path() {
        Some(path) => {
            !ledger.observed.borrow().provided.contains(&path) && matches!(run.effects.files.node(&path), Ok(Some(_)))
        }
        None => {
            !promised::has(current, &leftover.subject)
                && (leftover.is_new || promised::exists(&run.query, &leftover.subject))
        }
    };
    ledger.progress().leftovers.retain(stays);

    // The changes that a revert could not undo are leftovers too, in a file of their own.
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
