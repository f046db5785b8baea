//! The parser: turns one file into statements and errors. After an error it continues on the next line, so one run
//! reports all errors.
//!
//! A predicate such as `web::` sets the class of the statements after it. A promiser is the object of a rule, such as a path.

mod braces;
mod entries;
mod member;

use std::collections::HashMap;

use bstr::{BString, ByteSlice};

use super::ast::{self, Stmt};
use super::condition::{self, WHEN};
use super::lexer::{Cursor, Predicate, Quoted, is_blank};
use super::source::Source;
use crate::classes::expression::is_class_byte;
use crate::keywords::attr::{self, AttrLookup};
use crate::role_paths::{RolePath, short_policy_name};
use crate::{Attr, Attrs, Body, ClassExpr, PolicyError, Pos, Rule, Section};
use dsau_base::text::DiagnosticKind;
use dsau_base::text::did_you_mean;

/// Parsed class predicates, shared by all files of a program.
pub(crate) type ClassCache = HashMap<BString, ClassExpr>;

/// The hint for a word with one colon.
pub(crate) const COLONS: &str = "a class predicate ends in '::', a section keyword in ':'";

/// Further errors of one file are dropped.
const MAX_ERRORS: usize = 200;

pub(crate) struct Parsed {
    pub stmts: Vec<Stmt>,
    pub predicates: Vec<ast::Predicate>,
    pub errors: Vec<PolicyError>,
}

pub(crate) fn parse(source: &Source, cache: &mut ClassCache) -> Parsed {
    let mut parser = Parser {
        cursor: Cursor::new(source),
        section: None,
        class: any(cache),
        class_valid: true,
        rule: None,
        late: Vec::new(),
        moved: 0,
        moved_line: None,
        muted: false,
        skipping: false,
        spans_lines: None,
        cache,
        out: Parsed {
            stmts: Vec::new(),
            predicates: Vec::new(),
            errors: Vec::new(),
        },
    };
    parser.file();
    parser.out
}

fn any(cache: &mut ClassCache) -> ClassExpr {
    cache.entry("any".into()).or_insert_with(ClassExpr::any).clone()
}

/// The state of parsing one file.
///
/// Most errors go to `out.errors`, and always stop the policy. An error within a rule can be held back in `late` instead: it then travels
/// with the rule, and stops the policy only on hosts where the rule can run.
pub(crate) struct Parser<'a> {
    pub cursor: Cursor<'a>,
    pub section: Option<Section>,
    /// The predicate in force.
    pub class: ClassExpr,
    /// False while the predicate in force has an error. The statements under it are parsed, but dropped.
    pub class_valid: bool,
    /// The rule that the next attributes belong to.
    pub rule: Option<Rule>,
    /// The errors of the current rule that are held back.
    pub late: Vec<PolicyError>,
    /// The number of all errors that were moved to `late`. They count for the limit of errors.
    moved: usize,
    /// The line of the last error that was moved.
    moved_line: Option<u32>,
    /// The last promiser was invalid, so its attributes are not checked.
    pub muted: bool,
    /// The section keyword was invalid: everything up to the next section is skipped.
    skipping: bool,
    /// Line of the first quoted text that spans lines, for the hint about a missing quote.
    spans_lines: Option<u32>,
    cache: &'a mut ClassCache,
    pub out: Parsed,
}

impl<'a> Parser<'a> {
    pub fn pos(&self) -> Pos {
        self.cursor.source.pos(self.cursor.at)
    }

    /// Whether the error limit is reached.
    pub fn full(&self) -> bool {
        self.out.errors.len() + self.moved >= MAX_ERRORS
    }

    /// Moves the new errors to `late`, so that they stop the policy only if the current rule can run. `errors_before` is the number of
    /// errors that stay.
    pub fn hold_back(&mut self, errors_before: usize) {
        if self.rule.is_some() && self.class_valid {
            let errors = self.out.errors.drain(errors_before.min(self.out.errors.len())..);
            self.moved += errors.len();
            self.late.extend(errors);
            self.moved_line = self.late.last().map(|error| error.pos.line);
        }
    }

    /// Whether this line has no error yet. Errors that follow from the first one are not reported.
    pub fn is_line_without_error(&self, pos: &Pos) -> bool {
        self.out
            .errors
            .last()
            .into_iter()
            .chain(self.late.last())
            .map(|error| error.pos.line)
            .chain(self.moved_line)
            .all(|line| line != pos.line)
    }

    pub fn error(&mut self, pos: Pos, message: impl Into<String>, hint: Option<String>) {
        let error = self.cursor.source.error_at(pos, message).with_hint(hint);
        self.push(error);
    }

    fn push(&mut self, error: PolicyError) {
        if self.out.errors.len() < MAX_ERRORS {
            self.out.errors.push(error);
        }
    }

