//! Output of many hosts: line by line, gathered, or as JSON.

mod by_line;
mod carriage_return;
mod gathered;
mod json;
pub(in crate::tools) mod options;
pub(in crate::tools) mod progress;
mod saved;

use std::cmp::Reverse;
use std::io::{self, IsTerminal, Write};
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use indexmap::IndexMap;

use super::groups::{self, SourceNames};
use super::targets::SystemSources;
use carriage_return::relabel;
use dsau_base::diag::Out;
use dsau_base::hosts::{self, FoldStyle, Host};
use dsau_fanout::fan::{Report, Sink, State, Stream, Transcripts};
pub use gathered::{AnswerGroup, print_gathered, sort_by_name};
pub use json::json_line;
use options::normalized;
pub use options::{ColorOption, ErrorOutput, Headers, LabelOptions, OutputOptions, PrefixWriter};
use progress::{ProgressDetail, ProgressLine};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputFormat {
    /// `HOST: line` as lines arrive.
    Prefixed,
    /// Lines without their host as they arrive.
    Plain,
    /// At the end: equal outputs once, under the folded host list.
    Gathered,
    /// At the end: all lines of each host, sorted by host.
    Ordered,
    /// One JSON object per host as it ends.
    Json,
}

/// Further JSON fields for the job with this number.
pub type ExtraFields = Box<dyn Fn(usize) -> serde_json::Map<String, serde_json::Value>>;

/// Prints output and failures of a fan-out. A job is the work on one host; its number indexes `hosts`, `labels` and `states`.
pub struct OutputSink {
    prog: &'static str,
    format: OutputFormat,
    options: OutputOptions,
    labels: Vec<String>,
    hosts: Vec<Host>,
    out: Out,
    progress_line: ProgressLine,
    /// The stored output of each host, if the format or the files of `output_dirs` need it.
    transcripts: Option<Transcripts>,
    /// How each job has ended; `None` until it has.
    states: Vec<Option<State>>,
    /// Directories for one file per host: for standard output, and for standard error.
    output_dirs: [Option<PathBuf>; 2],
    /// Whether standard output and standard error are terminals.
    terminals: [bool; 2],
    write_error: Option<io::Error>,
    /// Advice about unreachable hosts, which is printed once, at the end.
    hints: Vec<&'static str>,
    /// With `--regroup`: the groups that can replace host names.
    groups_for_names: Option<SystemSources>,
    /// The index among all hosts of the first job of the current batch.
    pub first_job: usize,
    pub extra: Option<ExtraFields>,
}

impl OutputSink {
    /// `output_dirs`: directories for one file per host instead, for standard output and standard error.
    pub fn new(
        prog: &'static str,
        format: OutputFormat,
        hosts: &[Host],
        labels: Vec<String>,
        output_dirs: [Option<PathBuf>; 2],
    ) -> Self {
        let needs_transcripts = matches!(
            format,
            OutputFormat::Gathered | OutputFormat::Ordered | OutputFormat::Json
        ) || output_dirs.iter().any(Option::is_some);
        OutputSink {
            prog,
            format,
            options: OutputOptions::default(),
            progress_line: ProgressLine::new(prog, hosts.len(), false, false),
            transcripts: needs_transcripts.then(|| Transcripts::new(hosts.len())),
            states: vec![None; hosts.len()],
            labels,
            hosts: hosts.to_vec(),
            out: Out::stdout(),
            output_dirs,
            terminals: [io::stdout().is_terminal(), io::stderr().is_terminal()],
            write_error: None,
            hints: Vec::new(),
            groups_for_names: None,
            first_job: 0,
            extra: None,
        }
    }

    #[must_use]
    pub fn with_options(mut self, options: OutputOptions) -> Self {
        self.progress_line = ProgressLine::new(
            self.prog,
            self.hosts.len(),
            options.progress_line,
            options.report_on_enter,
        );
        if options.keep_typed {
            self.progress_line.keep_typed();
        }
        self.options = options;
        self
    }

    /// Shows a group name in place of hosts that form a complete group.
    #[must_use]
    pub fn regrouped(mut self, system: Option<SystemSources>) -> Self {
        self.groups_for_names = system;
        self
    }

    pub fn set_progress_detail(&mut self, progress: ProgressDetail) {
        self.progress_line.set_detail(progress);
    }

    /// A message about one host.
    pub fn host_notice(&mut self, job: usize, text: &str) {
        self.notice(&format!("{}: {text}", self.labels[job]));
    }

