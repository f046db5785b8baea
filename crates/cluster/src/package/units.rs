//! The systemd units of packages on this node. A unit runs only while its package permits it: from the time that its storage is
//! there until its halt.
//!
//! A permit is a file in the state directory of the package. A guard is a drop-in that makes the permit a condition of the unit.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

use super::layout::file_systems;
use super::running::Running;
use super::state::{PERMITS, StateDir};
use crate::configuration::Configuration;
use crate::model::{FileSystem, PackageConfig, Part, ServiceCommand};
use crate::unit::guard::{self, Owner};
use crate::unit::{self, SystemctlError, Unit, systemctl};
use dsau_base::sys::{Paths, lock, replace};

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
    parts
        .iter()
        .filter_map(|part| match part {
            Part::Service {
                name,
                command: ServiceCommand::Unit,
                ..
            } => Some(name.as_str()),
            _ => None,
        })
        .collect()
}

fn permit_of(state: &StateDir, name: &str) -> PathBuf {
    state.file(PERMITS).join(name)
}

/// Whether the package lets the unit run on this node.
pub(super) fn is_permitted(state: &StateDir, name: &str) -> bool {
    permit_of(state, name).exists()
}

/// Whether cfagent(8) is trying a change on one of the units of the package. cfagent locks the permit of the unit meanwhile, and restores
/// the unit if the change fails.
pub(super) fn is_claimed(state: &StateDir) -> bool {
    permits(state).any(|permit| fs::File::open(permit.path()).and_then(lock::is_held).unwrap_or(false))
}

fn permits(state: &StateDir) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(state.file(PERMITS)).into_iter().flatten().flatten()
}

/// The packages of this node that have units or disks, each with all its parts.
fn of_node<'a>(configuration: &'a Configuration, node: &str) -> Vec<(&'a PackageConfig, Vec<Part>)> {
    let mut found: Vec<(_, Vec<Part>)> = configuration
        .packages
        .iter()
        .filter(|package| package.nodes_in(&configuration.cluster).contains(&node))
        .map(|package| (package, package.parts(None)))
        .collect();
    found.retain(|(_, parts)| !names(parts).is_empty() || file_systems(parts).any(FileSystem::is_disk));
    found
}

/// The text of [`STAMP`]: the parts of each package, and the units that have a guard.
fn stamp(paths: &Paths, packages: &[(&PackageConfig, Vec<Part>)]) -> String {
    let line = |(package, parts): &(&PackageConfig, Vec<Part>)| {
        let parts: Vec<String> = parts.iter().map(ToString::to_string).collect();
        format!("{}: {}\n", package.name, parts.join(", "))
    };
    packages.iter().map(line).collect::<String>() + &Owner::Package.guarded(paths).join("\n")
}

/// Adds the drop-ins of a package. Returns its units.
fn add_drop_ins(
    drop_ins: &mut BTreeMap<String, String>,
    state: &StateDir,
    package: &str,
    parts: &[Part],
) -> Result<Vec<String>, SystemctlError> {
    let starter = format!("the cluster package {package}");
    // If fstab(5) lists a disk of the package, systemd mounts the disk for any unit that needs the directory, even for a unit that its
    // guard then keeps from starting. So the mount units of the disk get a guard whose permit never exists. That does not hinder the
    // package, which calls mount(8) itself.
    for fs in file_systems(parts).filter(|fs| fs.is_disk()) {
        let point = fs::canonicalize(&fs.directory).unwrap_or_else(|_| fs.directory.clone().into());
        for kind in ["mount", "automount"] {
            let name = format!("{}.{kind}", unit::escape_path(&point.to_string_lossy()));
            drop_ins.insert(name, guard::condition(&starter, &state.file("mount")));
        }
    }

    // Each unit needs its permit, and the file systems that the package mounts before it.
    let mut units = Vec::new();
    for (index, part) in parts.iter().enumerate() {
        let Some(name) = names(std::slice::from_ref(part)).pop() else {
            continue;
        };

        let unit = Unit::show(name)?;
        let mut condition = guard::condition(&starter, &permit_of(state, name));
        condition.extend(file_systems(&parts[..index]).map(|fs| guard::needs_mount(&fs.directory)));
        for member in unit.family()? {
            let is_listed = member.id() == unit.id();
            // A unit may be listed in the package file, and also be in the family of another listed unit. It then needs its own permit,
            // not that of the other unit.
            if is_listed || !drop_ins.contains_key(member.id()) {
                let supervision = guard::supervision(&member, is_listed || unit.is_wrapper());
                drop_ins.insert(member.id().to_string(), condition.clone() + &supervision);
            }
            units.push(member.id().to_string());
        }
    }
    Ok(units)
}

