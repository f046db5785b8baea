//! The keywords of both files: what each means, in the words of the comments that the writer puts above it.

/// A keyword.
#[derive(Debug)]
pub(super) struct Keyword {
    /// In upper case.
    pub name: &'static str,
    /// What it is for; or, of a keyword without effect, why it has none.
    pub about: &'static str,
    /// It is read, kept and written back, but changes nothing.
    pub inert: bool,
    /// The values of an inert keyword that match what happens anyway, so that no warning is needed; `*` stands for all.
    pub harmless: &'static [&'static str],
}

impl Keyword {
    /// An inert keyword causes a warning unless it has one of these values.
    pub const fn unless(self, harmless: &'static [&'static str]) -> Keyword {
        Keyword { harmless, ..self }
    }
}

pub(super) const fn used(name: &'static str, about: &'static str) -> Keyword {
    Keyword {
        name,
        about,
        inert: false,
        harmless: &[],
    }
}

pub(super) const fn inert(name: &'static str, about: &'static str) -> Keyword {
    Keyword {
        name,
        about,
        inert: true,
        harmless: &[],
    }
}

const LOCK_DISK: &str = "lock disks in volume groups require HP-UX; use QS_HOST or CLUSTER_LOCK_LUN";
const STANDBY: &str = "the operating system switches between the interfaces of a bond";

