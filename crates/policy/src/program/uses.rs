//! Where a policy uses classes and variables, and which program reads each text.

use bstr::{BStr, BString, ByteSlice};

use crate::keywords::builtin_variables;
use crate::syntax::ast::{Assignment, Value};
use crate::syntax::lexer::Cursor;
use crate::{Body, ClassExpr, EditCommand, Pos, Program, Rule, Section};

/// The reader of a text after its expansion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// Only the agent.
    Agent,
    /// A shell, which has its own `$(…)` and `${…}`.
    Shell,
    /// Programs that read an edited file, in any language.
    Other,
}

/// A text that may contain references.
pub(crate) struct Used<'a> {
    pub text: &'a BStr,
    pub pos: &'a Pos,
    pub reader: Reader,
}

/// Calls `look` for each text of a program that may contain references.
pub(crate) fn texts<'a>(program: &'a Program, look: &mut dyn FnMut(Used<'a>)) {
    unconditional_texts(program, look);
    for rule in program.rules.iter().filter(|rule| rule.has_conditions()) {
        rule_texts(rule, look);
    }
}

/// As [`texts`], without the rules with `when=`, which need their values only where they apply.
pub(crate) fn unconditional_texts<'a>(program: &'a Program, look: &mut dyn FnMut(Used<'a>)) {
    for assignment in program.assignments() {
        assignment_texts(assignment, look);
    }
    for entry in &program.sequence {
        let reader = Reader::Agent;
        look(Used {
            text: entry.text.as_bstr(),
            pos: &entry.pos,
            reader,
        });
    }

    for rule in program.rules.iter().filter(|rule| !rule.has_conditions()) {
        rule_texts(rule, look);
    }
}

pub(crate) fn assignment_texts<'a>(assignment: &'a Assignment, look: &mut dyn FnMut(Used<'a>)) {
    let mut visit = |text: &'a BString, pos: &'a Pos, is_command: bool| {
        let text = text.as_bstr();
        let reader = if is_command { Reader::Shell } else { Reader::Agent };
        look(Used { text, pos, reader });
    };
    for value in &assignment.values {
        if let Value::Word(text, pos) | Value::Text(text, pos) = value {
            let command_prefix = if assignment.groups { "/" } else { "exec /" };
            visit(text, pos, text.starts_with_str(command_prefix));
        }

        for call in value.calls() {
            visit(&call.whole, &call.pos, call.runs_command());
        }
    }
}

pub(crate) fn rule_texts<'a>(rule: &'a Rule, look: &mut dyn FnMut(Used<'a>)) {
    let agent = Reader::Agent;
    let mut visit = |text: &'a BString, pos: &'a Pos, reader: Reader| {
        let text = text.as_bstr();
        look(Used { text, pos, reader });
    };
    let promiser_reader = if rule.section == Section::ShellCommands {
        Reader::Shell
    } else {
        agent
    };
    visit(&rule.promiser, &rule.pos, promiser_reader);
    for attr in &rule.attrs.0 {
        let is_command = matches!(
            attr.name,
            "unless" | "validate" | "health" | "drain" | "undrain" | "build" | "migrate"
        );
        visit(&attr.value, &attr.pos, if is_command { Reader::Shell } else { agent });
    }

    match &rule.body {
        Body::Link { to, .. } => visit(to, &rule.pos, agent),
        Body::Restart(command) => visit(command, &rule.pos, Reader::Shell),
        Body::Edit(commands) => {
            for command in commands {
                visit(&command.arg, &command.pos, reader_of_argument(command));
            }
        }
        Body::Call(args) => {
            for arg in args {
                visit(arg, &rule.pos, agent);
            }
        }
        Body::Pairs(pairs) => {
            for (_, value, pos) in pairs {
                visit(value, pos, agent);
            }
        }
        Body::Words(words) | Body::Members(words) => {
            for (word, pos) in words {
                visit(word, pos, agent);
            }
        }
        Body::None | Body::SetOptionString => {}
    }
}

