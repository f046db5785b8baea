//! Opens the generation that a run applies, keeps its record up to date on the disk, and closes it at the end of the run.
//!
//! A *generation* is one revision as one push gave it to this host. Its *journal* has the old files, and its *record* all else that it
//! has done. An *objection* is a reason for which the host refuses to confirm it.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::BString;

use super::marked::save_ledgers;
use super::record::{Objection, Record};
use super::stack::{FollowUp, Generation, Generations, Stack, has_trial, is_pending};
use super::state::{Event, State};
use crate::changes::undo::Journal;
use crate::going_back::Service;
use crate::options::RunOptions;
use crate::services::Spec;
use dsau_base::sys::Paths;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::{Durability, Store};

/// The most runs whose changes one journal records.
const MAX_RUNS: usize = 50;
/// The files in the inputs directory that have an effect by themselves.
const EFFECTIVE_POLICY: [&str; 2] = ["update.conf", "cfservd.conf"];

/// The generation that a run applies.
#[derive(Debug)]
pub(super) struct Open {
    generations: Generations,
    generation: Generation,
    pub journal: Journal,
    pub record: Record,
    /// The record as it is on the disk.
    saved: Record,
    pub follow_up: Option<FollowUp>,
    /// The run holds the lock of the stack.
    is_locked: bool,
    /// The revision has another ID than in the last run, because the master has amended its own settings in it. A revert must not bring
    /// the old settings back, so the update phase of this run is not recorded.
    pub is_amended: bool,
    /// The changes of the current promise belong to the revision.
    pub is_recording: bool,
    /// The digests of the parts of the current promise that depend on a class. They are recorded as succeeded when the promise is.
    pub parts: Vec<u64>,
    /// A command or a service may have changed the files in the journal.
    pub ran_programs: bool,
    /// The highest durability that a promise of this run needs.
    pub durability: Durability,
    /// The first reason that this run has found against a confirmation.
    pub objection: Option<Objection>,
    /// [`Undo::changes`] when the main phase began.
    pub changes_before: u64,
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
///
/// A run that applies the revision completes an interrupted revert by itself. A watchdog would take the lock of the agent from it.
pub fn resume(state: &Path, options: &RunOptions) -> io::Result<()> {
    let needs_watchdog = if options.applies_revision() {
        has_trial(state)
    } else {
        is_pending(state)
    };
    if needs_watchdog {
        start_watchdog(&options.program)
    } else {
        Ok(())
    }
}

impl Open {
    /// Continues the top generation if it has this revision, and otherwise puts a new one on the stack. Returns `None` if a generation
    /// must be withdrawn first.
    pub fn begin(state: &Path, revision: &Revision, options: &RunOptions) -> io::Result<Option<Open>> {
        let generations = Generations::of(state);
        let mut stack = generations.peek();
        let is_current = |top: &Generation| {
            (top.name, top.number, top.state) == (revision.generation, revision.number, State::Kept)
                && top.id == revision.id
        };
        // A run that finds its generation kept, and has no revert to follow up, leaves the stack as it is and needs no lock.
        let is_followed_up = stack.follow_up.is_none() && stack.withdrawn_secrets.is_empty();
        let is_settled = stack.generations.last().is_some_and(is_current) && is_followed_up;
        let is_locked = !is_settled;
        if is_locked {
            stack = generations.lock()?;
        }
        // `mark` counts the generations that must be reverted before this revision is applied.
        if stack.clone().mark(&[], Some(revision)) > 0 {
            return Ok(None);
        }

        let old_stack = stack.clone();
        let mut is_amended = false;
        let generation = match stack.generations.last_mut().filter(|top| top.is(revision)) {
            Some(top) => {
                is_amended = top.id != revision.id;
                top.name = revision.generation;
                top.number = revision.number;
                top.id = revision.id.clone();
                top.state = top.state.after(Event::Served {
                    timeout: revision.confirm_timeout,
                    is_pushed: options.pushed,
                });
                top.clone()
            }
            None => Open::push(&generations, &mut stack, revision, options)?,
        };

        if stack != old_stack {
            generations.save(&stack)?;
        }

        let record = generations.record(&generation);
        let journal = generations.journal(&generation);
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
            parts: Vec::new(),
            ran_programs: false,
            durability: Durability::Unsynced,
            objection: None,
            changes_before: 0,
        }))
    }

    /// Begins a new generation. A trial that has expired begins again only in a push.
    fn push(
        generations: &Generations,
        stack: &mut Stack,
        revision: &Revision,
        options: &RunOptions,
    ) -> io::Result<Generation> {
        let name = revision.generation;
        let has_expired = stack.leftovers.last().is_some_and(|last| last.generation == name);
        if has_expired && revision.confirm_timeout.is_some() && !options.pushed {
            return Err(io::Error::other("it was not confirmed in time and has been reverted"));
        }
        stack.leftovers.retain(|left| left.generation != name);

        let generation = Generation {
            slot: 0,
            name,
            number: revision.number,
            id: revision.id.clone(),
            state: State::first(revision.confirm_timeout),
            is_trimmed: false,
            is_postponed: false,
        };
        let generation = generations.push(stack, generation)?;
        save_ledgers(&generations.state, &generations.dir_of(&generation))?;

        // A missing record is derived from the generation below. The first generation has none below it, so it needs a stored record.
        if stack.generations.len() == 1 {
            let record = Record {
                objection: Some(Objection::Interrupted),
                ..Record::default()
            };
            generations.save_record(&generation, &record)?;
        }
        Ok(generation)
    }

    /// Whether no record is stored yet.
    pub fn is_unwritten(&self) -> bool {
        self.saved.is_implied()
    }

    /// Writes the record, if it has changed.
    pub fn save(&mut self) -> io::Result<()> {
        self.save_as(Durability::Synced)
    }

    /// Records that the run is under way. Without that, a kill would go unnoticed, so an error marks the generation as incomplete.
    pub fn save_as_running(&mut self) {
        self.record.objection = Some(Objection::Interrupted);
        if self.save().is_err() {
            self.generations.set_incomplete(Some(&self.generation));
        }
    }

    /// Writes the record if it has changed. If that fails and a revert would need the difference, the generation is marked as incomplete.
    fn save_as(&mut self, durability: Durability) -> io::Result<()> {
        if self.record != self.saved {
            // An implied record is one that was derived because none was stored, and its objection says so. Now that it is stored, it
            // gets the objection of an unfinished run instead, until the run ends.
            if self.record.is_implied() {
                self.record.objection = Some(Objection::Interrupted);
            }
            let written = self
                .generations
                .save_record_as(&self.generation, &self.record, durability);
            if written.is_err() && !self.record.effects.reverts_like(&self.saved.effects) {
                self.generations.set_incomplete(Some(&self.generation));
            }
            written?;
            self.saved = self.record.clone();
        }
        Ok(())
    }

    /// Whether the changes of a promise belong to the revision, so that a revert takes them back. Otherwise they repair drift: something
    /// that has changed on the host by other means.
    pub fn records(&self, promise: u64, is_routine: bool) -> bool {
        let record = &self.record;
        // Until a run has gone through the whole policy, all changes belong to the revision.
        if !record.is_applied {
            return true;
        }

        // After that, a promise only repairs drift if it has succeeded with this revision, or if it is a routine action (such as `tidy`)
        // that earlier revisions had too and that is not failing.
        let has_succeeded = record.settled.contains(&promise);
        let is_old_routine = is_routine && record.inherited.contains(&promise) && !record.failing.contains(&promise);
        !has_succeeded && !is_old_routine
    }

    /// Whether what happens now may be a consequence of the revision.
    pub fn is_affected(&self) -> bool {
        self.is_recording || self.journal.is_touched()
    }

    /// Adds a service to the record, or updates its spec there.
    pub fn watch(&mut self, spec: Spec) -> &mut Service {
        let service = self.record.effects.services.entry(spec.key().to_string());
        let service = service.or_insert_with(|| Service::of(spec.clone()));
        service.spec = spec;
        service
    }

    /// Notes a reason against a confirmation, unless the run has found one before.
    pub fn note_objection(&mut self, objection: impl FnOnce() -> String) {
        self.objection.get_or_insert_with(|| Objection::Failure(objection()));
    }

    /// Completes the journal and the record, and lets the time for a confirmation begin. `is_whole`: the run has gone through the whole
    /// policy.
    pub fn finish(&mut self, paths: &Paths, is_whole: bool, fetched: BTreeSet<PathBuf>) -> io::Result<()> {
        let journaled = self.journal.finish(self.ran_programs);
        if journaled.is_err() {
            self.generations.set_incomplete(Some(&self.generation));
        }

        // A file that changes in every run must not fill the disk, so the journal is closed once it has too many runs (`size()` returns
        // runs and bytes). Only a routine run does that: one that has found its generation kept, and so has taken no lock.
        let is_routine_run = !self.is_locked;
        if self.journal.is_touched() && is_routine_run && self.journal.size()?.0 > MAX_RUNS {
            self.generations.set_incomplete(Some(&self.generation));
            self.record.is_closed = true;
        }

        let inputs = paths.inputs();
        let record = &mut self.record;
        let is_effective = |path: &Path| EFFECTIVE_POLICY.iter().any(|name| path == inputs.join(name));
        record.has_effect |= self.journal.has_touched(is_effective);
        record.is_applied |= is_whole;
        record.objection = self.objection.take();
        if record.fetched.is_empty() {
            record.fetched = fetched;
        }

        let saved = self.save_at_end();
        // The record on the disk still says that the run was interrupted. A marker file corrects that.
        if saved.is_err() && self.saved.is_interrupted() {
            self.generations.set_ended(&self.generation);
        }
        if self.is_locked {
            self.update_stack(is_whole)?;
        }
        journaled.and(saved)
    }

    /// Starts the deadline of a trial, ends the follow-up of a revert, and removes the journals beyond the limits.
    fn update_stack(&self, is_whole: bool) -> io::Result<()> {
        let old_stack = self.generations.lock()?;
        let mut stack = old_stack.clone();
        if let Some(top) = stack.generations.last_mut()
            && matches!(top.state, State::Running { .. })
        {
            top.state = top.state.after(Event::Idle(jiff::Timestamp::now().as_millisecond()));
        }
        if is_whole && let Some(follow_up) = stack.follow_up.take() {
            stack.withdrawn_secrets.extend(follow_up.secrets);
        }

        self.generations.trim(&stack)?;
        if stack != old_stack {
            self.generations.save(&stack)?;
        }
        Ok(())
    }

    /// To be called after [`Open::finish`].
    pub fn remove_withdrawn_secrets(&self) -> io::Result<()> {
        if self.is_locked {
            self.generations.remove_withdrawn_secrets()?;
        }
        Ok(())
    }

    fn save_at_end(&mut self) -> io::Result<()> {
        // Outside a trial, a record that only notes a successful run may be lost without harm, so it need not be synced.
        if self.record.only_completes(&self.saved, &self.journal.touched()) && !self.generation.state.is_on_trial() {
            return self.save_as(self.durability);
        }
        self.save()?;
        // The first run may have left the record unsynced. After an error the next run tries again.
        let _ =
            Store::open(&self.generations.dir_of(&self.generation)).and_then(|store| store.checkpoint(Duration::ZERO));
        Ok(())
    }
}
