//! What uses the disks of this node, now or at its next boot.

use std::collections::BTreeSet;
use std::{fmt, fs};

use serde::{Deserialize, Serialize};

use super::Volume;
use super::probe::Probe;
use crate::package::holdings::holdings;
use crate::package::mounts::{self, Mount};
use crate::package::state::StateDir;
use dsau_base::sys::Paths;

/// How a disk is used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// It is mounted at this place.
    Mounted(String),
    /// It is swap space.
    Swap,
    /// This process has it open for writing.
    Open(String),
    /// fstab(5) has the system mount it at this place.
    Automatic(String),
}

/// One use of a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Use {
    /// The name under which it is used.
    pub device: String,
    /// The disk.
    pub volume: Volume,
    /// How.
    pub purpose: Purpose,
    /// The package that has mounted it.
    pub package: Option<String>,
}

impl fmt::Display for Use {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let device = &self.device;
        match &self.purpose {
            Purpose::Mounted(place) => write!(f, "{device} is mounted at {place}"),
            Purpose::Swap => write!(f, "{device} is swap space"),
            Purpose::Open(process) => write!(f, "{device} is open for writing in process {process}"),
            Purpose::Automatic(point) => write!(f, "/etc/fstab lists {device} for {point} without 'noauto'"),
        }
    }
}

fn of_mount(probe: &Probe<'_>, mount: &Mount, place: String, package: Option<String>) -> Option<Use> {
    Some(Use {
        device: mount.source.clone(),
        volume: probe.mounted(&mount.device, &mount.source)?,
        purpose: Purpose::Mounted(place),
        package,
    })
}

/// The disks that packages have mounted. A bind mount of a directory does not make its disk the package's.
pub(super) fn of_packages(paths: &Paths, probe: &Probe<'_>) -> Vec<Use> {
    let table = mounts::table();
    let mut uses = Vec::new();
    for package in StateDir::packages(paths) {
        for point in holdings(paths, &package).mount_points {
            // `top` is the visible mount at this point. If its device has an earlier mount in the table, it is only a bind mount.
            let top = table.iter().rfind(|mount| point.as_os_str() == mount.point.as_str());
            let is_first = |mount: &&Mount| table.iter().find(|first| first.device == mount.device) == Some(mount);
            if let Some(mount) = top.filter(is_first) {
                uses.extend(of_mount(probe, mount, mount.point.clone(), Some(package.clone())));
            }
        }
    }
    uses
}

/// All uses of all disks. A disk with several mounts is listed only with the first.
pub fn uses(paths: &Paths) -> Vec<Use> {
    let probe = Probe::new(paths);
    let mut uses = of_packages(paths, &probe);

    // Add the other mounts, in this mount namespace and in all others.
    let mut seen = BTreeSet::new();
    let own = mounts::table().into_iter().map(|mount| (None, mount));
    let foreign = mounts::namespaces().flat_map(|(pid, table)| table.into_iter().map(move |mount| (Some(pid), mount)));
    for (pid, mount) in own.chain(foreign) {
        if !seen.insert(mount.device.clone()) {
            continue;
        }
        let place = match pid.map(mounts::describe) {
            Some(process) => format!("{} in the mount namespace of process {process}", mount.point),
            None => mount.point.clone(),
        };
        if let Some(found) = of_mount(&probe, &mount, place, None)
            && !uses.iter().any(|known| known.volume == found.volume)
        {
            uses.push(found);
        }
    }

    // Add the uses that name their disk: swap space, open devices and fstab(5).
    let read = |file: &str| fs::read_to_string(paths.at(file)).unwrap_or_default();
    let swaps = read("/proc/swaps");
    let swaps = swaps
        .lines()
        .skip(1)
        .filter_map(|line| line.split_whitespace().next())
        .map(|device| (device.to_string(), Purpose::Swap));
    let open = mounts::device_writers().map(|(pid, device)| (device, Purpose::Open(mounts::describe(pid))));
    let fstab = mounts::automatic_entries(&read("/etc/fstab"))
        .into_iter()
        .map(|(device, point)| (device, Purpose::Automatic(point)));

    for (device, purpose) in swaps.chain(open).chain(fstab) {
        // Examine only devices and tags such as `UUID=...`. Any other path may be on a server that does not answer, and would block.
        let is_disk = device.starts_with("/dev/") || !device.starts_with('/');
        if is_disk && let Some(mut volume) = probe.named(&device) {
            // A label names the same disk on every node, which a path need not.
            if !device.starts_with('/') {
                volume.identity.name.get_or_insert_with(|| device.replace('"', ""));
            }
            uses.push(Use {
                device,
                volume,
                purpose,
                package: None,
            });
        }
    }
    uses
}
