//! Sets up ssh trust: pins host keys and installs the user's key, so that ssh works without questions. All questions and
//! messages go through a [`SetupDialog`].
//!
//! ```text
//! let mut setup = Setup::new(trust, hosts, SetupOptions::default(), &mut dialog)?;
//! setup.set_up_hosts(true)?;
//! ```
//!
//! | file | does |
//! |---|---|
//! | `hosts` | this machine to each host: test, pin, install, test again |
//! | `host_keys` | shows, confirms and pins host keys |
//! | `names` | the other name of a host, with or without its domain |
//! | `passwords` | installs the user's key with passwords |
//! | `round` | trust between all hosts |
//! | `key_exchange` | the preferred key exchange |
//! | `diagnose` | why a host does not work, and what a connection costs |
//! | `undo` | removes what was added |

mod diagnose;
mod host_keys;
mod hosts;
mod key_exchange;
mod names;
mod passwords;
mod round;
mod undo;

use std::io;

use super::Trust;
use super::files::{KeyLocation, key_location};
use crate::fan::{State, StopSignals};
use crate::ssh::Cause;
use crate::ssh::known_hosts::HostConfig;
pub use diagnose::{ExchangeCost, HostDiagnoses};
use dsau_base::hosts::{Host, fold};

/// Tells the user what happens and asks what only the user knows.
pub trait SetupDialog {
    /// A result. `host`: the one that it is about.
    fn say(&mut self, host: Option<&Host>, text: &str) -> io::Result<()>;
    /// What went wrong, or what the user should know.
    fn warn(&mut self, host: Option<&Host>, text: &str) -> io::Result<()>;
    /// Asks whether the host keys that were just shown are trusted. Returns `None` if they are, and otherwise the reason why not.
    fn confirm_host_keys(&mut self, stop: Option<&StopSignals>) -> io::Result<Option<String>>;
    /// Asks for a password without echo. None: the user has cancelled.
    fn ask_password(&mut self, question: &str) -> io::Result<Option<Vec<u8>>>;
}

/// How hosts are set up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetupOptions {
    /// Host keys with one of these fingerprints are pinned without a question.
    pub fingerprints: Vec<String>,
    /// Any key of an unknown host is pinned without a question.
    pub accept_any_key: bool,
    /// A confirmed key replaces another one that is pinned.
    pub replace_keys: bool,
    /// Host keys go to group files, for which a line is added to `~/.ssh/config`, not to known_hosts.
    pub small_files: bool,
    /// The preferred key exchange; `default` removes an earlier one.
    pub key_exchange: Option<String>,
}

impl Default for SetupOptions {
    fn default() -> Self {
        SetupOptions {
            fingerprints: Vec::new(),
            accept_any_key: false,
            replace_keys: false,
            small_files: true,
            key_exchange: None,
        }
    }
}

/// The result for one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetupOutcome {
    /// Nothing had to be done.
    Already,
    /// Only its host key was moved to the group file.
    Moved,
    Done,
    Failed(String),
}

impl SetupOutcome {
    pub fn is_good(&self) -> bool {
        !matches!(self, SetupOutcome::Failed(_))
    }
}

/// The setup of some hosts.
pub struct Setup<'a> {
    trust: Trust<'a>,
    hosts: Vec<Host>,
    /// The configuration of ssh for each host. Like `results`, it is indexed as `hosts` is.
    effective: Vec<HostConfig>,
    results: Vec<Option<SetupOutcome>>,
    options: SetupOptions,
    dialog: &'a mut dyn SetupDialog,
    failed: bool,
    /// The hosts that have got a new key with `--new-host-key`.
    replaced: std::collections::BTreeSet<String>,
    cancelled: bool,
}

impl<'a> Setup<'a> {
    /// Reads the configuration of ssh for each host; connects to none.
    pub fn new(
        trust: Trust<'a>,
        hosts: Vec<Host>,
        options: SetupOptions,
        dialog: &'a mut dyn SetupDialog,
    ) -> io::Result<Self> {
        Ok(Setup {
            effective: trust.effective(&hosts)?,
            results: vec![None; hosts.len()],
            trust,
            hosts,
            options,
            dialog,
            failed: false,
            replaced: [].into(),
            cancelled: false,
        })
    }

