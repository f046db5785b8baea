//! The life of one promise: its beginning, its lock, its outcome and its event.
//!
//! The *lock* of a promise records when it was last checked; within `IfElapsed` minutes of that, a run skips the promise. From its
//! beginning to its end a promise is *open* ([`OpenPromise`]), and collects the outcomes of its objects.

use std::fmt::Display;
use std::time::{Duration, Instant};

use bstr::{BString, ByteSlice};

use super::Schedule;
use super::dependents::classes_of;
use super::identity::{identity, lock_key};
use super::turn::{self, Turn};
use crate::action::{Action, Promises};
use crate::commands::owed;
use crate::method_call::is_return;
use crate::records::remnant::CommandLine;
use crate::reporting::event::{Event, ObjectCounts, PromiseEvent, program_of, seconds};
use crate::reporting::outcome::{Outcome, PromiseOutcome, Tally};
use crate::revisions::trial;
use crate::rules::promise::Job;
use crate::run::state::RunState;
use crate::run::{OpenPromise, Part, Run, statistics};
use dsau_policy::{Body, ClassExpr, Phase, Section};
use dsau_transfer::state::Durability;

/// See [`Promises::suspend`].
pub(super) struct Suspended {
    promise: OpenPromise,
    suspended_at: Instant,
    entry_class: ClassExpr,
}

/// The promises of one action, for [`crate::action::Work::All`].
pub(super) struct ActionPromises<'s> {
    pub schedule: &'s mut Schedule,
    pub action: &'static Action,
}

impl Promises for ActionPromises<'_> {
    fn due(&self, run: &Run<'_>) -> Vec<Job> {
        self.schedule.jobs(run, self.action)
    }

    fn rules(&self, run: &Run<'_>) -> Vec<usize> {
        self.schedule.ordered(run, self.action)
    }

    fn due_of(&self, run: &Run<'_>, rule: usize) -> Vec<Job> {
        let mut jobs = self.schedule.expansions(run, self.action, rule);
        jobs.retain(|job| !self.schedule.done.contains(&job.id));
        jobs
    }

    fn begin(&mut self, run: &mut Run<'_>, job: &Job) -> bool {
        self.schedule.begin(run, self.action, job)
    }

    fn begin_unlocked(&mut self, run: &mut Run<'_>, job: &Job) -> bool {
        self.schedule.begin_unlocked(run, self.action, job)
    }

    fn suspend(&mut self, run: &mut Run<'_>, job: &Job) {
        self.schedule.suspend(run, job);
    }

    fn resume(&mut self, run: &mut Run<'_>, job: &Job) {
        if let Some(Suspended {
            mut promise,
            suspended_at,
            entry_class,
        }) = self.schedule.suspended.remove(&job.id)
        {
            // The interruption does not count towards the duration of the promise.
            promise.since += suspended_at.elapsed();
            run.effects.begun.insert(job.id, promise);
            self.schedule.entry_class = entry_class;
        }
        enter(run, self.action, job);
    }

    fn end(&mut self, run: &mut Run<'_>, job: &Job) {
        self.schedule.end(run, job);
    }

    fn is_first_pass(&self) -> bool {
        self.schedule.pass == 1
    }
}

impl Schedule {
    /// See [`Promises::begin`].
    pub(super) fn begin(&mut self, run: &mut Run<'_>, action: &Action, job: &Job) -> bool {
        if !self.begin_unlocked(run, action, job) {
            return false;
        }
        if !run.query.options.uses_locks() || run.effects.dry || is_return(&job.rule) {
            return true;
        }

        let minutes = self.if_elapsed(run, job);
        let key = lock_key(run, action.operator, job);
        let now = run.query.now.timestamp().as_second();
        let is_asked = run.is_pushed() || run.query.options.migrate.is_some();
        let is_urgent = is_asked || run.effects.state.is_resumed || run.effects.state.trial.is_due();
        // A recent lock skips the promise, with three exceptions: the run is urgent, the promise copies files of a revision, or it is
        // a release step. The functions below give the reasons.
        if let Some(elapsed) = run.effects.state.elapsed(&key, now)
            && elapsed < minutes
            && !(is_urgent && self.is_due_when_pushed(run, action, job))
            && !copies_revision(run, job)
            && !owed::is_release_step(run, &job.rule)
        {
            let object = RunState::shown(action.operator, job);
            let text = format!("Nothing promised for [{object}] ({elapsed}/{minutes} minutes elapsed)");
            run.effects.report.verbose(text);
            self.end_locked(run, action, job);
            return false;
        }

        if let Some(begun) = run.effects.begun.get_mut(&job.id) {
            begun.key = Some(key);
        }
        true
    }

