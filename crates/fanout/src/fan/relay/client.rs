//! This side of a run through gateways: sends the request, and passes on their frames as if the hosts were served here.
//!
//! Each gateway serves a *share* of the hosts. A *frame* is a line of its output that reports the start, a line or the end of one host.

use std::io::{self, Write};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use bstr::{BString, ByteSlice};

use super::messages::{Frame, GREETING, Reads, RelayRequest, share};
use crate::fan::job::{Input, Job, Options};
use crate::fan::result::{Report, State};
use crate::fan::run::run_with_gateways;
use crate::fan::sink::{LINE_LIMIT, Sink, Stream};
use crate::fan::spool::Spool;
use crate::fan::stop_signals::StopSignals;
use crate::ssh::{Cause, Ssh, SshFailure, script};
use dsau_base::hosts::Host;

/// How many lines a login may print before the gateway's greeting.
const MAX_LOGIN_LINES: usize = 200;

/// As [`crate::fan::run`], through these gateways. When a gateway fails, its hosts are served from here where no
/// command was started yet, and the user is told.
pub fn run(
    jobs: &[Job],
    gateways: &[Host],
    ssh: &Arc<Ssh>,
    options: &Options,
    stop: Option<&StopSignals>,
    sink: &mut dyn Sink,
) -> io::Result<Vec<Report>> {
    let count = gateways.len().min(jobs.len());
    let request = Arc::new(spool(jobs, &RelayRequest::of(jobs, ssh, options)?)?);
    let gateway_jobs = (1..=count).zip(gateways).map(|(number, gateway)| {
        // A login shell that is not interactive may not have the suite in its PATH.
        let command = format!("PATH=$PATH:/opt/dsau/bin; export PATH; exec cexec --relay {number}/{count}");
        Job::over(
            ssh,
            gateway.clone(),
            &script(&command, &[]).into(),
            Input::SpoolHeld(Arc::clone(&request)),
        )
    });
    // The event loop gets the jobs of the gateways first, and then one job for each host. It starts the job of a host only if that job is
    // *released*, which happens when the gateway ends without having served the host.
    let all: Vec<Job> = gateway_jobs.chain(jobs.iter().cloned()).collect();
    let mut listener = RelaySink {
        jobs,
        shares: (1..=count)
            .map(|number| GatewayState::new(share(number, count, jobs.len())))
            .collect(),
        names: gateways.iter().take(count).map(Host::to_string).collect(),
        begun: vec![false; jobs.len()],
        partial: Default::default(),
        reports: vec![None; jobs.len()],
        released: Vec::new(),
        sink,
    };
    run_with_gateways(&all, count, options, stop, &mut listener)?;
    Ok(listener.reports.into_iter().flatten().collect())
}

/// The request, and the standard input of the commands.
fn spool(jobs: &[Job], request: &RelayRequest) -> io::Result<Spool> {
    let mut spool = match request.reads {
        Reads::Spool => Spool::new()?,
        Reads::Nothing | Reads::Held | Reads::Fed => Spool::in_memory()?,
    };
    let mut line = serde_json::to_vec(request)?;
    line.push(b'\n');
    spool.write_all(&line)?;
    if let Some(Input::Spool(bytes) | Input::SpoolHeld(bytes)) = jobs.first().map(|job| &job.input) {
        io::copy(&mut bytes.reader()?, &mut spool)?;
    }
    Ok(spool)
}

/// The state of one gateway.
struct GatewayState {
    jobs: Range<usize>,
    greeted: bool,
    login_lines: usize,
    /// The last line on its standard error.
    last_error: BString,
}

impl GatewayState {
    fn new(jobs: Range<usize>) -> Self {
        GatewayState {
            jobs,
            greeted: false,
            login_lines: 0,
            last_error: BString::default(),
        }
    }
}

/// Turns the output of the gateways into events of their hosts, and passes them to `sink`, the sink of the caller.
struct RelaySink<'a> {
    jobs: &'a [Job],
    shares: Vec<GatewayState>,
    /// The names of the gateways.
    names: Vec<String>,
    /// For each job, whether a gateway has sent a frame about it.
    begun: Vec<bool>,
    /// The beginnings of long lines, by job and whether it is standard error.
    partial: std::collections::HashMap<(usize, bool), BString>,
    reports: Vec<Option<Report>>,
    /// Jobs to be served from here that the event loop has not taken yet.
    released: Vec<usize>,
    sink: &'a mut dyn Sink,
}

