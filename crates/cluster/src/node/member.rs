//! A node as a cm command sees it: requests and replies, whether the node is this one or another.

use std::net::{IpAddr, TcpStream};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::NodeAgent;
use super::connection::{Connection, ConnectionError};
use super::protocol::{ConfigKind, NodeInfo, Reply, Request};
use crate::applied::Applied;
use crate::engine::{EngineError, EngineTool, Runner, ToolOutput};
use crate::files::read_cluster;
use dsau_base::hosts::Host;
use dsau_base::sys::Paths;
use dsau_fanout::ssh::{Cause, Ssh, SshFailure};

/// Why a node did not do what it was asked.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum MemberError {
    /// ssh did not reach it, or was not let in.
    #[error("cannot reach node {node}: {trouble}")]
    Unreachable {
        /// The node.
        node: String,
        /// The message of ssh.
        trouble: SshFailure,
    },
    /// It was reached, and the answer does not come.
    #[error("node {node} did not respond within {seconds} s")]
    Silent {
        /// The node.
        node: String,
        /// How long it had.
        seconds: u64,
    },
    /// It was reached, and no agent answers there.
    #[error("node {node} is not responding: {why}")]
    NoAgent {
        /// The node.
        node: String,
        /// What arrived instead.
        why: String,
    },
    /// Another machine answers under this name.
    #[error("node {node} has the hostname {name}; NODE_NAME must be its hostname")]
    OtherName {
        /// The node.
        node: String,
        /// The hostname of the machine that answers.
        name: String,
    },
    /// The node refuses the request, and why.
    #[error("node {node}: {why}")]
    Refused {
        /// The node.
        node: String,
        /// Its words.
        why: String,
    },
}

impl MemberError {
    /// The node.
    pub fn node(&self) -> &str {
        match self {
            MemberError::Unreachable { node, .. }
            | MemberError::Silent { node, .. }
            | MemberError::NoAgent { node, .. }
            | MemberError::OtherName { node, .. }
            | MemberError::Refused { node, .. } => node,
        }
    }

    /// Whether it may be down.
    pub fn is_out_of_reach(&self) -> bool {
        matches!(self, MemberError::Unreachable { .. } | MemberError::Silent { .. })
    }

    /// Whether the node has an older version that does not know the request.
    pub fn is_unknown_request(&self) -> bool {
        matches!(self, MemberError::Refused { why, .. } if why.starts_with("the request is not understood"))
    }

    /// Whether the node has refused to start again, because another command has halted it.
    pub fn is_halted_meanwhile(&self) -> bool {
        matches!(self, MemberError::Refused { why, .. } if why == super::protocol::HALTED_MEANWHILE)
    }

    /// What an administrator can do about it.
    pub fn hint(&self) -> Option<String> {
        match self {
            MemberError::Unreachable { node, trouble } => {
                let hint = trouble.cause.hint()?;
                Some(hint.replace("HOST", node))
            }
            MemberError::Silent { node, .. } => Some(format!("check why 'ssh root@{node} true' hangs")),
            MemberError::NoAgent { node, .. } => Some(format!("dsau must be installed on {node} too")),
            MemberError::OtherName { node, .. } => {
                Some(format!("check what the name resolves to: 'getent hosts {node}'"))
            }
            MemberError::Refused { .. } => None,
        }
    }
}

/// How long another address of a node may take to accept a connection.
const ANSWER: Duration = Duration::from_secs(1);

/// The name of this node: its unqualified hostname. If that was changed after the node was configured, the node is recognized by its
/// heartbeat addresses, as Corosync does it.
pub fn this_node() -> String {
    let name = nix::unistd::gethostname().unwrap_or_default();
    let name = name.to_string_lossy();
    let hostname = name.split('.').next().unwrap_or_default();
    let applied = Applied::read(&ConfigKind::Applied.path(&Paths::from_env()))
        .ok()
        .flatten();
    let cluster = applied.and_then(|applied| read_cluster("cluster", applied.cluster.as_bytes()).ok());
    let renamed = cluster.filter(|cluster| cluster.config.node(hostname).is_none());
    let configured = renamed.and_then(|cluster| {
        let addresses = super::agent::interfaces()
            .into_iter()
            .flat_map(|interface| interface.addresses);
        let addresses: Vec<IpAddr> = addresses.map(|(address, _)| address).collect();
        let mut nodes = cluster.config.nodes.into_iter();
        nodes.find(|node| node.heartbeats().any(|ip| addresses.contains(ip)))
    });
    configured.map_or_else(|| hostname.to_string(), |node| node.name.value)
}

/// How nodes are reached: as root, asking nothing. A member that is down must not hold up the others for long.
pub fn root_ssh() -> Ssh {
    Ssh {
        user: Some("root".to_string()),
        connect_seconds: 5,
        ..Ssh::default()
    }
}

/// A node with which this command has a connection.
pub struct Member {
    /// Its name in the cluster file.
    pub name: String,
    session: Mutex<Session>,
}

enum Session {
    Local(Box<NodeAgent>),
    Remote(Box<Remote>),
}

/// An agent on another node.
struct Remote {
    ssh: Ssh,
    host: Host,
    connection: Connection,
    /// Other ways to the node, for when the network of its name is down.
    addresses: Vec<IpAddr>,
    /// Its identity has been checked. No other request is sent before.
    known: bool,
}