/// The keywords of the cluster file.
pub(super) static CLUSTER: &[Keyword] = &[
    used("CLUSTER_NAME", "The name of the cluster, up to 39 characters."),
    used(
        "HOSTNAME_ADDRESS_FAMILY",
        "The address family of the node names: IPV4, IPV6 or ANY.",
    ),
    used(
        "QS_HOST",
        "The quorum server's host, which must be outside the cluster. It decides which half of a split cluster continues.",
    ),
    inert(
        "QS_ADDR",
        "only one address of the quorum server is used; set QS_HOST to a name that resolves to both",
    ),
    inert(
        "QS_POLLING_INTERVAL",
        "the connection to the quorum server stays open, so its loss is detected immediately",
    )
    .unless(&["300000000"]),
    used(
        "QS_TIMEOUT_EXTENSION",
        "Additional microseconds to wait for the quorum server, 0 to 300000000.",
    ),
    used("SITE_NAME", "A site that nodes can belong to."),
    used(
        "NODE_NAME",
        "A member's hostname, without the domain. The following lines, up to the next NODE_NAME, apply to it.",
    ),
    used("SITE", "The site of the node, one of those defined by SITE_NAME."),
    used(
        "NETWORK_INTERFACE",
        "A network interface of the node; its addresses follow.",
    ),
    used(
        "HEARTBEAT_IP",
        "An address for the cluster heartbeat. With two on separate networks, the cluster survives the loss of one network.",
    ),
    used("STATIONARY_IP", "An address that carries no heartbeat."),
    used(
        "CLUSTER_LOCK_LUN",
        "A shared block device. If two nodes lose contact, it decides which one continues.",
    ),
    used(
        "CAPACITY_NAME",
        "A limited resource of the node; packages declare their use of it with WEIGHT_NAME.",
    ),
    used("CAPACITY_VALUE", "The amount, 0 to 1000000."),
    used(
        "FENCE_AGENT",
        "The program that cuts the node's power when the node does not respond. A second one is tried if the first fails.",
    ),
    used("FENCE_PARAMETER", "A parameter of the fence agent, NAME=VALUE."),
    used("HEARTBEAT_INTERVAL", "Microseconds between heartbeats."),
    used(
        "NODE_TIMEOUT",
        "Microseconds of silence after which a node is considered dead. Superseded by MEMBER_TIMEOUT.",
    ),
    used(
        "MEMBER_TIMEOUT",
        "Microseconds of silence after which a node is considered dead and its packages start elsewhere.",
    ),
    used(
        "AUTO_START_TIMEOUT",
        "Microseconds that the first members wait for the others when the cluster starts automatically.",
    ),
    used(
        "NETWORK_POLLING_INTERVAL",
        "Microseconds between checks of the network interfaces.",
    ),
    used("SUBNET", "A subnet to monitor, specified by its network address."),
    used(
        "IP_MONITOR",
        "ON: the subnet is considered up only while a POLLING_TARGET responds.",
    ),
    used(
        "POLLING_TARGET",
        "An address to poll outside the cluster, such as a router's.",
    ),
    used("MAX_CONFIGURED_PACKAGES", "The maximum number of packages."),
    used("WEIGHT_NAME", "A capacity for which packages have a default weight."),
    used("WEIGHT_DEFAULT", "The default weight."),
    used(
        "USER_NAME",
        "Up to eight non-root users who are granted the role, or ANY_USER.",
    ),
    used(
        "USER_HOST",
        "The host they log in to: a hostname, CLUSTER_MEMBER_NODE or ANY_SERVICEGUARD_NODE.",
    ),
    used(
        "USER_ROLE",
        "What they may do: MONITOR can view, PACKAGE_ADMIN can also run and halt packages, FULL_ADMIN can also run and halt nodes.",
    ),
    inert("FIRST_CLUSTER_LOCK_VG", LOCK_DISK),
    inert("SECOND_CLUSTER_LOCK_VG", LOCK_DISK),
    inert("FIRST_CLUSTER_LOCK_PV", LOCK_DISK),
    inert("SECOND_CLUSTER_LOCK_PV", LOCK_DISK),
    inert("SERIAL_DEVICE_FILE", "heartbeats are sent only over networks"),
    inert(
        "NETWORK_FAILURE_DETECTION",
        "interfaces are monitored by link state and inbound traffic",
    )
    .unless(&["INOUT"]),
    inert("NETWORK_AUTO_FAILBACK", STANDBY).unless(&["YES"]),
    inert(
        "FAILOVER_OPTIMIZATION",
        "MEMBER_TIMEOUT alone determines the failover time",
    )
    .unless(&["NONE"]),
    inert(
        "VOLUME_GROUP",
        "any volume group can be activated by one member at a time",
    ),
    inert(
        "OPS_VOLUME_GROUP",
        "volume groups that several members write to at once are not supported",
    ),
    inert(
        "CONFIGURED_IO_TIMEOUT_EXTENSION",
        "packages move only after their node has been fenced",
    )
    .unless(&["0"]),
    inert("GENERIC_RESOURCE_NAME", CLUSTER_RESOURCE),
    inert("GENERIC_RESOURCE_TYPE", CLUSTER_RESOURCE),
    inert("GENERIC_RESOURCE_CMD", CLUSTER_RESOURCE),
    inert("GENERIC_RESOURCE_SCOPE", CLUSTER_RESOURCE),
    inert("GENERIC_RESOURCE_RESTART", CLUSTER_RESOURCE),
    inert("GENERIC_RESOURCE_HALT_TIMEOUT", CLUSTER_RESOURCE),
];

const CLUSTER_RESOURCE: &str = "run the monitor as a service of a system_multi_node package";

const EMS: &str = "the Event Monitoring Service requires HP-UX";

