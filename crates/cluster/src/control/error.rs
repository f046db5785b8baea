//! Why a command fails, and what an administrator can do about it.

use std::path::PathBuf;

use crate::engine::EngineError;
use crate::files::Problem;
use crate::node::MemberError;
use crate::upgrade::Mixed;
use dsau_base::diag::{Exit, Fail};

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// Corosync or Pacemaker.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A node.
    #[error(transparent)]
    Member(#[from] MemberError),
    /// What was applied cannot be read.
    #[error("cannot interpret the applied configuration: {}", .0.first().map_or_default(|problem| problem.message.as_str()))]
    Configuration(Vec<Problem>),
    /// The running configuration of Pacemaker is not understood.
    #[error("cannot read the running configuration: {0}")]
    Cib(crate::plan::XmlError),
    /// The files of this node are older than those of the cluster.
    #[error("this node has an outdated configuration, and no node with the current one answers over ssh")]
    Outdated,
    #[error("node {0} has no configuration, and too few other nodes answer to be sure that this one is current")]
    NoWitnesses(String),
    #[error("cannot change the configuration: too few configured nodes answer to be sure that it is current")]
    MayBeOutdated,
    #[error("cannot change the configuration while {0}")]
    Mixed(Mixed),
    #[error("node {0} belongs to another cluster")]
    Foreign(String),
    /// With the old timeout, the other nodes would take over the packages of this node before it gives them up.
    #[error("Corosync on {0} keeps an earlier MEMBER_TIMEOUT until that node is halted and started again")]
    OutdatedCorosync(String),
    /// The applied files lack the package, but Pacemaker still has it.
    #[error("package {0} has been deleted")]
    PackageDeleted(String),
    /// The named nodes do not answer, and no fence device reports them off.
    #[error("the cluster is halted only on the nodes that answer; {0} may still be running it")]
    PartlyHalted(String),
    /// The command must reach a node that is in the cluster.
    #[error("node {0} is running in the cluster, but cannot be reached over ssh")]
    Unreachable(String),
    /// The cluster is running on these nodes.
    #[error("the cluster is already running on {}", .0.join(", "))]
    AlreadyRunning(Vec<String>),
    /// The node has failed, and may still use its disks.
    #[error("cannot remove node {0}: it is not known to be down")]
    NotFenced(String),
    /// No node that answers runs the cluster, and nothing says that this one is off.
    #[error("cannot change the configuration: node {0} does not answer and may be running the cluster")]
    MayBeRunning(String),
    /// The named nodes would keep the old list of nodes.
    #[error(
        "cannot add or remove nodes while {0} cannot be reached: the old configuration there could start a second cluster"
    )]
    MayFormCluster(String),
    /// A package cannot be disabled on a node that is down, because that setting lasts only while the node is a member.
    #[error("node {0} is not running in the cluster; a package can be disabled on it only after it has joined")]
    NotJoined(String),
    /// A package, a node or the cluster must be halted for this change.
    #[error("cannot change {what} while it is running")]
    MustBeHalted {
        /// `package csync`
        what: String,
        /// The command that halts it.
        halt: String,
    },
    /// The change is in force, and a step after that has failed.
    #[error("the new configuration is in effect, but a subsequent step failed: {0}")]
    Unfinished(Box<ControlError>),
    /// Without quorum, another part of the cluster could be making a different change at the same time.
    #[error("this part of the cluster has no quorum, so its configuration cannot be changed")]
    NoQuorum,
    /// The package must be halted first.
    #[error("Package {package} is already running on node {node}.")]
    PackageRuns {
        /// The package.
        package: String,
        /// Where.
        node: String,
    },
    /// The package does not run.
    #[error("Package {package} is not running{}.", node.as_ref().map_or_default(|node| format!(" on node {node}")))]
    PackageHalted {
        /// The package.
        package: String,
        /// The node that was asked for.
        node: Option<String>,
    },
    /// The words are Serviceguard's; scripts look for them.
    #[error("Unable to run package {package} on node {node}. Node is not eligible.")]
    NotEligible {
        /// The package.
        package: String,
        /// The node.
        node: String,
        /// Why.
        why: String,
    },
    /// The package was tried and does not run.
    #[error("Unable to run package {package} on node {node}: {why}")]
    StartFailed {
        /// The package.
        package: String,
        /// The node.
        node: String,
        /// Why.
        why: String,
        /// The log with more, when its run script ran.
        log: Option<PathBuf>,
    },
    /// Another package would be halted, too.
    #[error("Package {package} is needed by {by}, which would be halted too")]
    Needed {
        /// The package.
        package: String,
        /// Packages that run.
        by: String,
    },
    /// The halt script failed: nobody knows what is left of the package there.
    #[error("Package {package} did not halt on node {node}; it cannot run elsewhere until this is fixed")]
    HaltFailed {
        /// The package.
        package: String,
        /// Where.
        node: String,
    },
    /// Pacemaker has not attempted the halt yet, for example because it waits for a node to be fenced.
    #[error("Package {package} is still running on node {node}: the cluster has not halted it yet")]
    HaltPending { package: String, node: String },
    #[error("node {0} did not halt cleanly, so the cluster fences it")]
    FencedInHalt(String),
    #[error("cannot halt node {node}: {why}")]
    DamagedNode { node: String, why: String },
    /// A node lacks an interface or an address of the cluster file.
    #[error("the network differs from the applied configuration: {0}")]
    NetworkChanged(String),
    /// Packages run on a halted node.
    #[error("{packages}: detached on node {node}")]
    Detached {
        /// Their names.
        packages: String,
        /// The node.
        node: String,
    },
    /// The node has left Corosync, or does not answer, and has never been in this cluster.
    #[error("node {0} has not joined since the cluster started, and may be running packages")]
    Unaccounted(String),
    /// A node has joined while a package was starting. Pacemaker looks at what that node runs only after the start.
    #[error("node {0} joined during the start, and may be running the package")]
    JoinedDuringStart(String),
    /// The package was deleted while the node was taken for off.
    #[error("node {node} runs package {package}, which the cluster does not have")]
    UnknownPackage {
        /// The package.
        package: String,
        /// The halted node.
        node: String,
    },
    /// The package cannot be left running without the cluster.
    #[error("cannot detach package {package}: {why}")]
    NotDetachable {
        /// The package.
        package: String,
        /// Why.
        why: String,
    },
    /// The command is not allowed in maintenance mode.
    #[error("package {package} is in maintenance mode on node {node}")]
    InMaintenance {
        /// The package.
        package: String,
        /// The only node on which it may run.
        node: String,
    },
    /// The command is allowed only in maintenance mode.
    #[error("package {0} is not in maintenance mode")]
    NotInMaintenance(String),
    /// Maintenance mode is for failover packages.
    #[error("package {0} is not a failover package")]
    NotFailover(String),
    /// Only some modules of the package run.
    #[error("package {0} is only partly started")]
    PartlyStarted(String),
    /// The node was deleted from the cluster while it was down.
    #[error("node {node} was deleted from the cluster {cluster} while it was down; its configuration has been removed")]
    Deleted {
        /// The node.
        node: String,
        /// The cluster.
        cluster: String,
    },
    /// Packages run there.
    #[error("Package(s) still running on {place}: {packages}")]
    PackagesRun {
        /// `node n1` or `cluster c`
        place: String,
        /// Their names.
        packages: String,
    },
    /// The connection to the quorum server cannot be started or stopped.
    #[error("quorum server: {0}")]
    QuorumDevice(String),
    #[error("the quorum server {server} does not vote for node {node}; the change was undone")]
    NoVote { server: String, node: String },
    #[error("the quorum server {server} already serves another cluster with the name {cluster}")]
    NameTaken { server: String, cluster: String },
    /// A change moves something, such as an address, between two running packages. Each package is changed on its own, so both could have
    /// the address for a moment, or neither in the end.
    #[error("cannot move {what} from package {from} to package {to} in one change while both are running")]
    Handover { what: String, from: String, to: String },
    /// What this node knows of the others cannot be kept for the next start.
    #[error("cannot save what this node knows of the others: {0}")]
    Memory(std::io::Error),
    #[error("cannot check the readiness of this node: {0}")]
    Readiness(std::io::Error),
    /// The nodes did not become a cluster in time.
    #[error("the cluster did not form within {seconds} s: {why}")]
    NotFormed {
        /// How long it was waited for.
        seconds: u64,
        /// What is missing.
        why: String,
        /// The nodes that are there.
        present: Vec<String>,
    },
}

