//! Carries out the plan batch by batch: shows what happens, and keeps the report up to date.
//!
//! An entry is a host of the run, and its turn is all that is done to that host. Batches and events name entries by their index.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;
use std::time::Duration;

use serde_json::json;

use super::upgraded::Upgraded;
use super::{not_started, summary};
use crate::tools::fan::cexec::run::Invocation;
use crate::tools::fan::exit_status::worst_status;
use crate::tools::fan::output::OutputSink;
use crate::tools::fan::targets::Targets;
use crate::tools::fan::{cannot_run, cannot_write};
use dsau_base::diag::{Exit, Fail};
use dsau_base::hosts;
use dsau_base::sys::wait;
use dsau_base::text::{counted, duration_text};
use dsau_fanout::fan::history::{HostRecord, OpenReport};
use dsau_fanout::fan::reboot::{Access, Ending, Entry, Event, Phase, Plan, Settings, When, run_batch};
use dsau_fanout::fan::{Report, Sink, State, Stream};

/// A run of `cexec --reboot` or `--upgrade` in progress.
pub(super) struct Run<'a> {
    invocation: &'a Invocation<'a>,
    settings: &'a Settings,
    sink: OutputSink,
    upgraded: Upgraded,
    entries: Vec<Entry>,
    /// How the turn of each entry has ended; `None` until it has.
    endings: Vec<Option<Ending>>,
    results: Vec<Report>,
    report: OpenReport,
    /// The index of each host in the report. It can differ from the index of the entry, because the report also has the hosts that an
    /// earlier run has finished.
    places: HashMap<String, usize>,
}

impl<'a> Run<'a> {
    pub fn new(
        invocation: &'a Invocation<'a>,
        targets: &Targets,
        entries: Vec<Entry>,
        report: OpenReport,
        settings: &'a Settings,
    ) -> Self {
        let mut sink = invocation.output_sink(targets, invocation.options.output_format(true));
        // This installs the handler of SIGUSR1, which asks for the progress. `observe` checks whether the signal has arrived.
        sink.watch();
        Run {
            invocation,
            settings,
            sink,
            upgraded: Upgraded::default(),
            endings: vec![None; entries.len()],
            entries,
            results: Vec::new(),
            places: report
                .run
                .hosts
                .iter()
                .map(|record| record.host.clone())
                .zip(0..)
                .collect(),
            report,
        }
    }

    pub fn carry_out(mut self, plan: Plan, access: &Access<'_>) -> Result<Exit, Fail> {
        // A host may start its turn afresh (it has a survey, the inspection before the run) in a state that an earlier run has caused,
        // such as halted. Put that state into this report too, for `--retry`.
        for index in 0..self.entries.len() {
            if self.entries[index].survey.is_some() && self.entries[index].progress.is_touched() {
                self.update_record(index, &not_started(&self.entries[index].host));
            }
        }

        // The plan begins with the turns that an earlier run has left unfinished; those hosts have no survey. They run before the
        // excluded hosts are counted as failures, which could stop the run.
        let interrupted_count = plan
            .batches
            .iter()
            .take_while(|batch| batch.iter().all(|index| self.entries[*index].survey.is_none()))
            .count();
        let count = plan.batches.len();
        let mut batches = plan.batches.iter().enumerate();
        for (batch_index, batch) in batches.by_ref().take(interrupted_count) {
            self.run_batch(access, batch, batch_index, count)?;
        }
        for (index, ending) in plan.excluded {
            self.end(index, ending, Duration::ZERO);
        }
        for (batch_index, batch) in batches {
            self.run_batch(access, batch, batch_index, count)?;
        }

        // Report the hosts whose turn never came, and print the summary.
        for index in 0..self.entries.len() {
            if self.endings[index].is_none() {
                self.show(index, &not_started(&self.entries[index].host), None);
            }
        }
        if let Err(error) = self.save() {
            self.sink.notice(&error);
        }

        let mut shown = self.sink.finish();
        let gathers = self.gathers_output();
        // The sink holds the lock on standard output.
        drop(self.sink);
        if gathers {
            shown = shown.and(self.upgraded.print(&self.entries));
        }
        summary::print_end(
            self.invocation,
            access,
            &self.entries,
            &self.endings,
            self.report.path(),
        );
        shown.map_err(cannot_write)?;

        let worst = worst_status(&self.results, self.invocation.status_rule);
        let needs_reboot = |entry: &Entry| entry.progress.still_needed.is_some() && self.settings.when != When::Never;
        let is_unfinished = self.endings.contains(&None) || self.entries.iter().any(needs_reboot);
        let status = if is_unfinished {
            worst.max(Exit::Failed.code())
        } else {
            worst
        };
        Ok(Exit::Code(self.invocation.stop.code().unwrap_or(status)))
    }

