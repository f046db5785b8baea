//! `--install`: installs dsau on clients that lack it or have an older version. It is not rolled back.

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
use crate::this_node::{ClusterHost, ThisNode};

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn is_older(version: &str, than: &str) -> bool {
    let numbers = |text: &str| -> Vec<u64> { text.split(['.', '-']).map_while(|part| part.parse().ok()).collect() };
    numbers(version) < numbers(than)
}

/// Checks that clients can be configured; with `--install`, makes them so.
pub(crate) fn probe_clients(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    options: &Options,
    fleet: &mut Fleet<'_>,
) -> Result<(), WizardError> {
    let names = fleet.succeeded_names();
    logins::follow_moves(env.paths, env.remote, &names);
    for (name, address) in names
        .iter()
        .filter_map(|name| Some((name, logins::moved_to(env.paths, name)?)))
    {
        dialog.note(&format!(
            "The client {name} has moved to {address}. To give its name to another system, remove it first."
        ));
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

    fleet.all(|member| client::probe(&member.host.name));
    if let Some(file) = staging::file_that_old_clients_open(env.paths)? {
        fleet.all(|member| client::supports_values(&member.host.name, &file));
    }
    Ok(())
}

/// On a terminal, csshsetup(1) gets the hosts that refuse the login.
fn inspect(remote: &dyn ScriptRunner, fleet: &mut Fleet<'_>) -> HashMap<String, System> {
    let mut systems = HashMap::new();
    let mut inspect = |fleet: &mut Fleet<'_>| {
        fleet.each(
            |member| Ok(client::inspect(&member.host.name)),
            |member, system| drop(systems.insert(member.host.name.clone(), system)),
        );
    };
    inspect(fleet);

    let locked = fleet.without_login();
    if !locked.is_empty() && remote.can_set_up_logins() {
        fleet.set_up_logins(&locked);
        inspect(fleet);
    }
    systems
}

/// Returns the names of the hosts that were changed.
fn install_programs(
    paths: &Paths,
    host: &dyn ClusterHost,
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

    let own = client::inspect("").run(&ThisNode::new(host, paths)).unwrap_or_default();
    let read = |name: &str| {
        let path = paths.opt().join(name);
        fs::read(&path).map_err(WizardError::io(format!("cannot read {}", path.display())))
    };
    let mut programs = read("bin/dsau")?;
    let first = programs.len();
    programs.extend(read("sbin/cfservd")?);

    let programs: Arc<[u8]> = programs.into();
    let mut installed = Vec::new();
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

/// Each host gets the first package of its format and architecture. Returns the names of the hosts that were changed.
fn install_packages(fleet: &mut Fleet<'_>, systems: &HashMap<String, System>, packages: &[Package]) -> Vec<String> {
    let mut results: HashMap<String, Installed> = HashMap::new();
    for package in packages {
        let mut new = Vec::new();
        fleet.some(
            |member| {
                let name = &member.host.name;
                let is_open = matches!(results.get(name), None | Some(Installed::OtherArchitecture(_)));
                Ok(systems
                    .get(name)
                    .filter(|its| is_open && its.format == package.format)
                    .map(|its| client::install_package(name, package.format, &package.bytes, &its.version)))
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
