//! What a node needs to activate and mount the storage of a package.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::probe::Probe;
use super::{Name, StorageNames};
use crate::package::tool;

/// The search path of control scripts.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// File systems that cannot be mounted without a helper of mount(8).
const WITH_HELPER: [&str; 3] = ["nfs", "nfs4", "glusterfs"];

fn is_installed(program: &str) -> bool {
    PATH.split(':').any(|dir| Path::new(dir).join(program).exists())
}

fn can_mount(kind: &str) -> bool {
    let built_in = fs::read_to_string("/proc/filesystems").unwrap_or_default();
    let in_kernel = || {
        built_in.lines().any(|line| line.rsplit('\t').next() == Some(kind))
            || tool::run(&["modprobe", "--dry-run", &format!("fs-{kind}")]).is_ok()
    };
    is_installed(&format!("mount.{kind}")) || (!WITH_HELPER.contains(&kind) && in_kernel())
}

/// A sentence for each thing that this node lacks.
pub(super) fn missing(probe: &Probe<'_>, storage: &StorageNames) -> Vec<String> {
    let is_replicated = |name: &Name| matches!(name, Name::Group(group) if group.starts_with("drbd:"));
    let mut missing = BTreeSet::new();
    for name in &storage.names {
        let Name::Group(group) = name else { continue };
        let program = if is_replicated(name) { "drbdadm" } else { "vgchange" };
        if !is_installed(program) {
            missing.insert(format!("{name} needs {program}, which is not installed"));
        // A volume group on a DRBD device is visible only on the node where that device is primary. So the existence of groups is checked
        // only if the package has no DRBD resource.
        } else if !storage.names.iter().any(is_replicated) && probe.lacks_group(group) {
            missing.insert(format!("{name} does not exist"));
        }
    }

    // A type may be a list (`ext4,xfs`) or have a subtype (`fuse.sshfs`). It is enough that one of the pieces can be mounted.
    let kinds = storage
        .types
        .iter()
        .filter(|kind| !["auto", "none", "bind"].contains(&kind.as_str()));
    for kind in kinds {
        if !kind.split([',', '.']).any(can_mount) {
            missing.insert(format!(
                "file systems of type {kind} cannot be mounted: the driver or mount.{kind} is not installed"
            ));
        }
    }
    missing.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_file_system_type_is_missing() {
        let storage = StorageNames {
            types: ["tmpfs", "auto", "nosuchfs"].map(String::from).into(),
            ..StorageNames::default()
        };
        let paths = dsau_base::sys::Paths::under(Path::new("/"));
        let missing = missing(&Probe::new(&paths), &storage);
        assert!(
            missing.len() == 1 && missing[0].contains("type nosuchfs"),
            "{missing:?}"
        );
    }
}
