//! Commands that are written for an interactive bash. They run in `/bin/sh` or without a shell, each in a process of its own.

use bstr::{BStr, BString, ByteSlice};

use crate::lint::Lint;
use crate::program::uses::{self, Reader};
use crate::substitution::reference::pieces;
use crate::syntax::ast::Value;
use crate::{Pos, Rule, Section, validate};

pub(super) fn check(lint: &mut Lint<'_>) {
    let program = lint.program;
    for rule in &program.rules {
        let switch = rule.attrs.get("useshell").map(|attr| attr.value.as_bstr());
        let has_shell = !switch.is_some_and(|word| validate::is_one_of(word, &["false", "off", "no"]));
        uses::rule_texts(rule, &mut |used| {
            if used.reader == Reader::Shell && has_shell {
                check_for_sh(lint, used.text, used.pos);
            } else if used.reader == Reader::Shell {
                check_without_shell(lint, used.text, used.pos, "remove useshell=");
            }
        });
        if rule.section == Section::ShellCommands {
            check_effect(lint, rule);
        }
    }

    let calls = program
        .assignments()
        .flat_map(|line| &line.values)
        .flat_map(Value::calls);
    for call in calls.filter(|call| call.runs_command()) {
        let name = call.name.to_ascii_lowercase();
        let line = call.whole.as_bstr();
        if name.contains_str("shell") {
            check_for_sh(lint, line, &call.pos);
        } else if name.starts_with(b"exec") {
            check_without_shell(lint, line, &call.pos, "use ExecShellResult");
        } else {
            check_without_shell(lint, line, &call.pos, "use ReturnsZeroShell");
        }
    }
}

/// The line with an `x` for each reference, each quoted text and each escaped character.
fn unquoted(line: &BStr) -> BString {
    let mut bare = BString::default();
    let mut quote = None;
    for (piece, is_reference) in pieces(line) {
        let mut bytes = if is_reference { b"x".iter() } else { piece.iter() };
        while let Some(&byte) = bytes.next() {
            match (quote, byte) {
                (Some(open), _) if byte == open => quote = None,
                (None, b'\'' | b'"') => {
                    quote = Some(byte);
                    bare.push(b'x');
                }
                (None | Some(b'"'), b'\\') => {
                    bytes.next();
                    bare.push(b'x');
                }
                (None, _) => bare.push(byte),
                (Some(_), _) => {}
            }
        }
    }
    bare
}

/// The simple commands of an unquoted line, each as its words, with the program by its last name.
fn simple_commands(bare: &[u8]) -> Vec<Vec<&[u8]>> {
    let mut commands = Vec::new();
    for command in bare.fields_with(|c| ";&|\n".contains(c)) {
        let is_keyword =
            |word: &&[u8]| matches!(*word, b"!" | b"if" | b"then" | b"else" | b"do" | b"while" | b"(" | b"{");
        let mut words: Vec<_> = command.fields().skip_while(is_keyword).collect();
        if let Some(program) = words.first_mut() {
            *program = program.rsplit_str("/").next().unwrap_or_default();
            commands.push(words);
        }
    }
    commands
}

/// Whether a word has `{a,b}` or `{1..3}`.
pub(super) fn has_brace_list(word: &[u8]) -> bool {
    let inner = word.split_once_str("{").and_then(|(_, rest)| rest.split_once_str("}"));
    inner.is_some_and(|(inner, _)| inner.contains(&b',') || inner.contains_str(".."))
}

fn check_for_sh(lint: &mut Lint<'_>, line: &BStr, pos: &Pos) {
    let bare = unquoted(line);
    let of_command = |words: &Vec<&[u8]>| match words.as_slice() {
        [b"[[", ..] => Some(("[[", "write [ ... ]")),
        [b"source", ..] => Some(("source", "write . FILE")),
        [b"echo", b"-e", ..] if !bare.contains_str("/echo") => Some(("echo -e", "use printf")),
        [b"[" | b"test", ..] if words.contains(&&b"=="[..]) && !line.starts_with(b"/") => Some(("==", "write =")),
        [b"set", ..] if words.contains(&&b"pipefail"[..]) => Some(("pipefail", "write bash -o pipefail -c '...'")),
        _ if words.iter().any(|word| has_brace_list(word)) => Some(("{a,b}", "write each name out")),
        _ => None,
    };
    let operators = [
        ("&>", "write >FILE 2>&1"),
        ("<<<", "write echo TEXT | COMMAND"),
        ("<(", "use a pipe, or bash -c '...'"),
        ("|&", "write 2>&1 |"),
    ];
    let operator = operators.into_iter().find(|(operator, _)| bare.contains_str(operator));
    if let Some((what, hint)) = operator.or_else(|| simple_commands(&bare).iter().find_map(of_command)) {
        let message = format!(
            "'{}' runs in /bin/sh, which may not know {what}",
            uses::shown(&line.into())
        );
        lint.warn("shell-syntax", pos, message, hint);
    }
}

fn check_without_shell(lint: &mut Lint<'_>, line: &BStr, pos: &Pos, hint: &str) {
    let bare = unquoted(line);
    let is_operator = |word: &&[u8]| {
        matches!(*word, b"|" | b"||" | b"&&" | b"<") || word.starts_with(b">") || word.starts_with(b"2>")
    };
    if let Some(operator) = bare.fields().find(is_operator) {
        let shown = uses::shown(&line.into());
        let message = format!(
            "'{shown}' runs without a shell, so {} is an argument",
            operator.as_bstr()
        );
        lint.warn("shell-syntax", pos, message, hint);
    }
}

/// Finds commands that are meant to prepare the next rule, or to make a directory for other users.
fn check_effect(lint: &mut Lint<'_>, rule: &Rule) {
    let bare = unquoted(rule.promiser.as_bstr());
    let commands = simple_commands(&bare);
    let shown = uses::shown(&rule.promiser);
    if let [words] = commands.as_slice()
        && matches!(words[0], b"cd" | b"export" | b"umask" | b".")
    {
        let hint = "each command has a shell of its own: join them with &&, or use chdir= and umask=";
        lint.warn(
            "shell-syntax",
            &rule.pos,
            format!("'{shown}' has no effect on other rules"),
            hint,
        );
    }

    let sets_mode = |words: &Vec<&[u8]>| {
        let is_mode = |word: &&[u8]| word.starts_with(b"--mode") || (word.starts_with(b"-") && word.contains(&b'm'));
        matches!(words[0], b"chmod" | b"umask") || (words[0] == b"mkdir" && words.iter().any(is_mode))
    };
    let has_umask = rule.attrs.get("umask").is_some() || lint.program.context.is_set("umask");
    if commands.iter().any(|words| words[0] == b"mkdir") && !commands.iter().any(sets_mode) && !has_umask {
        let message = format!("'{shown}' runs with the umask 077, so no other user can enter the directory");
        lint.say("private-directory", crate::Severity::Warning, &rule.pos, message, None);
    }
}