impl RelaySink<'_> {
    fn frame(&mut self, gateway: usize, frame: Frame) {
        let (Frame::Started(job) | Frame::Line { job, .. } | Frame::Done(job, _)) = &frame;
        let job = *job;
        // A gateway can report its own hosts only, and none that is done.
        if !self.shares[gateway].jobs.contains(&job) || self.reports[job].is_some() {
            return;
        }
        self.begun[job] = true;
        match frame {
            Frame::Started(_) => self.sink.started(job),
            Frame::Line {
                stream,
                text,
                ends_line,
                ..
            } => {
                let key = (job, stream == Stream::Err);
                let mut line = self.partial.remove(&key).unwrap_or_default();
                line.extend_from_slice(&text);
                if ends_line || line.len() > LINE_LIMIT {
                    self.sink.line(job, &self.jobs[job].host, stream, &line)
                } else {
                    self.partial.insert(key, line);
                }
            }
            Frame::Done(_, ended) => {
                let mut state = ended.state;
                // The text must stay on one line.
                if let State::Unreachable(SshFailure { said, .. }) | State::NotStarted(said) = &mut state {
                    said.retain(|c| !c.is_control());
                }
                if let State::Unreachable(trouble) = &mut state {
                    let from = format!("from gateway {}", self.names[gateway]);
                    trouble.said = if trouble.said.is_empty() {
                        from
                    } else {
                        format!("{}, {from}", trouble.said)
                    };
                }
                self.report(job, state, ended.took, ended.attempts);
            }
        }
    }

    fn report(&mut self, job: usize, state: State, took: Duration, attempts: u32) {
        let report = self.jobs[job].report(state, took, attempts);
        self.sink.done(job, &report);
        self.reports[job] = Some(report);
    }

    /// After the end of a gateway: reports hosts whose command may have been started as lost, and releases the others.
    fn close(&mut self, gateway: usize, end: &Report) {
        let left: Vec<usize> = self.shares[gateway]
            .jobs
            .clone()
            .filter(|&job| self.reports[job].is_none())
            .collect();
        if left.is_empty() {
            return;
        }

        if end.state == State::Cancelled {
            for job in left {
                let attempts = u32::from(self.begun[job]);
                self.report(job, State::Cancelled, end.took, attempts);
            }
            return;
        }

        let share = &self.shares[gateway];
        let why = match (&end.state, share.last_error.trim()) {
            (State::Exited(_), said) if !said.is_empty() => said.to_str_lossy().into_owned(),
            (state, _) => state.to_string(),
        };
        // A host may be contacted directly only if its command has certainly not been started, so that no command runs twice.
        let complete = all_frames_arrived(&end.state, share.greeted);
        let (lost, unbegun): (Vec<usize>, Vec<usize>) = left.into_iter().partition(|&job| !complete || self.begun[job]);
        for job in lost {
            for stream in [Stream::Out, Stream::Err] {
                if let Some(line) = self.partial.remove(&(job, stream == Stream::Err)) {
                    self.sink.line(job, &self.jobs[job].host, stream, &line);
                }
            }
            let said = format!("with gateway {}", self.names[gateway]);
            let cause = Cause::Lost;
            self.report(job, State::Unreachable(SshFailure { cause, said }), end.took, 1);
        }

        if !unbegun.is_empty() {
            let name = &self.names[gateway];
            let which = match unbegun.len() {
                1 => "1 host is".to_string(),
                count => format!("{count} hosts are"),
            };
            let text = format!("gateway {name}: {why}; {which} contacted directly instead");
            self.sink.notice(&text);
        }
        self.released.extend(unbegun);
    }

    /// Output of a gateway itself.
    fn relayed(&mut self, gateway: usize, stream: Stream, line: &[u8]) {
        let share = &mut self.shares[gateway];
        match stream {
            Stream::Err => {
                if !line.trim().is_empty() {
                    share.last_error = line.into();
                }
            }
            Stream::Out if share.greeted => {
                if let Some(frame) = Frame::read(line) {
                    self.frame(gateway, frame);
                }
            }
            Stream::Out => {
                share.greeted = line.trim_end() == GREETING && share.login_lines <= MAX_LOGIN_LINES;
                share.login_lines += 1;
            }
        }
    }

    /// The event loop numbers the gateways first, and then the hosts. Turns such a number into the index of the host; `None` for a gateway.
    fn direct(&self, job: usize) -> Option<usize> {
        job.checked_sub(self.shares.len())
    }
}

/// Whether all frames of a gateway have arrived. If so, no command was started on a host that it has not named.
fn all_frames_arrived(end: &State, greeted: bool) -> bool {
    match end {
        // A gateway that was never reached has started nothing. With a lost connection, frames may have been lost too.
        State::Unreachable(trouble) => !greeted && trouble.cause != Cause::Lost,
        State::NotStarted(_) => true,
        // From 128 on it was a signal, or ssh failed.
        State::Exited(code) => *code < 128,
        State::Killed(_) | State::TimedOut(_) | State::Cancelled | State::Failed(_) => false,
    }
}

impl Sink for RelaySink<'_> {
    fn line(&mut self, job: usize, host: &Host, stream: Stream, line: &[u8]) {
        match self.direct(job) {
            Some(job) => self.sink.line(job, host, stream, line),
            None => self.relayed(job, stream, line),
        }
    }

    fn started(&mut self, job: usize) {
        if let Some(job) = self.direct(job) {
            self.sink.started(job);
        }
    }

    fn done(&mut self, job: usize, report: &Report) {
        match self.direct(job) {
            Some(job) => {
                self.sink.done(job, report);
                self.reports[job] = Some(report.clone());
            }
            None => self.close(job, report),
        }
    }

    fn released(&mut self) -> Vec<usize> {
        let gateways = self.shares.len();
        self.released.drain(..).map(|job| gateways + job).collect()
    }

    fn idle(&mut self) {
        self.sink.idle();
    }

    fn closed(&self) -> bool {
        self.sink.closed()
    }

    fn watch(&mut self) -> Vec<OwnedFd> {
        self.sink.watch()
    }

    fn woken(&mut self) -> bool {
        self.sink.woken()
    }
}
