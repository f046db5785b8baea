//! What one run records in its generation.
//!
//! A *generation* is one revision as one push gave it to this host. Its *journal* has the old files, and its *record* all else that it
//! has done. *Drift* is a difference that arose on the host, not from the revision.
//!
//! The journal gets all changes until a run has gone through the whole policy. After that it gets only the changes of promises that have
//! never succeeded, and further changes of paths that it has already. Repairs of drift are left out, so that a revert does not bring the
//! drift back.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteVec};

use super::open::Open;
use super::shortcut::Promised;
use super::stack::{Generations, Leftovers};
use crate::changes::undo::{MissingJournal, Undo};
use crate::going_back::{SavedCommand, Service};
use crate::options::RunOptions;
use crate::quiet_command::Failed;
use crate::services::{ConfigChange, Neighbours, Spec, Status, Survey, manager_of};
use dsau_base::sys::Paths;
use dsau_base::sys::process::Command;
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::key_of;

/// What a run may do with the revision that it is served.
#[derive(Debug)]
pub enum Entered {
    Apply,
    /// It applies the revision, which cannot be reverted exactly for this reason.
    ApplyUnrecorded(io::Error),
    /// It may do nothing until an earlier generation is reverted.
    WithdrawFirst,
}

/// What the master learns about the generations of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevisionOutcome {
    /// The revision has changed something on this host, in this run or an earlier one.
    pub has_effect: bool,
    /// It has started or reloaded services.
    pub has_services: bool,
    /// A confirmation is refused for any failure that the revision before did not have.
    pub knows_earlier_failures: bool,
    pub leftovers: Vec<Leftovers>,
    /// See [`Trial::ahead_of`].
    pub ahead_with: Option<u64>,
}

/// A run and its generation.
#[derive(Debug, Default)]
pub struct Trial {
    /// The revision of the first staging server of this run.
    revision: Option<Revision>,
    pub(super) open: Option<Open>,
    /// The services that are watched, for a generation that begins later.
    watched: Vec<Spec>,
    /// The promises that have failed, with the digest of each.
    pub(super) failures: Vec<(u64, String)>,
    /// The destinations below the inputs directory that the update phase has covered.
    fetched: BTreeSet<PathBuf>,
    /// The units before the steps on the present service.
    survey: Option<Survey>,
    ahead_with: Option<u64>,
    /// A revert is unfinished. The run has no generation, and copies only from the revision that the host returns to.
    pub(crate) is_reverting: bool,
    /// Filled in by the dry run that precedes a shortcut.
    pub(crate) promised: Option<Promised>,
}

fn survey_error(failed: Failed) -> io::Error {
    io::Error::other(format!(
        "Cannot list the units for a rollback: systemctl failed {failed}"
    ))
}

impl Trial {
    pub fn revision(&self) -> Option<&Revision> {
        self.revision.as_ref()
    }

    /// Notes the served revision in a run that takes no part in its generation.
    pub fn see(&mut self, revision: &Revision) {
        self.revision.get_or_insert_with(|| revision.clone());
    }

    /// Opens the generation of a revision. To be called before anything is copied from it; after an error nothing may be copied.
    pub fn enter(
        &mut self,
        paths: &Paths,
        revision: &Revision,
        undo: &Undo,
        options: &RunOptions,
    ) -> io::Result<Entered> {
        if self.revision.is_some() {
            return Ok(Entered::Apply);
        }
        if self.is_reverting {
            let stack = Generations::of(&paths.state()).peek();
            if !stack.returns_to(&options.withdraw, revision) {
                return Err(io::Error::other("the withdrawn revision must be reverted first"));
            }
            self.see(revision);
            return Ok(Entered::Apply);
        }

        // The run may have opened the last generation already (`continue_last`), and the server may now name another one. So the open
        // generation is closed first. An error is ignored, because it has marked that generation as incomplete.
        let _ = self.finish(paths, undo, false);
        let has_continued = self.open.take().is_some();
        let state = &paths.state();
        let entered = match Open::begin(state, revision, options) {
            Ok(Some(open)) => {
                self.attach(open, undo);
                Entered::Apply
            }
            Ok(None) => Entered::WithdrawFirst,
            // The generation cannot be opened. Without a timeout the revision is not on trial, so it is applied without a journal.
            Err(error) if revision.confirm_timeout.is_none() => {
                let generations = Generations::of(state);
                // The generation may have begun before the error, or in an earlier run.
                let stack = generations.peek();
                let begun = stack.generations.last().filter(|top| top.is(revision));
                let marker = generations.incomplete_marker(begun);
                undo.set_missing(Some(MissingJournal::Optional { marker }));
                Entered::ApplyUnrecorded(error)
            }
            Err(error) => {
                if has_continued {
                    // The rest of the policy is still that of the last generation, and may have to follow a revert.
                    self.continue_last(state, undo, options)?;
                }
                return Err(error);
            }
        };
        self.revision = Some(revision.clone());
        Ok(entered)
    }

