use super::report::Scope;
use super::*;
use crate::applied::Applied;
use crate::configuration::Configuration;
use crate::engine::{EngineNode, EngineState, Resource, ServerConnection};
use crate::package::Inspection;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const UID: &str = "the ID of user db";

/// Three healthy nodes with two links and a quorum server; db runs on n2.
struct Site {
    configuration: Configuration,
    state: EngineState,
    reports: Reports,
}

impl Site {
    fn new() -> Site {
        let node = |n| {
            format!(
                "NODE_NAME n{n}\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 10.1.0.{n}\nNETWORK_INTERFACE eth1\nHEARTBEAT_IP 10.2.0.{n}\n"
            )
        };
        let applied = Applied {
            cluster: format!("CLUSTER_NAME c\nQS_HOST qs\n{}", [1, 2, 3].map(node).concat()),
            packages: [("db".into(), "package_name db\nnode_name *\nsystemd_unit db\n".into())].into(),
            ..Applied::default()
        };

        let node = |id| EngineNode {
            id,
            name: format!("n{id}"),
            online: true,
            ..EngineNode::default()
        };
        let db = Resource {
            id: "db".into(),
            agent: "ocf:dsau:package".into(),
            role: "Started".into(),
            nodes: vec!["n2".into()],
            ..Resource::default()
        };
        let mut site = Site {
            configuration: Configuration::read(&applied).unwrap(),
            state: EngineState {
                nodes: [1, 2, 3].map(node).into(),
                resources: vec![db],
                ..EngineState::default()
            },
            reports: Reports::new(),
        };

        for node in NODES {
            let inspection = Inspection {
                values: [(UID.into(), "801".into())].into(),
                ..Inspection::default()
            };
            let mut report = Report {
                check: Some(Check {
                    scope: site.scope(node),
                    packages: [("db".into(), inspection)].into(),
                    ..Check::default()
                }),
                ..Report::default()
            };
            report.connections.server = Some(ServerConnection {
                host: "qs".into(),
                is_voting: true,
                requires_tls: false,
                ..ServerConnection::default()
            });
            site.reports.insert(node.into(), report);
        }
        site
    }

    fn scope(&self, node: &str) -> Scope {
        Scope::of(&self.configuration.cluster, 4, &self.state, &self.reports, node)
    }

    fn report(&mut self, node: &str) -> &mut Report {
        self.reports.get_mut(node).unwrap()
    }

    fn check(&mut self, node: &str) -> &mut Check {
        self.report(node).check.as_mut().unwrap()
    }

    fn db(&mut self, node: &str) -> &mut Inspection {
        self.check(node).packages.get_mut("db").unwrap()
    }

    fn readiness(&self) -> Readiness<'_> {
        Readiness {
            cluster: &self.configuration.cluster,
            packages: &self.configuration.packages,
            generation: 4,
            state: &self.state,
            reports: &self.reports,
        }
    }

    /// Each warning after its node.
    fn warnings(&self) -> Vec<String> {
        self.readiness()
            .troubles()
            .into_iter()
            .map(|one| format!("{}: {}", one.node.unwrap(), one.what))
            .collect()
    }
}

#[test]
fn healthy_cluster_has_no_warning() {
    let site = Site::new();
    assert_eq!(site.warnings(), [""; 0]);
    assert_eq!(site.readiness().unchecked(), [""; 0]);
}

#[test]
fn node_that_runs_the_package_has_the_right_numbers() {
    let mut site = Site::new();
    site.db("n1").values.insert(UID.into(), "802".into());
    let expected = "n1: node n1 is not ready to run package db: the ID of user db is 802, but 801 on n2";
    assert_eq!(site.warnings(), [expected]);
    let ready = NODES.map(|node| site.readiness().is_ready(&site.configuration.packages[0], node));
    assert_eq!(ready, [Some(false), Some(true), Some(true)]);
}

#[test]
fn owners_of_the_data_are_looked_up_on_the_other_nodes() {
    let mut site = Site::new();
    site.db("n2").owners.insert("user db".into());
    assert_eq!(site.scope("n1").accounts["db"], ["user db".into()].into());
    assert!(site.scope("n2").accounts.is_empty());
}

#[test]
fn each_running_node_has_its_fence_device_checked() {
    let mut site = Site::new();
    assert_eq!(
        NODES.map(|node| site.scope(node).neighbour.unwrap()),
        ["n2", "n3", "n1"]
    );
    site.check("n1").fencing = Some("no answer".into());
    assert_eq!(site.warnings(), ["n2: n1 could not fence n2: no answer"]);
    site.state.nodes[1].online = false;
    assert_eq!(site.warnings(), [""; 0]);
    assert_eq!(
        site.readiness().unchecked(),
        ["n1"],
        "it has yet to query the device of n3"
    );
}

#[test]
fn lost_link_names_the_node_that_is_cut_off() {
    let mut site = Site::new();
    site.report("n1").connections.lost_links = [(2, 1), (3, 1)].into();
    site.report("n3").connections.lost_links = [(1, 1)].into();
    assert_eq!(
        site.warnings(),
        ["n1: the heartbeat address 10.2.0.1 of n1 does not reach n2, n3"]
    );
}

#[test]
fn silence_is_not_taken_for_health() {
    let mut site = Site::new();
    site.report("n1").connections.server = None;
    site.report("n2").is_overdue = true;
    site.check("n3").scope.generation = 3;
    assert_eq!(site.warnings().len(), 2);
    assert!(!site.readiness().has_server_vote());
    assert_eq!(site.readiness().unchecked(), ["n3"]);
}

#[test]
fn node_with_a_damaged_daemon_is_not_ready_unless_it_leaves() {
    let mut site = Site::new();
    site.report("n1").daemons = vec!["pacemaker-fenced does not answer".into()];
    let db = site.configuration.packages[0].clone();
    assert_eq!(site.readiness().is_ready(&db, "n1"), Some(false));
    assert_eq!(
        site.warnings(),
        ["n1: node n1 is not ready to run package db: pacemaker-fenced does not answer"]
    );

    site.state.nodes[0].shutdown = true;
    assert_eq!(site.warnings(), [""; 0]);
}
