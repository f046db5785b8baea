//! What handlebars accepts, and then ignores or copies into the file. Only checks report it, so a stored template keeps its result.

use std::sync::LazyLock;

use handlebars::template::{HelperTemplate, Parameter};
use regex::Regex;

use crate::text::{Diagnostic, Pos, did_you_mean};

/// The name of a check in cfcheck(7), and what it has found.
pub type Mistake = (&'static str, Diagnostic);

#[derive(Clone, Copy, PartialEq)]
enum Form {
    Block,
    Value,
    Either,
}

/// The names, the fewest and most arguments, the form, and the usage.
const HELPERS: &[(&[&str], usize, usize, Form, &str)] = &[
    (
        &["if", "unless"],
        1,
        1,
        Form::Block,
        "{{#NAME x}}, or a condition in parentheses: {{#NAME (eq a \"b\")}}, (and a b), (not a)",
    ),
    (
        &["each", "with"],
        1,
        1,
        Form::Block,
        "{{#NAME x}} or {{#NAME x as |item|}}",
    ),
    (&["raw"], 0, 0, Form::Block, "{{{{raw}}}} ... {{{{/raw}}}}"),
    (
        &["eq", "ne", "gt", "gte", "lt", "lte"],
        2,
        2,
        Form::Either,
        "(NAME a b), and combine several with (or ...) or (and ...)",
    ),
    (
        &["version_eq", "version_gt", "version_gte", "version_lt", "version_lte"],
        2,
        2,
        Form::Value,
        "{{#if (NAME a \"1.10\")}}",
    ),
    (&["and", "or"], 2, usize::MAX, Form::Either, "(NAME a b)"),
    (&["not"], 1, 1, Form::Either, "(not a) or (not (eq a b))"),
    (
        &["first", "json", "len"],
        1,
        1,
        Form::Value,
        "{{NAME x}}, with parentheses around an inner helper",
    ),
    (
        &["default"],
        2,
        2,
        Form::Value,
        "{{default x \"text\"}} or {{default x (default y \"text\")}}",
    ),
    (&["join"], 1, 2, Form::Value, "{{join list \", \"}}"),
    (&["indent"], 2, 2, Form::Value, "{{indent text 4}}"),
    (&["lookup"], 2, 2, Form::Value, "{{lookup table key}}"),
];

fn helper_names() -> impl Iterator<Item = &'static str> {
    HELPERS.iter().flat_map(|helper| helper.0).copied()
}

pub fn is_helper(name: &str) -> bool {
    helper_names().any(|helper| helper == name)
}

fn mistake(check: &'static str, pos: &Pos, message: String, hint: String) -> Mistake {
    (check, Diagnostic::new(pos, message).with_hint(Some(hint)))
}

pub(super) fn in_call(call: &HelperTemplate, pos: &Pos) -> Option<Mistake> {
    let name = call.name.as_name()?;
    let count = call.params.len();
    let Some(&(_, fewest, most, form, usage)) = HELPERS.iter().find(|helper| helper.0.contains(&name)) else {
        let hint = handlebars_form(name)
            .map(String::from)
            .or_else(|| did_you_mean(name.as_bytes(), helper_names()))
            .unwrap_or("the helper comes first, as in (eq a b); cfvalues(5) lists them".into());
        return Some(mistake("unknown-helper", pos, format!("unknown helper '{name}'"), hint));
    };

    let option = call
        .hash
        .keys()
        .filter(|key| *key != "includeZero" || !matches!(name, "if" | "unless"))
        .min();
    let is_decimal = |parameter: &Parameter| matches!(parameter, Parameter::Literal(value) if value.is_f64());
    let problem = if count > most {
        format!("has {count} arguments, and uses only {most}")
    } else if count < fewest {
        "needs another argument".into()
    } else if let Some(option) = option {
        format!("ignores {option}=")
    } else if call.block_param.is_some() && !matches!(name, "each" | "with") {
        "ignores the names after 'as'".into()
    } else if call.block && form == Form::Value {
        "ignores the content of its block".into()
    } else if !call.block && form == Form::Block {
        "does nothing without a block".into()
    } else if name.starts_with("version_") && call.params.iter().any(is_decimal) {
        "needs a version in quotes, because the number 1.10 is 1.1".into()
    } else {
        return None;
    };
    let hint = format!("write {}", usage.replace("NAME", name));
    Some(mistake("helper-arguments", pos, format!("'{name}' {problem}"), hint))
}

pub(super) fn in_loop_variable(name: &str, pos: &Pos) -> Option<Mistake> {
    let hint = "a loop has @key, @index, @first and @last, and @root.NAME is a name of the host";
    let is_known = ["key", "index", "first", "last", "root"].contains(&name);
    (!is_known).then(|| mistake("unknown-name", pos, format!("@{name} is never set"), hint.into()))
}

