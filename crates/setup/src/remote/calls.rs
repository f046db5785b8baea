//! Runs script calls side by side over ssh, and turns what each connection reports into its result.

use std::ffi::OsString;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::SystemTime;

use super::{RemoteError, ScriptCall, sudo};
use crate::process::{MAX_OUTPUT, STEP_TIMEOUT, ScriptOutput};
use dsau_base::hosts::Host;
use dsau_fanout::fan::{self, Input, Job, Report, Sink, Spool, State, Stream};
use dsau_fanout::ssh::{self, Cause, SshFailure};

/// The exit status of ssh itself when it fails.
const SSH_FAILED: u8 = 255;
/// A script call and its connection.
pub(super) struct SshCall<'a> {
    pub call: &'a ScriptCall,
    /// The host under the name that ssh gets. It has a user only if the login is not root's, so that the script needs sudo.
    pub host: Host,
    pub ssh: ssh::Ssh,
    /// The password for sudo; may be empty.
    pub password: &'a [u8],
}

impl SshCall<'_> {
    /// Whether [`SshCall::prepare`] gives the same result for both calls.
    fn is_like(&self, other: &SshCall<'_>) -> bool {
        self.call.script == other.call.script
            && self.call.args == other.call.args
            && self.password == other.password
            && self.host.user.is_some() == other.host.user.is_some()
            && (Arc::ptr_eq(&self.call.stdin, &other.call.stdin) || self.call.stdin == other.call.stdin)
    }

    /// The remote command and its input.
    fn prepare(&self) -> io::Result<(Vec<OsString>, Input)> {
        if self.host.user.is_none() && self.call.stdin.is_empty() {
            return Ok((remote_command(self.call), Input::Nothing));
        }
        // The input stays off the disk, because it may hold a key or a password.
        let mut spool = Spool::in_memory()?;
        let command = match self.host.user {
            Some(_) => sudo::begin(self.call, self.password, &mut spool)?,
            None => remote_command(self.call),
        };
        spool.write_all(&self.call.stdin)?;
        Ok((command, Input::Spool(Arc::new(spool))))
    }

    /// Interprets the end of the connection. `has_started`: the host has written the mark [`super::STARTED`].
    fn result(&self, state: State, output: ScriptOutput, has_started: bool) -> Result<ScriptOutput, RemoteError> {
        let mut output = into_result(state, output)?;
        if self.host.user.is_some() {
            output = sudo::result(output)?;
        }
        // Success without the mark means that the login shell has ended without running the script. That is turned into a failure.
        if !has_started && output.status == 0 {
            output.status = 1;
            output.stderr = b"the login shell does not run commands; check its start-up files\n".to_vec();
        }
        Ok(output)
    }
}

/// Runs all calls, and returns their results in the same order. `on_done` gets the number of finished calls after each one.
pub(super) fn fan_out(calls: &[SshCall<'_>], on_done: &dyn Fn(usize)) -> Vec<Result<ScriptOutput, RemoteError>> {
    let mut collector = OutputCollector {
        outputs: vec![ScriptOutput::default(); calls.len()],
        started: vec![false; calls.len()],
        done: 0,
        on_done,
    };
    let options = fan::Options {
        command_timeout: Some(STEP_TIMEOUT),
        // Control-C must not interrupt a step.
        own_groups: true,
        ..fan::Options::default()
    };
    let reports = jobs(calls).and_then(|jobs| fan::run(&jobs, &options, None, &mut collector));

    match reports {
        Ok(reports) => reports
            .into_iter()
            .zip(collector.outputs)
            .zip(calls.iter().zip(collector.started))
            .map(|((report, output), (call, has_started))| call.result(report.state, output, has_started))
            .collect(),
        Err(error) => calls
            .iter()
            .map(|_| Err(io::Error::new(error.kind(), error.to_string()).into()))
            .collect(),
    }
}

fn jobs(calls: &[SshCall<'_>]) -> io::Result<Vec<Job>> {
    // Most hosts have the same command and input, which may be large, so each distinct pair is prepared once.
    let mut jobs: Vec<Job> = Vec::with_capacity(calls.len());
    let mut prepared: Vec<(&SshCall<'_>, Vec<OsString>, Input)> = Vec::new();
    for call in calls {
        let position = match prepared.iter().position(|(other, ..)| call.is_like(other)) {
            Some(position) => position,
            None => {
                let (command, input) = call.prepare()?;
                prepared.push((call, command, input));
                prepared.len() - 1
            }
        };
        let (_, command, input) = &prepared[position];

        // Only a valid host name may reach ssh.
        Host::named(&call.host.name).map_err(io::Error::other)?;
        jobs.push(Job {
            start: call.ssh.launch(&call.host, command).into(),
            host: call.host.clone(),
            input: input.clone(),
        });
    }
    Ok(jobs)
}

/// The command line for root's login shell.
pub(super) fn remote_command(call: &ScriptCall) -> Vec<OsString> {
    let mut words = vec![call.script.as_bytes()];
    words.extend(call.args.iter().map(String::as_bytes));
    ssh::multiline_script(super::REMOTE_WRAPPER, &words)
}

fn into_result(state: State, mut output: ScriptOutput) -> Result<ScriptOutput, RemoteError> {
    match state {
        // No script exits with this status, so ssh has ended without a message.
        State::Exited(SSH_FAILED) => Err(RemoteError::Unreachable(SshFailure::silent(Cause::Lost))),
        State::Exited(status) => {
            output.status = i32::from(status);
            Ok(output)
        }
        State::Killed(signal) => {
            output.status = 128 + signal;
            Ok(output)
        }
        State::TimedOut(limit) => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("timed out after {} seconds", limit.as_secs()),
        )
        .into()),
        State::Unreachable(failure) => Err(RemoteError::Unreachable(failure)),
        State::NotStarted(why) | State::Failed(why) => Err(io::Error::other(why).into()),
        State::Cancelled => Err(io::Error::from(io::ErrorKind::Interrupted).into()),
    }
}

/// Collects the output of each job.
struct OutputCollector<'a> {
    outputs: Vec<ScriptOutput>,
    /// For each job, whether the mark [`super::STARTED`] has arrived.
    started: Vec<bool>,
    done: usize,
    on_done: &'a dyn Fn(usize),
}

impl Sink for OutputCollector<'_> {
    fn started(&mut self, job: usize) {
        // Drops the output of a failed earlier attempt.
        self.outputs[job] = ScriptOutput::default();
        self.started[job] = false;
    }

    fn line(&mut self, job: usize, _: &Host, stream: Stream, line: &[u8]) {
        if !self.started[job] && matches!(stream, Stream::Err) && line.ends_with(super::STARTED) {
            self.started[job] = true;
            return;
        }

        let output = &mut self.outputs[job];
        output.first_output.get_or_insert_with(SystemTime::now);
        let text = match stream {
            Stream::Out => &mut output.stdout,
            Stream::Err => &mut output.stderr,
        };
        if text.len() + line.len() < MAX_OUTPUT {
            text.extend_from_slice(line);
            text.push(b'\n');
        }
    }

    fn done(&mut self, _: usize, _: &Report) {
        self.done += 1;
        (self.on_done)(self.done);
    }
}
