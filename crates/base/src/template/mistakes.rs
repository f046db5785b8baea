//! Finds mistakes that handlebars accepts, and then ignores or copies into the file. Only the checks of cfcheck(7) report them;
//! rendering does not, so a stored template keeps its result.

use std::sync::LazyLock;

use handlebars::template::{HelperTemplate, Parameter};
use regex::{Captures, Regex};

use crate::text::{Diagnostic, Pos, did_you_mean};

/// The name of a check in cfcheck(7), and what it has found.
pub type Mistake = (&'static str, Diagnostic);

/// Whether a helper is called as a block, `{{#if x}}`, or for its value, `{{len x}}`.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    Block,
    Value,
    Either,
}

/// The known helpers. Each row has their names, the fewest and the most arguments, the form, and the usage for hints.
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
    (
        &["contains_text"],
        2,
        2,
        Form::Value,
        "{{#if (contains_text x \"part\")}}",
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
    (
        &["add", "sub", "mul", "div", "min", "max"],
        2,
        usize::MAX,
        Form::Value,
        "{{NAME a b}}, with parentheses around an inner helper",
    ),
    (&["mod"], 2, 2, Form::Value, "{{mod a b}}"),
    (&["floor", "ceil", "round"], 1, 1, Form::Value, "{{NAME (mul x 0.75)}}"),
    (
        &["upper", "lower", "trim", "url_encode", "base64"],
        1,
        1,
        Form::Value,
        "{{NAME x}}, with parentheses around an inner helper",
    ),
    (&["replace"], 3, 3, Form::Value, "{{replace x \"old\" \"new\"}}"),
    (&["contains"], 2, 2, Form::Value, "{{#if (contains list \"element\")}}"),
    (&["join"], 1, 2, Form::Value, "{{join list \", \"}}"),
    (&["indent"], 2, 2, Form::Value, "{{indent text 4}}"),
    (&["lookup"], 2, 2, Form::Value, "{{lookup table key}}"),
];

fn helper_names() -> impl Iterator<Item = &'static str> {
    HELPERS.iter().flat_map(|(names, ..)| *names).copied()
}

pub fn is_helper(name: &str) -> bool {
    helper_names().any(|helper| helper == name)
}

fn mistake(check: &'static str, pos: &Pos, message: String, hint: String) -> Mistake {
    (check, Diagnostic::new(pos, message).with_hint(Some(hint)))
}

