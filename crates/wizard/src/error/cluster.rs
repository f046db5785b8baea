//! Why the master cannot run as the package `csync`, a service that moves between the members of this cluster.

use std::net::IpAddr;

use dsau_cluster::control::DiskConflict;
use dsau_cluster::node::MemberError;

use super::client::ClientError;

/// What keeps the wizard from setting the package up. After such an error nothing has changed, or the changes are rolled back.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The answers ask for a package, but this system is in no cluster.
    #[error("this system is not a member of a cluster")]
    NotMember,
    /// The configuration of the cluster cannot be read.
    #[error("cannot read the cluster configuration: {0}")]
    Configuration(String),
    /// The cluster does not run here.
    #[error("the cluster {name} is not running on this system: {why}")]
    NotRunning {
        /// The cluster.
        name: String,
        /// The message of its engine.
        why: String,
    },
    /// Members are down.
    #[error("{} not running in the cluster; all members must be up", nodes_with_verb(.0))]
    NodesDown(Vec<String>),
    /// The cluster has as many packages as MAX_CONFIGURED_PACKAGES allows.
    #[error("the cluster's package limit ({0}) has been reached")]
    Full(u32),
    /// The storage or the address in the answers differs from that of the existing package.
    #[error("the package csync already exists with different storage or address settings")]
    OtherSettings,
    /// The package runs on another member.
    #[error("the package csync is running on {0}, not on this system")]
    RunsOn(String),
    /// The package is configured, but runs nowhere.
    #[error("the package csync is halted")]
    Halted,
    /// The address cannot be reached on a network of the cluster.
    #[error("{0} is not in any subnet of the cluster")]
    NoSubnet(IpAddr),
    /// The members share no subnet.
    #[error(
        "this is a cross-subnet cluster: the csync master must be an external system outside the cluster{}",
        .master.as_ref().map_or_default(|master| format!(", and is {master}"))
    )]
    CrossSubnet {
        /// The master that this system follows, with its address.
        master: Option<String>,
    },
    /// The subnet is not that of the address.
    #[error("{address} is not in the subnet {subnet}")]
    OtherSubnet {
        /// The package's address.
        address: IpAddr,
        /// The subnet in the answers.
        subnet: String,
    },
    /// Another system has the address that the package is to get.
    #[error("the address {address} is in use by {by}")]
    AddressInUse {
        /// The package's address.
        address: IpAddr,
        /// A member, or another host.
        by: String,
    },
    /// The package's name has another address.
    #[error("the name {name} resolves to {there}, not {address}")]
    OtherAddress {
        /// The master's name.
        name: String,
        /// What it resolves to.
        there: IpAddr,
        /// The package's address.
        address: IpAddr,
    },
    /// A step has failed on a member.
    #[error("{node}: {source}")]
    Node {
        /// The member.
        node: String,
        /// What failed there.
        source: ClientError,
    },
    /// A cluster command, such as cmapplyconf, has failed.
    #[error("{tool} failed: {why}")]
    Command {
        /// Its name.
        tool: &'static str,
        /// Its message.
        why: String,
    },
    /// The service of the package did not take the files over.
    #[error("the package csync is running, but is not serving the master's files")]
    NotServed,
    /// The file system of the package cannot be mounted or unmounted.
    #[error("cannot use {device} as the package's file system: {why}")]
    Storage {
        /// The device.
        device: String,
        /// The message of mount(8) or another program.
        why: String,
    },
    /// The disk belongs to another package, or is in use.
    #[error(transparent)]
    Disk(#[from] DiskConflict),
    /// A member cannot be asked about its disks.
    #[error(transparent)]
    Member(#[from] MemberError),
    /// The named operation is not available on a highly available master.
    #[error("{0} is not possible while the package csync exists in the cluster")]
    PackageExists(&'static str),
}

/// The start of a sentence: "a is" or "a, b are".
fn nodes_with_verb(nodes: &[String]) -> String {
    match nodes {
        [node] => format!("{node} is"),
        nodes => format!("{} are", nodes.join(", ")),
    }
}

impl ClusterError {
    /// A step failed on a member.
    pub(crate) fn node(node: &str, source: ClientError) -> Self {
        ClusterError::Node {
            node: node.to_string(),
            source,
        }
    }

    /// A remedy for the administrator.
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            ClusterError::NotMember => "remove the answer HA=y, or run the wizard on a member".to_string(),
            ClusterError::NotRunning { .. } => "start the cluster with 'cmruncl', or this node with 'cmrunnode'".to_string(),
            ClusterError::NodesDown(nodes) => format!("start them with 'cmrunnode {}'", nodes.join(" ")),
            ClusterError::Full(_) => "raise MAX_CONFIGURED_PACKAGES in the cluster file and apply it".to_string(),
            ClusterError::CrossSubnet { master: Some(_) } => {
                "add this cluster's nodes to it as clients, using option 2 of csync_wizard".to_string()
            }
            ClusterError::CrossSubnet { master: None } => {
                "set the master up on an external system first, preferably a quorum server, then run csync_wizard on the cluster again"
                    .to_string()
            }
            ClusterError::PackageExists(_) => {
                "delete the package first: 'cmhaltpkg csync && cmdeleteconf -f -p csync'; the wizard then imports its policy and clients"
                    .to_string()
            }
            ClusterError::OtherSettings => {
                "to change them, delete it first: 'cmhaltpkg csync', 'cmdeleteconf -p csync'; the policy stays on its file system"
                    .to_string()
            }
            ClusterError::RunsOn(node) => format!("run csync_wizard there: 'ssh -t {node} csync_wizard'"),
            ClusterError::Halted => {
                "start it with 'cmmodpkg -e csync'; to stop using it, delete it with 'cmdeleteconf -f -p csync'".to_string()
            }
            ClusterError::NoSubnet(_) | ClusterError::OtherSubnet { .. } => {
                "'netstat -i' and 'cmviewcl -v' show the networks".to_string()
            }
            ClusterError::AddressInUse { .. } => "choose an unused address".to_string(),
            ClusterError::OtherAddress { .. } => "correct DNS or /etc/hosts".to_string(),
            ClusterError::Node { node, source } => return source.hint(node),
            ClusterError::Disk(conflict) => conflict.hint.clone(),
            ClusterError::Member(error) => return error.hint(),
            ClusterError::NotServed => "see /var/adm/cmcluster/log/csync.log".to_string(),
            _ => return None,
        })
    }
}
