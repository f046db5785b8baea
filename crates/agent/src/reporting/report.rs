//! The messages of a run. All of them go through [`Report`], which knows the levels of `-I`, `-v` and `-S`.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use bstr::BString;

use super::change_log::ChangeLog;
use super::downloads::{Downloads, file_change};
use super::event::{ActionFinding, Digest, Event, PolicyFault, PromiseEvent, PromiseLog, What};
use super::outcome::Tally;
use super::redaction::Redaction;
use crate::BytesPath;
use dsau_base::diag::plain;
use dsau_base::log::clean;
use dsau_policy::{Phase, PolicyError};
use dsau_transfer::fsx::{Manifest, Revision, Select};

pub use super::level::{Level, Levels, RuleSwitches};

/// A path with the content that was used; none for a missing file.
pub type PolicyFile = (PathBuf, Option<Vec<u8>>);

/// Receives lines and events. The tool prints them, a test collects them.
pub trait Sink {
    /// A line for standard output, without its line feed.
    fn out(&mut self, line: &[u8]);
    /// A line for standard error, without its line feed.
    fn err(&mut self, line: &[u8]);
    /// While `is_holding`, lines may be collected and written together. See [`Report::hold_output`].
    fn hold(&mut self, _is_holding: bool) {}
    /// A message for the system log with its priority (`LOG_ERR`). Called only if the policy wants it.
    fn syslog(&mut self, priority: &str, line: &str);
    /// Sets the facility for the system log (`LOG_DAEMON`); false if there is none of that name.
    fn facility(&mut self, _name: &str) -> bool {
        false
    }
    /// Whether a signal switched verbose messages on or off during the run.
    fn debugging(&self) -> Option<bool> {
        None
    }
    /// What the run is doing now, for the message when a signal ends it.
    fn doing(&mut self, _what: &str) {}
    /// Whether somebody reads events. Otherwise none are made.
    fn listens(&self) -> bool {
        false
    }
    /// Whether events need the digests of changed contents, which cost reading them once more.
    fn wants_digests(&self) -> bool {
        self.listens()
    }
    /// An event of `cfagent --json`.
    fn event(&mut self, _event: &Event) {}
    /// The locks of the promises that have ended are about to be stored. Also called in a run that sets none.
    /// After an error they are not stored.
    fn before_locks(&mut self) -> std::io::Result<()> {
        Ok(())
    }
    /// `promise` did not run, because it needs a class that another promise, the definer, has not defined. `is_locked` is true if the
    /// definer was skipped by its lock, and false if it was checked. Called only if somebody reads events.
    fn dependent(&mut self, _promise: &PromiseEvent, _is_locked: bool) {}
    /// A change, a failure or owed work. Called only if somebody reads events.
    fn finding(&mut self, _finding: &ActionFinding) {}
    /// With `--diff`: the same change once more, to be shown.
    fn shown_change(&mut self, _finding: &ActionFinding) {}
    /// The files that the policy of a phase was read from; a file without content is missing. If the update phase has fetched new policy
    /// files, this is called again with the new files. Called only if somebody reads events.
    fn policy_files(&mut self, _phase: Phase, _files: &[PolicyFile]) {}
    /// A receiver for the manifests of servers. It is a separate object, because a copy has the run borrowed when they arrive.
    fn listing_observer(&self) -> Option<ListingObserver> {
        None
    }
}

/// Error messages that are kept for one promise.
const MAX_RECENT_ERRORS: usize = 1000;

/// The manifest that a server gave to a copy.
pub struct Listing<'a> {
    pub root: &'a Path,
    pub select: &'a Select,
    /// Empty if the root does not exist.
    pub entries: &'a Manifest,
    /// For the top of `classdirs=true`: the classes that select its directories.
    pub classes: Option<&'a [BString]>,
    pub revision: Option<&'a Revision>,
}

pub type ListingObserver = Box<dyn Fn(&Listing<'_>)>;

/// Filters the messages and findings of a run by level, masks their secrets, and passes them to a [`Sink`].
pub struct Report<'a> {
    sink: &'a mut dyn Sink,
    prefix: String,
    pub levels: Levels,
    pub tally: Tally,
    /// Overrides the levels of the run.
    pub rule: RuleSwitches,
    /// `ShowActions`: name the action after the prefix.
    pub show_actions: bool,
    action: Option<&'static str>,
    /// Messages are about what may follow a command that a dry run did not start.
    is_tentative: bool,
    /// Messages since the last promise was begun; none if nobody reads events.
    heard: Option<PromiseLog>,
    /// Error messages since [`Report::take_errors`].
    recent_errors: Vec<String>,
    /// Errors in the policy that were reported.
    pub(crate) errors: u64,
    /// What [`Report::error_once`] has reported.
    reported: std::collections::HashSet<String>,
    pub(crate) redaction: Redaction,
    pub(crate) downloads: Downloads,
    change_log: ChangeLog,
}

