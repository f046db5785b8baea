//! Drop-ins that let a unit start only while a permit exists. Permits are files below /run, so no guarded unit starts at boot,
//! whether or not it is enabled.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::{NODE_UNIT, Unit, systemctl};
use dsau_base::sys::{Paths, UNIT_DROP_INS, replace};

/// Who starts a guarded unit. Each owner has its own file name for drop-ins.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Owner {
    /// Packages.
    Package,
    /// The node: Corosync and Pacemaker.
    Node,
}

impl Owner {
    fn drop_in(self, paths: &Paths, unit: &str) -> PathBuf {
        let name = match self {
            Owner::Package => dsau_base::sys::PACKAGE_DROP_IN,
            Owner::Node => "zz-dsau-node.conf",
        };
        paths.at(UNIT_DROP_INS).join(format!("{unit}.d")).join(name)
    }

    /// The units that have a drop-in.
    pub fn guarded(self, paths: &Paths) -> Vec<String> {
        let mut units: Vec<String> = fs::read_dir(paths.at(UNIT_DROP_INS))
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".d")?.to_string()))
            .filter(|unit| self.drop_in(paths, unit).exists())
            .collect();
        units.sort();
        units
    }

    /// Makes `wanted`, which has the text for each unit, the only drop-ins of this owner. After an error it continues with the other
    /// units, and returns the first error.
    pub fn install(self, paths: &Paths, wanted: &BTreeMap<String, String>) -> io::Result<()> {
        // This file marks that systemd must reload. It is created before each change, so the reload is not forgotten if this process is
        // killed in between. It is no permit, but `permit` and `revoke` serve to create and remove it.
        let reload = paths.at("/run/dsau/daemon-reload");
        let mut result = Ok(());
        for unit in self.guarded(paths).iter().filter(|unit| !wanted.contains_key(*unit)) {
            let path = self.drop_in(paths, unit);
            result = result.and(permit(&reload).and_then(|()| fs::remove_file(&path)));
            // The directory may have other drop-ins. Its removal then fails, as it should.
            if let Some(directory) = path.parent() {
                let _ = fs::remove_dir(directory);
            }
        }

        for (unit, text) in wanted {
            let path = self.drop_in(paths, unit);
            if fs::read_to_string(&path).ok().as_ref() != Some(text) {
                let written = permit(&reload)
                    .and_then(|()| path.parent().map_or(Ok(()), fs::create_dir_all))
                    .and_then(|()| replace(&path, text.as_bytes(), 0o644));
                let place = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
                result = result.and(written.map_err(place));
            }
        }

        if reload.exists() && super::has_systemd() {
            systemctl(&["daemon-reload"]).map_err(io::Error::other)?;
            revoke(&reload)?;
        }
        result
    }
}

/// The drop-in for a unit that only `starter` may start.
pub(crate) fn condition(starter: &str, permit: &Path) -> String {
    format!(
        "# Written by dsau: only {starter} starts this unit.\n[Unit]\nConditionPathExists={}\n",
        permit.display().to_string().replace('%', "%%")
    )
}

/// The further condition for a unit that needs a file system.
pub(crate) fn needs_mount(directory: &str) -> String {
    format!("ConditionPathIsMountPoint={}\n", directory.replace('%', "%%"))
}

/// Further lines for the drop-in of a service. `Before=` keeps it running at shutdown until the cluster halts it. If the package watches
/// it, `Restart=no` leaves its restarts to the cluster, which counts them.
pub(crate) fn supervision(unit: &Unit, is_watched: bool) -> String {
    let mut text = String::new();
    if unit.is_service() && !unit.follows_node() {
        text += &format!("Before={NODE_UNIT}\n");
    }
    if unit.is_service() && is_watched {
        text += "[Service]\nRestart=no\n";
    }
    text
}

/// Creates a permit.
pub(crate) fn permit(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::File::options().create(true).append(true).open(path).map(drop)
}

/// Removes a permit if it exists.
pub(crate) fn revoke(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
