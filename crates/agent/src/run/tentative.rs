//! What a dry run cannot know: the result of a command, and the files and users that a command or a package brings. Rules
//! that depend on them are evaluated all the same, and their changes are marked "may follow".

use std::fmt::Display;

use bstr::{BStr, BString, ByteSlice};

use super::{Effects, Query, Run};
use crate::reporting::event::ChangeKind;
use crate::reporting::outcome::Outcome;
use crate::reporting::report::Level;
use crate::rules::promise::Job;
use dsau_policy::ClassExpr;

/// A class is *tentative* if a real run may or may not define it. All combinations of the tentative classes in a predicate are tried, up
/// to this many classes. With more, the predicate counts as possible but not certain.
const MAX_UNKNOWN: usize = 10;

/// Whether a predicate holds with some values of the classes that may be defined, and whether it holds with all.
pub(crate) fn possible_and_certain(
    class: &ClassExpr,
    is_defined: &dyn Fn(&BStr) -> bool,
    may_be_defined: &dyn Fn(&BStr) -> bool,
) -> (bool, bool) {
    let mut unknown = class.names();
    unknown.retain(|name| may_be_defined(name) && !is_defined(name));
    if unknown.len() > MAX_UNKNOWN {
        return (true, false);
    }

    // Each bit of `values` is the value of one unknown class.
    let holds_with = |values: usize| {
        class.eval(&|name| match unknown.iter().position(|known| *known == name) {
            Some(bit) => (values >> bit) & 1 == 1,
            None => is_defined(name),
        })
    };
    let combinations = 1 << unknown.len();
    let holding = (0..combinations).filter(|values| holds_with(*values)).count();
    (holding > 0, holding == combinations)
}

impl Query<'_> {
    /// [`possible_and_certain`] with the tentative classes.
    pub(super) fn possible_and_certain(&self, class: &ClassExpr) -> (bool, bool) {
        possible_and_certain(class, &|name| self.has(name), &|name| self.tentative.contains(name))
    }

    fn is_certain(&self, class: &ClassExpr) -> bool {
        let (_, is_certain) = self.possible_and_certain(class);
        is_certain
    }
}

impl Effects<'_> {
    /// In a dry run: any file or user may exist from here on.
    pub fn plan_unknown_effects(&mut self) {
        self.has_unknown_effects = true;
    }

    /// As [`super::Run::may_follow`], without counting the promise.
    pub fn may_follow(&mut self, object: impl Display, change: impl Display) -> bool {
        if !self.has_unknown_effects {
            return false;
        }
        let was_tentative = std::mem::replace(&mut self.is_tentative, true);
        self.report.set_tentative(true);
        self.report.say(Level::Silent, format_args!("{object}: {change}"));
        self.changed(object, ChangeKind::Changed, change);
        self.is_tentative = was_tentative;
        self.report.set_tentative(was_tentative);
        true
    }
}

impl Run<'_> {
    /// Sets the promise that is carried out from now on.
    pub fn enter(&mut self, job: &Job) {
        self.effects.conflicts.enter(&job.rule.pos);
        self.effects.report.redaction.expire();
        self.query.has_class_dirs = self.query.flag(job, "classdirs", false);
        // In a dry run, the promise is tentative if its class holds only with some results of earlier commands.
        let is_tentative = !self.query.tentative.is_empty() && !self.query.is_certain(&job.rule.class);
        self.effects.is_tentative = is_tentative;
        self.effects.report.set_tentative(is_tentative);
    }

    /// In a dry run, in place of a command or a package manager: any file or user may exist afterwards, and the classes of
    /// `define=` and `elsedefine=` may be defined.
    pub fn would_run(&mut self, job: &Job) {
        self.effects.plan_unknown_effects();
        self.may_define_results(job);
    }

    fn may_define_results(&mut self, job: &Job) {
        for attribute in ["define", "elsedefine"] {
            for class in self.query.class_list(job, attribute) {
                self.may_define(class.as_bstr());
            }
        }
    }

    /// In a dry run: the class may be defined from here on.
    pub fn may_define(&mut self, class: &BStr) {
        self.query.tentative.insert(BString::from(class));
    }

    /// To be called for a promise that lacks a file or a user. In a dry run that has skipped a command ([`Run::would_run`]), the command
    /// might have brought what is missing. The change is then reported as one that may follow, the promise counts as repaired, and the
    /// result is true. In any other run this does nothing and returns false.
    pub fn may_follow(&mut self, job: &Job, object: impl Display, change: impl Display) -> bool {
        if !self.effects.may_follow(object, change) {
            return false;
        }
        self.effects.mark(job, Outcome::Repaired);
        self.may_define_results(job);
        true
    }
}
