//! Decides what becomes of the changed files of a service. [`step`] is a pure function from a state and an event to actions. The
//! run, the dry run and the withdrawal of a revision each carry these actions out in their own way.
//!
//! ```text
//! Idle -> Inspecting -> Loading -> Idle        the change is accepted
//!             |            |-----> Loaded      it is accepted together with the services that share its files
//!             |            |-----> Postponed   it is tried again after the other services
//!             |            |-----> Consulting  a standby follows the node that runs the package, or waits for it
//!             |        Assessing
//!             '------> Reverting -> Recovering -> Idle
//! ```
//!
//! A change is *rejected* if the service fails with it; the previous files are then restored. A reload is *owed* if a later run must
//! still carry it out. A *round* gives each due service of the phase one or more *turns*; see `round`.
//!
//! The state is lost when the agent is killed, so the actions keep one rule: **while the service may run with other files than
//! those on the disk, its journal is not empty or its record has an owed reload.**
//!
//! A *method* is a policy that another one, its *caller*, runs in an agent of its own. In a cluster, the *owner* is the node that runs a
//! package, and the others are *standbys*. `ConfigChange` is ordered, so `max` gives the change that covers both.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::failure::Failure;
use super::outcome::{Activated, Passed, Verdict};
use super::plan::{ConfigChange, Files};
use crate::changes::undo::EarlyLoad;

/// The place of a service among the others of its round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// No other service has work left, so a failure is final.
    Alone,
    /// It may need the new files of a service that follows.
    Early,
    /// It is postponed, and no other service has made progress since.
    GiveUp,
    /// Its change was rejected before other services settled theirs, so it may have failed because of them.
    Revive,
    /// In a method whose caller owns the changes. Later rules may need the service with the method's files, but the caller may
    /// have more to change. So the files are loaded, and neither accepted nor reverted.
    ForCaller { has_work: bool },
}

/// What a service has to load, and how.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    pub change: Option<ConfigChange>,
    /// `onchange=restart` applies. Every try and the way back take the same step.
    pub restart: bool,
}

/// What the journal and the record say at the beginning of a turn.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Facts {
    /// The paths that differ from their accepted versions.
    pub paths: BTreeSet<PathBuf>,
    /// What these paths require of the service.
    pub change: Option<ConfigChange>,
    /// The owed reload in the record.
    pub owed: Option<ConfigChange>,
    /// What an interrupted run has left in the journal. The service may have loaded any version of those files.
    pub interrupted: Option<ConfigChange>,
    /// See [`Load::restart`].
    pub restart: bool,
    pub rejected: Option<Rejected>,
    pub early_load: Option<EarlyLoad>,
    /// Another service watches one of the paths, and may revert it.
    pub is_shared: bool,
    /// The service whose revert of a shared file takes these paths along.
    pub aborted_by: Option<String>,
    /// `optional=true`
    pub is_optional: bool,
    /// The administrator has sent the changes to this host, by a push or a revision.
    pub is_assigned: bool,
}

/// An earlier change that was reverted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// This run wants the same change.
    pub is_repeated: bool,
    /// The service has failed with its previous files too.
    pub is_doubtful: bool,
}

/// What a revert would achieve. The files that decide logins are never reverted, and repairs of drift only as a last resort.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Assessment {
    pub can_revert: bool,
    /// What the files that stay require of the service.
    pub staying: Option<ConfigChange>,
    /// systemd may have read the new files, or something else has started or reloaded the service during this run.
    pub is_exposed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reverted {
    /// No path has failed.
    pub is_complete: bool,
    /// At least one path was restored.
    pub has_restored: bool,
    /// False if all rejected paths were directories that had to stay.
    pub has_rejection: bool,
    /// Files that the run has only repaired were left in place.
    pub has_repairs: bool,
}

/// The way back to the previous files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    load: Load,
    /// What stays owed if there turns out to be nothing to revert.
    unresolved: Option<ConfigChange>,
    /// The service has failed with its previous files before.
    was_failing: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub enum State {
    #[default]
    Idle,
    /// The facts are being collected. If the last turn was postponed, this keeps its changed paths and its failure.
    Inspecting(Turn, Option<(BTreeSet<PathBuf>, Failure)>),
    Loading(Turn, Facts),
    /// It has failed with these paths, which are still in place.
    Postponed(BTreeSet<PathBuf>, Failure),
    /// The service has loaded its files, but its journal stays until [`Event::Commit`]. `None` instead of the passed checks means that
    /// the service has failed for a reason other than its files.
    Loaded(Load, Option<Passed>),
    Consulting(Turn, Facts, Activated),
    Assessing(Facts, Failure),
    Reverting(Recovery),
    Recovering(Recovery, Reverted),
    Withdrawing(Load),
}

