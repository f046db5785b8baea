//! The former files: those that a copy has installed, and that no copy will install again.

use std::io;
use std::path::{Path, PathBuf};

use super::named;
use super::possible::Possible;
use crate::action::Promises;
use crate::actions::adoption;
use crate::actions::removal::{self, Candidate, Cause, Remover};
use crate::records::ledger::{Copied, Named};
use crate::records::leftovers::Subject;
use crate::services::key_of_name;
use crate::{BytesPath, Run};
use dsau_policy::adoption::adoptable_file;
use dsau_policy::{Attrs, Body, ClassExpr, Pos, Rule, Section};

/// The former files, with their entries in the ledger.
pub(super) fn find(run: &Run<'_>, possible: &mut Possible) -> io::Result<Vec<(PathBuf, Copied)>> {
    add_skipped_copies(run, possible);
    let observed = run.effects.ledger.observed.borrow();
    let destinations_of_failed: Vec<_> = observed
        .failed
        .iter()
        .filter_map(|number| run.query.all_rules().get(*number)?.destination())
        .flat_map(|to| run.query.iterate(to))
        .collect();

    let mut former = removal::select(&run.effects.ledger, |path, entry| {
        // A copy has provided it in this run. Or one has failed, which may be its new source.
        if observed.provided.contains(path) || destinations_of_failed.iter().any(|to| path.starts_with(to.as_path())) {
            return false;
        }
        // The host has left its class. Or the copy that installed it has not run, and no other run may copy to its path.
        observed.of_left_classes.contains(path)
            || (!observed.providers.contains(&entry.provider) && !possible.may_copy(path, is_of_class_dir(entry)))
    })?;

    for path in adopted_leftovers(run) {
        if !observed.provided.contains(&path) && run.effects.ledger.get(&path)?.is_none() {
            former.push((path, Copied::default()));
        }
    }
    Ok(former)
}

/// The delivered files that were left behind, and have been adopted since. Most of them have lost their entries in the ledger.
fn adopted_leftovers(run: &Run<'_>) -> Vec<PathBuf> {
    let adopted = adoption::declared(&run.query);
    let was_adopted = false;
    let progress = run.effects.ledger.progress();
    progress
        .leftovers
        .iter()
        .filter(|leftover| adoptable_file(&leftover.text).is_some())
        .filter_map(|leftover| leftover.subject.path())
        .filter(|path| adopted.adopts(path, was_adopted))
        .collect()
}

fn is_of_class_dir(entry: &Copied) -> bool {
    !entry.from.is_empty()
}

/// Adds the copies that did not run although their class holds: they lack a value, or are in no action sequence.
fn add_skipped_copies(run: &Run<'_>, possible: &mut Possible) {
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
                possible.add(Section::Copy, rule.has_class_dirs(), to);
            }
        }
    }
}

/// Removes each file, or lists it with the reason why it stays. `former` are the services, packages and accounts that are still there
/// without a rule.
pub(super) fn remove(
    run: &mut Run<'_>,
    promises: &mut dyn Promises,
    remover: &mut Remover,
    files: Vec<(PathBuf, Copied)>,
    former: &[Named],
) {
    if files.is_empty() {
        return;
    }
    let job = run.query.add_rule(rule(run));
    if !promises.begin_unlocked(run, &job) {
        return;
    }

    for (path, entry) in files {
        let running = former.iter().filter(|item| !is_stopped(remover, item));
        let cause = Cause::Former {
            obstacle: reason_to_keep(run, &path, &entry, running),
        };
        let place = run.effects.files.place(&path);
        remover.remove(run, &job, &Candidate { path, entry, cause }, place);
    }
    promises.end(run, &job);
}

fn reason_to_keep<'n>(
    run: &Run<'_>,
    path: &Path,
    entry: &Copied,
    mut running: impl Iterator<Item = &'n Named>,
) -> Option<String> {
    // Files are removed only on a strict site, and on a host that has its identity from the master.
    if !run.query.site_rules().removes_former || run.query.machine.host().identity.is_none() {
        return Some("it no longer applies to this host".into());
    }
    // The host is still in the class, but the rule with `classdirs=` is gone. One lost line of the policy must not empty all hosts.
    if is_of_class_dir(entry) && !run.effects.ledger.observed.borrow().of_left_classes.contains(path) {
        return Some("no rule copies its class directory any more".into());
    }

    let service = running.find_map(|item| named::reader_of(&run.query, item, path))?;
    Some(format!("it configures the service {service}, which still runs"))
}

/// Whether a service was stopped because its unit file was removed.
pub(super) fn is_stopped(remover: &Remover, item: &Named) -> bool {
    let Subject::Service(name) = &item.subject else {
        return false;
    };
    key_of_name(name).is_some_and(|key| remover.units.stopped.contains(key))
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