/// The mistake in a call of a helper, if there is one.
pub(super) fn in_call(call: &HelperTemplate, pos: &Pos) -> Option<Mistake> {
    let name = call.name.as_name()?;
    let count = call.params.len();
    let Some(&(_, fewest, most, form, usage)) = HELPERS.iter().find(|(names, ..)| names.contains(&name)) else {
        let hint = handlebars_form(name)
            .or_else(|| helper_for_filter(name))
            .map(String::from)
            .or_else(|| did_you_mean(name.as_bytes(), helper_names()))
            .unwrap_or("the helper comes first, as in (eq a b); cfvalues(5) lists them".into());
        return Some(mistake("unknown-helper", pos, format!("unknown helper '{name}'"), hint));
    };

    // The only option that has an effect is `includeZero=` of `if` and `unless`. Of the others, the first by name is reported.
    let has_effect = |option: &str| option == "includeZero" && matches!(name, "if" | "unless");
    let ignored_option = call.hash.keys().filter(|option| !has_effect(option)).min();
    let is_decimal = |parameter: &Parameter| matches!(parameter, Parameter::Literal(value) if value.is_f64());
    let problem = if count > most {
        format!("has {count} arguments, and uses only {most}")
    } else if count < fewest {
        "needs another argument".into()
    } else if let Some(option) = ignored_option {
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

/// A hint for a filter of Jinja that has another name here.
fn helper_for_filter(name: &str) -> Option<&'static str> {
    Some(match name {
        "urlencode" => "write {{url_encode x}}",
        "b64encode" => "write {{base64 x}}",
        "length" | "count" => "write {{len x}}",
        "to_json" | "tojson" => "write {{json x}}",
        _ => return None,
    })
}

/// A hint at what to write in handlebars instead of a Jinja statement. `None` if the keyword is not one of Jinja.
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

/// Finds tags, Jinja syntax and `$(name)` references. The alternatives without a named group match text that is to be skipped: raw
/// blocks, comments, and the `${#` of the shell.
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

/// Whether the content of a tag is a simple name, such as `dir`. Tags of Go templates and the like (`.Name`, `end`) are not. A backslash
/// before those is intended, so it is not reported.
fn is_plain(tag: &str) -> bool {
    let is_path = tag.chars().all(|c| c.is_alphanumeric() || "@_./-".contains(c));
    is_path && !tag.trim_start_matches("../").starts_with('.') && !["else", "end"].contains(&tag)
}

/// The mistakes in the text of a template, which need not compile. `is_name` knows the names of values and variables.
pub fn mistakes_in_text(file: &str, text: &str, is_name: &dyn Fn(&str) -> bool) -> Vec<Mistake> {
    let mut all = Vec::new();
    // `pos` is the line and column of the offset `counted`, and moves on from match to match.
    let mut counted = 0;
    let mut pos = Pos {
        file: file.into(),
        line: 1,
        col: 1,
    };
    for found in SYNTAX.iter().flat_map(|syntax| syntax.captures_iter(text)) {
        let before = &text[..found.get_match().start()];
        for byte in before[counted..].bytes() {
            if byte == b'\n' {
                pos.line += 1;
                pos.col = 1;
            } else {
                pos.col += 1;
            }
        }
        counted = before.len();
        all.extend(in_match(&found, before, &pos, is_name));
    }
    all
}

/// The mistake in one match of [`SYNTAX`], if there is one. `before` is all text before the match.
fn in_match(found: &Captures<'_>, before: &str, pos: &Pos, is_name: &dyn Fn(&str) -> bool) -> Option<Mistake> {
    let group = |name: &str| found.name(name).map(|group| group.as_str().trim());
    let report = |check, message: &str, hint: &str| Some(mistake(check, pos, message.into(), hint.into()));

    if let Some(keyword) = group("statement") {
        let message = format!("the Jinja statement {{% {keyword} %}} is copied into the file");
        return report("jinja-syntax", &message, handlebars_form(keyword)?);
    }
    if group("comment").is_some() {
        return report(
            "jinja-syntax",
            "this Jinja comment is copied into the file",
            "write {{! comment }}",
        );
    }
    if let Some(name) = group("reference")
        && is_name(name)
    {
        let message = format!("$({name}) is not expanded in a template");
        return report("unexpanded-reference", &message, &format!("write {{{{{name}}}}}"));
    }

    // A single backslash escapes a tag. Within a word, as in `C:\{{dir}}`, that is probably not intended.
    if let Some(before_escape) = before.strip_suffix('\\')
        && !before_escape.ends_with('\\')
    {
        let name = group("tag")?;
        let is_in_word = before_escape.ends_with(|c: char| c.is_alphanumeric() || ":}.$".contains(c));
        if !is_in_word || !is_plain(name) {
            return None;
        }
        let message = format!("the backslash is dropped, and {{{{{name}}}}} stays text");
        let hint = format!(r"write \\{{{{{name}}}}} for a backslash and the value");
        return report("template-braces", &message, &hint);
    }
    if group("triple").is_some() {
        let hint = "write { {{~name~}} } for a value in braces, or else {{name}}";
        return report("template-braces", "the third pair of braces is dropped", hint);
    }

    // A bar before the first quote is a Jinja filter, unless it belongs to `as |item|`.
    let code = group("tag")?.split(['"', '\'']).next()?;
    if code.contains('|') && !code.contains(" as") {
        let hint = "write the helper first, as in {{default x \"text\"}} and {{join list \",\"}}";
        return report("jinja-syntax", "handlebars has no filters", hint);
    }
    None
}
