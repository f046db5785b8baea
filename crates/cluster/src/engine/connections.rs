//! The connections of one node: its heartbeat links, and that with the quorum server.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Engine, EngineTool};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Connections {
    /// The links that are down although their node is reachable over another link, as pairs of node ID and link number.
    pub lost_links: BTreeSet<(u32, usize)>,
    /// None if corosync-qdevice(8) does not answer.
    pub server: Option<ServerConnection>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerConnection {
    pub host: String,
    /// The server has accepted this node, and its vote is cast.
    pub is_voting: bool,
    /// The server is connected, and is deciding anew because the membership has changed.
    pub is_deciding: bool,
    pub requires_tls: bool,
    /// The time of the server's last answer as the daemon prints it, and the time between two answers.
    #[serde(skip)]
    pub echo: Option<(String, Duration)>,
    /// An answer of the server is overdue; corosync-qdevice itself notices that only much later. This field is set only in the periodic
    /// report of a node, and is false in a direct query.
    pub is_silent: bool,
}

impl Connections {
    /// Whether the server of this name votes, or is about to.
    pub fn has_vote_of(&self, host: &str) -> bool {
        let server = self.server.as_ref();
        server
            .is_some_and(|server| (server.is_voting || server.is_deciding) && !server.is_silent && server.host == host)
    }
}

impl ServerConnection {
    /// From the output of `corosync-qdevice-tool -sv`. `None` while the daemon is starting, because the output has no host then.
    fn parse(text: &str) -> Option<ServerConnection> {
        let value = |key: &str| Some(text.lines().find_map(|line| line.strip_prefix(key))?.trim());
        let is_connected = value("State:") == Some("Connected");
        let timer = value("Poll timer running:");
        // The output has two such lines. The first is about Corosync, and the last about the server.
        let interval = text
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix("HB interval:"))
            .and_then(|text| text.trim().strip_suffix("ms")?.parse().ok());
        Some(ServerConnection {
            // An echo is the periodic answer of the server. Until the first one arrives, the time of the connection stands in for it.
            echo: value("Echo reply received:")
                .or_else(|| value("Connected since:"))
                .map(String::from)
                .zip(interval.map(Duration::from_millis)),
            is_silent: false,
            host: value("QNetd host:")?.rsplit_once(':')?.0.to_string(),
            // The poll timer of the daemon passes the vote on to Corosync. It is stopped while the server decides.
            is_voting: is_connected && timer == Some("Yes (cast vote)"),
            is_deciding: is_connected && timer == Some("No"),
            requires_tls: value("TLS:") == Some("Required"),
        })
    }
}

/// From the output of `corosync-cfgtool -n`.
fn lost_links(text: &str) -> BTreeSet<(u32, usize)> {
    let mut lost = BTreeSet::new();
    // The ID of the node whose links follow, if that node is reachable.
    let mut reachable = None;
    for line in text.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["nodeid:", id, "reachable", ..] => reachable = id.parse().ok(),
            ["nodeid:", _, _, ..] => reachable = None,
            ["LINK:", link, ref flags @ ..] if !flags.contains(&"connected") => {
                if let (Some(id), Ok(link)) = (reachable, link.parse()) {
                    lost.insert((id, link));
                }
            }
            _ => {}
        }
    }
    lost
}

impl Engine<'_> {
    pub fn server_connection(&self) -> Option<ServerConnection> {
        ServerConnection::parse(&self.tool(EngineTool::CorosyncQdeviceTool, &["-sv"], "").ok()?)
    }

    /// Asks Corosync and, if the cluster has a quorum server, corosync-qdevice(8). Corosync 3.0 does not report its links.
    pub fn connections(&self, has_server: bool) -> Connections {
        Connections {
            lost_links: lost_links(&self.tool(EngineTool::CorosyncCfgtool, &["-n"], "").unwrap_or_default()),
            server: if has_server { self.server_connection() } else { None },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_is_lost_only_while_its_node_answers() {
        let text = "Local node ID 1, transport knet\nnodeid: 2 reachable\n   LINK: 0 udp (a->b) enabled connected mtu: 1397\n   \
                    LINK: 1 udp (c->d) enabled mtu: 1397\n\nnodeid: 3 unreachable\n   LINK: 0 udp (a->e) enabled\n";
        assert_eq!(lost_links(text), [(2, 1)].into());
    }

    #[test]
    fn new_connection_counts_as_the_last_answer() {
        let text = "QNetd host:\tqs:5403\nHB interval:\t6000ms\nConnected since:\t10:00\n";
        let echo = |text: &str| ServerConnection::parse(text).unwrap().echo.unwrap().0;
        assert_eq!(echo(text), "10:00");
        assert_eq!(echo(&format!("{text}Echo reply received:\t10:06\n")), "10:06");
    }

    #[test]
    fn vote_without_a_connection_is_stale() {
        let votes = |state: &str, host: &str| {
            let text = format!("QNetd host:\t\tqs:5403\nPoll timer running:\tYes (cast vote)\nState:\t\t\t{state}\n");
            let connections = Connections {
                server: ServerConnection::parse(&text),
                ..Connections::default()
            };
            connections.has_vote_of(host)
        };
        assert!(votes("Connected", "qs") && !votes("Connecting", "qs") && !votes("Connected", "new"));
    }
}
