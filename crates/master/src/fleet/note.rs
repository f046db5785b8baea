//! One change or failure in a report, and how much of it each audience sees.

use std::fmt;

use serde::{Deserialize, Serialize};

use dsau_base::text::stable_words;

/// Characters of one text.
const MAX_CHARS: usize = 400;
/// Lines of a program's output.
const MAX_OUTPUT: usize = 5;
/// Errors of one rule that are told apart.
const MAX_ERRORS: usize = 30;

/// Actions whose objects are paths, and whose messages quote neither commands nor content.
const FILE_ACTIONS: &[&str] = &[
    "copy",
    "directories",
    "disable",
    "disks",
    "files",
    "links",
    "rename",
    "required",
    "tidy",
];

/// A change, a failure, or owed work. Reports of version 0.2 have only the first three members.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct PromiseNote {
    /// The place of the rule: `cf.main:12`. Empty where no rule is meant.
    pub rule: String,
    /// `copy /etc/motd`. May have the arguments of a command.
    pub promise: String,
    /// Why it failed, or what was changed. May have the arguments of a command.
    pub text: String,
    /// A path, or the name of a program, service, package or user.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub object: String,
    /// The kind of a change: `created`, `updated`, `reloaded`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// What happened to the object, without anything confidential: `content updated`, `validation failed`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cause: String,
    /// The end of what a failed program printed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub output: Vec<String>,
    /// Where several objects of a rule have failed: digests of the errors that have no note of their own, to notice a new one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<u32>,
    /// The number of failed objects after the first. Version 0.3 has it only in the text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub more: Option<u64>,
}

pub(super) fn shorten(text: &mut String) {
    if let Some((at, _)) = text.char_indices().nth(MAX_CHARS) {
        text.truncate(at);
        text.push('…');
    }
}

fn joined<'a>(parts: impl IntoIterator<Item = &'a str>) -> String {
    let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    parts.join(": ")
}

impl PromiseNote {
    /// Texts are cut to their limit.
    pub fn new(rule: impl Into<String>, promise: impl Into<String>, text: impl Into<String>) -> Self {
        let mut note = PromiseNote {
            rule: rule.into(),
            promise: promise.into(),
            text: text.into(),
            ..PromiseNote::default()
        };
        note.shorten();
        note
    }

    /// Adds the object, what happened to it, and the output of a program.
    pub fn about(mut self, object: impl Into<String>, cause: impl Into<String>, output: Vec<String>) -> Self {
        self.object = object.into();
        self.cause = cause.into();
        self.output = output;
        self.shorten();
        self
    }

