//! Keeps the record of triggered commands ([`crate::records::triggers`]) during a run.
//!
//! A command is *triggered* if its rule holds only because of a class that a changed file has defined in this run. The next run lacks that
//! class, so the command is *owed* from then until it succeeds.

use std::collections::HashSet;

use bstr::{BStr, BString, ByteSlice};

use crate::quiet_command::Failed;
use crate::records::triggers::{self, CommandId, Owed, OwedCommands};
use crate::reporting::event::program_of;
use crate::reporting::outcome::Outcome;
use crate::rules::promise::Job;
use crate::run::{Query, Run};
use dsau_base::sys::clock;
use dsau_policy::{Phase, Rule, Section};
use dsau_transfer::state::key_of;

fn policy_name(query: &Query<'_>) -> String {
    match (&query.options.file, query.phase) {
        (Some(file), _) => key_of(file),
        (None, Phase::Update) => "update.conf".into(),
        (None, Phase::Method) => "method".into(),
        (None, _) => "cfagent.conf".into(),
    }
}

fn id_of(query: &Query<'_>, job: &Job) -> CommandId {
    CommandId {
        policy: policy_name(query),
        written: key_of(&job.rule.promiser),
        expansion: job.id.1,
    }
}

fn update(run: &mut Run<'_>, change: impl FnOnce(&mut OwedCommands)) {
    let Some(store) = run.effects.state.writable_store() else {
        return;
    };
    if let Err(error) = triggers::update(store.dir(), change) {
        run.effects
            .report
            .error(format_args!("Cannot record unfinished commands: {error}"));
    }
}

fn owed(run: &Run<'_>, job: &Job, failed: Option<Failed>) -> Owed {
    Owed {
        command: job.object.to_string(),
        at: run.query.now.timestamp().as_second(),
        failed,
        is_repeated: false,
    }
}

/// Whether a rule holds only because of changes of this run.
pub fn is_triggered(run: &Run<'_>, rule: &Rule) -> bool {
    let classes = &run.effects.state.triggers.classes;
    // Evaluate the condition as if the changes had defined no classes. The caller knows that it holds with them.
    !classes.is_empty() && !rule.class.eval(&|name| run.query.has(name) && !classes.contains(name))
}

/// Whether `classes` trigger a rule. They are treated as if changes had defined them. The rule must use one of them, must hold with them,
/// and must not hold without them and the other classes of changes.
pub fn is_triggered_by(run: &Run<'_>, rule: &Rule, classes: &HashSet<BString>) -> bool {
    let known_triggers = &run.effects.state.triggers.classes;
    let with_changes = |name: &BStr| run.query.has(name) || classes.contains(name);
    let without_changes =
        |name: &BStr| run.query.has(name) && !classes.contains(name) && !known_triggers.contains(name);

    let uses_classes = rule.class.names().iter().any(|name| classes.contains(*name));
    uses_classes && rule.class.eval(&with_changes) && !rule.class.eval(&without_changes)
}

/// Whether a rule would hold if all `_changed` classes of golden files, and all classes that rules define, were defined.
pub fn could_be_triggered(run: &Run<'_>, rule: &Rule) -> bool {
    let is_trigger = |name: &BStr| name.ends_with(b"_changed") || run.query.is_class_of_rule(&name.into());
    rule.class.eval(&|name| run.query.has(name) || is_trigger(name))
}

/// Whether the `_changed` class of a directory has triggered a command. No lock may skip such a command: a new release of an
/// application would start without it.
pub fn is_release_step(run: &Run<'_>, rule: &Rule) -> bool {
    rule.section == Section::ShellCommands && is_triggered_by(run, rule, &run.effects.state.triggers.of_directories)
}

/// The classes by which changes of this run have triggered a rule.
pub fn triggers_of(run: &Run<'_>, rule: &Rule) -> Vec<BString> {
    if !is_triggered(run, rule) {
        return Vec::new();
    }
    rule.class
        .names()
        .into_iter()
        .filter(|name| run.effects.state.triggers.classes.contains(*name))
        .map(BString::from)
        .collect()
}

