//! One run of a command on all hosts: jobs, output, report, exit status.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use super::options::{HaltLimit, Options};
use super::remote_command;
use crate::tools::fan::exit_status::{StatusRule, exit_status};
use crate::tools::fan::output::{ErrorOutput, Headers, OutputFormat, OutputOptions, OutputSink};
use crate::tools::fan::targets::{self, GroupsOf, SystemSources, Targets};
use crate::tools::fan::{cannot_run, cannot_write, reports};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::{BatchSizes, Host};
use dsau_base::sys::wait;
use dsau_fanout::fan::logins::SudoUse;
use dsau_fanout::fan::{self, CommandWrapper, Job, Report, Sink, State, StopSignals, history, relay};

/// What all commands of one `cexec` have in common; with `--interactive` there are many.
pub struct Invocation<'a> {
    /// The program name in messages.
    pub prog: &'static str,
    pub options: &'a Options,
    pub wrap: CommandWrapper,
    /// The local script that runs instead of a command.
    pub script: Option<PathBuf>,
    /// Directories for one file per host: standard output, standard error.
    pub output_dirs: [Option<PathBuf>; 2],
    /// The hosts through which the other hosts are reached; empty if they are reached directly.
    pub gateways: Vec<Host>,
    /// The gateways as the text of a host list, for the report.
    pub gateway_list: Option<String>,
    /// `%h` and the like in the command stand for the host.
    pub subst: bool,
    pub halt: Option<HaltLimit>,
    pub max_failures: Option<HaltLimit>,
    pub headers: Headers,
    // These four are passed on to `OutputOptions`, which describes them.
    pub show_saved: bool,
    pub errors: ErrorOutput,
    pub by_line: bool,
    pub by_name: bool,
    pub status_rule: StatusRule,
    pub groups: GroupsOf,
    pub reports_dir: PathBuf,
    pub stop: StopSignals,
}

pub struct RunResult {
    pub status: Exit,
    /// Typed on the terminal while the command ran, without empty lines.
    pub typed_ahead: Vec<u8>,
    /// The reader of standard output has gone.
    pub output_closed: bool,
}

