//! Rules that did not run for lack of a class that another promise defines.
//!
//! Suppose that a test with `define=disk_full`, the *definer*, triggers a cleanup, its *dependent*, and that the cleanup fails. In the next
//! run the lock of the test (`IfElapsed`) skips it, so the cleanup does not run either. The report of the host must keep the failure of the
//! cleanup all the same. So the end of a phase names the dependents that have not run, and says whether their definer was locked.

use std::collections::HashSet;
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice};

use super::identity::identity;
use super::{Schedule, changes_files, expand};
use crate::action::Action;
use crate::rules::promise::Job;
use crate::run::state::RunState;
use crate::run::{Run, possible_and_certain};
use dsau_policy::{Body, ClassExpr, Rule};

/// A promise that was checked, and may define classes.
pub(super) struct Definer {
    lock: String,
    rule: Rc<Rule>,
    entry_class: ClassExpr,
    classes: Vec<BString>,
    /// The classes that this promise was the first to define.
    defined: Vec<BString>,
}

/// A rule that has not run, because its own class or the class of its entry of the action sequence does not hold.
struct WaitingRule {
    action: &'static Action,
    rule: usize,
    entry_class: ClassExpr,
    /// The classes that hold only during its entry of the action sequence.
    suffixes: Vec<BString>,
}

/// The classes that a promise may define each time it is checked.
pub(super) fn classes_of(run: &Run<'_>, job: &Job) -> Vec<BString> {
    // For a rule that changes files, `define=` is left out. The next check will find the file repaired and will not define those classes
    // again; the commands that the classes trigger are recorded as owed instead.
    let attributes: &[&str] = if changes_files(job.rule.section) {
        &["elsedefine", "failover"]
    } else {
        &["define", "elsedefine", "failover"]
    };
    let mut classes: Vec<_> = attributes
        .iter()
        .flat_map(|attribute| run.query.class_list(job, attribute))
        .collect();
    if let Body::Edit(commands) = &job.rule.body {
        for command in commands.iter().filter(|command| command.name == "ElseDefineClasses") {
            classes.extend(dsau_policy::class_list(&run.query.expand(command.arg.as_bstr())));
        }
    }
    classes
}

impl Schedule {
    pub(super) fn add_definer(&mut self, run: &Run<'_>, job: &Job, lock: String, classes: Vec<BString>) {
        let mut defined = classes.clone();
        defined
            .retain(|class| run.query.has(class) && self.definers.iter().all(|other| !other.defined.contains(class)));
        self.definers.push(Definer {
            lock,
            rule: Rc::clone(&job.rule),
            entry_class: self.entry_class.clone(),
            classes,
            defined,
        });
    }

    /// The locks that keep a rule from running again: those of the promises that have defined its classes, and so on.
    pub(super) fn locks_of_definers(&self, rule: &Rule) -> Vec<String> {
        let mut names = rule.class.names();
        let mut locks = Vec::new();
        names.extend(self.entry_class.names());
        // A definer has run before its dependents, so one walk backwards finds the whole chain.
        for definer in self.definers.iter().rev() {
            if definer.defined.iter().any(|class| names.contains(&class.as_bstr())) {
                names.extend(definer.rule.class.names());
                names.extend(definer.entry_class.names());
                locks.push(definer.lock.clone());
            }
        }
        locks
    }

    /// Reports the dependents that have not run: first those of definers that a lock has skipped, then those of definers that were
    /// checked. The dependents of a dependent are reported too.
    pub(super) fn report_dependents(&mut self, run: &mut Run<'_>) {
        let locked = std::mem::take(&mut self.locked_classes);
        let checked: HashSet<_> = self.definers.drain(..).flat_map(|definer| definer.classes).collect();
        if (locked.is_empty() && checked.is_empty()) || run.effects.dry || !run.effects.report.listens() {
            return;
        }

        let mut waiting = self.waiting(run);
        // Each dependent that is found adds its own classes, until no further rule waits for any of them.
        for (mut classes, is_locked) in [(locked, true), (checked, false)] {
            loop {
                let found: Vec<_> = waiting.extract_if(.., |rule| rule.waits_for(run, &classes)).collect();
                if found.is_empty() {
                    break;
                }
                for WaitingRule { action, rule, .. } in found {
                    let jobs = expand(run, action, rule);
                    for job in jobs.iter().filter(|job| !self.done.contains(&job.id)) {
                        classes.extend(classes_of(run, job));
                        let promise = identity(run, action.name, job);
                        run.effects.report.dependent(&promise, is_locked);
                    }
                }
            }
        }
    }

    /// Records with the revision the commands that a changed golden file would trigger on this host. If the next revision does trigger one
    /// of these commands, the command is known already and does not count as new.
    pub(super) fn note_steps(&self, run: &mut Run<'_>) {
        if !run.effects.state.trial.is_open() {
            return;
        }
        let Some(action) = self.actions.find(b"shellcommands") else {
            return;
        };

        for rule in self.ordered(run, action) {
            let class = &run.query.all_rules()[rule].class;
            // The command is not triggered now, but would be if all `_changed` classes held.
            if !run.query.holds(class) && class.eval(&|name| run.query.has(name) || name.ends_with(b"_changed")) {
                for job in expand(run, action, rule) {
                    let key = RunState::key(run.query.phase, action.name, &job);
                    run.effects.state.trial.note_step(&key);
                }
            }
        }
    }

    /// The rules of `services:` and of the action sequence that have not run for lack of a class.
    fn waiting(&self, run: &Run<'_>) -> Vec<WaitingRule> {
        let mut waiting = self.waiting_in(run, self.actions.services, &ClassExpr::any(), &[]);
        for entry in &self.sequence {
            let text = run.query.expand(entry.text.as_bstr());
            let words: Vec<_> = text.split_str(".").map(BString::from).collect();
            if let [word, suffixes @ ..] = words.as_slice()
                && let Some(action) = self.actions.find(word)
            {
                waiting.extend(self.waiting_in(run, action, &entry.class, suffixes));
            }
        }
        waiting
    }

    /// The rules of one entry of the action sequence that have not run for lack of a class.
    fn waiting_in(
        &self,
        run: &Run<'_>,
        action: &'static Action,
        entry_class: &ClassExpr,
        suffixes: &[BString],
    ) -> Vec<WaitingRule> {
        let has_run = run.query.holds(entry_class);
        self.ordered(run, action)
            .into_iter()
            .filter(|rule| !(has_run && run.applies(*rule)))
            .map(|rule| WaitingRule {
                action,
                rule,
                entry_class: entry_class.clone(),
                suffixes: suffixes.to_vec(),
            })
            .collect()
    }
}

impl WaitingRule {
    /// Whether the rule would have run with some of these classes.
    fn waits_for(&self, run: &Run<'_>, classes: &HashSet<BString>) -> bool {
        let class = &run.query.all_rules()[self.rule].class;
        let holds = |name: &BStr| run.query.has(name) || self.suffixes.iter().any(|suffix| suffix == name);
        let may_hold = |name: &BStr| classes.contains(name);
        let (possible, certain) = possible_and_certain(class, &holds, &may_hold);
        let (entry_possible, entry_certain) =
            possible_and_certain(&self.entry_class, &|name| run.query.has(name), &may_hold);
        // If the rule and its entry hold whatever these classes are, the rule does not depend on them.
        possible && entry_possible && !(certain && entry_certain)
    }
}