    /// Ends a promise that its lock keeps from running.
    fn end_locked(&mut self, run: &mut Run<'_>, action: &Action, job: &Job) {
        run.effects.left(job);
        if let Some(begun) = run.effects.begun.get_mut(&job.id) {
            begun.locked = true;
        }
        note_unchecked(run, action.name, job);
        self.end(run, job);
    }

    /// See [`Promises::begin_unlocked`].
    fn begin_unlocked(&mut self, run: &mut Run<'_>, action: &Action, job: &Job) -> bool {
        if !run.applies(job.id.0) || self.done.contains(&job.id) {
            return false;
        }

        let error = run.query.value_error(&job.rule);
        let turn = match turn::of(run, job, self.stage, self.providers_follow) {
            Turn::Whole if self.providers_follow && self.waiting.holds_up(job) => Turn::Wait,
            turn => turn,
        };
        if matches!(turn, Turn::Wait | Turn::Only(Part::KnownOwners)) {
            self.waiting.add(&run.query, job);
        }

        let part = match turn {
            Turn::Later | Turn::Wait => return false,
            Turn::Only(part) if error.is_none() => Some(part),
            // A rule with an error fails as a whole.
            Turn::Only(_) | Turn::Whole => None,
        };

        self.done.insert(job.id);
        enter(run, action, job);
        let begun = self.open_promise(action, job, part);
        run.effects.begun.insert(job.id, begun);

        if let Some(error) = error {
            run.effects.report.error(format_args!("{error}; the rule is skipped"));
            run.record(job, Outcome::Failed);
            self.end(run, job);
            return false;
        }
        true
    }

    /// The record of a promise that begins. It continues that of an earlier part, or that of a suspended promise.
    fn open_promise(&mut self, action: &Action, job: &Job, part: Option<Part>) -> OpenPromise {
        let mut begun = OpenPromise {
            part,
            is_reversible: action.is_reversible,
            operator: action.operator,
            ..OpenPromise::new(action.name)
        };
        if let Some((_, first_part)) = self.unfinished.remove(&job.id) {
            // An earlier stage has carried out a part of this promise. Of the counts of that part, only the repairs carry over, because
            // the objects that were kept or have failed are checked and counted again. If a file has failed, all files are copied again.
            begun.objects.repaired = first_part.objects.repaired;
            begun.earlier = first_part.earlier;
            if first_part.objects.failed == 0 {
                begun.copied_early = first_part.copied_early;
            }
        }

        match self.suspended.remove(&job.id) {
            Some(suspended) => OpenPromise {
                since: suspended.promise.since + suspended.suspended_at.elapsed(),
                left: false,
                ..suspended.promise
            },
            None => begun,
        }
    }

    /// See [`Promises::suspend`]. The changes and classes of the promise are recorded at once: later rules depend on them, and
    /// the run may be killed.
    fn suspend(&mut self, run: &mut Run<'_>, job: &Job) {
        run.effects.park(job);
        let Some(promise) = run.effects.begun.remove(&job.id) else {
            return;
        };

        self.note_classes(run, job, &promise);
        tell_trial(run, job, &promise, PromiseOutcome::Skipped);
        let suspended = Suspended {
            promise,
            suspended_at: Instant::now(),
            entry_class: self.entry_class.clone(),
        };
        self.suspended.insert(job.id, suspended);
    }

    /// Remembers the classes that a promise may define, for [`super::dependents`].
    fn note_classes(&mut self, run: &Run<'_>, job: &Job, begun: &OpenPromise) {
        let classes = classes_of(run, job);
        if begun.locked {
            self.locked_classes.extend(classes);
        } else if !classes.is_empty() {
            self.add_definer(run, job, lock_key(run, begun.operator, job), classes);
        }
    }