    /// Whether the packages of `--upgrade` are printed at the end, instead of as the output of each host.
    fn gathers_output(&self) -> bool {
        let options = self.invocation.options;
        self.settings.upgrade && !options.json && options.outdir.is_none()
    }

    /// Whether no further turn may begin: after a signal, too many failures, or the loss of the output.
    fn is_over(&self) -> bool {
        self.invocation.stop.signal().is_some() || self.sink.draining() || self.sink.closed()
    }

    /// Waits for `--delay`, and runs batch `batch_index` of `count`.
    fn run_batch(
        &mut self,
        access: &Access<'_>,
        batch: &[usize],
        batch_index: usize,
        count: usize,
    ) -> Result<(), Fail> {
        let delay = Duration::from_secs(self.invocation.options.delay.unwrap_or(0).into());
        let skips_delay = || batch_index == 0 || self.is_over();
        wait::until(delay, Duration::from_millis(50), skips_delay);

        // Leave out the hosts that must not be down together with a failed one, such as the other nodes of its cluster, whatever
        // --max-failures allows.
        let failed: Vec<_> = self
            .entries
            .iter()
            .zip(&self.endings)
            .filter(|(_, ending)| matches!(ending, Some(Ending::Failed(_))))
            .collect();

        let mut batch: Vec<_> = batch
            .iter()
            .map(|index| (*index, self.entries[*index].clone()))
            .collect();
        batch.retain(|(_, entry)| !failed.iter().any(|(failed, _)| failed.conflicts_with(entry)));
        if self.is_over() || batch.is_empty() {
            return Ok(());
        }

        let names = hosts::fold(batch.iter().map(|(_, entry)| &entry.host));
        self.sink
            .notice(&format!("batch {} of {count}: {names}", batch_index + 1));
        run_batch(access, &batch, &mut |events| self.observe(events)).map_err(cannot_run)
    }

