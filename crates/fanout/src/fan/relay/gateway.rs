//! The gateway's side: reads the request, runs its share of the jobs, and writes frames.
//!
//! A *gateway* is a host that runs the command on a part of the hosts, its *share*, for the *client*: the cexec that the user has started.
//! A *frame* is a line of output that tells the client about the start, the output or the end of one host.

use std::io::{self, BufReader, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use super::messages::{Frame, GREETING, Reads, RelayRequest, host, share};
use crate::fan::job::{Input, Job, Options};
use crate::fan::result::Report;
use crate::fan::run::run;
use crate::fan::sink::{LINE_LIMIT, Sink, Stream};
use crate::fan::spool::Spool;
use crate::fan::stop_signals::StopSignals;
use crate::fan::window::widest_window;
use crate::ssh::Ssh;
use dsau_base::hosts::Host;

/// The longest text in a frame, in bytes. With its header it must fit into a line.
const TEXT_LIMIT: usize = LINE_LIMIT - 64;

/// Reads the request from standard input, and serves the share of gateway `number` out of `gateways`, with frames on standard output.
/// Stops when standard input ends.
pub fn serve(number: usize, gateways: usize, stop: &StopSignals) -> io::Result<()> {
    let mut out = io::BufWriter::with_capacity(64 * 1024, io::stdout().lock());
    out.write_all(GREETING)?;
    out.write_all(b"\n")?;
    out.flush()?;
    // Not `io::stdin()`, whose buffer would take bytes after the request: the descriptor is polled for its end.
    let mut input = BufReader::new(std::fs::File::from(io::stdin().as_fd().try_clone_to_owned()?));
    let request = RelayRequest::read(&mut input)?;
    let job_input = match request.reads {
        Reads::Nothing => Input::Nothing,
        Reads::Held => Input::Held,
        // This input may contain a password.
        Reads::Fed => Input::SpoolHeld(receive(&mut input, request.size, Spool::in_memory()?)?),
        Reads::Spool => Input::Spool(receive(&mut input, request.size, Spool::new()?)?),
    };

    let ssh = Arc::new(Ssh {
        connect_seconds: request.connect_seconds,
        user: request.user.clone(),
        options: request.ssh_options.clone(),
        ..Ssh::default()
    });
    let commands: Vec<Arc<[_]>> = (0..request.commands.len())
        .map(|at| [request.command(at)].into())
        .collect();
    let range = share(number, gateways, request.hosts.len());
    let jobs = request.hosts[range.clone()]
        .iter()
        .map(|(name, command)| Ok(Job::over(&ssh, host(name)?, &commands[*command], job_input.clone())))
        .collect::<io::Result<Vec<Job>>>()?;

    let options = Options {
        window: request.window.clamp(1, widest_window()),
        command_timeout: request.command_timeout,
        retries: request.retries,
        patience: request.patience,
        end_marker: request.mark.clone(),
        own_commands: false,
        own_groups: false,
    };

    let mut frames = FrameWriter {
        out,
        first: range.start,
        input: Some(input.into_inner().into()),
        is_client_gone: false,
    };
    run(&jobs, &options, Some(stop), &mut frames)?;
    Ok(())
}

/// Copies exactly `size` bytes into the spool.
fn receive(input: &mut impl Read, size: u64, mut spool: Spool) -> io::Result<Arc<Spool>> {
    let copied = io::copy(&mut input.take(size), &mut spool)?;
    if copied != size {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Arc::new(spool))
}

/// Sends the output and the results of the jobs to the client.
struct FrameWriter<W: Write> {
    out: W,
    /// The index that the first host of this share has in the request.
    first: usize,
    /// Standard input, which is watched because its end means that the client is gone.
    input: Option<OwnedFd>,
    is_client_gone: bool,
}

impl<W: Write> FrameWriter<W> {
    fn write_frame(&mut self, frame: &Frame) {
        if !self.is_client_gone && frame.write(&mut self.out).is_err() {
            self.is_client_gone = true;
        }
    }
}

impl<W: Write> Sink for FrameWriter<W> {
    fn line(&mut self, job: usize, _: &Host, stream: Stream, line: &[u8]) {
        let job = self.first + job;

        let mut rest = line;
        while rest.len() > TEXT_LIMIT {
            let (head, tail) = rest.split_at(TEXT_LIMIT);
            self.write_frame(&Frame::Line {
                job,
                stream,
                text: head.into(),
                ends_line: false,
            });
            rest = tail;
        }
        self.write_frame(&Frame::Line {
            job,
            stream,
            text: rest.into(),
            ends_line: true,
        });
    }

    fn started(&mut self, job: usize) {
        self.write_frame(&Frame::Started(self.first + job));
    }

    fn done(&mut self, job: usize, report: &Report) {
        self.write_frame(&Frame::Done(self.first + job, report.into()));
    }

    fn idle(&mut self) {
        self.is_client_gone |= self.out.flush().is_err();
    }

    fn closed(&self) -> bool {
        self.is_client_gone
    }

    fn watch(&mut self) -> Vec<OwnedFd> {
        self.input
            .as_ref()
            .and_then(|fd| fd.try_clone().ok())
            .into_iter()
            .collect()
    }

    /// Standard input is readable. The client sends nothing after the request, so this normally is the end of file: the client is gone. If
    /// a stray byte arrives instead, it is discarded. Returns whether to go on watching.
    fn woken(&mut self) -> bool {
        let mut byte = [0];
        let read = self.input.as_ref().map(|fd| nix::unistd::read(fd, &mut byte));
        let is_still_open = matches!(read, Some(Ok(1..)));
        self.is_client_gone |= !is_still_open;
        !self.is_client_gone
    }
}
