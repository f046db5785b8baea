//! The questions about the package, with the manual's prompts. See share/doc/deviations.md for the defaults.

use dsau_setup::dialog::Question;

pub const HA: Question = Question {
    prompt: "Will this master server be Highly Available (HA) [Y]:",
    default: "Y",
    help: "Answer y to have the master run as the package csync, on whichever member is up. Answer n for a master without failover.",
};

pub const VOLUME_GROUP: Question = Question {
    prompt: "Enter the Volume group [/dev/vgcsync]:",
    default: "/dev/vgcsync",
    help: "Enter the LVM volume group that holds the package's file system, 'none' for a shared disk without LVM, or drbd:NAME for a DRBD resource of that name.",
};

pub const LOGICAL_VOLUME: Question = Question {
    prompt: "Enter the Logical Volume [/dev/vgcsync/lvol1]:",
    default: "/dev/vgcsync/lvol1",
    help: "Enter the full path of the logical volume or disk: /dev/disk/by-id/... It must have a file system.",
};

pub const FILE_SYSTEM: Question = Question {
    prompt: "Enter the Filesystem (Mount Point) [/csync]:",
    default: "/csync",
    help: "Enter the mount point of the file system. It is created on all members.",
};

pub const MOUNT_OPTIONS: Question = Question {
    prompt: "Enter the Mount Options [-o rw, largefiles]:",
    default: "-o rw, largefiles",
    help: "Enter mount(8) options. The option largefiles has no effect on Linux.",
};

pub const FS_TYPE: Question = Question {
    prompt: "Enter the Filesystem Type [ext4]:",
    default: "ext4",
    help: "Enter the file system type of the volume: ext4, xfs ...",
};

pub const IP_ADDRESS: Question = Question {
    prompt: "Enter the IP address []:",
    default: "",
    help: "Enter an unused address in a cluster subnet, or its DNS name. It moves with the package, and clients use it to reach the master.",
};

pub const SUBNET: Question = Question {
    prompt: "Enter the Subnet []:",
    default: "",
    help: "Enter the subnet of that address, such as 192.10.25.0. An empty answer selects the cluster subnet that contains it.",
};

/// If the file system of a deleted package cannot be read.
pub const USE_COPY: Question = Question {
    prompt: "Continue with the copy of the policy on this system? [N]:",
    default: "N",
    help: "Answer y if the package's file system is permanently lost. This system has a copy of the policy files, including the client list. It has no copy of the golden files.",
};
