//! Asks for a password on the terminal, without echo.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};

use nix::sys::signal::{Signal, killpg, raise};
use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use nix::unistd::{getpgrp, tcgetpgrp};

use dsau_base::diag::{Exit, Fail, stderr_line};

/// The longest password, in bytes.
const MAX_PASSWORD: usize = 1024;

const CONTROL_C: u8 = 3;
const CONTROL_D: u8 = 4;
const BACKSPACE: u8 = 8;
const CONTROL_U: u8 = 21;
const CONTROL_BACKSLASH: u8 = 28;
const DELETE: u8 = 127;

/// Asks for the password of sudo on other hosts. `None` without an answer. [`ask`] reads Control-C as a byte, so SIGINT is
/// raised here to give the key its usual effect.
pub fn for_sudo() -> Option<Vec<u8>> {
    let answer = ask("password for sudo: ");
    if answer
        .as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::Interrupted)
    {
        let _ = raise(Signal::SIGINT);
    }
    answer.ok()?
}

/// Turns echo off; restores the terminal when dropped.
struct NoEcho {
    tty: File,
    before: Termios,
}

impl NoEcho {
    fn begin(tty: File) -> io::Result<Self> {
        let before = tcgetattr(&tty)?;
        let mut silent = before.clone();
        // Without ISIG Control-C is read as a byte; as a signal it would leave the terminal without echo.
        silent.local_flags &= !(LocalFlags::ECHO | LocalFlags::ICANON | LocalFlags::ISIG);
        tcsetattr(&tty, SetArg::TCSAFLUSH, &silent)?;
        Ok(NoEcho { tty, before })
    }
}

impl Drop for NoEcho {
    fn drop(&mut self) {
        let _ = tcsetattr(&self.tty, SetArg::TCSAFLUSH, &self.before);
        let _ = self.tty.write_all(b"\n");
    }
}

pub fn terminal() -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open("/dev/tty")
}

/// A job in the background stops until it is continued. Unless it has the terminal then, it fails: the kernel would stop it again, so
/// that no signal but SIGKILL could end it.
fn wait_for_foreground(tty: &File) -> io::Result<()> {
    let is_in_background = || tcgetpgrp(tty).is_ok_and(|group| group != getpgrp());
    if is_in_background() {
        stderr_line("dsau: a password is needed, but this job is in the background; use fg, or 'timeout --foreground'");
        killpg(getpgrp(), Signal::SIGTTOU)?;
    }
    if is_in_background() {
        return Err(io::Error::other("the job is in the background"));
    }
    Ok(())
}

/// Asks on the controlling terminal, not on standard input. `None` without a terminal; an error of kind `Interrupted`
/// after Control-C or Control-D.
pub fn ask(question: &str) -> io::Result<Option<Vec<u8>>> {
    let Ok(tty) = terminal() else {
        return Ok(None);
    };

    wait_for_foreground(&tty)?;

    // Echo goes off before the question is written: a program such as expect answers at once.
    let mut hidden = NoEcho::begin(tty)?;
    hidden.tty.write_all(question.as_bytes())?;
    let mut answer = Vec::new();
    let mut byte = [0];
    loop {
        if hidden.tty.read(&mut byte)? == 0 {
            return Err(io::ErrorKind::Interrupted.into());
        }
        match byte[0] {
            b'\n' | b'\r' => return Ok(Some(answer)),
            CONTROL_C | CONTROL_D | CONTROL_BACKSLASH => return Err(io::ErrorKind::Interrupted.into()),
            BACKSPACE | DELETE => drop(answer.pop()),
            CONTROL_U => answer.clear(),
            0 => {}
            other if answer.len() < MAX_PASSWORD => answer.push(other),
            _ => return Err(io::Error::other("the response is too long")),
        }
    }
}

/// The password for `--sudo`; empty without a terminal. Unlike [`for_sudo`], this returns an interruption as a failure.
pub fn ask_for_sudo() -> Result<Vec<u8>, Fail> {
    match ask("password for sudo: ") {
        Ok(answer) => Ok(answer.unwrap_or_default()),
        Err(error) if error.kind() == io::ErrorKind::Interrupted => Err(Fail::silent(super::INTERRUPTED)),
        Err(error) => Err(Fail::new(Exit::Internal, "cannot prompt for the password").because(error)),
    }
}