    /// The number of failed hosts has reached the limit of `--halt`.
    pub fn halted(&self) -> bool {
        self.options
            .halt_after
            .is_some_and(|limit| self.progress_line.failed() >= limit)
    }

    /// The reader of standard output has gone.
    pub fn output_closed(&self) -> bool {
        self.out.closed()
    }

    /// Input typed on the terminal meanwhile, without empty lines.
    pub fn typed_ahead(&mut self) -> Vec<u8> {
        self.progress_line.take_typed()
    }

    /// Prints buffered output and hints. Returns the first error of writing.
    pub fn finish(&mut self) -> io::Result<()> {
        self.progress_line.clear();
        if self.buffers_output() && self.write_error.is_none() {
            let shown = match self.format {
                OutputFormat::Ordered => self.print_ordered(),
                _ => self.print_gathered(),
            };
            self.record_error(shown);
            if !self.options.live {
                self.print_failures();
            }
        }

        let flushed = self.out.flush();
        self.record_error(flushed);
        for hint in std::mem::take(&mut self.hints) {
            self.write_stderr_line(&[b"  hint: ", hint.as_bytes()]);
        }
        self.write_error.take().map_or(Ok(()), Err)
    }

    /// Prints one line for all hosts that failed alike.
    fn print_failures(&mut self) {
        let mut failures: IndexMap<String, Vec<usize>> = IndexMap::new();
        for (job, end) in self.states.iter().enumerate() {
            if let Some(state) = end
                && self.is_reported(state)
            {
                failures.entry(state.to_string()).or_default().push(job);
            }
        }

        for (text, jobs) in failures {
            let names = self.names(&jobs);
            let count = if jobs.len() == 1 {
                String::new()
            } else {
                format!(" ({})", jobs.len())
            };
            self.write_stderr_line(&[format!("{}: {names}{count}: {text}", self.prog).as_bytes()]);
        }
    }

    /// Output is printed after all hosts have ended.
    fn buffers_output(&self) -> bool {
        matches!(self.format, OutputFormat::Gathered | OutputFormat::Ordered)
    }

    /// Whether a job that has ended in this state gets a message. With `quiet`, a mere exit status gets none.
    fn is_reported(&self, state: &State) -> bool {
        is_failure(state) && !(self.options.quiet && matches!(state, State::Exited(_)))
    }

    /// The hosts of these jobs as a folded list.
    fn names(&mut self, jobs: &[usize]) -> String {
        let hosts = jobs.iter().map(|&job| &self.hosts[job]);
        if let Some(system) = &mut self.groups_for_names {
            let set = hosts.clone().cloned().collect();
            // Without readable groups the host names still serve.
            if let Ok(names) = groups::regrouped(system, SourceNames::UnlessConfigured, set) {
                return names;
            }
        }
        if self.options.by_name {
            hosts::fold_parts(hosts, &FoldStyle::node_set()).join(",")
        } else {
            hosts::fold(hosts)
        }
    }

    fn print_ordered(&mut self) -> io::Result<()> {
        let Some(transcripts) = &self.transcripts else {
            return Ok(());
        };

        let mut order: Vec<usize> = (0..self.labels.len()).collect();
        order.sort_by(|&a, &b| hosts::natural(self.labels[a].as_bytes(), self.labels[b].as_bytes()));
        for job in order {
            for stream in [Stream::Out, Stream::Err] {
                if self.only_saved(stream) || transcripts.size(job, stream) == 0 {
                    continue;
                }

                let label = self.options.headers.label(&self.labels[job], stream);
                match stream {
                    Stream::Out => {
                        transcripts.write(job, stream, &mut PrefixWriter::standard(label, stream, &mut self.out))?
                    }
                    Stream::Err => {
                        self.out.flush()?;
                        transcripts.write(
                            job,
                            stream,
                            &mut PrefixWriter::standard(label, stream, &mut io::stderr()),
                        )?;
                    }
                }
            }
        }
        Ok(())
    }

    /// The output goes to files and is not shown.
    fn only_saved(&self, stream: Stream) -> bool {
        self.output_dirs[stream as usize].is_some() && !self.options.show_saved
    }

    fn record_error(&mut self, result: io::Result<()>) {
        if let Err(error) = result {
            self.write_error.get_or_insert(error);
        }
    }