/// What takes the place of a Jinja statement.
fn handlebars_form(keyword: &str) -> Option<&'static str> {
    Some(match keyword {
        "if" => "write {{#if x}} or {{#if (eq a \"b\")}}",
        "elif" => "write {{else if x}}",
        "else" => "write {{else}}",
        "endif" => "write {{/if}}",
        "for" => "write {{#each list as |item|}}",
        "endfor" => "write {{/each}}",
        _ => match keyword.trim_start_matches("end") {
            "raw" => "write {{{{raw}}}} ... {{{{/raw}}}}",
            "set" | "with" | "do" => "put the value into values/, or write {{#with x as |name|}} ... {{/with}}",
            "macro" | "call" => "write {{#*inline \"name\"}} ... {{/inline}}, and {{> name}} to use it",
            "block" | "extends" | "from" | "import" | "import_yaml" | "include" => {
                "a template reads no other file; copy the text here"
            }
            "autoescape" | "break" | "continue" | "filter" => {
                "handlebars has no such statement; cfvalues(5) lists its helpers"
            }
            _ => return None,
        },
    })
}

/// The alternatives without a name are text that is skipped.
static SYNTAX: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(
        r"(?xs)
          \{\{\{\{ .*? \{\{\{\{/[^}]*\}\}\}\}
        | \{\{!-- .*? --\}\}
        | \{\{! .*? \}\}
        | (?<triple> \{\{\{ [^{}]* ) \}\}\}
        | \{\{ (?<tag> [^{}]* ) \}\}
        | \{%[-+]? [[:space:]]* (?<statement> [a-z_]{2,} ) (?: [^%] | %[^}] )*? %\}
        | \$\{\#
        | (?<comment> \{\# ) (?: [-[:space:]] .*? | [^}\n]* ) \#\}
        | \$\( (?<reference> [[:word:].-]+ ) \)",
    )
    .ok()
});

/// False for the tags of Go templates and the like, which are escaped on purpose.
fn is_plain(tag: &str) -> bool {
    let is_path = tag.chars().all(|c| c.is_alphanumeric() || "@_./-".contains(c));
    is_path && !tag.trim_start_matches("../").starts_with('.') && !["else", "end"].contains(&tag)
}

/// The mistakes in the text of a template, which need not compile. `is_name` knows the names of values and variables.
pub fn mistakes_in_text(file: &str, text: &str, is_name: &dyn Fn(&str) -> bool) -> Vec<Mistake> {
    let mut all = Vec::new();
    let mut counted = 0;
    let mut pos = Pos {
        file: file.into(),
        line: 1,
        col: 1,
    };
    for found in SYNTAX.iter().flat_map(|syntax| syntax.captures_iter(text)) {
        let before = &text[..found.get_match().start()];
        for byte in before[std::mem::replace(&mut counted, before.len())..].bytes() {
            (pos.line, pos.col) = if byte == b'\n' {
                (pos.line + 1, 1)
            } else {
                (pos.line, pos.col + 1)
            };
        }

        let group = |name: &str| found.name(name).map(|group| group.as_str().trim());
        let before_escape = before.strip_suffix('\\').filter(|rest| !rest.ends_with('\\'));
        let is_in_word = |rest: &str| rest.ends_with(|c: char| c.is_alphanumeric() || ":}.$".contains(c));
        let is_filter = |tag: &&str| {
            tag.split(['"', '\''])
                .next()
                .is_some_and(|code| code.contains('|') && !code.contains(" as"))
        };
        let (check, message, hint) = if let Some(keyword) = group("statement") {
            let Some(hint) = handlebars_form(keyword) else { continue };
            (
                "jinja-syntax",
                format!("the Jinja statement {{% {keyword} %}} is copied into the file"),
                hint.into(),
            )
        } else if group("comment").is_some() {
            (
                "jinja-syntax",
                "this Jinja comment is copied into the file".into(),
                "write {{! comment }}".into(),
            )
        } else if let Some(name) = group("reference").filter(|name| is_name(name)) {
            (
                "unexpanded-reference",
                format!("$({name}) is not expanded in a template"),
                format!("write {{{{{name}}}}}"),
            )
        } else if let Some(rest) = before_escape {
            let is_meant = |name: &&str| is_in_word(rest) && is_plain(name);
            let Some(name) = group("tag").filter(is_meant) else {
                continue;
            };
            let hint = format!(r"write \\{{{{{name}}}}} for a backslash and the value");
            (
                "template-braces",
                format!("the backslash is dropped, and {{{{{name}}}}} stays text"),
                hint,
            )
        } else if group("triple").is_some() {
            let hint = "write { {{~name~}} } for a value in braces, or else {{name}}";
            (
                "template-braces",
                "the third pair of braces is dropped".into(),
                hint.into(),
            )
        } else if group("tag").filter(is_filter).is_some() {
            let hint = "write the helper first, as in {{default x \"text\"}} and {{join list \",\"}}";
            ("jinja-syntax", "handlebars has no filters".into(), hint.into())
        } else {
            continue;
        };
        all.push(mistake(check, &pos, message, hint));
    }
    all
}