#[derive(Clone, Debug)]
pub enum Event {
    /// `is_touched`: a watched path has changed since its last turn.
    Turn {
        turn: Turn,
        is_touched: bool,
    },
    /// No service can revert a shared file any more.
    Commit,
    /// The journal of a revision has restored its files.
    Withdrawn(Load),
    Inspected(Facts),
    Activated(Activated),
    Consulted(Verdict),
    Assessed(Assessment),
    Reverted(Reverted),
}

/// An action that is answered by an event is the last of its step.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Answered by [`Event::Inspected`].
    Inspect,
    /// Answered by [`Event::Activated`].
    Activate(Load, Files),
    /// Asks the node that has this permit. Answered by [`Event::Consulted`].
    Consult(PathBuf),
    /// Answered by [`Event::Assessed`].
    Assess,
    /// Answered by [`Event::Reverted`].
    Revert,
    /// As [`Action::Revert`], for files that nobody has rejected.
    PutBack,
    /// Records the changes as rejected. An error is ignored: the files must be reverted on a full disk too.
    Reject(Failure),
    /// Adds the repairs that the revert has left in place to the rejection, so that the next revert takes them back.
    RejectRepairs,
    /// Starts the units again that the rejected files have stopped.
    RestoreNeighbours,
    /// Adds to the rejection what the rules intended, so that the next run holds these changes. An error is ignored.
    NoteIntents,
    /// Stops the service if it has not run before these files, or if the revert removes its unit file, and with it the stop command.
    StopIfNew,
    /// Has the service observed again after later actions of the run.
    Observe,
    SetEarlyLoad(Option<EarlyLoad>),
    Write(Write),
    Report(Report),
}

/// A durable change of the service's state. After one has failed, the later ones of the turn are left out, so the journal stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Write {
    Owe(Load),
    ClearJournal,
    /// Records the checks that judge these files after a later revert.
    Checks(Passed),
    /// Removes the rejection, and sets the owed reload.
    Reset(Load),
    /// Makes the rejection hold until the rules or the watched files change.
    Baseline,
    Doubtful(bool),
    /// Lets the next run try the rejected change, unless it has had a second try.
    RetryOnce,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Report {
    Success {
        is_repaired: bool,
        warning: Option<String>,
    },
    Failure(Failure),
    /// The failure that an earlier run has recorded.
    Rejection,
    FailureWithPreviousFiles(Failure),
    OwedReload,
    /// On a standby: the node that runs the package has not tried the change yet.
    AwaitsOwner {
        why: String,
        /// The previous files are put back meanwhile.
        puts_back: bool,
    },
    LeftToCaller(Option<Failure>),
    /// The caller has answered an action that the machine did not ask for.
    UnexpectedEvent,
}

type Next = (State, Vec<Action>);

/// Feeds an event to the machine, and then the answers of `perform`, until there is none.
pub fn drive(mut state: State, event: Event, mut perform: impl FnMut(Action) -> Option<Event>) -> State {
    let mut next = Some(event);
    while let Some(event) = next.take() {
        let actions;
        (state, actions) = step(state, event);
        for action in actions {
            next = perform(action);
        }
    }
    state
}

