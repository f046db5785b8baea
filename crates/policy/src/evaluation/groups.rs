//! Evaluates `groups:` in text order, with the classes and variables known at that point.

use std::cell::RefCell;

use bstr::{BStr, BString, ByteSlice};

use super::functions::{self, FunctionKind};
use super::statements::Evaluation;
use crate::classes::{hard_classes, members};
use crate::facts::Identity;
use crate::keywords::function_names;
use crate::syntax::ast::{Call, Expression, Value};
use crate::{ClassExpr, ClassExprError, Pos};
use dsau_base::hosts::HostName;
use dsau_base::text::same_host;

/// What one member of `group = ( members )` does with the class `group` on this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Defines,
    Removes,
    Nothing,
}

impl Effect {
    /// `holds`: the member applies to this host. `removes`: it is written with a minus, as `-web1`.
    fn of(holds: bool, removes: bool) -> Effect {
        match (holds, removes) {
            (false, _) => Effect::Nothing,
            (true, false) => Effect::Defines,
            (true, true) => Effect::Removes,
        }
    }
}

impl Evaluation<'_> {
    /// Evaluates one line `name = ( members )` under the predicate `class`. The last member that holds decides whether the host is in the
    /// group: `web1` adds it, `-web1` removes it.
    pub(super) fn group(&mut self, class: &ClassExpr, name: &BString, values: &[Value], pos: Pos) {
        if hard_classes::RESERVED
            .iter()
            .any(|hard| hard.as_bytes() == name.as_slice())
        {
            return self.error(pos, format!("Reserved class ({name})"), None);
        }
        if !self.program.context.holds(class) {
            return;
        }

        let mut is_member = false;
        for (at, value) in values.iter().enumerate() {
            let effects = match value {
                Value::Call(call) => vec![Effect::of(self.class_call(call), false)],
                Value::Expression(expression) => {
                    vec![Effect::of(self.holds_expression(expression), expression.removes)]
                }
                Value::Text(text, pos) => {
                    let command = self.program.context.expand(text.as_ref());
                    if command.starts_with(b"/") {
                        vec![Effect::of(self.script(&command, pos), false)]
                    } else {
                        self.error(pos.clone(), "Quoted scripts must begin with /", None);
                        Vec::new()
                    }
                }
                Value::Word(word, pos) => {
                    let word = self.program.context.expand(word.as_ref());
                    if self.is_torn(&word, values.get(at + 1), pos) {
                        return;
                    }

                    let members = if word.starts_with(b"/") {
                        vec![word]
                    } else {
                        members::members(&word, word.contains(&b'[') && self.expands_ranges())
                    };
                    members
                        .into_iter()
                        .map(|member| self.member_of(name, member.as_bstr(), pos))
                        .collect()
                }
            };

            for effect in effects {
                match effect {
                    Effect::Defines => is_member = true,
                    Effect::Nothing => {}
                    Effect::Removes => {
                        is_member = false;
                        self.program.context.undefine(name);
                    }
                }
            }
        }

        if is_member {
            self.program.context.define(name);
        }
    }

    /// A host follows its master, which expands no ranges in a revision that an older version has made.
    fn expands_ranges(&self) -> bool {
        match &self.world.host_facts().identity {
            Some(identity) => identity.expands_ranges,
            None => self.program.context.rules_for_reading().expands_ranges,
        }
    }

    /// Reports an error and returns true if a blank has torn one member in two, as in `linux. !debian` or `FileExists (/x)`. Each part
    /// would count as a member of its own. `next` is the member after `word`.
    fn is_torn(&mut self, word: &BString, next: Option<&Value>, pos: &Pos) -> bool {
        let name = word.trim_start_with(|c| c == '!');
        if function_names::is_known(name) && matches!(next, Some(Value::Word(next, _)) if next.starts_with(b"(")) {
            let message = format!("no space is allowed between {} and '('", name.as_bstr());
            self.error(pos.clone(), message, None);
            return true;
        }

        // `|` is not reported, because `a | b` means the same as the two members `a` and `b`.
        let begins_with_operator = matches!(word.first(), Some(b'.' | b'&'));
        // A fully qualified name may end in a dot, so a final dot counts only if it is the only one, and another member follows.
        let ends_with_operator = match word.last() {
            Some(b'&' | b'!') => true,
            Some(b'.') => next.is_some() && word.find_byte(b'.') == Some(word.len() - 1),
            _ => false,
        };
        if begins_with_operator || ends_with_operator {
            let message = format!("members are separated by spaces, and '{word}' is an incomplete class expression");
            self.error(pos.clone(), message, Some("write it without spaces: 'linux.!debian'"));
        }
        begins_with_operator || ends_with_operator
    }

    /// The result of a class function, inverted if it is written with `!`. False after an error.
    fn class_call(&mut self, call: &Call) -> bool {
        let Some(FunctionKind::Class(work)) = functions::find(&call.name) else {
            self.unknown_function(call, "groups");
            return false;
        };
        let value = self.call(&call.pos, |env| work(call, env));
        value.is_some_and(|value| value != call.negated)
    }

    /// Evaluates a class expression that contains function calls, such as `linux.FileExists(/x)`. Calls only the functions on which the
    /// result depends, from left to right.
    fn holds_expression(&mut self, expression: &Expression) -> bool {
        // `eval` takes a `Fn`, but a call needs `&mut self`.
        let evaluation = RefCell::new(self);
        expression.class.eval(&|name| match expression.call(name) {
            Some(call) => evaluation.borrow_mut().class_call(call),
            None => evaluation.borrow().program.context.has(name),
        })
    }

    /// As [`Evaluation::member`], and records that a member which holds is a subgroup of `group`.
    fn member_of(&mut self, group: &BString, word: &BStr, pos: &Pos) -> Effect {
        let effect = self.member(word, pos);
        if effect == Effect::Defines {
            let context = &mut self.program.context;
            // `subgroups` is taken out of the context, so that `add` can change it while the closure reads the context.
            let mut subgroups = std::mem::take(&mut context.subgroups);
            subgroups.add(group.as_bstr(), word, |class| context.has(class));
            context.subgroups = subgroups;
        }
        effect
    }

    /// Evaluates a word: `+netgroup`, `-@netgroup`, `-class`, `/command`, or a host name or class expression.
    fn member(&mut self, word: &BStr, pos: &Pos) -> Effect {
        match word.as_bytes() {
            [b'+', b'@', group @ ..] | [b'+', group @ ..] => Effect::of(self.world.in_netgroup(group.as_bstr()), false),
            [b'-', b'@', group @ ..] => Effect::of(self.world.in_netgroup(group.as_bstr()), true),
            [b'-', class @ ..] => Effect::of(self.holds_word(class, pos), true),
            [b'/', ..] => Effect::of(self.script(&word.into(), pos), false),
            _ => Effect::of(self.holds_word(word, pos), false),
        }
    }

    /// True for a name of this host and for a class expression that is true.
    fn holds_word(&mut self, word: &[u8], pos: &Pos) -> bool {
        let context = &self.program.context;
        let equals_variable = |variable: &str| {
            context
                .get(variable)
                .is_some_and(|host| match (host.to_str(), word.to_str()) {
                    (Ok(host), Ok(word)) => same_host(host, word),
                    _ => false,
                })
        };

        // The master lists further names of the host in its identity. `word` may be such a name in full, or its part before the first dot.
        let is_listed_name = |name: &str| {
            word.to_str()
                .is_ok_and(|word| same_host(name, word) || same_host(HostName::new(name).short(), word))
        };
        let facts = self.world.host_facts();
        if equals_variable("host")
            || equals_variable("fqhost")
            || facts.identity.iter().flat_map(Identity::names).any(is_listed_name)
        {
            return true;
        }

        // Each host has its name as a class, where '_' stands for '-'.
        match ClassExpr::parse(word.replace("-", "_")) {
            Ok(class) => context.holds(&class),
            Err(why @ ClassExprError::TooDeep) => {
                self.error(pos.clone(), why.to_string(), None);
                false
            }
            // A word with an operator or bracket was meant as an expression. But if it has a `$`, the brackets may belong to the reference
            // to an unset variable, which is no syntax error.
            Err(_) if word.find_byteset(b"!&|()").is_some() && !word.contains(&b'$') => {
                let message = format!("'{}' is not a valid class expression", word.as_bstr());
                self.error(pos.clone(), message, None);
                false
            }
            // Any other word is the name of another host.
            Err(_) => false,
        }
    }

    /// Runs a command, and returns whether it exits with 0.
    fn script(&mut self, command: &BString, pos: &Pos) -> bool {
        let through_shell = false;
        self.call(pos, |env| env.returns_zero(command.as_ref(), through_shell))
            .unwrap_or(false)
    }
}
