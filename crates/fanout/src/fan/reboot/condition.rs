//! The condition of a host, from the lines that `look` in host.sh prints.
//!
//! A *turn* is the work on one host, from the command to the check of health after the reboot. To *drain* a host is to take it out of
//! service by the `drain=` rules of its policy. The [`Baseline`] is the condition before the command.

use std::collections::BTreeMap;

use super::cluster::{Cluster, Obstacle};
use super::record::Baseline;
use dsau_base::log::clean;
use dsau_base::text::abridged;

/// Tells the lines of host.sh from those of a login script.
const PREFIX: &str = "dsau-reboot ";

/// What one host has reported about itself.
#[derive(Clone, Debug, Default)]
pub struct Condition {
    pub(super) boot_id: String,
    pub(super) hostname: String,
    pub(super) is_root: bool,
    /// systemd has not finished the boot.
    pub(super) is_booting: bool,
    pub(super) is_stopping: bool,
    /// The units that its boot waits for.
    pub(super) jobs: Vec<String>,
    /// The tasks of this or another run that have not ended.
    pub(super) tasks: Vec<String>,
    /// Whether a reboot would replace something old.
    pub reboot_needed: Option<bool>,
    reasons: Vec<String>,
    /// A kernel that is newer than the running one, and that the last boot has passed over.
    unused_kernel: Option<String>,
    /// The command of `--upgrade`; `None` without a known package manager.
    pub upgrade: Option<String>,
    /// The first package manager that is at work, and the first program that blocks a shutdown.
    installer: Option<String>,
    inhibitor: Option<String>,
    /// Who has paused the host or another node of its cluster, and why.
    pub(super) pause: Option<String>,
    failed_units: Vec<String>,
    /// The failed units that a timer has started.
    failed_jobs: Vec<String>,
    /// The services that systemd has restarted within the last half minute.
    restarting: Vec<String>,
    mounts: Vec<String>,
    /// The mount points that are read-only, although fstab(5) does not say so.
    read_only: Vec<String>,
    /// The mount points that a boot mounts.
    fstab: Vec<String>,
    /// Which packages are half installed, and what to do.
    unfinished: Option<String>,
    /// The active units, except those that are started on demand.
    running_services: Vec<String>,
    /// The units that are enabled but not active, with the same exception.
    stopped_services: Vec<String>,
    /// A sentence for each service of the policy that fails its checks.
    pub unhealthy: Vec<String>,
    /// The services of its policy that have `drain=`, each with whether it is drained.
    pub(super) drains: BTreeMap<String, bool>,
    /// The services stay drained until somebody runs `cfagent --undrain`.
    pub(super) is_held: bool,
    pub(super) cluster: Option<Cluster>,
    pub(super) is_quorum_server: bool,
}

impl Condition {
    /// `None`: the answer is incomplete.
    pub(super) fn parse(text: &str) -> Option<Condition> {
        let mut condition = Condition::default();
        for line in text.lines().filter_map(|line| line.strip_prefix(PREFIX)) {
            let (key, value) = line.split_once(' ').unwrap_or((line, ""));
            let value = clean(value);
            match key {
                "boot" => condition.boot_id = value,
                "hostname" => condition.hostname = value,
                "uid" => condition.is_root = value == "0",
                "system" => {
                    condition.is_booting = matches!(&*value, "" | "initializing" | "starting");
                    condition.is_stopping = value == "stopping";
                }
                "task" => condition.tasks.push(value),
                "needed" => condition.reboot_needed = Some(value == "yes"),
                "reason" => condition.reasons.push(value),
                "unused-kernel" => condition.unused_kernel = Some(value),
                "upgrade" => condition.upgrade = Some(value),
                "installer" => _ = condition.installer.get_or_insert(value),
                "inhibitor" => _ = condition.inhibitor.get_or_insert(value),
                "job" => condition.jobs.push(value),
                "failed-job" => condition.failed_jobs.push(value),
                "mount" if !condition.mounts.contains(&value) => condition.mounts.push(value),
                // A mount hides the earlier ones at its point.
                "mount" => condition.read_only.retain(|point| *point != value),
                "read-only" => condition.read_only.push(value),
                "fstab" => condition.fstab.push(value),
                "restarting" => condition.restarting.push(value),
                "unfinished" => {
                    condition.unhealthy.push(value.clone());
                    condition.unfinished = Some(value);
                }
                "pause" => condition.pause = Some(value),
                "unit" => condition.failed_units.push(value),
                "running" => condition.running_services.push(value),
                "stopped" => condition.stopped_services.push(value),
                "unhealthy" => condition.unhealthy.push(value),
                "in-service" | "drained" | "held" => {
                    condition.drains.insert(value, key != "in-service");
                    condition.is_held |= key == "held";
                }
                "quorum-server" => condition.is_quorum_server = true,
                "node" => condition.cluster = Some(Cluster::of_node(value)),
                "status" => condition.cluster.as_mut()?.read_status(&value),
                "preview" => condition.cluster.as_mut()?.read_preview(&value),
                "end" => return (!condition.boot_id.is_empty()).then_some(condition),
                _ => {}
            }
        }
        None
    }