pub fn step(state: State, event: Event) -> Next {
    match (state, event) {
        (state, Event::Turn { turn, is_touched }) => begin(state, turn, is_touched),
        (State::Inspecting(turn, postponed), Event::Inspected(facts)) => inspected(turn, postponed, facts),
        (State::Loading(Turn::ForCaller { .. }, facts), Event::Activated(result)) => loaded_for_caller(&facts, result),
        (State::Loading(turn, facts), Event::Activated(result)) => loaded(turn, facts, result),
        (State::Consulting(turn, facts, result), Event::Consulted(verdict)) => match verdict {
            Verdict::Accepted => loaded(turn, facts, result),
            Verdict::Rejected(sentence) => failed(facts, Failure::Owner(sentence)),
            Verdict::Untried(why) => await_owner(&facts, result, why),
        },
        (State::Loaded(_, passed), Event::Commit) => (State::Idle, accept(passed)),
        // It has no change that waits for other services.
        (state, Event::Commit) => (state, Vec::new()),
        (State::Assessing(facts, failure), Event::Assessed(assessment)) => assessed(&facts, failure, assessment),
        (State::Reverting(recovery), Event::Reverted(reverted)) => (
            State::Recovering(recovery, reverted),
            vec![owe(recovery.load), Action::Activate(recovery.load, Files::Previous)],
        ),
        (State::Recovering(recovery, reverted), Event::Activated(result)) => {
            recovered(recovery, reverted, result.failure)
        }
        // A withdrawn revision stays on the stack of revisions until this is done, so a killed run is repeated anyway. The reload is
        // therefore recorded as owed only if it fails.
        (_, Event::Withdrawn(load)) => (State::Withdrawing(load), vec![Action::Activate(load, Files::Previous)]),
        (State::Withdrawing(load), Event::Activated(result)) => {
            let actions = |failure| vec![Action::Report(Report::FailureWithPreviousFiles(failure)), owe(load)];
            (State::Idle, result.failure.map_or_default(actions))
        }
        // Nothing is written, so the journal stays for the next turn.
        (state, _) => (state, vec![Action::Report(Report::UnexpectedEvent)]),
    }
}

impl Facts {
    fn load(&self, change: Option<ConfigChange>) -> Load {
        Load {
            change,
            restart: self.restart,
        }
    }

    /// What the service has to load even if the paths are reverted.
    fn backlog(&self) -> Option<ConfigChange> {
        self.owed.max(self.interrupted)
    }

    fn whole_load(&self) -> Load {
        self.load(self.change.max(self.backlog()))
    }

    /// Whether a method has already had the service load its present files. A reload by the method does not count if the files need a
    /// restart.
    fn is_loaded(&self) -> bool {
        self.early_load.is_some_and(|load| load.restart || !self.restart)
    }

    fn activation(&self) -> Action {
        let files = match (self.change, self.rejected) {
            (Some(_), _) => Files::New,
            // The rejected files are no longer wanted, but the rule may still have the checks that came with them. `Previous` has the old
            // files judged by the checks that they once passed.
            (None, Some(_)) => Files::Previous,
            (None, None) => Files::Unchanged,
        };
        let load = if self.is_loaded() {
            self.load(None)
        } else {
            self.whole_load()
        };
        Action::Activate(load, files)
    }

    fn success(&self, result: Activated) -> Action {
        Action::Report(Report::Success {
            is_repaired: self.is_loaded() || !result.steps.is_empty(),
            warning: result.warning,
        })
    }
}

fn owe(load: Load) -> Action {
    Action::Write(Write::Owe(load))
}

fn accept(passed: Option<Passed>) -> Vec<Action> {
    let mut actions = vec![Action::Write(Write::ClearJournal)];
    if let Some(passed) = passed {
        actions.push(Action::Write(Write::Checks(passed)));
    }
    actions
}

/// Begins a turn. A service that is still waiting for a commit from its last turn first accepts that change, or owes its load again.
fn begin(state: State, turn: Turn, is_touched: bool) -> Next {
    let (mut actions, postponed) = match state {
        State::Loaded(..) if turn == Turn::Revive => return (state, Vec::new()),
        // Some of the files that it has loaded were reverted or changed since.
        State::Loaded(load, _) if is_touched => (vec![owe(load)], None),
        State::Loaded(_, passed) => (accept(passed), None),
        State::Postponed(paths, failure) => (Vec::new(), Some((paths, failure))),
        _ => (Vec::new(), None),
    };
    actions.push(Action::Inspect);
    (State::Inspecting(turn, postponed), actions)
}

