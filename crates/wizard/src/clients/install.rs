//! `--install`: installs dsau on clients that lack it or have an older version. An installation is not rolled back if the run fails.

use std::collections::HashMap;
use std::fs;
use std::sync::Arc;

use dsau_base::hosts::{self, Host};
use dsau_base::sys::Paths;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;

use crate::context::{Environment, Options};
use crate::dialog::prompt::Prompt;
use crate::error::{ClientError, WizardError};
use crate::remote::fleet::{Fleet, Member};
use crate::remote::installation::{Installed, Package, System};
use crate::remote::{client, logins};
use crate::site::staging;
use crate::this_node::{ClusterHost, THIS_HOST, ThisNode};

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn is_older(version: &str, than: &str) -> bool {
    let numbers = |text: &str| -> Vec<u64> { text.split(['.', '-']).map_while(|part| part.parse().ok()).collect() };
    numbers(version) < numbers(than)
}

/// Checks that the clients can be configured, and records a fault for each that cannot. With `--install`, dsau is installed first.
pub(crate) fn probe_clients(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    options: &Options,
    fleet: &mut Fleet<'_>,
) -> Result<(), WizardError> {
    let names = fleet.succeeded_names();
    logins::follow_moves(env.paths, env.remote, &names);
    for name in &names {
        if let Some(address) = logins::moved_to(env.paths, name) {
            dialog.note(&format!(
                "The client {name} has moved to {address}. To give its name to another system, remove it first."
            ));
        }
    }

    if options.install {
        let systems = inspect(env.remote, fleet);
        let installed = if options.packages.is_empty() {
            install_programs(env.paths, env.host, fleet, &systems)?
        } else {
            install_packages(fleet, &systems, &options.packages)
        };
        let installed: Vec<Host> = installed.iter().filter_map(|name| Host::named(name).ok()).collect();
        if !installed.is_empty() {
            dialog.detail(&format!("Installed dsau on {}.", hosts::fold(&installed)))?;
        }
    }

    fleet.run(|member| client::probe(&member.host.name));
    if let Some(file) = staging::file_that_old_clients_open(env.paths)? {
        fleet.run(|member| client::supports_values(&member.host.name, &file));
    }
    Ok(())
}

/// Asks each host for its architecture and its version of dsau. On a terminal, csshsetup(1) is run for hosts that refuse the login.
fn inspect(remote: &dyn ScriptRunner, fleet: &mut Fleet<'_>) -> HashMap<String, System> {
    let mut systems = HashMap::new();
    let mut inspect = |fleet: &mut Fleet<'_>| {
        fleet.run_and_store(
            |member| Ok(client::inspect(&member.host.name)),
            |member, system| {
                systems.insert(member.host.name.clone(), system);
            },
        );
    };
    inspect(fleet);

    let without_login = fleet.without_login();
    if !without_login.is_empty() && remote.can_set_up_logins() {
        fleet.set_up_logins(&without_login);
        inspect(fleet);
    }
    systems
}

/// Copies the programs of this system to the hosts that have older ones or none. Returns the names of the hosts that were changed.
fn install_programs(
    paths: &Paths,
    host: &dyn ClusterHost,
    fleet: &mut Fleet<'_>,
    systems: &HashMap<String, System>,
) -> Result<Vec<String>, WizardError> {
    let outdated = |member: &Member| {
        systems
            .get(&member.host.name)
            .filter(|system| is_older(&system.version, VERSION))
    };
    if !fleet.succeeded().any(|member| outdated(member).is_some()) {
        return Ok(Vec::new());
    }

    let this_system = client::inspect(THIS_HOST)
        .run(&ThisNode::new(host, paths))
        .unwrap_or_default();
    let read = |name: &str| {
        let path = paths.opt().join(name);
        fs::read(&path).map_err(WizardError::io(format!("cannot read {}", path.display())))
    };
    // Both programs are sent as one stream, which the client splits at `dsau_size`.
    let mut programs = read("bin/dsau")?;
    let dsau_size = programs.len();
    programs.extend(read("sbin/cfservd")?);

    let programs: Arc<[u8]> = programs.into();
    let mut installed = Vec::new();
    fleet.run_optional(
        |member| match outdated(member) {
            None => Ok(None),
            Some(system) if system.machine != this_system.machine => Err(ClientError::NeedsPackage(format!(
                "its architecture is {}, and the programs of this system are for {}",
                system.machine, this_system.machine
            ))),
            Some(system) if system.is_packaged => Err(ClientError::NeedsPackage(
                "it has an older or incomplete dsau from a package".to_string(),
            )),
            Some(_) => Ok(Some(client::install_programs(&member.host.name, &programs, dsau_size))),
        },
        |member, ()| installed.push(member.host.name.clone()),
    );
    Ok(installed)
}

/// Each host gets the first package of its format and architecture. Returns the names of the hosts that were changed.
fn install_packages(fleet: &mut Fleet<'_>, systems: &HashMap<String, System>, packages: &[Package]) -> Vec<String> {
    let mut results: HashMap<String, Installed> = HashMap::new();
    for package in packages {
        let mut new = Vec::new();
        fleet.run_optional(
            |member| {
                let name = &member.host.name;
                // The host has not been offered a package yet, or only packages for other architectures.
                let needs_package = matches!(results.get(name), None | Some(Installed::OtherArchitecture(_)));
                match systems.get(name) {
                    Some(system) if needs_package && system.format == package.format => Ok(Some(
                        client::install_package(name, package.format, &package.bytes, &system.version),
                    )),
                    _ => Ok(None),
                }
            },
            |member, result| new.push((member.host.name.clone(), result)),
        );
        results.extend(new);
    }

    // Sort the hosts by their results. A host has failed if it is outdated and no package fits it.
    let mut installed = Vec::new();
    for member in fleet.members.iter_mut().filter(|member| member.fault.is_none()) {
        let system = systems.get(&member.host.name).cloned().unwrap_or_default();
        let why = match results.remove(&member.host.name) {
            Some(Installed::Done) => {
                installed.push(member.host.name.clone());
                continue;
            }
            Some(Installed::Current) => continue,
            // No package fits, but the host's version is recent enough.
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
