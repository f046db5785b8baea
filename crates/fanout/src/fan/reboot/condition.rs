//! The condition of a host, from the lines that `look` in host.sh prints.

use super::cluster::{Cluster, Obstacle};
use super::record::Baseline;
use dsau_base::log::clean;

/// Tells the lines of host.sh from those of a login script.
const PREFIX: &str = "dsau-reboot ";

#[derive(Clone, Debug, Default)]
pub struct Condition {
    pub(super) boot_id: String,
    pub(super) hostname: String,
    pub(super) is_root: bool,
    /// systemd has not finished the boot.
    pub(super) is_booting: bool,
    pub(super) is_stopping: bool,
    /// The tasks of this or another run that have not ended.
    pub(super) tasks: Vec<String>,
    pub reboot_needed: Option<bool>,
    /// Who has paused the host or another node of its cluster, and why.
    pub(super) pause: Option<String>,
    failed_units: Vec<String>,
    /// The daemons that are not started on demand: those that run, and those that are enabled and stopped.
    running_services: Vec<String>,
    stopped_services: Vec<String>,
    /// A sentence for each service of the policy that fails its checks.
    pub unhealthy: Vec<String>,
    /// Its agent is too old to check the services of its policy.
    pub has_old_agent: bool,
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
                "pause" => condition.pause = Some(value),
                "unit" => condition.failed_units.push(value),
                "running" => condition.running_services.push(value),
                "stopped" => condition.stopped_services.push(value),
                "unhealthy" => condition.unhealthy.push(value),
                "old-agent" => condition.has_old_agent = true,
                "quorum-server" => condition.is_quorum_server = true,
                "node" => condition.cluster = Some(Cluster::of_node(value)),
                "status" => condition.cluster.as_mut()?.read_status(&value),
                "preview" => condition.cluster.as_mut()?.read_preview(&value),
                "end" => return Some(condition).filter(|condition| !condition.boot_id.is_empty()),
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

    /// The cluster packages that run on it.
    pub fn packages(&self) -> Vec<&str> {
        self.cluster.iter().flat_map(Cluster::own_packages).collect()
    }

    /// Why its cluster cannot do without it.
    pub fn cluster_obstacle(&self) -> Option<String> {
        let obstacle = self.cluster.as_ref()?.can_spare_node().err().map(Obstacle::into_text);
        obstacle.or_else(|| self.pause.clone())
    }

    pub(super) fn baseline(&self) -> Baseline {
        Baseline {
            failed_units: self.failed_units.clone(),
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

    /// What fails the default checks of health.
    pub(super) fn problems(&self, before: &Baseline) -> Vec<String> {
        let failed = self
            .failed_units
            .iter()
            .filter(|unit| !before.failed_units.contains(unit));
        let failed = failed.map(|unit| format!("unit {unit} has failed"));
        let stopped = self
            .stopped_services
            .iter()
            .filter(|unit| before.running_services.contains(unit));
        let stopped = stopped.map(|unit| format!("unit {unit} is enabled, and no longer runs"));
        failed.chain(stopped).chain(self.unhealthy.iter().cloned()).collect()
    }
}