    fn attach(&mut self, mut open: Open, undo: &Undo) {
        undo.set_missing(None);
        for spec in &self.watched {
            open.watch(spec.clone());
        }
        open.is_recording = !open.record.is_applied;
        open.journal.set_only_known(!open.is_recording);
        // If the master has amended its own settings in the revision, the update phase is not recorded, so that a revert does not bring
        // the old settings back. `begin_main` attaches the journal then. A closed journal is full.
        if !open.is_amended && !open.record.is_closed {
            undo.attach(&open.journal);
        }
        self.open = Some(open);
    }

    /// For a main phase that has not reached the master: its policy is that of the last generation.
    pub fn continue_last(&mut self, state: &Path, undo: &Undo, options: &RunOptions) -> io::Result<()> {
        let generations = Generations::of(state);
        if self.revision.is_none()
            && !self.is_reverting
            && let Some(last) = generations.peek().generations.last()
        {
            // Without the journal, a trial must refuse all changes. Otherwise they go ahead, and mark the generation as incomplete.
            let begun = Open::begin(state, &last.revision(), options).inspect_err(|error| {
                if last.state.is_on_trial() {
                    let cause = io::Error::new(error.kind(), error.to_string());
                    undo.set_missing(Some(MissingJournal::Required(cause)));
                } else {
                    let marker = generations.incomplete_marker(Some(last));
                    undo.set_missing(Some(MissingJournal::Optional { marker }));
                }
            });
            if let Some(open) = begun? {
                self.attach(open, undo);
            }
        }
        Ok(())
    }

    pub fn is_ahead(&self) -> bool {
        self.ahead_with.is_some()
    }

    /// The number of this host's revision if that is later than the served one, as after a restore of the master. Nothing may be copied
    /// then, except in a push.
    pub fn ahead_of(&mut self, state: &Path, served: &Revision, options: &RunOptions) -> Option<u64> {
        if self.revision.is_none() && (!options.pushed || options.keeps_newer) {
            let stack = Generations::of(state).peek();
            // If generations must be withdrawn, a real run does that first and then asks again, so it does not count as ahead yet.
            let is_due = !options.dry_run && stack.clone().mark(&[], Some(served)) > 0;
            self.ahead_with = if is_due { None } else { stack.later_than(served) };
        }
        self.ahead_with
    }

    /// Whether the run has a generation.
    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub fn is_on_trial(&self) -> bool {
        self.revision
            .as_ref()
            .is_some_and(|revision| revision.confirm_timeout.is_some())
    }

    /// To be called when the main phase begins. Returns the classes that the changes of a reverted generation had defined.
    pub fn begin_main(&mut self, undo: &Undo) -> Vec<BString> {
        let Some(open) = &mut self.open else { return Vec::new() };
        if std::mem::take(&mut open.is_amended) && !open.record.is_closed {
            undo.attach(&open.journal);
        }
        open.changes_before = undo.changes();
        open.follow_up
            .iter()
            .flat_map(|follow_up| &follow_up.classes)
            .map(|class| Vec::unescape_bytes(class).into())
            .collect()
    }

    /// Whether the host has never had a whole run with its revision.
    pub fn is_first_run(&self) -> bool {
        self.open.as_ref().is_some_and(|open| !open.record.is_applied)
    }

    /// Whether the host has had no whole run with its revision since that arrived, or since a revert. No lock may delay such a run.
    pub fn is_due(&self) -> bool {
        let is_due = |open: &Open| !open.record.is_applied || open.follow_up.is_some();
        self.open.as_ref().is_some_and(is_due)
    }

