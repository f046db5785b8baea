//! corosync.conf(5) of a cluster.

use std::fmt::Write;
use std::time::Duration;

use crate::applied::Applied;
use crate::files::heartbeat_links;
use crate::model::{ClusterConfig, QuorumServer};

/// How a corosync.conf made here begins.
pub const CONF_HEADER: &str = "# Made from the cluster file";

/// corosync.conf for all members. Nodes without an id in `applied` get the next free ones.
pub fn corosync_conf(cluster: &ClusterConfig, applied: &Applied) -> String {
    corosync_conf_adding(cluster, applied, &[])
}

/// As [`corosync_conf`], while the nodes `new` are being added. These get no vote until they have joined. With a vote they would count as
/// absent members, so a cluster that already lacks a node could lose its quorum.
pub fn corosync_conf_adding(cluster: &ClusterConfig, applied: &Applied, new: &[&str]) -> String {
    let mut conf = Conf::default();
    let times = Times::of(cluster);
    let links = heartbeat_links(cluster).unwrap_or_default();
    conf.section("totem", |conf| {
        conf.item("version", 2);
        conf.item("cluster_name", &cluster.name);
        conf.item("transport", "knet");
        conf.item("link_mode", "passive");
        conf.item("crypto_cipher", "aes256");
        conf.item("crypto_hash", "sha256");
        conf.item("token", times.token);

        // The default adds 650 ms for each node above two.
        conf.item("token_coefficient", 0);
        conf.item("consensus", times.token * 6 / 5);
        conf.item("join", (times.token / 20).max(50));
        for link in 0..links.len() {
            conf.section("interface", |conf| {
                conf.item("linknumber", link);
                conf.item("knet_ping_interval", times.token / 4);
                conf.item("knet_ping_timeout", times.token / 2);
            });
        }
    });

    let mut ids = applied.clone();
    ids.number_nodes(cluster.nodes.iter().map(|node| node.name.as_str()));
    conf.section("nodelist", |conf| {
        for (index, node) in cluster.nodes.iter().enumerate() {
            conf.section("node", |conf| {
                conf.item("name", &node.name);
                conf.item("nodeid", ids.node_ids[node.name.as_str()]);
                for (link, addresses) in links.iter().enumerate() {
                    conf.item(&format!("ring{link}_addr"), addresses[index]);
                }
                if new.contains(&node.name.as_str()) {
                    conf.item("quorum_votes", 0);
                } else if cluster.quorum_server.is_some() {
                    // Each node gets two votes, and the server one. So the server decides between two equal halves, and a majority of the
                    // nodes does not need it.
                    conf.item("quorum_votes", 2);
                }
            });
        }
    });

    let voters = cluster
        .nodes
        .iter()
        .filter(|node| !new.contains(&node.name.as_str()))
        .count();
    conf.section("quorum", |conf| quorum(conf, cluster, applied, voters, &times));
    conf.section("logging", |conf| {
        conf.item("to_syslog", "yes");
        conf.item("to_stderr", "no");
    });
    format!("{CONF_HEADER}; cmapplyconf replaces it.\n{}", conf.text)
}

fn quorum(conf: &mut Conf, cluster: &ClusterConfig, applied: &Applied, voters: usize, times: &Times) {
    conf.item("provider", "corosync_votequorum");
    // Two nodes without a server both go on when they lose each other, and fencing decides. This implies wait_for_all.
    if voters == 2 && cluster.quorum_server.is_none() {
        conf.item("two_node", 1);
    } else if voters > 1 {
        // Wait for all nodes before the first quorum. Otherwise the first nodes to boot after a power failure would fence those that are
        // still booting.
        conf.item("wait_for_all", 1);
    }

    if let Some(server) = &cluster.quorum_server {
        let extension = server.timeout_extension.as_millis() as u64;
        conf.section("device", |conf| {
            conf.item("model", "net");
            conf.item("votes", 1);
            conf.item("timeout", times.token * 3 + extension);
            conf.item("sync_timeout", sync_timeout(cluster, server).as_millis());
            conf.section("net", |conf| {
                conf.item("host", &server.host);
                // The other algorithm, ffsplit, refuses nodes with two votes.
                conf.item("algorithm", "lms");
                conf.item("tie_breaker", "lowest");
                conf.item(
                    "tls",
                    if applied.certificate.is_some() {
                        "required"
                    } else {
                        "off"
                    },
                );
            });
        });
    }
}

/// How long a node waits for the quorum server's vote after the membership has changed.
pub(super) fn sync_timeout(cluster: &ClusterConfig, server: &QuorumServer) -> Duration {
    Duration::from_millis(Times::of(cluster).token * 5) + server.timeout_extension
}

/// Times in milliseconds.
struct Times {
    token: u64,
}

impl Times {
    /// Corosync declares a silent node dead after `token` and `consensus`, which is 1.2 times the token. For that sum to be the timeout
    /// of the cluster file, the token is that timeout divided by 2.2.
    fn of(cluster: &ClusterConfig) -> Times {
        let timeout: Duration = cluster.failure_timeout();
        Times {
            token: timeout.as_millis() as u64 * 5 / 11,
        }
    }
}

/// The file: one item a line, sections in braces.
#[derive(Default)]
struct Conf {
    text: String,
    depth: usize,
}

impl Conf {
    fn item(&mut self, name: &str, value: impl std::fmt::Display) {
        let _ = writeln!(self.text, "{:1$}{name}: {value}", "", self.depth * 4);
    }

    fn section(&mut self, name: &str, fill: impl FnOnce(&mut Conf)) {
        let _ = writeln!(self.text, "{:1$}{name} {{", "", self.depth * 4);
        self.depth += 1;
        fill(self);
        self.depth -= 1;
        let _ = writeln!(self.text, "{:1$}}}", "", self.depth * 4);
    }
}
