//! A revision on trial (`cfrun --batch`): the run is reverted unless the master confirms in time that it can still reach this
//! host. Before the first change the agent writes [`STATE`], starts a journal of all changes, and starts a watchdog
//! (`cfagent --await-confirm`), which cfservd starts again after a reboot. Whoever changes the state holds the journal's lock.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bstr::BString;
use serde::{Deserialize, Serialize};

use crate::check;
use crate::event::program_of;
use crate::services::{self, Change, Spec, Status, Watch};
use crate::undo::{Journal, Scope, Undo};
use dsau_base::sys::Paths;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_base::text::counted;
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::{AgentLock, Store};

/// Exists below the state directory while a confirmation is pending.
pub const STATE: &str = "confirm/state";
const DIR: &str = "confirm";
const PENDING: &str = "state";
/// The revision of the last run, in the state directory.
const APPLIED: &str = "revision";

const POLL: Duration = Duration::from_millis(250);
/// The limit of a repeated command that has none of its own.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Applied {
    number: u64,
    id: String,
    is_reverted: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Pending {
    number: u64,
    id: String,
    timeout: Duration,
    /// Milliseconds since the epoch; set when the run ends.
    deadline: Option<i64>,
    /// The services of the run, and whether each was running and enabled before the run acted on it.
    services: BTreeMap<String, (Spec, Option<(bool, Option<bool>)>)>,
    /// Commands that changed files triggered. They load the old files after a revert, as they would after a rollback.
    commands: Vec<SavedCommand>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct SavedCommand {
    line: Vec<u8>,
    shell: bool,
    timeout: Option<Duration>,
    umask: Option<u32>,
    uid: Option<u32>,
    gid: Option<u32>,
    chdir: Option<PathBuf>,
    chroot: Option<PathBuf>,
}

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
}

/// The trial as a run sees it.
#[derive(Debug, Default)]
pub struct Trial {
    /// The revision of the first staging server of this run.
    revision: Option<Revision>,
    open: Option<Journal>,
    pending: Pending,
}

fn journal(state: &Path) -> Journal {
    Journal::new(state.join(DIR), Scope::Everything)
}

fn write<T: Clone + Default + Serialize + serde::de::DeserializeOwned>(
    dir: &Path,
    name: &str,
    value: &T,
) -> io::Result<()> {
    Store::open(dir)?
        .update(name, |old: &mut T| old.clone_from(value))
        .map(drop)
}

fn now() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

impl Pending {
    fn read(state: &Path) -> io::Result<Option<Pending>> {
        Store::peek(&state.join(STATE))
    }

    fn start_clock(&mut self) {
        let timeout = i64::try_from(self.timeout.as_millis()).unwrap_or(i64::MAX);
        self.deadline.get_or_insert(now().saturating_add(timeout));
    }
}

/// Keeps the changes. The journal goes first: a state without one reverts nothing.
fn cancel(journal: &Journal) -> io::Result<()> {
    journal.lock()?;
    journal.clear()?;
    Store::open(journal.dir())?.remove(PENDING)
}

impl Trial {
    pub fn revision(&self) -> Option<&Revision> {
        self.revision.as_ref()
    }

    /// For a run that takes no part in the trial.
    pub fn see(&mut self, revision: &Revision) {
        self.revision.get_or_insert_with(|| revision.clone());
    }

