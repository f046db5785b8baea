//! Completes cluster members that have joined without the master's key or the files of the package `csync`, such as a node that was
//! installed anew. Without them, a member cannot become the master.

use std::collections::BTreeMap;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use dsau_base::digest::{hex, sha256};
use dsau_base::hosts::{HostName, kernel_host_name};
use dsau_base::sys::Paths;
use dsau_cluster::engine::{Engine, LocalRunner};
use dsau_setup::remote::SshRemote;
use dsau_transfer::keys::KeyStore;

use crate::remote::client;

/// The time between two checks of the members.
const INTERVAL: Duration = Duration::from_secs(20);
/// A member that could not be completed is tried again after this time.
const RETRY: Duration = Duration::from_secs(600);

/// The state of a member that is up: whether it has the master's key and the files of the package.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Member {
    /// The member was not up at the previous check. It is left alone until the next one, because cmapplyconf(8) may be configuring it.
    New,
    Complete,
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
        let done = complete(paths, &node);
        let state = if done {
            Member::Complete
        } else {
            Member::Failed(Instant::now())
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
            Some(Member::Failed(at)) if now.duration_since(*at) >= RETRY => due.push(node.clone()),
            Some(_) => {}
        }
    }
    due
}

/// Runs csync_dispatcher(1) for a member that lacks the key or the files. Returns whether the member has them afterwards.
#[expect(
    clippy::disallowed_methods,
    reason = "the dispatcher limits each of its steps, and rolls back if one fails"
)]
fn complete(paths: &Paths, node: &str) -> bool {
    let Ok(own) = KeyStore::at(paths.ppkeys()).load_local() else {
        return false;
    };

    let wanted = hex(&sha256(own.public().pem().as_bytes()));
    match client::member_key(node).run(&SshRemote::new(None, None)) {
        Ok(Some(key)) if key == wanted => return true,
        Ok(_) => ::log::warn!("the member {node} is missing the master's key or files; installing them"),
        Err(error) => {
            ::log::warn!("cannot check whether the member {node} has the master's key: {error}");
            return false;
        }
    }

    let program = paths.opt().join("bin/csync_dispatcher");
    // The dispatcher writes its errors to the system log.
    let status = Command::new(program).args(["MEMBER_ADDED:", node]).status();
    status.is_ok_and(|status| status.success())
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
        members.insert("b".to_string(), Member::Failed(now));
        assert_eq!(due(&mut members, &both, now), [""; 0]);
        assert_eq!(due(&mut members, &both, now + RETRY), ["b"]);
        due(&mut members, &[], now);
        due(&mut members, &one, now);
        assert_eq!(due(&mut members, &one, now), ["a"]);
    }
}
