//! Completes cluster members that have joined without the master's key or the files of the package `csync`, such as a node that was
//! installed anew. Without them, a member cannot become the master. A member that was down also learns which members were added and
//! removed meanwhile, since it accepts the master's key only from their addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use dsau_base::digest::{hex, sha256};
use dsau_base::hosts::{HostName, kernel_host_name};
use dsau_base::sys::Paths;
use dsau_cluster::configuration::Configuration;
use dsau_cluster::engine::{Engine, LocalRunner};
use dsau_cluster::model::Node;
use dsau_setup::remote::SshRemote;
use dsau_transfer::keys::{KeyStore, PublicKey};

use crate::remote::client;
use crate::site::local::USER;

/// The time between two checks of the members.
const INTERVAL: Duration = Duration::from_secs(20);
/// A member that could not be completed is tried again after this time.
const RETRY: Duration = Duration::from_secs(600);
/// The same for one that could not be asked for the first time. The logins with a member that was down take a moment to catch up.
const LOGIN_RETRY: Duration = Duration::from_secs(40);

/// The state of a member that is up: whether it has the master's key and the files of the package.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Member {
    /// The member was not up at the previous check. It is left alone until the next one, because cmapplyconf(8) may be configuring it.
    New,
    Complete,
    /// With the time of the next try.
    Failed(Instant),
}

/// Starts a thread that looks at each member which has come up, until the process ends.
pub(super) fn start(paths: Paths) {
    thread::spawn(move || {
        let mut members = BTreeMap::new();
        loop {
            thread::sleep(INTERVAL);
            check_members(&paths, &mut members);
        }
    });
}

fn check_members(paths: &Paths, members: &mut BTreeMap<String, Member>) {
    let Ok(state) = Engine::new(&LocalRunner).state() else {
        return;
    };

    let own = kernel_host_name();
    let own = HostName::new(&own).short();
    let up: Vec<String> = state
        .nodes
        .iter()
        .filter(|node| node.online && node.name != own)
        .map(|node| node.name.clone())
        .collect();
    for node in due(members, &up, Instant::now()) {
        let state = match complete(paths, &node) {
            Ok(()) => Member::Complete,
            Err(pause) if members.get(&node) == Some(&Member::New) => Member::Failed(Instant::now() + pause),
            Err(_) => Member::Failed(Instant::now() + RETRY),
        };
        members.insert(node, state);
    }
}

/// Returns the members that are due to be completed. Members that have just come up are recorded, and those that are down are forgotten.
fn due(members: &mut BTreeMap<String, Member>, up: &[String], now: Instant) -> Vec<String> {
    members.retain(|node, _| up.contains(node));
    let mut due = Vec::new();
    for node in up {
        match members.get(node) {
            None => {
                members.insert(node.clone(), Member::New);
            }
            Some(Member::New) => due.push(node.clone()),
            Some(Member::Failed(at)) if now >= *at => due.push(node.clone()),
            Some(_) => {}
        }
    }
    due
}

/// The addresses from which the master can call a member: those of all members, and that of the package.
fn master_addresses(paths: &Paths, key: &PublicKey) -> Option<Vec<IpAddr>> {
    let mut trusted = KeyStore::at(paths.ppkeys()).all_trusted().ok()?;
    trusted.retain(|trusted| trusted.user == USER && trusted.key == *key && !trusted.address.is_loopback());
    // A member that was added has the key for all addresses in the cluster file, and the others only for those of its name.
    let nodes = Configuration::load(paths)?.cluster.nodes;
    let listed = nodes.iter().flat_map(Node::ips);
    Some(trusted.iter().map(|trusted| trusted.address).chain(listed).collect())
}

/// Runs csync_dispatcher(1) for a member that lacks the key or the files. The error is the time until the next try.
#[expect(
    clippy::disallowed_methods,
    reason = "the dispatcher limits each of its steps, and rolls back if one fails"
)]
fn complete(paths: &Paths, node: &str) -> Result<(), Duration> {
    let key = KeyStore::at(paths.ppkeys()).load_local().map_err(|_| RETRY)?.public();
    let remote = SshRemote::new(None, None);
    let unreachable = |error| {
        ::log::warn!("cannot check whether the member {node} has the master's key: {error}");
        LOGIN_RETRY
    };

    if client::member_key(node).run(&remote).map_err(unreachable)? == Some(hex(&sha256(key.pem().as_bytes()))) {
        let addresses = master_addresses(paths, &key).ok_or(RETRY)?;
        return client::trust_only(node, &addresses, &key)
            .run(&remote)
            .map_err(unreachable);
    }

    ::log::warn!("the member {node} is missing the master's key or files; installing them");
    let program = paths.opt().join("bin/csync_dispatcher");
    // The dispatcher writes its errors to the system log.
    let status = Command::new(program).args(["MEMBER_ADDED:", node]).status();
    if status.is_ok_and(|status| status.success()) {
        Ok(())
    } else {
        Err(RETRY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_looked_at_once_each_time_it_comes_up() {
        let mut members = BTreeMap::new();
        let now = Instant::now();
        let both = ["a".to_string(), "b".to_string()];
        let one = ["a".to_string()];
        assert_eq!(due(&mut members, &one, now), [""; 0]);
        assert_eq!(due(&mut members, &both, now), ["a"]);
        members.insert("a".to_string(), Member::Complete);
        assert_eq!(due(&mut members, &both, now), ["b"]);
        members.insert("b".to_string(), Member::Failed(now + RETRY));
        assert_eq!(due(&mut members, &both, now), [""; 0]);
        assert_eq!(due(&mut members, &both, now + RETRY), ["b"]);
        due(&mut members, &[], now);
        due(&mut members, &one, now);
        assert_eq!(due(&mut members, &one, now), ["a"]);
    }
}
