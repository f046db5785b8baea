//! A run's part in its generation. The journal gets all changes until a run has gone through the whole policy. After that it
//! gets those of promises that have never succeeded, and further changes of its own paths, but no repairs of drift.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice, ByteVec};

use super::record::{Record, SavedCommand, Service};
use super::stack::{FollowUp, Generation, Generations, Leftovers, Stack, generation_of, is_pending};
use super::state::{Event, State};
use super::withdraw::save_ledgers;
use crate::options::RunOptions;
use crate::outcome::PromiseOutcome;
use crate::services::{Spec, Status};
use crate::undo::{Journal, Undo};
use dsau_base::sys::Paths;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::key_of;

/// Runs whose changes one journal records.
const MAX_RUNS: usize = 50;
/// Promises whose digests a record keeps.
const MAX_PROMISES: usize = 200_000;
/// Irreversible changes that a record names.
const MAX_IRREVERSIBLE: usize = 100;
/// The files in the inputs directory that have an effect by themselves.
const EFFECTIVE_POLICY: [&str; 2] = ["update.conf", "cfservd.conf"];

/// What a run may do with the revision that it is served.
#[derive(Debug)]
pub enum Entered {
    Apply,
    /// It applies the revision, which cannot be reverted exactly for this reason.
    ApplyUnrecorded(io::Error),
    /// Nothing, until an earlier generation is reverted.
    WithdrawFirst,
}

/// A promise that has ended.
pub struct PromiseEnd<'a> {
    /// Its lock key.
    pub key: &'a str,
    pub action: &'a str,
    /// Without arguments of commands.
    pub name: &'a str,
    /// Its path or command line.
    pub object: &'a BStr,
    pub outcome: PromiseOutcome,
    /// It has changed something that a revert does not take back.
    pub is_irreversible: bool,
    pub is_triggered: bool,
}

/// What the master learns about the generations of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevisionOutcome {
    /// The revision has changed something on this host, in this run or an earlier one.
    pub has_effect: bool,
    /// It has started or reloaded services.
    pub has_services: bool,
    pub leftovers: Vec<Leftovers>,
}

/// A run and its generation.
#[derive(Debug, Default)]
pub struct Trial {
    /// The revision of the first staging server of this run.
    revision: Option<Revision>,
    open: Option<Open>,
    /// The services that were watched before the revision was known.
    watched: Vec<Spec>,
    /// The promises that have failed, with the digest of each.
    failures: Vec<(u64, String)>,
    /// The destinations below the inputs directory that the update phase has covered.
    fetched: BTreeSet<PathBuf>,
}

#[derive(Debug)]
struct Open {
    generations: Generations,
    generation: Generation,
    journal: Journal,
    record: Record,
    /// The record as it is on the disk.
    saved: Record,
    follow_up: Option<FollowUp>,
    /// The run holds the lock of the stack.
    is_locked: bool,
    /// The master has changed its own settings in the revision. A revert must not bring the old ones back.
    is_amended: bool,
    /// The changes of the current promise belong to the revision.
    is_recording: bool,
    ran_programs: bool,
    objection: Option<String>,
    /// [`Undo::changes`] when the main phase began.
    changes_before: u64,
}

fn digest(key: &[u8]) -> u64 {
    let hash = blake3::hash(key);
    hash.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes)
}

fn start_watchdog(program: &[BString]) -> io::Result<()> {
    let command = Command {
        background: true,
        chdir: Some("/".into()),
        ..Command::new(Argv::Direct([program, &["--await-confirm".into()]].concat()))
    };
    process::run(&command, &mut |_| ()).map(drop)
}

/// Starts a watchdog if a confirmation is pending. Several of them do no harm.
pub fn resume(state: &Path, program: &[BString]) -> io::Result<()> {
    if is_pending(state) {
        start_watchdog(program)
    } else {
        Ok(())
    }
}

impl Open {
    /// `None`: a generation must be withdrawn first.
    fn begin(state: &Path, revision: &Revision, options: &RunOptions) -> io::Result<Option<Open>> {
        let generations = Generations::of(state);
        let mut stack = generations.peek();
        let is_current = |top: &Generation| {
            (top.name, top.number, top.state) == (generation_of(revision), revision.number, State::Kept)
                && top.id == revision.id
        };
        let is_settled = stack.generations.last().is_some_and(is_current) && stack.follow_up.is_none();
        let is_locked = !is_settled || generations.has_old_state();
        if is_locked {
            stack = generations.open()?;
        }
        if stack.clone().mark(&[], Some(revision)) > 0 {
            return Ok(None);
        }
        let (before, mut is_amended) = (stack.clone(), false);
        let generation = match stack.generations.last_mut().filter(|top| top.is(revision)) {
            Some(top) => {
                is_amended = top.id != revision.id;
                (top.name, top.number, top.id) = (generation_of(revision), revision.number, revision.id.clone());
                top.state = top.state.after(Event::Served {
                    timeout: revision.confirm_timeout,
                    is_pushed: options.pushed,
                });
                top.clone()
            }
            None => Open::push(&generations, &mut stack, revision, options)?,
        };
        if stack != before {
            generations.save(&stack)?;
        }
        let (record, journal) = (generations.record(&generation), generations.journal(&generation));
        if generation.state.is_on_trial() {
            start_watchdog(&options.program)?;
        } else {
            journal.set_optional();
        }
        Ok(Some(Open {
            generations,
            generation,
            journal,
            saved: record.clone(),
            record,
            follow_up: stack.follow_up,
            is_locked,
            is_amended,
            is_recording: false,
            ran_programs: false,
            objection: None,
            changes_before: 0,
        }))
    }