/// Makes the guards on this node match a configuration, and stops units that run outside of their package. Without `force`, this
/// is skipped if neither the parts of the packages nor the set of drop-ins has changed.
pub fn guard_units(
    paths: &Paths,
    configuration: Option<&Configuration>,
    node: &str,
    force: bool,
) -> Result<(), UnitError> {
    let packages = configuration.map_or_default(|configuration| of_node(configuration, node));
    let current = stamp(paths, &packages);
    let is_in_force = !force && fs::read_to_string(paths.at(STAMP)).is_ok_and(|text| text == current);
    // An empty stamp means that no package needs a guard, and that no guard is left to remove.
    let cannot_guard = || !unit::has_systemd() && !packages.is_empty();
    if current.is_empty() || is_in_force || cannot_guard() {
        return Ok(());
    }

    // The lock file is created, and the stamp removed, in the same way as a permit.
    let lock_path = paths.at(STAMP).with_extension("lock");
    guard::permit(&lock_path)?;
    let lock = fs::File::open(lock_path)?;
    lock::exclusive(&lock)?;
    guard::revoke(&paths.at(STAMP))?;

    let mut drop_ins = BTreeMap::new();
    // The packages that are down here, with their units. Each stays locked until its units have been told to stop.
    let mut down_packages = Vec::new();
    let mut is_complete = true;
    for (package, parts) in &packages {
        let state = StateDir::new(paths, &package.name);
        let package_lock = state.try_lock()?;
        let units = add_drop_ins(&mut drop_ins, &state, &package.name, parts)?;
        let is_present = state.read()?.is_some();
        match (package_lock, Running::load(&state)) {
            // A package that is starting or halting sees to its units itself.
            (None, _) => is_complete = false,
            // An earlier version may have started the package without permits.
            (Some(_), Some(running)) if is_present => {
                for name in names(&running.parts) {
                    guard::permit(&permit_of(&state, name))?;
                }
            }
            (Some(lock), _) => down_packages.push((lock, &package.name, units)),
        }
    }

    let installed = Owner::Package.install(paths, &drop_ins);
    for (_lock, package, units) in down_packages {
        for name in units {
            // This follows the installation, because a unit could still be started until its guard was in force.
            if Unit::show(&name)?.is_stopped() {
                continue;
            }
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
        if unit::stop(member.id())? {
            stopped.push(member.id().to_string());
        }
        // This fails for a unit that is not loaded, which has not failed.
        let _ = systemctl(&["reset-failed", "--", member.id()]);
    }
    Ok(stopped)
}

/// Starts a unit, after its enabled sockets and timers, which would be active on a single machine. All units among `parts` get their
/// permits first, because this unit may require another one.
pub(super) fn start(state: &StateDir, name: &str, parts: &[Part]) -> Result<(), UnitError> {
    let (permitted, new): (Vec<&str>, Vec<&str>) = names(parts).into_iter().partition(|name| is_permitted(state, name));
    let permitted = permitted
        .into_iter()
        .map(Unit::show)
        .collect::<Result<Vec<Unit>, _>>()?;
    // If a unit runs without a permit, the package has not started it. Stop such a unit and its family, except for members that have a
    // permit of their own.
    for other in &new {
        for member in Unit::show(other)?.family()? {
            if permitted.iter().all(|unit| unit.id() != member.id()) {
                unit::stop(member.id())?;
            }
        }
    }
    for other in new {
        guard::permit(&permit_of(state, other))?;
    }

    let unit = Unit::show(name)?;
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

/// Stops the units that are permitted, except those among `kept`.
pub(super) fn stop_permitted(state: &StateDir, kept: &[Part]) -> Result<(), UnitError> {
    for permit in permits(state) {
        let name = permit.file_name().to_string_lossy().into_owned();
        if !names(kept).contains(&name.as_str()) {
            stop(state, &name)?;
        }
    }
    Ok(())
}