/// The reader of an edit command's argument: text that goes into the file is for the readers of the file.
fn reader_of_argument(command: &EditCommand) -> Reader {
    // Commands with these words in their name take a path, a class or a setting, which only the agent reads. The exception is a
    // command that ends in `Matching`: it takes a pattern for the lines of the file.
    let agent_words = [
        "File",
        "Class",
        "Defined",
        "Script",
        "Split",
        "Repository",
        "Mode",
        "Elapsed",
        "After",
        "Umask",
    ];
    if agent_words.iter().any(|part| command.name.contains(part)) && !command.name.ends_with("Matching") {
        Reader::Agent
    } else {
        Reader::Other
    }
}

/// A reference to a variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reference<'a> {
    /// The name without scope and index: `x` of `$(x[k])` and `$(main.x)`.
    pub name: &'a BStr,
    pub scope: Option<&'a BStr>,
    pub written: &'a BStr,
}

/// Every reference in a text, including nested ones. Invalid variable names are skipped.
pub(crate) fn references(text: &[u8]) -> Vec<Reference<'_>> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(next) = text[at..].find_byte(b'$').map(|next| at + next) {
        at = next + 1;
        let len = Cursor::reference_len(&text[next..]);
        if len < "$(x)".len() {
            continue;
        }

        // `inner` is the text between the brackets, and `inner[..end]` is the name at its start.
        let written = &text[next..next + len];
        let inner = &written[2..len - 1];
        let end = inner
            .iter()
            .position(|byte| !(byte.is_ascii_alphanumeric() || *byte == b'_' || *byte == b'.'))
            .unwrap_or(inner.len());
        // There must be a name, and only an index may follow it. That skips `${#x}` and `${x:-y}`, which belong to a shell, and the outer
        // reference of `$(x$(y))`, whose name is not known before the run.
        if end == 0 || !matches!(inner.get(end), None | Some(b'[')) {
            continue;
        }

        let (scope, name) = match inner[..end].split_once_str(".") {
            Some((scope, name)) => (Some(scope.as_bstr()), name),
            None => (None, &inner[..end]),
        };
        found.push(Reference {
            name: name.as_bstr(),
            scope,
            written: written.as_bstr(),
        });
    }
    found
}

/// The references in a text as they are written, such as `$(x[$(k)])`.
pub fn variables_in(text: &BStr) -> Vec<&BStr> {
    references(text)
        .into_iter()
        .map(|reference| reference.written)
        .collect()
}

/// Calls `look` for each class predicate, and for class expressions in groups and edit commands, with their section.
pub(crate) fn predicates(program: &Program, look: &mut dyn FnMut(&ClassExpr, &Pos, Option<Section>)) {
    let Some(text) = &program.text else { return };
    for predicate in &text.predicates {
        look(&predicate.class, &predicate.pos, predicate.section);
    }
    for assignment in text.assignments.iter().filter(|assignment| assignment.groups) {
        for value in &assignment.values {
            if let Some(class) = member(value) {
                look(&class, value.pos(), Some(Section::Groups));
            }
        }
    }

    for rule in &program.rules {
        let Body::Edit(commands) = &rule.body else { continue };
        for command in commands {
            if matches!(command.name, "BeginGroupIfDefined" | "BeginGroupIfNotDefined")
                && let Ok(class) = ClassExpr::parse(&command.arg)
            {
                look(&class, &command.pos, Some(Section::EditFiles));
            }
        }
    }
}

/// The class expression of a group member. `None` for netgroups, commands, variables and function calls by themselves.
pub(crate) fn member(value: &Value) -> Option<ClassExpr> {
    let word = match value {
        Value::Expression(expression) => return Some(expression.asked.clone()),
        Value::Word(word, _) => word.as_slice(),
        Value::Text(..) | Value::Call(_) => return None,
    };
    let word = word.trim_prefix(b"-");
    // A netgroup begins with `+` or `@`, and a command with `/`.
    let may_be_class = !word.is_empty() && !word.contains(&b'$') && !b"+@/".contains(&word[0]);
    if may_be_class {
        ClassExpr::parse(word).ok()
    } else {
        None
    }
}

