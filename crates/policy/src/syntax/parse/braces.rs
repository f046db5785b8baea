//! Parses `name = ( … )` of `control:` and `groups:`, and the `{ … }` groups of `editfiles:`, `filters:`, `strategies:`
//! and `acl:`.

use bstr::{BString, ByteSlice};

use super::{Parser, member};
use crate::keywords::edit;
use crate::syntax::ast::{Assignment, Stmt, Value};
use crate::syntax::call;
use crate::syntax::condition::{self, WHEN};
use crate::syntax::lexer::{is_blank, is_quote};
use crate::{Attr, Body, EditCommand, Pos, Section};

/// Further errors of one group of `editfiles:` are dropped.
const MAX_EDIT_ERRORS: usize = 100;

impl<'a> Parser<'a> {
    /// Reads `name = ( value … )`. `groups` is true in `groups:`, and false in `control:`.
    pub(super) fn assignment(&mut self, groups: bool) {
        let pos = self.pos();
        let rest = self.cursor.rest();
        let len = name_len(rest);
        if len == 0 || !self.list_follows(len) {
            return self.no_assignment(pos, len);
        }

        let name: BString = rest[..len].into();
        self.cursor.at += len;
        self.cursor.skip_blank();
        self.cursor.at += 1; // '='
        self.cursor.skip_blank();

        let open = self.pos();
        self.cursor.at += 1; // '('
        let values = self.values(&open, &name, groups);
        if self.class_valid {
            let class = self.class.clone();
            self.out.stmts.push(Stmt::Assign(Assignment {
                groups,
                class,
                name,
                values,
                pos,
            }));
        }
    }

    /// Whether `= (` follows a name of this length.
    fn list_follows(&mut self, len: usize) -> bool {
        let at = self.cursor.at;
        self.cursor.at += len;
        self.cursor.skip_blank();
        let mut found = false;
        if self.cursor.peek() == Some(b'=') {
            self.cursor.at += 1;
            self.cursor.skip_blank();
            found = self.cursor.peek() == Some(b'(');
        }
        self.cursor.at = at;
        found
    }

    /// Reports and skips a statement that is not `name = ( … )`. `len` is the length of the valid name at its start.
    fn no_assignment(&mut self, pos: Pos, len: usize) {
        let run = self.cursor.run();
        let word: BString = run.into();
        // `whole` is the length of what was meant as the name. For `my-var=(`, it is 6, while `len` is 2.
        let whole = run.find_byteset(b"=(").unwrap_or(run.len());
        if whole > len && !word.ends_with(b":") && self.list_follows(whole) {
            // A list follows, so this is a name with a character that names do not have.
            let name: BString = run[..whole].into();
            let bad = name[len..].chars().next().unwrap_or_default();
            let message =
                format!("syntax error: invalid character '{bad}' in name '{name}' (expected letters, digits and '_')");
            let hint = format!("did you mean '{}'?", crate::canonify(&name));
            self.error(pos, message, Some(hint));
            self.cursor.at += whole;
            self.cursor.skip_blank();
            self.cursor.at += 1; // '='
            self.cursor.skip_blank();

            let open = self.pos();
            self.cursor.at += 1; // '('
            // The list is read only to skip it.
            let _ = self.values(&open, &name, false);
            return;
        }

        self.cursor.at += run.len();
        let line_end = self.cursor.rest().find_byte(b'\n').unwrap_or(self.cursor.rest().len());
        let line = &self.cursor.rest()[..line_end];
        let message = if word.ends_with(b":") {
            format!("There seems to be an action or class syntax error: {word}")
        } else if len > 0 && line.trim_start().starts_with(b"=") {
            format!("syntax error: the value of '{word}' must be in parentheses")
        } else {
            format!("syntax error: '{word}' is not an assignment")
        };

        let hint = Some("variables and classes are set by 'name = ( value )'".into());
        if self.is_line_without_error(&pos) {
            self.error(pos, message, hint);
        }
        if !word.ends_with(b":") {
            self.cursor.skip_line();
        }
    }

