//! Recording events, and exchanging them with the other nodes.
//!
//! A node publishes its latest event in a private attribute, which causes no transition. The others copy it from there. If they
//! have missed the event before it, or cannot read the value, they fetch the whole history of that node over ssh.
//!
//! The DC is the node that Pacemaker has elected as its designated controller.

use std::collections::BTreeMap;

use super::cause::Facts;
use super::claim::Claim;
use super::event::Cause;
use super::membership::readiness_changes;
use super::{Event, EventKind, History, store, trap};
use crate::configuration::Configuration;
use crate::engine::{Engine, EngineState, LocalRunner, RecentState, escape_non_ascii, has_value};
use crate::readiness::Readiness;
use dsau_base::sys::{Paths, clock};

/// The private attribute with the latest event of a node.
const LATEST: &str = "sg-event";
/// The longest cause in characters; an SNMP DisplayString holds 255 bytes.
const MAX_CAUSE: usize = 240;

/// Copies the history of these nodes to the recorder: [`crate::node::fetch_history`]. Only methods that take it can wait for ssh.
pub type Fetch = fn(&Recorder<'_>, &[&str]);

/// The cluster at the beginning of an action. By the end of the action, its cause is no longer visible.
#[derive(Debug, Default)]
pub struct Observation {
    /// Milliseconds since 1970.
    time: u64,
    state: EngineState,
    claims: Vec<Claim>,
}

impl Observation {
    /// What is known now. It uses no ssh, which could hold up the action.
    pub fn now(recorder: &Recorder<'_>) -> Observation {
        Observation::with(recorder, &RecentState::default())
    }

    pub(crate) fn with(recorder: &Recorder<'_>, state: &RecentState) -> Observation {
        Observation {
            time: clock::milliseconds().unsigned_abs(),
            claims: recorder.claims(),
            state: state.get().unwrap_or_default(),
        }
    }
}

/// The latest event of each running node.
#[derive(Debug, Default)]
pub(super) struct Published {
    pub events: BTreeMap<String, Event>,
    /// The values that are not events, by node.
    pub unreadable: BTreeMap<String, String>,
}

impl Published {
    pub fn parse(values: BTreeMap<String, String>) -> Published {
        let mut published = Published::default();
        for (node, value) in values.into_iter().filter(|(_, value)| has_value(value)) {
            match serde_json::from_str(&value) {
                Ok(event) => {
                    published.events.insert(node, event);
                }
                Err(_) => {
                    published.unreadable.insert(node, value);
                }
            }
        }
        published
    }
}

/// The history of a node in a cluster. Its failures are logged and never fail a package.
pub struct Recorder<'a> {
    pub(crate) paths: &'a Paths,
    pub(crate) configuration: &'a Configuration,
    pub(crate) node: &'a str,
    pub(super) history: History,
}

impl<'a> Recorder<'a> {
    /// `node`: the name of this node.
    pub fn new(paths: &'a Paths, configuration: &'a Configuration, node: &'a str) -> Self {
        Recorder {
            paths,
            configuration,
            node,
            history: History::new(paths),
        }
    }

    /// Keeps other events of a package on this node waiting until the result is dropped.
    pub fn lock_package(&self, package: &str) -> Option<std::fs::File> {
        self.history.lock(&format!("package-{package}")).ok()
    }

    pub(super) fn events(&self) -> Vec<Event> {
        self.history.read().unwrap_or_default()
    }

    fn latest_own_event(&self) -> Option<Event> {
        self.events().into_iter().rfind(|event| event.origin == self.node)
    }