    /// Writes one line in a single write, after everything that went to standard output.
    fn write_stderr_line(&mut self, parts: &[&[u8]]) {
        self.progress_line.clear();
        let flushed = self.out.flush();
        self.record_error(flushed);
        let mut line = parts.concat();
        line.push(b'\n');
        let _ = io::stderr().lock().write_all(&line);
    }

    fn print_gathered(&mut self) -> io::Result<()> {
        if self.options.by_line && self.print_by_line()? {
            return Ok(());
        }

        let Some(transcripts) = &self.transcripts else {
            return Ok(());
        };

        // Hosts with equal output form a group only if they have also ended alike, which means that they have the same key. The key
        // is an arbitrary number for the kind of end, and the status or signal. A lost or stopped host that has printed nothing has no
        // key, and belongs to no group.
        let key = |job: usize| match self.states[job].as_ref()? {
            State::Exited(code) => Some((0, i32::from(*code))),
            State::Killed(signal) => Some((1, *signal)),
            State::TimedOut(_) => Some((2, 0)),
            state => {
                let sizes = [Stream::Out, Stream::Err].map(|stream| transcripts.size(job, stream));
                (sizes != [0, 0]).then_some((3, i32::from(state.code())))
            }
        };

        // What the header of a group says about its end.
        let end_text = |job: usize| match self.states[job].as_ref()? {
            State::Exited(0) | State::NotStarted(_) => None,
            State::Unreachable(_) => Some("connection lost".to_string()),
            State::Cancelled => Some("stopped".to_string()),
            State::Failed(_) => Some("failed".to_string()),
            state => Some(state.to_string()),
        };
        let groups = transcripts.alike(key);
        let states: Vec<_> = groups
            .iter()
            .map(|hosts| hosts.jobs.first().and_then(|&job| end_text(job)))
            .collect();
        let mut groups: Vec<AnswerGroup> = groups
            .into_iter()
            .zip(states)
            .map(|(hosts, state)| AnswerGroup {
                names: self.names(&hosts.jobs),
                state,
                hosts,
            })
            .collect();
        // Diffs are made against the first group. Of two groups of the same size, the one that succeeded comes first.
        if self.options.by_name {
            sort_by_name(&mut groups)
        } else {
            groups.sort_by_key(|group| (Reverse(group.hosts.jobs.len()), group.state.is_some()))
        }

        let live_errors = self.options.errors == ErrorOutput::Live;
        let was_shown_live = |stream| live_errors && stream == Stream::Err;
        let needs_printing = |&stream: &Stream| !self.only_saved(stream) && !was_shown_live(stream);
        let streams: Vec<Stream> = [Stream::Out, Stream::Err].into_iter().filter(needs_printing).collect();
        let Some(transcripts) = &self.transcripts else {
            return Ok(());
        };
        print_gathered(transcripts, &groups, &streams, &self.options, &mut self.out)
    }
}

fn is_failure(state: &State) -> bool {
    !state.is_ok() && *state != State::Cancelled
}

impl OutputSink {
    /// The stream on which output that a host has written to `stream` is shown.
    fn destination(&self, stream: Stream) -> Stream {
        match self.options.errors {
            ErrorOutput::Joined => Stream::Out,
            ErrorOutput::Apart | ErrorOutput::Live => stream,
        }
    }

    /// Lines of this stream are shown as they arrive, whatever happens with the others.
    fn is_live(&self, stream: Stream) -> bool {
        self.options.live || (stream == Stream::Err && self.options.errors == ErrorOutput::Live)
    }

    /// Stores output in the transcripts. `whole` is false for text without the end of a line.
    fn keep(&mut self, job: usize, host: &Host, stream: Stream, line: &[u8], whole: bool) {
        // If only standard error is shown as it arrives, it is not stored, so that it does not split the groups of equal output.
        // It must still be stored if it goes to files.
        let is_live_error = self.is_live(stream) && !self.options.live;
        let goes_to_files = self.output_dirs[stream as usize].is_some();
        if self.buffers_output() && is_live_error && !goes_to_files {
            return;
        }

        let normalized = self.options.normalize.then(|| normalized(line, &host.name));
        let line = normalized.as_deref().unwrap_or(line);
        // Output that is shown at the end must end with a newline.
        let whole = whole || self.buffers_output();
        if let Some(transcripts) = &mut self.transcripts {
            if whole {
                transcripts.line(job, stream, line)
            } else {
                transcripts.part(job, stream, line)
            }
        }
    }