/// Decides what a turn does: load the files, revert them, or nothing. `postponed` has the paths and the failure of the last try.
fn inspected(turn: Turn, postponed: Option<(BTreeSet<PathBuf>, Failure)>, facts: Facts) -> Next {
    let is_repeated = facts.rejected.is_some_and(|rejected| rejected.is_repeated);
    // Whether it has failed with its previous files too, after an earlier rejection. Version 0.3.0 records that only as an owed reload.
    let was_failing = facts
        .rejected
        .is_some_and(|rejected| rejected.is_doubtful || facts.owed.is_some());
    let reverting = State::Reverting(Recovery {
        load: facts.load(facts.backlog()),
        unresolved: None,
        was_failing,
    });
    let actions = match (turn, postponed) {
        // The other services have settled since, so the previous files may work now. The revert leads to their activation.
        (Turn::Revive, _) if was_failing => return (reverting, vec![Action::Revert]),
        (Turn::Revive, _) => return (State::Idle, Vec::new()),
        // Each attempt with a rejected change would interrupt the service.
        (Turn::ForCaller { has_work }, _) if is_repeated || !has_work => {
            return (State::Idle, vec![Action::Report(Report::LeftToCaller(None))]);
        }
        // The run wants the change that was rejected before. It is reported and reverted without another try.
        _ if is_repeated => {
            let mut actions = vec![Action::Report(Report::Rejection)];
            if facts.change.is_some() {
                actions.push(Action::NoteIntents);
            }
            actions.push(Action::Revert);
            return (reverting, actions);
        }
        // With the same paths as in its last try, that failure is final. If another service has reverted some of them, the rest gets
        // another try.
        (Turn::GiveUp, Some((paths, failure))) if paths == facts.paths => return failed(facts, failure),
        (Turn::ForCaller { .. }, _) => vec![owe(facts.whole_load()), facts.activation()],
        _ => match facts.aborted_by.clone() {
            Some(other) if facts.change.is_some() => return failed(facts, Failure::Aborted(other)),
            _ => vec![Action::SetEarlyLoad(None), facts.activation()],
        },
    };
    (State::Loading(turn, facts), actions)
}

/// In a method, after the activation. The journal stays in any case, because the caller accepts or reverts the changes.
fn loaded_for_caller(facts: &Facts, result: Activated) -> Next {
    let Some(failure) = result.failure else {
        let load = match facts.early_load {
            Some(load) if facts.is_loaded() => load,
            _ => EarlyLoad { restart: facts.restart },
        };
        return (
            State::Idle,
            vec![Action::SetEarlyLoad(Some(load)), facts.success(result)],
        );
    };

    let mut actions = vec![Action::SetEarlyLoad(None)];
    // The service has not got the files, so the reload that this turn has recorded as owed is taken back.
    if failure.precedes_load() {
        actions.push(owe(facts.load(facts.owed)));
    }
    actions.push(Action::Report(Report::LeftToCaller(Some(failure))));
    (State::Idle, actions)
}

/// On a standby whose change the owner has not tried yet. The previous files are put back, and the change is left to a later run, unless
/// one of three things holds. The administrator has sent the change, and may want it on the standby first. Another service watches the
/// files too. Or an interrupted run has left changes. The new files then stay, and so does the journal.
fn await_owner(facts: &Facts, result: Activated, why: String) -> Next {
    let puts_back = !facts.is_assigned && !facts.is_shared && facts.interrupted.is_none();
    let mut actions = vec![
        Action::Write(Write::Reset(Load::default())),
        facts.success(result),
        Action::Report(Report::AwaitsOwner { why, puts_back }),
    ];
    if !puts_back {
        return (State::Idle, actions);
    }
    actions.push(Action::PutBack);

    let recovery = Recovery {
        load: facts.whole_load(),
        unresolved: None,
        was_failing: false,
    };
    (State::Reverting(recovery), actions)
}

/// After the activation: accepts the change, postpones it, or begins its revert.
fn loaded(turn: Turn, facts: Facts, mut result: Activated) -> Next {
    // A standby cannot try the change, because the service does not run there. It asks the owner.
    if let Some(permit) = result.standby.take()
        && result.failure.is_none()
        && facts.change.is_some()
    {
        return (State::Consulting(turn, facts, result), vec![Action::Consult(permit)]);
    }

    let load = facts.whole_load();
    let may_wait = turn == Turn::Early && facts.change.is_some();
    let (passed, report) = match result.failure {
        // It may need the new files of a service that follows, so it is tried again later. Meanwhile a reload is owed, because it may
        // have loaded files that another service reverts.
        Some(failure) if failure.blames_files() && may_wait && !failure.precedes_load() => {
            return (State::Postponed(facts.paths, failure), vec![owe(load)]);
        }
        Some(failure) if failure.blames_files() => return failed(facts, failure),
        // The service is not installed yet, so its files wait in the journal until it is. That does not apply if the service is optional,
        // or if its unit file is among the changes; the next arm accepts those files.
        Some(failure @ Failure::NotInstalled) if !facts.is_optional && load.change != Some(ConfigChange::Unit) => {
            return (State::Idle, vec![Action::Report(Report::Failure(failure))]);
        }
        // The files are not to blame, so they are accepted in spite of the failure.
        Some(failure) => (None, Action::Report(Report::Failure(failure))),
        None => {
            let validate = facts.change.is_some();
            let health = result.is_healthy;
            (Some(Passed { validate, health }), facts.success(result))
        }
    };

    let mut actions = Vec::new();
    if passed.is_some() {
        actions.push(Action::Observe);
    }
    // The run may not reach the end of the round, so a change that no other service can revert is accepted at once.
    if !facts.is_shared {
        actions.extend(accept(passed));
    }
    actions.extend([Action::Write(Write::Reset(Load::default())), report]);

    let state = if facts.is_shared {
        State::Loaded(load, passed)
    } else {
        State::Idle
    };
    (state, actions)
}

