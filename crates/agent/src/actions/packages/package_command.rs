//! Chooses what installs or removes packages: a command that the policy names, or else the front end of this system.

use bstr::{BString, ByteSlice};

use super::error::PackageError;
use super::frontend::Frontend;
use super::system::{Operation, PackageSystem};
use crate::Query;
use dsau_base::sys::process;

pub(super) enum PackageCommand {
    /// A command of `control:`. It is run as it is written.
    Policy(BString),
    BuiltIn(Frontend),
}

impl PackageCommand {
    /// The command of `control:`, or that of this system.
    pub fn of(system: PackageSystem, query: &Query<'_>, operation: Operation) -> Result<PackageCommand, PackageError> {
        let variable = match (system, operation) {
            (PackageSystem::Dpkg, Operation::Install) => "DPKGInstallCommand",
            (PackageSystem::Dpkg, Operation::Remove) => "DPKGRemoveCommand",
            (PackageSystem::Rpm, Operation::Install) => "RPMInstallCommand",
            (PackageSystem::Rpm, Operation::Remove) => "RPMRemoveCommand",
            (PackageSystem::Portage, Operation::Install) => "PortageInstallCommand",
            (PackageSystem::Portage, Operation::Remove) => "PortageRemoveCommand",
        };
        let Some(text) = query.get(variable).filter(|text| !text.is_empty()) else {
            let operation = match operation {
                Operation::Install => "Installation",
                Operation::Remove => "Removal",
            };
            return Frontend::find(system)
                .map(PackageCommand::BuiltIn)
                .ok_or(PackageError::NoCommand { variable, operation });
        };

        let text = query.expand(text.as_bstr());
        if !text.contains_str("%s") && process::split(&text).iter().any(|word| word == "-c") {
            return Err(PackageError::NoPlaceholder(variable));
        }
        Ok(PackageCommand::Policy(text))
    }

    /// Whether the command is a site's own program, which may install software without the package database.
    pub fn is_site_script(&self) -> bool {
        const MANAGERS: [&str; 7] = ["apt", "dpkg", "dnf", "yum", "zypper", "rpm", "emerge"];
        let PackageCommand::Policy(command) = self else {
            return false;
        };
        !command
            .split(|byte| b"/ \t'\";&|".contains(byte))
            .any(|name| MANAGERS.iter().any(|manager| name.starts_with_str(manager)))
    }

    /// The front end whose package lists and interrupted work are repaired for this command.
    pub fn frontend(&self, system: PackageSystem) -> Option<Frontend> {
        match self {
            PackageCommand::BuiltIn(frontend) => Some(*frontend),
            PackageCommand::Policy(command) => {
                let uses_apt = system == PackageSystem::Dpkg && command.contains_str("/apt-get");
                uses_apt.then_some(Frontend::Apt)
            }
        }
    }
}

/// Splits a command into words, and replaces `%s` by the names. A `%s` that is a word of its own becomes one word for each name.
/// Without `%s`, the names come last.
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
