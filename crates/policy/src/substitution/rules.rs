//! Applies values to the rules of a program. A *value* is data from the directory `values`; a *variable* is set in `control:`.
//!
//! A rule that refers to a list of values is repeated for each element. If the list is in the destination of a copy, the copies form a
//! *set*: see [`ElementSet`].

mod repeater;

use std::sync::Arc;

use bstr::{BString, ByteSlice};

use super::condition::Decider;
use super::reference::{Resolver, Stop, pieces, top_name};
use crate::program::element_set::ElementSet;
use crate::program::uses;
use crate::values::origin::Origin;
use crate::{Attr, Attrs, ClassExpr, Context, PolicyError, Program, Rule, validate};

/// How deep variables may be nested in the texts of other variables.
const MAX_DEPTH: usize = 32;
/// The same limit for [`names_value`]. With [`MAX_DEPTH`], a variable that refers to itself twice would take 2^32 steps.
const MAX_LOOKUP_DEPTH: usize = 4;

/// The rules of a program with the values put in. An instance is a rule for one combination of the elements of its lists.
#[derive(Debug, Default)]
pub struct Instances {
    /// They replace the rules of the program.
    pub rules: Vec<Rule>,
    /// The copies that make one file for each element of a list.
    pub sets: Vec<ElementSet>,
    /// The errors that do not depend on the class of a rule.
    pub errors: Vec<PolicyError>,
}

/// Applies the values of `context` to rules of a program.
pub fn instantiate(program: &Program, rules: Vec<Rule>, context: &Context, decider: Decider<'_>) -> Instances {
    let mut all = Instances {
        errors: misuses(program, context),
        ..Instances::default()
    };
    for rule in rules {
        let mut has_values = rule.has_conditions();
        uses::rule_texts(&rule, &mut |used| has_values |= names_value(used.text, context, 0));
        if !has_values {
            all.rules.push(rule);
            continue;
        }

        let (instances, is_set) = repeater::repeat(&rule, context, decider);
        match instances.and_then(|instances| checked(instances, context)) {
            Ok(instances) => {
                // The set takes over these four attributes from the rule, but only if they refer to no value, and so are the same for
                // all elements.
                let is_common = |attr: &&Attr| {
                    matches!(attr.name, "action" | "define" | "inform" | "syslog")
                        && !names_value(&attr.value, context, 0)
                };
                if is_set && let Some(destination) = rule.destination() {
                    all.sets.push(ElementSet {
                        class: rule.class.clone(),
                        destination: destination.into(),
                        attrs: Attrs(rule.attrs.0.iter().filter(is_common).cloned().collect()),
                        pos: rule.pos.clone(),
                    });
                }
                if instances.is_empty() && rule.has_conditions() {
                    all.rules.push(switched_off(rule));
                }
                all.rules.extend(instances);
            }
            Err(error) => {
                // The rule keeps the error, and fails only on hosts where its class holds.
                let origin = Some(Arc::new(Origin {
                    error: Some(error),
                    ..Origin::default()
                }));
                all.rules.push(Rule { origin, ..rule });
            }
        }
    }
    all
}

/// A rule that does not apply stays in the program, so that `--explain` can name it and its former files can be removed.
fn switched_off(rule: Rule) -> Rule {
    let origin = Origin {
        is_switched_off: true,
        ..Origin::default()
    };
    Rule {
        class: ClassExpr::never(),
        origin: Some(Arc::new(origin)),
        ..rule
    }
}

/// Validates the instances of a rule, and refuses two elements with the same destination.
fn checked(rules: Vec<Rule>, context: &Context) -> Result<Vec<Rule>, PolicyError> {
    let mut first_error = rules.iter().flat_map(|rule| validate::rule(rule, context)).next();

    // Recursive copies are left out, because several trees may be copied into one directory.
    let mut destinations = std::collections::HashSet::new();
    for rule in rules.iter().filter(|rule| rule.attrs.get("recurse").is_none()) {
        let is_set = rule.origin.as_ref().is_some_and(|origin| origin.set.is_some());
        if is_set
            && let Some(destination) = rule.destination()
            && !destinations.insert(destination)
        {
            let path = context.expand(destination);
            first_error.get_or_insert_with(|| {
                PolicyError::new(&rule.pos, format!("two elements have the destination {path}"))
            });
        }
    }
    first_error.map_or(Ok(rules), Err)
}

