//! What a fan-out is given: a command for each host, its input, and limits.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;

use bstr::ByteSlice;

use super::protocol::ProtocolFactory;
use super::result::{Report, State};
use super::spool::Spool;
use super::window::default_window;
use crate::ssh::{EndMarker, Launch, Ssh};
use dsau_base::hosts::Host;

/// One host and what to run for it.
#[derive(Clone, Debug)]
pub struct Job {
    /// The host, as it is shown.
    pub host: Host,
    /// The command.
    pub start: Start,
    /// Its standard input.
    pub input: Input,
}

/// What is started for a host.
#[derive(Clone, Debug)]
pub enum Start {
    /// A command over ssh. The command line is made when the host's turn comes, so that 10,000 waiting hosts cost little.
    /// The last field is the destination, if its user or port is not that of [`Job::host`].
    Over(Arc<Ssh>, Arc<[OsString]>, Option<Box<Host>>),
    /// A process with this command line.
    Launch(Arc<Launch>),
}

impl From<Launch> for Start {
    fn from(launch: Launch) -> Self {
        Start::Launch(Arc::new(launch))
    }
}

/// The standard input of a command.
#[derive(Clone, Debug, Default)]
pub enum Input {
    /// Empty.
    #[default]
    Nothing,
    /// Empty, and open until this process ends: what [`crate::ssh::tied`] needs.
    Held,
    /// A spool, from its beginning for each host.
    Spool(Arc<Spool>),
    /// A spool, then open as with [`Input::Held`].
    SpoolHeld(Arc<Spool>),
    /// What a protocol answers to the standard output of the command, which is not shown.
    Protocol(Arc<dyn ProtocolFactory>),
}

impl Job {
    /// A command over ssh. Jobs share the options and the command.
    pub fn over(ssh: &Arc<Ssh>, host: Host, command: &Arc<[OsString]>, input: Input) -> Self {
        Job {
            host,
            start: Start::Over(Arc::clone(ssh), Arc::clone(command), None),
            input,
        }
    }

    /// The host as ssh gets it.
    pub(super) fn destination(&self) -> &Host {
        match &self.start {
            Start::Over(.., Some(destination)) => destination,
            _ => &self.host,
        }
    }

    pub(super) fn launch(&self) -> Arc<Launch> {
        match &self.start {
            Start::Over(ssh, command, _) => Arc::new(ssh.launch(self.destination(), command)),
            Start::Launch(launch) => Arc::clone(launch),
        }
    }

    /// The text that the remote shell reads: the words joined with blanks, as ssh does it. None: not a command over ssh.
    pub(super) fn remote_command(&self) -> Option<OsString> {
        match &self.start {
            Start::Over(_, command, _) => Some(command.join(OsStr::new(" "))),
            Start::Launch(_) => None,
        }
    }

    /// Whether the command writes this marker at its end.
    pub(super) fn writes(&self, marker: &EndMarker) -> bool {
        let last = match &self.start {
            Start::Over(_, command, _) => command.last(),
            Start::Launch(launch) => launch.argv.last(),
        };
        let [first, _] = marker.arguments();
        last.is_some_and(|word| word.as_bytes().contains_str(first))
    }

    pub(super) fn report(&self, state: State, took: Duration, attempts: u32) -> Report {
        Report {
            host: self.host.clone(),
            state,
            took,
            attempts,
        }
    }
}

/// Limits and retries of a fan-out.
#[derive(Clone, Debug)]
pub struct Options {
    /// How many hosts are served at once.
    pub window: usize,
    /// How long a command may take, from the start of its ssh.
    pub command_timeout: Option<Duration>,
    /// How often a host is tried again that closed the connection before the login (`MaxStartups` in sshd_config(5)).
    pub retries: u32,
    /// How often a host is tried again that refuses connections or does not answer, later each time. Never once the
    /// command may have been started.
    pub patience: u32,
    /// What the commands write at their end, if they do (see [`crate::ssh::tied`]).
    pub end_marker: Option<EndMarker>,
    /// The commands are those of this suite: none exits with 255, and each may be repeated. An ssh that exits with 255 without a message
    /// then counts as refused before the login.
    pub own_commands: bool,
    /// Local processes get process groups of their own, so that Ctrl-C does not reach them. They are killed when this
    /// process exits.
    pub own_groups: bool,
}

impl Options {
    /// The defaults with this window. Computing the default window takes a while.
    pub fn windowed(window: usize) -> Self {
        Options {
            window,
            command_timeout: None,
            retries: 3,
            patience: 0,
            end_marker: None,
            own_commands: false,
            own_groups: false,
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Options::windowed(default_window())
    }
}
