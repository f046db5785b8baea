//! The record of what the start of a package took: file systems, addresses and volume groups.
//!
//! These are the "holdings" of the package, which its halt must release. The node is observed before and after the run script, so the
//! record is right for any script, even if the script is edited later.
//!
//! The kernel does not say who has mounted a file system. If `web` and `db` start at the same time, both see the new mount at /srv/db. So
//! each package records a [`Claim`], which says how good its evidence is, and the mount belongs to the package with the strongest claim.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::address;
use super::evidence::{self, Logged};
use super::mounts::{self, Mount};
use super::settings;
use super::state::StateDir;
use dsau_base::sys::Paths;

const HOLDINGS: &str = "holdings";
const DISKS: &str = "devices";

/// What a halt of a package on this node would release.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Its file systems.
    pub mount_points: Vec<PathBuf>,
    /// Its relocatable addresses.
    pub addresses: Vec<IpAddr>,
}

/// What a package holds on this node; nothing if it is down here.
pub fn holdings(paths: &Paths, package: &str) -> Holdings {
    let state = StateDir::new(paths, package);
    if !matches!(state.read(), Ok(Some(_))) {
        return Holdings::default();
    }

    let (log, script) =
        settings::package(paths, package).map_or_default(|config| (config.log_file(), config.run_script.value));
    let mut record = StartRecord::load(&state, &script, &log, paths);
    record.addresses.extend(
        address::relocatable(paths)
            .into_iter()
            .filter(|(_, owner)| owner == package)
            .map(|(ip, _)| ip),
    );
    Holdings {
        mount_points: record.mounts.into_iter().map(|(mount, _)| mount.point.into()).collect(),
        addresses: record.addresses.into_iter().collect(),
    }
}

/// The file systems of all packages that are up on this node.
pub fn mount_points(paths: &Paths) -> BTreeSet<PathBuf> {
    StartRecord::of_packages(paths, StateDir::packages(paths).into_iter())
        .into_iter()
        .flat_map(|(_, record)| record.mounts)
        .map(|(mount, _)| mount.point.into())
        .collect()
}

/// The evidence that a mount belongs to a package. The variants are ordered from the weakest to the strongest, so `claim >
/// Claim::Presumed` means that the claim is more than a guess.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Claim {
    /// A guess: a writable disk was mounted while the script ran, but the script neither contains nor logs the mount point. Without a
    /// saved record, [`StartRecord::load`] also guesses from the text of the script. No process is killed to unmount such a mount.
    Presumed,
    /// The mount appeared while the script ran, and the text of the script contains the mount point.
    Named,
    /// The script has logged that it mounts the file system, or that it has found the file system mounted.
    Logged,
}

/// The node before a script ran.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Baseline {
    mounts: Vec<Mount>,
    addresses: BTreeSet<IpAddr>,
    /// The paths and addresses that the script contains.
    named: BTreeSet<String>,
    log: PathBuf,
    log_length: u64,
}

/// What a package holds on this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StartRecord {
    /// The node as it was before the current script. It is set while the script runs, and stays set if the agent is interrupted.
    baseline: Option<Baseline>,
    /// In the order of mounting.
    pub mounts: Vec<(Mount, Claim)>,
    /// Addresses that the script added; cmmodnet(8) also keeps a record of its own.
    pub addresses: BTreeSet<IpAddr>,
    /// In the order of activation; DRBD resources as `drbd:NAME`.
    pub volume_groups: Vec<String>,
    /// This is saved in a file of its own, which earlier versions also wrote.
    #[serde(skip)]
    pub disks: Disks,
}

/// A mounted block device.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Disk {
    /// `7:0`
    pub number: String,
    /// `/dev/vg/lvol1`
    pub path: String,
}

impl Disk {
    pub fn of(mount: &Mount) -> Option<Disk> {
        mount.is_disk().then(|| Disk {
            number: mount.device.clone(),
            path: mount.source.clone(),
        })
    }
}

/// What a halt must know in order to release whole disks, not only mount points.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Disks {
    /// The disks that were mounted before the package started, and so do not belong to the package. `None` if they were not recorded.
    others: Option<BTreeSet<Disk>>,
    /// The disks that the halt has unmounted from at least one mount point.
    pub unmounted: BTreeSet<Disk>,
}

impl Disks {
    /// Whether a device was mounted before the package started, if that is known.
    pub fn was_mounted(&self, number: &str) -> Option<bool> {
        Some(self.others.as_ref()?.iter().any(|disk| disk.number == number))
    }
}

impl StartRecord {
    /// The record of a package that is about to start.
    pub fn new() -> StartRecord {
        let mut holdings = StartRecord::default();
        holdings.disks.others = Some(mounts::table().iter().filter_map(Disk::of).collect());
        holdings
    }

