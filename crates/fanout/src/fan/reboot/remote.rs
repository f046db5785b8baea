//! A host of the run over ssh. Each step is one login, which runs one function of host.sh.

use std::ffi::OsString;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender, SyncSender};
use std::time::{Duration, Instant};

use bstr::ByteSlice;

use super::scripts::host_script;
use super::turn::{Action, BUSY, Depth, Machine, NOT_ROOT};
use super::{Condition, Ending, Entry, Progress, Settings};
use crate::fan::logins::Login;
use crate::fan::{
    self, Audit, CommandWrapper, HostOutput, Input, Job, OnDisconnect, Options, PayloadSizes, Report, Sink, Spool,
    State, StopSignals, Stream,
};
use crate::ssh::{self, Cause, Ssh, SshFailure};
use dsau_base::hosts::Host;
use dsau_base::log::clean;
use dsau_base::sys::accounts::caller;
use dsau_base::sys::wait;

/// How many bytes are kept of each output of a step.
pub(super) const OUTPUT_LIMIT: usize = 4 << 20;
/// What a short step gets beyond the connect time-out. The connection to a host that goes down may hang.
const SHORT_STEP: Duration = Duration::from_secs(30);
/// The limit of a step that waits for checks or for a package manager.
pub(super) const LONG_STEP: Duration = Duration::from_secs(600);

/// What the turns of a run share.
pub struct Access<'a> {
    /// Names the run on the hosts. It has only characters that are safe in a file name.
    pub run_id: String,
    pub ssh: Arc<Ssh>,
    pub options: &'a Options,
    pub stop: &'a StopSignals,
    pub settings: &'a Settings,
    pub wrapper: &'a CommandWrapper,
    pub words: &'a [OsString],
}

/// What the turn of a host tells the main thread, which prints and writes the report.
pub enum Event {
    Began,
    /// Output of the command, and whether a newline has followed it.
    Output(Stream, Vec<u8>, bool),
    Notice(String),
    /// Asks for this progress to be written to the report. The turn waits for the result on the channel.
    Record(Box<Progress>, Sender<Result<(), String>>),
    Ended(Ending, Duration),
}

/// The input of one step, which any number of hosts can share.
struct Payload {
    wrapper: CommandWrapper,
    sizes: PayloadSizes,
    spool: Arc<Spool>,
}

impl Payload {
    fn new(wrapper: CommandWrapper, words: &[OsString]) -> io::Result<Payload> {
        let mut spool = Spool::in_memory()?;
        let sizes = wrapper.payload(words, &mut spool)?;
        Ok(Payload {
            wrapper,
            sizes,
            spool: Arc::new(spool),
        })
    }
}

impl Access<'_> {
    pub fn has_command(&self) -> bool {
        self.wrapper.script.is_some() || !self.words.is_empty()
    }

    /// Looks at the hosts whose turns have not begun, and changes nothing on them.
    pub fn survey(&self, entries: &mut [Entry]) -> io::Result<()> {
        let payload = self.function(&[b"look", depth_name(Depth::Preview)])?;
        let mut waiting: Vec<_> = entries
            .iter_mut()
            .filter(|entry| !entry.progress.phase.is_open())
            .collect();
        let jobs: Vec<_> = waiting.iter().map(|entry| self.job(entry, &payload)).collect();
        let outputs = fan::collect(&jobs, &self.limited(Some(LONG_STEP)), Some(self.stop), OUTPUT_LIMIT)?;
        for (entry, output) in waiting.iter_mut().zip(outputs) {
            let survey = condition(&output);
            if let Ok(condition) = &survey {
                entry.progress.cluster = condition.cluster.as_ref().map(|cluster| cluster.key());
                entry.progress.is_quorum_server = condition.is_quorum_server;
            }
            entry.survey = Some(survey);
        }
        Ok(())
    }

    /// Looks at this machine, without ssh.
    pub fn look_here(&self, host: &Host) -> Result<Condition, State> {
        let Payload { wrapper, sizes, spool } = self
            .function(&[b"look", depth_name(Depth::Preview)])
            .map_err(not_started)?;
        let command = wrapper.receive(
            &sizes,
            &host.name,
            0,
            OnDisconnect::KillGroup,
            self.options.end_marker.as_ref(),
        );
        let job = Job {
            host: host.clone(),
            start: ssh::local(&command).into(),
            input: Input::SpoolHeld(spool),
        };
        condition(&self.collect(job, Some(LONG_STEP))?)
    }

    fn collect(&self, job: Job, limit: Option<Duration>) -> Result<HostOutput, State> {
        let outputs = fan::collect(&[job], &self.limited(limit), Some(self.stop), OUTPUT_LIMIT);
        outputs.map_err(not_started)?.pop().ok_or(State::Cancelled)
    }

    /// The payload that calls a function of host.sh. `call` is its name and its arguments.
    fn function(&self, call: &[&[u8]]) -> io::Result<Payload> {
        // What the audit log of the host records about this step. Queries and the clean-up are not recorded.
        let task = match call {
            [] | [b"look" | b"clean_up", ..] => None,
            [b"run_command", ..] => self.wrapper.audit.command(self.words),
            [b"reboot_from", ..] => Some("reboot".into()),
            [step, ..] => Some(format!("cexec step {}", step.as_bstr())),
        };
        let wrapper = CommandWrapper {
            audit: task.map_or(Audit::Nothing, Audit::Task),
            script: Some(host_script(call)),
            sudo: self.wrapper.sudo.clone(),
            ..CommandWrapper::default()
        };
        Payload::new(wrapper, &[])
    }

    fn job(&self, entry: &Entry, payload: &Payload) -> Job {
        let host = &entry.host;
        let marker = self.options.end_marker.as_ref();
        let command = payload
            .wrapper
            .receive(&payload.sizes, &host.name, entry.rank, OnDisconnect::Kill, marker);
        let login = entry.progress.login.clone().unwrap_or_else(|| Login::of(host));
        login.job(
            &self.ssh,
            host,
            &command.into(),
            Input::SpoolHeld(Arc::clone(&payload.spool)),
        )
    }

    fn limited(&self, command_timeout: Option<Duration>) -> Options {
        Options {
            command_timeout,
            ..self.options.clone()
        }
    }
}