    /// The name of its cluster, if it is a running node.
    pub fn running_cluster(&self) -> Option<&str> {
        self.cluster
            .as_ref()
            .filter(|cluster| cluster.is_node_running())
            .map(Cluster::name)
    }

    /// Whether the turn must drain the host. A host that somebody else keeps drained stays so.
    pub fn needs_drain(&self) -> bool {
        !self.drains.is_empty() && !self.is_held
    }

    /// The cluster packages that run on it.
    pub fn packages(&self) -> Vec<&str> {
        self.cluster.iter().flat_map(Cluster::own_packages).collect()
    }

    /// Why the cluster of the host cannot do without it, if it cannot.
    pub fn cluster_obstacle(&self) -> Option<String> {
        self.cluster
            .as_ref()?
            .can_spare_node()
            .err()
            .map(Obstacle::into_text)
            .or_else(|| self.pause.clone())
    }

    /// Why it needs a reboot.
    pub fn reboot_reason(&self) -> Option<String> {
        let reasons: Vec<_> = self
            .unused_kernel
            .iter()
            .map(|release| format!("the last boot did not start the newest kernel, {release}"))
            .chain(self.reasons.iter().cloned())
            .collect();
        (!reasons.is_empty()).then(|| abridged(&reasons))
    }

    /// Fails while a package manager is at work. With `for_reboot`, also fails while a program blocks a shutdown.
    pub(super) fn is_idle(&self, for_reboot: bool) -> Result<(), Obstacle> {
        match (&self.installer, &self.inhibitor) {
            (Some(program), _) => Err(Obstacle::Transient(format!(
                "{program} holds the lock of the package manager"
            ))),
            (_, Some(lock)) if for_reboot => Err(Obstacle::Transient(format!("a shutdown is blocked by {lock}"))),
            _ => Ok(()),
        }
    }

    /// Fails unless the host is idle and no package is half installed, since a half installed kernel may not boot. Both obstacles are
    /// transient, because somebody may repair the package meanwhile.
    pub(super) fn can_reboot(&self) -> Result<(), Obstacle> {
        self.is_idle(true)?;
        match &self.unfinished {
            Some(cause) => Err(Obstacle::Transient(cause.clone())),
            None => Ok(()),
        }
    }

    /// The mounts that have ended without a reboot and are not in fstab(5), such as the snapshot of a backup.
    pub(super) fn temporary_mounts(&self, before: &Baseline) -> Vec<String> {
        let mut points = self.lost_mounts(before);
        points.retain(|point| self.boot_id == before.boot_id && !self.fstab.contains(point));
        points
    }

    pub(super) fn lost_mounts(&self, before: &Baseline) -> Vec<String> {
        before
            .mounts
            .iter()
            .filter(|point| !self.mounts.contains(point))
            .cloned()
            .collect()
    }

    pub(super) fn newly_read_only(&self, before: &Baseline) -> Vec<String> {
        self.read_only
            .iter()
            .filter(|point| before.writable_mounts.contains(point))
            .cloned()
            .collect()
    }

    pub(super) fn baseline(&self) -> Baseline {
        let is_writable = |point: &&String| !self.read_only.contains(point);
        Baseline {
            boot_id: self.boot_id.clone(),
            failed_units: [&self.failed_units[..], &self.failed_jobs, &self.restarting].concat(),
            mounts: self.mounts.clone(),
            writable_mounts: self.mounts.iter().filter(is_writable).cloned().collect(),
            running_services: self.running_services.clone(),
            was_booting: self.is_booting,
        }
    }

    pub(super) fn lost_services(&self, before: &Baseline) -> Vec<String> {
        before
            .running_services
            .iter()
            .filter(|unit| !self.running_services.contains(unit))
            .cloned()
            .collect()
    }

    pub(super) fn newly_failed_jobs(&self, before: &Baseline) -> Vec<String> {
        self.failed_jobs
            .iter()
            .filter(|unit| !before.failed_units.contains(unit))
            .cloned()
            .collect()
    }

    /// What fails the default checks of health. A unit that had failed in the baseline already is not held against the host.
    pub(super) fn problems(&self, before: &Baseline) -> Vec<String> {
        let failed = self
            .failed_units
            .iter()
            .filter(|unit| !before.failed_units.contains(unit))
            .map(|unit| format!("unit {unit} has failed"));
        let stopped = self
            .stopped_services
            .iter()
            .filter(|unit| before.running_services.contains(unit))
            .map(|unit| format!("unit {unit} is enabled, and no longer runs"));

        let restarting = self
            .restarting
            .iter()
            .filter(|unit| !before.failed_units.contains(unit))
            .map(|unit| format!("unit {unit} was restarted, and has not lasted 30 s since"));
        let read_only = self
            .newly_read_only(before)
            .into_iter()
            .map(|point| format!("{point} has become read-only; see dmesg(1)"));
        self.lost_mounts(before)
            .into_iter()
            .map(|point| format!("{point} is no longer mounted, and must be mounted again"))
            .chain(read_only)
            .chain(failed)
            .chain(restarting)
            .chain(stopped)
            .chain(self.unhealthy.iter().cloned())
            .collect()
    }
}
