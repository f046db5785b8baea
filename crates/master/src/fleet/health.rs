//! What the overview shows beside the configuration: the collection of logs, and the cluster of the master.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostLogs {
    /// New entries arrive. A missing text log, earlier losses and a wrong clock are problems that leave this true.
    pub collected: bool,
    pub problems: Vec<String>,
    /// The kinds of those problems that cause an alert.
    #[serde(skip)]
    pub faults: Vec<String>,
    /// The host or the collector is away for maintenance, so the faults cause no alert yet.
    #[serde(skip)]
    pub is_planned: bool,
}

/// The state of the collection of logs. It has no hosts if the master is not a log server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collection {
    /// `csync_wizard --enable clog` is on.
    pub is_required: bool,
    /// The hosts of the overview by their names there, and all others that are collected.
    pub hosts: BTreeMap<String, HostLogs>,
}

impl Collection {
    /// The hosts whose logs do not arrive.
    pub fn stopped(&self) -> Vec<&str> {
        self.hosts
            .iter()
            .filter(|(_, logs)| !logs.collected)
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// Each problem once, with its hosts.
    pub fn problems(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut problems = BTreeMap::<&str, Vec<&str>>::new();
        for (name, logs) in &self.hosts {
            for problem in &logs.problems {
                problems.entry(problem).or_default().push(name);
            }
        }
        problems
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterHealth {
    pub name: String,
    /// Why it is degraded, or why that is unknown; empty if it is ok.
    pub reasons: Vec<String>,
    /// Those of the reasons that maintenance accounts for, so that they cause no alert yet.
    #[serde(skip)]
    pub planned: Vec<String>,
}
