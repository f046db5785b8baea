//! The connection of this node to the quorum server: corosync-qdevice(8).

use std::fs;
use std::time::{Duration, Instant};

use super::programs::{STOP, run, runs, wait_until};
use super::{certificate, loaded_conf};
use crate::applied::Applied;
use crate::config_files::ConfigKind;
use crate::engine::{Engine, LocalRunner, ServerConnection, Votes};
use crate::unit::has_systemd as systemd;
use dsau_base::sys::{Paths, lock};

/// The name of its process, of which the kernel keeps 15 characters.
pub(super) const DAEMON: &str = "corosync-qdevic";
/// How long a node that answers Corosync may take to become a member.
const JOIN: Duration = Duration::from_secs(30);
/// The file that records the timeouts with which corosync-qdevice was started.
const STARTED_WITH: &str = "/run/dsau/qdevice-timeouts";

/// The quorum server in corosync.conf.
fn quorum_server(conf: &str) -> Option<String> {
    let device = conf.split_once("device {")?.1;
    let host = device.lines().find_map(|line| line.trim().strip_prefix("host:"))?;
    Some(host.trim().to_string())
}

/// Starts, restarts or ends the connection to the quorum server, as corosync.conf says. Corosync must run.
pub(crate) fn follow_quorum_server(paths: &Paths) -> Result<(), String> {
    // A command and the periodic work may call this at the same time, so take a lock.
    let lock = super::lock_file::open(paths, "qdevice.lock")?;
    lock::exclusive(&lock).map_err(|error| format!("cannot lock the quorum device: {error}"))?;
    let conf = fs::read_to_string(ConfigKind::Corosync.path(paths)).unwrap_or_default();
    let server = quorum_server(&conf);
    let requires_tls = conf.contains("tls: required");
    let applied = Applied::read(&ConfigKind::Applied.path(paths)).map_err(|error| error.to_string())?;
    let has_new_certificate = certificate::install(paths, applied.and_then(|applied| applied.certificate).as_ref())?;
    if runs(DAEMON) {
        let is_wanted = |now: ServerConnection| Some(&now.host) == server.as_ref() && now.requires_tls == requires_tls;
        // The daemon stays if it has the right server and TLS setting, or is still starting and reports none, and if neither its
        // certificate nor its timeouts have changed. Otherwise it is stopped, and started again below if there is a server.
        if server.is_some()
            && Engine::new(&LocalRunner).server_connection().is_none_or(is_wanted)
            && !has_new_certificate
            && !has_old_timeouts(paths, &conf)
        {
            return Ok(());
        }
        stop()?;
        if !wait_until(STOP, || !runs(DAEMON)) {
            return Err("timed out waiting for corosync-qdevice to stop".to_string());
        }
    }

    if server.is_none() {
        return Ok(());
    }
    wait_for_members(&conf);
    // An error is ignored. Without the record, the daemon is merely not restarted for new timeouts.
    let _ = fs::write(paths.at(STARTED_WITH), timeouts(&conf));
    if systemd() {
        // If the server has been refusing this node, the unit may have reached systemd's start limit, so reset that. The reset fails if
        // there is nothing to reset.
        let _ = run("systemctl", &["reset-failed", "corosync-qdevice.service"]);
        return run("systemctl", &["start", "corosync-qdevice.service"]);
    }

    let directory = "/run/corosync-qdevice";
    fs::create_dir_all(directory).map_err(|error| format!("cannot create {directory}: {error}"))?;
    run("corosync-qdevice", &[])
}

fn timeouts(conf: &str) -> String {
    format!("{:?} {:?}\n", numbers(conf, "timeout:"), numbers(conf, "sync_timeout:"))
}

/// Whether corosync-qdevice should be restarted for new timeouts, which it reads from Corosync when it starts. Corosync must have loaded
/// them, and the members must be a majority, so that they keep their quorum meanwhile.
fn has_old_timeouts(paths: &Paths, conf: &str) -> bool {
    fs::read_to_string(paths.at(STARTED_WITH)).is_ok_and(|old| old != timeouts(conf))
        && !loaded_conf::is_outdated(paths)
        && Engine::new(&LocalRunner)
            .votes()
            .is_ok_and(|votes| votes.members.len() * 2 > numbers(conf, "nodeid:").len())
}

/// Waits until the nodes that start together are members of Corosync. Its version 3.1.7 aborts on a joining node that receives the
/// vote of another node's quorum device before it has that node as a member.
fn wait_for_members(conf: &str) {
    let configured = numbers(conf, "nodeid:");
    let discovery = discovery_time(conf);
    let engine = Engine::new(&LocalRunner);
    let begun = Instant::now();
    wait_until(discovery + JOIN, || {
        let votes = engine.votes().unwrap_or_default();
        if have_met(&configured, &votes) {
            return true;
        }
        // After the time for discovery, only the nodes that answer are waited for.
        begun.elapsed() >= discovery && engine.reachable_nodes().iter().all(|id| is_member(*id, &votes))
    });
}

fn is_member(id: u32, votes: &Votes) -> bool {
    votes.members.iter().any(|(member, _)| *member == id)
}

/// Whether no other node is to be expected. With `wait_for_all`, a cluster has no quorum before it has seen all nodes: those that
/// a quorate one lacks are down.
fn have_met(configured: &[u32], votes: &Votes) -> bool {
    votes.quorate || configured.iter().all(|id| is_member(*id, votes))
}

/// How long Corosync may take to find nodes that are starting, too. A link is up when two pings were answered, and the nodes do not
/// start at the same moment.
fn discovery_time(conf: &str) -> Duration {
    let interval = numbers(conf, "knet_ping_interval:").into_iter().max().unwrap_or(1000);
    Duration::from_millis(u64::from(interval) * 4) + Duration::from_secs(5)
}

/// The values of a setting in corosync.conf.
fn numbers(conf: &str, setting: &str) -> Vec<u32> {
    let value = |line: &str| line.trim().strip_prefix(setting)?.trim().parse().ok();
    conf.lines().filter_map(value).collect()
}

/// Ends the connection to the quorum server.
pub(super) fn stop() -> Result<(), String> {
    if systemd() {
        run("systemctl", &["stop", "corosync-qdevice.service"])
    } else {
        run("corosync-qdevice-tool", &["-H"])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_and_their_discovery_time_are_read() {
        let conf = "totem {\n    interface {\n        knet_ping_interval: 1590\n    }\n}\nnodelist {\n    node {\n        \
                    name: n1\n        nodeid: 1\n    }\n    node {\n        nodeid: 12\n    }\n}\n";
        assert_eq!(numbers(conf, "nodeid:"), [1, 12]);
        assert_eq!(discovery_time(conf), Duration::from_millis(11_360));
    }

    #[test]
    fn nodes_have_met_when_all_are_members_or_have_been() {
        let votes = |members: &[u32], quorate| Votes {
            quorate,
            members: members.iter().map(|id| (*id, 2)).collect(),
            ..Votes::default()
        };
        assert!(
            !have_met(&[1, 2, 3], &votes(&[], false)),
            "Corosync is not responding yet"
        );
        assert!(!have_met(&[1, 2, 3], &votes(&[1, 3], false)));
        assert!(have_met(&[1, 2, 3], &votes(&[1, 2, 3], false)));
        assert!(have_met(&[1, 2, 3], &votes(&[1, 3], true)));
    }
}