fn depth_name(depth: Depth) -> &'static [u8] {
    match depth {
        Depth::Boot => b"boot",
        Depth::Upkeep => b"upkeep",
        Depth::Health => b"health",
        Depth::Preview => b"preview",
        Depth::Recheck => b"recheck",
    }
}

/// The result of a step, with its last message in the place of a bare exit status.
fn outcome(step: &str, output: &HostOutput) -> Result<(), State> {
    match &output.report.state {
        State::Exited(0) => Ok(()),
        state @ (State::Exited(_) | State::TimedOut(_)) => {
            let last = output
                .out
                .lines()
                .chain(output.err.lines())
                .rev()
                .find(|line| !line.is_empty() && !line.starts_with(b"  hint:"))
                .map(|line| format!(": {}", clean(&line.to_str_lossy())));
            Err(State::Failed(format!(
                "{step} failed ({state}){}",
                last.unwrap_or_default()
            )))
        }
        state => Err(state.clone()),
    }
}

fn condition(output: &HostOutput) -> Result<Condition, State> {
    outcome("the query of its state", output)?;
    match Condition::parse(&output.out.to_str_lossy()) {
        Some(condition) if !output.truncated => Ok(condition),
        _ => Err(State::Failed(
            "the host has not reported its state; check its login scripts".into(),
        )),
    }
}

/// Turns a failure into a lost connection, after which the turn tries again.
fn lost(cause: State) -> State {
    State::Unreachable(SshFailure {
        cause: Cause::Lost,
        said: cause.to_string(),
    })
}

fn not_started(error: io::Error) -> State {
    State::NotStarted(format!("cannot start ssh: {error}"))
}

/// The [`Machine`] of one host's turn.
pub(super) struct Remote<'a> {
    pub access: &'a Access<'a>,
    pub entry: &'a Entry,
    pub index: usize,
    pub events: &'a SyncSender<(usize, Event)>,
    pub began: Instant,
    /// A query of the state of the host has succeeded in this turn, so the password of sudo is known to be right.
    pub has_answered: bool,
}

impl Remote<'_> {
    pub fn send(&self, event: Event) {
        // The receiver outlives all turns.
        let _ = self.events.send((self.index, event));
    }

    fn short_step(&self) -> Duration {
        SHORT_STEP + Duration::from_secs(self.access.ssh.connect_seconds.into())
    }

    fn collect(&self, payload: io::Result<Payload>, limit: Option<Duration>) -> Result<HostOutput, State> {
        let access = self.access;
        let job = access.job(self.entry, &payload.map_err(not_started)?);
        access.collect(job, limit)
    }

    fn call(&self, call: &[&[u8]], limit: Option<Duration>) -> Result<HostOutput, State> {
        self.collect(self.access.function(call), limit)
    }

    fn run_command(&mut self, progress: &Progress) -> Result<(), State> {
        let access = self.access;
        let name = format!("{}-command-{}", access.run_id, progress.failures);
        let text = access.wrapper.shell_text(access.words);
        let script = access.wrapper.script.as_deref();
        let call = [
            b"run_command",
            progress.boot_id.as_bytes(),
            name.as_bytes(),
            &text,
            script.unwrap_or_default(),
        ];
        let job = access.job(self.entry, &access.function(&call).map_err(not_started)?);
        let options = access.limited(access.settings.command_timeout.map(Duration::from_secs));
        let mut reports = fan::run(&[job], &options, Some(access.stop), self).map_err(not_started)?;
        let state = reports.pop().map_or(State::Cancelled, |report| report.state);

        match state {
            State::Exited(0) => return Ok(()),
            // The command still runs on the host, and only the process that waits for it has failed. The turn will wait for it again.
            State::Exited(_) if self.look(Depth::Boot)?.tasks.contains(&name) => return Err(lost(state)),
            State::TimedOut(_) => {
                let output = self.call(&[b"kill_task", name.as_bytes()], Some(self.short_step()))?;
                outcome("ending the command at its time-out", &output)?;
            }
            _ => {}
        }
        Err(state)
    }
}