/// Whether a change of this run may have defined one of `classes`. If not, the classes are defined only because a withdrawal has restored
/// files before the rules ran.
pub fn may_be_triggered_anew(run: &Run<'_>, classes: &[BString]) -> bool {
    let state = &run.effects.state;
    let may_be_defined = |class: &BString| state.triggers.of_files.contains(class) || run.query.is_class_of_rule(class);
    state.trial.has_changed_files(&state.undo()) && classes.iter().any(may_be_defined)
}

/// Whether a command can only be run from its policy, because it has a test (`unless=`) or secrets. Other commands are saved with the
/// revision, so that a withdrawal can repeat them.
pub fn needs_policy(rule: &Rule) -> bool {
    rule.attrs.get("unless").is_some() || rule.origin.as_ref().is_some_and(|origin| !origin.secrets.is_empty())
}

/// Whether a command is owed until it succeeds. One with `elsedefine=` and without `unless=` is a test, whose failure the policy handles.
fn is_owed(run: &Run<'_>, job: &Job) -> bool {
    let attrs = &job.rule.attrs;
    is_triggered(run, &job.rule) && (attrs.get("elsedefine").is_none() || attrs.get("unless").is_some())
}

/// To be called after an action has changed files. Notes the classes that the action has defined as triggers of commands. `before` are the
/// classes that held before the action.
pub fn note_classes(run: &mut Run<'_>, before: &[BString]) {
    // The classes of `elsedefine=` and `failover=` mean that nothing has changed, so they are no triggers.
    let without_change: Vec<BString> = run
        .query
        .all_rules()
        .iter()
        .flat_map(|rule| rule.attrs.all("elsedefine").chain(rule.attrs.all("failover")))
        .map(|attr| run.query.expand(attr.value.as_bstr()))
        .flat_map(|list| dsau_policy::class_list(&list))
        .collect();

    let mut classes = run.query.classes();
    // A set is needed for speed: each file of a large tree has a class.
    let before: HashSet<&BString> = before.iter().collect();
    classes.retain(|class| !before.contains(class) && !without_change.contains(class));
    if run.query.phase == Phase::Main {
        run.effects.state.trial.note_classes(classes.iter());
    }
    run.effects.state.triggers.classes.extend(classes);
}

/// Records the triggered ones among the commands that are due, in case the agent is terminated before they start.
pub fn announce(run: &mut Run<'_>, due: &[Job]) {
    let mut new: Vec<_> = due
        .iter()
        .filter(|job| is_owed(run, job))
        .map(|job| (id_of(&run.query, job), owed(run, job, None)))
        .collect();
    let known = triggers::read(&run.query.paths.state()).unwrap_or_default();
    new.retain(|(id, _)| !known.contains_key(id));
    if !new.is_empty() {
        run.effects
            .state
            .triggers
            .announced
            .extend(new.iter().map(|(id, _)| id.clone()));
        update(run, |all| all.extend(new));
    }
}

/// Whether a triggered command has failed or was cut off, in this run or an earlier one.
pub fn is_unfinished(run: &Run<'_>, job: &Job) -> bool {
    let id = id_of(&run.query, job);
    triggers::read(&run.query.paths.state()).is_ok_and(|known| known.contains_key(&id))
        && !run.effects.state.triggers.announced.contains(&id)
}

/// Whether this run has carried out a command.
pub fn has_started(run: &Run<'_>, job: &Job) -> bool {
    run.effects.state.triggers.started.contains(&id_of(&run.query, job))
}

