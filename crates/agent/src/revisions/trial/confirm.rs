//! The end of a trial. `cfagent --confirm` keeps a revision if the host works with it. If that does not happen in time, the *watchdog*
//! `cfagent --await-confirm` reverts the revision. A run starts the watchdog before its first change, and cfservd starts it again after a
//! reboot.
//!
//! A *generation* is one revision as one push gave it to this host. The generations form a stack, with the present one on top.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::marked::Withdrawal;
use super::record::{Objection, Record};
use super::revert::revert_marked;
use super::stack::{Generations, Stack};
use super::state::{Event, State};
use crate::changes::undo::Undo;
use crate::records::releases::ReleaseRecords;
use crate::revisions::last_good::{self, PolicySnapshot};
use crate::services;
use dsau_base::sys::{Paths, clock, wait};
use dsau_transfer::route::{self, LoginError, Uplink};
use dsau_transfer::state::{AgentLock, Store};

const POLL: Duration = Duration::from_millis(250);

/// How long a host waits for the new login that it has asked for itself; as the default of `cfrun --confirm-timeout`.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between two attempts at a postponed proof.
const PROOF_PAUSE: Duration = Duration::from_secs(30);

/// How long a proof waits for another run to end.
const RUN_PATIENCE: Duration = Duration::from_secs(30);

/// systemd creates this file five minutes before a shutdown, and removes it at the end of the boot.
pub(super) const SHUTDOWN_FILE: &str = "/run/nologin";

/// While one of these files exists, PAM refuses all users but root.
const NOLOGIN_FILES: [&str; 2] = [SHUTDOWN_FILE, "/etc/nologin"];

