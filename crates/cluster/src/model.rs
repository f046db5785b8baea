//! The configuration of a cluster and its packages: the content of the cluster file (cmclconf(5)) and of the
//! package files (cmpkgconf(5)), typed, with defaults filled in. `files` reads and writes it, `plan` turns it into the
//! configuration of Corosync and Pacemaker.

mod modules;

use std::fmt;
use std::net::IpAddr;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ipnetwork::IpNetwork;

pub use dsau_base::text::Pos;
pub use modules::{
    Comparison, FileSystem, GenericResource, HealthCheck, IpSubnet, Modules, Part, ServiceCommand, StorageSettings,
};

/// A value and where it was written. Two are equal when their values are.
#[derive(Clone, Debug)]
pub struct Spanned<T> {
    /// The value.
    pub value: T,
    /// Where it stands; line 0 when it comes from no file.
    pub pos: Pos,
}

impl<T> Spanned<T> {
    /// A value and its place.
    pub fn new(value: T, pos: Pos) -> Self {
        Spanned { value, pos }
    }
}

impl<T> From<T> for Spanned<T> {
    fn from(value: T) -> Self {
        let file = Arc::from("");
        Spanned::new(value, Pos { file, line: 0, col: 0 })
    }
}

impl<T> Deref for Spanned<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: PartialEq> PartialEq for Spanned<T> {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl<T: Eq> Eq for Spanned<T> {}

impl<T: fmt::Display> fmt::Display for Spanned<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// A keyword of Serviceguard that has no counterpart here: kept, so that it is written back, and otherwise ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inert {
    /// The keyword in upper case.
    pub keyword: &'static str,
    /// Its value as written.
    pub value: Spanned<String>,
}

/// The cluster file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// CLUSTER_NAME
    pub name: Spanned<String>,
    /// HOSTNAME_ADDRESS_FAMILY
    pub address_family: AddressFamily,
    /// QS_HOST and the keywords that go with it.
    pub quorum_server: Option<QuorumServer>,
    /// SITE_NAME at the top of the file: the sites that nodes can belong to.
    pub sites: Vec<Spanned<String>>,
    /// NODE_NAME, in the order of the file.
    pub nodes: Vec<Node>,
    /// HEARTBEAT_INTERVAL
    pub heartbeat_interval: Option<Spanned<Duration>>,
    /// NODE_TIMEOUT; older files have it instead of MEMBER_TIMEOUT.
    pub node_timeout: Option<Spanned<Duration>>,
    /// MEMBER_TIMEOUT; see [`ClusterConfig::failure_timeout`].
    pub member_timeout: Option<Spanned<Duration>>,
    /// AUTO_START_TIMEOUT: how long an automatic start waits for all nodes.
    pub auto_start_timeout: Duration,
    /// NETWORK_POLLING_INTERVAL
    pub network_polling_interval: Duration,
    /// SUBNET, with IP_MONITOR and POLLING_TARGET.
    pub subnets: Vec<MonitoredSubnet>,
    /// MAX_CONFIGURED_PACKAGES
    pub max_packages: u32,
    /// WEIGHT_NAME and WEIGHT_DEFAULT: for packages that do not say a weight.
    pub weight_defaults: Vec<Weight>,
    /// USER_NAME, USER_HOST, USER_ROLE.
    pub access: Vec<AccessRule>,
    /// Keywords without effect.
    pub inert: Vec<Inert>,
}

impl ClusterConfig {
    /// The default of MEMBER_TIMEOUT.
    pub const MEMBER_TIMEOUT: Duration = Duration::from_secs(14);
    /// The default of AUTO_START_TIMEOUT.
    pub const AUTO_START_TIMEOUT: Duration = Duration::from_secs(600);
    /// The default of NETWORK_POLLING_INTERVAL.
    pub const NETWORK_POLLING_INTERVAL: Duration = Duration::from_secs(2);
    /// The default of MAX_CONFIGURED_PACKAGES.
    pub const MAX_PACKAGES: u32 = 300;

    /// A cluster without nodes, everything else at its default.
    pub fn new(name: impl Into<Spanned<String>>) -> Self {
        ClusterConfig {
            name: name.into(),
            address_family: AddressFamily::default(),
            quorum_server: None,
            sites: Vec::new(),
            nodes: Vec::new(),
            heartbeat_interval: None,
            node_timeout: None,
            member_timeout: None,
            auto_start_timeout: Self::AUTO_START_TIMEOUT,
            network_polling_interval: Self::NETWORK_POLLING_INTERVAL,
            subnets: Vec::new(),
            max_packages: Self::MAX_PACKAGES,
            weight_defaults: Vec::new(),
            access: Vec::new(),
            inert: Vec::new(),
        }
    }

