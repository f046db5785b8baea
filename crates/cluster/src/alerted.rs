//! The record of the alerts that the nodes have sent. They are about failovers, and about the absence of the configuration master,
//! which runs as a package of the cluster.
//!
//! Any node may send such an alert, because any may be the one that is left. Each has a copy of the record on its own disk. The sender
//! locks and merges the copies of all nodes that answer, and replaces them after the delivery. So one alert is sent, with or without
//! quorum. Nodes that cannot reach each other may both send it.

use std::collections::BTreeSet;
use std::fs;
use std::io;

use serde::{Deserialize, Serialize};

use crate::history::Event;
use dsau_base::sys::{Paths, replace};

const FILE: &str = "/var/adm/cmcluster/alerted";
/// In milliseconds. An older failover is not reported, and need not be remembered.
const MAX_AGE: u64 = 7 * 24 * 3600 * 1000;

/// One node's copy of the record. The names of the fields are part of the file format and of the protocol between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Alerted {
    /// When the last alert about the master was sent, in milliseconds since 1970; always later than the one before.
    changed: u64,
    /// Whether the last alert about the master said that there is no master.
    is_master_down: bool,
    /// The [`Event::order`] and the [`Event::origin`] of each failover that has been reported.
    failovers: BTreeSet<(u64, String)>,
}

/// What is known of the master now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MasterState {
    /// The master is running on the named node.
    Running(String),
    /// The master is away for maintenance, and is expected to return.
    Expected,
    Down,
}

/// What has not been reported yet.
#[derive(Debug, PartialEq, Eq)]
pub struct News<'a> {
    /// The state of the master, if the last alert said the opposite.
    pub master: Option<MasterState>,
    pub failovers: Vec<&'a Event>,
}

impl News<'_> {
    pub fn is_empty(&self) -> bool {
        self.master.is_none() && self.failovers.is_empty()
    }
}

fn identity(event: &Event) -> (u64, String) {
    (event.order, event.origin.clone())
}

impl Alerted {
    /// The copy of this node. If it is missing or damaged, those of the other nodes replace it.
    pub fn read(paths: &Paths) -> Alerted {
        let bytes = fs::read(paths.at(FILE)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    pub(crate) fn write(&self, paths: &Paths) -> io::Result<()> {
        if *self == Alerted::read(paths) {
            return Ok(());
        }

        let file = paths.at(FILE);
        if let Some(directory) = file.parent() {
            fs::create_dir_all(directory)?;
        }
        replace(&file, &serde_json::to_vec(self)?, 0o600)
    }

    /// Removes the record when the node leaves its cluster.
    pub(crate) fn remove(paths: &Paths) {
        let _ = fs::remove_file(paths.at(FILE));
    }

    /// Adds the copy of another node.
    pub fn merge(&mut self, other: Alerted) {
        if other.changed > self.changed {
            self.changed = other.changed;
            self.is_master_down = other.is_master_down;
        }
        self.failovers.extend(other.failovers);
    }

    /// What a new alert would have to report. `now` is in milliseconds since 1970.
    pub fn news<'a>(&self, master: MasterState, events: &'a [Event], now: u64) -> News<'a> {
        let has_changed = match master {
            MasterState::Running(_) => self.is_master_down,
            MasterState::Expected => false,
            MasterState::Down => !self.is_master_down,
        };
        let failovers = events
            .iter()
            .filter(|event| event.is_failover() && now.saturating_sub(event.order) < MAX_AGE)
            .filter(|event| !self.failovers.contains(&identity(event)))
            .collect();

        News {
            master: has_changed.then_some(master),
            failovers,
        }
    }

    /// Notes that an alert has been delivered.
    pub fn add(&mut self, news: &News<'_>, now: u64) {
        if let Some(master) = &news.master {
            self.changed = now.max(self.changed.saturating_add(1));
            self.is_master_down = *master == MasterState::Down;
        }

        self.failovers.extend(news.failovers.iter().copied().map(identity));
        // Forget a failover only after twice `MAX_AGE`. A node whose clock is behind would otherwise report it again.
        self.failovers
            .retain(|(order, _)| now.saturating_sub(*order) < 2 * MAX_AGE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::EventKind;

    /// Has the first node check, and the others take part. Returns whether it sends an alert.
    fn check(nodes: &[&Paths], master: &MasterState, events: &[Event], now: u64) -> bool {
        let mut alerted = Alerted::default();
        for node in nodes {
            alerted.merge(Alerted::read(node));
        }

        let news = alerted.news(master.clone(), events, now);
        alerted.add(&news, now);
        for node in nodes {
            alerted.write(node).unwrap();
        }
        !news.is_empty()
    }

    #[test]
    fn each_change_is_reported_once_by_any_node() {
        let top = tempfile::tempdir().unwrap();
        let [n1, n2, n3] = &["1", "2", "3"].map(|name| Paths::under(top.path().join(name)));
        let running = MasterState::Running("n1".into());

        // The clock runs backwards, and nodes miss alerts.
        for (nodes, master, now, expected) in [
            (vec![n1, n2, n3], &running, 90, false),
            (vec![n1, n2, n3], &MasterState::Expected, 80, false),
            (vec![n2, n3], &MasterState::Down, 70, true),
            (vec![n1, n3], &MasterState::Down, 60, false),
            (vec![n1, n3], &MasterState::Expected, 50, false),
            (vec![n1, n3], &running, 40, true),
            (vec![n2, n1], &running, 30, false),
        ] {
            assert_eq!(check(&nodes, master, &[], now), expected, "{now}");
        }
    }

    #[test]
    fn failover_is_reported_once_even_if_its_event_is_late() {
        let top = tempfile::tempdir().unwrap();
        let node = Paths::under(top.path());
        let failover = |order| Event {
            order,
            kind: EventKind::Moved,
            ..Event::default()
        };

        for (orders, now, expected) in [
            (vec![20], 30, true),
            (vec![20], 40, false),
            (vec![10, 20], 50, true),
            (vec![10, 20, 30], 30 + MAX_AGE, false),
        ] {
            let events: Vec<_> = orders.into_iter().map(failover).collect();
            assert_eq!(check(&[&node], &MasterState::Expected, &events, now), expected, "{now}");
        }
    }
}
