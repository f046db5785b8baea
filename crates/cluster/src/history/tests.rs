use std::io::Write;

use super::cause::Facts;
use super::*;
use crate::configuration::Configuration;
use crate::engine::{EngineNode, EngineState, Resource};
use crate::files::{read_cluster, read_package};
use crate::status::Selection;
use dsau_base::sys::Paths;

/// Two nodes, the package `web`, which has started on n1, and the events so far.
struct Cluster {
    configuration: Configuration,
    state: EngineState,
    events: Vec<Event>,
}

impl Cluster {
    fn new(package: &str) -> Cluster {
        let node = |number| format!("NODE_NAME n{number}\nNETWORK_INTERFACE e\nHEARTBEAT_IP 10.0.0.{number}\n");
        let cluster = format!("CLUSTER_NAME c\nQS_HOST qs\n{}{}", node(1), node(2));
        let package = format!("PACKAGE_NAME web\nNODE_NAME n2\nNODE_NAME n1\nRUN_SCRIPT /s\nHALT_SCRIPT /s\n{package}");
        let online = |name: &str| EngineNode {
            name: name.into(),
            online: true,
            expected_up: true,
            ..EngineNode::default()
        };
        let mut cluster = Cluster {
            configuration: Configuration {
                cluster: read_cluster("c", cluster.as_bytes()).unwrap().config,
                packages: vec![read_package("p", package.as_bytes()).unwrap().config],
            },
            state: EngineState {
                quorate: true,
                nodes: vec![online("n1"), online("n2")],
                resources: vec![Resource {
                    id: "web".into(),
                    nodes: vec!["n1".into()],
                    ..Resource::default()
                }],
                ..EngineState::default()
            },
            events: Vec::new(),
        };
        cluster.record(|facts| facts.node_changes());
        cluster.record(|facts| facts.start("web", "n1", None));
        cluster
    }

    fn record<T: IntoIterator<Item = Event>>(&mut self, events: impl FnOnce(Facts<'_>) -> T) {
        let facts = Facts {
            configuration: &self.configuration,
            state: &self.state,
            events: &self.events,
            now: 0,
        };
        for event in events(facts) {
            let order = self.events.len() as u64;
            self.events.push(Event { order, ..event });
        }
    }

    fn command(&mut self, line: &str) {
        let command = Event {
            cause: line.into(),
            user: Some("ann@n2".into()),
            targets: line.split(' ').skip(1).map(String::from).collect(),
            ..Event::default()
        };
        self.record(|_| [command]);
    }

    /// Halts the package on n1 and starts it on n2.
    fn moves(&mut self) {
        self.record(|facts| facts.halt("web", "n1", None));
        self.record(|facts| facts.start("web", "n2", None));
    }

    /// What the table has after the start on n1.
    fn shown(&self) -> Vec<String> {
        let events = entries(&self.events, &Selection::default(), false);
        events.iter().skip(3).map(ToString::to_string).collect()
    }
}

#[test]
fn move_is_one_line_with_the_cause_of_the_halt() {
    let cause = |package: &str, change: fn(&mut Cluster)| {
        let mut cluster = Cluster::new(package);
        change(&mut cluster);
        cluster.moves();
        let shown = cluster.shown().join("\n");
        shown
            .strip_prefix("package web moved from n1 to n2: ")
            .expect(&shown)
            .to_string()
    };
    let halted = cause("", |cluster| {
        cluster.command("cmhaltnode -f n1");
        cluster.state.nodes[0].standby = true;
    });
    assert_eq!(halted, "cmhaltnode -f n1 (by ann@n2)");
    assert_eq!(cause("", |cluster| cluster.state.quorate = false), "quorum lost");
    assert_eq!(cause("FAILBACK_POLICY AUTOMATIC\n", |_| {}), "failback to n2");
    let subnet = cause("SUBNET 10.0.0.0\n", |cluster| {
        let attribute = ("n1".into(), "sg-net-10.0.0.0".into());
        cluster.state.attributes.insert(attribute, "0".into());
    });
    assert_eq!(subnet, "n1 has lost the subnet 10.0.0.0");
}

#[test]
fn halt_by_command_is_not_a_move() {
    let mut cluster = Cluster::new("");
    cluster.command("cmhaltpkg web");
    cluster.state.resources[0].target_role = Some("Stopped".into());
    cluster.record(|facts| facts.halt("web", "n1", None));
    cluster.command("cmrunpkg web");
    cluster.command("cmmodpkg -e web");
    cluster.record(|facts| facts.start("web", "n2", None));
    let expected = [
        "package web halted on n1: cmhaltpkg web (by ann@n2)",
        "package web started on n2: cmrunpkg web (by ann@n2)",
    ];
    assert_eq!(cluster.shown(), expected);
}

#[test]
fn package_is_lost_with_its_node_until_it_starts_elsewhere() {
    let mut cluster = Cluster::new("");
    cluster.state.nodes[0].online = false;
    cluster.state.resources[0].nodes.clear();
    for _ in 0..2 {
        cluster.record(|facts| facts.node_changes());
    }
    let failed = "node n1 failed: not responding";
    assert_eq!(cluster.shown(), [failed, "package web lost on n1: node n1 failed"]);
    cluster.record(|facts| facts.start("web", "n2", None));
    assert_eq!(
        cluster.shown(),
        [failed, "package web moved from n1 to n2: node n1 failed"]
    );
}

#[test]
fn file_survives_a_torn_line_and_stays_bounded() {
    let root = tempfile::tempdir().unwrap();
    let history = History::new(&Paths::under(root.path()));
    let first = history.append(Event::default()).unwrap();
    let file = root.path().join("var/adm/cmcluster/history");
    let mut file = std::fs::File::options().append(true).open(file).unwrap();
    file.write_all(b"{\"order\":1").unwrap();
    let second = history.append(Event::default()).unwrap();
    assert_eq!(second.previous, Some(first.order));
    history.merge(vec![first.clone()]).unwrap();
    assert_eq!(history.read().unwrap(), [first, second]);

    // The clock of the other node is far ahead.
    let other = |order| Event {
        order: u64::MAX / 2 + order,
        origin: "n2".into(),
        ..Event::default()
    };
    history.merge((0..3000).map(other).collect()).unwrap();
    let last = history.append(Event::default()).unwrap();
    let events = history.read().unwrap();
    assert_eq!((events.len(), events.last()), (store::KEPT + 1, Some(&last)));
}