    fn push(
        generations: &Generations,
        stack: &mut Stack,
        revision: &Revision,
        options: &RunOptions,
    ) -> io::Result<Generation> {
        let name = generation_of(revision);
        let has_expired = stack.leftovers.last().is_some_and(|last| last.generation == name);
        if has_expired && revision.confirm_timeout.is_some() && !options.pushed {
            return Err(io::Error::other("it was not confirmed in time and has been reverted"));
        }
        stack.leftovers.retain(|left| left.generation != name);
        let earlier = stack.generations.last().map(|top| generations.record(top));
        let generation = Generation {
            slot: 0,
            name,
            number: revision.number,
            id: revision.id.clone(),
            state: State::first(revision.confirm_timeout),
        };
        let generation = generations.push(stack, generation)?;
        save_ledgers(&generations.state, &generations.dir_of(&generation))?;
        let record = Record {
            objection: Some("its run was interrupted".into()),
            ..earlier.unwrap_or_default().successor()
        };
        generations.save_record(&generation, &record)?;
        Ok(generation)
    }

    /// Writes the record, if it has changed.
    fn save(&mut self) -> io::Result<()> {
        if self.record != self.saved {
            let written = self.generations.save_record(&self.generation, &self.record);
            written.inspect_err(|_| self.generations.set_incomplete(Some(&self.generation)))?;
            self.saved = self.record.clone();
        }
        Ok(())
    }

    /// Whether the changes of a promise belong to the revision.
    fn records(&self, promise: u64) -> bool {
        let record = &self.record;
        let is_old = record.inherited.contains(&promise) && !record.failing.contains(&promise);
        !record.is_applied || !(is_old || record.settled.contains(&promise))
    }

    /// Whether what happens now may be a consequence of the revision.
    fn is_affected(&self) -> bool {
        self.is_recording || self.journal.is_touched()
    }

    fn watch(&mut self, spec: Spec) -> &mut Service {
        let service = self.record.services.entry(spec.key().to_string());
        let service = service.or_insert_with(|| Service {
            spec: spec.clone(),
            applies: false,
            before: None,
        });
        service.spec = spec;
        service
    }

    fn object(&mut self, objection: impl FnOnce() -> String) {
        self.objection.get_or_insert_with(objection);
    }

    fn finish(&mut self, paths: &Paths, is_whole: bool, fetched: BTreeSet<PathBuf>) -> io::Result<()> {
        let journaled = self.journal.finish(self.ran_programs);
        if journaled.is_err() {
            self.generations.set_incomplete(Some(&self.generation));
        }
        // A file that changes in every run must not fill the disk.
        if self.journal.is_touched() && !self.is_locked && self.journal.size()?.0 > MAX_RUNS {
            self.generations.set_incomplete(Some(&self.generation));
            self.record.is_closed = true;
        }
        let (inputs, record) = (paths.inputs(), &mut self.record);
        record.has_effect |= self.journal.has_touched(|path| match path.strip_prefix(&inputs) {
            Ok(name) => EFFECTIVE_POLICY.iter().any(|effective| name == Path::new(effective)),
            Err(_) => true,
        });
        record.is_applied |= is_whole;
        record.objection = self.objection.take();
        if record.fetched.is_empty() {
            record.fetched = fetched;
        }
        let saved = self.save();
        if self.is_locked {
            let before = self.generations.lock()?;
            let mut stack = before.clone();
            if let Some(top) = stack
                .generations
                .last_mut()
                .filter(|top| matches!(top.state, State::Running { .. }))
            {
                top.state = top.state.after(Event::Idle(jiff::Timestamp::now().as_millisecond()));
            }
            stack.follow_up.take_if(|_| is_whole);
            self.generations.trim(&mut stack)?;
            if stack != before {
                self.generations.save(&stack)?;
            }
        }
        journaled.and(saved)
    }
}

impl Trial {
    pub fn revision(&self) -> Option<&Revision> {
        self.revision.as_ref()
    }

