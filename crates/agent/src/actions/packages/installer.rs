//! The command that installs or removes packages.

use bstr::{BString, ByteSlice};

use super::error::PackageError;
use super::manager::{Manager, Operation};
use super::tool::Tool;
use crate::Query;
use dsau_base::sys::process;

pub(super) enum Installer {
    /// A command of `control:`. It is run as it is written.
    Policy(BString),
    BuiltIn(Tool),
}

impl Installer {
    /// The command of `control:`, or that of this system.
    pub fn of(manager: Manager, query: &Query<'_>, operation: Operation) -> Result<Installer, PackageError> {
        let variable = match (manager, operation) {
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
            return Tool::find(manager)
                .map(Installer::BuiltIn)
                .ok_or(PackageError::NoCommand { variable, operation });
        };

        let text = query.expand(text.as_bstr());
        if !text.contains_str("%s") && process::split(&text).iter().any(|word| word == "-c") {
            return Err(PackageError::NoPlaceholder(variable));
        }
        Ok(Installer::Policy(text))
    }

    /// Whether it is a site's own program, which may install software without the package database.
    pub fn is_site_script(&self) -> bool {
        const MANAGERS: [&str; 7] = ["apt", "dpkg", "dnf", "yum", "zypper", "rpm", "emerge"];
        let Installer::Policy(command) = self else { return false };
        !command
            .split(|byte| b"/ \t'\";&|".contains(byte))
            .any(|name| MANAGERS.iter().any(|manager| name.starts_with_str(manager)))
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
        return process::split(command)
            .into_iter()
            .chain(names.iter().cloned())
            .collect();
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
}
