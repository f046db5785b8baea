//! The modules of modular packages, and their parameters.

use super::keywords::{Keyword, inert, used};

/// A module that `cmmakepkg -m` knows.
#[derive(Debug)]
pub struct Module {
    /// `sg/filesystem`
    pub name: &'static str,
    /// What it is for.
    pub about: &'static str,
    /// Lines to uncomment and change.
    pub(super) example: &'static str,
}

const fn module(name: &'static str, about: &'static str, example: &'static str) -> Module {
    Module { name, about, example }
}

/// The modules that stand for others, or that select the package type.
pub static BASE_MODULES: &[Module] = &[
    module("sg/all", "A failover package with all modules; the default", ""),
    module("sg/default", "The same as sg/all", ""),
    module("sg/basic", "The parameters that every package has", ""),
    module("sg/priority", "The priority; included in every package", ""),
    module("sg/failover", "A package that runs on one node at a time", ""),
    module("sg/multi_node", "A package that runs on several nodes at once", ""),
    module(
        "sg/multi_node_all",
        "A multi-node package with all modules that apply",
        "",
    ),
    module("sg/system_multi_node", "A package that runs on all nodes", ""),
];

/// The optional modules.
pub static MODULES: &[Module] = &[
    module(
        "sg/dependency",
        "Dependencies on other packages",
        "dependency_name database\ndependency_condition db = up\ndependency_location same_node",
    ),
    module(
        "sg/weight",
        "Use of node capacities",
        "weight_name package_limit\nweight_value 1",
    ),
    module(
        "sg/monitor_subnet",
        "Subnets whose failure causes the package to move",
        "monitored_subnet 192.0.2.0",
    ),
    module(
        "sg/package_ip",
        "Addresses that move with the package",
        "ip_subnet 192.0.2.0\nip_address 192.0.2.100",
    ),
    module(
        "sg/service",
        "Processes that are started and monitored",
        "service_name server\nservice_cmd \"/usr/local/bin/server --foreground\"\nservice_restart none\n\
         service_fail_fast_enabled no\nservice_halt_timeout 300",
    ),
    module(
        "dsau/systemd",
        "systemd units that are started and monitored",
        "systemd_unit nginx.service\nservice_restart none",
    ),
    module(
        "sg/generic_resource",
        "Conditions that a monitor reports with cmsetresource",
        "generic_resource_name disk_paths\ngeneric_resource_evaluation_type during_package_start\n\
         generic_resource_up_criteria >=1",
    ),
    module(
        "sg/volume_group",
        "LVM volume groups and DRBD resources",
        "vgchange_cmd \"vgchange -a y\"\ndeactivation_retry_count 2\nvg vg01",
    ),
    module(
        "sg/filesystem",
        "File systems",
        "fs_mount_retry_count 0\nfs_umount_retry_count 1\nfs_name /dev/vg01/lvol1\nfs_directory /srv/data\nfs_type ext4\n\
         fs_mount_opt \"-o rw\"\nfs_umount_opt \"\"\nfs_fsck_opt \"\"",
    ),
    module(
        "sg/pev",
        "Environment variables for external scripts",
        "pev_NAME \"value\"",
    ),
    module(
        "sg/external_pre",
        "Scripts that run before storage is activated",
        "external_pre_script /etc/cmcluster/example/pre.sh",
    ),
    module(
        "sg/external",
        "Scripts that run before the services start",
        "external_script /etc/cmcluster/example/external.sh",
    ),
    module(
        "sg/acp",
        "Users who may run and halt the package",
        "user_name operator\nuser_host cluster_member_node\nuser_role package_admin",
    ),
];

const ONE_AT_A_TIME: &str = "volume groups and file systems are processed one at a time";
const VERITAS: &str = "Veritas disk groups are not supported";