    /// For a run that takes no part in the generation.
    pub fn see(&mut self, revision: &Revision) {
        self.revision.get_or_insert_with(|| revision.clone());
    }

    /// To be called before anything is copied from a revision; after an error nothing may be.
    pub fn enter(
        &mut self,
        state: &Path,
        revision: &Revision,
        undo: &Undo,
        options: &RunOptions,
    ) -> io::Result<Entered> {
        if self.revision.is_some() {
            return Ok(Entered::Apply);
        }
        let entered = match Open::begin(state, revision, options) {
            Ok(Some(mut open)) => {
                for spec in self.watched.drain(..) {
                    open.watch(spec);
                }
                open.is_recording = !open.record.is_applied;
                open.journal.set_only_known(!open.is_recording);
                if !open.is_amended && !open.record.is_closed {
                    undo.attach(&open.journal);
                }
                self.open = Some(open);
                Entered::Apply
            }
            Ok(None) => Entered::WithdrawFirst,
            // Only a trial depends on the journal.
            Err(error) if revision.confirm_timeout.is_none() => {
                Generations::of(state).set_incomplete(None);
                Entered::ApplyUnrecorded(error)
            }
            Err(error) => return Err(error),
        };
        self.revision = Some(revision.clone());
        Ok(entered)
    }

    /// When the main phase begins. Returns the classes that the changes of a reverted generation had defined.
    pub fn begin_main(&mut self, undo: &Undo) -> Vec<BString> {
        let Some(open) = &mut self.open else { return Vec::new() };
        if std::mem::take(&mut open.is_amended) && !open.record.is_closed {
            undo.attach(&open.journal);
        }
        open.changes_before = undo.changes();
        let classes = open.follow_up.iter().flat_map(|follow_up| &follow_up.classes);
        classes.map(|class| Vec::unescape_bytes(class).into()).collect()
    }

    /// Whether the host has not had a whole run with its revision since that arrived, or since a revert. No lock delays that.
    pub fn is_due(&self) -> bool {
        let is_due = |open: &Open| !open.record.is_applied || open.follow_up.is_some();
        self.open.as_ref().is_some_and(is_due)
    }

    /// Whether a revert has run a triggered command, and no file has changed since.
    pub fn has_repeated(&self, line: &[u8], undo: &Undo) -> bool {
        self.open.as_ref().is_some_and(|open| {
            let is_repeated = |follow_up: &FollowUp| follow_up.commands.contains(line);
            open.changes_before == undo.changes() && open.follow_up.as_ref().is_some_and(is_repeated)
        })
    }

    /// Sets the promise that is carried out from now on, by its lock key.
    pub fn begin_promise(&mut self, key: impl FnOnce() -> String) {
        if let Some(open) = &mut self.open {
            open.is_recording = open.records(digest(key().as_bytes()));
            open.journal.set_only_known(!open.is_recording);
        }
    }

    pub fn end_promise(&mut self, end: &PromiseEnd<'_>) {
        let (promise, title) = (digest(end.key.as_bytes()), || format!("{} {}", end.action, end.name));
        if end.outcome == PromiseOutcome::Failed {
            self.failures.push((promise, title()));
        }
        let Some(open) = &mut self.open else { return };
        let is_new = !open.record.inherited.contains(&promise);
        if end.is_irreversible && (open.records(promise) || end.is_triggered && open.is_affected()) {
            open.ran_programs = true;
            open.record.has_effect |= is_new || end.action != "shellcommands";
            // A triggered command runs again after a revert.
            let is_repeated = end.is_triggered && end.action == "shellcommands";
            if !is_repeated && open.record.irreversible.len() < MAX_IRREVERSIBLE {
                open.record.irreversible.insert(title());
            }
        }
        match end.outcome {
            _ if open.record.settled.len() + open.record.failing.len() >= MAX_PROMISES => {}
            PromiseOutcome::Skipped => {}
            PromiseOutcome::Kept | PromiseOutcome::Repaired => {
                open.record.failing.remove(&promise);
                open.record.settled.insert(promise);
            }
            PromiseOutcome::Failed => {
                open.record.failing.insert(promise);
                let names = |path: &Path| end.object.contains_str(path.as_os_str().as_encoded_bytes());
                if open
                    .record
                    .failed_before
                    .as_ref()
                    .is_some_and(|before| !before.contains(&promise))
                {
                    open.object(|| format!("{} fails, and did not before", title()));
                } else if end.is_triggered || open.journal.has_touched(names) {
                    open.object(|| format!("{} fails after a change", title()));
                }
            }
        }
    }

