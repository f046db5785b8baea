//! The messages between this side and the gateways.

use std::ffi::OsString;
use std::io::{self, BufRead, Read};
use std::ops::Range;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::time::Duration;

use bstr::{BString, ByteSlice, ByteVec};
use serde::{Deserialize, Serialize};

use crate::fan::job::{Input, Job, Options};
use crate::fan::result::{Report, State};
use crate::fan::sink::Stream;
use crate::ssh::{EndMarker, Ssh};
use dsau_base::hosts::Host;

/// The first line of a gateway. What comes before is output of the login.
pub(super) const GREETING: &[u8] = b"dsau relay 1";

/// The longest request, in bytes: enough for 100,000 hosts with a command each.
const REQUEST_LIMIT: u64 = 256 << 20;

/// The version of the request.
const VERSION: u32 = 2;

/// The request. Its field names travel between versions of the suite.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RelayRequest {
    pub version: u32,
    /// Each host, with the index of its command.
    pub hosts: Vec<(String, usize)>,
    /// The commands. They may have any bytes, and are escaped as by [`ByteSlice::escape_bytes`].
    pub commands: Vec<String>,
    pub connect_seconds: u32,
    pub user: Option<String>,
    pub ssh_options: Vec<String>,
    pub window: usize,
    pub command_timeout: Option<Duration>,
    pub retries: u32,
    pub patience: u32,
    pub mark: Option<EndMarker>,
    pub reads: Reads,
    /// How many bytes of standard input follow.
    pub size: u64,
}

/// As [`Input`], without the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reads {
    Nothing,
    Held,
    Spool,
    /// [`Input::SpoolHeld`].
    Fed,
}

impl RelayRequest {
    /// All jobs must have the same input.
    pub fn of(jobs: &[Job], ssh: &Ssh, options: &Options) -> io::Result<RelayRequest> {
        let mut commands = Vec::new();
        let mut hosts = Vec::with_capacity(jobs.len());
        let mut last: Option<OsString> = None;
        for job in jobs {
            let command = job
                .remote_command()
                .ok_or_else(|| io::Error::other("a gateway cannot run a local command"))?;
            // Consecutive hosts with the same command share one entry of `commands`.
            if last.as_ref() != Some(&command) {
                commands.push(command.as_bytes().escape_bytes().to_string());
                last = Some(command);
            }
            hosts.push((job.destination().to_string(), commands.len() - 1));
        }

        let (reads, size) = match jobs.first().map(|job| &job.input) {
            None | Some(Input::Nothing) => (Reads::Nothing, 0),
            Some(Input::Held) => (Reads::Held, 0),
            Some(Input::Spool(spool)) => (Reads::Spool, spool.size()?),
            Some(Input::SpoolHeld(spool)) => (Reads::Fed, spool.size()?),
            Some(Input::Protocol(_)) => return Err(io::Error::other("a gateway cannot relay an interactive transfer")),
        };
        Ok(RelayRequest {
            version: VERSION,
            hosts,
            commands,
            connect_seconds: ssh.connect_seconds,
            user: ssh.user.clone(),
            ssh_options: ssh.options.clone(),
            window: options.window,
            command_timeout: options.command_timeout,
            retries: options.retries,
            patience: options.patience,
            mark: options.end_marker.clone(),
            reads,
            size,
        })
    }

    pub fn read(input: &mut dyn BufRead) -> io::Result<RelayRequest> {
        let mut line = Vec::new();
        input.take(REQUEST_LIMIT).read_until(b'\n', &mut line)?;
        let wrong = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        let request: RelayRequest =
            serde_json::from_slice(&line).map_err(|e| wrong(format!("invalid gateway request: {e}")))?;
        if request.version != VERSION || request.hosts.iter().any(|(_, at)| *at >= request.commands.len()) {
            return Err(wrong("unsupported gateway request version".into()));
        }
        Ok(request)
    }

    pub fn command(&self, at: usize) -> OsString {
        OsString::from_vec(Vec::unescape_bytes(&self.commands[at]))
    }
}

/// The indices of the hosts that gateway `number` serves, when `all` gateways divide `hosts` hosts evenly. `number` counts from 1.
pub(super) fn share(number: usize, all: usize, hosts: usize) -> Range<usize> {
    let begin = |number: usize| hosts * number / all.max(1);
    begin(number.saturating_sub(1))..begin(number)
}

/// A message of a gateway. The number is the index of the host in the request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Frame {
    Started(usize),
    /// A line of output, or a piece of a line that is too long for one frame.
    Line {
        job: usize,
        stream: Stream,
        text: BString,
        /// False if the line continues in the next frame.
        ends_line: bool,
    },
    Done(usize, JobResult),
}

/// A [`Report`] without its host.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JobResult {
    pub state: State,
    pub took: Duration,
    pub attempts: u32,
}

impl From<&Report> for JobResult {
    fn from(report: &Report) -> Self {
        JobResult {
            state: report.state.clone(),
            took: report.took,
            attempts: report.attempts,
        }
    }
}

impl Frame {
    /// Writes the frame as the line `KIND JOB TEXT`. A capital letter as KIND says that the line of output continues in the next frame.
    pub fn write(&self, out: &mut dyn io::Write) -> io::Result<()> {
        match self {
            Frame::Started(job) => write!(out, "s {job} ")?,
            Frame::Line {
                job,
                stream,
                text,
                ends_line,
            } => {
                let kind = match (stream, ends_line) {
                    (Stream::Out, true) => 'o',
                    (Stream::Out, false) => 'O',
                    (Stream::Err, true) => 'e',
                    (Stream::Err, false) => 'E',
                };
                write!(out, "{kind} {job} ")?;
                out.write_all(text)?;
            }
            Frame::Done(job, ended) => {
                write!(out, "d {job} ")?;
                serde_json::to_writer(&mut *out, ended)?;
            }
        }
        out.write_all(b"\n")
    }

    /// None: the line is not a frame.
    pub fn read(line: &[u8]) -> Option<Frame> {
        let mut parts = line.splitn(3, |byte| *byte == b' ');
        let kind = parts.next()?;
        let job = parts.next()?;
        let rest = parts.next()?;
        let job = job.to_str().ok()?.parse().ok()?;
        let text = |stream, ends_line| Frame::Line {
            job,
            stream,
            text: rest.into(),
            ends_line,
        };
        Some(match kind {
            b"s" => Frame::Started(job),
            b"o" => text(Stream::Out, true),
            b"O" => text(Stream::Out, false),
            b"e" => text(Stream::Err, true),
            b"E" => text(Stream::Err, false),
            b"d" => Frame::Done(job, serde_json::from_slice(rest).ok()?),
            _ => return None,
        })
    }
}

pub(super) fn host(text: &str) -> io::Result<Host> {
    Host::parse(text).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

#[cfg(test)]
#[path = "messages_tests.rs"]
mod tests;
