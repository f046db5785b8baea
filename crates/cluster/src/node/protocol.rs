//! The messages between cm commands and node agents: one JSON object a line, a reply for each request.
//!
//! During an upgrade, the nodes run two releases. So the messages never change with which a command views, halts, starts and moves
//! packages and nodes, or removes a node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::alerted::Alerted;
use crate::config_files::ConfigKind;
use crate::engine::{EngineTool, ToolOutput, tool_time_limit};
use crate::history::{Command, Event};
use crate::local_node::InterfaceInfo;
use crate::package::disks::{Source, Storage, Use};
use crate::package::{NodeRequest, ServiceState};
use crate::plan::{Detached, FenceTimes};
use crate::readiness::Check;
use dsau_fanout::fan::trust::peers::PeerKeys;

/// Releases before 0.9 refuse to change the configuration while a node has another number than 1 here.
pub(super) const VERSION: u32 = 2;

/// The longest line in bytes: the configuration of the largest cluster several times over.
pub const MAX_LINE: u64 = 64 << 20;

/// Why an agent refuses a [`Request::Start`]. Commands act on this text.
pub(super) const HALTED_MEANWHILE: &str = "another command has halted it during the start";

/// What an agent is asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "snake_case")]
pub enum Request {
    /// Report the state of the node.
    Probe,
    /// Check that these scripts exist and are executable.
    CheckScripts {
        /// Absolute paths.
        paths: Vec<String>,
    },
    /// Check that this node can be fenced over this lock device.
    CheckDevice {
        /// Its path.
        device: String,
    },
    /// Report which disks the names of packages stand for here.
    Storage {
        /// Where they are named.
        sources: Vec<Source>,
    },
    /// Report what uses the disks of this node.
    DiskUses,
    /// Check that the quorum server answers.
    CheckQuorumServer {
        /// Its name or address.
        host: String,
    },
    /// Query the power status of a node with this fence device.
    CheckFencing {
        /// The name of its agent.
        agent: String,
        /// Names and values.
        parameters: Vec<(String, String)>,
        /// The node that it cuts off.
        node: String,
        /// That node is known to run.
        #[serde(default)]
        running: bool,
    },
    /// Check that this node resets itself in time when it hangs or loses quorum.
    CheckWatchdog {
        /// The watchdog timeouts that are safe, in seconds.
        timeouts: std::ops::RangeInclusive<u64>,
    },
    /// Check that these nodes accept an ssh login from here.
    CheckReach {
        /// Their names.
        hosts: Vec<String>,
        /// The addresses of each.
        #[serde(default)]
        addresses: BTreeMap<String, Vec<IpAddr>>,
    },
    /// Check whether this node could run packages.
    Readiness {
        /// The texts of their files. None: check all that is applied, and publish the result.
        packages: Option<Vec<String>>,
        /// How much longer the command waits, for the queries of fence devices.
        #[serde(skip)]
        fence_time: Duration,
    },
    /// Ask the daemons of Corosync and Pacemaker now.
    Daemons,
    /// Send the ssh keys of the running node `node` to the running node `asker`.
    Vouch { asker: String, node: String },
    /// Report whether root has had the ssh keys of a former node, and no longer has them.
    HasDropped { node: String },
    /// Pass the question of a standby's cfagent(8) to `cmserviced answer-standby`. Answered by [`Reply::Tool`].
    AnswerStandby { question: String },
    /// Pass a question to `cmserviced inventory`. Answered by [`Reply::Tool`].
    Inventory { question: String },
    /// Connect to the quorum server as the files in force say.
    FollowQuorumServer,
    /// With `stays_out`, keep this node from joining at boot until the next [`Request::Start`]. Without it, let the node join again.
    StayOut { stays_out: bool },
    /// Lock the configuration of this node until the session ends.
    Lock,
    /// Keep other senders of alerts waiting until the session ends, and send the record of this node.
    LockAlerted,
    /// Replace the record of the alerts that have been sent, which [`Request::LockAlerted`] has returned.
    StoreAlerted { alerted: Alerted },
    /// Run a tool of Corosync or Pacemaker.
    Tool {
        /// Which.
        tool: EngineTool,
        /// Its arguments.
        args: Vec<String>,
        /// Its standard input.
        stdin: String,
    },
    /// Write new files beside those in force, so that a failure to write shows before anything is replaced.
    Stage {
        /// The new content.
        files: Vec<ConfigFile>,
    },
    /// Put the staged files in force. The previous ones are kept until the session ends.
    Commit {
        /// The previous files are restored when the session ends without a [`Request::Keep`].
        #[serde(default)]
        provisional: bool,
    },
    /// Make the commit final.
    Keep,
    /// Put the files before the commit in force again, and forget what was staged.
    RollBack,
    /// Start Corosync and Pacemaker.
    Start {
        /// Packages that run outside of a quorate cluster, each with its nodes.
        #[serde(default)]
        detached: Detached,
    },
    /// Report the services of the packages that run here.
    Services,
    /// Send the history of this node.
    History,
    /// Add a command to the history.
    Record {
        /// The command.
        command: Command,
    },
    /// Do something with a package.
    Package {
        /// What.
        action: NodeRequest,
    },
    /// Stop Pacemaker; the packages must have been halted.
    StopPacemaker,
    /// Stop Corosync.
    StopCorosync,
    /// Remove the configuration of the cluster from this node.
    Forget,
    /// Run `csync_dispatcher` here (see its man page).
    Dispatch {
        /// `MEMBER_ADDED:` or `MEMBER_DELETED:`
        event: MemberEvent,
        /// The unqualified name of the member.
        host: String,
    },
}

