//! Tests whether a push of cfrun reaches the clients, and says which port to open if a connection in either direction fails.

use std::collections::BTreeMap;

use dsau_base::sys::Paths;
use dsau_transfer::sync;

use crate::context::Environment;
use crate::remote::first_run::FetchFailure;
use crate::remote::{client, fleet};
use crate::this_node::{ClusterHost, THIS_HOST, ThisNode};
use dsau_transfer::keys::KeyStore;
use dsau_transfer::route::Route;

/// Advice for a client on the route direct. `place` names the system whose port is closed, and `command` opens the port in the firewall
/// that is active there.
fn advice(client: &str, port: u16, place: &str, command: Option<String>) -> String {
    let opening = match command.filter(|command| !command.is_empty()) {
        Some(command) => format!("open port {port}/tcp on {place}: {command}"),
        None => format!(
            "open port {port}/tcp in between, since no firewall was found on {place} (firewalld: \
             firewall-cmd --add-port={port}/tcp, ufw: ufw allow {port}/tcp, nftables: tcp dport {port} accept)"
        ),
    };
    format!("it has the route direct, so run 'csync_wizard --route ssh {client}' or {opening}")
}

/// Tries a push to these clients. Returns the problem of each one that it cannot reach, as a clause of a message.
pub(crate) fn push_problems(env: Environment<'_>, names: &[String]) -> BTreeMap<String, String> {
    let failures = env.host.try_push(env.paths, names);
    let port_of = |name: &String| failures.get(name)?.closed_port;
    let closed: Vec<String> = failures
        .keys()
        .filter(|name| port_of(name).is_some())
        .cloned()
        .collect();
    let mut commands = BTreeMap::new();
    fleet::named(env.remote, &closed).run_and_store(
        |member| {
            let port = port_of(&member.host.name).unwrap_or_default();
            Ok(client::firewall(&member.host.name, port))
        },
        |member, command| {
            commands.insert(member.host.name.clone(), command);
        },
    );

    let mut problems = BTreeMap::new();
    for (name, failure) in failures {
        let mut problem = format!("a push cannot reach it: {}", failure.why);
        if let Some(port) = failure.closed_port {
            problem = format!("{problem}; {}", advice(&name, port, "it", commands.remove(&name)));
        }
        problems.insert(name, problem);
    }
    problems
}

/// The problem of a client that cannot fetch from the master, as a clause of a message.
pub(crate) fn fetch_problem(paths: &Paths, host: &dyn ClusterHost, client: &str, failure: &FetchFailure) -> String {
    let mut problem = format!("it cannot fetch from the master: {}", failure.why);
    if failure.is_unreachable && KeyStore::at(paths.ppkeys()).route(client) == Route::Direct {
        let port = sync::port();
        let command = client::firewall(THIS_HOST, port).run(&ThisNode::new(host, paths));
        problem = format!("{problem}; {}", advice(client, port, "the master", command.ok()));
    }
    problem
}