impl Member {
    /// This node.
    pub fn local(name: &str, paths: Paths) -> Member {
        Member {
            name: name.to_string(),
            session: Mutex::new(Session::Local(Box::new(NodeAgent::new(paths)))),
        }
    }

    /// Another node, as root over ssh: by its name, else at one of these addresses. That it can be reached shows with the first
    /// request.
    pub fn remote(name: &str, addresses: Vec<IpAddr>, ssh: &Ssh) -> Result<Member, MemberError> {
        let failed = |why: String| MemberError::NoAgent {
            node: name.to_string(),
            why,
        };
        let host = Host::named(name).map_err(|e| failed(e.to_string()))?;
        let remote = Remote {
            connection: Connection::open(ssh, &host, None)
                .map_err(|error| failed(format!("cannot run ssh: {error}")))?,
            ssh: ssh.clone(),
            host,
            addresses,
            known: false,
        };
        Ok(Member {
            name: name.to_string(),
            session: Mutex::new(Session::Remote(Box::new(remote))),
        })
    }

    /// Whether it is this node.
    pub fn is_local(&self) -> bool {
        let session = self.session.lock().unwrap_or_else(PoisonError::into_inner);
        matches!(*session, Session::Local(_))
    }

    /// Asks the node and waits for its answer, as long as the request may take.
    ///
    /// # Errors
    /// [`MemberError`] when it is out of reach, or says that it failed.
    pub fn ask(&self, request: &Request) -> Result<Reply, MemberError> {
        let mut session = self.session.lock().unwrap_or_else(PoisonError::into_inner);
        let reply = match &mut *session {
            Session::Local(agent) => agent.answer(request),
            Session::Remote(remote) => remote.ask(&self.name, request)?,
        };
        match reply {
            Reply::Failed { why } => Err(MemberError::Refused {
                node: self.name.clone(),
                why,
            }),
            reply => Ok(reply),
        }
    }
}

impl Remote {
    fn ask(&mut self, node: &str, request: &Request) -> Result<Reply, MemberError> {
        if !self.known {
            let info = self.identify(node)?;
            if *request == Request::Probe {
                return Ok(Reply::Node(info));
            }
        }
        self.connection.ask(request).map_err(|error| explain(node, error))
    }

    /// Checks the identity of the node: its name may resolve to another machine, which must not be changed.
    fn identify(&mut self, node: &str) -> Result<Box<NodeInfo>, MemberError> {
        let mut answer = self.connection.ask(&Request::Probe);
        let mut addresses = std::mem::take(&mut self.addresses).into_iter();
        while let Err(ConnectionError::Ssh(trouble)) = &answer
            && matches!(trouble.cause, Cause::Resolve | Cause::Connect | Cause::TimeOut)
            && let Some(address) = addresses.next()
        {
            // A node that is down must not cost the time limit of ssh once more for each address.
            let port = self.host.port.unwrap_or(22);
            if TcpStream::connect_timeout(&(address, port).into(), ANSWER).is_err() {
                continue;
            }
            let Ok(mut connection) = Connection::open(&self.ssh, &self.host, Some(address)) else {
                break;
            };
            // If no address works either, the error for the name is the more useful one.
            if let Ok(reply) = connection.ask(&Request::Probe) {
                (answer, self.connection) = (Ok(reply), connection);
            }
        }
        let info = match answer.map_err(|error| explain(node, error))? {
            Reply::Node(info) => info,
            _ => {
                return Err(MemberError::NoAgent {
                    node: node.to_string(),
                    why: "it sent an unexpected reply".to_string(),
                });
            }
        };
        if info.hostname != node {
            return Err(MemberError::OtherName {
                node: node.to_string(),
                name: info.hostname,
            });
        }
        self.known = true;
        Ok(info)
    }
}

fn explain(node: &str, error: ConnectionError) -> MemberError {
    let node = node.to_string();
    match error {
        ConnectionError::Ssh(trouble) => MemberError::Unreachable { node, trouble },
        ConnectionError::Silent(limit) => MemberError::Silent {
            node,
            seconds: limit.as_secs(),
        },
        ConnectionError::Broken(why) => MemberError::NoAgent { node, why },
    }
}

/// Connections with many nodes, made side by side, and what failed. The node named `here` is this one.
pub fn connect<'a>(
    nodes: impl IntoIterator<Item = (&'a str, Vec<IpAddr>)>,
    here: &str,
    ssh: &Ssh,
    paths: &Paths,
) -> (Vec<Member>, Vec<MemberError>) {
    let (mut members, mut failed) = (Vec::new(), Vec::new());
    for (name, addresses) in nodes {
        let member = if name == here {
            Ok(Member::local(name, paths.clone()))
        } else {
            Member::remote(name, addresses, ssh)
        };
        match member {
            Ok(member) => members.push(member),
            Err(error) => failed.push(error),
        }
    }
    (members, failed)
}

impl Runner for Member {
    fn run(&self, tool: EngineTool, args: &[&str], stdin: &str) -> Result<ToolOutput, EngineError> {
        let request = Request::Tool {
            tool,
            args: args.iter().map(|arg| (*arg).to_string()).collect(),
            stdin: stdin.to_string(),
        };
        match self.ask(&request) {
            Ok(Reply::Tool(output)) => Ok(output),
            Ok(_) => Err(EngineError::Member(format!(
                "node {} sent an unexpected reply",
                self.name
            ))),
            Err(error) => Err(EngineError::Member(error.to_string())),
        }
    }
}
