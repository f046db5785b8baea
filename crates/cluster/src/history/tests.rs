use std::io::Write;

use super::cause::Facts;
use super::claim::{Action, Claim, Plan};
use super::*;
use crate::configuration::Configuration;
use crate::engine::{EngineNode, EngineState, Failure, Fencing, Resource};
use crate::files::{read_cluster, read_package};
use crate::status::Selection;
use crate::status::history::entries;
use dsau_base::sys::Paths;
use dsau_base::sys::session::ProcessId;

/// Two nodes, the package `web`, which has started on n1, and the events so far.
struct Cluster {
    configuration: Configuration,
    state: EngineState,
    events: Vec<Event>,
    claims: Vec<Claim>,
    now: u64,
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
            claims: Vec::new(),
            now: 0,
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
            claims: &self.claims,
            now: self.now,
        };
        for event in events(facts) {
            let order = self.events.len() as u64;
            self.events.push(Event {
                order,
                time: self.now,
                ..event
            });
        }
    }

    /// Begins a command.
    fn command(&mut self, line: &str) -> &mut Claim {
        let command = Event {
            cause: line.to_string().into(),
            user: Some("ann@n2".into()),
            targets: line.split(' ').skip(1).map(String::from).collect(),
            ..Event::default()
        };
        self.record(|_| [command]);
        self.claims.push(Claim {
            command: self.events.last().unwrap().clone(),
            process: ProcessId { pid: 1, start: 0 },
            members: 2,
            earlier: Plan::new(),
            outstanding: None,
        });
        self.claims.last_mut().unwrap()
    }

    /// Ends the latest command with a failure.
    fn fail(&mut self) {
        let failure = self.claims.pop().unwrap().command.failure("failed");
        self.record(|_| [failure]);
    }

    fn permit(&mut self, node: &str) {
        self.state
            .attributes
            .insert((node.into(), "sg-run-web".into()), "1".into());
    }

    /// n1 is gone; Pacemaker has fenced it, or was told that it is off.
    fn remove_n1(&mut self, confirmed: bool) {
        (self.state.nodes[0].online, self.state.nodes[0].expected_up) = (false, false);
        self.state.resources[0].nodes.clear();
        self.state.fencing = vec![Fencing {
            node: "n1".into(),
            status: "success".into(),
            confirmed,
            ..Fencing::default()
        }];
        self.record(|facts| facts.node_changes());
    }

    /// Adds a package that needs `web`.
    fn add_dependent(&mut self) {
        let text = "PACKAGE_NAME app\nNODE_NAME *\nRUN_SCRIPT /s\nHALT_SCRIPT /s\nDEPENDENCY_NAME d\nDEPENDENCY_CONDITION web = UP\n\
                    DEPENDENCY_LOCATION SAME_NODE\n";
        self.configuration
            .packages
            .push(read_package("p", text.as_bytes()).unwrap().config);
    }

    fn last(&self) -> String {
        self.events.last().unwrap().to_string()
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

fn plan(action: Action) -> Plan {
    Plan::from([(action, "web".to_string())])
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
    cluster.permit("n2");
    cluster.command("cmmodpkg -e web").earlier = plan(Action::Start);
    cluster.record(|facts| facts.start("web", "n2", None));
    let expected = [
        "package web halted on n1: cmhaltpkg web (by ann@n2)",
        "package web started on n2: cmrunpkg web (by ann@n2)",
    ];
    assert_eq!(cluster.shown(), expected);
}

#[test]
fn move_command_causes_the_halt_and_the_start() {
    let mut cluster = Cluster::new("");
    cluster.command("cmrunpkg --move web");
    cluster.state.resources[0].target_role = Some("Stopped".into());
    cluster.record(|facts| facts.halt("web", "n1", None));
    cluster.permit("n2");
    cluster.record(|facts| facts.start("web", "n2", None));
    let expected = [
        "package web halted on n1: cmrunpkg --move web (by ann@n2)",
        "package web started on n2: cmrunpkg --move web (by ann@n2)",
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

/// The cause of the start of `web`, which Pacemaker's own tools have halted.
fn start_cause(change: fn(&mut Cluster)) -> String {
    let mut cluster = Cluster::new("");
    cluster.state.resources[0].target_role = Some("Stopped".into());
    cluster.record(|facts| facts.halt("web", "n1", None));
    change(&mut cluster);
    cluster.record(|facts| facts.start("web", "n2", None));
    cluster.last().replace("package web started on n2: ", "")
}

#[test]
fn start_names_the_command_that_caused_it() {
    let deployed = start_cause(|cluster| {
        cluster.command("cmrunnode n1");
        cluster.command("cmdeploypkg web");
        cluster.permit("n2");
    });
    assert_eq!(deployed, "cmdeploypkg web (by ann@n2)");
    let enabled = start_cause(|cluster| cluster.command("cmmodpkg -e web").outstanding = Some(plan(Action::Start)));
    assert_eq!(enabled, "cmmodpkg -e web (by ann@n2)");
    let booted = start_cause(|cluster| cluster.command("boot of n2").command.user = None);
    assert_eq!(booted, "boot of n2");
}

#[test]
fn start_blames_no_other_command() {
    let innocent: [fn(&mut Cluster); 8] = [
        |_| {},
        |cluster| _ = cluster.command("cmmodpkg -e db"),
        |cluster| _ = cluster.command("cmrunnode n1"),
        |cluster| _ = cluster.command("cmrunpkg web"),
        |cluster| cluster.command("cmmodpkg -e web").earlier = plan(Action::Start),
        |cluster| cluster.command("cmmodpkg -e web").outstanding = Some(Plan::new()),
        |cluster| {
            cluster.command("cmmodpkg -e web");
            cluster.fail();
        },
        |cluster| {
            cluster.command("cmmodpkg -e web");
            cluster.command("cmapplyconf web");
        },
    ];
    for (index, change) in innocent.into_iter().enumerate() {
        assert_eq!(start_cause(change), "unknown", "{index}");
    }
}

#[test]
fn failed_command_explains_no_halt() {
    let mut cluster = Cluster::new("");
    cluster.command("cmhaltnode n1");
    cluster.fail();
    cluster.state.nodes[0].standby = true;
    cluster.moves();
    cluster.state.nodes[0].online = false;
    cluster.record(|facts| facts.node_changes());
    let moved = "package web moved from n1 to n2: node n1 is in standby";
    assert_eq!(cluster.shown(), [moved, "node n1 halted: unknown"]);
}

#[test]
fn late_start_completes_no_move() {
    let mut cluster = Cluster::new("");
    cluster.command("cmhaltnode -f n1");
    cluster.state.nodes[0].standby = true;
    cluster.record(|facts| facts.halt("web", "n1", None));
    cluster.now = 60_000;
    cluster.record(|facts| facts.start("web", "n2", None));
    assert_eq!(cluster.last(), "package web started on n2: unknown");
}

#[test]
fn failed_dependent_explains_a_move() {
    let mut cluster = Cluster::new("");
    cluster.add_dependent();
    cluster.record(|facts| facts.start("app", "n1", Some("no disk")));
    cluster.state.failures.push(Failure {
        resource: "app".into(),
        node: "n1".into(),
        ..Failure::default()
    });
    cluster.command("cmmodpkg -e app");
    cluster.claims[0].earlier = plan(Action::Start);
    cluster.moves();
    assert_eq!(cluster.last(), "package web moved from n1 to n2: dependent app failed");
}

#[test]
fn dependent_halts_only_for_a_known_reason() {
    let cause = |package| {
        let mut cluster = Cluster::new(package);
        cluster.add_dependent();
        cluster.record(|facts| facts.halt("app", "n1", None));
        cluster.events.pop().unwrap().cause.to_string()
    };
    assert_eq!(cause(""), "unknown");
    assert_eq!(
        cause("FAILBACK_POLICY AUTOMATIC\n"),
        "dependency web halts: failback to n2"
    );
}

#[test]
fn only_a_device_fences() {
    let shown = |confirmed| {
        let mut cluster = Cluster::new("");
        cluster.remove_n1(confirmed);
        cluster.record(|facts| facts.start("web", "n2", None));
        cluster.shown().join("; ")
    };
    let fenced = "node n1 failed: not responding; fenced; package web moved from n1 to n2: node n1 failed";
    assert_eq!(shown(false), fenced);
    let confirmed = "node n1 halted: confirmed as off; package web moved from n1 to n2: node n1 confirmed as off";
    assert_eq!(shown(true), confirmed);
}

#[test]
fn halt_that_is_noticed_late_keeps_both_causes() {
    let mut cluster = Cluster::new("");
    cluster.command("reboot of n2");
    cluster.command("cmrunnode n2");
    (cluster.state.nodes[1].online, cluster.state.nodes[1].expected_up) = (false, false);
    cluster.record(|facts| facts.node_changes());
    assert!(cluster.last().starts_with("node n2 halted: reboot of n2"));
    cluster.state.nodes[1].online = true;
    cluster.record(|facts| facts.node_changes());
    assert_eq!(cluster.last(), "node n2 joined: cmrunnode n2 (by ann@n2)");
}

#[test]
fn unseen_node_has_not_failed() {
    let mut cluster = Cluster::new("");
    let node = &mut cluster.state.nodes[0];
    (node.online, node.expected_up, node.unclean) = (false, false, true);
    cluster.record(|facts| facts.node_changes());
    assert_eq!(cluster.shown(), [""; 0]);
}

#[test]
fn commands_keep_their_form() {
    let old = r#"{"line":"cmhaltpkg web","user":"ann@n2","targets":["web"]}"#;
    let command: Command = serde_json::from_str(old).unwrap();
    assert!(matches!(command, Command::Begin { .. }));
    assert_eq!(serde_json::to_string(&command).unwrap(), old);
    for command in [Command::End { succeeded: true }, Command::Copy { events: Vec::new() }] {
        let json = serde_json::to_string(&command).unwrap();
        assert_eq!(serde_json::from_str::<Command>(&json).unwrap(), command);
    }
}

#[test]
fn unreadable_event_is_noticed_once() {
    let event = serde_json::to_string(&Event::default()).unwrap();
    let values = [
        ("n1", event.clone()),
        ("n2", event.replace('"', "\\\"")),
        ("n3", String::new()),
    ];
    let published = recorder::Published::parse(values.map(|(node, value)| (node.to_string(), value)).into());
    assert_eq!(Vec::from_iter(published.events.into_keys()), ["n1"]);
    assert_eq!(Vec::from_iter(published.unreadable.into_keys()), ["n2"]);

    let root = tempfile::tempdir().unwrap();
    let history = History::new(&Paths::under(root.path()));
    let _lock = history.lock("fetch").unwrap();
    assert_eq!(
        ["a", "a", "b"].map(|value| history.note_unreadable("n2", value)),
        [true, false, true]
    );
}

#[test]
fn snmp_engine_is_stable_and_its_clock_advances() {
    assert_eq!(trap::engine_id("n1"), "0x80001f88046e31");
    assert_eq!(trap::engine_id(&"n".repeat(39)).len(), 2 + 2 * 32);
    assert_eq!([86_399_000, 86_400_000].map(trap::engine_clock), ["1,86400", "2,1"]);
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

#[test]
fn new_kinds_of_events_are_stored_as_commands() {
    let cause = event::Cause::automatic("service db exited: status 1");
    let event = Event::new(EventKind::Restarted, Some("db"), None, Some("n1"), cause);
    let stored = event.clone().stored();
    assert!(stored.kind == EventKind::Command && stored.program().is_none() && stored.node().is_none());
    assert_eq!(stored.restored(), event);
}