    /// The time after which a silent node is declared dead.
    pub fn failure_timeout(&self) -> Duration {
        self.member_timeout
            .as_ref()
            .or(self.node_timeout.as_ref())
            .map_or(Self::MEMBER_TIMEOUT, |timeout| timeout.value)
    }

    /// The node of this name. Names are compared as written: a hostname's case counts.
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| *node.name == name)
    }
}

/// HOSTNAME_ADDRESS_FAMILY: which addresses host names of the cluster may resolve to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AddressFamily {
    /// IPV4
    #[default]
    Ipv4,
    /// IPV6
    Ipv6,
    /// ANY
    Any,
}

/// The quorum server outside the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumServer {
    /// QS_HOST: name or address.
    pub host: Spanned<String>,
    /// QS_TIMEOUT_EXTENSION
    pub timeout_extension: Duration,
}

impl QuorumServer {
    /// A server of this name or address, everything else at its default.
    pub fn new(host: impl Into<Spanned<String>>) -> Self {
        QuorumServer {
            host: host.into(),
            timeout_extension: Duration::ZERO,
        }
    }
}

/// One member: NODE_NAME and what follows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// NODE_NAME: the unqualified hostname.
    pub name: Spanned<String>,
    /// SITE
    pub site: Option<Spanned<String>>,
    /// NETWORK_INTERFACE
    pub interfaces: Vec<Interface>,
    /// CLUSTER_LOCK_LUN: a block device that all nodes can open.
    pub lock_lun: Option<Spanned<PathBuf>>,
    /// CAPACITY_NAME, CAPACITY_VALUE
    pub capacities: Vec<Weight>,
    /// FENCE_AGENT, in the order in which they are tried.
    pub fencing: Vec<FenceDevice>,
    /// Keywords without effect.
    pub inert: Vec<Inert>,
}

impl Node {
    /// A node of this name and nothing else.
    pub fn new(name: impl Into<Spanned<String>>) -> Self {
        Node {
            name: name.into(),
            site: None,
            interfaces: Vec::new(),
            lock_lun: None,
            capacities: Vec::new(),
            fencing: Vec::new(),
            inert: Vec::new(),
        }
    }

    /// All addresses with their interface, in the order of the file.
    pub fn addresses(&self) -> impl Iterator<Item = (&Interface, &InterfaceAddress)> {
        self.interfaces.iter().flat_map(Interface::pairs)
    }

    /// The addresses at which it can be reached.
    pub fn ips(&self) -> Vec<IpAddr> {
        self.addresses().map(|(_, address)| address.ip.value).collect()
    }

    /// The addresses that carry the heartbeat.
    pub fn heartbeats(&self) -> impl Iterator<Item = &Spanned<IpAddr>> {
        self.addresses()
            .filter(|(_, address)| address.heartbeat)
            .map(|(_, address)| &address.ip)
    }
}

/// A network interface of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// NETWORK_INTERFACE: `eth0`, `bond0`
    pub name: Spanned<String>,
    /// HEARTBEAT_IP and STATIONARY_IP; empty for a standby interface.
    pub addresses: Vec<InterfaceAddress>,
}

impl Interface {
    fn pairs(&self) -> impl Iterator<Item = (&Interface, &InterfaceAddress)> {
        self.addresses.iter().map(move |address| (self, address))
    }
}

/// An address of an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceAddress {
    /// The address.
    pub ip: Spanned<IpAddr>,
    /// HEARTBEAT_IP; else STATIONARY_IP.
    pub heartbeat: bool,
}

/// A device that can cut a node off: FENCE_AGENT and its FENCE_PARAMETER lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceDevice {
    /// The name of the fence agent: `fence_ipmilan`
    pub agent: Spanned<String>,
    /// Name and value of each parameter. Values may be secret.
    pub parameters: Vec<(Spanned<String>, String)>,
}

impl FenceDevice {
    pub fn plain_parameters(&self) -> Vec<(String, String)> {
        self.parameters
            .iter()
            .map(|(name, value)| (name.to_string(), value.clone()))
            .collect()
    }
}

/// SUBNET of the cluster file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MonitoredSubnet {
    /// The subnet.
    pub subnet: Spanned<Subnet>,
    /// IP_MONITOR: whether POLLING_TARGETs are asked, too.
    pub ip_monitor: bool,
    /// POLLING_TARGET
    pub polling_targets: Vec<Spanned<IpAddr>>,
}

/// A subnet by its address, as Serviceguard writes it (`192.10.25.0`), or with a prefix (`192.10.25.0/24`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Subnet {
    /// The network address.
    pub address: IpAddr,
    /// The length of the prefix, where it was written.
    pub prefix: Option<u8>,
}