    fn facts<'s>(&'s self, observation: &'s Observation, events: &'s [Event]) -> Facts<'s> {
        Facts {
            configuration: self.configuration,
            state: &observation.state,
            events,
            claims: &observation.claims,
            now: observation.time,
        }
    }

    /// Records the start of a package on this node, or why it has failed. `before`: the cluster when the start began.
    pub fn started(&self, package: &str, before: &Observation, failure: Option<&str>, fetch: Fetch) {
        self.synchronize(fetch);
        if let Some(event) = self.facts(before, &self.events()).start(package, self.node, failure) {
            self.record(event);
        }
    }

    /// Records the halt of a package on this node, or why it has failed. `before`: the cluster when the halt began. It uses no ssh.
    pub fn halted(&self, package: &str, before: &Observation, failure: Option<&str>) {
        // Wait until a start that has just ended has been recorded.
        drop(self.lock_package(package));

        // Events after a gap are not stored yet, but they help to find the cause.
        let unconnected = self.import(self.published().events);
        let mut events = self.events();
        events.extend(unconnected);
        events.sort_by_key(|event| event.order);
        if let Some(event) = self.facts(before, &events).halt(package, self.node, failure) {
            self.record(event);
        }
    }

    /// The periodic work of each node. The DC also records what no agent can: changes of nodes, and packages lost with them.
    pub fn maintain(&self, state: &EngineState, fetch: Fetch) {
        self.expire_claims();
        self.synchronize(fetch);
        if state.dc.as_deref() == Some(self.node) {
            // Query the state again, after reading the events. With a state that is older than the events, a package that has just
            // started would count as lost.
            let events = self.events();
            let observation = Observation::now(self);
            for event in self.facts(&observation, &events).node_changes() {
                self.record(event);
            }
        }
    }

    /// Records that a service of a package is started again on this node.
    pub fn restarted(&self, package: &str, why: &str) {
        let kind = EventKind::Restarted;
        let node = Some(self.node);
        self.record(Event::new(kind, Some(package), None, node, Cause::automatic(why)));
    }

    /// On the DC: records the nodes whose readiness differs from their latest such event.
    pub fn note_readiness(&self, readiness: &Readiness<'_>) {
        if readiness.state.dc.as_deref() == Some(self.node) {
            let events: Vec<_> = self.events().into_iter().map(Event::restored).collect();
            for event in readiness_changes(readiness, &events) {
                self.record(event);
            }
        }
    }

    /// Brings the history of this node up to date with the running nodes. Returns those whose published event cannot be read; their
    /// history is fetched once for each new value.
    pub fn synchronize(&self, fetch: Fetch) -> Vec<String> {
        // Of many packages that start together, the first one fetches for all.
        let _lock = self.history.lock("fetch");
        let Published { events, mut unreadable } = self.published();
        // Publish the latest event of this node again if the attribute does not have it, as after a halt of the node.
        if let Some(latest) = self.latest_own_event()
            && events.get(self.node) != Some(&latest)
        {
            self.publish();
        }

        let gaps = self.import(events);
        let mut nodes: Vec<&str> = gaps.iter().map(|event| event.origin.as_str()).collect();
        unreadable.remove(self.node);
        for (node, value) in &unreadable {
            if self.history.note_unreadable(node, value) {
                log(&format!(
                    "cannot read the latest event of {node}; fetching its history over ssh"
                ));
                nodes.push(node);
            }
        }
        fetch(self, &nodes);
        unreadable.into_keys().collect()
    }

    /// Adds events of other nodes. Known ones are ignored.
    pub(crate) fn merge(&self, events: Vec<Event>) {
        warn(self.history.merge(events));
    }

    pub(super) fn published(&self) -> Published {
        Published::parse(Engine::new(&LocalRunner).private_attribute(LATEST).unwrap_or_default())
    }

    /// Stores the published events that continue the history of this node. An event whose predecessor is missing comes after a "gap".
    /// Such events are not stored, but returned.
    pub(super) fn import(&self, published: BTreeMap<String, Event>) -> Vec<Event> {
        let known = self.events();
        let has = |origin: &str, order: u64| {
            // An event that is older than all of a full history has been dropped from it, and so is not missing.
            let expired = known.len() >= store::KEPT && order < known[0].order;
            expired || known.iter().any(|event| event.order == order && event.origin == origin)
        };
        let (next, gaps): (Vec<Event>, Vec<Event>) = published
            .into_values()
            .filter(|event| !has(&event.origin, event.order))
            .partition(|event| event.previous.is_none_or(|previous| has(&event.origin, previous)));
        if !next.is_empty() {
            self.merge(next);
        }
        gaps
    }

    /// Adds an event to the history of this node, and publishes it. Returns the event as it was stored, or `None` if it could not be
    /// written.
    pub(super) fn record(&self, event: Event) -> Option<Event> {
        let cause: String = dsau_base::log::clean(&event.cause).chars().take(MAX_CAUSE).collect();
        let event = Event {
            origin: self.node.to_string(),
            cause: cause.into(),
            ..event
        };
        let entry = warn(self.history.append(event.clone().stored()));
        if entry.is_some() {
            self.publish();
        }

        // Commands write their own line to the system log.
        if event.kind != EventKind::Command {
            log(&event.to_string());
            trap::send(self.paths, &self.configuration.cluster.name, &event);
        }
        entry
    }

    fn publish(&self) {
        // Without the lock, an older event could overwrite a newer one.
        let _lock = self.history.lock("publish");
        if let Some(json) = self
            .latest_own_event()
            .and_then(|event| serde_json::to_string(&event).ok())
        {
            // This fails while the node is halted. It is repeated when the node runs.
            let _ = Engine::new(&LocalRunner).set_private_attribute(LATEST, &escape_non_ascii(&json));
        }
    }
}

pub(super) fn log(text: &str) {
    dsau_base::log::notice(c"cmcld", text);
}

pub(super) fn warn<T>(result: std::io::Result<T>) -> Option<T> {
    let report = |error| log(&format!("cannot write the cluster history: {error}"));
    result.map_err(report).ok()
}
