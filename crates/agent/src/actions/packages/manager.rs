//! The package managers: which one a rule means, and the command that installs or removes its packages.

use std::path::Path;

use bstr::{BString, ByteSlice};

use super::error::PackageError;
use super::tool::Tool;
use crate::{Job, Query};
use dsau_base::sys::process;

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

pub(super) enum Installer {
    /// A command of `control:`. It is run as it is written.
    Policy(BString),
    BuiltIn(Tool),
}

impl Installer {
    /// Whether it is a site's own program, which may install software without the package database.
    pub fn is_site_script(&self) -> bool {
        const MANAGERS: [&str; 7] = ["apt", "dpkg", "dnf", "yum", "zypper", "rpm", "emerge"];
        let Installer::Policy(command) = self else { return false };
        let mut names = command.split(|byte| b"/ \t'\";&|".contains(byte));
        !names.any(|name| MANAGERS.iter().any(|manager| name.starts_with_str(manager)))
    }

    /// The program whose package lists and interrupted work are repaired for this command.
    pub fn tool(&self, manager: Manager) -> Option<Tool> {
        match self {
            Installer::BuiltIn(tool) => Some(*tool),
            Installer::Policy(command) => {
                let uses_apt = manager == Manager::Dpkg && command.contains_str("/apt-get");
                uses_apt.then_some(Tool::Apt)
            }
        }
    }
}

/// Replaces `%s`. As a word of its own it becomes one word for each name. Without it the names come last.
pub(super) fn fill(command: &[u8], names: &[BString]) -> Vec<BString> {
    if !command.contains_str("%s") {
        let words = process::split(command).into_iter();
        return words.chain(names.iter().cloned()).collect();
    }
    let mut words = Vec::new();
    for word in process::split(command) {
        if word == "%s" {
            words.extend(names.iter().cloned());
        } else {
            words.push(word.replace("%s", bstr::join(" ", names)).into());
        }
    }
    words
}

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

    /// The command of `control:`, or that of this system.
    pub fn installer(self, query: &Query<'_>, operation: Operation) -> Result<Installer, PackageError> {
        let variable = match (self, operation) {
            (Manager::Dpkg, Operation::Install) => "DPKGInstallCommand",
            (Manager::Dpkg, Operation::Remove) => "DPKGRemoveCommand",
            (Manager::Rpm, Operation::Install) => "RPMInstallCommand",
            (Manager::Rpm, Operation::Remove) => "RPMRemoveCommand",
            (Manager::Portage, Operation::Install) => "PortageInstallCommand",
            (Manager::Portage, Operation::Remove) => "PortageRemoveCommand",
        };
        let Some(text) = query.get(variable).filter(|text| !text.is_empty()) else {
            let operation = match operation {
                Operation::Install => "Installation",
                Operation::Remove => "Removal",
            };
            return Tool::find(self)
                .map(Installer::BuiltIn)
                .ok_or(PackageError::NoCommand { variable, operation });
        };
        let text = query.expand(text.as_bstr());
        if !text.contains_str("%s") && process::split(&text).iter().any(|word| word == "-c") {
            return Err(PackageError::NoPlaceholder(variable));
        }
        Ok(Installer::Policy(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_replace_percent_s() {
        let names = ["a".into(), "b+".into()];
        assert_eq!(
            fill(b"/usr/bin/apt-get -y install %s", &names),
            ["/usr/bin/apt-get", "-y", "install", "a", "b+"]
        );
        assert_eq!(
            fill(b"/bin/sh -c 'apt-get install %s </dev/null'", &names)[2],
            "apt-get install a b+ </dev/null"
        );
        assert_eq!(fill(b"/usr/bin/apt-get install", &names)[2..], names);
    }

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
