//! The systemd units of packages on this node. A unit runs only while its package permits it: from the time that its storage is
//! there until its halt.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

use super::running::Running;
use super::state::{PERMITS, StateDir};
use crate::configuration::Configuration;
use crate::model::{PackageConfig, Part, ServiceCommand};
use crate::unit::guard::{self, Owner};
use crate::unit::{self, SystemctlError, Unit, systemctl};
use dsau_base::sys::{Paths, replace};

/// Lists the guarded units once the guards are in force, so that a lost drop-in is noticed without asking systemd.
const STAMP: &str = "/run/dsau/guarded-units";

/// Why a unit was not started, stopped or guarded.
#[derive(Debug, thiserror::Error)]
pub enum UnitError {
    /// systemd refuses.
    #[error(transparent)]
    Systemctl(#[from] SystemctlError),
    /// A permit or a drop-in cannot be written.
    #[error("{}", dsau_base::diag::plain(&.0.to_string()))]
    Io(#[from] io::Error),
    /// It is down right after its start: the unit, and why.
    #[error("unit {0} {1}")]
    Down(String, String),
}

/// The units among the parts of a package.
pub(super) fn names(parts: &[Part]) -> Vec<&str> {
    let units = parts.iter().filter_map(|part| match part {
        Part::Service {
            name,
            command: ServiceCommand::Unit,
            ..
        } => Some(name.as_str()),
        _ => None,
    });
    units.collect()
}

fn permit_of(state: &StateDir, name: &str) -> PathBuf {
    state.file(PERMITS).join(name)
}

/// Whether the package lets the unit run on this node.
pub(super) fn is_permitted(state: &StateDir, name: &str) -> bool {
    permit_of(state, name).exists()
}

/// The packages of this node, each with its units.
fn of_node<'a>(configuration: &'a Configuration, node: &str) -> Vec<(&'a PackageConfig, Vec<String>)> {
    let packages = configuration.packages.iter();
    let packages = packages.filter(|package| package.nodes_in(&configuration.cluster).contains(&node));
    let units = |package: &PackageConfig| names(&package.parts(None)).into_iter().map(String::from).collect();
    let mut found: Vec<(_, Vec<String>)> = packages.map(|package| (package, units(package))).collect();
    found.retain(|(_, units)| !units.is_empty());
    found
}

fn stamp(paths: &Paths, packages: &[(&PackageConfig, Vec<String>)]) -> String {
    let line = |(package, units): &(&PackageConfig, Vec<String>)| format!("{}: {}\n", package.name, units.join(" "));
    packages.iter().map(line).collect::<String>() + &Owner::Package.guarded(paths).join("\n")
}

/// Makes the guards on this node match a configuration, and stops units that run outside of their package. Without `force`, this
/// is skipped if neither the units of the configuration nor the set of drop-ins has changed.
pub fn guard_units(
    paths: &Paths,
    configuration: Option<&Configuration>,
    node: &str,
    force: bool,
) -> Result<(), UnitError> {
    let packages = configuration.map_or_else(Vec::new, |configuration| of_node(configuration, node));
    let current = stamp(paths, &packages);
    let is_in_force = !force && fs::read_to_string(paths.at(STAMP)).is_ok_and(|text| text == current);
    if current.is_empty() || is_in_force || !(unit::has_systemd() || packages.is_empty()) {
        return Ok(());
    }
    guard::permit(&paths.at(STAMP).with_extension("lock"))?;
    let lock = fs::File::open(paths.at(STAMP).with_extension("lock"))?;
    lock.lock()?;
    guard::revoke(&paths.at(STAMP))?;
    let (mut drop_ins, mut strays, mut is_complete) = (BTreeMap::new(), Vec::new(), true);
    for (package, units) in &packages {
        let state = StateDir::new(paths, &package.name);
        // A package that is starting or halting sees to its units itself.
        let package_lock = state.try_lock()?;
        is_complete &= package_lock.is_some();
        let is_up = state.read()?.is_some();
        let started = Running::load(&state).filter(|_| is_up).map(|running| running.parts);
        let mut running = Vec::new();
        for name in units {
            let (unit, permit) = (Unit::show(name)?, permit_of(&state, name));
            let condition = guard::condition(&format!("the cluster package {}", package.name), &permit);
            for member in unit.family()? {
                let is_watched = member.id() == unit.id() || unit.is_wrapper();
                // A unit that the file names keeps its own permit, even if it belongs to another one, too.
                let text = condition.clone() + &guard::supervision(&member, is_watched);
                if member.id() == unit.id() || !drop_ins.contains_key(member.id()) {
                    drop_ins.insert(member.id().to_string(), text);
                }
                running.extend((!is_up && !member.is_stopped()).then(|| member.id().to_string()));
            }
            // An earlier version has started it.
            if package_lock.is_some() && started.as_ref().is_some_and(|parts| names(parts).contains(&&**name)) {
                guard::permit(&permit)?;
            }
        }
        strays.extend(package_lock.map(|lock| (lock, &package.name, running)));
    }
    let installed = Owner::Package.install(paths, &drop_ins);
    for (_lock, package, units) in strays {
        for name in units {
            dsau_base::log::notice(
                c"cmcld",
                &format!("stopping {name}: it belongs to the package {package}"),
            );
            systemctl(&["stop", "--no-block", "--", &name])?;
        }
    }
    installed?;
    if is_complete {
        replace(&paths.at(STAMP), stamp(paths, &packages).as_bytes(), 0o644)?;
    }
    Ok(())
}

/// Stops a unit and all that belongs to it. Returns those that were running.
pub(super) fn stop(state: &StateDir, name: &str) -> Result<Vec<String>, UnitError> {
    guard::revoke(&permit_of(state, name))?;
    let mut stopped = Vec::new();
    for member in Unit::show(name)?.family()? {
        if !member.is_stopped() {
            unit::stop(member.id())?;
            stopped.push(member.id().to_string());
        }
        // This fails for a unit that is not loaded, which has not failed.
        let _ = systemctl(&["reset-failed", "--", member.id()]);
    }
    Ok(stopped)
}

/// Starts a unit, after the sockets and timers that would be active on a single machine. `started`: the units of the package that
/// are up already; a process of any other unit was not started by the package, and is never taken over.
pub(super) fn start(state: &StateDir, name: &str, started: &[&str]) -> Result<(), UnitError> {
    let unit = Unit::show(name)?;
    let own = started.iter().map(|other| Unit::show(other));
    let own = own.collect::<Result<Vec<Unit>, _>>()?;
    for member in unit.family()? {
        if !member.is_stopped() && own.iter().all(|other| other.id() != member.id()) {
            unit::stop(member.id())?;
        }
    }
    guard::permit(&permit_of(state, name))?;
    for trigger in unit.triggers()?.iter().filter(|trigger| trigger.is_enabled()) {
        systemctl(&["start", "--", trigger.id()])?;
    }
    systemctl(&["start", "--", name])?;
    // A start also succeeds if a condition of the unit is not met.
    match Unit::show(name)?.failure(false) {
        Some(why) => Err(UnitError::Down(name.to_string(), why)),
        None => Ok(()),
    }
}

/// Lets the administrator start the units that a partial start has left out, if the storage of the package is there.
pub(super) fn permit_omitted(state: &StateDir, running: &[Part], all: &[Part]) -> io::Result<()> {
    let is_storage = |part: &&Part| matches!(part, Part::VolumeGroup(_) | Part::FileSystem(_));
    if all.iter().filter(is_storage).all(|part| running.contains(part)) {
        for name in names(all) {
            guard::permit(&permit_of(state, name))?;
        }
    }
    Ok(())
}

/// Stops the units that are permitted although the package has not started them.
pub(super) fn stop_omitted(state: &StateDir, running: &[Part]) -> Result<(), UnitError> {
    for permit in fs::read_dir(state.file(PERMITS)).into_iter().flatten().flatten() {
        let name = permit.file_name().to_string_lossy().into_owned();
        if !names(running).contains(&name.as_str()) {
            stop(state, &name)?;
        }
    }
    Ok(())
}
