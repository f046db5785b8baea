//! Proves that a push reaches clients, and says which port to open if a connection in either direction fails.

use std::collections::BTreeMap;

use dsau_base::sys::Paths;
use dsau_transfer::sync;

use crate::context::Environment;
use crate::remote::first_run::FetchFailure;
use crate::remote::push::PushFailure;
use crate::remote::{client, fleet};
use crate::this_node::{ClusterHost, ThisNode};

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

/// A clause for each of these clients that a push cannot reach.
pub(crate) fn push_problems(env: Environment<'_>, names: &[String]) -> BTreeMap<String, String> {
    let failures = env.host.try_push(env.paths, names);
    let port_of = |name: &String| failures.get(name)?.closed_port;
    let closed: Vec<String> = failures
        .keys()
        .filter(|name| port_of(name).is_some())
        .cloned()
        .collect();
    let mut commands = BTreeMap::new();
    fleet::named(env.remote, &closed).each(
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
pub(crate) fn fetch_problem(paths: &Paths, host: &dyn ClusterHost, failure: &FetchFailure) -> String {
    let mut problem = format!("it cannot fetch from the master: {}", failure.why);
    if failure.is_unreachable {
        let port = sync::port();
        let command = client::firewall("", port).run(&ThisNode::new(host, paths));
        problem = format!("{problem}; {}", advice(port, "the master", command.ok()));
    }
    problem
}
