//! The file `drains` in the state directory. It outlasts the rule of a service, unlike the rest of its state.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::services::decisions::spec::Spec;
use dsau_transfer::state::Store;

const FILE: &str = "drains";

/// Both tables go by the keys of the services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// The rules with `drain=` that applied in the last run.
    pub rules: BTreeMap<String, Spec>,
    pub(super) drained: BTreeMap<String, Drained>,
}

/// A service whose drain command has been started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Drained {
    /// The rule that has last drained it.
    pub spec: Spec,
    /// The undrain commands of all rules that have drained it.
    pub owed: Vec<String>,
    /// By `cfagent --drain`.
    pub is_held: bool,
    /// It is not meant to run, so no health check can bring it back.
    pub is_retired: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainState {
    InService,
    /// Until a run finds it healthy.
    Drained,
    /// Until `cfagent --undrain`.
    Held,
    /// It was drained for its stop, and no other service has taken its place.
    Retired,
}

impl Record {
    pub fn read(state: &Path) -> io::Result<Record> {
        Store::peek(&state.join(FILE)).map(Option::unwrap_or_default)
    }

    /// Writes only if something changes, so that a host without such rules has no file.
    pub(super) fn update(state: &Path, change: impl Fn(&mut Record)) -> io::Result<()> {
        if let Ok(old) = Record::read(state) {
            let mut new = old.clone();
            change(&mut new);
            if new == old {
                return Ok(());
            }
        }
        Store::open(state)?.update(FILE, change).map(drop)
    }

    /// If the record is damaged, any of these services may be drained.
    pub fn set_rules(state: &Path, rules: &BTreeMap<String, Spec>) -> io::Result<()> {
        let is_damaged = Record::read(state).is_err();
        Record::update(state, |record| {
            record.rules.clone_from(rules);
            if is_damaged {
                rules.values().for_each(|spec| record.add(spec));
            }
        })
    }

    /// A service that was down may be unknown to its balancer, or may replace one that was drained for its stop.
    pub fn note_start(state: &Path, spec: &Spec) -> io::Result<()> {
        Record::update(state, |record| record.add(spec))
    }

    /// The drain of a retired service may have taken the whole host out, so each remaining service owes its own undrain.
    pub(super) fn set_retired(&mut self, key: &str, is_retired: bool) {
        self.drained
            .entry(key.into())
            .and_modify(|drained| drained.is_retired = is_retired);
        for rule in self.rules.clone().values().filter(|rule| is_retired && rule.running) {
            self.add(rule);
        }
    }

    /// After the undrain of a rule. It also counts for the retired services with the same commands.
    pub(super) fn remove(&mut self, rule: &Spec) {
        let is_covered =
            |other: &Drained| other.is_retired && other.owed.iter().all(|command| rule.undrain.contains(command));
        self.drained
            .retain(|key, other| key != rule.key() && !is_covered(other));
    }

    /// `cfagent --drain` holds the whole host, so it also holds a service that comes later.
    pub(super) fn add(&mut self, spec: &Spec) {
        let is_held = self.drained.values().any(|drained| drained.is_held);
        let drained = self.drained.entry(spec.key().into()).or_default();
        drained.owed.retain(|command| !spec.undrain.contains(command));
        drained.owed.extend_from_slice(&spec.undrain);
        (drained.spec, drained.is_retired) = (spec.clone(), false);
        drained.is_held = is_held;
    }
}

/// The services that are drained, or are meant to run and have `drain=`; by their keys. A run reports an unreadable record.
pub fn states(state: &Path) -> BTreeMap<String, DrainState> {
    let record = Record::read(state).unwrap_or_default();
    let mut states: BTreeMap<_, _> = record
        .rules
        .into_iter()
        .filter(|(_, spec)| spec.running)
        .map(|(key, _)| (key, DrainState::InService))
        .collect();
    for (key, drained) in record.drained {
        if drained.is_held {
            states.insert(key, DrainState::Held);
        } else if drained.is_retired {
            states.insert(key, DrainState::Retired);
        } else {
            states.insert(key, DrainState::Drained);
        }
    }
    states
}