/// Finds variables with the name of a value, and values that are used too early. The classes of a host choose its values, so values
/// exist only once the policy is read.
fn misuses(program: &Program, context: &Context) -> Vec<PolicyError> {
    let root = &context.values().root;
    let assigned = program.assigned.iter().filter_map(|(name, pos)| {
        let node = root.get(name.to_str().ok()?)?;
        let hint = "a name is either a variable or a value: rename or remove one".to_string();
        Some(PolicyError::new(pos, format!("{name} is also set in {}", node.place())).with_hint(Some(hint)))
    });
    let early = program
        .early_uses
        .iter()
        .filter(|(reference, _)| names_value(reference, context, 0))
        .map(|(reference, pos)| {
            let hint = "classes, imports, functions and settings are evaluated first; use it in a rule or a template, or make a \
                        rule depend on it with when=";
            PolicyError::new(pos, format!("{reference} is a value, which is not known yet"))
                .with_hint(Some(hint.into()))
        });
    assigned.chain(early).collect()
}

/// Whether a text refers to a value, directly or through variables. `depth` counts the recursion; callers pass 0.
pub(super) fn names_value(text: &[u8], context: &Context, depth: usize) -> bool {
    let is_value = |reference: &[u8]| {
        // The text between `$(` and `)`.
        let name = &reference[2..reference.len() - 1];
        // The value may also be within the name, as in `$(port_$(db.kind))`, or in the text of the variable.
        let leads_to_value = |text: &[u8]| names_value(text, context, depth + 1);
        context.values().has(top_name(reference))
            || leads_to_value(name)
            || context.get(name).is_some_and(|text| leads_to_value(&text))
    };
    depth < MAX_LOOKUP_DEPTH
        && text.contains(&b'$')
        && pieces(text)
            .into_iter()
            .filter(|(_, is_reference)| *is_reference)
            .any(|(reference, _)| is_value(reference))
}

/// Rewrites a text so that it refers to values only directly. With `dir = ( /srv/$(db.name) )`, `$(dir)` is replaced by the text of `dir`.
/// A value in the name of a variable is put in: `$(port_$(db.kind))` becomes `$(port_mysql)`.
pub(super) fn inline_variables<'v>(text: &[u8], resolver: &Resolver<'v, '_>) -> Result<BString, Stop<'v>> {
    let context = resolver.context;
    let mut text = BString::from(text);
    // Each pass replaces one level of variables, until nothing changes.
    for _ in 0..MAX_DEPTH {
        let mut out = BString::default();
        for (piece, is_reference) in pieces(&text) {
            // Literal text, direct references to values, and references that involve no value stay as they are.
            if !is_reference || context.values().has(top_name(piece)) || !names_value(piece, context, 0) {
                out.extend_from_slice(piece);
                continue;
            }
            let name = resolver.name(&piece[2..piece.len() - 1])?;
            match context.get(&name) {
                // Only the name had a value in it. The variable is expanded later, like any other.
                Some(variable_text) if !names_value(&variable_text, context, 0) => {
                    out.extend_from_slice(format!("$({name})").as_bytes())
                }
                // The text of the variable refers to a value, so it is put in here. That is not supported for a list such as `a:$(b.c)`.
                Some(variable_text) if !context.splits_itself(variable_text.as_bstr()) => {
                    out.extend_from_slice(&variable_text)
                }
                Some(_) => return Err(format!("the list {name} of the policy cannot contain values").into()),
                None => return Err(format!("{name} is not set").into()),
            }
        }

        if out == text {
            return Ok(text);
        }
        text = out;
        if text.len() > crate::values::layer::MAX_VALUE_FILE {
            break;
        }
    }

    Err("the variables in this text refer to each other without end"
        .to_string()
        .into())
}