    /// A validator has refused the content with this digest. That it refused other content before is no excuse.
    pub fn note_refusal(&mut self, path: &Path, content: &[u8; 32]) {
        let Some(open) = &mut self.open else { return };
        let refusal = digest(&[path.as_os_str().as_encoded_bytes(), content].concat());
        open.record.failing.insert(refusal);
        if !open
            .record
            .failed_before
            .as_ref()
            .is_some_and(|before| before.contains(&refusal))
        {
            open.object(|| format!("the new content of {} is invalid", path.display()));
        }
    }

    /// A service has rejected a change.
    pub fn note_revert(&mut self, object: &dyn std::fmt::Display) {
        if let Some(open) = &mut self.open {
            open.object(|| format!("the change to {object} was reverted"));
        }
    }

    /// For a change that the journal does not have, although its action is reversible.
    pub fn note_irreversible(&mut self, what: impl FnOnce() -> String) {
        if let Some(open) = self.open.as_mut().filter(|open| open.is_recording) {
            open.record.has_effect = true;
            if open.record.irreversible.len() < MAX_IRREVERSIBLE {
                open.record.irreversible.insert(what());
            }
        }
    }

    /// A module has run. Most only define classes, so only a new one counts as a change.
    pub fn note_module(&mut self, name: &BStr) {
        let Some(open) = &mut self.open else { return };
        let module = digest(name);
        if open.record.settled.insert(module) && !open.record.inherited.contains(&module) {
            open.record.has_effect = true;
            open.record.irreversible.insert(format!("module {name}"));
        }
    }

    /// The update phase has compared a file with its source.
    pub fn note_fetched(&mut self, path: PathBuf) {
        self.fetched.insert(path);
    }

    /// Before the files of a service change.
    pub fn watch_service(&mut self, spec: Spec) -> io::Result<()> {
        match &mut self.open {
            Some(open) => {
                open.watch(spec);
                open.save()
            }
            None => Ok(self.watched.push(spec)),
        }
    }

    /// The rules of a service hold on this host.
    pub fn note_service(&mut self, spec: &Spec) {
        if let Some(open) = &mut self.open {
            open.watch(spec.clone()).applies = true;
        }
    }

    /// Before a service is started, stopped or reloaded.
    pub fn note_status(&mut self, spec: &Spec, status: Status) -> io::Result<()> {
        let Some(open) = self.open.as_mut().filter(|open| open.is_affected()) else {
            return Ok(());
        };
        open.record.has_effect = true;
        let service = open.watch(spec.clone());
        service.applies = true;
        service.before.get_or_insert((status.running, status.enabled));
        open.save()
    }

    /// After changes have defined classes.
    pub fn note_classes<'c>(&mut self, classes: impl Iterator<Item = &'c BString>) {
        if let Some(open) = self.open.as_mut().filter(|open| open.journal.is_touched()) {
            open.record.classes.extend(classes.map(|class| key_of(class)));
        }
    }

    /// Before a command runs that a changed file has triggered.
    pub fn note_command(&mut self, line: &[u8], command: &Command) -> io::Result<()> {
        let Some(open) = self.open.as_mut().filter(|open| open.journal.is_touched()) else {
            return Ok(());
        };
        let saved = SavedCommand::of(line, command);
        if !open.record.commands.contains(&saved) {
            open.record.commands.push(saved);
        }
        open.save()
    }

    /// The promises that have failed in this run, and the policy files that it has covered.
    pub(crate) fn into_fetch(self) -> super::confirm::Fetch {
        super::confirm::Fetch {
            failures: self.failures,
            covered: self.fetched,
            errors: Vec::new(),
        }
    }

    /// At the end of the run: the time for a confirmation begins. `is_whole`: the run has gone through the whole policy.
    pub fn finish(&mut self, paths: &Paths, undo: &Undo, is_whole: bool) -> io::Result<()> {
        undo.flush();
        let Some(open) = &mut self.open else { return Ok(()) };
        undo.detach(&open.journal);
        open.finish(paths, is_whole, std::mem::take(&mut self.fetched))
    }

    /// Releases the generation, and gives what the master should know. Leftovers of the generations `asked` are always included.
    pub fn outcome(&mut self, state: &Path, asked: &[u64], is_reported: bool) -> Option<RevisionOutcome> {
        let record = self.open.take().map(|open| open.record);
        if record.is_none() && asked.is_empty() {
            return None;
        }
        let (generations, record) = (Generations::of(state), record.unwrap_or_default());
        let mut leftovers = generations.peek().leftovers;
        leftovers.retain(|left| !left.is_reported || asked.contains(&left.generation));
        if is_reported
            && leftovers.iter().any(|left| !left.is_reported)
            && let Ok(mut stack) = generations.lock()
        {
            stack.leftovers.iter_mut().for_each(|left| left.is_reported = true);
            // After an error they are reported once more.
            let _ = generations.save(&stack);
        }
        Some(RevisionOutcome {
            has_effect: record.has_effect,
            has_services: record.services.values().any(Service::is_loaded),
            leftovers,
        })
    }
}