    fn file(&mut self) {
        loop {
            self.cursor.skip_blank();
            if self.cursor.peek().is_none() {
                break;
            }
            if self.keyword() || self.skip_in_invalid_section() || self.predicate() {
                continue;
            }

            match self.section {
                None => {
                    let pos = self.pos();
                    self.error(
                        pos,
                        "syntax error: text before the first section",
                        Some("a policy must begin with a section such as 'control:'".into()),
                    );
                    self.skipping = true;
                    self.cursor.skip_line();
                }
                Some(Section::Control) => self.assignment(false),
                Some(Section::Groups) => self.assignment(true),
                Some(Section::Import) => self.import(),
                Some(section @ (Section::Admit | Section::Deny)) => self.access(section),
                Some(section) if section.braces() => self.braces(section),
                Some(section) => self.entry(section),
            }
        }

        self.flush();
        // A role may consist of golden files alone, so its `role.cf` may be empty.
        let is_of_role =
            RolePath::of(short_policy_name(&self.cursor.source.name).as_bytes()).is_some_and(|path| path.is_policy());
        if self.out.stmts.is_empty() && self.out.errors.is_empty() && !is_of_role {
            let pos = self.cursor.source.pos(0);
            self.error(pos, "syntax error: the policy is empty", None);
        }
    }

    /// Reads a section keyword, or reports a word that looks like one. Returns whether it has consumed a word.
    fn keyword(&mut self) -> bool {
        let Some(word) = self.cursor.keyword() else {
            return false;
        };

        let pos = self.pos();
        match Section::from_keyword(word) {
            Some(section) => {
                self.flush();
                self.cursor.at += word.len() + 1;
                self.section = Some(section);
                self.class = any(self.cache);
                self.class_valid = true;
                self.muted = false;
                self.skipping = false;
                self.out.stmts.push(Stmt::Section(section, pos));
            }
            // Within a skipped section, only a word at the start of a line is reported as another unknown section.
            None if self.skipping && !self.cursor.first_on_line() => return false,
            None => {
                self.flush();
                let hint = did_you_mean(word, Section::keywords()).or_else(|| Some(COLONS.into()));
                let text = format!("syntax error: there is no section '{}:'", word.as_bstr());
                let error = self.cursor.source.error_at(pos, text).with_hint(hint);
                self.push(error.with_kind(Some(DiagnosticKind::UnknownSection)));
                self.cursor.at += word.len() + 1;
                self.skipping = true;
            }
        }
        true
    }

    /// Skips one word if the current section is invalid. Returns whether it has done so.
    fn skip_in_invalid_section(&mut self) -> bool {
        if !self.skipping {
            return false;
        }
        let run = self.cursor.run().len();
        self.cursor.at += run;
        true
    }

