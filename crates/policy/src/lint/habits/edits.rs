//! Regular expressions and new texts that are written as for sed or Python.

use bstr::ByteSlice;

use crate::lint::Lint;
use crate::{Body, EditCommand, Section};

/// A check, what is wrong, and a hint.
type Mistake = (&'static str, String, String);

pub(super) fn check(lint: &mut Lint<'_>) {
    for rule in &lint.program.rules {
        if rule.section == Section::Processes
            && rule.body != Body::SetOptionString
            && let Some((check, message, hint)) = foreign_syntax(&rule.promiser)
        {
            lint.warn(check, &rule.pos, message, &hint);
        }

        let Body::Edit(commands) = &rule.body else { continue };
        for command in commands {
            if let Some((check, message, hint)) = mistake_in(command) {
                lint.warn(check, &command.pos, message, &hint);
            }
        }
    }
}

fn mistake_in(command: &EditCommand) -> Option<Mistake> {
    let name = command.name;
    let text = command.arg.as_slice();
    if text.contains_str("${PATH}") && !name.contains("Script") {
        let message = format!("in '{}', ${{PATH}} becomes the PATH of the agent", command.arg);
        return Some(("shell-syntax", message, "write $PATH, without braces".into()));
    }
    if name.contains("Match") && !name.ends_with("Field") {
        return foreign_syntax(text).or_else(|| partial_line(command));
    }
    match name {
        "ReplaceAll" | "ReplaceFirst" => foreign_syntax(text),
        "With" | "ReplaceLineWith" => back_reference(text).or_else(|| escape_in_text(text)),
        _ if name.ends_with("Containing") || name.ends_with("Starting") => pattern_in_text(command),
        _ if name.contains("File") => None,
        _ if ["Append", "Prepend", "InsertLine", "SetLine"]
            .iter()
            .any(|start| name.starts_with(start)) =>
        {
            escape_in_text(text)
        }
        _ => None,
    }
}

/// The characters that follow a backslash.
fn escaped(text: &[u8]) -> Vec<u8> {
    let mut found = Vec::new();
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        if *byte == b'\\' {
            found.extend(bytes.next());
        }
    }
    found
}

fn foreign_syntax(pattern: &[u8]) -> Option<Mistake> {
    let escapes = escaped(pattern);
    let (what, hint) = if let Some(letter) = escapes.iter().find(|byte| b"dDAZztn".contains(byte)) {
        let hint = match letter {
            b'd' => "write [0-9]",
            b'D' => "write [^0-9]",
            b't' => "write [[:blank:]] or $(tab)",
            b'n' => "a pattern sees one line at a time",
            _ => "write ^ and $",
        };
        (format!("\\{0} matches the letter {0}", char::from(*letter)), hint)
    } else if pattern.contains_str("(?") && !pattern.contains_str("\\(?") {
        let hint = "a POSIX expression has only plain groups, and neither flags nor lookahead";
        ("(? is not understood".into(), hint)
    } else if pattern.contains_str(".*?") || pattern.contains_str(".+?") {
        (
            "a repetition always takes the longest text".into(),
            "name what may not follow, as in [^,]*",
        )
    } else if pattern.contains_str("\\(.*\\)")
        || (pattern.contains_str("\\(") && pattern.contains_str("\\|"))
        || pattern.contains_str("]\\+")
        || pattern.contains_str("s\\+")
    {
        (
            "a backslash makes (, ), | and + literal".into(),
            "this is an extended expression, as for sed -E; remove the backslashes",
        )
    } else {
        return None;
    };
    Some((
        "foreign-pattern",
        format!("in '{}', {what}", pattern.as_bstr()),
        hint.into(),
    ))
}

/// Finds a pattern that was written to be searched within a line.
fn partial_line(command: &EditCommand) -> Option<Mistake> {
    let pattern = command.arg.as_slice();
    let has_start = pattern.starts_with(b"^");
    let has_end = pattern.ends_with(b"$");
    let is_word = pattern.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    let ends_in_separator = pattern.ends_with(b"=") || pattern.ends_with(b" ") || pattern.ends_with(b"\\s");
    let may_take_rest = has_end || pattern.ends_with(b".*") || pattern.ends_with(b".+") || pattern.ends_with(b")");

    let whole = if pattern.is_empty() || pattern == b"ThisLine" {
        return None;
    } else if is_word {
        format!(".*{}.*", command.arg)
    } else if (has_start && !may_take_rest) || ends_in_separator {
        format!("{}.*", command.arg)
    } else if has_end && pattern[0].is_ascii_alphanumeric() {
        format!(".*{}", command.arg)
    } else {
        return None;
    };
    let message = format!("{} '{}' must match the whole line", command.name, command.arg);
    let hint = format!("write '{whole}', or put ^ and $ around it if that is meant");
    Some(("foreign-pattern", message, hint))
}

/// Finds a regular expression where a plain text is expected.
fn pattern_in_text(command: &EditCommand) -> Option<Mistake> {
    if !command.arg.starts_with(b"^") && !command.arg.contains_str(".*") {
        return None;
    }
    let message = format!("{} takes '{}' as plain text", command.name, command.arg);
    Some((
        "foreign-pattern",
        message,
        "use the command that ends in Matching".into(),
    ))
}

fn back_reference(text: &[u8]) -> Option<Mistake> {
    let is_numbered = escaped(text).iter().any(u8::is_ascii_digit) || text.contains_str("\\g<");
    // A password hash begins as `$6$`.
    let is_of_perl = text.find_iter("$").any(|at| match &text[at + 1..] {
        [b'1'..=b'9', b'$', b'1'..=b'9', ..] => true,
        [b'1'..=b'9', rest @ ..] => !rest.starts_with(b"$") && !rest.starts_with(b"\\$"),
        _ => false,
    });
    let is_whole_match = text.trim_with(|c| "#;/ ".contains(c)) == b"&";
    if !is_numbered && !is_of_perl && !is_whole_match {
        return None;
    }
    let message = format!(
        "'{}' is inserted as it is, because there are no back references",
        text.as_bstr()
    );
    let hint = "match only the part that changes, or use HashCommentLinesMatching to comment a line out";
    Some(("back-reference", message, hint.into()))
}

/// Within quotes, an escape is probably meant for the reader of the file.
fn escape_in_text(text: &[u8]) -> Option<Mistake> {
    let letter = escaped(text).into_iter().find(|byte| b"nt".contains(byte))?;
    if text.find_byteset(b"'\"").is_some() {
        return None;
    }
    let message = format!(
        "\\{} in '{}' is inserted as two characters",
        char::from(letter),
        text.as_bstr()
    );
    Some((
        "foreign-pattern",
        message,
        "write $(tab) for a tab, and one command for each line".into(),
    ))
}