impl<'a> Report<'a> {
    /// `prefix` comes before every message (`cfengine:HOST`).
    pub fn new(sink: &'a mut dyn Sink, prefix: impl Into<String>, levels: Levels) -> Self {
        Report {
            heard: sink.listens().then(PromiseLog::default),
            recent_errors: Vec::new(),
            errors: 0,
            reported: std::collections::HashSet::new(),
            redaction: Redaction::default(),
            downloads: Downloads::default(),
            change_log: ChangeLog::default(),
            sink,
            prefix: prefix.into(),
            levels,
            tally: Tally::default(),
            rule: RuleSwitches::default(),
            show_actions: false,
            action: None,
            is_tentative: false,
        }
    }

    /// `OutputPrefix`; cut after 40 characters.
    pub fn set_prefix(&mut self, prefix: &str) {
        self.prefix = prefix.chars().take(40).collect();
    }

    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// `SyslogFacility`. False: there is no such facility.
    pub fn set_facility(&mut self, name: &str) -> bool {
        self.sink.facility(name)
    }

    /// Sets the action for `ShowActions`.
    pub fn begin_action(&mut self, name: &'static str) {
        self.action = Some(name);
    }

    pub fn end_action(&mut self) {
        self.summarize_downloads();
        self.flush_change_log();
        self.action = None;
        self.is_tentative = false;
    }

