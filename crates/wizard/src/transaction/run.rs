//! The state of a run that sets up a master or adds clients.

use std::collections::HashSet;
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
    pub policy_files: Vec<PolicyFile>,
    /// The result of the first run of cfagent on this system, and its error if it failed. Such an error does not fail the wizard's run.
    pub own_first_run: Option<(FirstRun, Option<ClientError>)>,
}

impl Run<'_> {
    pub fn answers(&self) -> &Answers {
        static NONE: Answers = Answers::NONE;
        self.journal.answers.as_ref().unwrap_or(&NONE)
    }

    /// Takes over the clients that an earlier package has left on the file system, which could not be read when the run was planned.
    pub fn inherit(&mut self, clients: Vec<String>) {
        for member in &mut self.clients.members {
            member.was_managed |= clients.contains(&member.host.name);
        }
        self.site.clients = clients;
    }

    /// The clients of [`Run::inherit`] that this run does not configure. Only a run that creates the package on a system that was no
    /// master inherits clients.
    pub fn inherited(&self) -> Vec<String> {
        if !self.journal.new_package || self.site.policy_host.is_some() {
            return Vec::new();
        }
        let is_in_run = |name: &String| self.clients.members.iter().any(|member| member.host.name == *name);
        let mut clients = self.site.clients.clone();
        clients.retain(|name| !is_in_run(name) && !self.members.contains(name) && *name != self.master.name);
        clients
    }

    /// The hosts that this run has reached and configured.
    pub fn configured(&self) -> HashSet<String> {
        let mut names = HashSet::from_iter(self.clients.succeeded_names());
        // All members have succeeded, because a failure of one ends the run.
        names.extend(self.members.iter().cloned());
        names.insert(self.master.name.clone());
        names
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
