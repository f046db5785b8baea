//! `--install`: installs dsau on clients that lack it or have an older version. It is not rolled back.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::client::{self, ClientError};
use super::cluster::ThisNode;
use super::context::Wizard;
use super::error::WizardError;
use super::fleet::{Fleet, Member};
use super::logins;
use dsau_base::hosts::{self, Host};
use dsau_base::log::clean;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A package file.
#[derive(Clone, Debug)]
pub struct Package {
    /// Absolute.
    pub(super) path: PathBuf,
    /// `deb` or `rpm`.
    format: &'static str,
    bytes: Arc<[u8]>,
}

/// Why a file cannot be installed.
#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    #[error("cannot read {}: {}", .0.display(), dsau_base::text::error_text(.1))]
    Read(PathBuf, std::io::Error),
    #[error("{} is neither a deb nor an rpm package", .0.display())]
    Format(PathBuf),
}

impl Package {
    /// Name, version and architecture are checked on each host, by its own package manager.
    pub fn read(path: &Path) -> Result<Package, PackageError> {
        let bytes = fs::read(path).map_err(|error| PackageError::Read(path.into(), error))?;
        let format = match bytes.as_slice() {
            [0xed, 0xab, 0xee, 0xdb, ..] => "rpm",
            bytes if bytes.starts_with(b"!<arch>\ndebian-binary") => "deb",
            _ => return Err(PackageError::Format(path.into())),
        };
        let bytes = bytes.into();
        let path = std::path::absolute(path).map_err(|error| PackageError::Read(path.into(), error))?;
        Ok(Package { path, format, bytes })
    }
}

/// The output of `inspect.sh`.
#[derive(Clone, Debug, Default)]
pub(super) struct System {
    machine: String,
    /// Empty if dsau is not installed completely.
    version: String,
    /// The format of the system's packages.
    format: String,
    /// dsau belongs to a package.
    is_packaged: bool,
}

impl System {
    pub fn parse(output: &str) -> System {
        let value = |key: &str| {
            clean(
                output
                    .lines()
                    .rev()
                    .find_map(|line| line.strip_prefix(key))
                    .unwrap_or_default(),
            )
        };
        System {
            machine: value("machine "),
            version: value("version "),
            format: value("format "),
            is_packaged: !value("packaged ").is_empty(),
        }
    }
}

fn is_older(version: &str, than: &str) -> bool {
    let numbers = |text: &str| -> Vec<u64> { text.split(['.', '-']).map_while(|part| part.parse().ok()).collect() };
    numbers(version) < numbers(than)
}

/// The result of `install_package.sh`.
pub(super) enum Installed {
    Done,
    Current,
    /// With the reason.
    OtherArchitecture(String),
}

