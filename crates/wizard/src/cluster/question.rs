//! The questions about the package, with the manual's prompts. See share/doc/deviations.md for the defaults.

use crate::question::Question;

pub const HA: Question = Question {
    prompt: "Will this master server be Highly Available (HA) [Y]:",
    default: "Y",
    help: "Answer y to have the master run as the package csync, on whichever member is up. Answer n for a \
           master that is down whenever this system is.",
};

pub const VOLUME_GROUP: Question = Question {
    prompt: "Enter the Volume group [/dev/vgcsync]:",
    default: "/dev/vgcsync",
    help: "Answer with the LVM volume group that holds the package's file system, with none for a disk without LVM that all \
           members can open, or with drbd:NAME for a DRBD resource of that name.",
};

pub const LOGICAL_VOLUME: Question = Question {
    prompt: "Enter the Logical Volume [/dev/vgcsync/lvol1]:",
    default: "/dev/vgcsync/lvol1",
    help: "Answer with the full path of the logical volume, or of the disk: /dev/disk/by-id/... It must have a file system.",
};

pub const FILE_SYSTEM: Question = Question {
    prompt: "Enter the Filesystem (Mount Point) [/csync]:",
    default: "/csync",
    help: "Answer with the directory where the file system is mounted on the member that runs the package. It is made on all \
           members.",
};

pub const MOUNT_OPTIONS: Question = Question {
    prompt: "Enter the Mount Options [-o rw, largefiles]:",
    default: "-o rw, largefiles",
    help: "Answer with options of mount(8). On Linux files may always be large, and largefiles has no effect.",
};

pub const FS_TYPE: Question = Question {
    prompt: "Enter the Filesystem Type [ext4]:",
    default: "ext4",
    help: "Answer with the type of the file system that is on the volume: ext4, xfs ...",
};

pub const IP_ADDRESS: Question = Question {
    prompt: "Enter the IP address []:",
    default: "",
    help: "Answer with a free address in a subnet of the cluster, or with the name that it has in DNS. It moves with the package, \
           and clients know the master by it.",
};

pub const SUBNET: Question = Question {
    prompt: "Enter the Subnet []:",
    default: "",
    help: "Answer with the subnet of that address, such as 192.10.25.0. An empty answer selects the cluster's subnet \
           that has it.",
};

/// If the file system of a deleted package cannot be read.
pub const USE_COPY: Question = Question {
    prompt: "Continue with the copy of the policy on this system? [N]:",
    default: "N",
    help: "Answer y when the package's file system is gone for good. This system has a copy of the policy files, and the list of \
           clients is one of them. It has no copy of the golden files.",
};