impl Subnet {
    /// The network. Without a written prefix, all zero bits at the end of the address are taken for host bits: `192.10.24.0` gives
    /// `192.10.24.0/21`, the largest network that can have this address.
    pub fn network(&self) -> IpNetwork {
        let (bits, zeros) = match self.address {
            IpAddr::V4(ip) => (32, u32::from(ip).trailing_zeros()),
            IpAddr::V6(ip) => (128, u128::from(ip).trailing_zeros()),
        };
        let prefix = self.prefix.unwrap_or(bits - zeros as u8);
        IpNetwork::new(self.address, prefix).unwrap_or_else(|_| self.address.into())
    }

    /// Whether an address can be in this subnet. Without a written prefix some that are not in it pass, too.
    pub fn may_contain(&self, ip: IpAddr) -> bool {
        self.network().contains(ip)
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.prefix {
            Some(prefix) => write!(f, "{}/{prefix}", self.address),
            None => self.address.fmt(f),
        }
    }
}

/// A named weight of a package, or capacity of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Weight {
    /// WEIGHT_NAME or CAPACITY_NAME
    pub name: Spanned<String>,
    /// WEIGHT_VALUE, WEIGHT_DEFAULT or CAPACITY_VALUE
    pub value: Thousandths,
}

/// The capacity that limits the number of packages on a node; a package weighs 1 unless it says otherwise.
pub const PACKAGE_LIMIT: &str = "package_limit";

/// A number from 0 to 1000000 with up to three decimals, times 1000.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Thousandths(pub u32);

impl fmt::Display for Thousandths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = self.0 / 1000;
        let rest = self.0 % 1000;
        match rest {
            0 => write!(f, "{whole}"),
            _ => f.write_str(format!("{whole}.{rest:03}").trim_end_matches('0')),
        }
    }
}

/// Who may do what without being root: USER_NAME, USER_HOST, USER_ROLE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRule {
    /// USER_NAME: login names; empty for ANY_USER.
    pub users: Spanned<Vec<String>>,
    /// USER_HOST
    pub host: AccessHost,
    /// USER_ROLE
    pub role: AccessRole,
}

impl AccessRule {
    /// Whether a word can be a login name in sudoers(5).
    pub fn can_name(name: &str) -> bool {
        let fits = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        // sudo takes a word that begins with a capital and has only capitals, digits and `_` for an alias, such as ALL.
        let is_alias = !name.contains(|c: char| c.is_ascii_lowercase() || ".-".contains(c))
            && name.starts_with(|c: char| c.is_ascii_uppercase());
        name.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_') && name.chars().all(fits) && !is_alias
    }
}

/// USER_HOST
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessHost {
    /// ANY_SERVICEGUARD_NODE
    Any,
    /// CLUSTER_MEMBER_NODE
    Member,
    /// A host of this name.
    Named(String),
}

/// USER_ROLE
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AccessRole {
    /// MONITOR: look.
    Monitor,
    /// PACKAGE_ADMIN: also run, halt and modify packages.
    PackageAdmin,
    /// FULL_ADMIN: also start and stop nodes and the cluster.
    FullAdmin,
}

/// A package file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackageConfig {
    /// PACKAGE_NAME
    pub name: Spanned<String>,
    /// PACKAGE_DESCRIPTION
    pub description: Option<String>,
    /// PACKAGE_TYPE
    pub kind: PackageType,
    /// FAILOVER_POLICY
    pub failover_policy: FailoverPolicy,
    /// FAILBACK_POLICY
    pub failback_policy: FailbackPolicy,
    /// NODE_NAME
    pub nodes: PackageNodes,
    /// AUTO_RUN: start with the cluster, move after a failure.
    pub auto_run: bool,
    /// NODE_FAIL_FAST_ENABLED: reset the node where others would halt the package.
    pub node_fail_fast: bool,
    /// RUN_SCRIPT
    pub run_script: Spanned<PathBuf>,
    /// RUN_SCRIPT_TIMEOUT; none: NO_TIMEOUT
    pub run_timeout: Option<Duration>,
    /// HALT_SCRIPT
    pub halt_script: Spanned<PathBuf>,
    /// HALT_SCRIPT_TIMEOUT; none: NO_TIMEOUT
    pub halt_timeout: Option<Duration>,
    /// FAILURE_TIMEOUT: after this time a node where the package failed is enabled for it again; none: NO_TIMEOUT
    pub failure_timeout: Option<Duration>,
    /// SCRIPT_LOG_FILE
    pub log: Option<PathBuf>,
    /// PRIORITY, 1 the strongest; none: NO_PRIORITY
    pub priority: Option<Spanned<u16>>,
    /// SERVICE_NAME
    pub services: Vec<Service>,
    /// SUBNET: subnets whose loss fails the package.
    pub subnets: Vec<Spanned<Subnet>>,
    /// DEPENDENCY_NAME
    pub dependencies: Vec<Dependency>,
    /// WEIGHT_NAME, WEIGHT_VALUE
    pub weights: Vec<Weight>,
    /// USER_NAME, USER_HOST, USER_ROLE
    pub access: Vec<AccessRule>,
    /// The parameters of a modular package; none for a legacy one.
    pub modules: Option<Modules>,
    /// Keywords without effect.
    pub inert: Vec<Inert>,
}