impl Sink for Remote<'_> {
    fn line(&mut self, _: usize, _: &Host, stream: Stream, line: &[u8]) {
        self.send(Event::Output(stream, line.into(), true));
    }

    fn partial(&mut self, _: usize, _: &Host, stream: Stream, text: &[u8]) {
        self.send(Event::Output(stream, text.into(), false));
    }

    fn done(&mut self, _: usize, _: &Report) {}
}

impl Machine for Remote<'_> {
    fn look(&mut self, depth: Depth) -> Result<Condition, State> {
        let limit = if depth == Depth::Boot {
            self.short_step()
        } else {
            LONG_STEP
        };
        let output = self.call(&[b"look", depth_name(depth)], Some(limit))?;
        // sudo has refused the very first step, so the password is probably wrong. That is not retried, because more tries would lock the
        // account.
        let is_refused = !self.has_answered && output.err.contains_str("dsau: sudo failed");
        match condition(&output) {
            Ok(condition) if !condition.is_root => Err(State::Failed(NOT_ROOT.into())),
            // A host that is going down or coming up fails in many ways, so the failure counts as a lost connection and is retried.
            Err(state @ State::Failed(_)) if !is_refused => Err(lost(state)),
            Err(state) => Err(state),
            Ok(condition) => {
                self.has_answered = true;
                Ok(condition)
            }
        }
    }

    fn act(&mut self, action: Action, progress: &Progress) -> Result<(), State> {
        let access = self.access;
        let run = self.access.run_id.as_bytes();
        match action {
            // The cluster's own timeouts limit these two.
            Action::Halt => outcome("the halt", &self.call(&[b"halt_node", run], None)?),
            Action::Join => outcome("the start", &self.call(&[b"start_node", run], None)?),
            // The rules of the services limit these two.
            Action::Drain => outcome("the drain", &self.call(&[b"drain"], None)?),
            Action::Undrain => outcome("the undrain", &self.call(&[b"undrain"], None)?),
            Action::Command => self.run_command(progress),
            Action::Reboot => {
                dsau_base::log::notice(c"dsau", &format!("cexec by {}: reboot {}", caller(), self.entry.host));
                let call = [
                    b"reboot_from",
                    progress.boot_id.as_bytes(),
                    super::ANNOUNCEMENT.as_bytes(),
                ];
                let output = self.call(&call, Some(self.short_step()))?;
                match output.report.state {
                    // The shutdown may end the step with a signal, or cut it off.
                    state @ (State::Exited(128..) | State::TimedOut(_)) => Err(lost(state)),
                    State::Exited(BUSY) => Err(State::Exited(BUSY)),
                    _ => outcome("the reboot", &output),
                }
            }
            Action::Check => {
                let wrapper = CommandWrapper {
                    script: None,
                    audit: Audit::Command,
                    ..access.wrapper.clone()
                };
                let words: Vec<_> = access.settings.health.iter().map(OsString::from).collect();
                let limit = Duration::from_secs(access.settings.health_timeout).max(self.short_step());
                outcome("--health", &self.collect(Payload::new(wrapper, &words), Some(limit))?)
            }
            Action::CleanUp => self.call(&[b"clean_up", run], Some(LONG_STEP)).map(drop),
        }
    }

    fn record(&mut self, progress: &Progress) -> Result<(), State> {
        let (reply, result) = mpsc::channel();
        self.send(Event::Record(Box::new(progress.clone()), reply));
        result.recv().map_err(|_| State::Cancelled)?.map_err(State::Failed)
    }

    fn say(&mut self, text: &str) {
        self.send(Event::Notice(text.into()));
    }

    fn sleep(&mut self, time: Duration) -> Result<(), State> {
        let is_stopped = wait::until(time, Duration::from_millis(100), || self.access.stop.signal().is_some());
        if is_stopped { Err(State::Cancelled) } else { Ok(()) }
    }

    fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }
}