    /// The record of a package that is up. For one that an earlier version started, it is reconstructed from log and script.
    pub fn load(state: &StateDir, script: &Path, log: &Path, paths: &Paths) -> StartRecord {
        let disks: Disks = state.load(DISKS).unwrap_or_default();
        if let Some(holdings) = state.load::<StartRecord>(HOLDINGS) {
            return StartRecord { disks, ..holdings }.settled(paths);
        }

        // There is no record. A mount is the package's if the log says so. It is presumed to be if its disk was not mounted before the
        // start, the script names it, and fstab(5) does not mount it.
        let logged = Logged::since_last_start(log);
        let named = evidence::named_by(script);
        let automatic = automatic(paths);
        let table = mounts::table();
        let claim = |mount: Mount| {
            let is_new = mount.is_disk() && disks.was_mounted(&mount.device) == Some(false);
            if logged.mount_points.contains(&mount.point) && mounts::is_topmost(&table, &mount) {
                Some((mount, Claim::Logged))
            } else {
                let is_ours = is_new && named.contains(&mount.point) && !automatic.contains(&mount.point);
                is_ours.then_some((mount, Claim::Presumed))
            }
        };

        let unowned = address::relocatable(paths)
            .into_iter()
            .filter(|(ip, owner)| owner.is_empty() && named.contains(&ip.to_string()));
        StartRecord {
            baseline: None,
            mounts: table.iter().cloned().filter_map(claim).collect(),
            addresses: unowned.map(|(ip, _)| ip).collect(),
            volume_groups: logged.volume_groups,
            disks,
        }
    }

    /// The record as it was saved.
    pub fn recorded(state: &StateDir) -> Option<StartRecord> {
        state.load(HOLDINGS)
    }

    pub fn is_recorded(state: &StateDir) -> bool {
        state.file(HOLDINGS).exists()
    }

    /// The records of the other packages on this node.
    pub fn of_others(paths: &Paths, package: &str) -> Vec<(String, StartRecord)> {
        let others = StateDir::packages(paths).into_iter().filter(|name| name != package);
        StartRecord::of_packages(paths, others)
    }

    /// The records of these packages, each with the name of its package. A package without a record is left out.
    fn of_packages(paths: &Paths, packages: impl Iterator<Item = String>) -> Vec<(String, StartRecord)> {
        let load = |name: String| {
            let holdings: StartRecord = StateDir::new(paths, &name).load(HOLDINGS)?;
            Some((name, holdings.settled(paths)))
        };
        packages.filter_map(load).collect()
    }

    pub fn save(&self, state: &StateDir) -> io::Result<()> {
        state.save(DISKS, &self.disks)?;
        state.save(HOLDINGS, self)
    }

    /// Observes the node before a script runs.
    pub fn observe(&mut self, script: &Path, log: &Path) {
        let table = mounts::table();
        // A disk that has been unmounted since the start is free, so this script may make it the package's.
        if let Some(others) = &mut self.disks.others {
            others.retain(|disk| table.iter().any(|mount| mount.device == disk.number));
        }
        self.baseline = Some(Baseline {
            mounts: table,
            addresses: address::all(),
            named: evidence::named_by(script),
            log: log.to_path_buf(),
            log_length: fs::metadata(log).map_or(0, |file| file.len()),
        });
    }

    /// Ends the observation that [`StartRecord::observe`] has begun: adds what the script has taken since, and drops the mounts and
    /// addresses that are gone. Without such an observation, the record is returned unchanged.
    pub fn settled(mut self, paths: &Paths) -> StartRecord {
        let Some(before) = self.baseline.take() else {
            return self;
        };

        let logged = Logged::since(&before.log, before.log_length);
        let table = mounts::table();
        let automatic = automatic(paths);
        let is_new_writable_disk = |mount: &Mount| {
            // Only a test has another root than `/`.
            let is_below_root = Path::new(&mount.point).starts_with(paths.at("/"));
            let was_mounted = before.mounts.iter().any(|other| other.device == mount.device);
            mount.is_disk() && mount.writable && is_below_root && !was_mounted
        };
        self.mounts.retain(|(mount, _)| table.contains(mount));
        for mount in &table {
            // A mount that existed before the script ran is the package's only if the script has "adopted" it, by logging that it is
            // mounted already. A new mount gets the strongest claim that there is evidence for. If fstab(5) mounts it by itself, only the
            // log counts as evidence.
            let is_new = !before.mounts.contains(mount);
            let is_adopted = logged.adopted.contains(&mount.point) && mounts::is_topmost(&table, mount);
            let claim = if is_adopted || (is_new && logged.mount_points.contains(&mount.point)) {
                Claim::Logged
            } else if !is_new || automatic.contains(&mount.point) {
                continue;
            } else if before.named.contains(&mount.point) {
                Claim::Named
            } else if is_new_writable_disk(mount) {
                Claim::Presumed
            } else {
                continue;
            };
            self.mounts.push((mount.clone(), claim));
        }

        // A new address is the package's if its script names it.
        let now = address::all();
        self.addresses.retain(|ip| now.contains(ip));
        self.addresses.extend(
            now.difference(&before.addresses)
                .filter(|ip| before.named.contains(&ip.to_string())),
        );
        self.volume_groups.extend(logged.volume_groups);
        self
    }

    /// Drops the mounts on which another package, which has started at the same time, has a stronger claim.
    pub fn yield_to(&mut self, others: &[(String, StartRecord)]) {
        let is_strongest =
            |(mount, claim): &(Mount, Claim)| others.iter().all(|(_, other)| other.claim_on(mount) <= Some(*claim));
        self.mounts.retain(is_strongest);
    }

    /// The strongest claim of this package on a mount. `None`, for no claim, compares as weaker than any claim.
    pub fn claim_on(&self, mount: &Mount) -> Option<Claim> {
        self.mounts
            .iter()
            .filter(|(own, _)| own == mount)
            .map(|(_, claim)| *claim)
            .max()
    }
}

/// The mount points at which fstab(5) has the system mount something by itself.
pub(super) fn automatic(paths: &Paths) -> BTreeSet<String> {
    mounts::automatic(&fs::read_to_string(paths.at("/etc/fstab")).unwrap_or_default())
}
