//! The progress line on the terminal, and a progress report on SIGUSR1 or Enter.

use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use signal_hook::consts::SIGUSR1;

use dsau_base::hosts::{self, Host};
use dsau_base::sys::terminal::typed_bytes;

/// A line such as `[3/10] at work: web4 web5` on standard error, which is redrawn in place.
pub struct ProgressLine {
    prog: &'static str,
    /// The line is on the screen at present.
    drawn: bool,
    /// The line may be drawn at all.
    visible: bool,
    /// The line as it was last drawn.
    text: String,
    total: usize,
    done: usize,
    failed: usize,
    /// Jobs in the order of their start, so that the slowest stand first.
    running: Vec<usize>,
    /// Readable after SIGUSR1.
    signalled: Option<UnixStream>,
    /// Enter on the terminal asks for a report. This ends when the terminal cannot be read, or has input for another reader.
    watch_stdin: bool,
    /// Typed lines are kept for [`ProgressLine::take_typed`]; otherwise they stay for whoever reads the terminal next.
    keeps_typed: bool,
    detail: Option<ProgressDetail>,
    last_drawn: Option<Instant>,
    typed: Vec<u8>,
}

/// The length of the line beyond which no further host is named.
const MAX_WIDTH: usize = 72;

/// Bytes of typed input that are kept.
const MAX_TYPED: usize = 64 * 1024;

/// Describes the progress of the work itself, such as bytes sent.
pub type ProgressDetail = Box<dyn Fn() -> String>;

/// The shortest time between two drawings of a line with a [`ProgressDetail`].
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

impl ProgressLine {
    /// `visible`: draw the line if standard error is a terminal. `report_on_enter`: Enter prints a report.
    pub fn new(prog: &'static str, total: usize, visible: bool, report_on_enter: bool) -> Self {
        ProgressLine {
            prog,
            drawn: false,
            visible: visible && total > 1 && io::stderr().is_terminal(),
            text: String::new(),
            total,
            done: 0,
            failed: 0,
            running: Vec::new(),
            signalled: None,
            watch_stdin: report_on_enter && io::stdin().is_terminal(),
            keeps_typed: false,
            detail: None,
            last_drawn: None,
            typed: Vec::new(),
        }
    }

    /// Keeps what is typed, for a prompt that follows.
    pub fn keep_typed(&mut self) {
        self.keeps_typed = true;
    }

    /// Adds a detail, and draws the line for a single host too.
    pub fn set_detail(&mut self, detail: ProgressDetail) {
        self.detail = Some(detail);
        self.visible = io::stderr().is_terminal();
    }

    /// The descriptors to poll: SIGUSR1 and the terminal.
    pub fn watch(&mut self) -> Vec<OwnedFd> {
        let mut fds = Vec::new();
        if self.signalled.is_none() {
            self.signalled = signals().ok();
        }
        fds.extend(
            self.signalled
                .as_ref()
                .and_then(|signalled| signalled.try_clone().ok())
                .map(OwnedFd::from),
        );
        if self.watch_stdin {
            fds.extend(io::stdin().as_fd().try_clone_to_owned().ok());
        }
        fds
    }

    /// Reads input and prints a report if one was requested. Returns false when the descriptors need no more polling.
    pub fn woken(&mut self, hosts: &[Host]) -> bool {
        let mut buffer = [0; 1024];
        let mut wants_report = false;
        if let Some(signalled) = &mut self.signalled {
            wants_report |= matches!(signalled.read(&mut buffer), Ok(1..));
        }
        while self.watch_stdin && is_stdin_readable() {
            // A bare Enter is one byte. Anything longer is the next command for the shell, and must be left unread.
            if !self.keeps_typed && !matches!(typed_bytes(io::stdin()), Ok(1)) {
                self.watch_stdin = false;
                return false;
            }

            // Reading from the terminal in the background would stop this process (SIGTTIN).
            let is_foreground = nix::unistd::tcgetpgrp(io::stdin()).is_ok_and(|group| group == nix::unistd::getpgrp());
            let count = if is_foreground {
                nix::unistd::read(io::stdin(), &mut buffer).unwrap_or(0)
            } else {
                0
            };
            if count == 0 {
                self.watch_stdin = false;
                return false;
            }

            wants_report = true;
            if buffer[..count] != *b"\n" && self.typed.len() < MAX_TYPED {
                self.typed.extend_from_slice(&buffer[..count]);
            }
        }

        if wants_report {
            self.clear();
            dsau_base::diag::stderr_line(&self.report(hosts));
        }
        true
    }

    /// Input typed so far, without empty lines.
    pub fn take_typed(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.typed)
    }

    pub fn started(&mut self, job: usize) {
        if !self.running.contains(&job) {
            self.running.push(job);
        }
    }

    pub fn done(&mut self, job: usize, ok: bool) {
        self.running.retain(|&other| other != job);
        self.done += 1;
        if !ok {
            self.failed += 1;
        }
    }

    pub fn failed(&self) -> usize {
        self.failed
    }

    fn report(&self, hosts: &[Host]) -> String {
        let waiting = self.total.saturating_sub(self.done + self.running.len());
        let mut text = format!("{}: {} of {} hosts done", self.prog, self.done, self.total);
        if self.failed > 0 {
            text += &format!(", {} failed", self.failed);
        }
        if waiting > 0 {
            text += &format!(", {waiting} not started");
        }
        if !self.running.is_empty() {
            let names = hosts::fold(self.running.iter().map(|&job| &hosts[job]));
            text += &format!("; running: {names}");
        }
        text
    }

    /// Draws the line if it has changed.
    pub fn draw(&mut self, labels: &[String]) {
        if !self.visible || self.running.is_empty() {
            return;
        }

        let mut text = format!("[{}/{}]", self.done, self.total);
        if self.failed > 0 {
            text += &format!(" {} failed,", self.failed);
        }
        if let Some(detail) = &self.detail {
            if self.drawn && self.last_drawn.is_some_and(|at| at.elapsed() < REDRAW_INTERVAL) {
                return;
            }
            text += &detail();
        }

        text += " at work:";
        for &job in &self.running {
            if text.len() + labels[job].len() > MAX_WIDTH {
                text += " ...";
                break;
            }
            text += &format!(" {}", labels[job]);
        }

        if self.drawn && text == self.text {
            return;
        }
        let _ = io::stderr().write_all(format!("\r\x1b[K{text}").as_bytes());
        self.drawn = true;
        self.text = text;
        self.last_drawn = Some(Instant::now());
    }

    /// Erases the line; call it before anything else is written to the terminal.
    pub fn clear(&mut self) {
        if std::mem::take(&mut self.drawn) {
            let _ = io::stderr().write_all(b"\r\x1b[K");
        }
    }
}

/// A socket that becomes readable after SIGUSR1.
fn signals() -> io::Result<UnixStream> {
    let (receiver, sender) = UnixStream::pair()?;
    receiver.set_nonblocking(true)?;
    signal_hook::low_level::pipe::register(SIGUSR1, sender)?;
    Ok(receiver)
}

fn is_stdin_readable() -> bool {
    let stdin = io::stdin();
    let mut fds = [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)];
    matches!(poll(&mut fds, PollTimeout::ZERO), Ok(1))
}