    /// Adds the errors of a rule of which `more` objects have failed after the first.
    pub fn with_errors<'a>(mut self, errors: impl Iterator<Item = &'a String>, more: u64) -> Self {
        self.errors = errors.take(MAX_ERRORS).map(|error| self.digest_of(error)).collect();
        if more > 0 {
            self.text = format!("{} (and {more} more)", self.text);
            self.more = Some(more);
            self.shorten();
        }
        self
    }

    /// The first error, and the number of failed objects after it. This splits a text of the form `ERROR (and 3 more)`.
    pub(super) fn first_and_more(&self) -> (&str, u64) {
        self.text
            .strip_suffix(" more)")
            .and_then(|text| text.rsplit_once(" (and "))
            .and_then(|(first, more)| Some((first, more.parse().ok()?)))
            .unwrap_or((&self.text, self.more.unwrap_or(0)))
    }

    /// A digest of the words of a cause that stay the same from run to run: paths, and words without digits. The place of the rule, such
    /// as `cf.main:12`, is left out.
    pub(super) fn digest_of(&self, cause: &str) -> u32 {
        let is_place = |word: &str| !self.rule.is_empty() && word.trim_end_matches(':').ends_with(&self.rule);
        let kept: String = cause.chars().take(MAX_CHARS).collect();
        let words: String = kept
            .split_whitespace()
            .filter(|word| !is_place(word))
            .map(stable_words)
            .collect();
        let [a, b, c, d, ..] = *blake3::hash(words.as_bytes()).as_bytes();
        u32::from_be_bytes([a, b, c, d])
    }

    pub(super) fn shorten(&mut self) {
        self.errors.truncate(MAX_ERRORS);
        self.output.truncate(MAX_OUTPUT);
        let texts = [
            &mut self.rule,
            &mut self.promise,
            &mut self.text,
            &mut self.object,
            &mut self.kind,
            &mut self.cause,
        ];
        texts.into_iter().chain(&mut self.output).for_each(shorten);
    }

    /// For administrators: `sshd: validation failed: line 13: Bad configuration option`.
    pub fn summary(&self) -> String {
        if self.cause.is_empty() {
            joined([&*self.promise, &self.text])
        } else {
            joined([&*self.object, &self.cause, &self.output.join("; ")])
        }
    }

    /// For a page that anybody may read: no arguments of commands, no output, no content. `fallback` stands for a text that
    /// may have any of them.
    pub fn public_summary(&self, fallback: &str) -> String {
        if !self.cause.is_empty() {
            return joined([&*self.object, &self.cause]);
        }

        let (action, object) = self.promise.split_once(' ').unwrap_or((&self.promise, ""));
        let text = match &*self.text {
            "" => fallback,
            text => text,
        };
        match action {
            // A note without a promise concerns the whole run, or a place in the policy.
            "" if self.rule.is_empty() => "the run did not complete".into(),
            "" => "error in the policy".into(),
            _ if FILE_ACTIONS.contains(&action) => joined([object, text]),
            "editfiles" if text.starts_with("Cannot ") => joined([object, text]),
            "editfiles" => joined([object, fallback]),
            _ => {
                // The object may be a command line, so only its first word is shown.
                let mut words = object.split(|c: char| c.is_whitespace() || "=;&|<>(".contains(c));
                format!("{action} {}: {fallback}", words.next().unwrap_or_default())
            }
        }
    }
}

impl fmt::Display for PromiseNote {
    /// `cf.main:12: copy /etc/motd: No such file or directory`, and the output of a program unless the text has it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_quoted = self.output.last().is_some_and(|line| self.text.contains(line));
        let output = if is_quoted {
            String::new()
        } else {
            self.output.join("; ")
        };
        f.write_str(&joined([&*self.rule, &self.promise, &self.text, &output]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn note_names_rule_promise_and_reason() {
        let note = PromiseNote::new("cf.main:3", "copy /a", "gone");
        assert_eq!(note.to_string(), "cf.main:3: copy /a: gone");
        assert_eq!(PromiseNote::new("", "", "gone").to_string(), "gone");
        let note = note.about("sshd", "validation failed", vec!["line 13: Bad option".into()]);
        assert_eq!(note.summary(), "sshd: validation failed: line 13: Bad option");
        assert_eq!(note.public_summary("failed"), "sshd: validation failed");
    }

    #[test]
    fn public_summary_of_an_older_client_has_no_arguments() {
        for (rule, promise, text) in [
            (
                "f:1",
                "shellcommands /bin/x -p secret",
                "/bin/x -p secret ended with status 1",
            ),
            ("f:1", "shellcommands KEY=secret /bin/x", ""),
            ("f:1", "processes daemon", "Executing shell command: /bin/daemon secret"),
            ("f:1", "editfiles /etc/x", "Script /bin/x secret ended with status 1"),
            ("f:1", "methods Login(secret)", ""),
            ("f:1", "", "syntax error near \"/bin/x secret\""),
            ("", "", "secret"),
        ] {
            let shown = PromiseNote::new(rule, promise, text).public_summary("failed");
            assert!(!shown.contains("secret") && !shown.is_empty(), "{shown}");
        }
    }
}
