//! Carries out the actions of `services::machine` for the promise of one service. The machine decides whether a change is
//! accepted. These files decide what it cannot know: which checks judge the files, and which files and commands a revert concerns.
//!
//! A *turn* is one attempt to bring the service to its state. The machine names an action, such as `Activate` or `Revert`;
//! [`Promise::perform`] carries it out, and answers with an event. A *method* is a policy that another one calls, in an agent of its own.

mod first_start;
mod inspect;
mod neighbours;
mod revert;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use super::{digest_of_causes, other_rules, report};
use crate::services::machine::{self, Action, Event, Load, State, Turn, Write};
use crate::services::{
    self, AcceptedChecks, Activated, Failure, Files, Neighbours, Observed, Spec, Step, Watch, cluster,
};
use crate::{Level, Outcome, Run};

/// How far the promise of a service has come.
pub enum Settled {
    /// `None`: the promise is skipped.
    Done(Option<Outcome>),
    /// The service has failed with its new files. They are not reverted until the other services have loaded theirs.
    Postponed(Failure),
}

/// Gives a service one turn. `spec` is merged from the rules that apply now, and `watched` from all rules that may apply in this run. A
/// rejection is recorded with `watched`, because the next run compares it with that spec (see [`Watch::hold_rejected`]).
pub fn settle(run: &mut Run<'_>, spec: &Spec, watched: &Spec, watch: &mut Watch, mut turn: Turn) -> Settled {
    if run.effects.state.services.is_exhausted {
        let cause = "other rules keep changing its state or its files";
        return Settled::Done(Some(report::error(run, &spec.name, cause)));
    }

    let is_touched = watch.journal.is_touched();
    // A service with work is locked against other agents. In a method, its changes may be the caller's to accept or revert.
    if !run.effects.dry && watch.is_pending() {
        if let Err(error) = watch.lock() {
            return Settled::Done(Some(report::state_error(run, &spec.name, watch, &error)));
        }
        if watch.belongs_to_caller() && watch.has_changes() {
            let status = || services::manager_of(spec, run.query.paths).status();
            let has_work = is_touched || status().is_ok_and(|status| !services::plan(spec, status, None).is_empty());
            turn = Turn::ForCaller { has_work };
        }
    }

    let settled = drive(run, spec, watched, watch, Event::Turn { turn, is_touched });
    // A path that stays marked as touched gives the service another turn, so the marks are cleared once a turn has dealt with them.
    match (&settled, turn) {
        (Settled::Postponed(_), _) | (_, Turn::Revive) => {}
        // The caller has yet to judge these paths, and gets them at the end of the method.
        (_, Turn::ForCaller { .. }) => {
            watch.observed = None;
            watch.journal.set_touched_aside();
        }
        _ => {
            watch.journal.take_touched();
        }
    }
    settled
}

/// Feeds an event to the state machine of the service, and carries out the actions that follow.
pub(super) fn drive(run: &mut Run<'_>, spec: &Spec, watched: &Spec, watch: &mut Watch, event: Event) -> Settled {
    let state = std::mem::take(&mut watch.state);
    let mut promise = Promise {
        run,
        spec,
        watched,
        watch,
        changed: BTreeSet::new(),
        to_load: BTreeSet::new(),
        repairs: BTreeSet::new(),
        neighbours: Neighbours::default(),
        activated: None,
        progress: Progress::Loading,
        outcome: None,
        error: None,
    };
    let state = machine::drive(state, event, |action| {
        let answer = promise.perform(action);
        promise.attempt(answer).flatten()
    });

    let Promise { outcome, error, .. } = promise;
    // A claim keeps a cluster package from reacting while its service is down. Only a postponed service still needs it.
    if !matches!(state, State::Postponed(..)) {
        run.effects.state.services.claims.remove(spec.key());
    }
    if !run.effects.dry {
        watch.state = state;
    }

    match (&watch.state, error) {
        // A postponed service reports no error of its state yet: the journal still shows that a reload is owed, and the files may yet
        // have to be reverted.
        (State::Postponed(_, failure), _) => Settled::Postponed(failure.clone()),
        (_, Some(error)) => Settled::Done(Some(report::state_error(run, &spec.name, watch, &error))),
        (_, None) => Settled::Done(outcome),
    }
}

/// Which files are in place during a turn: the new ones, or the previous ones and why.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Loading,
    /// The previous files are in place, because a change stays rejected.
    Reverted,
    /// The previous files are in place, because a change has failed in this turn.
    Rejected,
}

/// What the actions of one turn work with, and what they leave for each other.
struct Promise<'p, 'r> {
    run: &'p mut Run<'r>,
    spec: &'p Spec,
    watched: &'p Spec,
    watch: &'p mut Watch,
    /// The paths that differ from their accepted versions; after [`Action::Assess`] only those that can be reverted.
    changed: BTreeSet<PathBuf>,
    /// The paths of which the service may have loaded another version.
    to_load: BTreeSet<PathBuf>,
    /// The changed paths that only repair drift, and that the revert leaves in place.
    repairs: BTreeSet<PathBuf>,
    /// The units that the rejected files have stopped.
    neighbours: Neighbours,
    /// The spec of the last activation.
    activated: Option<Spec>,
    progress: Progress,
    outcome: Option<Outcome>,
    /// The first failure to read or write the state.
    error: Option<io::Error>,
}

impl Promise<'_, '_> {
    /// Returns the value of a result. An error is stored instead, if it is the first, and is reported at the end of the turn.
    fn attempt<T>(&mut self, result: io::Result<T>) -> Option<T> {
        result.map_err(|error| self.error.get_or_insert(error)).ok()
    }

