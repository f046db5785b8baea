//! Takes the result of each call: prints it, counts it, and records it.
//!
//! Hosts are identified by their `number`, the index in the list of called hosts. A *rollout* is a push in batches, which reports its
//! course as events.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Options;
use super::calls::{CallResult, FailureKind, Progress};
use super::outcome::{Outcome, names};
use super::output::Printer;
use super::remote::job;
use super::revisions::Revisions;
use crate::tools::cf::host_list::folded;
use crate::tools::fan::output::progress::ProgressLine;
use dsau_base::diag::{Exit, stderr_line};
use dsau_base::hosts::CfrunHost;
use dsau_base::text::counted;
use dsau_master::attempts::{self, Attempts};
use dsau_master::fleet::Archive;
use dsau_master::rollout::{Event, Stopped};

/// The results of all hosts in one invocation of cfrun, as far as they have arrived.
pub struct Results<'a> {
    hosts: &'a [&'a CfrunHost],
    /// Named hosts that are not in the file.
    missing: &'a [String],
    labels: Vec<String>,
    printer: Printer<'a>,
    outcome: Outcome,
    progress_line: ProgressLine,
    /// Where attempts are recorded; nowhere in a preview.
    records: Option<&'a Path>,
    /// Where a master files the reports.
    pub archive: Option<Archive>,
    /// The number of the push in the history.
    push: u64,
    /// The results for `--retry` that [`Results::flush`] has yet to write.
    unsaved: Attempts,
    /// The hosts that a rollout has skipped and that are not announced yet, by the reason.
    skipped: BTreeMap<&'static str, Vec<usize>>,
    /// A rollout has skipped hosts that did not answer. They get its revision with their next run, unless `has_withheld` is set.
    pub has_skipped: bool,
    /// The revision of each host before and after the push. `None` without staging, and in a dry run.
    pub revisions: Option<Revisions<'a>>,
    /// The output ends with a line that has the revision and the summary.
    pub has_closing_line: bool,
    /// The output is that of `--changes`, which is meant for people. Scripts rely on the wording of the other forms.
    pub is_concise: bool,
    /// See [`dsau_master::push::Prepared::is_repeatable`].
    pub is_repeatable: bool,
    /// What a rollout says at its end about skipped hosts whose change no other host has tested.
    untested_notes: Vec<String>,
    /// The rollout has withheld the revision from some skipped hosts, because no other host has tested their change.
    has_withheld: bool,
    /// For each host: whether its last call has ended without a failure. The thread that handles signals reads this.
    finished: Arc<[AtomicBool]>,
}