#[derive(Debug, thiserror::Error)]
pub enum ConfirmError {
    #[error("cannot update the pending confirmation: {0}")]
    State(#[from] io::Error),
    #[error("this host has no revision")]
    NoRevision,
    #[error("this host has revision {has}, not {wanted}")]
    OtherRevision { has: u64, wanted: u64 },
    #[error("revision {0} was not confirmed in time and has been reverted")]
    Reverted(u64),
    #[error(transparent)]
    Objection(Objection),
    #[error("route ssh: no new login: {0}")]
    NoLogin(LoginError),
    #[error("route ssh: no new login while {0} exists: {1}")]
    LoginsClosed(&'static str, LoginError),
    #[error("route ssh: no new login while {SHUTDOWN_FILE} exists")]
    ShuttingDown,
    #[error("it can no longer fetch the policy: {0}")]
    CannotFetch(String),
    #[error("update.conf no longer fetches {}", .0.display())]
    NotFetched(PathBuf),
    #[error("service {0}: {1}")]
    Unhealthy(String, String),
}

/// The result of a dry run of the update phase on new connections.
#[derive(Debug, Default)]
pub struct Fetch {
    /// The promises that have failed, each with its digest.
    pub(super) failures: Vec<(u64, String)>,
    /// The destinations below the inputs directory that it has compared with their sources.
    pub(super) covered: BTreeSet<PathBuf>,
    /// The messages of the run.
    pub errors: Vec<String>,
}

/// The record of the top generation. Fails unless that generation has the `wanted` revision and is not being reverted.
fn record_of(generations: &Generations, stack: &Stack, wanted: u64) -> Result<Record, ConfirmError> {
    let is_reverted = stack.leftovers.last().is_some_and(|last| last.number == wanted);
    match stack.generations.last() {
        Some(top) if top.number == wanted && top.state != State::Reverting => Ok(generations.record(top)),
        top if is_reverted || top.is_some_and(|top| top.number == wanted) => Err(ConfirmError::Reverted(wanted)),
        Some(top) => Err(ConfirmError::OtherRevision {
            has: top.number,
            wanted,
        }),
        None => Err(ConfirmError::NoRevision),
    }
}

fn check_services(paths: &Paths, record: &Record) -> Result<(), ConfirmError> {
    for service in record.effects.services.values().filter(|service| service.is_loaded()) {
        services::check_health(&service.spec, paths)
            .map_err(|failure| ConfirmError::Unhealthy(service.spec.name.clone(), failure.to_string()))?;
    }
    Ok(())
}

/// Fails if the host could no longer fetch its policy with the new update.conf. `fetch` is the result of a dry run of that file.
fn check_fetch(paths: &Paths, record: &Record, fetch: &Fetch) -> Result<(), ConfirmError> {
    let store = Store::reading(&paths.state());
    // A policy file that the old update.conf fetched, and that is still in use, must be fetched by the new one.
    let unfetched_file = [last_good::UPDATE, last_good::MAIN]
        .map(|name| PolicySnapshot::load(&store, name))
        .into_iter()
        .flatten()
        .flat_map(|policy| policy.paths())
        .find(|path| record.fetched.contains(path) && !fetch.covered.contains(path));
    // A promise that failed already before this revision is not held against it. But if a policy file is not fetched, any failure may be
    // the reason, so the first one is reported.
    let is_new = |promise: &u64| !record.failing.contains(promise);
    let failure = fetch
        .failures
        .iter()
        .find(|(promise, _)| unfetched_file.is_some() || is_new(promise));
    match (failure, unfetched_file) {
        (Some((_, title)), _) => Err(ConfirmError::CannotFetch(fetch.errors.first().unwrap_or(title).clone())),
        (None, Some(path)) => Err(ConfirmError::NotFetched(path)),
        (None, None) => Ok(()),
    }
}

/// `cfagent --confirm`: keeps the revision if its run has reverted nothing and has no failure that the revision caused, the host
/// can still fetch its policy, and the services that it has loaded are healthy.
pub fn confirm(paths: &Paths, wanted: u64, fetch: &mut dyn FnMut() -> Fetch) -> Result<(), ConfirmError> {
    let _agent_lock = Uplink::read(paths).and_then(|_| exclude_runs(paths));
    keep_if(paths, wanted, |record| {
        if let Some(objection) = record.objection.clone() {
            return Err(ConfirmError::Objection(objection));
        }
        check_route(paths, record, Duration::MAX, fetch)?;
        check_services(paths, record)
    })
}

/// As [`confirm`], but asks only whether a later push could reach the host.
pub(super) fn confirm_route(paths: &Paths, wanted: u64, fetch: &mut dyn FnMut() -> Fetch) -> Result<(), ConfirmError> {
    keep_if(paths, wanted, |record| check_route(paths, record, LOGIN_TIMEOUT, fetch))
}

/// Takes the lock of the agent, if it becomes free in time. A login takes long enough for a scheduled run to begin, which would then hold
/// the only connection to the master while it waits for the end of the proof.
pub(super) fn exclude_runs(paths: &Paths) -> Option<AgentLock> {
    let take = || AgentLock::take(&paths.state(), clock::seconds());
    let is_final = |taken: &io::Result<Result<_, _>>| !matches!(taken, Ok(Err(_)));
    wait::poll(RUN_PATIENCE, POLL, take, is_final).ok()?.ok()
}

/// Proves the path that the master will need next time. On the route ssh, that begins with a new login, which may take the time of
/// the trial, but at most `limit`.
fn check_route(
    paths: &Paths,
    record: &Record,
    limit: Duration,
    fetch: &mut dyn FnMut() -> Fetch,
) -> Result<(), ConfirmError> {
    let stack = Generations::of(&paths.state()).peek();
    if let Some(timeout) = stack.generations.last().and_then(|top| top.state.timeout())
        && Uplink::read(paths).is_some()
    {
        route::request_login(paths, timeout.min(limit)).map_err(|error| {
            match NOLOGIN_FILES.iter().find(|file| paths.at(file).exists()) {
                Some(file) => ConfirmError::LoginsClosed(file, error),
                None => ConfirmError::NoLogin(error),
            }
        })?;
    }
    check_fetch(paths, record, &fetch())
}

/// Ends the trial of a revision if `check` passes. The stack is locked meanwhile, so the watchdog waits for the result.
fn keep_if(
    paths: &Paths,
    wanted: u64,
    check: impl FnOnce(&Record) -> Result<(), ConfirmError>,
) -> Result<(), ConfirmError> {
    let generations = Generations::of(&paths.state());
    let mut stack = generations.lock()?;
    check(&record_of(&generations, &stack, wanted)?)?;
    if let Some(top) = stack.generations.last_mut().filter(|top| top.state.is_on_trial()) {
        top.state = top.state.after(Event::Confirmed);
        generations.save(&stack)?;
        // After an error the next run does this.
        let _ = ReleaseRecords::accept_current(&paths.state());
    }
    Ok(())
}

/// `cfagent --verify`: checks that the host still has the revision, and that the services that it has loaded are healthy.
pub fn verify(paths: &Paths, wanted: u64) -> Result<(), ConfirmError> {
    let generations = Generations::of(&paths.state());
    check_services(paths, &record_of(&generations, &generations.peek(), wanted)?)
}

/// The watchdog. Returns when the revision is confirmed or reverted. `fetch` serves a proof that a shutdown has postponed.
pub fn await_confirmation(paths: &Paths, fetch: &mut dyn FnMut() -> Fetch) -> Result<Option<Withdrawal>, ConfirmError> {
    let state = paths.state();
    // An agent of the earlier release, whose run has upgraded dsau, may have started this watchdog.
    super::import::import(&state)?;
    let mut next_proof = Instant::now();
    // The deadline, and when this process first saw it. The timeout is also measured from then, in case the system clock is set back.
    let mut seen: Option<(i64, Instant)> = None;
    loop {
        let generations = Generations::of(&state);
        let mut stack = match generations.lock() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            other => other?,
        };
        let Some(top) = stack.generations.last_mut().filter(|top| top.state != State::Kept) else {
            return Ok(None);
        };

        let old_state = top.state;
        let mut time = clock::milliseconds();
        if let State::Waiting { timeout, deadline } = old_state {
            // A push may have set a new deadline, and the measurement then begins again.
            seen = seen.filter(|(known, _)| *known == deadline);
            let (_, first_seen) = seen.get_or_insert((deadline, Instant::now()));
            if first_seen.elapsed() >= timeout {
                time = deadline;
            }
        }

        // This process holds the lock of the stack, so no run is applying the generation.
        top.state = old_state.after(Event::Idle(time));
        let postponed = (top.is_postponed && top.state.is_on_trial()).then_some(top.number);
        if top.state == State::Reverting {
            // The revert needs the lock of the agent, so that no run changes files meanwhile. If a run holds it, the next poll tries
            // again.
            if let Ok(_agent_lock) = AgentLock::take(&state, clock::seconds())? {
                let undo = Undo::below(&state, clock::seconds());
                let mut withdrawal = revert_marked(paths, &undo, &generations, stack);
                undo.close();
                if let Some(error) = withdrawal.outcome.unfinished.take() {
                    return Err(error.into());
                }
                return Ok(Some(withdrawal));
            }
        } else if top.state != old_state {
            generations.save(&stack)?;
        }
        drop(generations);

        if let Some(revision) = postponed
            && Instant::now() >= next_proof
            && !paths.at(SHUTDOWN_FILE).exists()
        {
            let _agent_lock = exclude_runs(paths);
            // After a boot, the master may take a while to return. So only the deadline ends the trial.
            let _ = confirm_route(paths, revision, fetch);
            next_proof = Instant::now() + PROOF_PAUSE;
        }
        std::thread::sleep(POLL);
    }
}