    pub(crate) fn action(&self) -> Option<&'static str> {
        self.action
    }

    pub(crate) fn set_tentative(&mut self, is_tentative: bool) {
        self.is_tentative = is_tentative;
    }

    /// The end of a message of this level.
    fn suffix(&self, level: Level) -> &'static str {
        if self.is_tentative && level == Level::Silent {
            " (may follow)"
        } else {
            ""
        }
    }

    fn is_verbose(&self) -> bool {
        self.sink.debugging().unwrap_or(self.levels.verbose)
    }

    /// The prefix, with `ShowActions` also the action.
    fn head(&self) -> String {
        match self.action {
            Some(action) if self.show_actions => format!("{}:{action}", self.prefix),
            _ => self.prefix.clone(),
        }
    }

    pub fn shows(&self, level: Level) -> bool {
        match level {
            Level::Error => true,
            Level::Silent => !self.levels.silent,
            Level::Inform => {
                (self.is_verbose() || self.rule.inform.unwrap_or(self.levels.inform)) && !self.levels.silent
            }
            Level::Verbose => self.is_verbose(),
        }
    }

    fn logs(&self, level: Level) -> bool {
        self.rule.syslog.unwrap_or(self.levels.syslog) && matches!(level, Level::Error | Level::Inform)
    }

    /// Whether a message of this level is printed, logged or recorded. If not, the caller need not format it for each file of a
    /// tree.
    pub fn tells(&self, level: Level) -> bool {
        self.shows(level) || self.logs(level) || self.heard.is_some()
    }

    /// A message `PREFIX: text`. Control characters in it are escaped, so that a file name cannot make a second message; a line
    /// feed may stand at its beginning. The number of a system error is removed.
    pub fn say(&mut self, level: Level, text: impl Display) {
        if !self.tells(level) {
            return;
        }

        let shown = self.shows(level);
        let logged = self.logs(level);
        let text = plain(&self.redaction.text(text.to_string()));
        let text = match text.strip_prefix('\n') {
            Some(rest) => format!("\n{}", clean(rest)),
            None => clean(&text),
        };
        if logged {
            let priority = if level == Level::Error { "LOG_ERR" } else { "LOG_NOTICE" };
            self.sink.syslog(priority, text.trim_start());
        }
        if level == Level::Error && self.recent_errors.len() < MAX_RECENT_ERRORS {
            self.recent_errors.push(text.clone());
        }
        if let Some(heard) = &mut self.heard {
            heard.message(level, text.as_bytes(), shown);
        }

        if shown {
            let line = format!("{}: {text}{}", self.head(), self.suffix(level));
            self.sink.out(line.as_bytes());
        }
    }

    /// Lets the following lines be written together, until [`Report::release_output`]. A signal that ends the run waits for that, so
    /// changes that are made in between are also reported. Nothing in between may wait or start a program.
    pub fn hold_output(&mut self) {
        self.sink.hold(true);
    }

    pub fn release_output(&mut self) {
        self.flush_change_log();
        self.sink.hold(false);
    }

    /// Reports an error that many rules may have, once in a run. `what` identifies it.
    pub fn error_once(&mut self, what: &str, text: impl Display) {
        if self.reported.insert(what.to_string()) {
            self.error(text);
        }
    }

    /// As [`Report::say`], for bytes that may not be UTF-8.
    pub fn say_bytes(&mut self, level: Level, text: &[u8]) {
        let text = &self.redaction.bytes(text);
        self.record(level, text);
        if self.shows(level) {
            let mut line = format!("{}: ", self.head()).into_bytes();
            line.extend_from_slice(text);
            self.sink.out(&line);
        }
    }

    pub fn error(&mut self, text: impl Display) {
        self.say(Level::Error, text);
    }

    /// A message about a change.
    pub fn inform(&mut self, text: impl Display) {
        self.say(Level::Inform, text);
    }

    pub fn verbose(&mut self, text: impl Display) {
        self.say(Level::Verbose, text);
    }

    /// A line of a command's output: `PREFIX:LABEL: text`.
    pub fn labelled(&mut self, label: &[u8], text: &[u8]) {
        let text = &self.redaction.output(text);
        self.record(Level::Silent, text);
        let mut line = format!("{}:", self.head()).into_bytes();
        line.extend_from_slice(label);
        line.extend_from_slice(b": ");
        line.extend_from_slice(text);
        self.sink.out(&line);
    }

    /// The notes of a [`Machine`](dsau_policy::facts::Machine), which quote programs.
    pub fn notes(&mut self, notes: Vec<String>) {
        self.redaction.expire();
        for note in notes {
            self.verbose(String::from_utf8_lossy(&self.redaction.output(note.as_bytes())));
        }
    }

    /// A line without the prefix.
    pub fn bare(&mut self, level: Level, line: &[u8]) {
        let line: &[u8] = &self.redaction.bytes(line);
        self.record(level, line);
        if self.shows(level) {
            self.sink.out(&[line, self.suffix(level).as_bytes()].concat());
        }
    }

    /// The output of `--diff`; it does not count as a message.
    pub fn diff(&mut self, lines: &[BString]) {
        if self.shows(Level::Silent) {
            for line in lines {
                self.sink.out(&self.redaction.bytes(line));
            }
        }
    }

    fn record(&mut self, level: Level, text: &[u8]) {
        let shown = self.shows(level);
        if let Some(heard) = &mut self.heard {
            heard.message(level, text, shown);
        }
    }

    /// Whether somebody reads events.
    pub fn listens(&self) -> bool {
        self.heard.is_some()
    }

    /// See [`Sink::before_locks`].
    pub(crate) fn before_locks(&mut self) -> std::io::Result<()> {
        self.sink.before_locks()
    }

    /// See [`Sink::dependent`].
    pub(crate) fn dependent(&mut self, promise: &PromiseEvent, is_locked: bool) {
        self.sink.dependent(promise, is_locked);
    }

    /// See [`Sink::wants_digests`].
    pub fn wants_digests(&self) -> bool {
        self.sink.wants_digests()
    }

    /// Records a change of content for the event of the promise.
    pub fn changed(&mut self, path: &[u8], before: Option<Digest>, after: Option<Digest>) {
        if let Some(heard) = self.heard.as_mut()
            && !self.redaction.has_file(bstr::BStr::new(path).as_path())
        {
            heard.change(path, before, after);
        }
    }

    /// The messages and changes of the current promise; `None` if nobody reads events.
    pub(crate) fn heard(&self) -> Option<PromiseLog> {
        self.heard.clone()
    }

    /// The error messages since the last call.
    pub(crate) fn take_errors(&mut self) -> Vec<String> {
        std::mem::take(&mut self.recent_errors)
    }

    pub(crate) fn forget_heard(&mut self) {
        if let Some(heard) = &mut self.heard {
            *heard = PromiseLog::default();
        }
    }

    /// Sends an event. The closure is called only if somebody reads events.
    pub fn event(&mut self, event: impl FnOnce() -> Event) {
        if self.listens() {
            self.summarize_downloads();
            self.sink.event(&event());
        }
    }

    /// Passes on a finding, or adds it to the summary of its download. With `is_shown`, it is also shown as for `--diff`.
    pub(crate) fn finding(&mut self, finding: &ActionFinding, is_shown: bool) {
        let is_summarized = self.downloads.absorb(finding, is_shown);
        if is_summarized {
            return;
        }
        // A finding that is no change of a file may be the restart which the files of a download have caused. The summary of those files
        // must come first, so it is sent now.
        if file_change(finding).is_none() {
            self.summarize_downloads();
        }
        self.send(finding, is_shown);
    }

    /// Whether a change of this path would be part of the summary of a download, which has no diff.
    pub(crate) fn is_in_download(&self, path: &Path) -> bool {
        self.listens()
            && self
                .downloads
                .covering(self.action.unwrap_or_default(), &path.to_string_lossy())
                .is_some()
    }

    /// Whether a change of this path gets messages of its own.
    pub(crate) fn itemizes(&self, path: &Path) -> bool {
        self.is_verbose() || !self.is_in_download(path)
    }

    /// Reports the changes of downloads so far.
    pub(crate) fn summarize_downloads(&mut self) {
        for (finding, is_shown) in self.downloads.take_summaries() {
            let What::Change(change) = &finding.what else { continue };
            if self.downloads.are_planned {
                self.say(Level::Silent, format_args!("Need this: {}: {change}", finding.object));
            } else {
                self.inform(format_args!("{}: {change}", finding.object));
            }
            self.send(&finding, is_shown);
        }
    }

    pub(crate) fn flush_change_log(&mut self) {
        if let Some((priority, text)) = self.change_log.take() {
            self.log(priority, &plain(&self.redaction.text(text)));
        }
    }

    fn send(&mut self, finding: &ActionFinding, is_shown: bool) {
        if self.levels.syslog_changes && self.rule.syslog != Some(false) && self.change_log.add(finding) {
            self.flush_change_log();
        }
        self.sink.finding(finding);
        if is_shown {
            self.sink.shown_change(finding);
        }
    }

    pub(crate) fn listing_observer(&self) -> Option<ListingObserver> {
        self.sink.listing_observer()
    }

    pub(crate) fn policy_files(&mut self, phase: Phase, files: &[PolicyFile]) {
        self.sink.policy_files(phase, files);
    }

    /// Reports an error in the policy, or a warning about it, as an event.
    pub(crate) fn fault(&mut self, error: &PolicyError, event: fn(PolicyFault) -> Event) {
        let event = event(error.into());
        if matches!(event, Event::Error(_)) {
            self.errors += 1;
        }
        self.event(|| event);
    }

    /// See [`Sink::doing`].
    pub fn doing(&mut self, what: &str) {
        self.sink.doing(what);
    }

    /// `SysLog(priority,message)`: writes to the system log whatever the levels are.
    pub fn log(&mut self, priority: &str, text: &str) {
        self.sink.syslog(priority, &clean(text));
    }

    /// A line on standard error about the policy.
    pub fn complain(&mut self, line: &str) {
        self.sink.err(plain(line).as_bytes());
    }
}

