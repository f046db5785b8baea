//! The trials that a host on the route ssh sets itself. Its link outlives a change that locks the master out, and once that link is lost
//! the host can fetch no fix. So each new revision is on trial until a new login has proved the route, however the revision has arrived.
//!
//! A revision that was reverted for that reason is tried again only by a push. Until then, runs maintain the revision before it.

use std::path::Path;
use std::time::Duration;

use super::confirm::{self, ConfirmError, Fetch};
use super::stack::{Generations, generation_of};
use super::state::State;
use crate::sources::servers::Choice;
use dsau_base::sys::{Paths, clock};
use dsau_transfer::fsx::Revision;

/// As the default of `cfrun --confirm-timeout`.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What a run that applies its revision makes of the one that is offered. `is_pushed` means that the master has started the run.
pub fn choose(state: &Path, offered: &Revision, is_pushed: bool) -> Choice {
    let stack = Generations::of(state).peek();
    let is_kept = stack
        .generations
        .iter()
        .any(|generation| generation.is(offered) && generation.state == State::Kept);
    if is_kept || offered.confirm_timeout.is_some() {
        return Choice::AsOffered;
    }

    let was_reverted = stack
        .leftovers
        .last()
        .is_some_and(|last| last.generation == generation_of(offered));
    match stack.generations.last() {
        Some(top) if was_reverted && !is_pushed => Choice::Present(top.revision()),
        _ => Choice::OnTrial(Revision {
            confirm_timeout: Some(TIMEOUT),
            ..offered.clone()
        }),
    }
}

/// The revision that this host has, which after a revert is not that of its last run.
pub fn present_revision(state: &Path) -> Option<Revision> {
    Some(Generations::of(state).peek().generations.last()?.revision())
}

/// Ends the trial of this revision, if it is still on one. The revision is kept if the master logs in again and the host can fetch over
/// that login; failed promises do not count, as in any push without batches. Otherwise its time is up, and [`super::await_confirmation`]
/// reverts it.
pub fn settle(paths: &Paths, revision: u64, fetch: &mut dyn FnMut() -> Fetch) -> Result<(), ConfirmError> {
    let _agent_lock = confirm::exclude_runs(paths);
    let generations = Generations::of(&paths.state());
    let is_waiting = |state: State| matches!(state, State::Waiting { .. });
    let stack = generations.peek();
    if !stack
        .generations
        .last()
        .is_some_and(|top| top.number == revision && is_waiting(top.state))
    {
        return Ok(());
    }

    let confirmed = confirm::confirm_route(paths, revision, fetch);
    if confirmed.is_err() {
        let mut stack = generations.open()?;
        if let Some(top) = stack.generations.last_mut().filter(|top| top.number == revision)
            && let State::Waiting { deadline, .. } = &mut top.state
        {
            *deadline = clock::milliseconds();
            generations.save(&stack)?;
        }
    }
    confirmed
}