    /// Whether something has failed for a host.
    pub fn failed(&self) -> bool {
        self.failed
    }

    /// Whether the user has refused to answer a question.
    pub fn cancelled(&self) -> bool {
        self.cancelled
    }

    fn say(&mut self, index: usize, text: &str) -> io::Result<()> {
        self.dialog.say(Some(&self.hosts[index]), text)
    }

    fn failure(&mut self, index: usize, why: &str) -> io::Result<()> {
        self.failed = true;
        self.warn(index, why)
    }

    fn warn(&mut self, index: usize, what: &str) -> io::Result<()> {
        self.dialog.warn(Some(&self.hosts[index]), what)
    }

    fn hosts_at(&self, which: &[usize]) -> Vec<Host> {
        which.iter().map(|&index| self.hosts[index].clone()).collect()
    }

    /// The hosts that have been set up successfully.
    fn good_hosts(&self) -> Vec<usize> {
        (0..self.hosts.len())
            .filter(|&index| self.results[index].as_ref().is_some_and(SetupOutcome::is_good))
            .collect()
    }

    /// Records that a host cannot be set up. The reason is printed with the results of all hosts.
    fn give_up(&mut self, index: usize, why: impl Into<String>) {
        self.results[index] = Some(SetupOutcome::Failed(why.into()));
    }

    fn stopped(&self) -> bool {
        self.trust.stop.is_some_and(|stop| stop.signal().is_some())
    }

    /// Whether each host accepts this user's key.
    fn check(&mut self, which: &[usize]) -> io::Result<Vec<State>> {
        let mut states = self.trust.check(&self.hosts_at(which))?;
        // Hosts that have closed the connection before the login are tried again. `closed` has their positions in `which`.
        let is_closed = |n: &usize| cause(&states[*n]) == Some(Cause::Busy);
        let closed: Vec<usize> = (0..which.len()).filter(is_closed).collect();
        if let Some(patient) = self.announce_retry(closed.iter().map(|&n| which[n]))? {
            let hosts: Vec<Host> = closed.iter().map(|&n| self.hosts[which[n]].clone()).collect();
            for (n, state) in closed.into_iter().zip(patient.check(&hosts)?) {
                states[n] = state;
            }
        }
        Ok(states)
    }

    /// Reports that hosts which closed the connection before the login are retried for a minute, and returns the settings for
    /// that. None: there are no such hosts, or the user has stopped the run.
    fn announce_retry(&mut self, closed: impl Iterator<Item = usize>) -> io::Result<Option<Trust<'a>>> {
        let hosts = self.hosts_at(&closed.collect::<Vec<_>>());
        if hosts.is_empty() || self.stopped() {
            return Ok(None);
        }
        let text = format!(
            "{}: the connection was closed before login, as sshd does for some seconds after failed logins; retrying for one minute",
            fold(&hosts)
        );
        self.dialog.warn(None, &text)?;
        Ok(Some(self.trust.with_penalty_retries()))
    }

    /// The file that holds, or will hold, the keys of a host.
    fn key_location_of(&self, index: usize) -> KeyLocation {
        self.location(&self.effective[index])
    }

    /// The group of this run, and the groups whose files hold keys of the hosts.
    fn groups(&self) -> Vec<String> {
        let mut groups = vec![self.trust.group.clone()];
        for effective in &self.effective {
            if let KeyLocation::GroupFile(group) = key_location(effective)
                && !groups.contains(&group)
            {
                groups.push(group);
            }
        }
        groups
    }

    /// The line that names a host in the input of files.sh.
    fn host_line(&self, index: usize) -> String {
        format!("host {} {}\n", self.hosts[index].name, self.effective[index].known_as)
    }
}

fn cause(state: &State) -> Option<Cause> {
    match state {
        State::Unreachable(trouble) => Some(trouble.cause),
        _ => None,
    }
}
