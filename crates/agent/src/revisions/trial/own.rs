//! The trials that a host on the route ssh sets itself. Its link outlives a change that locks the master out, and once that link is lost
//! the host can fetch no fix. So each new revision is on trial until a new login has proved the route, however the revision has arrived.
//!
//! A revision that was reverted for that reason is tried again only by a push. Until then, runs maintain the revision before it.

use std::path::Path;
use std::time::Duration;

use super::confirm::{self, ConfirmError, Fetch, SHUTDOWN_FILE};
use super::stack::Generations;
use super::state::State;
use crate::sources::servers::Choice;
use dsau_base::sys::{Paths, clock};
use dsau_transfer::fsx::Revision;

/// How long a trial lasts if its run has left it open. That covers a scheduled shutdown, the boot, and the pause of the master after a
/// refused login.
const TIMEOUT: Duration = Duration::from_mins(30);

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
        .is_some_and(|last| last.generation == offered.generation);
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
/// reverts it. A failure during a shutdown proves nothing, so the trial is then left to the watchdog.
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

    // The reboot may come during the proof.
    postpone_in_shutdown(paths, revision)?;
    let confirmed = confirm::confirm_route(paths, revision, fetch);
    if confirmed.is_err() && postpone_in_shutdown(paths, revision)? {
        return Err(ConfirmError::ShuttingDown);
    }
    if confirmed.is_err() {
        let mut stack = generations.lock()?;
        if let Some(top) = stack.generations.last_mut().filter(|top| top.number == revision)
            && let State::Waiting { deadline, .. } = &mut top.state
        {
            *deadline = clock::milliseconds();
            generations.save(&stack)?;
        }
    }
    confirmed
}

/// If the host is shutting down, has the watchdog make the proof later. Returns whether it is.
fn postpone_in_shutdown(paths: &Paths, revision: u64) -> Result<bool, ConfirmError> {
    if !paths.at(SHUTDOWN_FILE).exists() {
        return Ok(false);
    }
    let generations = Generations::of(&paths.state());
    let mut stack = generations.lock()?;
    if let Some(top) = stack.generations.last_mut().filter(|top| top.number == revision) {
        top.is_postponed = true;
        generations.save(&stack)?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;

    use super::super::stack::{Generation, Stack};
    use super::super::state::Event;
    use super::*;
    use dsau_transfer::route::sockets::{self, Answer, read_line};

    /// A host whose run has just applied revision 1.
    fn host_on_trial(top: &Path) -> Paths {
        let paths = Paths::under(top);
        for dir in [
            paths.at("/run"),
            paths.state(),
            sockets::relay(&paths).with_file_name(""),
        ] {
            fs::create_dir_all(dir).unwrap();
        }
        fs::write(paths.link().join("master"), "master").unwrap();

        let Choice::OnTrial(revision) = choose(&paths.state(), &Revision::default(), true) else {
            panic!("no trial")
        };
        let generation = Generation {
            number: 1,
            state: State::first(revision.confirm_timeout).after(Event::Idle(clock::milliseconds())),
            ..Generation::default()
        };
        let generations = Generations::of(&paths.state());
        let mut stack: Stack = generations.lock().unwrap();
        generations.push(&mut stack, generation).unwrap();
        generations.save(&stack).unwrap();
        paths
    }

    /// Returns the state that the trial has ten minutes after the master has given this answer.
    fn state_after(paths: &Paths, answer: Answer) -> State {
        let relay = sockets::listen(&sockets::relay(paths)).unwrap();
        relay.set_nonblocking(false).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = relay.accept().unwrap();
                read_line(&mut stream).unwrap();
                stream.write_all(answer.line().as_bytes()).unwrap();
            });
            let _ = settle(paths, 1, &mut Fetch::default);
        });
        let state = Generations::of(&paths.state()).peek().generations[0].state;
        state.after(Event::Idle(clock::milliseconds() + 600_000))
    }

    #[test]
    fn shutdown_leaves_the_trial_open() {
        let refusal = || Answer::Refused("denied".into());
        for (answer, end) in [(Answer::Done, State::Kept), (refusal(), State::Reverting)] {
            let top = tempfile::tempdir().unwrap();
            let paths = host_on_trial(top.path());
            fs::write(paths.at(SHUTDOWN_FILE), "").unwrap();
            assert!(state_after(&paths, refusal()).is_on_trial());
            fs::remove_file(paths.at(SHUTDOWN_FILE)).unwrap();
            assert_eq!(state_after(&paths, answer), end);
        }
    }
}
