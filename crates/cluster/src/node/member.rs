//! A node as a cm command sees it: requests and replies, whether the node is this one or another.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use super::NodeAgent;
use super::error::MemberError;
use super::protocol::{Reply, Request};
use super::remote::Remote;
use crate::engine::{EngineError, EngineTool, Runner, ToolOutput};
use dsau_base::sys::Paths;
use dsau_fanout::ssh::Ssh;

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
        let remote = Remote::open(name, addresses, ssh)?;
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
            Reply::Failed { why } => Err(MemberError::refused(&self.name, why)),
            reply => Ok(reply),
        }
    }
}

/// Opens connections to many nodes without waiting for them. Returns these and the errors. The node named `here` is this one.
pub fn connect<'a>(
    nodes: impl IntoIterator<Item = (&'a str, Vec<IpAddr>)>,
    here: &str,
    ssh: &Ssh,
    paths: &Paths,
) -> (Vec<Member>, Vec<MemberError>) {
    let mut members = Vec::new();
    let mut failed = Vec::new();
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