    /// Shows a line as it arrives, if the format does that.
    fn show(&mut self, job: usize, stream: Stream, line: &[u8]) {
        let silent = match self.format {
            OutputFormat::Gathered | OutputFormat::Ordered => !self.is_live(stream),
            OutputFormat::Json => true,
            OutputFormat::Prefixed | OutputFormat::Plain => false,
        };
        if silent || self.only_saved(stream) {
            return;
        }
        self.progress_line.clear();

        let colored;
        let (label, colon): (&[u8], &[u8]) = match self.format {
            OutputFormat::Plain => (b"", b""),
            _ if self.options.headers.color[stream as usize] => {
                colored = self.options.headers.colored(&format!("{}: ", self.labels[job]), stream);
                (colored.as_bytes(), b"")
            }
            _ => (self.labels[job].as_bytes(), b": "),
        };

        // On a terminal, a carriage return within the line would overwrite the label, so the label is repeated there.
        let relabeled;
        let line = if self.terminals[stream as usize] {
            relabeled = relabel(line, &[label, colon].concat());
            &relabeled
        } else {
            line
        };
        match stream {
            Stream::Out => {
                let out = &mut self.out;
                let written = out
                    .write_all(label)
                    .and_then(|()| out.write_all(colon))
                    .and_then(|()| out.line(line));
                self.record_error(written);
            }
            Stream::Err => {
                let label = label.to_vec();
                self.write_stderr_line(&[&label, colon, line]);
            }
        }
    }
}

impl Sink for OutputSink {
    fn line(&mut self, job: usize, host: &Host, stream: Stream, line: &[u8]) {
        let job = self.first_job + job;
        let stream = self.destination(stream);
        self.keep(job, host, stream, line, true);
        self.show(job, stream, line);
    }

    fn partial(&mut self, job: usize, host: &Host, stream: Stream, text: &[u8]) {
        let job = self.first_job + job;
        let stream = self.destination(stream);
        self.keep(job, host, stream, text, false);
        // Only the output of a single host may end without a newline; that of several hosts must not run together.
        let may_omit_newline = self.format == OutputFormat::Plain && self.hosts.len() == 1 && stream == Stream::Out;
        if may_omit_newline && !self.only_saved(stream) {
            self.progress_line.clear();
            let written = self.out.write_all(text);
            self.record_error(written);
        } else {
            self.show(job, stream, text);
        }
    }

    fn started(&mut self, job: usize) {
        self.progress_line.started(self.first_job + job);
    }

    fn done(&mut self, job: usize, report: &Report) {
        let job = self.first_job + job;
        let never_started = report.state == State::Cancelled && report.attempts == 0;
        if !never_started {
            self.progress_line.done(job, !is_failure(&report.state));
        }
        self.states[job] = Some(report.state.clone());
        if let Some(transcripts) = &mut self.transcripts {
            transcripts.done(job);
        }
        if self.format == OutputFormat::Json {
            self.progress_line.clear();
            let written = self.print_json(job, report);
            self.record_error(written);
        }

        let written = self.write_files(job);
        self.record_error(written);
        if !self.buffers_output()
            && let Some(transcripts) = &mut self.transcripts
        {
            transcripts.forget(job);
        }
        if !self.is_reported(&report.state) {
            return;
        }

        if let State::Unreachable(trouble) = &report.state
            && let Some(hint) = trouble.hint()
            && !self.hints.contains(&hint)
        {
            self.hints.push(hint);
        }

        // Report the failure now if output is shown as it arrives. Otherwise `print_failures` does it at the end.
        if !self.buffers_output() || self.options.live {
            self.host_notice(job, &report.state.to_string());
        }
    }

    fn notice(&mut self, text: &str) {
        self.write_stderr_line(&[format!("{}: {text}", self.prog).as_bytes()]);
    }

    fn idle(&mut self) {
        let flushed = self.out.flush();
        self.record_error(flushed);
        self.progress_line.draw(&self.labels);
    }

    fn watch(&mut self) -> Vec<OwnedFd> {
        self.progress_line.watch()
    }

    fn woken(&mut self) -> bool {
        self.progress_line.woken(&self.hosts)
    }

    fn draining(&self) -> bool {
        self.options
            .drain_after
            .is_some_and(|limit| self.progress_line.failed() >= limit)
    }

    fn closed(&self) -> bool {
        self.out.closed() || self.write_error.is_some() || self.halted()
    }
}