impl Wizard<'_> {
    /// Checks that clients can be configured; with `--install`, makes them so.
    pub(super) fn probe_clients(&mut self, fleet: &mut Fleet<'_>) -> Result<(), WizardError> {
        let names = fleet.succeeded_names();
        self.follow_moves(&names);
        for (name, address) in names
            .iter()
            .filter_map(|name| Some((name, logins::moved_to(self.paths, name)?)))
        {
            self.note(&format!(
                "The client {name} has moved to {address}. To give its name to another system, remove it first."
            ));
        }
        if self.options.install {
            let systems = self.inspect(fleet);
            let installed = if self.options.packages.is_empty() {
                self.install_programs(fleet, &systems)?
            } else {
                install_packages(fleet, &systems, &self.options.packages)
            };
            let installed: Vec<Host> = installed.iter().filter_map(|name| Host::named(name).ok()).collect();
            if !installed.is_empty() {
                self.dialog
                    .line(&format!("Installed dsau on {}.", hosts::fold(&installed)))?;
            }
        }
        fleet.all(|member| client::probe(&member.host.name));
        if let Some(file) = super::staging::file_that_old_clients_open(self.paths)? {
            fleet.all(|member| client::supports_values(&member.host.name, &file));
        }
        Ok(())
    }

    /// On a terminal, csshsetup(1) gets the hosts that refuse the login.
    fn inspect(&self, fleet: &mut Fleet<'_>) -> HashMap<String, System> {
        let mut systems = HashMap::new();
        let mut inspect = |fleet: &mut Fleet<'_>| {
            fleet.each(
                |member| Ok(client::inspect(&member.host.name)),
                |member, system| drop(systems.insert(member.host.name.clone(), system)),
            );
        };
        inspect(fleet);
        let locked = fleet.without_login();
        if !locked.is_empty() && self.remote.can_set_up_logins() {
            fleet.set_up_logins(&locked);
            inspect(fleet);
        }
        systems
    }

    /// Returns the names of the hosts that were changed.
    fn install_programs(
        &self,
        fleet: &mut Fleet<'_>,
        systems: &HashMap<String, System>,
    ) -> Result<Vec<String>, WizardError> {
        let outdated = |member: &Member| {
            systems
                .get(&member.host.name)
                .filter(|its| is_older(&its.version, VERSION))
        };
        if !fleet.succeeded().any(|member| outdated(member).is_some()) {
            return Ok(Vec::new());
        }
        let (host, paths) = (self.host, self.paths);
        let own = client::inspect("").run(&ThisNode { host, paths }).unwrap_or_default();
        let read = |name: &str| {
            let path = paths.opt().join(name);
            fs::read(&path).map_err(WizardError::io(format!("cannot read {}", path.display())))
        };
        let mut programs = read("bin/dsau")?;
        let first = programs.len();
        programs.extend(read("sbin/cfservd")?);
        let (programs, mut installed): (Arc<[u8]>, _) = (programs.into(), Vec::new());
        fleet.some(
            |member| match outdated(member) {
                None => Ok(None),
                Some(its) if its.machine != own.machine => Err(ClientError::NeedsPackage(format!(
                    "its architecture is {}, and the programs of this system are for {}",
                    its.machine, own.machine
                ))),
                Some(its) if its.is_packaged => Err(ClientError::NeedsPackage(
                    "it has an older or incomplete dsau from a package".to_string(),
                )),
                Some(_) => Ok(Some(client::install_programs(&member.host.name, &programs, first))),
            },
            |member, ()| installed.push(member.host.name.clone()),
        );
        Ok(installed)
    }
}

/// Each host gets the first package of its format and architecture. Returns the names of the hosts that were changed.
fn install_packages(fleet: &mut Fleet<'_>, systems: &HashMap<String, System>, packages: &[Package]) -> Vec<String> {
    let mut results: HashMap<String, Installed> = HashMap::new();
    for package in packages {
        let mut new = Vec::new();
        fleet.some(
            |member| {
                let name = &member.host.name;
                let is_open = matches!(results.get(name), None | Some(Installed::OtherArchitecture(_)));
                let system = systems.get(name).filter(|its| is_open && its.format == package.format);
                Ok(system.map(|its| client::install_package(name, package.format, &package.bytes, &its.version)))
            },
            |member, result| new.push((member.host.name.clone(), result)),
        );
        results.extend(new);
    }
    let mut installed = Vec::new();
    for member in fleet.members.iter_mut().filter(|member| member.fault.is_none()) {
        let system = systems.get(&member.host.name).cloned().unwrap_or_default();
        let why = match results.remove(&member.host.name) {
            Some(Installed::Done) => {
                installed.push(member.host.name.clone());
                continue;
            }
            Some(Installed::Current) => continue,
            _ if !is_older(&system.version, VERSION) => continue,
            Some(Installed::OtherArchitecture(why)) => why,
            None if system.format.is_empty() => "it has neither dpkg nor rpm".to_string(),
            None => format!("it needs a package in {} format", system.format),
        };
        member.fault = Some(ClientError::NeedsPackage(why));
    }
    installed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_compare_by_number() {
        assert!(is_older("", "0.4.0") && is_older("0.3.0", "0.4.0") && is_older("0.9.0", "0.10.0"));
        assert!(!is_older("0.4.0", "0.4.0") && !is_older("1.0.0", "0.4.0"));
    }
}
