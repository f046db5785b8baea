//! The agent of another node: reached by its name or at one of its addresses, and checked to be that node.

use std::net::{IpAddr, TcpStream};
use std::time::Duration;

use super::connection::{Connection, ConnectionError};
use super::error::MemberError;
use super::protocol::{NodeInfo, Reply, Request};
use dsau_base::hosts::Host;
use dsau_fanout::ssh::{Cause, Ssh};

/// How long another address of a node may take to accept a connection.
const ANSWER: Duration = Duration::from_secs(1);

/// How nodes are reached: as root, asking nothing. A member that is down must not hold up the others for long.
pub fn root_ssh() -> Ssh {
    Ssh {
        user: Some("root".to_string()),
        connect_seconds: 5,
        ..Ssh::default()
    }
}

/// An agent on another node.
pub(super) struct Remote {
    ssh: Ssh,
    host: Host,
    connection: Connection,
    /// Other ways to the node, for when the network of its name is down.
    addresses: Vec<IpAddr>,
    /// Its identity has been checked. No other request is sent before.
    is_identified: bool,
}

impl Remote {
    /// Starts ssh. The first request shows whether the node can be reached.
    pub fn open(name: &str, addresses: Vec<IpAddr>, ssh: &Ssh) -> Result<Remote, MemberError> {
        let failed = |why: String| MemberError::NoAgent {
            node: name.to_string(),
            why,
        };
        let host = Host::named(name).map_err(|e| failed(e.to_string()))?;
        Ok(Remote {
            connection: Connection::open(ssh, &host, None)
                .map_err(|error| failed(format!("cannot run ssh: {error}")))?,
            ssh: ssh.clone(),
            host,
            addresses,
            is_identified: false,
        })
    }

    pub fn ask(&mut self, node: &str, request: &Request) -> Result<Reply, MemberError> {
        if !self.is_identified {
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
        // While the name does not lead to the node, its addresses are tried in turn. Other failures, such as a refused login, would be
        // the same at any address.
        while let Err(ConnectionError::Ssh(trouble)) = &answer
            && matches!(trouble.cause, Cause::Resolve | Cause::Connect | Cause::TimeOut)
            && let Some(address) = addresses.next()
        {
            // A quick test of the port comes first. Otherwise a node that is down would cost the time limit of ssh for each address.
            let port = self.host.port.unwrap_or(22);
            if TcpStream::connect_timeout(&(address, port).into(), ANSWER).is_err() {
                continue;
            }
            let Ok(mut connection) = Connection::open(&self.ssh, &self.host, Some(address)) else {
                break;
            };
            // Only a success replaces `answer`: if no address works either, the error for the name is the more useful one.
            if let Ok(reply) = connection.ask(&Request::Probe) {
                answer = Ok(reply);
                self.connection = connection;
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
        self.is_identified = true;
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
