//! What the setup of ssh trust asks and tells on the terminal.

use std::cell::Cell;
use std::fs::OpenOptions;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::tools::fan::password_prompt;
use dsau_base::diag::{Out, stderr_line};
use dsau_base::hosts::Host;
use dsau_fanout::fan::StopSignals;
use dsau_fanout::fan::trust::setup::SetupDialog;

/// The longest answer to a question, in bytes.
const MAX_ANSWER: usize = 64;

/// One line on the terminal that says how far a step is. Cleared before anything else is written.
pub struct StepLine {
    terminal: bool,
    visible: Cell<bool>,
}

impl StepLine {
    pub fn new() -> Self {
        StepLine {
            terminal: io::stderr().is_terminal(),
            visible: Cell::new(false),
        }
    }

    /// `done` of `total` hosts are done with this step.
    pub fn draw(&self, step: &str, done: usize, total: usize) {
        if self.terminal && done < total {
            self.visible.set(true);
            let _ = io::stderr().write_all(format!("\r\x1b[K[{done}/{total}] {step}").as_bytes());
        }
    }

    pub fn clear(&self) {
        if self.visible.take() {
            let _ = io::stderr().write_all(b"\r\x1b[K");
        }
    }
}

/// Results go to standard output, messages to standard error, and questions to the controlling terminal.
pub struct Terminal<'a> {
    prog: &'static str,
    steps: &'a StepLine,
    out: Out,
}

impl<'a> Terminal<'a> {
    pub fn new(prog: &'static str, steps: &'a StepLine) -> Self {
        Terminal {
            prog,
            steps,
            out: Out::stdout(),
        }
    }
}

impl SetupDialog for Terminal<'_> {
    fn say(&mut self, host: Option<&Host>, text: &str) -> io::Result<()> {
        self.steps.clear();
        match host {
            Some(host) => self.out.line(format!("{host}: {text}"))?,
            None => self.out.line(text)?,
        }
        self.out.flush()
    }

    fn warn(&mut self, host: Option<&Host>, text: &str) -> io::Result<()> {
        self.steps.clear();
        self.out.flush()?;
        match host {
            Some(host) => stderr_line(&format!("{}: {host}: {text}", self.prog)),
            None => stderr_line(&format!("{}: {text}", self.prog)),
        }
        Ok(())
    }

    fn confirm_host_keys(&mut self, stop: Option<&StopSignals>) -> io::Result<Option<String>> {
        self.steps.clear();
        confirm(stop)
    }

    fn ask_password(&mut self, question: &str) -> io::Result<Option<Vec<u8>>> {
        self.steps.clear();
        match password_prompt::ask(question) {
            Ok(answer) => Ok(answer),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Asks on the terminal whether to trust the host keys. Returns `None` if the user accepts them, and otherwise the reason for the refusal.
fn confirm(stop: Option<&StopSignals>) -> io::Result<Option<String>> {
    let Ok(mut terminal) = OpenOptions::new().read(true).write(true).open("/dev/tty") else {
        return Ok(Some(
            "its host key is not known here and there is no terminal for confirmation; compare the fingerprint, then use \
             --fingerprint"
                .into(),
        ));
    };

    let mut answer = Vec::new();
    loop {
        answer.clear();
        write!(
            terminal,
            "Compare with the output of 'cat /etc/ssh/ssh_host_*_key.pub | ssh-keygen -lf -' on each host.\n\
             Trust these keys and pin them? (yes/no) "
        )?;
        while !answer.ends_with(b"\n") {
            // SIGINT is caught and would not interrupt a blocking read. So wait at most 200 ms for each byte, and look for a signal.
            let mut fds = [PollFd::new(terminal.as_fd(), PollFlags::POLLIN)];
            let ready = poll(&mut fds, PollTimeout::from(200u8)).unwrap_or(0) > 0;
            if stop.is_some_and(|stop| stop.signal().is_some()) {
                return Ok(Some("stopped".into()));
            }
            let mut byte = [0];
            let has_ended = ready && terminal.read(&mut byte)? == 0;
            if has_ended || answer.len() > MAX_ANSWER {
                return Ok(Some("its host key was not accepted".into()));
            }
            if ready {
                answer.push(byte[0]);
            }
        }

        match answer.trim_ascii() {
            b"yes" => return Ok(None),
            b"no" => return Ok(Some("its host key was not accepted".into())),
            _ => writeln!(terminal, "Please answer 'yes' or 'no'.")?,
        }
    }
}
