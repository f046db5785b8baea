//! The gateway's side: reads the request, runs its share of the jobs, and writes frames.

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

/// Serves share `number` of `all` of the request on standard input, with frames on standard output. Stops when standard
/// input ends.
pub fn serve(number: usize, all: usize, stop: &StopSignals) -> io::Result<()> {
    let mut out = io::BufWriter::with_capacity(64 * 1024, io::stdout().lock());
    out.write_all(GREETING)?;
    out.write_all(b"\n")?;
    out.flush()?;
    // Not `io::stdin()`, whose buffer would take bytes after the request: the descriptor is polled for its end.
    let mut input = BufReader::new(std::fs::File::from(io::stdin().as_fd().try_clone_to_owned()?));
    let order = RelayRequest::read(&mut input)?;
    let spool = match order.reads {
        Reads::Nothing | Reads::Held => None,
        // It may contain a password.
        Reads::Fed => Some(Spool::in_memory()?),
        Reads::Spool => Some(Spool::new()?),
    };
    let spool = match spool {
        Some(mut spool) => {
            let got = io::copy(&mut (&mut input).take(order.size), &mut spool)?;
            if got != order.size {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            Some(Arc::new(spool))
        }
        None => None,
    };
    let reads = match (order.reads, spool) {
        (Reads::Spool, Some(spool)) => Input::Spool(spool),
        (Reads::Fed, Some(spool)) => Input::SpoolHeld(spool),
        (Reads::Held, _) => Input::Held,
        _ => Input::Nothing,
    };

    let ssh = Arc::new(Ssh {
        connect_seconds: order.connect_seconds,
        user: order.user.clone(),
        options: order.ssh_options.clone(),
        ..Ssh::default()
    });
    let commands: Vec<Arc<[_]>> = (0..order.commands.len()).map(|at| [order.command(at)].into()).collect();
    let range = share(number, all, order.hosts.len());
    let jobs = order.hosts[range.clone()]
        .iter()
        .map(|(name, command)| Ok(Job::over(&ssh, host(name)?, &commands[*command], reads.clone())))
        .collect::<io::Result<Vec<Job>>>()?;

    let options = Options {
        window: order.window.clamp(1, widest_window()),
        command_timeout: order.command_timeout,
        retries: order.retries,
        patience: order.patience,
        end_marker: order.mark.clone(),
        own_commands: false,
        own_groups: false,
    };

    let mut teller = FrameWriter {
        out,
        first: range.start,
        input: Some(input.into_inner().into()),
        gone: false,
    };
    run(&jobs, &options, Some(stop), &mut teller)?;
    Ok(())
}

struct FrameWriter<W: Write> {
    out: W,
    first: usize,
    input: Option<OwnedFd>,
    gone: bool,
}

impl<W: Write> FrameWriter<W> {
    fn write_frame(&mut self, frame: &Frame) {
        if !self.gone && frame.write(&mut self.out).is_err() {
            self.gone = true;
        }
    }
}

impl<W: Write> Sink for FrameWriter<W> {
    fn line(&mut self, job: usize, _: &Host, stream: Stream, line: &[u8]) {
        let mut rest = line;
        while rest.len() > TEXT_LIMIT {
            let (head, tail) = rest.split_at(TEXT_LIMIT);
            self.write_frame(&Frame::Line(self.first + job, stream, head.into(), false));
            rest = tail;
        }
        self.write_frame(&Frame::Line(self.first + job, stream, rest.into(), true));
    }

    fn started(&mut self, job: usize) {
        self.write_frame(&Frame::Started(self.first + job));
    }

    fn done(&mut self, job: usize, report: &Report) {
        self.write_frame(&Frame::Done(self.first + job, report.into()));
    }

    fn idle(&mut self) {
        self.gone |= self.out.flush().is_err();
    }

    fn closed(&self) -> bool {
        self.gone
    }

    fn watch(&mut self) -> Vec<OwnedFd> {
        self.input
            .as_ref()
            .and_then(|fd| fd.try_clone().ok())
            .into_iter()
            .collect()
    }

    /// Nothing follows the request, so readable means that standard input has ended.
    fn woken(&mut self) -> bool {
        let mut byte = [0];
        let read = self.input.as_ref().map(|fd| nix::unistd::read(fd, &mut byte));
        self.gone |= !matches!(read, Some(Ok(1..)));
        !self.gone
    }
}