    /// To be called before anything is copied from a revision; after an error nothing may be. `program` starts this agent.
    pub fn enter(
        &mut self,
        state: &Path,
        revision: &Revision,
        undo: &Undo,
        program: &[BString],
    ) -> Result<(), ConfirmError> {
        if self.revision.is_some() {
            return Ok(());
        }
        let journal = journal(state);
        let mut earlier = None;
        if revision.confirm_timeout.is_some() || state.join(STATE).exists() {
            journal.lock()?;
            earlier = Pending::read(state).ok().flatten();
            earlier = earlier.filter(|earlier| earlier.id == revision.id && revision.confirm_timeout.is_some());
            if earlier.is_none() {
                cancel(&journal)?;
            }
        }
        let applied = Applied {
            number: revision.number,
            id: revision.id.clone(),
            is_reverted: false,
        };
        if Store::peek(&state.join(APPLIED)).ok().flatten().as_ref() != Some(&applied) {
            // Without a trial the run need not depend on this; `confirm` would report the difference.
            let written = write(state, APPLIED, &applied);
            if revision.confirm_timeout.is_some() {
                written?;
            }
        }
        if let Some(timeout) = revision.confirm_timeout {
            let earlier = earlier.unwrap_or_default();
            let mut services = std::mem::take(&mut self.pending.services);
            services.extend(earlier.services);
            self.pending = Pending {
                number: applied.number,
                id: applied.id,
                timeout,
                deadline: None,
                services,
                commands: earlier.commands,
            };
            write(journal.dir(), PENDING, &self.pending)?;
            start_watchdog(program)?;
            undo.attach(&journal);
            self.open = Some(journal);
        }
        self.revision = Some(revision.clone());
        Ok(())
    }

    fn update(&mut self, change: impl FnOnce(&mut Pending)) -> Result<(), ConfirmError> {
        let before = self.pending.clone();
        change(&mut self.pending);
        match &self.open {
            Some(journal) if before != self.pending => Ok(write(journal.dir(), PENDING, &self.pending)?),
            _ => Ok(()),
        }
    }

    /// Before the files of a service change.
    pub fn watch_service(&mut self, spec: Spec) -> Result<(), ConfirmError> {
        self.update(|pending| {
            let before = pending.services.remove(spec.key()).and_then(|(_, before)| before);
            pending.services.insert(spec.key().to_string(), (spec, before));
        })
    }

    /// Before a service is started, stopped or reloaded.
    pub fn note_status(&mut self, spec: &Spec, status: Status) -> Result<(), ConfirmError> {
        self.update(|pending| {
            let (_, before) = pending
                .services
                .entry(spec.key().to_string())
                .or_insert((spec.clone(), None));
            before.get_or_insert((status.running, status.enabled));
        })
    }

    /// Before a command runs that a changed file has triggered.
    pub fn note_command(&mut self, line: &[u8], command: &Command) -> Result<(), ConfirmError> {
        let saved = SavedCommand {
            line: line.to_vec(),
            shell: matches!(command.argv, Argv::Shell(_)),
            timeout: command.timeout,
            umask: command.umask,
            uid: command.uid,
            gid: command.gid,
            chdir: command.chdir.clone(),
            chroot: command.chroot.clone(),
        };
        self.update(|pending| {
            if !pending.commands.contains(&saved) {
                pending.commands.push(saved);
            }
        })
    }

    /// At the end of the run: the time for the confirmation begins.
    pub fn finish(&mut self, undo: &Undo) -> Result<(), ConfirmError> {
        undo.flush();
        let result = self.update(Pending::start_clock);
        if let Some(journal) = self.open.take() {
            undo.detach(&journal);
        }
        result
    }
}

fn start_watchdog(program: &[BString]) -> io::Result<()> {
    let command = Command {
        background: true,
        chdir: Some("/".into()),
        ..Command::new(Argv::Direct([program, &["--await-confirm".into()]].concat()))
    };
    process::run(&command, &mut |_| ()).map(drop)
}

/// Whether this host has been served a revision.
pub(crate) fn has_revision(state: &Path) -> bool {
    state.join(APPLIED).exists()
}

/// Starts a watchdog if a confirmation is pending. Several of them do no harm.
pub fn resume(state: &Path, program: &[BString]) -> Result<(), ConfirmError> {
    if state.join(STATE).exists() {
        start_watchdog(program)?;
    }
    Ok(())
}

/// `cfagent --confirm`: keeps the revision, if it is the one that this host has.
pub fn confirm(state: &Path, wanted: u64) -> Result<(), ConfirmError> {
    let journal = journal(state);
    let is_pending = state.join(STATE).exists();
    if is_pending {
        journal.lock()?;
    }
    match Store::peek::<Applied>(&state.join(APPLIED))? {
        None => Err(ConfirmError::NoRevision),
        Some(applied) if applied.number != wanted => Err(ConfirmError::OtherRevision {
            has: applied.number,
            wanted,
        }),
        Some(applied) if applied.is_reverted => Err(ConfirmError::Reverted(wanted)),
        Some(_) if is_pending => Ok(cancel(&journal)?),
        Some(_) => Ok(()),
    }
}