    /// See [`Promises::end`].
    pub(super) fn end(&mut self, run: &mut Run<'_>, job: &Job) {
        if run.effects.part_of(job).is_some() {
            run.effects.park(job);
        }

        let Some(mut begun) = run.effects.begun.remove(&job.id) else {
            return;
        };

        // After a part, the promise stays due for the rest.
        if begun.part.take().is_some() {
            self.done.remove(&job.id);
            self.unfinished.insert(job.id, (job.clone(), begun));
            return;
        }

        let took = begun.since.elapsed();
        // A failed promise normally keeps its lock, and the report of the host remembers the failure until the lock ends. In two cases the
        // lock is removed, so that the next run retries at once. A method has no report that could remember the failure. And in the first
        // run of a revision, the master may react to the failure with a withdrawal or a repair.
        let is_retried = run.query.options.method.is_some() || run.effects.state.trial.is_first_run();
        if let Some(key) = begun.key.take() {
            let now = run.query.now.timestamp().as_second();
            run.effects.state.record(key, now, durability_of(job, &begun));
        }
        if begun.objects.failed > 0 && !run.effects.dry {
            // A failed promise can only run again if the promises that define its classes run too. So their locks are removed or kept
            // together with the lock of the failed promise.
            let mut keys = self.locks_of_definers(&job.rule);
            keys.push(lock_key(run, begun.operator, job));
            if is_retried {
                for key in keys {
                    run.effects.state.unlock(key);
                }
            } else {
                run.effects.state.failed.extend(keys);
            }
        }

        self.note_classes(run, job, &begun);
        tell_trial(run, job, &begun, begun.outcome());
        record_outcome(run, job, begun, took);
    }

    /// Ends the promises of which only a first part was carried out, because the run was stopped or their class has ceased to hold. They
    /// get no lock, so the next run completes them.
    pub(super) fn end_unfinished(&mut self, run: &mut Run<'_>) {
        for (job, mut begun) in std::mem::take(&mut self.unfinished).into_values() {
            begun.left = true;
            begun.key = None;
            run.effects.report.forget_heard();
            run.effects.begun.insert(job.id, begun);
            self.end(run, &job);
        }
    }

    /// Skips a promise that did not begin.
    pub(super) fn pass_over(&mut self, run: &mut Run<'_>, action: &Action, job: &Job, why: impl Display) {
        if !self.done.insert(job.id) {
            return;
        }
        run.effects.report.forget_heard();
        let mut begun = OpenPromise::new(action.name);
        begun.left = true;
        self.locked_classes.extend(classes_of(run, job));
        note_unchecked(run, action.name, job);
        begun.why = run.effects.report.listens().then(|| why.to_string());
        record_outcome(run, job, begun, Duration::ZERO);
    }

    /// Whether a run that cfrun(8) started ignores the lock of a promise. An interval that is set for a command, an alert or a
    /// method still applies, so that a daily command remains daily.
    fn is_due_when_pushed(&self, run: &Run<'_>, action: &Action, job: &Job) -> bool {
        let has_interval = || run.query.value(job, "ifelapsed").is_some() || self.entry_minutes.if_elapsed.is_some();
        !(acts_each_time(action.section) && has_interval())
    }

    /// The minutes that a lock holds, from the rule, the entry of the action sequence, `control:`, or 1.
    fn if_elapsed(&self, run: &Run<'_>, job: &Job) -> i64 {
        let minutes = |text: BString| text.to_str().ok().and_then(|text| text.trim().parse().ok());
        let query = &run.query;
        query
            .value(job, "ifelapsed")
            .or_else(|| query.edit_setting(&job.rule, "IfElapsed"))
            .and_then(minutes)
            .or(self.entry_minutes.if_elapsed)
            .or_else(|| query.get("IfElapsed").and_then(minutes))
            .unwrap_or(1)
    }
}

/// Whether the rules of a section act whenever they run, and not only when they find a difference.
fn acts_each_time(section: Section) -> bool {
    matches!(section, Section::ShellCommands | Section::Alerts | Section::Methods)
}

/// Whether a block of `editfiles:` runs a script.
fn has_script(job: &Job) -> bool {
    matches!(&job.rule.body, Body::Edit(edits) if edits.iter().any(|edit| edit.name.starts_with("RunScript")))
}

/// Whether the lock and the result of a promise must be synced to the disk.
///
/// If a power cut loses the lock, the next run checks the promise too early. A promise that has acted, such as a daily command, could then
/// act twice, so its lock is synced. No sync is needed for a promise that has only looked, or that its lock has skipped. Nor is one needed
/// for a copy or a service: they act only on a difference, and that difference is gone.
fn durability_of(job: &Job, begun: &OpenPromise) -> Durability {
    let has_acted =
        acts_each_time(job.rule.section) || has_script(job) || begun.objects.repaired + begun.objects.failed > 0;
    if has_acted && !begun.locked && !matches!(job.rule.section, Section::Copy | Section::Services | Section::Releases)
    {
        Durability::Synced
    } else {
        Durability::Unsynced
    }
}

/// Attributes the changes and messages that follow to this promise.
fn enter(run: &mut Run<'_>, action: &Action, job: &Job) {
    run.enter(job);
    let effects = &mut run.effects;
    let key = || RunState::key(run.query.phase, action.name, job);
    effects.state.undo().set_cause(key);
    effects.state.trial.begin_promise(key, is_routine(job));
    if !action.is_reversible || has_script(job) {
        effects.state.trial.begin_irreversible();
    }
    effects.report.forget_heard();
    effects.report.take_errors();
    effects.report.doing(&RunState::shown(action.operator, job));
}