/// The parameters that only modular packages have, beside `pev_NAME` and those of toolkits.
pub(super) static PARAMETERS: &[Keyword] = &[
    used(
        "MODULE_NAME",
        "The modules that this file was created with; see cmpkgmodules(5).",
    ),
    used("MODULE_VERSION", ""),
    used("OPERATION_SEQUENCE", "The module scripts, in start order."),
    used(
        "EXTERNAL_PRE_SCRIPT",
        "Called with 'start' before storage is activated, and with 'stop' after it is released.",
    ),
    used(
        "EXTERNAL_SCRIPT",
        "Called with 'start' before the services start, and with 'stop' after they have stopped.",
    ),
    used("VGCHANGE_CMD", "The command that activates a volume group."),
    used(
        "DEACTIVATION_RETRY_COUNT",
        "How many times a failed deactivation is retried.",
    ),
    used(
        "VG",
        "A volume group that all nodes can access, or drbd:NAME for a DRBD resource.",
    ),
    used("FS_MOUNT_RETRY_COUNT", "How many times a failed mount is retried."),
    used(
        "FS_UMOUNT_RETRY_COUNT",
        "How many attempts are made to kill the processes that keep a file system busy.",
    ),
    used(
        "FS_NAME",
        "A device, UUID=..., LABEL=..., an NFS export, or the source of a bind mount.",
    ),
    used("FS_SERVER", "The NFS server."),
    used("FS_DIRECTORY", "The mount point; it is created if it is missing."),
    used("FS_TYPE", "The type, such as ext4 or xfs; detected if empty."),
    used("FS_MOUNT_OPT", "Options for mount, such as \"-o noatime\"."),
    used("FS_UMOUNT_OPT", "Options for umount."),
    used("FS_FSCK_OPT", "Options for fsck."),
    used("IP_SUBNET", "The subnet of the addresses that follow."),
    used(
        "IP_SUBNET_NODE",
        "A node that has this subnet; omit if all nodes have it.",
    ),
    used("IP_ADDRESS", "An address that moves with the package."),
    used(
        "SERVICE_CMD",
        "A command line for /bin/sh. It must stay in the foreground.",
    ),
    used(
        "SERVICE_HEALTH_CMD",
        "In place of SERVICE_CMD: a command line that exits with 0 while the application works.",
    ),
    used("SERVICE_HEALTH_TIMEOUT", "For how many seconds that command may fail."),
    used(
        "SERVICE_RESTART",
        "How many times the service is restarted before the package moves: none, a number or unlimited.",
    ),
    used(
        "SYSTEMD_UNIT",
        "A unit that runs as a service of the package. Nothing else can start it.",
    ),
    used(
        "VALIDATE_CMD",
        "A command line that exits with 0 if this node could run the package. It runs on all nodes, and must start nothing.",
    ),
    used(
        "GENERIC_RESOURCE_NAME",
        "A condition that a monitor reports with cmsetresource.",
    ),
    used(
        "GENERIC_RESOURCE_EVALUATION_TYPE",
        "before_package_start: it must be up for the package to start. during_package_start: it must not go down afterwards.",
    ),
    used(
        "GENERIC_RESOURCE_UP_CRITERIA",
        "For a numeric resource, the condition under which it is up.",
    ),
    inert(
        "MONITORED_SUBNET_ACCESS",
        "a monitored subnet must be on every node of the package",
    )
    .unless(&["full"]),
    inert("CLUSTER_INTERCONNECT_SUBNET", "use monitored_subnet"),
    inert("CONCURRENT_VGCHANGE_OPERATIONS", ONE_AT_A_TIME).unless(&["1"]),
    inert("CONCURRENT_FSCK_OPERATIONS", ONE_AT_A_TIME).unless(&["1"]),
    inert("CONCURRENT_MOUNT_AND_UMOUNT_OPERATIONS", ONE_AT_A_TIME).unless(&["1"]),
    inert("ENABLE_THREADED_VGCHANGE", ONE_AT_A_TIME).unless(&["0"]),
    inert(
        "KILL_PROCESSES_ACCESSING_RAW_DEVICES",
        "the halt fails if a process has a volume open",
    )
    .unless(&["no"]),
    inert("CVM_ACTIVATION_CMD", VERITAS).unless(&["*"]),
    inert("VXVOL_CMD", VERITAS).unless(&["*"]),
    inert("VXVM_DG_RETRY", VERITAS).unless(&["*"]),
    inert(
        "PV",
        "disks are protected by fencing; use fence_scsi for persistent reservations",
    ),
    inert("EMAIL_ID", "events go to syslog and SNMP"),
    // The package would start without its storage, so the reader refuses these.
    used("CVM_DG", VERITAS),
    used("VXVM_DG", VERITAS),
];

/// The directories of /etc/cmcluster.conf that package files refer to.
const DIRECTORIES: [(&str, &str); 5] = [
    ("SGCONF", "/etc/cmcluster"),
    ("SGRUN", "/var/adm/cmcluster"),
    ("SGSBIN", "/opt/dsau/sbin"),
    ("SGLBIN", "/opt/dsau/sbin"),
    ("SGLIB", "/opt/dsau/lib"),
];

/// Replaces `$SGCONF`, `${SGRUN}`, `$SG_PACKAGE` and their like.
pub fn expand(text: &str, package: &str) -> String {
    let mut pieces = text.split('$');
    let mut expanded = pieces.next().unwrap_or_default().to_string();
    for piece in pieces {
        let in_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        // Each piece has followed a `$`, so it begins with the name of a variable: `{NAME}rest` or `NAME/rest`. An unknown variable is
        // put back as it was written.
        let (name, rest) = match piece.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
            Some(braced) => braced,
            None => piece.split_at(piece.find(|c| !in_name(c)).unwrap_or(piece.len())),
        };
        match DIRECTORIES
            .into_iter()
            .chain([("SG_PACKAGE", package)])
            .find(|(known, _)| *known == name)
        {
            Some((_, value)) => expanded.extend([value, rest]),
            None => expanded.extend(["$", piece]),
        }
    }
    expanded
}