/// An event for csync_dispatcher(1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberEvent {
    /// A member was added.
    Added,
    /// A member was deleted.
    Deleted,
}

/// The load of this machine per processor. The other nodes are assumed to be as busy.
fn load() -> u64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = text.split('.').next().and_then(|load| load.parse::<u64>().ok());
    let processors = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    (load.unwrap_or_default() / processors).min(20)
}

impl Request {
    /// How long a node may take to answer, the way there and back included.
    pub fn time_limit(&self) -> Duration {
        Duration::from_secs(match self {
            // The first request: a login comes before it, which takes long on busy machines.
            Request::Probe => 10 + 3 * load(),
            Request::Tool { args, .. } => return tool_time_limit(args) + Duration::from_secs(10),
            // A daemon may wait for others, for its disks, or for the resources of somebody else.
            Request::Start { .. } | Request::StopPacemaker | Request::StopCorosync | Request::Forget => 900,
            Request::Dispatch { .. } => 900,
            // The first commit stops the sample cluster of the distribution, and either may reload systemd several times.
            Request::Commit { .. } | Request::RollBack => 300,
            Request::Package { .. } | Request::FollowQuorumServer => 300,
            Request::Readiness { fence_time, .. } => 300 + 2 * fence_time.as_secs(),
            Request::CheckFencing { parameters, .. } => 40 + FenceTimes::of_parameters(parameters).query.as_secs(),
            _ => 60,
        })
    }
}

impl MemberEvent {
    /// The first argument of csync_dispatcher(1).
    pub fn word(self) -> &'static str {
        match self {
            MemberEvent::Added => "MEMBER_ADDED:",
            MemberEvent::Deleted => "MEMBER_DELETED:",
        }
    }
}

/// A file of the cluster's configuration; an agent writes no other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigFile {
    /// Which.
    pub kind: ConfigKind,
    /// Its content.
    pub content: Vec<u8>,
}

/// What an agent answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "snake_case")]
pub enum Reply {
    /// To [`Request::Probe`].
    Node(Box<NodeInfo>),
    /// To [`Request::Tool`].
    Tool(ToolOutput),
    /// To [`Request::Services`].
    Services {
        /// By package.
        packages: BTreeMap<String, Vec<ServiceState>>,
    },
    /// To [`Request::Storage`].
    Storage {
        /// For each source.
        storage: Vec<Storage>,
    },
    /// To [`Request::DiskUses`].
    DiskUses {
        /// Of all disks.
        uses: Vec<Use>,
        /// The packages that are up here.
        packages: Vec<String>,
    },
    /// To [`Request::Readiness`].
    Readiness(Box<Check>),
    /// To [`Request::Daemons`].
    Daemons { problems: Vec<String> },
    /// To [`Request::Vouch`].
    Keys(PeerKeys),
    /// To [`Request::HasDropped`].
    HasDropped { has_dropped: bool },
    /// To [`Request::History`].
    History {
        /// Oldest first.
        events: Vec<Event>,
    },
    /// To [`Request::LockAlerted`].
    Alerted {
        /// None: another sender still has the lock.
        alerted: Option<Alerted>,
    },
    /// It is done.
    Done,
    /// It is not done, and nothing has changed; a sentence.
    Failed {
        /// Why.
        why: String,
    },
}

/// What is to be known of a node before anything is changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// [`VERSION`] of the agent.
    pub protocol: u32,
    /// The version of dsau.
    pub version: String,
    /// Its name in the cluster; before it is in one, the unqualified hostname.
    pub hostname: String,
    /// Seconds since 1970.
    pub clock: i64,
    /// Its clock differs from that of the asking node by at least this many seconds. The asking command fills this in.
    #[serde(skip)]
    pub skew: u64,
    /// Debian packages that are needed and not installed.
    pub missing: Vec<String>,
    /// Network interfaces with addresses.
    pub interfaces: Vec<InterfaceInfo>,
    /// `/etc/cmcluster/cmclconfig` as it is; none: this node is in no cluster.
    pub applied: Option<String>,
    /// The key of the cluster's communication, if there is one.
    pub auth_key: Option<Vec<u8>>,
    /// Its corosync.conf.
    #[serde(default)]
    pub corosync_conf: Option<String>,
    /// Corosync runs.
    pub corosync: bool,
    /// Pacemaker runs.
    pub pacemaker: bool,
    /// The packages that are up on it.
    #[serde(default)]
    pub packages: Vec<String>,
    /// Its Corosync waits longer for a lost node than its file says.
    #[serde(default)]
    pub has_longer_timeout: bool,
    /// It does not join at boot: `cmhaltnode --stay-out`.
    #[serde(default)]
    pub stays_out: bool,
}

impl NodeInfo {
    /// Whether it runs Pacemaker or a package.
    pub fn is_active(&self) -> bool {
        self.pacemaker || !self.packages.is_empty()
    }
}