    /// Shows and records what has happened in the turns of a batch, and says whether the run goes on.
    fn observe(&mut self, events: Vec<(usize, Event)>) -> ControlFlow<()> {
        let mut replies = Vec::new();
        let mut has_changed = false;
        for (index, event) in events {
            has_changed |= matches!(event, Event::Record(..) | Event::Ended(..));
            let host = &self.entries[index].host;
            match event {
                Event::Began => self.sink.started(index),
                // The Boolean says whether the text is a whole line.
                Event::Output(Stream::Out, line, true) if self.settings.upgrade => {
                    self.upgraded.add(index, &line);
                    if !self.gathers_output() {
                        self.sink.line(index, host, Stream::Out, &line);
                    }
                }
                Event::Output(stream, line, true) => self.sink.line(index, host, stream, &line),
                Event::Output(stream, text, false) => self.sink.partial(index, host, stream, &text),
                Event::Notice(text) => self.sink.host_notice(index, &text),
                // The turn has reached a new phase, and waits for the reply that this is saved.
                Event::Record(progress, reply) => {
                    // A turn that is not done is recorded as cancelled, which is true if this run dies before the next record.
                    let state = if progress.phase == Phase::Done {
                        State::Exited(0)
                    } else {
                        State::Cancelled
                    };
                    let result = Report {
                        state,
                        attempts: 1,
                        ..not_started(host)
                    };
                    self.entries[index].progress = *progress;
                    self.update_record(index, &result);
                    replies.push(reply);
                }
                Event::Ended(ending, took) => self.end(index, ending, took),
            }
        }

        if has_changed {
            // One write serves all turns that are waiting.
            let saved = self.save();
            for reply in &replies {
                let _ = reply.send(saved.clone());
            }
            self.show_phases();
        }
        self.sink.woken();
        self.sink.idle();
        if self.is_over() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    fn show_phases(&mut self) {
        let mut counts = BTreeMap::new();
        for (entry, ending) in self.entries.iter().zip(&self.endings) {
            if ending.is_none() && entry.progress.phase.is_open() {
                *counts.entry(entry.progress.phase).or_insert(0) += 1;
            }
        }
        let text: String = counts
            .iter()
            .map(|(phase, count)| format!(" {}: {count},", phase.name()))
            .collect();
        if !self.invocation.options.no_gauge {
            self.sink.set_progress_detail(Box::new(move || text.clone()));
        }
    }

    /// Shows and records the end of a turn.
    fn end(&mut self, index: usize, ending: Ending, took: Duration) {
        let entry = &self.entries[index];
        let state = match &ending {
            Ending::Done => State::Exited(0),
            Ending::Paused(_) | Ending::ThisMachine => State::Cancelled,
            Ending::Failed(state) => state.clone(),
        };
        if ending == Ending::Done {
            let reboot = match (entry.progress.rebooted, entry.progress.still_needed.is_some()) {
                (true, false) => "rebooted",
                (true, true) => "rebooted but not up to date",
                (false, false) => "no reboot needed",
                (false, true) => "not rebooted",
            };

            // A count of 0 is meaningless for a resumed turn (one without a survey), whose upgrade may have run earlier.
            let count = self.upgraded.count(index);
            let is_count_known = count > 0 || (self.settings.upgrade && entry.survey.is_some());
            let packages = if is_count_known {
                format!("{} upgraded, ", counted(count, "package"))
            } else {
                String::new()
            };
            let took = duration_text(took.as_secs());
            self.sink
                .host_notice(index, &format!("{packages}{reboot}, healthy ({took})"));
        }

        let result = Report {
            host: entry.host.clone(),
            state,
            took,
            attempts: 1,
        };
        self.show(index, &result, summary::reason_to_skip(&ending));
        self.update_record(index, &result);
        self.results.push(result);
        self.endings[index] = Some(ending);
    }

    fn show(&mut self, index: usize, result: &Report, skipped: Option<&str>) {
        let progress = &self.entries[index].progress;
        let mut fields = vec![("phase", json!(progress.phase)), ("rebooted", json!(progress.rebooted))];
        if let Some(reason) = &progress.still_needed {
            fields.push(("reboot_needed", json!(reason)));
        }
        if let Some(cause) = skipped {
            fields.extend([("state", json!("skipped")), ("cause", json!(cause))]);
        }

        let fields = serde_json::Map::from_iter(fields.into_iter().map(|(name, value)| (name.into(), value)));
        self.sink.extra = Some(Box::new(move |_| fields.clone()));
        self.sink.done(index, result);
    }

    fn update_record(&mut self, index: usize, result: &Report) {
        let entry = &self.entries[index];
        if let Some(place) = self.places.get(&entry.host.to_string()) {
            self.report.run.hosts[*place] = HostRecord {
                rank: Some(entry.rank),
                reboot: Some(entry.progress.clone()),
                ..HostRecord::from(result)
            };
        }
    }

    fn save(&mut self) -> Result<(), String> {
        self.report.run.ended = jiff::Timestamp::now().to_string();
        self.report
            .save()
            .map_err(|error| format!("cannot write {}: {error}", self.report.path().display()))
    }
}