impl From<ControlError> for Fail {
    fn from(error: ControlError) -> Fail {
        let hint = error.hint();
        let fail = Fail::new(Exit::Failed, error);
        match hint {
            Some(hint) => fail.hint(hint),
            None => fail,
        }
    }
}

impl ControlError {
    /// What an administrator can do about it.
    pub fn hint(&self) -> Option<String> {
        match self {
            ControlError::Member(error) => error.hint(),
            ControlError::Mixed(mixed) => Some(mixed.hint()),
            ControlError::NotEligible { why, .. } => Some(why.clone()),
            ControlError::StartFailed { node, log, .. } => {
                let log = log.as_ref()?.display();
                Some(format!("see {log} on {node}"))
            }
            ControlError::Needed { package, by } => {
                let by = by.replace(',', "");
                Some(format!("halt both packages: 'cmhaltpkg {by} {package}'"))
            }
            ControlError::HaltFailed { package, node } => Some(format!(
                "see its log on {node}; once fixed, run 'cmmodpkg -e -n {node} {package}'"
            )),
            ControlError::NoVote { server, .. } => Some(format!(
                "see the log of corosync-qnetd on {server}; clusters that share a server need different names, \
                 and a server that requires TLS needs 'csshsetup {server}' first"
            )),
            ControlError::NameTaken { .. } => Some("choose another CLUSTER_NAME".to_string()),
            ControlError::Handover { from, to, .. } => Some(format!("apply the file of {from} first, then that of {to}")),
            ControlError::FencedInHalt(node) => Some(format!(
                "it may join again when it has booted; see 'cmviewcl --history', and /var/log/pacemaker/pacemaker.log on {node}"
            )),
            ControlError::DamagedNode { node, .. } => Some(format!(
                "try again when 'cmviewcl' no longer warns of that, or run 'cmcheckconf --reset {node}' on another node"
            )),
            ControlError::HaltPending { .. } => Some("see 'cmviewcl' for what the cluster is waiting for".to_string()),
            ControlError::Detached { node, .. } => Some(format!(
                "reattach first: 'cmrunnode {node}', or 'cmruncl' if the cluster is halted"
            )),
            ControlError::UnknownPackage { node, .. } => Some(format!("reboot {node}, which ends the package")),
            ControlError::InMaintenance { package, .. } => {
                Some(format!("to leave maintenance mode: 'cmmodpkg -m off {package}'"))
            }
            ControlError::NotInMaintenance(package) => {
                Some(format!("to enter maintenance mode: 'cmmodpkg -m on {package}'"))
            }
            ControlError::PartlyStarted(package) => Some(format!("halt it first: 'cmhaltpkg {package}'")),
            ControlError::Unfinished(_) => Some("apply the same file again to complete the change".to_string()),
            ControlError::NoQuorum => Some("start the other nodes, or halt this part first: 'cmhaltcl'".to_string()),
            ControlError::Unreachable(node) => Some(format!("check 'ssh {node}', or run the command there")),
            ControlError::Unaccounted(node) => Some(format!(
                "start it with 'cmrunnode {node}'; or, if you are certain that it is powered off: 'stonith_admin --confirm {node}'"
            )),
            ControlError::NotFenced(node) => Some(format!(
                "if you are certain that it is powered off: 'stonith_admin --confirm {node}'"
            )),
            ControlError::MayBeRunning(node) => Some(format!(
                "start the cluster first; or, if you are certain that {node} is powered off, use --down {node} with cmapplyconf or cmdeleteconf"
            )),
            ControlError::MayFormCluster(nodes) => Some(format!(
                "switch it on; or, if it will not boot with its old configuration while it can reach the shared disks, use --down {}",
                nodes.replace(", ", " --down ")
            )),
            ControlError::MayBeOutdated => Some(
                "switch more nodes on, or start the cluster with 'cmruncl -n NODE'; or, if no node was added while these were down, \
                 use --down for the nodes that are powered off"
                    .to_string(),
            ),
            ControlError::Foreign(node) => Some(format!(
                "this node's list of nodes may be out of date; use a node that knows of the change, or apply a cluster file without {node}"
            )),
            ControlError::NoWitnesses(_) => {
                Some("start a configured node first, with 'cmruncl -n NODE', then the others".to_string())
            }
            ControlError::MustBeHalted { halt, .. } => Some(format!("halt it first: '{halt}'")),
            ControlError::Deleted { node, .. } => {
                Some(format!("to add it again, apply a cluster file that lists {node}"))
            }
            ControlError::PackagesRun { .. } => Some("halt them first, or use -f".to_string()),
            ControlError::NotFormed { present, .. } if !present.is_empty() => {
                Some(start_without_others(present))
            }
            ControlError::Engine(EngineError::NotRunning) => {
                Some("start it with 'cmruncl', or start only this node with 'cmrunnode'".to_string())
            }
            _ => None,
        }
    }
}

/// The hint for starting the cluster with the `present` nodes alone.
pub(super) fn start_without_others(present: &[String]) -> String {
    let named: String = present.iter().map(|node| format!(" -n {node}")).collect();
    format!("if the others are unavailable, 'cmruncl{named}' starts the cluster without them")
}
