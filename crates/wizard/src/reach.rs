//! Proves that a push reaches clients, and says which port to open if a connection in either direction fails.

use std::collections::{BTreeMap, HashSet};

use super::client;
use super::cluster::ThisNode;
use super::context::Wizard;
use super::first_run::FetchFailure;
use dsau_base::hosts::{CfrunHost, CfrunHosts};
use dsau_base::sys::Paths;
use dsau_master::calls::{Connector, FailureKind, Progress, Run};
use dsau_transfer::sync;

/// Each closed port can cost a time-out.
const AT_ONCE: usize = 64;

/// A push that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushFailure {
    pub why: String,
    /// The port of cfservd, if no connection could be made.
    pub closed_port: Option<u16>,
}

/// Has the cfservd of each of these clients start an agent that only prints its version. Returns the failures by name.
pub(super) fn try_push(paths: &Paths, names: &[String]) -> BTreeMap<String, PushFailure> {
    let list = CfrunHosts::read(&paths.master().join("inputs/cfrun.hosts")).unwrap_or_default();
    let mut wanted: HashSet<&String> = names.iter().collect();
    let hosts: Vec<&CfrunHost> = list.hosts.iter().filter(|host| wanted.remove(&host.name)).collect();
    let run = Run {
        connector: &Connector::new([]),
        hosts: &hosts,
        trusted: Vec::new(),
        options: vec!["--version".into()],
        classes: Vec::new(),
        soft_classes: false,
        preview: false,
        offers_revisions: false,
        keeps_newer: true,
        paths: paths.clone(),
        list: &list,
        at_once: AT_ONCE,
        on_old_host: &|_, _| {},
        note: &|_, _| {},
    };
    let (mut failures, all) = (BTreeMap::new(), Vec::from_iter(0..hosts.len()));
    run.each(&all, &|number| run.call(number, None).failure, &mut |progress| {
        if let Progress::Ended(number, Some((kind, why))) = progress {
            let port = || hosts[number].port.unwrap_or_else(sync::port);
            let closed_port = (kind == FailureKind::Unreachable).then(port);
            failures.insert(hosts[number].name.clone(), PushFailure { why, closed_port });
        }
    });
    failures
}

/// `command`: the one for the firewall that is active on that system.
fn advice(port: u16, place: &str, command: Option<String>) -> String {
    match command.filter(|command| !command.is_empty()) {
        Some(command) => format!("open port {port}/tcp on {place}: {command}"),
        None => format!(
            "no firewall was found on {place}, so check the route and open port {port}/tcp in between (firewalld: \
             firewall-cmd --add-port={port}/tcp, ufw: ufw allow {port}/tcp, nftables: tcp dport {port} accept)"
        ),
    }
}

impl Wizard<'_> {
    /// A clause for each of these clients that a push cannot reach.
    pub(super) fn push_problems(&self, names: &[String]) -> BTreeMap<String, String> {
        let failures = self.host.try_push(self.paths, names);
        let port_of = |name: &String| failures.get(name)?.closed_port;
        let closed: Vec<String> = failures
            .keys()
            .filter(|name| port_of(name).is_some())
            .cloned()
            .collect();
        let mut commands = BTreeMap::new();
        self.named(&closed).each(
            |member| {
                Ok(client::firewall(
                    &member.host.name,
                    port_of(&member.host.name).unwrap_or_default(),
                ))
            },
            |member, command| drop(commands.insert(member.host.name.clone(), command)),
        );
        let problem = |(name, failure): (String, PushFailure)| {
            let advice = failure
                .closed_port
                .map(|port| advice(port, "it", commands.remove(&name)));
            let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
            (name, format!("a push cannot reach it: {}{advice}", failure.why))
        };
        failures.into_iter().map(problem).collect()
    }

    /// A clause for a client whose agent has given this reason.
    pub(super) fn fetch_problem(&self, failure: &FetchFailure) -> String {
        let mut problem = format!("it cannot fetch from the master: {}", failure.why);
        if failure.is_unreachable {
            let (host, paths, port) = (self.host, self.paths, sync::port());
            let command = client::firewall("", port).run(&ThisNode { host, paths });
            problem = format!("{problem}; {}", advice(port, "the master", command.ok()));
        }
        problem
    }
}
