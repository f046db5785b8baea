//! The state of a run that sets up a master or adds clients.

use std::net::IpAddr;

use super::journal::Journal;
use crate::error::ClientError;
use crate::names::ResolvedHost;
use crate::remote::first_run::FirstRun;
use crate::remote::fleet::{Fleet, addresses};
use crate::site::answers::Answers;
use crate::site::current_config::CurrentConfig;
use crate::site::files::PolicyFile;

/// What the steps work with.
pub(crate) struct Run<'w> {
    pub journal: Journal,
    /// The master under the name that clients know.
    pub master: ResolvedHost,
    /// The configuration before the run.
    pub site: CurrentConfig,
    pub clients: Fleet<'w>,
    /// The other members, if the master is a package of the cluster.
    pub nodes: Fleet<'w>,
    /// The fully qualified names of all members.
    pub members: Vec<String>,
    /// The policy files that were written.
    pub made: Vec<PolicyFile>,
    /// The first run of cfagent on this system, and why it failed, which does not fail the run.
    pub agent: Option<(FirstRun, Option<ClientError>)>,
}

impl Run<'_> {
    pub fn answers(&self) -> &Answers {
        static NONE: Answers = Answers::NONE;
        self.journal.answers.as_ref().unwrap_or(&NONE)
    }

    /// The addresses whose trusted keys may change.
    pub fn keys(&self) -> Vec<IpAddr> {
        let mut keys = addresses(&self.clients);
        if self.answers().package.is_some() {
            keys.extend(&self.master.addresses);
        }
        keys
    }
}
