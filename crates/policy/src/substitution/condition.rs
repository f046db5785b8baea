//! Decides the `when=` of a rule for a host, with the truth of `{{#if}}`.
//!
//! A condition may name a field of the elements of a list, as `users.admin` does. Once an element is chosen, that one decides. Until then,
//! the condition holds if it holds for some element. So a rule that applies to no element is dropped before it needs any other value.

use std::collections::BTreeSet;

use super::reference::{Choice, Named, Resolver, Stop, top_name};
use crate::values::layer::{Kind, Node};
use crate::{Condition, Context, Rule};
use dsau_base::template::is_true;

/// Ordered so that `min` is "and", and `max` is "or".
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Truth {
    No,
    /// Only in a check.
    Undecided,
    Yes,
}

impl Truth {
    fn of(is_set: bool, condition: Condition<'_>) -> Truth {
        if is_set == condition.is_negated {
            Truth::No
        } else {
            Truth::Yes
        }
    }
}

/// Where conditions are decided.
#[derive(Clone, Copy)]
pub enum Decider<'a> {
    Host,
    /// On the master. The set has the dotted names of the values that classes may change which only the host can evaluate.
    Check(&'a BTreeSet<String>),
}

impl Decider<'_> {
    /// Whether all conditions of a rule hold for the chosen elements. A condition on one of the `later` lists is left for its elements.
    pub(super) fn decide<'v>(
        self,
        rule: &Rule,
        context: &'v Context,
        choices: &[Choice<'v>],
        later: &[&Node],
    ) -> Result<Truth, Stop<'v>> {
        let resolver = Resolver { context, choices };
        let mut truth = Truth::Yes;
        for condition in rule.conditions() {
            let holds = match self.test(condition, &resolver) {
                Ok(holds) => holds,
                Err(Stop::Choose(list, _)) if later.iter().any(|other| std::ptr::eq(*other, list)) => continue,
                // An empty table or list has neither this key nor an element with this field.
                Err(Stop::Choose(_, elements)) if elements.is_empty() => Truth::of(false, condition),
                Err(Stop::Choose(_, elements)) => {
                    let mut of_any = Truth::No;
                    for element in elements {
                        of_any = of_any.max(self.decide(rule, context, &[choices, &[element]].concat(), later)?);
                    }
                    return Ok(of_any);
                }
                Err(error) => return Err(error),
            };
            if holds == Truth::No {
                return Ok(Truth::No);
            }
            truth = truth.min(holds);
        }
        Ok(truth)
    }

    fn test<'v>(self, condition: Condition<'_>, resolver: &Resolver<'v, '_>) -> Result<Truth, Stop<'v>> {
        let reference = condition.reference();
        let is_set = match resolver.named(&reference) {
            Ok(Some(named)) if self.is_uncertain(&named.path) => None,
            Ok(Some(named)) => self.truth_of(&named, resolver)?,
            Ok(None) if resolver.context.is_set(top_name(&reference)) => {
                let message = format!("{condition} needs a value, but {} is a variable", top_name(&reference));
                let hint = "move it to values/, or put the rule under a class".to_string();
                return Err(Stop::Error(message, Some(hint)));
            }
            Ok(None) | Err(Stop::Unset(..)) => Some(false),
            Err(stop) => return Err(stop),
        };
        Ok(is_set.map_or(Truth::Undecided, |is_set| Truth::of(is_set, condition)))
    }

    fn is_uncertain(self, path: &str) -> bool {
        matches!(self, Decider::Check(uncertain) if uncertain.contains(path))
    }

    /// `None` if only the host knows.
    fn truth_of<'v>(self, named: &Named<'v>, resolver: &Resolver<'v, '_>) -> Result<Option<bool>, Stop<'v>> {
        // A list by which the rule is repeated stands for its current element.
        let mut node: &Node = named.node;
        while let Some(choice) = resolver.choices.iter().find(|choice| std::ptr::eq(choice.of, node)) {
            node = choice.element;
        }

        Ok(Some(match (&node.kind, self) {
            (Kind::Single(value), _) => is_true(value),
            (Kind::Decimal(text), _) => is_true(&text.as_str().into()),
            (Kind::Secret(Some(secret)), _) => is_true(&secret.0.as_str().into()),
            (Kind::List(list), _) => !list.is_empty(),
            (Kind::Table(table), _) => !table.is_empty(),
            // An empty secret has a finding of its own.
            (Kind::Secret(None), Decider::Check(_)) => true,
            (Kind::Secret(None), Decider::Host) => {
                return Err(format!("the secret {} was not decrypted by the master", named.path).into());
            }
            (Kind::Derived(_), _) => return Ok(None),
        }))
    }
}