/// The keywords of a package file.
pub(super) static PACKAGE: &[Keyword] = &[
    used("PACKAGE_NAME", "The name of the package, up to 39 characters."),
    used("PACKAGE_DESCRIPTION", "A description of the package."),
    used(
        "PACKAGE_TYPE",
        "FAILOVER runs on one node at a time, MULTI_NODE on several, SYSTEM_MULTI_NODE on all.",
    ),
    used(
        "FAILOVER_POLICY",
        "Where it starts: CONFIGURED_NODE on the first node below that can run it, MIN_PACKAGE_NODE on the one with the fewest packages.",
    ),
    used(
        "FAILBACK_POLICY",
        "AUTOMATIC: it returns to its first node as soon as that node can run it. MANUAL: it stays where it is.",
    ),
    used(
        "NODE_NAME",
        "The nodes that can run it, the preferred one first; * means all.",
    ),
    used(
        "AUTO_RUN",
        "YES: it starts with the cluster and moves to another node after a failure.",
    ),
    used(
        "NODE_FAIL_FAST_ENABLED",
        "YES: the node is reset when the package cannot be halted.",
    ),
    used(
        "RUN_SCRIPT",
        "The script that starts the package when called with 'start'.",
    ),
    used("RUN_SCRIPT_TIMEOUT", "Its timeout in seconds, or NO_TIMEOUT."),
    used(
        "HALT_SCRIPT",
        "The script that halts the package when called with 'stop'; often the same as the run script.",
    ),
    used(
        "HALT_SCRIPT_TIMEOUT",
        "Its timeout in seconds, or NO_TIMEOUT. Must exceed the sum of all SERVICE_HALT_TIMEOUTs.",
    ),
    used(
        "FAILURE_TIMEOUT",
        "Seconds after which a node where the package failed may run it again automatically, or NO_TIMEOUT.",
    ),
    used("SCRIPT_LOG_FILE", "The log file for script output."),
    used(
        "PRIORITY",
        "1 (highest) to 3000, or NO_PRIORITY. Packages with a lower priority yield to those with a higher one.",
    ),
    used(
        "SERVICE_NAME",
        "A process that is monitored; if it fails, the package moves.",
    ),
    used(
        "SERVICE_FAIL_FAST_ENABLED",
        "YES: the node is reset when the service fails.",
    ),
    used(
        "SERVICE_HALT_TIMEOUT",
        "Seconds between SIGTERM and SIGKILL when the service is halted.",
    ),
    used("SUBNET", "A subnet without which the package cannot run."),
    used(
        "DEPENDENCY_NAME",
        "A dependency on another package; the name is arbitrary.",
    ),
    used("DEPENDENCY_CONDITION", "PACKAGE = UP or PACKAGE = DOWN."),
    used(
        "DEPENDENCY_LOCATION",
        "Where the condition must be met: SAME_NODE, ANY_NODE or DIFFERENT_NODE.",
    ),
    used("WEIGHT_NAME", "A CAPACITY_NAME from the cluster file."),
    used("WEIGHT_VALUE", "The amount that the package needs."),
    used(
        "USER_NAME",
        "Up to eight users who may run and halt this package without being root, or ANY_USER.",
    ),
    used(
        "USER_HOST",
        "The host they log in to: a hostname, CLUSTER_MEMBER_NODE or ANY_SERVICEGUARD_NODE.",
    ),
    used("USER_ROLE", "Always PACKAGE_ADMIN."),
    inert(
        "SUCCESSOR_HALT_TIMEOUT",
        "a package always waits for its dependents to halt first",
    )
    .unless(&["NO_TIMEOUT"]),
    inert("LOCAL_LAN_FAILOVER_ALLOWED", STANDBY).unless(&["YES"]),
    inert("RESOURCE_NAME", EMS),
    inert("RESOURCE_POLLING_INTERVAL", EMS),
    inert("RESOURCE_START", EMS),
    inert("RESOURCE_UP_VALUE", EMS),
    inert("STORAGE_GROUP", "CVM disk groups require HP-UX"),
    inert("MODULE_NAME", "parameters are read from the package file").unless(&["*"]),
    inert("MODULE_VERSION", "parameters are read from the package file").unless(&["*"]),
    inert("OPERATION_SEQUENCE", "RUN_SCRIPT determines the order"),
    inert("LOG_LEVEL", "all messages are always logged").unless(&["*"]),
];

/// Names that older and modular files have for keywords of the table.
pub(super) const OTHER_NAMES: &[(&str, &str)] = &[
    ("PKG_SWITCHING_ENABLED", "AUTO_RUN"),
    ("NET_SWITCHING_ENABLED", "LOCAL_LAN_FAILOVER_ALLOWED"),
    ("MONITORED_SUBNET", "SUBNET"),
];
