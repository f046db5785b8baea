//! The package systems, and which one a rule means. A package system is a format of packages, with its database of the installed ones.

use std::path::Path;

use super::error::PackageError;
use crate::{Job, Query};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PackageSystem {
    Dpkg,
    Rpm,
    Portage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Install,
    Remove,
}

/// The database of each package system. The database decides, and not the program, because some Debian systems have rpm(8) without any rpm
/// packages.
static DATABASES: &[(&str, PackageSystem)] = &[
    ("/var/lib/dpkg/status", PackageSystem::Dpkg),
    ("/var/lib/rpm", PackageSystem::Rpm),
    ("/usr/lib/sysimage/rpm", PackageSystem::Rpm),
    ("/var/db/pkg", PackageSystem::Portage),
];

impl PackageSystem {
    /// The package system that `pkgmgr=` or `DefaultPkgMgr` names, or else that of this host.
    pub fn of(query: &Query<'_>, job: &Job) -> Result<PackageSystem, PackageError> {
        let name = query.value(job, "pkgmgr").or_else(|| query.get("DefaultPkgMgr"));
        let Some(name) = name.filter(|name| !name.is_empty()) else {
            return PackageSystem::of_host(Path::new("/")).ok_or(PackageError::NoManager);
        };

        match name.to_ascii_lowercase().as_slice() {
            b"dpkg" => Ok(PackageSystem::Dpkg),
            b"rpm" => Ok(PackageSystem::Rpm),
            b"portage" => Ok(PackageSystem::Portage),
            b"sun" | b"aix" | b"freebsd" => Err(PackageError::ForeignManager(name)),
            _ => Err(PackageError::Attribute {
                attribute: "pkgmgr",
                value: name,
            }),
        }
    }

    /// The first package system whose database below `root` is not empty.
    pub fn of_host(root: &Path) -> Option<PackageSystem> {
        let is_used = |path: &str| {
            let path = root.join(path.trim_start_matches('/'));
            match std::fs::read_dir(&path) {
                Ok(mut entries) => entries.next().is_some(),
                Err(_) => path.metadata().is_ok_and(|meta| meta.len() > 0),
            }
        };
        DATABASES
            .iter()
            .find(|(path, _)| is_used(path))
            .map(|(_, system)| *system)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_is_known_by_its_packages() {
        let top = tempfile::tempdir().unwrap();
        let system = || PackageSystem::of_host(top.path());
        assert_eq!(system(), None);
        std::fs::create_dir_all(top.path().join("var/lib/rpm")).unwrap();
        assert_eq!(system(), None, "rpm without packages, as on Debian");
        std::fs::write(top.path().join("var/lib/rpm/rpmdb.sqlite"), "x").unwrap();
        assert_eq!(system(), Some(PackageSystem::Rpm));
        std::fs::create_dir_all(top.path().join("var/lib/dpkg")).unwrap();
        std::fs::write(top.path().join("var/lib/dpkg/status"), "Package: a\n").unwrap();
        assert_eq!(system(), Some(PackageSystem::Dpkg));
    }
}