fn failed(facts: Facts, failure: Failure) -> Next {
    let report = Action::Report(Report::Failure(failure.clone()));
    (State::Assessing(facts, failure), vec![report, Action::Assess])
}

/// After a failure: reverts the files if any can be reverted. Otherwise they stay, and a reload may be owed.
fn assessed(facts: &Facts, failure: Failure, assessment: Assessment) -> Next {
    let backlog = facts.backlog().max(assessment.staying);
    if !assessment.can_revert {
        let owed = if failure.leaves_reload() { backlog } else { None };
        let mut actions = Vec::from([Write::Reset(facts.load(owed)), Write::ClearJournal].map(Action::Write));
        if owed.is_some() {
            actions.push(Action::Report(Report::OwedReload));
        }
        return (State::Idle, actions);
    }

    // After a failed validation the service still runs with its previous files, unless something else has loaded the new ones.
    let is_untouched = failure.precedes_load() && !assessment.is_exposed;
    let recovery = Recovery {
        load: if is_untouched {
            facts.load(backlog)
        } else {
            facts.whole_load()
        },
        unresolved: if failure.leaves_reload() {
            facts.whole_load().change
        } else {
            None
        },
        was_failing: false,
    };

    let actions = vec![
        Action::Reject(failure),
        Action::NoteIntents,
        Action::StopIfNew,
        Action::Revert,
    ];
    (State::Reverting(recovery), actions)
}

/// After the service was activated with its previous files; `failure` is the result of that. Records what later runs must know.
fn recovered(recovery: Recovery, reverted: Reverted, failure: Option<Failure>) -> Next {
    // The service may have depended on an edit by hand that the run has repaired.
    if reverted.has_repairs && failure.as_ref().is_some_and(Failure::blames_files) {
        return (
            State::Reverting(recovery),
            vec![Action::RejectRepairs, Action::NoteIntents, Action::Revert],
        );
    }

    let Recovery {
        load,
        unresolved,
        was_failing,
    } = recovery;
    // A reload stays owed if the previous files could not be loaded, or if nothing was left to reject, so that the new files stay.
    let mut owed = None;
    if failure.as_ref().is_some_and(Failure::leaves_reload) {
        owed = load.change;
    }
    if !reverted.has_rejection {
        owed = owed.max(unresolved);
    }
    // If the service fails with its previous files too, the rejected change may not be the cause.
    let is_doubtful = (load.change.is_some() || was_failing) && failure.as_ref().is_some_and(Failure::blames_files);

    let mut actions = vec![Action::RestoreNeighbours];
    if let Some(failure) = failure {
        actions.push(Action::Report(Report::FailureWithPreviousFiles(failure)));
    }
    actions.push(owe(Load { change: owed, ..load }));
    if reverted.is_complete {
        actions.push(Action::Write(Write::ClearJournal));
        if reverted.has_restored {
            actions.push(Action::Write(Write::Baseline));
        }
    }
    actions.push(Action::Write(Write::Doubtful(is_doubtful)));
    // The service has failed with its previous files before, and now works with them. So the cause lay elsewhere, and the rejected change
    // deserves another try.
    if was_failing && !is_doubtful {
        actions.push(Action::Write(Write::RetryOnce));
    }
    if owed.is_some() {
        actions.push(Action::Report(Report::OwedReload));
    }
    (State::Idle, actions)
}
