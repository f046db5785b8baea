//! Recording events, and exchanging them with the other nodes.
//!
//! A node publishes its latest event in a private attribute, which causes no transition. The others copy it from there. If they
//! have missed the event before it, they fetch the whole history of that node over ssh.

use std::collections::BTreeMap;

use super::cause::Facts;
use super::{Command, Event, EventKind, History, store, trap};
use crate::configuration::Configuration;
use crate::control::ClusterNodes;
use crate::engine::{Engine, EngineState, LocalRunner};
use crate::node::protocol::{Reply, Request};
use crate::node::{connect, root_ssh};
use dsau_base::sys::Paths;

/// The private attribute with the latest event of a node.
const LATEST: &str = "sg-event";
/// The longest cause in characters; an SNMP DisplayString holds 255 bytes.
const MAX_CAUSE: usize = 240;

/// The state of the cluster and the events so far.
#[derive(Debug, Default)]
pub struct Observation {
    state: EngineState,
    events: Vec<Event>,
}

impl Observation {
    /// What is known when a package halts. It uses no ssh, which could hold up the halt.
    pub fn now(recorder: &Recorder<'_>, package: &str) -> Observation {
        let state = Engine::new(&LocalRunner).state().unwrap_or_default();
        drop(recorder.lock_package(package));
        let unconnected = recorder.import(recorder.published());
        let mut events = recorder.events();
        events.extend(unconnected);
        events.sort_by_key(|event| event.order);
        Observation { state, events }
    }
}

/// The history of a node in a cluster. Its failures are logged and never fail a package.
pub struct Recorder<'a> {
    paths: &'a Paths,
    configuration: &'a Configuration,
    node: &'a str,
    history: History,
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

    fn events(&self) -> Vec<Event> {
        self.history.read().unwrap_or_default()
    }

    fn facts<'s>(&'s self, observation: &'s Observation) -> Facts<'s> {
        Facts {
            configuration: self.configuration,
            state: &observation.state,
            events: &observation.events,
            now: store::now(),
        }
    }

    /// Records a command, as a possible cause of what follows.
    pub fn command(&self, command: &Command) {
        self.import(self.published());
        self.record(Event {
            kind: EventKind::Command,
            cause: command.line.clone(),
            user: Some(command.user.clone()),
            targets: command.targets.clone(),
            ..Event::default()
        });
    }

    /// Records the start of a package on this node, or why it has failed.
    pub fn started(&self, package: &str, failure: Option<&str>) {
        let state = Engine::new(&LocalRunner).state().unwrap_or_default();
        self.synchronize();
        let events = self.events();
        let observation = Observation { state, events };
        if let Some(event) = self.facts(&observation).start(package, self.node, failure) {
            self.record(event);
        }
    }

    /// Records the halt of a package on this node, or why it has failed. `before`: the cluster when the halt began.
    pub fn halted(&self, package: &str, before: &Observation, failure: Option<&str>) {
        if let Some(event) = self.facts(before).halt(package, self.node, failure) {
            self.record(event);
        }
    }

    /// The periodic work of each node. The DC also records what no agent can: changes of nodes, and packages lost with them.
    pub fn maintain(&self, state: &EngineState) {
        self.synchronize();
        if state.dc.as_deref() == Some(self.node) {
            // The state must be newer than the events, or a package that has just started would count as lost.
            let events = self.events();
            let Ok(state) = Engine::new(&LocalRunner).state() else {
                return;
            };
            for event in self.facts(&Observation { state, events }).node_changes() {
                self.record(event);
            }
        }
    }

    /// Brings the history of this node up to date with the running nodes.
    pub fn synchronize(&self) {
        // Of many packages that start together, the first one fetches for all.
        let _lock = self.history.lock("fetch");
        let published = self.published();
        let own = self.events().into_iter().rfind(|event| event.origin == self.node);
        if own.is_some() && published.get(self.node) != own.as_ref() {
            self.publish();
        }
        let gaps = self.import(published);
        self.fetch(&gaps.iter().map(|event| event.origin.as_str()).collect::<Vec<_>>());
    }

    /// Copies the history of these nodes over ssh, as far as they answer.
    pub fn fetch(&self, nodes: &[&str]) {
        let cluster = &self.configuration.cluster;
        let others = nodes.iter().filter(|node| **node != self.node);
        let targets = others.filter_map(|node| Some((*node, cluster.node(node)?.ips())));
        let (members, _) = connect(targets, self.node, &root_ssh(), self.paths);
        let name = cluster.name.to_string();
        for reply in (ClusterNodes { name, members }).ask_all(&Request::History) {
            if let Ok(Reply::History { events }) = reply {
                warn(self.history.merge(events));
            }
        }
    }

    /// The latest event of each running node.
    fn published(&self) -> BTreeMap<String, Event> {
        let values = Engine::new(&LocalRunner).private_attribute(LATEST).unwrap_or_default();
        let parse = |(node, value): (String, String)| Some((node, serde_json::from_str(&value).ok()?));
        values.into_iter().filter_map(parse).collect()
    }

    /// Copies the published events that continue the known ones. Returns those after a gap.
    fn import(&self, published: BTreeMap<String, Event>) -> Vec<Event> {
        let known = self.events();
        let has = |origin: &str, order: u64| {
            let expired = known.len() >= store::KEPT && order < known[0].order;
            expired || known.iter().any(|event| event.order == order && event.origin == origin)
        };
        let new = published.into_values().filter(|event| !has(&event.origin, event.order));
        let (next, gaps): (Vec<Event>, Vec<Event>) =
            new.partition(|event| event.previous.is_none_or(|previous| has(&event.origin, previous)));
        if !next.is_empty() {
            warn(self.history.merge(next));
        }
        gaps
    }

    fn record(&self, event: Event) {
        let event = Event {
            origin: self.node.to_string(),
            cause: dsau_base::log::clean(&event.cause).chars().take(MAX_CAUSE).collect(),
            ..event
        };
        if warn(self.history.append(event.clone())).is_some() {
            self.publish();
        }
        // Commands write their own line to the system log.
        if event.kind != EventKind::Command {
            dsau_base::log::notice(c"cmcld", &event.to_string());
            trap::send(self.paths, &self.configuration.cluster.name, &event);
        }
    }

    fn publish(&self) {
        // Without the lock, an older event could overwrite a newer one.
        let _lock = self.history.lock("publish");
        let latest = self.events().into_iter().rfind(|event| event.origin == self.node);
        if let Some(json) = latest.and_then(|event| serde_json::to_string(&event).ok()) {
            // This fails while the node is halted. It is repeated when the node runs.
            let _ = Engine::new(&LocalRunner).set_private_attribute(LATEST, &escape_non_ascii(&json));
        }
    }
}

/// Some versions of Pacemaker damage other characters than ASCII.
fn escape_non_ascii(json: &str) -> String {
    let mut escaped = String::new();
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => escaped.push(char::from(byte)),
            _ => escaped.push_str(&format!("\\u{unit:04x}")),
        }
    }
    escaped
}

fn warn<T>(result: std::io::Result<T>) -> Option<T> {
    let log = |error| dsau_base::log::notice(c"cmcld", &format!("cannot write the cluster history: {error}"));
    result.map_err(log).ok()
}