impl Invocation<'_> {
    /// Runs a command on all hosts, shows the output and writes a report.
    pub fn run(&self, targets: &Targets, words: &[OsString], format: OutputFormat) -> Result<RunResult, Fail> {
        targets.choose_logins(&self.gateways, &self.stop, SudoUse::of(self.wrap.sudo.as_deref()))?;
        let jobs = remote_command::jobs(&self.options.command, targets, words, &self.wrap, self.subst)?;
        let started = jiff::Timestamp::now().to_string();
        let mut sink = self.output_sink(targets, format);
        let results = self.run_batches(&jobs, targets, &mut sink).map_err(cannot_run)?;
        let written = history::write(&self.reports_dir, &self.report(targets, words, started, &results));

        // The run was cut short by `--halt`, or by `--max-failures` ("draining") if that has kept a host from starting.
        let has_unstarted_host = results.iter().any(|result| result.attempts == 0);
        let halted = sink.halted() || (sink.draining() && has_unstarted_host);
        let shown = sink.finish();
        let typed_ahead = sink.typed_ahead();
        let output_closed = sink.output_closed();

        // The sink holds the lock on standard output, which messages below need.
        drop(sink);
        reports::announce(self.prog, &self.options.reports, &self.reports_dir, written);
        shown.map_err(cannot_write)?;
        if halted && self.stop.signal().is_none() {
            self.say_halted(&results);
        }

        Ok(RunResult {
            status: match self.status_rule {
                StatusRule::Ignore => exit_status(self.prog, &results, &self.stop, self.status_rule),
                rule => targets.status(exit_status(self.prog, &results, &self.stop, rule)),
            },
            typed_ahead,
            output_closed,
        })
    }

    pub fn output_sink(&self, targets: &Targets, format: OutputFormat) -> OutputSink {
        let options = self.options;
        let output_options = OutputOptions {
            diff: format == OutputFormat::Gathered && options.diff,
            live: options.live,
            normalize: options.normalize,
            quiet: options.labels.quiet,
            show_saved: self.show_saved,
            errors: self.errors,
            by_line: self.by_line,
            by_name: self.by_name,
            progress_line: !options.no_gauge,
            report_on_enter: !options.command.stdin && !targets.stdin_used,
            keep_typed: options.interactive,
            halt_after: self.halt.map(|limit| limit.of_hosts(targets.hosts.len())),
            drain_after: self.max_failures.map(|limit| limit.of_hosts(targets.hosts.len())),
            headers: self.headers.clone(),
        };

        let (hosts, labels) = if options.labels.short {
            targets::without_domain(&targets.hosts)
        } else {
            (targets.hosts.clone(), targets.labels())
        };
        let groups = options.labels.regroup.then(|| SystemSources::new(&self.groups));
        OutputSink::new(self.prog, format, &hosts, labels, self.output_dirs.clone())
            .with_options(output_options)
            .regrouped(groups)
    }

    /// Runs all jobs, with `--batch` in batches. After a stop the remaining batches are only reported.
    fn run_batches(&self, jobs: &[Job], targets: &Targets, sink: &mut OutputSink) -> io::Result<Vec<Report>> {
        let sizes = self.options.batch.clone().unwrap_or_else(|| BatchSizes::of(jobs.len()));
        let pause = Duration::from_secs(self.options.delay.unwrap_or(0).into());
        let mut results = Vec::with_capacity(jobs.len());
        for index in 0..sizes.count(0, jobs.len(), jobs.len()) {
            // Each job has one result, so the number of results is the index of the next job.
            let rest = &jobs[results.len()..];
            let batch = &rest[..sizes.size(index, jobs.len()).min(rest.len())];
            // There is no pause before the first batch, or once the run is stopping.
            let skips_pause = || results.is_empty() || self.stop.signal().is_some() || sink.halted() || sink.draining();
            wait::until(pause, Duration::from_millis(50), skips_pause);
            sink.first_job = results.len();
            // After `--max-failures` no job starts, so the gateways are not needed to report the rest.
            results.extend(if self.gateways.is_empty() || sink.draining() {
                fan::run(batch, &targets.options, Some(&self.stop), sink)?
            } else {
                relay::run(
                    batch,
                    &self.gateways,
                    &targets.ssh,
                    &targets.options,
                    Some(&self.stop),
                    sink,
                )?
            });
        }
        Ok(results)
    }

    pub fn report(
        &self,
        targets: &Targets,
        words: &[OsString],
        started: String,
        results: &[Report],
    ) -> history::RunReport {
        let wrap = &self.wrap;
        let text = |word: &OsString| word.to_string_lossy().into_owned();
        let script = self.script.clone();
        history::RunReport {
            tool: super::TOOL.name.into(),
            command: words.iter().map(text).collect(),
            exact: words.iter().all(|word| word.to_str().is_some()),
            stdin: self.options.command.stdin,
            script: script.map(|path| std::path::absolute(&path).unwrap_or(path).display().to_string()),
            sudo: wrap.sudo.is_some(),
            sudo_user: wrap.user.as_ref().map(text),
            chdir: wrap.dir.as_ref().map(text),
            env: wrap.env.iter().map(|(name, _)| text(name)).collect(),
            options: Vec::new(),
            from: None,
            local: targets.local,
            user: targets.ssh.user.clone(),
            ssh_options: targets.ssh.options.clone(),
            gateway: self.gateway_list.clone(),
            subst: self.subst,
            pause: wrap.pause.clone(),
            rolling: history::Rolling {
                delay: self.options.delay,
                max_failures: self.options.max_failures.clone(),
                ..history::Rolling::with_sizes(self.options.batch.as_ref())
            },
            started,
            ended: jiff::Timestamp::now().to_string(),
            hosts: results
                .iter()
                .enumerate()
                .map(|(place, result)| history::HostRecord {
                    // The rank is the position of the host in the original run. It is stored only if it differs from this position.
                    rank: (targets.rank(place) != place).then(|| targets.rank(place)),
                    ..history::HostRecord::from(result)
                })
                .collect(),
        }
    }

    fn say_halted(&self, results: &[Report]) {
        let count = |wanted: fn(&Report) -> bool| results.iter().filter(|r| wanted(r)).count();
        let killed = count(|r| r.state == State::Cancelled && r.attempts > 0);
        let waiting = count(|r| r.attempts == 0);
        let failed = count(|r| !r.state.is_ok()) - killed - waiting;
        stderr_line(&format!(
            "{}: halted: {failed} hosts failed, {killed} terminated, {waiting} not started",
            self.prog
        ));
        if self.max_failures.is_some() {
            stderr_line("  hint: 'cexec --retry unfinished' resumes the run");
        }
    }
}
