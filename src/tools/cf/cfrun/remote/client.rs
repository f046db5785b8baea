//! The side of `cfrun --master` on the administrator's machine: it offers the checkout, asks the questions, prints the output, and passes
//! on signals.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

use super::message::{Message, Streams};
use crate::tools::cf::cfrun::interrupt;
use crate::tools::fan::master::{Input, Login, has_process};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::hosts::Host;
use dsau_base::text::error_text;
use dsau_master::push::Offer;

const HEARTBEAT: Duration = Duration::from_secs(10);
/// The bytes of a file in one message.
const PIECE: u64 = 64 * 1024;

/// A call that the master is to carry out.
pub struct RemoteCall<'a> {
    pub master: &'a Host,
    /// The command line without the name of the program.
    pub arguments: &'a [OsString],
    /// The checkout, if the call pushes or previews one.
    pub offer: Option<Offer>,
    /// The call changes hosts, so its course matters even if nobody watches.
    pub has_effect: bool,
    /// Asks the administrator a question that is answered with yes or no.
    pub ask: fn(&str) -> bool,
}

fn send(input: &Input, message: &Message) -> io::Result<()> {
    input.write(&message.encode()?)
}

fn streams() -> Streams {
    let identity = |stream: BorrowedFd<'_>| {
        nix::sys::stat::fstat(stream)
            .ok()
            .map(|stat| (stat.st_dev, stat.st_ino))
    };
    let stdout = identity(io::stdout().as_fd());
    Streams {
        can_ask: io::stdin().is_terminal(),
        is_stdout_terminal: io::stdout().is_terminal(),
        is_stderr_terminal: io::stderr().is_terminal(),
        are_joined: stdout.is_some() && stdout == identity(io::stderr().as_fd()),
    }
}

impl RemoteCall<'_> {
    pub fn run(&self) -> Result<Exit, Fail> {
        let master = self.master;
        let arguments = [&["--server".into()], self.arguments].concat();
        let mut login = Login::start(master, "cfrun", &arguments)?;
        if !matches!(Message::read(&mut login.output), Ok(Message::Ready)) {
            return Err(Fail::new(Exit::Failed, format!("cannot understand cfrun on {master}")));
        }

        let input = login.input.clone();
        let signals = interrupt::catch(&[SIGINT, SIGTERM]);
        let start = Message::Start {
            streams: streams(),
            keeps_transcript: self.has_effect,
        };
        // If the connection has ended, the loop below finds that out.
        let _ = send(&input, &start);
        pass_signals(signals, input.clone());
        send_heartbeats(input.clone());

        let mut hints = Vec::new();
        let mut job = None;
        let mut out = Out::stdout();
        let mut write_error = None;
        while let Ok(message) = Message::read(&mut login.output) {
            match message {
                Message::Started { host, pid, transcript } => {
                    hints.extend(transcript.map(|path| format!("its output is in {path} on {host}")));
                    job = Some((host, pid));
                }
                Message::Stdout(output) => {
                    let written = out.write_all(&output).and_then(|()| out.flush());
                    write_error = write_error.or(written.err());
                }
                Message::Stderr(output) => drop(io::stderr().write_all(&output)),
                Message::Exited { status, signal } => {
                    let _ = send(&input, &Message::Done);
                    login.finish();
                    return conclude(status, signal, write_error);
                }
                request => self.serve(request, &input),
            }
        }

        login.finish();
        let lost = Fail::new(Exit::Unreachable, format!("lost the connection to {master}"));
        if !self.has_effect {
            return Err(lost);
        }
        let history = format!("'cfrun --master {master} --history' shows how it ends");
        match job {
            Some((host, pid)) if has_process(master, &host, pid) => {
                hints.insert(0, format!("a push that has begun goes on there; {history}"));
                hints.push(format!("to stop it, run 'sudo kill {pid}' on {host}"));
            }
            _ => hints.insert(
                0,
                format!("a push that has begun goes on there, unless that machine has failed; {history}"),
            ),
        }
        Err(hints.into_iter().fold(lost, Fail::hint))
    }

    /// Replies to a request of the job.
    fn serve(&self, request: Message, input: &Input) {
        let offer = self
            .offer
            .as_ref()
            .ok_or_else(|| io::Error::other("no checkout was named"));
        let served = match request {
            Message::WantOffer => offer.and_then(|offer| send(input, &Message::Offer(Box::new(offer.clone())))),
            Message::WantFiles(keys) => {
                offer.and_then(|offer| keys.iter().try_for_each(|key| upload(offer, key, input)))
            }
            Message::Question(question) => {
                // The output goes on while the administrator thinks, and a lost connection is noticed.
                let input = input.clone();
                let ask = self.ask;
                std::thread::spawn(move || send(&input, &Message::Answer(ask(&question))));
                Ok(())
            }
            _ => Ok(()),
        };
        if let Err(error) = served {
            let _ = send(input, &Message::Unavailable(error_text(&error)));
        }
    }
}

fn upload(offer: &Offer, key: &str, input: &Input) -> io::Result<()> {
    let in_file = |error: io::Error| io::Error::other(format!("{key}: {}", error_text(&error)));
    let mut file = offer.open(key).map_err(in_file)?;
    loop {
        let mut piece = Vec::new();
        let length = (&mut file).take(PIECE).read_to_end(&mut piece).map_err(in_file)?;
        send(input, &Message::Content(piece))?;
        if length == 0 {
            return Ok(());
        }
    }
}

/// Ends as the job has ended.
fn conclude(status: u8, signal: Option<i32>, write_error: Option<io::Error>) -> Result<Exit, Fail> {
    match (signal, write_error) {
        // A shell stops its script only if the command has died of the signal.
        (Some(signal @ (SIGINT | SIGTERM)), _) => drop(emulate_default_handler(signal)),
        (Some(signal), _) => stderr_line(&format!("cfrun: signal {signal} has ended cfrun on the master")),
        (None, Some(error)) if status == 0 => {
            return Err(Fail::new(Exit::Failed, "cannot write the output").because(error));
        }
        (None, _) => {}
    }
    Ok(if status == 0 { Exit::Done } else { Exit::Code(status) })
}

/// The first signal goes to the job, whose end then ends this process. The second gives up waiting for that.
fn pass_signals(signals: Option<Signals>, input: Input) {
    let Some(mut signals) = signals else { return };
    std::thread::spawn(move || {
        let mut arrived = signals.forever();
        let Some(first) = arrived.next() else { return };
        let passed = std::time::Instant::now();
        // A stalled connection blocks the writer, which must not keep the second signal from being seen.
        std::thread::spawn(move || send(&input, &Message::Signal(first)));

        // timeout(1) and others signal both the process and its group, which must not count as two signals.
        if let Some(second) = arrived.find(|_| passed.elapsed() > Duration::from_secs(1)) {
            stderr_line("cfrun: the master has not confirmed that it has stopped");
            let _ = emulate_default_handler(second);
        }
    });
}

fn send_heartbeats(input: Input) {
    std::thread::spawn(move || {
        while send(&input, &Message::Alive).is_ok() {
            std::thread::sleep(HEARTBEAT);
        }
    });
}