    /// Reads the values of a list, and its closing bracket. `open` and `name` are for the error if that bracket is missing.
    fn values(&mut self, open: &Pos, name: &BString, groups: bool) -> Vec<Value> {
        let mut values = Vec::new();
        self.muted = false;
        loop {
            self.cursor.skip_blank();
            let pos = self.pos();
            let Some(byte) = self.cursor.peek() else {
                self.unclosed(open, name);
                return values;
            };
            if byte == b')' {
                self.cursor.at += 1;
                return values;
            }
            if self.next_statement() {
                self.unclosed(open, name);
                return values;
            }

            if is_quote(byte) {
                match self.quoted() {
                    Some(text) => values.push(Value::Text(text, pos)),
                    None => return values,
                }
                continue;
            }

            // People write lists with commas. Outside of groups, a comma is skipped only after a call or a quoted text.
            let is_separator = groups || matches!(values.last(), Some(Value::Call(_) | Value::Text(..)));
            if byte == b',' && is_separator {
                self.cursor.at += 1;
                continue;
            }
            // The value is the first of these that fits: an expression with calls (only in groups), a single call, or a word.
            let expression = if groups {
                member::expression(&mut self.cursor)
            } else {
                None
            };
            match expression {
                Some(Ok(expression)) => {
                    values.push(expression);
                    continue;
                }
                Some(Err(message)) => {
                    self.error(pos, message, None);
                    self.cursor.skip_line();
                    return values;
                }
                None => {}
            }

            match call::read(&mut self.cursor) {
                Some(Ok(call)) => values.push(Value::Call(call)),
                Some(Err(message)) => {
                    self.error(pos, format!("syntax error: {message}"), None);
                    self.cursor.skip_line();
                    return values;
                }
                None => {
                    let word = self.cursor.list_word();
                    values.push(Value::Word(word.into(), pos));
                }
            }
        }
    }

    /// Whether the next statement begins here, which means that the closing bracket is missing. That is so if a line begins with a
    /// section keyword, with a predicate such as `web::`, or with `name = (`.
    fn next_statement(&mut self) -> bool {
        if let Some(word) = self.cursor.keyword()
            && Section::from_keyword(word).is_some()
            && self.cursor.first_on_line()
        {
            return true;
        }
        if !self.cursor.first_on_line() {
            return false;
        }

        let run = self.cursor.run();
        if run.ends_with(b"::")
            && run
                .iter()
                .all(|byte| crate::classes::expression::is_class_byte(*byte) || *byte == b':')
        {
            return run.len() > 2;
        }
        let len = name_len(self.cursor.rest());
        len > 0 && self.list_follows(len)
    }

    fn unclosed(&mut self, open: &Pos, name: &BString) {
        let text = format!("syntax error: missing ')' after '{name} = ('");
        self.error(open.clone(), text, Some("')' closes a list".into()));
    }

    /// A `{ … }` group.
    pub(super) fn braces(&mut self, section: Section) {
        let open = self.pos();
        let run = self.cursor.run();
        if self.cursor.peek() != Some(b'{') {
            self.cursor.at += run.len();
            if run.ends_with(b":") {
                let text = format!("There seems to be an action or class syntax error: {}", run.as_bstr());
                self.error(open, text, None);
            } else if self.is_line_without_error(&open) {
                let text = format!("syntax error: '{}' is outside of braces", run.as_bstr());
                let hint = if section == Section::EditFiles && run.starts_with(b"when=") {
                    "put when= inside the braces, after the name of the file".into()
                } else {
                    format!("{}: holds {{ … }} groups", section.name())
                };
                self.error(open, text, Some(hint));
            }
            self.muted = true;
            return;
        }

        self.muted = false;
        self.cursor.at += 1;
        self.cursor.skip_blank();
        let pos = self.pos();
        let quoted = self.cursor.peek().is_some_and(is_quote);
        let name: Option<BString> = match self.cursor.peek() {
            Some(b'}') | None => None,
            Some(_) if quoted => self.quoted(),
            Some(_) => Some(self.brace_word().into()),
        };
        let Some(name) = name else {
            let what = if section == Section::EditFiles { "file" } else { "name" };
            self.error(
                open,
                format!("syntax error: expected a {what} after the opening brace"),
                None,
            );
            self.cursor.skip_line();
            return;
        };

        let mut attrs = Vec::new();
        let body = match section {
            Section::EditFiles => self.edit_body(&open, &mut attrs),
            Section::Acl => self.word_body(&open),
            _ => self.pair_body(&open),
        };
        // `late` has the errors of the body. `begin` first finishes the previous rule, and would give them to that rule, so they are
        // set aside for the call.
        let late = std::mem::take(&mut self.late);
        self.begin(name, quoted, body, pos);
        if let Some(rule) = &mut self.rule {
            rule.attrs.0 = attrs;
        }
        self.late = late;
        self.flush();
    }

