//! A copy rule may have a destination for each element of a list of values. When an element leaves the list, the file that was created
//! for it is removed here.

use std::collections::HashSet;
use std::path::Path;

use super::provider::name_of_set;
use crate::actions::removal::{self, Candidate, Cause, Remover};
use crate::records::ledger::Copied;
use crate::{BytesPath, Job, Run};
use dsau_policy::Section;
use dsau_transfer::fsx::Place;

/// Removes the files of the job's list that are not the destination of any rule. Their entries stay in the ledger, because a rollback
/// may bring the files back.
pub fn remove_dropped(run: &mut Run<'_>, job: &Job) {
    let Some(provider) = name_of_set(&job.rule) else {
        return;
    };
    if run.effects.state.store().is_none() {
        return;
    }

    let rules = run.query.rules(Section::Copy);
    let destinations: HashSet<_> = rules
        .iter()
        .filter(|rule| run.query.could_hold(&rule.class))
        .filter_map(|rule| rule.destination())
        .flat_map(|destination| run.query.iterate(destination))
        .map(|path| path.as_path().to_path_buf())
        .collect();
    let is_dropped = |path: &Path, entry: &Copied| entry.provider == provider && !destinations.contains(path);
    let dropped = removal::select(&run.effects.ledger, is_dropped);
    let mut remover = Remover::default();
    for (path, entry) in dropped.unwrap_or_default() {
        let place = Place::of(&path);
        let cause = Cause::Unlisted;
        remover.remove(run, job, &Candidate { path, entry, cause }, place);
    }
}