impl PackageConfig {
    /// A failover package that runs on any node, everything else at its default.
    pub fn new(name: impl Into<Spanned<String>>, script: impl Into<PathBuf>) -> Self {
        let script: Spanned<PathBuf> = script.into().into();
        PackageConfig {
            name: name.into(),
            description: None,
            kind: PackageType::default(),
            failover_policy: FailoverPolicy::default(),
            failback_policy: FailbackPolicy::default(),
            nodes: PackageNodes::Any,
            auto_run: true,
            node_fail_fast: false,
            run_script: script.clone(),
            run_timeout: None,
            halt_script: script,
            halt_timeout: None,
            failure_timeout: None,
            log: None,
            priority: None,
            services: Vec::new(),
            subnets: Vec::new(),
            dependencies: Vec::new(),
            weights: Vec::new(),
            access: Vec::new(),
            modules: None,
            inert: Vec::new(),
        }
    }

    /// Where the output of its scripts goes.
    pub fn log_file(&self) -> PathBuf {
        let default = || PathBuf::from(format!("/var/adm/cmcluster/log/{}.log", self.name));
        self.log.clone().unwrap_or_else(default)
    }

    /// The nodes it may run on, the primary first.
    pub fn nodes_in<'a>(&'a self, cluster: &'a ClusterConfig) -> Vec<&'a str> {
        match &self.nodes {
            PackageNodes::Any => cluster.nodes.iter().map(|node| node.name.as_str()).collect(),
            PackageNodes::Named(names) => names.iter().map(|name| name.as_str()).collect(),
        }
    }
}

/// PACKAGE_TYPE
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PackageType {
    /// FAILOVER: runs on one node at a time.
    #[default]
    Failover,
    /// MULTI_NODE: runs on several nodes at once.
    MultiNode,
    /// SYSTEM_MULTI_NODE: runs on all nodes.
    SystemMultiNode,
}

/// FAILOVER_POLICY
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FailoverPolicy {
    /// CONFIGURED_NODE: the first node of the list that can run it.
    #[default]
    ConfiguredNode,
    /// MIN_PACKAGE_NODE: the node that runs the fewest packages.
    MinPackageNode,
    /// SITE_PREFERRED: nodes of the same site first.
    SitePreferred,
    /// SITE_PREFERRED_MANUAL: only nodes of the same site.
    SitePreferredManual,
}

/// FAILBACK_POLICY
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FailbackPolicy {
    /// MANUAL: it stays where it is.
    #[default]
    Manual,
    /// AUTOMATIC: it returns to its primary node as soon as that can run it.
    Automatic,
}

/// NODE_NAME of a package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PackageNodes {
    /// `*`: all nodes of the cluster.
    Any,
    /// These, the primary first.
    Named(Vec<Spanned<String>>),
}

/// A service of a package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// SERVICE_NAME
    pub name: Spanned<String>,
    /// SERVICE_FAIL_FAST_ENABLED
    pub fail_fast: bool,
    /// SERVICE_HALT_TIMEOUT: from SIGTERM to SIGKILL.
    pub halt_timeout: Duration,
    /// What it runs; none in a legacy package, whose control script says it.
    pub command: Option<ServiceCommand>,
    /// SERVICE_RESTART of a modular package; none: unlimited.
    pub restarts: Option<u32>,
}

impl Service {
    /// A service of this name, everything else at its default.
    pub fn new(name: impl Into<Spanned<String>>) -> Self {
        Service {
            name: name.into(),
            fail_fast: false,
            halt_timeout: Duration::ZERO,
            command: None,
            restarts: Some(0),
        }
    }
}

/// What must hold of another package for this one to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// DEPENDENCY_NAME
    pub name: Spanned<String>,
    /// DEPENDENCY_CONDITION: the other package.
    pub package: Spanned<String>,
    /// DEPENDENCY_CONDITION: `= UP`; else `= DOWN`.
    pub up: bool,
    /// DEPENDENCY_LOCATION
    pub location: DependencyLocation,
}

/// DEPENDENCY_LOCATION
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DependencyLocation {
    /// SAME_NODE
    SameNode,
    /// ANY_NODE
    AnyNode,
    /// DIFFERENT_NODE
    DifferentNode,
    /// ALL_NODES
    AllNodes,
}
