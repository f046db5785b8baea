//! Asks the master during and between the steps whether the release is still wanted.

use std::io;

use super::error::{Recall, ReleaseError};
use super::goal::Goal;
use crate::Run;
use crate::actions::copy::release_files;
use crate::revisions::trial;
use crate::run::releases::is_superseded;
use dsau_transfer::fsx::{Label, Update};

/// Also takes over what the master says about the database by now.
fn judge(run: &Run<'_>, goal: &mut Goal, update: Option<Update>) -> Result<(), Recall> {
    let (Some(update), Some(running)) = (update, run.effects.state.trial.revision()) else {
        return Ok(());
    };
    if trial::is_withdrawn(&run.query.paths.state(), &update.revision) {
        return Err(Recall::Withdrawn(running.number));
    }

    let label = update.entry.as_ref().map(Label::of);
    let is_same = |label: &Label| label.key == goal.label.key && label.rebuild <= goal.label.rebuild;
    if update.is_new && !label.as_ref().is_some_and(is_same) {
        return Err(Recall::Replaced(update.revision.number));
    }
    if let (Some(top), Some(label)) = (&update.entry, label) {
        goal.label.standing = label.standing;
        goal.is_superseded = is_superseded(top, &update.revision);
    }
    Ok(())
}

/// During a build, which goes on if the master does not answer.
pub(super) fn during_build(run: &mut Run<'_>, goal: &mut Goal) -> Result<(), Recall> {
    let is_patient = false;
    let update = release_files::ask_again(run, &goal.offer, goal.spec.database.name(), is_patient);
    judge(run, goal, update.unwrap_or_default())
}

/// Before a migration or a switch. With `needs_answer`, a silent master is an error.
pub(super) fn before_step(run: &mut Run<'_>, goal: &mut Goal, needs_answer: bool) -> Result<(), ReleaseError> {
    let update = match release_files::ask_again(run, &goal.offer, goal.spec.database.name(), needs_answer) {
        Err(error) if needs_answer => {
            let text = format!("cannot ask the master whether it is still wanted: {error}");
            return Err(io::Error::other(text).into());
        }
        update => update.unwrap_or_default(),
    };
    Ok(judge(run, goal, update)?)
}
