//! Evaluates `control:` in text order, with the classes and variables known at that point.
//!
//! `builtin` is the lower-case name of a variable that the agent itself reads or sets, such as `actionsequence`. It is `None` for a
//! variable of the user.

use bstr::{BStr, BString, ByteSlice};

use super::functions::{self, FunctionKind};
use super::statements::Evaluation;
use crate::classes::hard_classes;
use crate::context::strict_site;
use crate::keywords::{builtin_variables, function_names};
use crate::syntax::ast::{Call, Value};
use crate::{ClassExpr, Phase, Pos, STRICT_SITE, SequenceEntry, validate};
use dsau_base::text::did_you_mean;

/// Limit for all variables together. Values that repeat each other would otherwise fill the memory.
const MAX_VALUE_BYTES: usize = 64 << 20;
/// Further variables that look misspelled get no warning.
const MAX_NEAR_MISSES: usize = 100;

impl Evaluation<'_> {
    pub(super) fn unknown_function(&mut self, call: &Call, section: &str) {
        let text = function_names::out_of_place(&call.name, section);
        let hint = function_names::hint(&call.name);
        self.error(call.pos.clone(), text, hint.as_deref());
    }

    pub(super) fn control(&mut self, class: &ClassExpr, name: &BString, values: Vec<Value>, pos: Pos) {
        let builtin = builtin_variables::own(name);
        // A bound list keeps each word together with its class, so the assignment counts even if the class is false at present.
        if let Some(builtin) = builtin
            && builtin_variables::BOUND.contains(&builtin)
        {
            return self.extend_bound_list(class, builtin, values);
        }
        if !self.program.context.holds(class) {
            return;
        }

        match builtin {
            Some("checksumdatabase") if self.phase != Phase::Server => self.deprecated(pos),
            Some(builtin) if builtin_variables::is_list(builtin) => self.extend_list(builtin, values),
            Some(builtin) => {
                if self.check_redefinition(builtin, &pos) {
                    return;
                }
                self.program.context.place(builtin, &pos);
                self.assign(Some(builtin), name, values);
                match builtin {
                    "compress" => self.check_compress(&pos),
                    "strictsite" => self.check_strict(pos),
                    _ => {}
                }
            }
            None => {
                self.note_near_miss(name, &pos);
                self.assign(None, name, values);
            }
        }
    }

    /// Reports an assignment of `ChecksumDatabase`, which is an error. For a check of the syntax with `-p` it is only a warning,
    /// as in cfengine 2.
    fn deprecated(&mut self, pos: Pos) {
        let message = "ChecksumDatabase variable is deprecated - comment it out";
        let hint = "file digests are stored in the state directory";
        if self.any_section {
            self.warn_with(pos, message, Some(hint.into()))
        } else {
            self.error(pos, message, Some(hint))
        }
    }

    /// An unknown value is an error: a misspelled `off` must not leave compression on.
    fn check_compress(&mut self, pos: &Pos) {
        let value = self.program.context.get("Compress").unwrap_or_default();
        let word = value.trim().as_bstr();
        let words = ["auto", "off", "on"];
        if !word.contains(&b'$') && !words.iter().any(|known| word.eq_ignore_ascii_case(known.as_bytes())) {
            let hint = did_you_mean(word, words);
            self.error(
                pos.clone(),
                format!("Compress must be auto, on or off, not {word}"),
                hint.as_deref(),
            );
        }
    }

    fn check_strict(&mut self, pos: Pos) {
        let word = self.program.context.get(STRICT_SITE).unwrap_or_default();
        if strict_site::switch(&word).is_none() {
            self.error(pos, format!("{STRICT_SITE} must be on or off, not {word}"), None);
        }
    }

    /// Reports a second assignment of a variable that may be set only once, and returns true for it.
    fn check_redefinition(&mut self, builtin: &'static str, pos: &Pos) -> bool {
        let message = match builtin {
            "site" => "Multiple declaration of variable faculty/site",
            "netmask" => "Multiple declaration of variable netmask",
            "repository" => "Redefinition of system variable repository",
            _ => return false,
        };
        let first = self.program.declared.iter().find(|(name, _)| *name == builtin);
        if let Some(hint) = first.map(|(_, first_pos)| format!("it is already set at {first_pos}")) {
            self.error(pos.clone(), message, Some(&hint));
            return true;
        }
        self.program.declared.push((builtin, pos.clone()));
        false
    }

    /// Remembers a user variable that looks like a misspelled control variable.
    fn note_near_miss(&mut self, name: &BString, pos: &Pos) {
        if self.program.near_misses.len() < MAX_NEAR_MISSES
            && let Some(builtin) = builtin_variables::nearly(name)
        {
            let error = self.source.error_at(
                pos.clone(),
                format!("'{name}' is not a setting, and is never used as a variable"),
            );
            self.program.near_misses.push((builtin, name.clone(), error));
        }
    }

    /// Appends to a list such as `actionsequence`. Each word keeps the predicate of its assignment, to be evaluated on use.
    fn extend_bound_list(&mut self, class: &ClassExpr, builtin: &'static str, values: Vec<Value>) {
        for value in values {
            let (word, pos) = match value {
                Value::Word(text, pos) | Value::Text(text, pos) => (text, pos),
                Value::Call(call) => {
                    self.unknown_function(&call, "control");
                    continue;
                }
                Value::Expression(_) => continue,
            };
            let word = self.program.context.expand_value(word.as_ref());

            if builtin == "actionsequence" {
                self.check_action(word.as_bstr(), &pos);
                // The suffixes of an entry such as `copy.early` are classes.
                if let Some((_, suffixes)) = word.split_once_str(".") {
                    self.program.context.may_set(suffixes);
                }
                let entry = SequenceEntry::new(class.clone(), word.clone(), pos.clone());
                self.program.sequence.push(entry);
            }
            self.program.context.push_list(builtin, class, word, &pos);
        }
    }

    /// Warns of an unknown action in the action sequence. A run would end only when it reaches that action.
    fn check_action(&mut self, word: &BStr, pos: &Pos) {
        let action = word.split(|byte| *byte == b'.').next().unwrap_or_default();
        // The variables in the word may still change, and a module may have any name.
        let is_undecided = word.contains(&b'$') || word.starts_with(b"module:");
        if is_undecided || word.is_empty() || crate::ACTION_WORDS.iter().any(|name| name.as_bytes() == action) {
            return;
        }
        let message = format!("Undefined action {} in sequence", action.as_bstr());
        let hint = did_you_mean(action, crate::ACTION_WORDS.iter().copied());
        self.warn_with(pos.clone(), message, hint);
    }

    /// Appends to a list that is not bound, such as `AddClasses`. The class of the assignment holds, so the words are stored under `any`.
    fn extend_list(&mut self, builtin: &'static str, values: Vec<Value>) {
        let any = ClassExpr::any();
        for value in values {
            let (word, pos) = match value {
                Value::Word(text, pos) | Value::Text(text, pos) => {
                    if !self.check_defined(&text, &pos) {
                        continue;
                    }
                    (self.program.context.expand_value(text.as_ref()), pos)
                }
                Value::Call(call) => match self.value_of(&call, &BString::from(builtin)) {
                    Some(text) => (text, call.pos),
                    None => continue,
                },
                Value::Expression(_) => continue,
            };

            match builtin {
                "addclasses" => {
                    for name in crate::context::class_list(&word) {
                        if hard_classes::RESERVED
                            .iter()
                            .any(|hard| hard.as_bytes() == name.as_slice())
                        {
                            self.error(pos.clone(), format!("You cannot add a reserved class! ({name})"), None)
                        } else {
                            self.program.context.define(&name)
                        }
                    }
                    self.program.context.push_list(builtin, &any, word, &pos);
                }
                "addinstallable" => {
                    for name in crate::context::class_list(&word) {
                        self.program.context.may_set(&name);
                        self.program.context.push_list(builtin, &any, name, &pos);
                    }
                }
                _ => {
                    if builtin == "methodparameters" {
                        self.program.context.bind_parameter(word.as_ref());
                    }
                    self.program.context.push_list(builtin, &any, word, &pos);
                }
            }
        }
    }

    /// Assigns each word in turn; the last one stays.
    fn assign(&mut self, builtin: Option<&'static str>, name: &BString, values: Vec<Value>) {
        for value in values {
            let (text, pos) = match value {
                Value::Call(call) => (self.value_of(&call, name), call.pos),
                Value::Expression(_) => continue,
                // `"exec /command"` is short for `ExecResult(/command)`.
                Value::Text(text, pos) if text.starts_with(b"exec /") => {
                    let command = &text["exec ".len()..];
                    let call = Call {
                        name: "ExecResult".into(),
                        negated: false,
                        whole: command.into(),
                        args: vec![command.into()],
                        pos,
                    };
                    (self.value_of(&call, name), call.pos)
                }
                Value::Word(text, pos) | Value::Text(text, pos) => (self.value_text(builtin, name, &text, &pos), pos),
            };
            if let Some(text) = text {
                self.warn_of_redefinition(builtin, name, &text, &pos);
                self.store(builtin, name, text, pos);
            }
        }
    }

    /// Expands the text that is assigned to `name`. Returns `None` after reporting an error.
    fn value_text(&mut self, builtin: Option<&str>, name: &BString, text: &BString, pos: &Pos) -> Option<BString> {
        if !self.check_defined(text, pos) {
            return None;
        }

        let refers_to_itself = [(b"$(", b")"), (b"${", b"}")]
            .into_iter()
            .any(|(open, close)| text.contains_str([open, name.as_slice(), close].concat()));
        // `x = ( $(x):b )` extends `x` if it is set. Otherwise the reference would stay in the value, and `x` would expand endlessly.
        // `Split` is exempt from this check.
        if refers_to_itself && !self.program.context.is_set(name) && builtin != Some("split") {
            let message = format!("the value of '{name}' refers to '{name}' itself, which is not set");
            self.error(pos.clone(), message, None);
            return None;
        }
        Some(self.program.context.expand_value(text.as_ref()))
    }

    /// Returns false after reporting an unset variable that must be set before use.
    fn check_defined(&mut self, text: &BString, pos: &Pos) -> bool {
        match validate::undefined(&self.program.context, text) {
            Some(message) => {
                self.error(pos.clone(), message, None);
                false
            }
            None => true,
        }
    }

    /// Warns if a variable of the user gets a second, different value, unless `AllowRedefinitionOf` lists it.
    fn warn_of_redefinition(&mut self, builtin: Option<&str>, name: &BString, text: &BString, pos: &Pos) {
        // No warning for a built-in variable, for a survey of the whole site (where it is normal that a class overrides a default), or for
        // the first assignment.
        if builtin.is_some() || self.program.is_survey || !self.program.context.is_set(name) {
            return;
        }
        let allowed = self.program.context.list("allowredefinitionof");
        let current = self.program.context.get(name);
        if !allowed.contains(name) && current.as_ref() != Some(text) {
            let message = format!("Redefinition of macro {name}={text} (or perhaps missing quote)");
            self.warn(pos.clone(), message);
        }
    }

    /// Sets a variable to its expanded text. Some built-in variables have side effects, or refuse certain texts.
    fn store(&mut self, builtin: Option<&str>, name: &BString, text: BString, pos: Pos) {
        self.program.held += text.len();
        if self.program.held > MAX_VALUE_BYTES {
            let message = format!("the variables of this policy exceed {} MiB", MAX_VALUE_BYTES >> 20);
            return self.error(pos, message, None);
        }
        match builtin {
            Some("netmask") => self.program.context.set_netmask(&text),
            Some("underscoreclasses") if text.eq_ignore_ascii_case(b"on") || text.eq_ignore_ascii_case(b"true") => {
                self.program.context.underscore_classes();
                self.program.context.set(name, text);
            }
            Some("domain") => self.program.context.set_domain(&text),
            Some("split" | "repchar") if text.len() != 1 || text == "/" => {
                let message = format!("{name} must be one character other than '/'");
                self.error(pos, message, None);
            }
            Some("cfruncommand") if !text.starts_with(b"/") && !text.starts_with(b"$") => {
                let message = format!("$(cfrunCommand) does not expand to an absolute filename: {text}");
                self.error(pos, message, Some("cfrunCommand = ( \"/opt/dsau/sbin/cfagent\" )"));
            }
            Some("cfruncommand") if self.phase == Phase::Server && !self.has_program(&text) => {
                let message = format!("$(cfrunCommand) points to a non-existent file: {text}");
                self.error(
                    pos,
                    message,
                    Some("its first word must be the program that cfrun starts on this host"),
                );
            }
            Some("repository") if !text.starts_with(b"/") && !text.contains(&b'$') => {
                self.error(pos, "File repository must be an absolute directory name", None);
            }
            _ => self.program.context.set(name, text),
        }
    }

    /// Whether the program of a command exists. True while its path has unknown references.
    fn has_program(&self, command: &[u8]) -> bool {
        let program = command.split(u8::is_ascii_whitespace).next().unwrap_or_default();
        program.contains(&b'$') || self.world.lstat(program.as_bstr()).is_some()
    }

    /// Evaluates a call in `control:`. A class function gives the text `true` or `false` there.
    /// Returns `None` after an error, and for a function that gives the variable no value.
    fn value_of(&mut self, call: &Call, variable: &BString) -> Option<BString> {
        let name = &call.name;
        match functions::find(name) {
            Some(FunctionKind::Value(_)) if call.negated => {
                let message = format!("{name} returns a value; '!' applies only to class functions");
                self.error(call.pos.clone(), message, None);
                return None;
            }
            Some(FunctionKind::Value(work)) => return self.call(&call.pos, |env| work(call, variable, env)).flatten(),
            // `PrepModule` is called only for its effect: the module sets classes and variables itself.
            Some(FunctionKind::Class(work)) if name.eq_ignore_ascii_case(b"PrepModule") => {
                self.call(&call.pos, |env| work(call, env));
                return None;
            }
            // `!= call.negated` inverts the result of `!Function(...)`.
            Some(FunctionKind::Class(work)) => {
                let holds = self.call(&call.pos, |env| work(call, env))? != call.negated;
                let hint = format!("'classes: {variable} = ( {name}(...) )' sets a class");
                let text =
                    format!("{name} in control: sets the variable {variable} to {holds}; it does not define a class");
                self.warn_with(call.pos.clone(), text, Some(hint));
                return Some(holds.to_string().into());
            }
            _ => {}
        }
        self.unknown_function(call, "control");
        None
    }
}
