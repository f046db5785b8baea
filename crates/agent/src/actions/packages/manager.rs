//! The package managers, and which one a rule means.

use std::path::Path;

use super::error::PackageError;
use crate::{Job, Query};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Manager {
    Dpkg,
    Rpm,
    Portage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Install,
    Remove,
}

/// Databases of installed packages, by package manager. rpm(8) is on some Debian systems too, without packages.
static DATABASES: &[(&str, Manager)] = &[
    ("/var/lib/dpkg/status", Manager::Dpkg),
    ("/var/lib/rpm", Manager::Rpm),
    ("/usr/lib/sysimage/rpm", Manager::Rpm),
    ("/var/db/pkg", Manager::Portage),
];

impl Manager {
    /// That of `pkgmgr=`, of `DefaultPkgMgr`, or of this system.
    pub fn of(query: &Query<'_>, job: &Job) -> Result<Manager, PackageError> {
        let name = query.value(job, "pkgmgr").or_else(|| query.get("DefaultPkgMgr"));
        let Some(name) = name.filter(|name| !name.is_empty()) else {
            return Manager::of_system(Path::new("/")).ok_or(PackageError::NoManager);
        };

        match name.to_ascii_lowercase().as_slice() {
            b"dpkg" => Ok(Manager::Dpkg),
            b"rpm" => Ok(Manager::Rpm),
            b"portage" => Ok(Manager::Portage),
            b"sun" | b"aix" | b"freebsd" => Err(PackageError::ForeignManager(name)),
            _ => Err(PackageError::Attribute {
                attribute: "pkgmgr",
                value: name,
            }),
        }
    }

    pub fn of_system(root: &Path) -> Option<Manager> {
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
            .map(|(_, manager)| *manager)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_is_known_by_its_packages() {
        let top = tempfile::tempdir().unwrap();
        let manager = || Manager::of_system(top.path());
        assert_eq!(manager(), None);
        std::fs::create_dir_all(top.path().join("var/lib/rpm")).unwrap();
        assert_eq!(manager(), None, "rpm without packages, as on Debian");
        std::fs::write(top.path().join("var/lib/rpm/rpmdb.sqlite"), "x").unwrap();
        assert_eq!(manager(), Some(Manager::Rpm));
        std::fs::create_dir_all(top.path().join("var/lib/dpkg")).unwrap();
        std::fs::write(top.path().join("var/lib/dpkg/status"), "Package: a\n").unwrap();
        assert_eq!(manager(), Some(Manager::Dpkg));
    }
}
