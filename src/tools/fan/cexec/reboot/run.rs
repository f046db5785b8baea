//! Carries out the plan batch by batch: shows what happens, and keeps the report up to date.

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

pub(super) struct Run<'a> {
    invocation: &'a Invocation<'a>,
    settings: &'a Settings,
    sink: OutputSink,
    upgraded: Upgraded,
    entries: Vec<Entry>,
    /// For each entry; `None` until its turn has ended.
    endings: Vec<Option<Ending>>,
    results: Vec<Report>,
    report: OpenReport,
    /// The place of each host in the report, which also has those that an earlier run has finished.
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
        // This installs the handler of SIGUSR1; `observe` polls.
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
        // What was taken over from an earlier run must be known to a retry of this one.
        for at in 0..self.entries.len() {
            if self.entries[at].survey.is_some() && self.entries[at].progress.is_touched() {
                self.update_record(at, &not_started(&self.entries[at].host));
            }
        }

        // A turn that was interrupted is finished first, whatever is wrong with other hosts.
        let open = plan
            .batches
            .iter()
            .take_while(|batch| batch.iter().all(|at| self.entries[*at].survey.is_none()))
            .count();
        let count = plan.batches.len();
        let mut batches = plan.batches.iter().enumerate();
        for (index, batch) in batches.by_ref().take(open) {
            self.run_batch(access, batch, (index, count))?;
        }
        for (at, ending) in plan.excluded {
            self.end(at, ending, Duration::ZERO);
        }
        for (index, batch) in batches {
            self.run_batch(access, batch, (index, count))?;
        }
        for at in 0..self.entries.len() {
            if self.endings[at].is_none() {
                self.show(at, &not_started(&self.entries[at].host), None);
            }
        }
        if let Err(error) = self.save() {
            self.sink.notice(&error);
        }

        let mut shown = self.sink.finish();
        let gathers = self.gathers_output();
        // It holds the lock on standard output.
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
        let is_old = |entry: &Entry| entry.progress.still_needed.is_some() && self.settings.when != When::Never;
        let is_unfinished = self.endings.contains(&None) || self.entries.iter().any(is_old);
        Ok(Exit::Code(
            self.invocation.stop.code().unwrap_or(worst.max(is_unfinished.into())),
        ))
    }

    /// Whether the packages of `--upgrade` are printed at the end, instead of as the output of each host.
    fn gathers_output(&self) -> bool {
        let options = self.invocation.options;
        self.settings.upgrade && !options.json && options.outdir.is_none()
    }

    fn is_over(&self) -> bool {
        self.invocation.stop.signal().is_some() || self.sink.draining() || self.sink.closed()
    }

    fn run_batch(&mut self, access: &Access<'_>, batch: &[usize], (index, count): (usize, usize)) -> Result<(), Fail> {
        let delay = Duration::from_secs(self.invocation.options.delay.unwrap_or(0).into());
        wait::until(delay, Duration::from_millis(50), || index == 0 || self.is_over());
        // Whatever --max-failures allows, a cluster is left alone after a failure in it.
        let failed: Vec<_> = self
            .entries
            .iter()
            .zip(&self.endings)
            .filter(|(_, ending)| matches!(ending, Some(Ending::Failed(_))))
            .collect();

        let mut batch: Vec<_> = batch.iter().map(|at| (*at, self.entries[*at].clone())).collect();
        batch.retain(|(_, entry)| !failed.iter().any(|(other, _)| other.conflicts_with(entry)));
        if self.is_over() || batch.is_empty() {
            return Ok(());
        }

        let names = hosts::fold(batch.iter().map(|(_, entry)| &entry.host));
        self.sink.notice(&format!("batch {} of {count}: {names}", index + 1));
        run_batch(access, &batch, &mut |events| self.observe(events)).map_err(cannot_run)
    }

    fn observe(&mut self, events: Vec<(usize, Event)>) -> ControlFlow<()> {
        let mut replies = Vec::new();
        let mut has_changed = false;
        for (at, event) in events {
            has_changed |= matches!(event, Event::Record(..) | Event::Ended(..));
            let host = &self.entries[at].host;
            match event {
                Event::Began => self.sink.started(at),
                Event::Output(Stream::Out, line, true) if self.settings.upgrade => {
                    self.upgraded.add(at, &line);
                    if !self.gathers_output() {
                        self.sink.line(at, host, Stream::Out, &line);
                    }
                }
                Event::Output(stream, line, true) => self.sink.line(at, host, stream, &line),
                Event::Output(stream, text, false) => self.sink.partial(at, host, stream, &text),
                Event::Notice(text) => self.sink.host_notice(at, &text),
                Event::Record(progress, reply) => {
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
                    self.entries[at].progress = *progress;
                    self.update_record(at, &result);
                    replies.push(reply);
                }
                Event::Ended(ending, took) => self.end(at, ending, took),
            }
        }

        if has_changed {
            // One write serves all turns that are waiting.
            let saved = self.save();
            replies.iter().for_each(|reply| drop(reply.send(saved.clone())));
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

    fn end(&mut self, at: usize, ending: Ending, took: Duration) {
        let entry = &self.entries[at];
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

            // A turn that was continued after its command has not seen the output.
            let count = Some(self.upgraded.count(at))
                .filter(|count| *count > 0 || self.settings.upgrade && entry.survey.is_some());
            let packages = count
                .map(|count| format!("{} upgraded, ", counted(count, "package")))
                .unwrap_or_default();
            let took = duration_text(took.as_secs());
            self.sink
                .host_notice(at, &format!("{packages}{reboot}, healthy ({took})"));
        }

        let result = Report {
            host: entry.host.clone(),
            state,
            took,
            attempts: 1,
        };
        self.show(at, &result, summary::reason_to_skip(&ending));
        self.update_record(at, &result);
        self.results.push(result);
        self.endings[at] = Some(ending);
    }

    fn show(&mut self, at: usize, result: &Report, skipped: Option<&str>) {
        let progress = &self.entries[at].progress;
        let mut fields = vec![("phase", json!(progress.phase)), ("rebooted", json!(progress.rebooted))];
        fields.extend(
            progress
                .still_needed
                .iter()
                .map(|reason| ("reboot_needed", json!(reason))),
        );
        fields.extend(
            skipped
                .into_iter()
                .flat_map(|cause| [("state", json!("skipped")), ("cause", json!(cause))]),
        );
        let fields = serde_json::Map::from_iter(fields.into_iter().map(|(name, value)| (name.into(), value)));
        self.sink.extra = Some(Box::new(move |_| fields.clone()));
        self.sink.done(at, result);
    }

    fn update_record(&mut self, at: usize, result: &Report) {
        let entry = &self.entries[at];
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
