//! Classes and variables: where they are set and used.

use bstr::{BStr, BString, ByteSlice};

use super::{About, Explained, Mention, sequence_index};
use crate::classes::hard_classes::{self, Shape};
use crate::program::definers::{Definers, When};
use crate::program::uses::{self, references};
use crate::syntax::ast::{Assignment, Value};
use crate::{ClassExpr, Pos, Program, Rule, Section};

/// The section and the predicate of a statement.
struct Placed<'a> {
    section: Section,
    class: &'a ClassExpr,
}

/// The rule or assignment at a position.
fn placed<'a>(program: &'a Program, pos: &Pos) -> Option<Placed<'a>> {
    // The position may be that of the rule itself, or of one of its attributes, edit commands or pairs.
    let of_rule = |rule: &&Rule| {
        rule.pos == *pos
            || rule.attrs.0.iter().any(|attr| attr.pos == *pos)
            || matches!(&rule.body, crate::Body::Edit(commands) if commands.iter().any(|c| c.pos == *pos))
            || matches!(&rule.body, crate::Body::Pairs(pairs) if pairs.iter().any(|(.., p)| p == pos))
    };
    if let Some(rule) = program.rules.iter().find(of_rule) {
        return Some(Placed {
            section: rule.section,
            class: &rule.class,
        });
    }

    let is_at_pos = |value: &Value| value.pos() == pos || value.calls().iter().any(|call| call.pos == *pos);
    let of_assignment = |assignment: &&Assignment| assignment.pos == *pos || assignment.values.iter().any(is_at_pos);
    if let Some(assignment) = program.assignments().find(of_assignment) {
        let section = if assignment.groups {
            Section::Groups
        } else {
            Section::Control
        };
        return Some(Placed {
            section,
            class: &assignment.class,
        });
    }

    let entry = program.sequence.iter().find(|entry| entry.pos == *pos)?;
    Some(Placed {
        section: Section::Control,
        class: &entry.class,
    })
}

/// Describes the statement at `pos`. `relation` is what the statement has to do with the explained word, such as `defines` or `uses`.
fn mention(program: &Program, relation: &'static str, pos: &Pos, does: String) -> Mention {
    let place = placed(program, pos);
    let class = place.as_ref().map_or_else(ClassExpr::any, |place| place.class.clone());
    Mention {
        relation,
        pos: pos.clone(),
        section: place.as_ref().map_or("", |place| place.section.name()),
        holds: program.context.holds(&class),
        turn: place.as_ref().and_then(|place| sequence_index(program, place.section)),
        class,
        does,
        decides: Vec::new(),
    }
}

/// Explains a class or class expression.
pub(super) fn class(program: &Program, word: &BStr) -> Explained {
    let mut facts = Vec::new();
    let mut mentions = Vec::new();
    let definers = Definers::of(program);
    let mut known = false;
    let expr = ClassExpr::parse(word).ok();
    let names: Vec<BString> = match &expr {
        Some(expr) => expr.names().into_iter().map(BString::from).collect(),
        None => vec![word.into()],
    };

    // An expression such as `a.b` or `!a` gets a sentence about its value. For a bare name, `one_class` says the same below.
    let is_bare_name = names.len() == 1 && names[0] == word;
    if let Some(expr) = expr.as_ref()
        && !is_bare_name
    {
        let holds = if program.context.holds(expr) {
            "holds now"
        } else {
            "does not hold now"
        };
        facts.push(format!("{word} {holds}"));
    }

    for name in &names {
        known |= one_class(program, name, &definers, &mut facts, &mut mentions);
    }
    mentions.dedup_by(|a, b| a.pos == b.pos && a.relation == b.relation);
    Explained {
        about: About::Class,
        word: word.into(),
        facts,
        mentions,
        known,
    }
}

/// Adds the facts and mentions of one class. Returns whether the policy or the machine knows it.
fn one_class(
    program: &Program,
    name: &BString,
    definers: &Definers,
    facts: &mut Vec<String>,
    mentions: &mut Vec<Mention>,
) -> bool {
    let first_mention = mentions.len();
    let none = Vec::new();
    let class_definers = definers.by_name.get(name).unwrap_or(&none);
    let negated = program.context.negated().contains(name);
    let state = match program.context.has(name) {
        true => "is set now",
        false if negated => "is false: -N overrides every definition",
        false => "is not set now",
    };

    let is_defined_by_reading = class_definers.iter().any(|definer| definer.when() == When::Reading);
    let is_set = program.context.has(name);
    let why = if is_defined_by_reading {
        // The definitions that are listed below explain the state.
        ""
    } else if is_set {
        ": it is a machine or time class, or is given with -D"
    } else if !class_definers.is_empty() {
        ": it can be set while the rules run"
    } else {
        match hard_classes::shape(name.as_bstr()) {
            Shape::Never(_) => ": it is not a valid time class",
            Shape::Possible => ": it is a hard class that does not apply to this machine or time",
            _ if definers.open => ": only a module can set it",
            _ => ": no statement sets it",
        }
    };
    facts.push(format!("class {name} {state}{why}"));

    for definer in class_definers {
        mentions.push(mention(program, "defines", &definer.pos, definer.how.clone()));
    }
    for (_, pos) in definers.announced.iter().filter(|(known, _)| known == name) {
        mentions.push(mention(program, "announces", pos, "AddInstallable".into()));
    }

    add_uses(program, name.as_bstr(), mentions, first_mention);
    program.context.has(name) || mentions.len() > first_mention || negated
}

