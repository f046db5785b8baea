//! Parses sections without brackets: objects with attributes, arrows, calls, imports, access rules.

use bstr::{BString, ByteSlice};

use super::{COLONS, Parser};
use crate::keywords::function_names;
use crate::syntax::ast::{Access, Stmt};
use crate::syntax::call;
use crate::syntax::lexer::is_quote;
use crate::{Body, Pos, Section};
use dsau_base::text::did_you_mean;

impl Parser<'_> {
    /// Reads one token of a section without brackets: an attribute of the current rule, or the beginning of the next rule.
    pub(super) fn entry(&mut self, section: Section) {
        let pos = self.pos();
        if self.cursor.option_name().is_some() {
            let errors_before = self.out.errors.len();
            let attr = self.option(section);
            match (&mut self.rule, attr) {
                (Some(rule), Some(attr)) => rule.attrs.0.push(attr),
                (None, Some(_)) if !self.muted => {
                    self.error(pos, "expected an object before the attribute", None);
                    self.muted = true;
                }
                // The object before it was invalid, so errors in its attributes are not reported.
                (_, None) if self.muted => self.out.errors.truncate(errors_before),
                _ => {}
            }
            self.hold_back(errors_before);
            return;
        }

        if self.cursor.peek().is_some_and(is_quote) {
            match self.quoted() {
                Some(text) => self.object(section, text, true, pos),
                None => self.muted = true,
            }
            return;
        }
        if matches!(section, Section::Alerts | Section::Methods) {
            return self.call_entry(section, pos);
        }

        let word = self.cursor.run();
        self.cursor.at += word.len();
        if section == Section::Processes && word == b"restart" {
            return self.restart(pos);
        }
        if section == Section::Processes && word.eq_ignore_ascii_case(b"SetOptionString") {
            self.flush();
            if let Some(text) = self.argument("SetOptionString") {
                self.begin(text, true, Body::SetOptionString, pos);
                self.flush();
            }
            return;
        }

        if word.ends_with(b":") {
            self.flush();
            self.muted = true;
            let text = format!("There seems to be an action or class syntax error: {}", word.as_bstr());
            self.error(pos, text, Some(COLONS.into()));
            return;
        }
        self.object(section, word.into(), false, pos);
    }

    /// The quoted argument of a keyword such as `restart`.
    fn argument(&mut self, what: &str) -> Option<BString> {
        let at = self.cursor.at;
        self.cursor.skip_blank();
        if self.cursor.peek().is_some_and(is_quote) {
            return self.quoted();
        }
        let pos = self.cursor.source.pos(at);
        self.error(pos, format!("{what} needs a quoted argument"), None);
        None
    }

    /// Reads the command after `restart` in `processes:`, which is quoted or a bare absolute path.
    fn restart(&mut self, pos: Pos) {
        let at = self.cursor.at;
        self.cursor.skip_blank();
        let word = self.cursor.run();
        let command = if word.starts_with(b"/") {
            self.cursor.at += word.len();
            Some(word.into())
        } else {
            self.cursor.at = at;
            self.argument("restart")
        };
        let Some(command) = command else {
            return;
        };
        match &mut self.rule {
            Some(rule) => rule.body = Body::Restart(command),
            None => self.error(pos, "expected a process expression before restart", None),
        }
    }

    /// Reads the function call that begins a rule of `alerts:` or `methods:`.
    fn call_entry(&mut self, section: Section, pos: Pos) {
        match call::read(&mut self.cursor) {
            Some(Ok(call)) => {
                if section == Section::Alerts && !function_names::is_alert(&call.name) {
                    let hint = did_you_mean(&call.name, function_names::ALERTS.iter().copied());
                    let text = function_names::out_of_place(&call.name, "alerts");
                    self.error(pos, text, hint);
                    self.flush();
                    self.muted = true;
                    return;
                }
                self.begin(call.name, false, Body::Call(call.args), pos);
            }
            Some(Err(message)) => {
                self.error(pos, format!("syntax error: {message}"), None);
                self.flush();
                self.muted = true;
                self.cursor.skip_line();
            }
            None => {
                let word = self.cursor.run();
                self.cursor.at += word.len();
                self.flush();
                if self.is_line_without_error(&pos) {
                    let text = format!("Unknown command or name out of context: {}", word.as_bstr());
                    let hint = match section {
                        Section::Alerts => "an alert is a quoted message or a function call",
                        _ => "a method is written Name(arguments)",
                    };
                    self.error(pos, text, Some(hint.into()));
                }
                self.muted = true;
            }
        }
    }

    /// The promiser of a new rule, with the extra words of irregular sections.
    fn object(&mut self, section: Section, text: BString, quoted: bool, pos: Pos) {
        match section {
            Section::Links => self.link(text, quoted, pos),
            Section::MiscMounts => self.misc_mount(text, quoted, pos),
            _ => self.begin(text, quoted, Body::None, pos),
        }
    }

    /// Reads the arrow and the target that follow `from` in `links:`.
    fn link(&mut self, from: BString, quoted: bool, pos: Pos) {
        let after_source = self.cursor.at;
        self.cursor.skip_blank();
        // `+>` links each child of the target, and `!` forces the link.
        let (children, force) = match self.cursor.run() {
            b"->" => (false, false),
            b"->!" => (false, true),
            b"+>" => (true, false),
            b"+>!" => (true, true),
            _ => {
                self.flush();
                if self.is_line_without_error(&pos) {
                    let text = format!("syntax error: '{from}' is not followed by '->' or '+>'");
                    self.error(pos, text, Some("a link is written FROM -> TO".into()));
                }
                self.muted = true;
                self.cursor.at = after_source;
                return;
            }
        };

        let len = self.cursor.run().len();
        self.cursor.at += len;
        let after_arrow = self.cursor.at;
        self.cursor.skip_blank();
        let to = match self.cursor.peek() {
            Some(byte) if is_quote(byte) => self.quoted(),
            // A bare word is the target, unless it is an attribute or a section keyword.
            Some(_) if self.cursor.option_name().is_none() && self.cursor.keyword().is_none() => {
                let word = self.cursor.run();
                self.cursor.at += word.len();
                Some(word.into())
            }
            _ => {
                self.cursor.at = after_arrow;
                None
            }
        };

        match to {
            Some(to) => self.begin(from, quoted, Body::Link { to, children, force }, pos),
            None => {
                self.error(pos, format!("the link '{from}' has no target"), None);
                self.flush();
                self.muted = true;
            }
        }
    }

    /// `host:/source /mount/point` and attributes. The old form has a bare `ro` or `rw`.
    fn misc_mount(&mut self, text: BString, quoted: bool, pos: Pos) {
        if let Some(rule) = &mut self.rule
            && let Body::Members(words) = &mut rule.body
        {
            // The first word after the source is the mount point. A second one belongs to the rule only if it is no path.
            let continues_rule = words.is_empty() || (words.len() == 1 && !text.contains(&b'/'));
            if continues_rule {
                words.push((text, pos));
                return;
            }
        }
        self.begin(text, quoted, Body::Members(Vec::new()), pos);
    }

    pub(super) fn import(&mut self) {
        let pos = self.pos();
        if self.cursor.option_name().is_some() {
            // An import takes no attributes. Reading one reports the error.
            let _ = self.option(Section::Import);
            return;
        }

        let name: Option<BString> = if self.cursor.peek().is_some_and(is_quote) {
            self.quoted()
        } else {
            let word = self.cursor.run();
            self.cursor.at += word.len();
            if word.ends_with(b":") {
                let text = format!("There seems to be an action or class syntax error: {}", word.as_bstr());
                self.error(pos, text, None);
                return;
            }
            Some(word.into())
        };
        if let Some(name) = name
            && self.class_valid
        {
            let class = self.class.clone();
            self.out.stmts.push(Stmt::Import { class, name, pos });
        }
    }

    /// Reads one word or attribute of `admit:` or `deny:`. Those under one predicate are collected in one statement.
    pub(super) fn access(&mut self, section: Section) {
        let pos = self.pos();
        let part = if self.cursor.option_name().is_some() {
            self.option(section).map(Access::Attr)
        } else if self.cursor.peek().is_some_and(is_quote) {
            self.quoted().map(|text| Access::Word(text, true, pos))
        } else {
            let word = self.cursor.run();
            self.cursor.at += word.len();
            Some(Access::Word(word.into(), false, pos))
        };
        let Some(part) = part else { return };
        if !self.class_valid {
            return;
        }

        match self.out.stmts.last_mut() {
            Some(Stmt::Access {
                section: last_section,
                class,
                parts,
            }) if *last_section == section && *class == self.class => {
                parts.push(part);
            }
            _ => {
                let class = self.class.clone();
                let parts = vec![part];
                self.out.stmts.push(Stmt::Access { section, class, parts });
            }
        }
    }
}
