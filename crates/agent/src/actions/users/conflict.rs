//! Other rules for the account of a rule, and whether they contradict it.

use std::rc::Rc;

use super::authorized_keys::Keys;
use super::rule::State;
use super::{User, UserError, warns};
use crate::Job;
use dsau_policy::Rule;

impl User<'_, '_> {
    /// The other rules that change this account now, or have changed it in an earlier pass.
    pub(super) fn other_rules(&self) -> Vec<Job> {
        let rules = self.shared.rules.get(&self.job.object).into_iter().flatten();
        let is_active = |rule: &Rc<Rule>| self.run.query.holds(&rule.class) || self.has_changed(rule);
        rules
            .filter(|rule| !Rc::ptr_eq(rule, &self.job.rule) && is_active(rule))
            .map(|rule| Job {
                rule: Rc::clone(rule),
                ..self.job.clone()
            })
            .filter(|job| !self.warns && !warns(self.run, job))
            .collect()
    }

    fn has_changed(&self, rule: &Rc<Rule>) -> bool {
        let change = (self.job.object.clone(), Rc::as_ptr(rule).addr());
        self.run.effects.accounts.changed.contains(&change)
    }

    pub(super) fn is_locking(&self, job: &Job) -> bool {
        matches!(State::of(&self.run.query, job), Ok(Some(State::Locked)))
    }

    /// False if another rule contradicts this one.
    pub(super) fn check_conflicts(&mut self, others: &[Job]) -> bool {
        let before = self.errors.len();
        for other in others {
            let context = &self.run.query.context();
            let account = |rule| dsau_policy::AccountRule { rule, context };
            if let Some(why) = account(&self.job.rule).conflict(&account(&other.rule)) {
                let place = other.rule.pos.to_string();
                self.errors.push(UserError::Conflict { place, why });
            }
        }
        self.errors.len() == before
    }

    /// The keys of the rule, or `None` if they are unknown. Keys that another rule names are reported, and not purged.
    pub(super) fn keys(&mut self, others: &[Job]) -> Option<Keys> {
        let mut keys = self.attempt(Keys::of(self.run, self.job))?;
        for other in others {
            let why = match Keys::of(self.run, other) {
                // The other rule has purged already, and lacks a key of this rule. That rule is done and cannot report the conflict any
                // more, so this rule does.
                Ok(theirs) if theirs.purge && self.has_changed(&other.rule) && keys.exceeds(&theirs) => {
                    keys.spare(theirs).or(Some("its purgekeys= removes keys of this rule"))
                }
                Ok(theirs) => keys.spare(theirs),
                // The keys of the other rule are unknown, for a reason which that rule reports. Any key may be one of them, so nothing is
                // purged.
                Err(_) if keys.purge => {
                    keys.purge = false;
                    Some("purgekeys= may remove its keys")
                }
                Err(_) => None,
            };
            if let Some(why) = why {
                let place = other.rule.pos.to_string();
                let why = why.into();
                self.fail(UserError::Conflict { place, why });
            }
        }
        self.spare_claimed(&mut keys);
        Some(keys)
    }
}
