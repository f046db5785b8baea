//! The file `drains` in the state directory, which says which services are *drained*: taken out of their load balancer. Unlike the rest
//! of the state of a service, an entry here outlasts the rule of the service. A drained service is *retired* if it is stopped for good.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::services::decisions::spec::Spec;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::DRAINS;

/// Both maps are indexed by the keys of the services.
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
    /// `cfagent --drain` has drained it, so no run undrains it.
    pub is_held: bool,
    /// It is not meant to run, so no health check can bring it back.
    pub is_retired: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainState {
    InService,
    /// Drained until a run finds it healthy.
    Drained,
    /// Drained until `cfagent --undrain`.
    Held,
    /// It was drained for its stop, and no other service has taken its place.
    Retired,
}

impl Record {
    pub fn read(state: &Path) -> io::Result<Record> {
        Store::peek(&state.join(DRAINS)).map(Option::unwrap_or_default)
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
        Store::open(state)?.update(DRAINS, change)
    }

    /// Stores the rules of this run. If the record is damaged, any of these services may be drained, so all are recorded as drained.
    pub fn set_rules(state: &Path, rules: &BTreeMap<String, Spec>) -> io::Result<()> {
        let is_damaged = Record::read(state).is_err();
        Record::update(state, |record| {
            record.rules.clone_from(rules);
            if is_damaged {
                for spec in rules.values() {
                    record.add(spec);
                }
            }
        })
    }

    /// Records a service that has been started as drained, so that its undrain commands run at the end of the run. Its balancer may not
    /// know it yet, or it may replace a retired service, whose drain is still in effect.
    pub fn note_start(state: &Path, spec: &Spec) -> io::Result<()> {
        Record::update(state, |record| record.add(spec))
    }

    /// Sets whether a drained service is retired. Its drain may have taken the whole host out, and it will never be undrained. So each
    /// service that is meant to run is recorded as drained too, and its undrain brings the host back.
    pub(super) fn set_retired(&mut self, key: &str, is_retired: bool) {
        self.drained
            .entry(key.into())
            .and_modify(|drained| drained.is_retired = is_retired);
        if is_retired {
            for rule in self.rules.clone().values().filter(|rule| rule.running) {
                self.add(rule);
            }
        }
    }

    /// Removes a service after the undrain commands of its `rule` have run. A retired service is removed too if these commands include
    /// all that it owes.
    pub(super) fn remove(&mut self, rule: &Spec) {
        let is_covered =
            |other: &Drained| other.is_retired && other.owed.iter().all(|command| rule.undrain.contains(command));
        self.drained
            .retain(|key, other| key != rule.key() && !is_covered(other));
    }

    /// Records a service as drained. `cfagent --drain` holds the whole host, so a service that is added later is held too.
    pub(super) fn add(&mut self, spec: &Spec) {
        let is_held = self.drained.values().any(|drained| drained.is_held);
        let drained = self.drained.entry(spec.key().into()).or_default();
        drained.owed.retain(|command| !spec.undrain.contains(command));
        drained.owed.extend_from_slice(&spec.undrain);
        drained.spec = spec.clone();
        drained.is_retired = false;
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