/// Records the end of a command: a failure stays or becomes owed, and a success clears the record.
pub fn conclude(run: &mut Run<'_>, job: &Job, failed: Option<Failed>) {
    let id = id_of(&run.query, job);
    let was_owed = triggers::read(&run.query.paths.state()).is_ok_and(|known| known.contains_key(&id));
    let triggers = &mut run.effects.state.triggers;
    triggers.announced.remove(&id);
    triggers.started.insert(id.clone());
    triggers.last_end = clock::now();
    if failed.is_some() && (was_owed || is_owed(run, job)) {
        let entry = owed(run, job, failed);
        update(run, |all| {
            let is_repeated = all.get(&id).is_some_and(|earlier| earlier.is_repeated);
            all.insert(id, Owed { is_repeated, ..entry });
        });
    } else if was_owed {
        update(run, |all| {
            all.remove(&id);
        });
    }
}

/// Records that a command has failed with the files that a service has restored, so that each run repeats it.
pub fn keep_repeating(run: &mut Run<'_>, job: &Job, failed: Failed) {
    let id = id_of(&run.query, job);
    let entry = Owed {
        is_repeated: true,
        ..owed(run, job, Some(failed))
    };
    run.effects.state.triggers.started.insert(id.clone());
    update(run, |all| {
        all.insert(id, entry);
    });
}

/// The commands that [`keep_repeating`] has recorded.
pub struct Repetitions(OwedCommands);

impl Repetitions {
    /// `None` if there are none.
    pub fn read(run: &Run<'_>) -> Option<Repetitions> {
        let mut all = triggers::read(&run.query.paths.state()).ok()?;
        all.retain(|_, owed| owed.is_repeated);
        (!all.is_empty()).then_some(Repetitions(all))
    }

    /// Whether a job is one of them, and this run has not carried it out yet.
    pub fn is_due(&self, run: &Run<'_>, job: &Job) -> bool {
        self.0.contains_key(&id_of(&run.query, job)) && !has_started(run, job)
    }
}

/// At the end of a phase: reports what earlier runs have left. A command that is no longer in the policy is forgotten.
pub fn report(run: &mut Run<'_>) {
    let triggers = std::mem::take(&mut run.effects.state.triggers);
    let known = match triggers::read(&run.query.paths.state()) {
        Ok(known) => known,
        Err(_) if run.effects.state.store().is_none() => return,
        Err(error) => {
            run.effects
                .report
                .error(format_args!("Cannot read the list of unfinished commands: {error}"));
            // An update without a change sets a damaged file aside.
            return update(run, |_| ());
        }
    };

    let policy = policy_name(&run.query);
    let rules = run.query.rules(Section::ShellCommands);
    let mut obsolete = Vec::new();
    for (id, owed) in known.into_iter().filter(|(id, _)| id.policy == policy) {
        // A command that is announced but has never started was not due any more when its turn came, so it is not owed.
        let was_not_needed = triggers.announced.contains(&id);
        let is_in_policy = rules.iter().any(|rule| key_of(&rule.promiser) == id.written);
        if was_not_needed || (!is_in_policy && !run.query.described_roles.has_refusal()) {
            obsolete.push(id);
        } else if !triggers.started.contains(&id) {
            report_one(run, &owed);
        }
    }

    if !obsolete.is_empty() {
        update(run, |all| all.retain(|id, _| !obsolete.contains(id)));
    }
}

fn report_one(run: &mut Run<'_>, owed: &Owed) {
    let at = jiff::Timestamp::from_second(owed.at).unwrap_or_default();
    let at = at
        .to_zoned_datetime(run.query.now.time_zone().clone())
        .strftime("%Y-%m-%d %H:%M");
    let program = program_of(&owed.command);
    let effects = &mut run.effects;
    let what = match &owed.failed {
        Some(failed) => {
            effects.failed(
                program,
                format_args!("failed after a change ({})", failed.exit),
                &failed.output,
            );
            format!("failed {failed}")
        }
        None => "did not finish".into(),
    };
    effects.report.error(format_args!(
        "Command {} is still pending: a change triggered it at {at}, but it {what}. Run it by hand, then run 'cfagent --dismiss'",
        owed.command
    ));
    effects.owes(program, "triggered by a change, but has not yet succeeded");
    effects.count(Outcome::Failed);
}