impl<'a> Results<'a> {
    pub fn new(
        hosts: &'a [&'a CfrunHost],
        missing: &'a [String],
        printer: Printer<'a>,
        records: Option<&'a Path>,
        push: u64,
    ) -> Self {
        Results {
            hosts,
            missing,
            labels: hosts.iter().map(|host| host.name.clone()).collect(),
            printer,
            outcome: Outcome::default(),
            progress_line: ProgressLine::new("cfrun", hosts.len(), true, false),
            records,
            archive: None,
            push,
            unsaved: Attempts::new(),
            skipped: BTreeMap::new(),
            has_skipped: false,
            revisions: None,
            has_closing_line: false,
            is_concise: false,
            is_repeatable: false,
            untested_notes: Vec::new(),
            has_withheld: false,
            finished: hosts.iter().map(|_| AtomicBool::new(false)).collect(),
        }
    }

    pub fn finished(&self) -> Arc<[AtomicBool]> {
        Arc::clone(&self.finished)
    }

    /// Handles the start or the end of the call of one host.
    pub fn call(&mut self, progress: Progress<CallResult>) {
        match progress {
            Progress::Began(number) => self.progress_line.started(number),
            Progress::Ended(number, mut result) => {
                self.progress_line.clear();
                let host = self.hosts[number];
                if let Err(error) = self.printer.add(number, &mut result)
                    && result.failure.is_none()
                {
                    let text = format!("cannot write the output of {}: {error}", host.name);
                    result.failure = Some((FailureKind::Failed, text));
                }
                self.record(number, &result);
                let is_done = self.outcome.add(number, host, &result);
                self.progress_line.done(number, is_done);
            }
        }
        self.progress_line.draw(&self.labels);
    }

    /// Stores the result of a host: its report in the archive, and its attempt for `--retry`.
    fn record(&mut self, number: usize, result: &CallResult) {
        let host = self.hosts[number];
        if let (Some(archive), Some(report)) = (&self.archive, &result.report)
            && let Err(error) = archive.file_pushed(&host.name, report.clone())
        {
            ::log::info!("cannot store the report of {}: {error}", host.name);
        }
        if let Some(revisions) = &mut self.revisions {
            revisions.add(number, result);
        }
        self.finished[number].store(result.failure.is_none(), Ordering::Relaxed);

        let mut attempt = result.attempt(self.push);
        if let Some(archive) = &self.archive {
            attempt.sequence = archive.next_sequence();
        }
        self.unsaved.insert(attempts::key(host), attempt);
    }

    fn is_rollback(&self) -> bool {
        self.revisions.as_ref().is_some_and(|revisions| revisions.is_rollback)
    }

    /// Prints and records one event of a push.
    pub fn observe(&mut self, event: Event<'_>) {
        match event {
            Event::Call(progress) => self.call(progress),
            Event::Skipped(number, result) => {
                let is_outdated = matches!(result.failure, Some((FailureKind::Outdated, _)));
                self.has_skipped |= !is_outdated;
                let why = if is_outdated { "outdated" } else { "no answer" };
                self.skipped.entry(why).or_default().push(number);
                self.record(number, &result);
                self.outcome.add(number, self.hosts[number], &result);
                self.progress_line.done(number, false);
            }
            Event::Batch(batch_number, count, hosts) => {
                self.flush();
                for (why, mut skipped) in std::mem::take(&mut self.skipped) {
                    skipped.sort_unstable();
                    stderr_line(&format!("cfrun: skipping {}: {why}", names(self.hosts, &skipped)));
                }
                stderr_line(&format!(
                    "cfrun: batch {batch_number} of {count}: {}",
                    names(self.hosts, hosts)
                ));
            }
            Event::Untested(hosts) => {
                self.flush();
                let hosts = names(self.hosts, hosts);
                stderr_line(&format!(
                    "cfrun: the revision changes nothing on {hosts}, so the first batch goes on"
                ));
            }
            Event::Standbys(hosts) => {
                self.flush();
                let hosts = names(self.hosts, hosts);
                stderr_line(&format!(
                    "cfrun: a standby cannot try the revision ({hosts}), so the first batch goes on"
                ));
            }
            Event::Unproved {
                hosts,
                change,
                is_withheld,
            } => {
                let hosts = names(self.hosts, hosts);
                let change = dsau_base::log::clean(change);
                self.untested_notes.push(if is_withheld {
                    format!("cfrun: revision not released to {hosts}: no host has tested {change}")
                } else {
                    format!("cfrun: warning: the next run of {hosts} applies {change}, which no host has tested")
                });
                self.has_withheld |= is_withheld;
            }
            Event::Pausing(time) => {
                self.flush();
                let time = counted(time.as_secs(), "second");
                stderr_line(&format!("cfrun: waiting {time} before checking the hosts again"));
            }
            Event::Relapsed(number, failure) => {
                let result = CallResult {
                    failure: Some(failure),
                    ..CallResult::default()
                };
                self.record(number, &result);
                self.outcome.relapse(number, self.hosts[number], &result);
            }
            Event::Stopping(failed) => {
                // The revision is being withdrawn, so no host counts as finished if a signal ends cfrun.
                for flag in self.finished.iter() {
                    flag.store(false, Ordering::Relaxed);
                }
                self.flush();
                stderr_line(&format!(
                    "cfrun: {} failed; rolling back the revision",
                    names(self.hosts, failed)
                ));
            }
            Event::Waiting(hosts, time) => {
                // A rollback is not on trial, so hosts do not revert it by themselves.
                let what = if self.is_rollback() { "" } else { "revert and " };
                stderr_line(&format!(
                    "cfrun: waiting up to {} seconds for {} to {what}respond",
                    time.as_secs(),
                    names(self.hosts, hosts)
                ));
            }
            Event::Returned(number, result) => {
                self.record(number, &result);
                self.outcome.note_pause(number, &result);
                let name = &self.hosts[number].name;
                for note in result.report.iter().flat_map(|report| &report.failures) {
                    let note = dsau_base::log::clean(&note.to_string());
                    stderr_line(&format!("cfrun: {name} also fails with its previous revision: {note}"));
                }
            }
        }
    }

    /// Prints the output that is held, and writes the attempts.
    pub fn flush(&mut self) {
        self.progress_line.clear();
        let _ = self.printer.finish();
        self.outcome.finish();
        let unsaved = std::mem::take(&mut self.unsaved);
        // A user without write access there can still use everything but `--retry`.
        if let Some(records) = self.records
            && !unsaved.is_empty()
            && let Err(error) = attempts::record(records, unsaved)
        {
            let message = format!("cannot record this run for --retry: {error}");
            if error.kind() == io::ErrorKind::PermissionDenied {
                ::log::info!("{message}");
            } else {
                stderr_line(&format!("cfrun: warning: {message}"));
            }
        }
    }

    pub fn has_failures(&self) -> bool {
        !self.outcome.failed.is_empty()
    }

    /// `5 hosts: 4 done, 1 failed, 0 unreachable`
    pub fn summary(&self) -> String {
        self.outcome.summary(self.missing.len())
    }

    /// The summary as it is printed.
    fn shown_summary(&self) -> String {
        let summary = self.summary();
        match summary.strip_prefix("1 hosts:") {
            Some(rest) if self.is_concise => format!("1 host:{rest}"),
            _ => summary,
        }
    }

    /// `; not done: web[1-2]`, to follow the summary; empty if no host has failed.
    pub fn failed_hosts(&self) -> String {
        if self.outcome.failed.is_empty() {
            return String::new();
        }
        format!("; not done: {}", names(self.hosts, &self.outcome.failed))
    }

    /// Prints the failures and the summary.
    pub fn conclude(&self, options: &Options, stopped: Option<&Stopped>) -> Exit {
        let total = self.hosts.len() + self.missing.len();
        // On a terminal, a call of several hosts gets a summary by default, unless the closing line will have it.
        let is_watched = self.is_concise || (total > 1 && io::stderr().is_terminal());
        if !options.preview && (options.summary || (is_watched && !self.has_closing_line)) {
            stderr_line(&format!("cfrun: {}", self.shown_summary()));
            if let Some(policies) = self.outcome.policies(self.hosts) {
                stderr_line(&format!("cfrun: {policies}"));
            }
        }

        let is_dry = self.records.is_none();
        let verb = match (is_dry, options.in_order) {
            (false, _) => "skipped",
            (true, false) => "a push would skip",
            (true, true) => "a push in this order would not begin because of",
        };
        let pauses = self.outcome.pauses(self.hosts, verb);
        let failures = self.outcome.failures(self.hosts);
        for line in pauses.iter().chain(&failures) {
            stderr_line(line);
        }
        let failed: Vec<&str> = self
            .outcome
            .failed
            .iter()
            .map(|number| self.hosts[*number].name.as_str())
            .chain(self.missing.iter().map(String::as_str))
            .collect();

        if let Some(revisions) = &self.revisions
            && let Some(stopped) = stopped
        {
            let has_other_source = options.from.is_some() || options.revision.is_some() || job::is_relayed();
            revisions.print_stop(stopped, has_other_source);
            return Exit::Failed;
        }

        if let Some(revisions) = &self.revisions {
            revisions.print_remains();
        }
        if options.preview {
            stderr_line(&format!("cfrun: {}", self.outcome.preview(total)));
        } else if self.is_concise && total == 1 && !failed.is_empty() {
            stderr_line(&format!("cfrun: {} failed", folded(&failed)));
        } else if !failed.is_empty() {
            stderr_line(&format!(
                "cfrun: {} of {total} hosts failed: {}",
                failed.len(),
                folded(&failed)
            ));
        }

        self.print_hints();
        if let Some(revisions) = &self.revisions
            && self.has_closing_line
        {
            let staying = revisions.staying_files();
            stderr_line(&format!(
                "cfrun: {}: {}{staying}",
                revisions.title(),
                self.shown_summary()
            ));
        }
        if (options.exit_status && !failed.is_empty())
            || (options.fail_paused && !pauses.is_empty())
            || self.has_withheld
            || self.outcome.count(FailureKind::Outdated) > 0
        {
            Exit::Failed
        } else {
            Exit::Done
        }
    }

    /// Says how to complete a rollout that has skipped hosts, or a rollback that has failed on some.
    fn print_hints(&self) {
        for line in &self.untested_notes {
            stderr_line(line);
        }
        if self.has_withheld {
            stderr_line("  hint: when they can run, repeat the command, or name them after --revision and its number");
        } else if self.has_skipped {
            stderr_line("  hint: skipped hosts get the revision with their next run, or with 'cfrun --retry'");
        }
        if self.is_rollback() && self.has_failures() {
            stderr_line(if self.is_repeatable {
                "  hint: repeating the command completes this rollback, and goes no further back"
            } else {
                "  hint: 'cfrun --retry' completes this rollback; another one goes further back"
            });
        }
    }
}
