//! The part of an alert that is about the collection of logs and the cluster of the master.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::fleet::overview::{Fold, Overview};
use dsau_base::log::clean;
use dsau_base::text::counted;

/// What was wrong at one check.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Outages {
    /// The hosts whose logs did not arrive.
    logs: BTreeSet<String>,
    /// Each host with each kind of its problems.
    faults: BTreeSet<(String, String)>,
    /// The reasons for which the cluster was degraded, each as its [`identity`].
    cluster: BTreeSet<String>,
}

/// A reason without its numbers, by which two checks recognize the same problem. A number may be an age, which differs at each check.
/// The digits in a name such as `node2` stay.
fn identity(reason: &str) -> String {
    let is_number = |word: &&str| word.chars().find(|c| c.is_alphanumeric()).is_some_and(char::is_numeric);
    Vec::from_iter(reason.split(' ').filter(|word| !is_number(word))).join(" ")
}

impl Outages {
    pub const FILE: &str = "alerted-outages";

    /// What is wrong now. A host or cluster in maintenance keeps its problems of the last check: it gets no new ones, and loses none that
    /// the maintenance may hide.
    pub fn updated(&self, overview: &Overview) -> Outages {
        let mut now = Outages::default();
        for (name, logs) in &overview.logs.hosts {
            if logs.is_planned {
                now.faults
                    .extend(self.faults.iter().filter(|(host, _)| host == name).cloned());
                now.logs.extend(self.logs.get(name).cloned());
                continue;
            }

            now.faults
                .extend(logs.faults.iter().map(|fault| (name.clone(), identity(fault))));
            if !logs.collected && !logs.faults.is_empty() {
                now.logs.insert(name.clone());
            }
        }

        if let Some(cluster) = &overview.cluster {
            now.cluster = cluster
                .reasons
                .iter()
                .zip(overview.cluster_notes())
                .filter(|(reason, _)| !cluster.planned.contains(reason))
                .map(|(_, note)| identity(&note))
                .collect();
            if !cluster.planned.is_empty() {
                now.cluster.extend(self.cluster.iter().cloned());
            }
        }
        now
    }

    /// What has changed from the last check, `self`, to `overview`. Each item is a part of the alert's subject, with its paragraphs for
    /// the body.
    pub fn news(&self, overview: &Overview, fold: Fold) -> Vec<(String, Vec<String>)> {
        let now = self.updated(overview);
        let mut news = Vec::new();

        // The hosts that have a new kind of fault.
        let worse: BTreeSet<_> = now.faults.difference(&self.faults).map(|(name, _)| name).collect();
        for (collected, what) in [(false, "not collected"), (true, "incomplete")] {
            let mut affected = overview.logs.clone();
            affected
                .hosts
                .retain(|name, logs| logs.collected == collected && worse.contains(name));
            if !affected.hosts.is_empty() {
                let causes = affected
                    .problems()
                    .into_iter()
                    .map(|(cause, hosts)| format!("logs {what}: {}\n    {}", fold(&hosts), clean(cause)));
                let hosts = counted(affected.hosts.len(), "host");
                news.push((format!("logs of {hosts} {what}"), causes.collect()));
            }
        }

        let resumed: Vec<_> = self
            .logs
            .difference(&now.logs)
            .map(String::as_str)
            .filter(|name| overview.logs.hosts.get(*name).is_some_and(|logs| logs.collected))
            .collect();
        if !resumed.is_empty() {
            let subject = format!("logs of {} collected again", counted(resumed.len(), "host"));
            news.push((subject, vec![format!("logs collected again: {}", fold(&resumed))]));
        }

        let has_new_reason = !now.cluster.is_subset(&self.cluster);
        if has_new_reason {
            let reasons: Vec<_> = overview.cluster_notes().iter().map(|note| clean(note)).collect();
            news.push(("cluster degraded".into(), reasons));
        } else if let Some(cluster) = &overview.cluster
            && now.cluster.is_empty()
            && !self.cluster.is_empty()
        {
            news.push((
                "cluster recovered".into(),
                vec![format!("cluster {} is ok", cluster.name)],
            ));
        }
        news
    }
}
