//! Keeps systemd from starting Corosync and Pacemaker by itself while this node is configured in a cluster. At boot, these daemons would
//! start even after `cmhaltcl`, and before the node has the newest configuration. So only dsau starts and stops them.
//!
//! There are two protections. [`take_over`] disables the units of the daemons. Somebody may enable a unit again, so [`permit_daemons`]
//! also gives each unit a "guard": a drop-in that lets the unit start only while its "permit", a file below /run, exists. The units of
//! packages have guards too; see [`guard`].
//!
//! When the node leaves the cluster, [`restore`] undoes both, and brings back the previous corosync.conf.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io};

use super::HaltedNodes;
use super::programs::run;
use crate::config_files::ConfigKind;
use crate::configuration::Configuration;
use crate::local_node::this_node;
use crate::package::guard_units;
use crate::unit::guard::{self, Owner};
use crate::unit::has_systemd;
use dsau_base::sys::{Paths, replace};

const UNITS: [&str; 3] = ["corosync.service", "corosync-qdevice.service", "pacemaker.service"];

/// The file that lists the units that [`take_over`] has disabled, one on each line. The removal script of dsau's Debian package reads it
/// too.
fn enabled_units_file(paths: &Paths) -> PathBuf {
    paths.at("/var/adm/cmcluster/enabled-units")
}

/// The copy of the previous corosync.conf, which came from the distribution or from another cluster.
fn saved_conf(paths: &Paths) -> PathBuf {
    paths.at("/var/adm/cmcluster/corosync.conf")
}

fn lines(text: &str) -> Vec<String> {
    text.lines().map(String::from).collect()
}

/// Disables the units of the daemons, so that they do not start at boot. For [`restore`], it saves the names of these units, and a
/// corosync.conf that dsau has not written.
pub(super) fn take_over(paths: &Paths) -> Result<(), String> {
    let conf = ConfigKind::Corosync.path(paths);
    let failed = |error: io::Error| format!("cannot save {}: {error}", conf.display());
    let directory = paths.at("/var/adm/cmcluster");
    fs::create_dir_all(&directory).map_err(failed)?;
    let text = fs::read_to_string(&conf).unwrap_or_default();
    if !text.is_empty() && !text.starts_with(crate::plan::CONF_HEADER) {
        replace(&saved_conf(paths), text.as_bytes(), 0o644).map_err(failed)?;
    }
    if !has_systemd() {
        return Ok(());
    }

    let enabled: Vec<&str> = UNITS
        .iter()
        .filter(|unit| run("systemctl", &["--quiet", "is-enabled", unit]).is_ok())
        .copied()
        .collect();
    if enabled.is_empty() {
        return Ok(());
    }

    // The list may already have units from an earlier call, which are disabled by now. Add to it.
    let mut to_restore = lines(&fs::read_to_string(enabled_units_file(paths)).unwrap_or_default());
    to_restore.extend(enabled.iter().map(ToString::to_string));
    to_restore.sort();
    to_restore.dedup();
    let written = replace(
        &enabled_units_file(paths),
        format!("{}\n", to_restore.join("\n")).as_bytes(),
        0o644,
    );
    written.map_err(|error| format!("cannot write {}: {error}", enabled_units_file(paths).display()))?;
    run("systemctl", &[&["--quiet", "disable"][..], &enabled].concat())
}

/// The file whose existence lets systemd start the unit of a daemon.
fn permit_file(paths: &Paths, unit: &str) -> PathBuf {
    paths.at("/run/dsau/daemons").join(unit)
}

/// Creates the permit of each daemon, and installs the guard that requires it. systemd can then start and restart the daemons until the
/// next halt or boot removes the permits.
///
/// Because of the guard, even an enabled unit does not start at boot. Pacemaker would then begin with its own last configuration, which
/// may be outdated or halt all packages.
pub(super) fn permit_daemons(paths: &Paths) -> Result<(), String> {
    if !has_systemd() {
        return Ok(());
    }

    let mut drop_ins = BTreeMap::new();
    for unit in UNITS {
        let path = permit_file(paths, unit);
        guard::permit(&path).map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        drop_ins.insert(unit.to_string(), guard::condition("cmrunnode(8) or cmruncl(8)", &path));
    }

    // The guards cannot be written to a full disk. Such a node can still run packages, so the failure is only a warning.
    if let Err(error) = Owner::Node.install(paths, &drop_ins) {
        log::warn!("cannot keep Corosync and Pacemaker from starting at boot: {error}");
    }
    Ok(())
}

/// Withdraws the permit of a daemon that is being stopped.
pub(super) fn revoke_daemon(unit: &str) {
    // If the permit cannot be removed, it ends with the next boot.
    let _ = guard::revoke(&permit_file(&Paths::from_env(), unit));
}

/// Installs the guards that keep the units of the applied packages from starting outside of their packages. A failure is only a warning:
/// the periodic work of a running node tries again.
pub(super) fn guard_packages(paths: &Paths) {
    let force = true;
    if let Err(error) = guard_units(paths, Configuration::load(paths).as_ref(), &this_node(), force) {
        log::warn!("cannot keep units from starting outside of their packages: {error}");
    }
}

/// Removes the drop-ins of dsau from all units.
pub fn unguard(paths: &Paths) -> io::Result<()> {
    // Installing an empty set of drop-ins removes all that the owner has. The second removal runs even if the first one fails.
    let remove = |owner: Owner| owner.install(paths, &BTreeMap::new());
    remove(Owner::Package).and(remove(Owner::Node))
}

/// Leaves the daemons to the distribution again: removes the guards, puts the saved corosync.conf back, and enables the units that
/// [`take_over`] has disabled.
pub(super) fn restore(paths: &Paths) -> Result<(), String> {
    HaltedNodes::forget(paths);
    unguard(paths).map_err(|error| format!("cannot remove the drop-ins of the cluster's units: {error}"))?;
    let conf = ConfigKind::Corosync.path(paths);
    match fs::rename(saved_conf(paths), &conf) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(format!("cannot restore {}: {error}", conf.display()));
        }
        _ => {}
    }

    let units = lines(&fs::read_to_string(enabled_units_file(paths)).unwrap_or_default());
    if units.is_empty() {
        return Ok(());
    }
    if has_systemd() {
        let units: Vec<&str> = units.iter().map(String::as_str).collect();
        run("systemctl", &[&["--quiet", "enable"][..], &units].concat())?;
    }
    fs::remove_file(enabled_units_file(paths))
        .map_err(|error| format!("cannot remove {}: {error}", enabled_units_file(paths).display()))
}