    /// Whether no run has gone through the whole policy since a revert.
    pub fn follows_revert(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.follow_up.is_some())
    }

    /// Whether a triggered command has run with the files that the withdrawal before this run has left.
    pub fn has_repeated(&self, line: &[u8]) -> bool {
        let follow_up = self.open.as_ref().and_then(|open| open.follow_up.as_ref());
        follow_up.is_some_and(|follow_up| follow_up.commands.contains(line))
    }

    /// See [`super::stack::FollowUp::secrets`].
    pub fn withdrawn_secrets(&self) -> BTreeSet<String> {
        let follow_up = self.open.as_ref().and_then(|open| open.follow_up.as_ref());
        follow_up.map_or_default(|follow_up| follow_up.secrets.clone())
    }

    /// Whether the main phase has changed a file.
    pub fn has_changed_files(&self, undo: &Undo) -> bool {
        self.open
            .as_ref()
            .is_none_or(|open| open.changes_before != undo.changes())
    }

    /// Takes [`super::stack::FollowUp::reloads`], if this phase watches services.
    pub fn take_reloads(&mut self) -> BTreeMap<String, ConfigChange> {
        if self.watched.is_empty() {
            return BTreeMap::new();
        }
        let follow_up = self.open.as_mut().and_then(|open| open.follow_up.as_mut());
        follow_up.map_or_default(|follow_up| std::mem::take(&mut follow_up.reloads))
    }

    /// The update phase has compared a file with its source.
    pub fn note_fetched(&mut self, path: PathBuf) {
        self.fetched.insert(path);
    }

    /// Records the services that the run watches. To be called before their files change.
    pub fn watch_services(&mut self, specs: Vec<Spec>) -> io::Result<()> {
        self.watched.extend_from_slice(&specs);
        let Some(open) = &mut self.open else { return Ok(()) };
        if specs.is_empty() {
            return Ok(());
        }
        for spec in specs {
            open.watch(spec);
        }
        open.save()
    }

    /// The rules of a service hold on this host.
    pub fn note_service(&mut self, spec: &Spec) {
        if let Some(promised) = &mut self.promised {
            promised.next.services.insert(spec.key().into());
        }
        if let Some(open) = &mut self.open {
            open.watch(spec.clone()).applies = true;
        }
    }

    /// A service has a rejection from an earlier run.
    pub fn note_earlier_rejection(&mut self, spec: &Spec) {
        if let Some(open) = self.open.as_mut().filter(|open| !open.record.is_applied) {
            open.watch(spec.clone()).had_rejection = true;
        }
    }

    /// The watched services that are not installed.
    pub fn absent_services(&self, paths: &Paths) -> Vec<Spec> {
        let open = self.open.iter().filter(|open| open.is_affected());
        let untouched = open
            .flat_map(|open| open.record.effects.services.values())
            .filter(|service| !service.was_acted_on())
            .map(|service| &service.spec);
        let is_absent = |spec: &&Spec| manager_of(spec, paths).status().is_ok_and(|status| !status.installed);
        untouched.filter(is_absent).cloned().collect()
    }

    /// Records which of the `absent` services have come with the packages that were just installed. The packages stay after a revert,
    /// but these services are stopped and disabled.
    pub fn note_installed(&mut self, absent: Vec<Spec>, paths: &Paths) -> io::Result<()> {
        let Some(open) = &mut self.open else { return Ok(()) };
        for spec in absent {
            if let Some(status) = manager_of(&spec, paths).status().ok().filter(|status| status.installed) {
                // The service is recorded as having been stopped, and as disabled if it can be enabled at all.
                let was_enabled = status.enabled.map(|_| false);
                open.watch(spec).before = Some((false, was_enabled));
                open.save()?;
            }
        }
        Ok(())
    }

    /// Records the status to which a revert returns a service. To be called before it is started, stopped or reloaded.
    pub fn note_status(&mut self, spec: &Spec, status: Status, paths: &Paths) -> io::Result<()> {
        let Some(open) = self.open.as_mut().filter(|open| open.is_affected()) else {
            return Ok(());
        };

        open.record.has_effect = true;
        let service = open.watch(spec.clone());
        service.applies = true;
        if !service.was_acted_on() {
            service.before = Some((status.running, status.enabled));
            service.was_on_demand = status.is_on_demand;
        }
        open.save()?;
        if self.survey.is_none() {
            self.survey = Some(Survey::take(paths).map_err(survey_error)?);
        }
        Ok(())
    }

    /// Records the other units that the steps on a service have changed since [`Trial::note_status`].
    pub fn note_neighbours(&mut self, spec: &Spec, paths: &Paths) -> io::Result<()> {
        let (Some(survey), Some(open)) = (self.survey.take(), &mut self.open) else {
            return Ok(());
        };

        let mut neighbours = survey.changes(spec, paths).map_err(survey_error)?;
        neighbours.forget(|key| open.record.effects.has_acted_on(key));
        let has_none = neighbours == Neighbours::default();
        open.record.effects.neighbours.add_later(neighbours);
        let service = open.watch(spec.clone());
        service.has_neighbours = true;

        // The fact that the service has no neighbours matters only to a revert that stops it. If the service was running before, no
        // revert stops it, so this fact can wait for the next write of the record.
        if has_none && service.before.is_some_and(|(was_running, _)| was_running) {
            return Ok(());
        }
        open.save()
    }

    /// Records the classes that changes have defined.
    pub fn note_classes<'c>(&mut self, classes: impl Iterator<Item = &'c BString>) {
        if let Some(open) = self.open.as_mut().filter(|open| open.journal.is_touched()) {
            open.record.effects.classes.extend(classes.map(|class| key_of(class)));
        }
    }

    /// Records a command that a changed file has triggered, before it runs. Without `command`, a revert cannot repeat it by itself.
    pub fn note_command(&mut self, line: &[u8], command: Option<&Command>, triggers: &[BString]) -> io::Result<()> {
        let Some(open) = self.open.as_mut().filter(|open| open.journal.is_touched()) else {
            return Ok(());
        };
        let triggers: BTreeSet<String> = triggers.iter().map(|class| key_of(class)).collect();
        open.record.effects.classes.extend(triggers.iter().cloned());
        open.record.effects.triggers.extend(triggers.iter().cloned());
        open.record.effects.repeated.remove(line);
        if let Some(command) = command {
            let saved = SavedCommand::of(line, command, triggers);
            if !open.record.effects.commands.contains(&saved) {
                open.record.effects.commands.push(saved);
            }
        }
        open.save()
    }

    /// Records that the revert of a service has repeated a triggered command with success.
    pub fn note_repeated(&mut self, line: &[u8]) {
        if let Some(open) = &mut self.open {
            open.record.effects.repeated.insert(line.to_vec());
        }
    }

    /// A command or a service has rewritten a copy. That is a part of the revision's change, which a revert may overwrite.
    pub fn note_rewrite(&mut self) {
        if let Some(open) = &mut self.open {
            open.ran_programs = true;
        }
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

    /// After [`Trial::finish`]: removes the copies of withdrawn secrets from the journals.
    pub fn remove_withdrawn_secrets(&self) -> io::Result<()> {
        self.open.as_ref().map_or(Ok(()), Open::remove_withdrawn_secrets)
    }

    /// Releases the generation, and returns what the master should know. The leftovers of the generations in `asked` are included even
    /// if they were reported before. With `is_reported`, all leftovers count as reported from here on.
    pub fn outcome(&mut self, state: &Path, asked: &[u64], is_reported: bool) -> Option<RevisionOutcome> {
        let record = self.open.take().map(|open| open.record);
        if record.is_none() && asked.is_empty() && !self.is_ahead() {
            return None;
        }

        let generations = Generations::of(state);
        let record = record.unwrap_or_default();
        let mut leftovers = generations.peek().leftovers;
        leftovers.retain(|left| !left.is_reported || asked.contains(&left.generation));
        if is_reported
            && leftovers.iter().any(|left| !left.is_reported)
            && let Ok(mut stack) = generations.lock()
        {
            for leftover in &mut stack.leftovers {
                leftover.is_reported = true;
            }
            // After an error they are reported once more.
            let _ = generations.save(&stack);
        }

        Some(RevisionOutcome {
            has_effect: record.has_effect,
            has_services: record.effects.services.values().any(Service::is_loaded),
            knows_earlier_failures: record.failed_before.is_some(),
            leftovers,
            ahead_with: self.ahead_with,
        })
    }
}