    /// Detects a predicate with blanks in it, such as `linux. !debian::`, and returns the text of the line before the cursor.
    /// Without this check, `linux.` would be read as a promiser, and the rules below would get the class `!debian`.
    fn torn_predicate(&self) -> Option<&'a [u8]> {
        let line = self.cursor.source.line_start(self.cursor.at);
        let before = self.cursor.bytes()[line..self.cursor.at].trim_with(|c| c.is_ascii_whitespace());
        let last = before.rsplit(|byte| is_blank(*byte)).next()?;
        // The word before belongs to the predicate if it could be part of one, and an operator stands on either side of the blank.
        let is_part = !last.is_empty() && last.iter().all(|byte| is_class_byte(*byte));
        let joins = |byte: Option<&u8>| byte.is_some_and(|byte| b".&|".contains(byte));
        let ends_in_operator = joins(last.last()) || matches!(last.last(), Some(b'!' | b'('));
        (is_part && (ends_in_operator || joins(self.cursor.run().first()))).then_some(before)
    }

    /// Reads a class predicate, and puts it in force. Returns whether there was one.
    fn predicate(&mut self) -> bool {
        let start = self.pos();
        let torn = self.torn_predicate();
        match self.cursor.predicate() {
            Predicate::None => return false,
            Predicate::Text(from, to) => {
                self.flush();
                let text = &self.cursor.bytes()[from..to];
                if let Some(before) = torn {
                    let message = format!(
                        "a class predicate must not contain spaces: '{} {}::'",
                        before.as_bstr(),
                        text.as_bstr()
                    );
                    self.error(
                        start.clone(),
                        message,
                        Some("write it as one word: 'linux.!debian::'".into()),
                    );
                }

                self.class_valid = true;
                match self.cache.get(text.as_bstr()) {
                    Some(class) => self.class = class.clone(),
                    None => match ClassExpr::parse(text) {
                        Ok(class) => {
                            self.cache.insert(text.into(), class.clone());
                            self.class = class;
                        }
                        Err(message) => {
                            self.class_valid = false;
                            let hint = text
                                .find_byteset(b",;")
                                .map(|_| "'.' means and, '|' means or".to_string());
                            self.error(start.clone(), message.to_string(), hint);
                        }
                    },
                }

                if self.class_valid {
                    let class = self.class.clone();
                    let section = self.section;
                    self.out.predicates.push(ast::Predicate {
                        class,
                        section,
                        pos: start,
                    });
                }
            }
            Predicate::Illegal(at) => {
                self.flush();
                self.class_valid = false;
                let pos = self.cursor.source.pos(at);
                let byte = self.cursor.bytes()[at];
                self.error(
                    pos,
                    format!("Illegal character ({}) in a class predicate", [byte].as_bstr()),
                    Some("class names consist of letters, digits and '_'; other characters become '_'".into()),
                );
            }
        }
        self.muted = false;
        true
    }

    /// Finishes the current rule.
    pub fn flush(&mut self) {
        let late = std::mem::take(&mut self.late);
        if let Some(rule) = self.rule.take()
            && self.class_valid
        {
            self.out.stmts.push(Stmt::Rule(rule, late));
        }
    }

    /// Finishes the current rule, and begins the next one.
    pub fn begin(&mut self, promiser: BString, quoted: bool, body: Body, pos: Pos) {
        self.flush();
        self.muted = false;
        self.rule = self.section.map(|section| Rule {
            section,
            class: self.class.clone(),
            promiser,
            quoted,
            attrs: Attrs::default(),
            body,
            pos,
            origin: None,
        });
    }

    /// Reads the quoted string at the cursor. If its closing quote is missing, reports that and returns `None`.
    ///
    /// The real mistake may be earlier: a string without its closing quote runs on to the next quote, and all later quotes then pair up
    /// wrongly. So the hint names the first string that spans lines.
    pub fn quoted(&mut self) -> Option<BString> {
        let pos = self.pos();
        let start = self.cursor.at;
        match self.cursor.quoted() {
            Quoted::Text(text) => {
                let next = self.cursor.peek();
                if text.contains(&b'\n')
                    && next.is_some_and(|byte| byte.is_ascii_alphanumeric() || b"/$.".contains(&byte))
                {
                    // The string spans lines, and a word follows its closing quote directly. So that quote really opens the next string:
                    // `"/bin/a` newline `"/bin/b"`.
                    self.cursor.at = start;
                    self.cursor.skip_line();
                    let hint = Some("the next quote is in the middle of a later line".into());
                    self.error(pos, "syntax error: unterminated string", hint);
                    return None;
                }

                if self.spans_lines.is_none() && text.contains(&b'\n') {
                    self.spans_lines = Some(pos.line);
                }
                Some(text)
            }
            Quoted::Open => {
                let hint = self.spans_lines.map(|line| {
                    format!("the string that starts on line {line} spans several lines; is its closing quote missing?")
                });
                self.error(pos, "syntax error: unterminated string", hint);
                None
            }
        }
    }

    /// The attribute at the cursor; reports an invalid one and returns `None`.
    pub fn option(&mut self, section: Section) -> Option<Attr> {
        let name = self.cursor.option_name()?;
        let pos = self.pos();
        self.cursor.at += name.len() + 1;
        let value = self.cursor.option_value();
        if self.full() {
            return None;
        }
        if value.is_empty() {
            let text = format!("{} attribute '{}=' with no value", section.name(), name.as_bstr());
            self.error(pos, text, Some("no space is allowed after the '='".into()));
            return None;
        }
        let is_condition_of_edit = section == Section::EditFiles && name.eq_ignore_ascii_case(WHEN.as_bytes());
        if attr::allowed(section).is_none() && !is_condition_of_edit {
            let text = format!("Options cannot be used in this context: {}=", name.as_bstr());
            self.error(pos, text, None);
            return None;
        }

        match attr::find(section, name) {
            AttrLookup::Name(WHEN) => {
                let value = condition::without_brackets(&value);
                Some(Attr { name: WHEN, value, pos })
            }
            AttrLookup::Name(name) => Some(Attr { name, value, pos }),
            AttrLookup::OtherSection(full) => {
                let what = if full.as_bytes().eq_ignore_ascii_case(name) {
                    format!("'{full}='")
                } else {
                    format!("'{}=' (it stands for '{full}=')", name.as_bstr())
                };
                let text = format!("Illegal {} attribute: {what}", section.name());
                self.error(pos, text, attr::hint(section, name));
                None
            }
            AttrLookup::Unknown => {
                let text = format!("Illegal {} attribute: '{}='", section.name(), name.as_bstr());
                self.error(pos, text, attr::hint(section, name));
                None
            }
        }
    }
}