    /// Reads a word inside braces. An unmatched `}` at its end closes the group, and is left unread.
    fn brace_word(&mut self) -> &'a [u8] {
        let run = self.cursor.run();
        let mut len = run.len();
        if run.ends_with(b"}")
            && run.iter().filter(|b| **b == b'{').count() < run.iter().filter(|b| **b == b'}').count()
        {
            len -= 1;
        }
        self.cursor.at += len;
        &run[..len]
    }

    /// Skips blanks, and says whether the group goes on. False after the closing `}`. Also false, with an error, if that brace is missing:
    /// at the end of the file, or where a line begins with a lone `{` or has only a section keyword.
    fn has_more_in_braces(&mut self, open: &Pos) -> bool {
        self.cursor.skip_blank();
        match self.cursor.peek() {
            Some(b'}') => {
                self.cursor.at += 1;
                return false;
            }
            None => {}
            Some(b'{') => {
                // A lone `{` at the start of a line opens the next group. Any other `{` belongs to this group.
                let next = self.cursor.peek_at(1);
                if next.is_some_and(|byte| !is_blank(byte)) || !self.cursor.first_on_line() {
                    return true;
                }
            }
            Some(_) => {
                // A section keyword begins the next section only if it is alone on its line, apart from a comment.
                let begins_section = self.cursor.first_on_line()
                    && self.cursor.keyword().is_some_and(|word| {
                        let rest = &self.cursor.rest()[word.len() + 1..];
                        let line = &rest[..rest.find_byte(b'\n').unwrap_or(rest.len())];
                        Section::from_keyword(word).is_some() && line.trim_start().first().is_none_or(|b| *b == b'#')
                    });
                if !begins_section {
                    return true;
                }
            }
        }

        self.error(
            open.clone(),
            "syntax error: missing closing brace",
            Some("'}' closes it".into()),
        );
        false
    }

    /// Reads the commands of an edit, and adds its conditions to `attrs`.
    fn edit_body(&mut self, open: &Pos, attrs: &mut Vec<Attr>) -> Body {
        let mut commands = Vec::new();
        let errors_before = self.out.errors.len();
        while self.has_more_in_braces(open) {
            let pos = self.pos();
            if self.cursor.peek().is_some_and(is_quote) {
                let _ = self.quoted();
                self.edit_error(pos, "quoted text without an edit command".into(), None);
                continue;
            }

            if self.is_at_condition() {
                attrs.extend(self.edit_condition());
                if !commands.is_empty() {
                    let message = "when= is for the whole file, so it must precede the commands".into();
                    self.edit_error(
                        pos,
                        message,
                        Some("give each condition a { … } group of its own".into()),
                    );
                }
                continue;
            }

            let word: BString = self.brace_word().into();
            if word.is_empty() {
                self.cursor.at += 1;
                continue;
            }
            // `find` gives the name of the command, and whether it takes an argument.
            match edit::find(&word) {
                Some((name, true)) => {
                    if let Some(arg) = self.edit_argument(name, &pos) {
                        commands.push(EditCommand { name, arg, pos });
                    }
                }
                Some((name, false)) => {
                    if self.edit_switch(name, &pos) {
                        let arg = BString::default();
                        commands.push(EditCommand { name, arg, pos });
                    }
                }
                None if word.starts_with(b"/") => {
                    self.edit_error(pos, format!("Multiple filenames in editfiles: {word}"), None);
                }
                None => {
                    self.cursor.skip_blank();
                    if self.cursor.peek().is_some_and(is_quote) {
                        let _ = self.quoted();
                    }
                    // Beyond the limit the error is dropped, so the search for a hint is saved.
                    let hint = if self.late.len() < MAX_EDIT_ERRORS {
                        edit::hint(&word)
                    } else {
                        None
                    };
                    self.edit_error(pos, format!("Unknown edit action \"{word}\""), hint);
                }
            }
        }

        // Wrongly nested commands may only be a consequence of the errors above, so check the structure only if there are none.
        if self.late.is_empty() && self.out.errors.len() == errors_before {
            for (pos, message) in edit::check(&commands) {
                self.edit_error(pos, message, None);
            }
        }
        commands.shrink_to_fit();
        Body::Edit(commands)
    }

    fn is_at_condition(&self) -> bool {
        self.cursor
            .option_name()
            .is_some_and(|name| name.eq_ignore_ascii_case(WHEN.as_bytes()))
    }

    /// Reads `when=` within the braces of an edit. A closing brace that follows without a blank is left unread.
    fn edit_condition(&mut self) -> Option<Attr> {
        let start = self.cursor.at;
        let closes_group = self.cursor.run().len() > self.brace_word().len();
        self.cursor.at = start;
        let mut attr = self.option(Section::EditFiles)?;
        if closes_group && let Some(name) = attr.value.strip_suffix(b"}") {
            attr.value = condition::without_brackets(name);
            self.cursor.at -= 1;
        }
        Some(attr)
    }

    fn edit_argument(&mut self, name: &str, pos: &Pos) -> Option<BString> {
        let at = self.cursor.at;
        self.cursor.skip_blank();
        match self.cursor.peek() {
            Some(byte) if is_quote(byte) => self.quoted(),
            Some(_) if edit::takes_bare_word(name) && self.bare_argument() => Some(self.brace_word().into()),
            _ => {
                self.cursor.at = at;
                self.edit_error(pos.clone(), format!("{name} needs a quoted argument"), None);
                None
            }
        }
    }

    /// Whether a word begins here that is neither the next command nor the end of the group.
    fn bare_argument(&self) -> bool {
        let word = self.cursor.run().trim_end_with(|c| c == '}');
        !word.is_empty() && !word.starts_with(b"{") && edit::find(word).is_none() && !self.is_at_condition()
    }

    /// Reads the quoted word that may follow a command without an argument, and returns whether to keep the command. Some commands are
    /// switches, which `"false"` turns off. Any other quoted word than such a setting is an error.
    fn edit_switch(&mut self, name: &str, pos: &Pos) -> bool {
        let at = self.cursor.at;
        self.cursor.skip_blank();
        if !self.cursor.peek().is_some_and(is_quote) {
            self.cursor.at = at;
            return true;
        }

        let word = self.quoted().unwrap_or_default().to_ascii_lowercase();
        match word.as_slice() {
            b"true" | b"on" | b"yes" if edit::is_switch(name) => true,
            b"false" | b"off" | b"no" if edit::is_switch(name) => false,
            _ => {
                self.edit_error(pos.clone(), format!("{name} takes no argument"), None);
                true
            }
        }
    }

    /// An error that is reported only if the class of the group can become true.
    fn edit_error(&mut self, pos: Pos, message: String, hint: Option<String>) {
        if self.late.len() < MAX_EDIT_ERRORS {
            let error = self.cursor.source.error_at(pos, message).with_hint(hint);
            self.late.push(error);
        }
    }

    /// `key: "value" …`
    fn pair_body(&mut self, open: &Pos) -> Body {
        let mut pairs = Vec::new();
        while self.has_more_in_braces(open) {
            let pos = self.pos();
            if self.cursor.peek().is_some_and(is_quote) {
                let _ = self.quoted();
                self.error(pos, "syntax error: expected a name before the quoted string", None);
                continue;
            }

            let word = self.brace_word();
            // `glued` is a value that follows the colon without a blank.
            let (key, glued) = match word.find_byte(b':') {
                Some(at) => (BString::from(&word[..at]), BString::from(&word[at + 1..])),
                None => (BString::from(word), BString::default()),
            };
            let no_colon = !word.contains(&b':');
            if word.is_empty() {
                self.cursor.at += 1;
                continue;
            }

            if no_colon {
                self.cursor.skip_blank();
                if self.cursor.peek() != Some(b':') {
                    let text = format!("syntax error: '{key}' is not followed by ':'");
                    self.error(pos, text, Some("items must be written as name: \"value\"".into()));
                    continue;
                }
                self.cursor.at += 1;
            }

            let value: Option<BString> = if glued.is_empty() {
                self.cursor.skip_blank();
                match self.cursor.peek() {
                    Some(byte) if is_quote(byte) => self.quoted(),
                    Some(b'}') | None => {
                        self.error(pos.clone(), format!("'{key}:' has no value"), None);
                        None
                    }
                    Some(_) => Some(self.brace_word().into()),
                }
            } else {
                Some(glued)
            };
            if let Some(value) = value {
                pairs.push((key, value, pos));
            }
        }
        Body::Pairs(pairs)
    }

    fn word_body(&mut self, open: &Pos) -> Body {
        let mut words = Vec::new();
        while self.has_more_in_braces(open) {
            let pos = self.pos();
            let word: Option<BString> = if self.cursor.peek().is_some_and(is_quote) {
                self.quoted()
            } else {
                Some(self.brace_word().into())
            };
            match word {
                Some(word) if word.is_empty() => self.cursor.at += 1,
                Some(word) => words.push((word, pos)),
                None => {}
            }
        }
        Body::Words(words)
    }
}

fn name_len(rest: &[u8]) -> usize {
    rest.iter()
        .take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_')
        .count()
}