    /// Carries out an action, and returns the event that answers it, if it has an answer.
    fn perform(&mut self, action: Action) -> io::Result<Option<Event>> {
        match action {
            Action::Inspect => return Ok(Some(Event::Inspected(self.inspect()?))),
            Action::Activate(load, files) => return Ok(Some(Event::Activated(self.activate(load, files)))),
            Action::Report(what) => self.outcome = report::say(self.run, self.spec, self.watch, what).or(self.outcome),
            // A dry run skips all the actions below.
            _ if self.run.effects.dry => {}
            Action::Assess => return Ok(Some(Event::Assessed(self.assess()))),
            Action::Revert => return Ok(Some(Event::Reverted(self.revert(Level::Error)?))),
            Action::PutBack => return Ok(Some(Event::Reverted(self.revert(Level::Inform)?))),
            Action::Consult(permit) => {
                let paths = self.run.query.paths;
                let revision = self.run.effects.state.trial.revision();
                let verdict = cluster::consult(paths, self.spec.key(), &permit, &self.changed, revision, self.watch);
                if matches!(verdict, cluster::Verdict::Untried(_)) {
                    cluster::mark(self.watch, &permit);
                }
                return Ok(Some(Event::Consulted(verdict)));
            }
            Action::Reject(failure) => self.reject(failure),
            Action::RejectRepairs => self.reject_repairs(),
            Action::RestoreNeighbours => self.restore_neighbours(),
            Action::NoteIntents => self.note_intents(),
            Action::StopIfNew => self.stop_if_new(),
            Action::Observe => {
                let at = services::monotonic_now();
                self.watch.observed = self.activated.take().map(|spec| Observed { spec, at, holds: true });
            }
            Action::SetEarlyLoad(load) => self.watch.journal.set_early_load(load),
            // After one write has failed, the later ones are left out, so that the journal stays for the next run.
            Action::Write(_) if self.error.is_some() => {}
            Action::Write(write) => self.write(write)?,
        }
        Ok(None)
    }

    fn write(&mut self, write: Write) -> io::Result<()> {
        match write {
            Write::Owe(load) | Write::Reset(load) => self.watch.update(|record| {
                record.owed = load.change;
                record.is_reload_enough = load.change.is_some() && self.spec.restart && !load.restart;
                if matches!(write, Write::Reset(_)) {
                    record.rejection = None;
                    record.was_off = false;
                }
            }),
            Write::ClearJournal => {
                cluster::unmark(self.watch);
                self.watch.journal.clear()
            }
            Write::Checks(passed) => {
                if let Some(Observed { spec, .. }) = &self.watch.observed
                    && let Err(error) = AcceptedChecks::record(self.watch.journal.dir(), spec, passed)
                {
                    let text = format_args!("Service {}: cannot record its checks: {error}", spec.name);
                    self.run.effects.report.error(text);
                }
                Ok(())
            }
            Write::Baseline => {
                let rules = digest_of_causes(self.run, self.watched, &other_rules(self.run, self.watch));
                self.watch.note_baseline(self.watched, &rules)
            }
            Write::Doubtful(is_doubtful) => self
                .watch
                .update_rejection(|rejection| rejection.is_doubtful = is_doubtful),
            Write::RetryOnce => self.watch.retry_once(),
        }
    }

    /// Validates the files, and starts, stops or reloads the service. `files` says which version of them is on the disk.
    fn activate(&mut self, Load { change, restart }: Load, files: Files) -> Activated {
        let mut spec = Spec {
            restart,
            changed: self.to_load.clone(),
            ..self.spec.clone()
        };
        // The previous files are judged by the checks that they once passed, not by those of the present rule. If none are recorded, the
        // service only has to run.
        if files == Files::Previous {
            spec = AcceptedChecks::read(self.watch.journal.dir())
                .unwrap_or_default()
                .apply_to(&spec);
            self.keep_off(&mut spec);
        }

        // The files of a service that is to be stopped may have been removed on purpose, so they are not validated.
        if !spec.running && spec.has_removals() {
            spec.validate.clear();
        }
        self.watch.observed = None;
        if files == Files::New {
            let noted = self.note_first_start();
            self.attempt(noted);
            self.survey_neighbours(change);
        }

        // New files are not loaded while a part of their download is missing, or a command that they need has not succeeded.
        if files == Files::New
            && spec.running
            && let Some(failure) = self.unfinished_release()
        {
            return Activated {
                failure: Some(failure),
                ..Activated::default()
            };
        }

        // The run may have stopped the service already, before it removed its files. That is reported with the steps below.
        let early_stop = self
            .run
            .effects
            .state
            .services
            .early_stops
            .remove(spec.key())
            .unwrap_or_default();

        // A service may rewrite its own files when it loads them. A look at them before and after the steps shows that.
        let scope = self.watch.journal.scope();
        let files_before = if files == Files::New {
            self.run.before_load(&spec, &scope)
        } else {
            self.run.before_step(|path| scope.contains(path))
        };
        let mut result = self.run.effects.activate(&spec, self.run.query.paths, change, files);
        self.run.follow_rewrites(&files_before);
        if files != Files::Previous && result.steps.iter().any(|step| step.loads()) {
            self.run.note_service_rewrites(&files_before, &spec, &scope);
        }
        if spec.drains() && result.failure.is_none() && result.steps.contains(&Step::Start) {
            let owed = self.run.effects.owe_undrain_after_start(&spec, self.run.query.paths);
            self.attempt(owed);
        }

        result.steps.splice(0..0, early_stop.steps);
        result.failure = result.failure.or(early_stop.failure);
        report::steps(self.run, &spec.name, &result.steps);
        self.activated = Some(spec);
        result
    }
}