/// An assignment on one line, with shortened values.
pub(crate) fn written(assignment: &Assignment) -> String {
    let value = |value: &Value| match value {
        Value::Word(text, _) => shown(text),
        Value::Text(text, _) => format!("\"{}\"", shown(text)),
        Value::Call(call) => format!("{}({})", call.name, shown(&call.whole)),
        Value::Expression(expression) => shown(&expression.written),
    };
    let mut values: Vec<String> = assignment.values.iter().take(10).map(value).collect();
    if assignment.values.len() > values.len() {
        values.push("...".into());
    }
    format!("{} = ( {} )", assignment.name, values.join(" "))
}

/// Classes named outside of predicates: `AbortClasses`, `schedule`, `sendclasses=` and similar.
pub(crate) fn named_elsewhere(program: &Program) -> Vec<BString> {
    let mut found = Vec::new();
    for setting in ["AbortClasses", "schedule"] {
        for word in program.context.list(setting) {
            match ClassExpr::parse(&word) {
                Ok(class) => found.extend(class.names().into_iter().map(BString::from)),
                Err(_) => found.extend(crate::class_list(&word)),
            }
        }
    }

    for rule in &program.rules {
        for attr in rule.attrs.all("sendclasses") {
            found.extend(crate::class_list(&attr.value));
        }
        let functions_of_classes = ["ReturnClasses", "UnsetState", "ShowState"];
        if let Body::Call(args) = &rule.body
            && functions_of_classes
                .iter()
                .any(|name| rule.promiser.eq_ignore_ascii_case(name.as_bytes()))
        {
            found.extend(args.iter().flat_map(|arg| crate::class_list(arg)));
        }
    }
    found
}

/// Whether the policy reads the list of all classes, so that each class counts as used. True if the text was not kept, because
/// then it cannot be ruled out.
pub(crate) fn looks_at_all(program: &Program) -> bool {
    let Some(text) = &program.text else { return true };
    let calls_class_match = |value: &Value| {
        value
            .calls()
            .iter()
            .any(|call| call.name.eq_ignore_ascii_case(b"ClassMatch"))
    };
    let mentions_allclasses =
        |source: &crate::syntax::source::Source| source.bytes.to_ascii_lowercase().contains_str("allclasses");
    text.assignments
        .iter()
        .any(|assignment| assignment.values.iter().any(calls_class_match))
        || text.sources.iter().any(mentions_allclasses)
}

/// Whether the language or the machine sets this variable.
pub(crate) fn is_special(name: &[u8]) -> bool {
    let machine_prefixes: [&[u8]; 5] = [b"value_", b"average_", b"stddev_", b"ipv4", b"env_"];
    builtin_variables::own(name).is_some()
        || builtin_variables::character(name).is_some()
        || name.eq_ignore_ascii_case(b"allclasses")
        || machine_prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Shortens a text to one line for a message.
pub(crate) fn shown(text: &BString) -> String {
    let line = text.lines().next().unwrap_or_default();
    let mut shown: String = line.to_str_lossy().chars().take(60).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    shown
}

/// Variables named without a `$`: in `IsDefined(x)`, `MethodParameters`, `AllowRedefinitionOf`.
pub(crate) fn asked_by_name(program: &Program) -> Vec<BString> {
    let mut found = Vec::new();
    for assignment in program.assignments() {
        for value in &assignment.values {
            for call in value
                .calls()
                .iter()
                .filter(|call| call.name.eq_ignore_ascii_case(b"IsDefined"))
            {
                let name = call.whole.split(|byte| *byte == b'[').next().unwrap_or_default();
                found.push(name.into());
            }
            if let Value::Word(text, _) | Value::Text(text, _) = value
                && matches!(
                    builtin_variables::own(&assignment.name),
                    Some("methodparameters" | "allowredefinitionof")
                )
            {
                found.push(text.clone());
            }
        }
    }
    found
}
