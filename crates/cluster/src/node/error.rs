//! Why a node did not do what it was asked.

use super::protocol::HALTED_MEANWHILE;
use dsau_fanout::ssh::SshFailure;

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
    /// A refusal that the command has found itself.
    pub fn refused(node: &str, why: String) -> MemberError {
        let node = node.to_string();
        MemberError::Refused { node, why }
    }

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

    /// Whether the node has refused to start again, because another command has halted it.
    pub fn is_halted_meanwhile(&self) -> bool {
        matches!(self, MemberError::Refused { why, .. } if why == HALTED_MEANWHILE)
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
