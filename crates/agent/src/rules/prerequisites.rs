//! The files that a strict site puts in place before it installs packages and creates accounts.

use std::path::Path;

/// Repositories and their keys, name resolution, and the settings of package managers and of useradd(8).
const PATHS: [&str; 17] = [
    "/etc/apt",
    "/etc/default/useradd",
    "/etc/dnf",
    "/etc/dpkg",
    "/etc/hosts",
    "/etc/login.defs",
    "/etc/pki/rpm-gpg",
    "/etc/portage",
    "/etc/resolv.conf",
    "/etc/skel",
    "/etc/yum",
    "/etc/yum.conf",
    "/etc/yum.repos.d",
    "/etc/zypp",
    "/usr/local/share/ca-certificates",
    "/usr/sbin/policy-rc.d",
    "/usr/share/keyrings",
];

pub fn contains(path: &Path) -> bool {
    PATHS.iter().any(|top| path.starts_with(top))
}

/// Whether a path is a prerequisite, or a directory above one.
pub fn overlaps(path: &Path) -> bool {
    // This is asked for each file of a tree. For speed, the first component (`etc` in `/etc/apt`) is compared first, as bytes.
    let first = path.iter().nth(1).unwrap_or_default().as_encoded_bytes();
    PATHS
        .iter()
        .filter(|top| top.as_bytes()[1..].starts_with(first))
        .any(|top| path.starts_with(top) || Path::new(top).starts_with(path))
}