/// Adds the statements that ask for a class: assignments, imports, rules and edit commands. `mentions` may already hold those
/// of other classes; the mentions of this class begin at the index `first_mention`.
fn add_uses(program: &Program, name: &BStr, mentions: &mut Vec<Mention>, first_mention: usize) {
    let names_class = |class: &ClassExpr| class.names().contains(&name);
    let asks = |pos: &Pos, does: String| mention(program, "asks", pos, does);

    for assignment in program.assignments() {
        if names_class(&assignment.class) {
            mentions.push(asks(&assignment.pos, format!("sets {}", assignment.name)));
        }
        if !assignment.groups {
            continue;
        }
        for value in &assignment.values {
            if uses::member(value).is_some_and(|class| names_class(&class)) {
                mentions.push(asks(value.pos(), format!("a member of the group {}", assignment.name)));
            }
        }
    }

    for (class, pos) in program.text.iter().flat_map(|text| &text.imports) {
        if names_class(class) {
            mentions.push(Mention {
                class: class.clone(),
                section: Section::Import.name(),
                holds: program.context.holds(class),
                ..asks(pos, "an import".into())
            });
        }
    }

    for rule in program.rules.iter().filter(|rule| names_class(&rule.class)) {
        mentions.push(asks(&rule.pos, format!("guards {}", uses::shown(&rule.promiser))));
    }

    // What remains are the commands `BeginGroupIfDefined` and `BeginGroupIfNotDefined`: `uses::predicates` reports them
    // together with the `class::` predicates, so keep what is in `editfiles:`, is not mentioned yet, and is no such predicate.
    let is_predicate = |pos: &Pos| {
        program
            .text
            .iter()
            .flat_map(|text| &text.predicates)
            .any(|predicate| predicate.pos == *pos)
    };
    uses::predicates(program, &mut |class, pos, section| {
        if section == Some(Section::EditFiles)
            && names_class(class)
            && mentions[first_mention..].iter().all(|known| known.pos != *pos)
            && !is_predicate(pos)
        {
            mentions.push(asks(pos, "a group of edit commands".into()));
        }
    });
}

/// Explains a variable.
pub(super) fn variable(program: &Program, name: &BStr) -> Explained {
    let mut facts = Vec::new();
    let mut mentions = Vec::new();
    // The name without index and scope: `x` for `main.x[k]`.
    let bare = name.split(|byte| *byte == b'[').next().unwrap_or_default().as_bstr();
    let bare = match bare.split_once_str(".") {
        Some((b"main" | b"update" | b"global", rest)) => rest.as_bstr(),
        _ => bare,
    };
    let value = program.context.lookup(name);
    if let Some(value) = &value {
        let value = program.context.expand(value.as_bstr());
        let from = if program.context.is_set(name) {
            ""
        } else {
            " (built in, or from the environment)"
        };
        facts.push(format!("$({name}) is '{value}' now{from}"));
        let elements = program.context.iterate(format!("$({name})").as_bytes().as_bstr());
        if elements.len() > 1 {
            facts.push(format!("as a list it has {} elements", elements.len()));
        }
    } else {
        facts.push(format!("$({name}) is not currently set and is left unexpanded"));
    }

    for assignment in program.assignments() {
        // The names of built-in variables ignore case.
        let is_same_name = assignment.name.as_bstr() == bare
            || (crate::keywords::builtin_variables::own(bare).is_some() && assignment.name.eq_ignore_ascii_case(bare));
        if !assignment.groups && is_same_name {
            mentions.push(mention(program, "sets", &assignment.pos, uses::written(assignment)));
        }
    }
    uses::texts(program, &mut |used| {
        if references(used.text).iter().any(|reference| reference.name == bare) {
            mentions.push(mention(program, "uses", used.pos, uses::shown(&used.text.into())));
        }
    });

    Explained {
        about: About::Variable,
        word: name.into(),
        facts,
        known: value.is_some() || !mentions.is_empty(),
        mentions,
    }
}