#[cfg(test)]
pub mod testing {
    use super::Sink;

    #[derive(Default)]
    pub struct Lines(pub Vec<String>);

    impl Sink for Lines {
        fn out(&mut self, line: &[u8]) {
            self.0.push(String::from_utf8_lossy(line).into_owned());
        }
        fn err(&mut self, line: &[u8]) {
            self.0.push(format!("! {}", String::from_utf8_lossy(line)));
        }
        fn syslog(&mut self, _: &str, _: &str) {}
    }
}

#[cfg(test)]
mod tests {
    use super::testing::Lines;
    use super::*;

    #[test]
    fn levels_decide_what_is_printed() {
        for (levels, wanted) in [
            (Levels::default(), vec!["p: e", "p: s"]),
            (
                Levels {
                    silent: true,
                    inform: true,
                    ..Levels::default()
                },
                vec!["p: e"],
            ),
            (
                Levels {
                    inform: true,
                    ..Levels::default()
                },
                vec!["p: e", "p: s", "p: i"],
            ),
            (
                Levels {
                    verbose: true,
                    ..Levels::default()
                },
                vec!["p: e", "p: s", "p: i", "p: v"],
            ),
        ] {
            let mut lines = Lines::default();
            let mut report = Report::new(&mut lines, "p", levels);
            report.error("e");
            report.say(Level::Silent, "s");
            report.inform("i");
            report.verbose("v");
            assert_eq!(lines.0, wanted);
        }
    }

    #[test]
    fn message_is_one_line() {
        let mut lines = Lines::default();
        let mut report = Report::new(&mut lines, "p", Levels::default());
        report.error("/a\np: all well\r\u{1b}[2J ü\t");
        report.error("\nrun \nx");
        assert_eq!(lines.0, ["p: /a\\np: all well\\r\\u{1b}[2J ü\t", "p: \nrun \\nx"]);
    }

    #[test]
    fn error_number_is_removed() {
        let error = std::io::Error::from_raw_os_error(13);
        let mut lines = Lines::default();
        let mut report = Report::new(&mut lines, "p", Levels::default());
        report.error(format_args!("cannot read a: {error}; next"));
        report.complain(&format!("b: {error}"));
        assert_eq!(
            lines.0,
            ["p: cannot read a: Permission denied; next", "! b: Permission denied"]
        );
    }
}