/// What the watchdog has reverted.
#[derive(Debug)]
pub struct Expired {
    pub revision: u64,
    pub files: usize,
    /// One message for each file, service or command that failed.
    pub problems: Vec<String>,
}

impl fmt::Display for Expired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Expired { revision, files, .. } = self;
        let files = counted(files, "file");
        write!(f, "revision {revision} was not confirmed in time: reverted {files}")
    }
}

/// The watchdog. Returns when the revision is confirmed, replaced or reverted.
pub fn await_confirmation(paths: &Paths) -> Result<Option<Expired>, ConfirmError> {
    let state = paths.state();
    // The deadline by the monotonic clock, in case the other one is set back.
    let mut seen: Option<(i64, Instant)> = None;
    loop {
        let journal = journal(&state);
        match journal.lock() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            other => other?,
        }
        let Some(mut pending) = Pending::read(&state)? else {
            return Ok(None);
        };
        let Some(deadline) = pending.deadline else {
            // The lock is free, so the agent was killed.
            pending.start_clock();
            write(journal.dir(), PENDING, &pending)?;
            continue;
        };
        seen = seen.filter(|(known, _)| *known == deadline);
        let since = seen.get_or_insert((deadline, Instant::now())).1;
        if now() >= deadline || since.elapsed() >= pending.timeout {
            // An agent that has not reached its server yet must not change files meanwhile.
            if let Ok(_alone) = AgentLock::take(&state, now() / 1000)? {
                return Ok(Some(revert(paths, &journal, pending)?));
            }
        }
        drop(journal);
        std::thread::sleep(POLL);
    }
}

/// Can be repeated after a crash: the state is removed last.
fn revert(paths: &Paths, journal: &Journal, pending: Pending) -> io::Result<Expired> {
    let state = paths.state();
    let mut problems = Vec::new();
    let applied = Applied {
        number: pending.number,
        id: pending.id,
        is_reverted: true,
    };
    if let Err(error) = write(&state, APPLIED, &applied) {
        problems.push(format!("cannot record the revert: {error}"));
    }
    let changed = journal.earlier_paths()?;
    let undo = Undo::below(&state, now() / 1000);
    let reverted = journal.revert(&undo)?;
    undo.close();
    problems.extend(
        reverted
            .failed
            .iter()
            .map(|(path, error)| format!("cannot revert {}: {error}", path.display())),
    );
    for saved in pending.commands {
        let line = BString::from(saved.line);
        let command = Command {
            timeout: saved.timeout.or(Some(COMMAND_TIMEOUT)),
            umask: saved.umask,
            uid: saved.uid,
            gid: saved.gid,
            chdir: saved.chdir,
            chroot: saved.chroot,
            search_path: true,
            ..Command::new(Argv::from_line(line.as_ref(), saved.shell))
        };
        if let Err(failed) = check::run(&command) {
            problems.push(format!("{} failed {failed}", program_of(&line.to_string())));
        }
    }
    for (key, (mut spec, before)) in pending.services {
        let scope = spec.scope(paths);
        let change = if spec.has_unit_file(paths, &changed) {
            Some(Change::Unit)
        } else {
            changed.iter().any(|path| scope.contains(path)).then_some(Change::Files)
        };
        if change.is_none() && before.is_none() {
            continue;
        }
        let status = || services::manager_of(&spec, paths).status().ok();
        if let Some((running, enabled)) = before.or_else(|| status().map(|status| (status.running, status.enabled))) {
            (spec.running, spec.enabled) = (running, enabled.unwrap_or(spec.enabled));
        }
        if let Err(failure) = services::activate(&spec, paths, (change, false), &mut |_| (), &mut Vec::new()) {
            problems.push(format!("service {}: {failure}", spec.name));
            let mut watch = Watch::open(&state, &key, scope);
            watch.lock()?;
            watch.update(|record| record.owed = record.owed.max(change))?;
        }
    }
    cancel(journal)?;
    Ok(Expired {
        revision: applied.number,
        files: reverted.restored.len(),
        problems,
    })
}
