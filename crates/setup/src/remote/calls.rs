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

/// A script call and its connection.
pub(super) struct SshCall<'a> {
    pub call: &'a ScriptCall,
    /// With the name for ssh. A user is not root.
    pub host: Host,
    pub ssh: ssh::Ssh,
    /// For sudo; may be empty.
    pub password: &'a [u8],
}

impl SshCall<'_> {
    fn is_like(&self, other: &SshCall<'_>) -> bool {
        let own = self.call;
        let its = other.call;
        (own.script, &own.args, self.password) == (its.script, &its.args, other.password)
            && self.host.user.is_some() == other.host.user.is_some()
            && (Arc::ptr_eq(&own.stdin, &its.stdin) || own.stdin == its.stdin)
    }

    /// The remote command and its input.
    fn prepare(&self) -> io::Result<(Vec<OsString>, Input)> {
        if self.host.user.is_none() && self.call.stdin.is_empty() {
            return Ok((remote_command(self.call), Input::Nothing));
        }
        // Not on disk, as it may hold a key or a password.
        let mut spool = Spool::in_memory()?;
        let command = match self.host.user {
            Some(_) => sudo::begin(self.call, self.password, &mut spool)?,
            None => remote_command(self.call),
        };
        spool.write_all(&self.call.stdin)?;
        Ok((command, Input::Spool(Arc::new(spool))))
    }
}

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
            .map(|((report, output), (call, started))| {
                let mut output = into_result(report.state, output)?;
                if call.host.user.is_some() {
                    output = sudo::result(output)?;
                }
                if !started && output.status == 0 {
                    output.status = 1;
                    output.stderr = b"the login shell does not run commands; check its start-up files\n".to_vec();
                }
                Ok(output)
            })
            .collect(),
        Err(error) => calls
            .iter()
            .map(|_| Err(io::Error::new(error.kind(), error.to_string()).into()))
            .collect(),
    }
}

fn jobs(calls: &[SshCall<'_>]) -> io::Result<Vec<Job>> {
    // Most hosts have the same command and input, which may be large.
    let mut jobs: Vec<Job> = Vec::with_capacity(calls.len());
    let mut prepared: Vec<(&SshCall<'_>, Vec<OsString>, Input)> = Vec::new();
    for one in calls {
        let position = match prepared.iter().position(|(other, ..)| one.is_like(other)) {
            Some(position) => position,
            None => {
                let (command, input) = one.prepare()?;
                prepared.push((one, command, input));
                prepared.len() - 1
            }
        };
        let (_, command, input) = &prepared[position];
        Host::named(&one.host.name).map_err(io::Error::other)?;
        jobs.push(Job {
            start: one.ssh.launch(&one.host, command).into(),
            host: one.host.clone(),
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
        // No step exits with 255: ssh ended without a message.
        State::Exited(255) => Err(RemoteError::Unreachable(SshFailure::silent(Cause::Lost))),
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
        State::Unreachable(trouble) => Err(RemoteError::Unreachable(trouble)),
        State::NotStarted(why) | State::Failed(why) => Err(io::Error::other(why).into()),
        State::Cancelled => Err(io::Error::from(io::ErrorKind::Interrupted).into()),
    }
}

struct OutputCollector<'a> {
    outputs: Vec<ScriptOutput>,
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
