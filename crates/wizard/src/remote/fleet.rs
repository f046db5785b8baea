//! Runs steps on many clients in parallel. A client that fails is skipped in later steps.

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
    /// Known after [`super::client::prepare`].
    pub key: Option<PublicKey>,
    /// Its start-up file before this run.
    pub rc: Vec<u8>,
    /// Managed before this run.
    pub known: bool,
    /// Why a step failed.
    pub fault: Option<ClientError>,
    /// Its first run of cfagent failed; it is still managed.
    pub warning: Option<ClientError>,
    pub first_run: FirstRun,
    /// Its management was ended on it, not only on the master.
    pub is_unconfigured: bool,
}

impl Member {
    pub fn new(host: ResolvedHost, known: bool) -> Self {
        Member {
            host,
            key: None,
            rc: Vec::new(),
            known,
            fault: None,
            warning: None,
            first_run: FirstRun::default(),
            is_unconfigured: false,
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

    /// Runs a step on every client that has not failed; `keep` stores the result.
    pub fn each<R>(
        &mut self,
        step: impl Fn(&Member) -> Result<ClientStep<R>, ClientError>,
        mut keep: impl FnMut(&mut Member, R),
    ) {
        self.run(&|member| step(member).map(Some), &mut keep);
    }

    /// As [`Fleet::each`], but clients for which there is no step are left alone.
    pub fn some<R>(
        &mut self,
        step: impl Fn(&Member) -> Result<Option<ClientStep<R>>, ClientError>,
        mut keep: impl FnMut(&mut Member, R),
    ) {
        self.run(&step, &mut keep);
    }

    fn run<R>(
        &mut self,
        step: &dyn Fn(&Member) -> Result<Option<ClientStep<R>>, ClientError>,
        keep: &mut dyn FnMut(&mut Member, R),
    ) {
        let mut at = Vec::new();
        let mut steps = Vec::new();
        let mut calls = Vec::new();
        for (n, member) in self.members.iter_mut().enumerate() {
            if member.fault.is_some() {
                continue;
            }
            match step(member) {
                Ok(None) => {}
                Ok(Some(mut step)) => {
                    // Moved, not cloned: the input can be large.
                    calls.push(step.take_call());
                    steps.push(step);
                    at.push(n);
                }
                Err(fault) => member.fault = Some(fault),
            }
        }

        if calls.is_empty() {
            return;
        }

        let results = self.remote.run_all(&calls);
        for ((n, step), result) in at.into_iter().zip(steps).zip(results) {
            let member = &mut self.members[n];
            match step.read(result) {
                Ok(value) => keep(member, value),
                Err(fault) => member.fault = Some(fault),
            }
        }
    }

    /// As [`Fleet::each`] for steps without a result.
    pub fn all(&mut self, step: impl Fn(&Member) -> ClientStep<()>) {
        self.each(|member| Ok(step(member)), |_, ()| {});
    }

    /// The logins of the clients that csshsetup(1) would help.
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

    /// 0 if all succeeded, 4 if all failures are unreachable clients, otherwise 1.
    pub fn exit(&self) -> Exit {
        let is_warned = |member: &Member| member.warning.is_some() || member.first_run.cannot_fetch.is_some();
        let warned = self.succeeded().any(is_warned);
        let mut faults = self.failed().map(|(_, fault)| fault).peekable();
        match (faults.peek().is_some(), warned) {
            (false, false) => Exit::Done,
            (true, false) if faults.all(|fault| matches!(fault, ClientError::Unreachable(_))) => Exit::Unreachable,
            _ => Exit::Failed,
        }
    }
}

/// Clients without resolved addresses.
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
