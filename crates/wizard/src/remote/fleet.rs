//! Runs steps on many hosts in parallel. A host that fails is skipped in later steps.
//!
//! A [`Fleet`] is the set of hosts that an operation works on, and a [`Member`] is one of them. They are usually clients, but can also
//! be the other nodes of the master's cluster.

use std::net::IpAddr;

use dsau_base::diag::Exit;
use dsau_setup::remote::ScriptRunner;
use dsau_transfer::keys::PublicKey;

use super::client::ClientStep;
use super::first_run::FirstRun;
use crate::error::ClientError;
use crate::names::ResolvedHost;

/// A client and the state of its configuration.
pub(crate) struct Member {
    pub host: ResolvedHost,
    /// The client's public key, which is known after [`super::client::prepare`].
    pub key: Option<PublicKey>,
    /// The start-up file of the client's cfservd, as it was before this run.
    pub rc: Vec<u8>,
    /// Whether the client was managed before this run.
    pub was_managed: bool,
    /// Why a step failed.
    pub fault: Option<ClientError>,
    /// Why the first run of cfagent failed. The client is managed all the same.
    pub warning: Option<ClientError>,
    pub first_run: FirstRun,
    /// Whether management was ended on the client itself, and not only on the master.
    pub is_unconfigured: bool,
    /// A sentence about the route that this run has given the client, without its name.
    pub route_note: Option<String>,
    /// The name as it was typed, if that is another one.
    pub typed_name: Option<String>,
}

impl Member {
    pub fn new(host: ResolvedHost, was_managed: bool) -> Self {
        Member {
            host,
            key: None,
            rc: Vec::new(),
            was_managed,
            fault: None,
            warning: None,
            first_run: FirstRun::default(),
            is_unconfigured: false,
            route_note: None,
            typed_name: None,
        }
    }
}

pub(crate) struct Fleet<'a> {
    remote: &'a dyn ScriptRunner,
    pub members: Vec<Member>,
}

impl<'a> Fleet<'a> {
    pub fn new(remote: &'a dyn ScriptRunner, members: Vec<Member>) -> Self {
        Fleet { remote, members }
    }

    /// Runs a step on every client that has not failed. `step` makes the step for a client, and `store` gets its result. If making or
    /// running the step fails, the error becomes that client's `fault`.
    pub fn run_and_store<R>(
        &mut self,
        step: impl Fn(&Member) -> Result<ClientStep<R>, ClientError>,
        mut store: impl FnMut(&mut Member, R),
    ) {
        self.run_steps(&|member| step(member).map(Some), &mut store);
    }

    /// As [`Fleet::run_and_store`], but clients for which there is no step are left alone.
    pub fn run_optional<R>(
        &mut self,
        step: impl Fn(&Member) -> Result<Option<ClientStep<R>>, ClientError>,
        mut store: impl FnMut(&mut Member, R),
    ) {
        self.run_steps(&step, &mut store);
    }

    fn run_steps<R>(
        &mut self,
        step: &dyn Fn(&Member) -> Result<Option<ClientStep<R>>, ClientError>,
        store: &mut dyn FnMut(&mut Member, R),
    ) {
        let mut indices = Vec::new();
        let mut steps = Vec::new();
        let mut calls = Vec::new();
        for (index, member) in self.members.iter_mut().enumerate() {
            if member.fault.is_some() {
                continue;
            }
            match step(member) {
                Ok(None) => {}
                Ok(Some(mut step)) => {
                    // Moved, not cloned: the input can be large.
                    calls.push(step.take_call());
                    steps.push(step);
                    indices.push(index);
                }
                Err(fault) => member.fault = Some(fault),
            }
        }

        if calls.is_empty() {
            return;
        }

        let results = self.remote.run_all(&calls);
        for ((index, step), result) in indices.into_iter().zip(steps).zip(results) {
            let member = &mut self.members[index];
            match step.read(result) {
                Ok(value) => store(member, value),
                Err(fault) => member.fault = Some(fault),
            }
        }
    }

    /// As [`Fleet::run_and_store`] for steps without a result.
    pub fn run(&mut self, step: impl Fn(&Member) -> ClientStep<()>) {
        self.run_and_store(|member| Ok(step(member)), |_, ()| {});
    }

    /// The logins of the clients that have failed because their ssh login is not set up, which csshsetup(1) can do.
    pub fn without_login(&self) -> Vec<String> {
        self.failed()
            .filter(|(_, fault)| fault.needs_login())
            .map(|(member, _)| self.remote.login(&member.host.name).to_string())
            .collect()
    }

    /// Runs csshsetup(1), and lets those clients take part in the next step.
    pub fn set_up_logins(&mut self, logins: &[String]) {
        self.remote.set_up_logins(logins);
        for member in &mut self.members {
            member.fault.take_if(|fault| fault.needs_login());
        }
    }

    /// The clients without a failed step.
    pub fn succeeded(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.fault.is_none())
    }

    pub fn succeeded_names(&self) -> Vec<String> {
        self.succeeded().map(|member| member.host.name.clone()).collect()
    }

    /// The clients with a failed step, and why.
    pub fn failed(&self) -> impl Iterator<Item = (&Member, &ClientError)> {
        self.members
            .iter()
            .filter_map(|member| Some((member, member.fault.as_ref()?)))
    }

    /// The messages about failures and warnings, with hints.
    pub fn report(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (member, fault) in self.failed() {
            let name = &member.host.name;
            lines.push(format!("The client {name} could not be configured: {fault}."));
            lines.extend(fault.hint(&self.remote.login(name).to_string()));
        }
        for member in self.succeeded() {
            if let Some(warning) = &member.warning {
                lines.push(format!("The client {} is configured, but {warning}.", member.host.name));
            }
        }
        lines
    }

    /// `Done` if all clients have succeeded, `Unreachable` if nothing is wrong but unreachable clients, otherwise `Failed`.
    pub fn exit(&self) -> Exit {
        let has_warning = self
            .succeeded()
            .any(|member| member.warning.is_some() || member.first_run.cannot_fetch.is_some());
        let has_other_fault = self
            .failed()
            .any(|(_, fault)| !matches!(fault, ClientError::Unreachable(_)));
        if has_warning || has_other_fault {
            Exit::Failed
        } else if self.failed().next().is_some() {
            Exit::Unreachable
        } else {
            Exit::Done
        }
    }
}

/// A fleet of the hosts with these names. Their addresses are not resolved.
pub(crate) fn named<'w>(remote: &'w dyn ScriptRunner, names: &[String]) -> Fleet<'w> {
    let member = |name: &String| {
        let host = ResolvedHost {
            name: name.clone(),
            addresses: Vec::new(),
        };
        Member::new(host, true)
    };
    Fleet::new(remote, names.iter().map(member).collect())
}

/// The addresses of all clients.
pub(crate) fn addresses(fleet: &Fleet<'_>) -> Vec<IpAddr> {
    fleet
        .members
        .iter()
        .flat_map(|member| member.host.addresses.iter().copied())
        .collect()
}