/// Whether the promise copies from a server under staging. No lock skips such a copy, because the policy and the files must come from the
/// same revision.
fn copies_revision(run: &Run<'_>, job: &Job) -> bool {
    job.rule.section == Section::Copy
        && job.rule.attrs.get("server").is_some()
        && trial::has_revision(&run.query.paths.state())
}

/// Notes that a promise was skipped or has failed. The services must not conclude from this run that the promise has nothing to change.
fn note_unchecked(run: &mut Run<'_>, action: &str, job: &Job) {
    let services = &mut run.effects.state.services;
    if !services.by_key.is_empty() {
        services.unchecked_rules.insert(job.id.0);
        services.unchecked.insert(RunState::key(run.query.phase, action, job));
    }
}

/// Whether the action of a promise makes changes on any ordinary day.
fn is_routine(job: &Job) -> bool {
    use Section::{Alerts, Disable, Methods, Processes, ShellCommands, Tidy};
    matches!(
        job.rule.section,
        Alerts | Disable | Methods | Processes | ShellCommands | Tidy
    )
}

/// Passes the result of a promise to the trial of the revision, which needs it for a confirmation or a withdrawal.
fn tell_trial(run: &mut Run<'_>, job: &Job, begun: &OpenPromise, outcome: PromiseOutcome) {
    let trial = &run.effects.state.trial;
    if !trial.is_open() && trial.promised.is_none() && begun.objects.failed == 0 {
        return;
    }

    let is_command = job.rule.section == Section::ShellCommands;
    let object = job.object.to_str_lossy();
    let pos = &job.rule.pos;
    // Errors are stored without their position, because the lines of a policy move between revisions.
    let place = format!("{}:{}", pos.file, pos.line);
    let errors = run.effects.report.take_errors().into_iter();
    let end = trial::PromiseEnd {
        key: &RunState::key(run.query.phase, begun.action, job),
        action: begun.action,
        name: if is_command { program_of(&object) } else { &object },
        command_line: is_command.then(|| CommandLine(run.effects.report.redaction.text(object.to_string()))),
        object: job.object.as_bstr(),
        outcome,
        errors: errors.map(|text| text.replace(&place, "")).collect(),
        method_dir: (job.rule.section == Section::Methods).then(|| run.query.machine.modules()),
        is_reversible: begun.is_reversible,
        // A command that has failed has run, too.
        has_acted: begun.objects.repaired > 0 || (is_command && begun.objects.failed > 0),
        needs_policy: owed::needs_policy(&job.rule),
        has_changed: begun.objects.repaired > 0 && run.query.phase == Phase::Main,
        is_routine: is_routine(job),
        durability: durability_of(job, begun),
        triggers: owed::triggers_of(run, &job.rule),
        defined: if begun.objects.repaired > 0 {
            run.query.class_list(job, "define")
        } else {
            Vec::new()
        },
    };
    run.effects.state.trial.end_promise(&end);
}

/// Counts a promise and sends its event.
fn record_outcome(run: &mut Run<'_>, job: &Job, begun: OpenPromise, took: Duration) {
    let outcome = begun.outcome();
    if outcome == PromiseOutcome::Failed {
        note_unchecked(run, begun.action, job);
    }
    statistics::note_promise(run, job, begun.action, outcome, took);

    let effects = &mut run.effects;
    match outcome {
        PromiseOutcome::Failed => effects.counts.failed += 1,
        PromiseOutcome::Repaired => effects.counts.repaired += 1,
        PromiseOutcome::Skipped => effects.counts.skipped += 1,
        PromiseOutcome::Kept => effects.counts.kept += 1,
    }
    effects.report.summarize_downloads();

    let Some(heard) = effects.report.heard() else { return };
    let mut log = begun.earlier.map_or_default(|earlier| *earlier);
    log.join(heard);
    let Tally { kept, repaired, failed } = begun.objects;
    let mut event = PromiseEvent {
        outcome,
        is_passed_over: begun.why.is_some(),
        why: begun.why,
        locked: begun.locked && outcome == PromiseOutcome::Skipped,
        objects: (kept + repaired + failed > 1).then_some(ObjectCounts { kept, repaired, failed }),
        seconds: seconds(took),
        ..identity(run, begun.action, job)
    };
    log.fill(&mut event);
    run.effects.report.event(|| Event::Promise(Box::new(event)));
}
