//! Where packages start and move, as Pacemaker's own scheduler decides with the generated configuration.

use super::*;
use crate::model::PackageType;
use crate::plan::package::no_auto;

/// A cluster that exists only as a file: crm_simulate acts as all its daemons.
#[derive(Clone)]
pub(super) struct Simulation {
    pub cib: Element,
    nodes: Vec<String>,
    packages: Vec<String>,
}

impl Simulation {
    /// All nodes are up and reach all subnets; nothing runs yet.
    pub(super) fn new(nodes: usize, packages: &[PackageConfig]) -> Simulation {
        Simulation::of(&cluster(nodes, FENCED, ""), packages)
    }

    /// The same for any cluster; packages that run on several nodes are not reported.
    pub(super) fn of(config: &ClusterConfig, packages: &[PackageConfig]) -> Simulation {
        let failover = packages.iter().filter(|package| package.kind == PackageType::Failover);
        let mut simulation = Simulation {
            cib: running(&cib(config, packages, &Applied::default())),
            nodes: config.nodes.iter().map(|node| node.name.to_string()).collect(),
            packages: failover.map(|package| package.name.to_string()).collect(),
        };
        for node in simulation.nodes.clone() {
            simulation.attribute(&node, "sg-net-10.0.0.0", Some("1"));
        }
        simulation
    }

    /// Sets or deletes a transient attribute of a node.
    pub(super) fn attribute(&mut self, node: &str, name: &str, value: Option<&str>) {
        let status = self.cib.children.last_mut().unwrap();
        let states = status
            .children
            .iter_mut()
            .filter(|state| state.get("uname") == Some(node));
        let mut states: Vec<_> = states.collect();
        // A node that was down has lost them.
        for state in states
            .iter_mut()
            .filter(|state| state.child("transient_attributes").is_none())
        {
            let set = Element::with_id("instance_attributes", format!("status-{}", state.id()));
            let attributes = Element::with_id("transient_attributes", state.id()).with([set]);
            state.children.push(attributes);
        }

        let sets = states
            .into_iter()
            .flat_map(|state| &mut state.children)
            .filter(|child| child.name == "transient_attributes");
        for set in sets.flat_map(|attributes| &mut attributes.children) {
            set.children.retain(|pair| pair.get("name") != Some(name));
            let pair = |value| {
                Element::with_id("nvpair", format!("{}-{name}", set.id()))
                    .set("name", name)
                    .set("value", value)
            };
            let pair = value.map(pair);
            set.children.extend(pair);
        }
    }

    /// As [`Simulation::run`], until nothing changes: a dependent starts only when its node has noted the package that it needs.
    pub(super) fn settle(&mut self, events: &[&str]) -> String {
        let mut places = self.run(events);
        for _ in 0..self.packages.len() + 2 {
            if std::mem::replace(&mut places, self.run(&[])) == places {
                return places;
            }
        }
        panic!("the packages keep moving: {places}");
    }

    /// Lets the scheduler make one transition, and tells where the packages run: `web@n1 db@-`.
    pub(super) fn run(&mut self, events: &[&str]) -> String {
        let out = tempfile::NamedTempFile::new().unwrap();
        let out_path = out.path().to_str().unwrap();
        let args = [
            &["--xml-file", "FILE", "--simulate", "--save-output", out_path][..],
            events,
        ]
        .concat();
        let (fine, said) = tool("crm_simulate", &args, &self.cib.to_string());
        assert!(fine, "{said}");
        self.cib = Element::parse(&std::fs::read_to_string(out_path).unwrap()).unwrap();

        let revised = said.split("Revised ").nth(1).unwrap();
        let mut places = Vec::new();
        for package in self.packages.clone() {
            let line = revised.lines().find(|line| line.contains(&format!(" {package}\t")));
            let state = line.unwrap().split("):").nth(1).unwrap().trim();
            let node = state
                .strip_prefix("Started ")
                .map(|rest| rest.split(' ').next().unwrap());
            // What the agent notes when it has started or halted a package.
            for name in self.nodes.clone() {
                let own = (node == Some(&name)).then_some("1");
                self.attribute(&name, &format!("sg-own-{package}"), own);
            }
            places.push(format!("{package}@{}", node.unwrap_or("-")));
        }
        places.join(" ")
    }

    /// Enables or disables switching of a package, as `cmmodpkg -e` and `-d` do.
    fn switching(&mut self, package: &str, enabled: bool) {
        let configuration = &mut self.cib.children[0];
        let constraints = configuration
            .children
            .iter_mut()
            .find(|section| section.name == "constraints")
            .unwrap();
        let constraint = no_auto(package);
        constraints.children.retain(|other| other.id() != constraint.id());
        if !enabled {
            constraints.children.push(constraint);
        }
    }
}

const ORDER: &str = "NODE_NAME n2\nNODE_NAME n3\nNODE_NAME n1\n";

#[test]
fn configured_node_starts_on_the_first_and_stays_after_failover() {
    testkit::needs!("crm_verify");
    let mut cluster = Simulation::new(3, &[package("web", ORDER)]);
    assert_eq!(cluster.run(&[]), "web@n2");
    assert_eq!(cluster.run(&["--node-down", "n2"]), "web@n3");
    assert_eq!(cluster.run(&["--node-up", "n2"]), "web@n3");
    assert_eq!(cluster.run(&["--node-down", "n3", "--node-down", "n2"]), "web@n1");
}

#[test]
fn node_without_a_capacity_is_not_limited() {
    testkit::needs!("crm_verify");
    let config = cluster(3, FENCED, "CAPACITY_NAME cpu\nCAPACITY_VALUE 80\n");
    let heavy = |name: &str| package(name, &format!("{ORDER}WEIGHT_NAME cpu\nWEIGHT_VALUE 50\n"));
    let mut cluster = Simulation::of(&config, &[heavy("web"), heavy("db")]);
    assert_eq!(cluster.run(&[]), "web@n2 db@n2");
    assert_eq!(cluster.run(&["--node-down", "n2"]), "web@n3 db@n1");
}

#[test]
fn automatic_failback_returns_to_the_primary_only() {
    testkit::needs!("crm_verify");
    let mut cluster = Simulation::new(3, &[package("web", &format!("{ORDER}FAILBACK_POLICY AUTOMATIC\n"))]);
    assert_eq!(cluster.run(&[]), "web@n2");
    assert_eq!(cluster.run(&["--node-down", "n2", "--node-down", "n3"]), "web@n1");
    assert_eq!(cluster.run(&["--node-up", "n3"]), "web@n1");
    assert_eq!(cluster.run(&["--node-up", "n2"]), "web@n2");
}

#[test]
fn min_package_node_spreads_packages_and_rotates_the_standby() {
    testkit::needs!("crm_verify");
    let packages = ["a", "b", "c"].map(|name| package(name, "FAILOVER_POLICY MIN_PACKAGE_NODE\n"));
    let mut cluster = Simulation::new(4, &packages);
    let start = cluster.run(&[]);
    let mut nodes: Vec<&str> = start.split(' ').map(|place| place.split('@').nth(1).unwrap()).collect();
    nodes.sort();
    nodes.dedup();
    assert_eq!(nodes.len(), 3, "{start}");

    let standby = ["n1", "n2", "n3", "n4"]
        .into_iter()
        .find(|node| !nodes.contains(node))
        .unwrap();
    let failed = start.split(' ').next().unwrap().trim_start_matches("a@");
    let moved = start.replace(&format!("a@{failed}"), &format!("a@{standby}"));
    assert_eq!(cluster.run(&["--node-down", failed]), moved);
    assert_eq!(cluster.run(&["--node-up", failed]), moved);
}

#[test]
fn min_package_node_with_automatic_failback_returns_to_the_primary() {
    testkit::needs!("crm_verify");
    let rest = format!("{ORDER}FAILOVER_POLICY MIN_PACKAGE_NODE\nFAILBACK_POLICY AUTOMATIC\n");
    let mut cluster = Simulation::new(3, &[package("other", "NODE_NAME n3\n"), package("web", &rest)]);
    assert_eq!(cluster.run(&[]), "other@n3 web@n2");
    assert_eq!(cluster.run(&["--node-down", "n2"]), "other@n3 web@n1");
    assert_eq!(cluster.run(&["--node-up", "n2"]), "other@n3 web@n2");
}

#[test]
fn disabled_switching_spares_a_running_package_and_keeps_it_down_afterwards() {
    testkit::needs!("crm_verify");
    let mut cluster = Simulation::new(3, &[package("web", &format!("{ORDER}AUTO_RUN NO\n"))]);
    assert_eq!(cluster.run(&[]), "web@-");
    cluster.attribute("n3", "sg-run-web", Some("1"));
    assert_eq!(cluster.run(&[]), "web@n3");
    cluster.attribute("n3", "sg-run-web", None);
    assert_eq!(cluster.run(&[]), "web@n3");
    cluster.attribute("n3", "sg-own-web", None);
    assert_eq!(cluster.run(&["--node-down", "n3"]), "web@-");
    assert_eq!(cluster.run(&["--node-up", "n3"]), "web@-");
    cluster.switching("web", true);
    assert_eq!(cluster.run(&[]), "web@n2");
    cluster.switching("web", false);
    assert_eq!(cluster.run(&[]), "web@n2");
    // Pacemaker can lack the attributes of all nodes for some seconds.
    cluster.attribute("n2", "sg-own-web", None);
    assert_eq!(cluster.run(&[]), "web@n2");
}

#[test]
fn fail_fast_resets_the_node_of_a_failed_service() {
    testkit::needs!("crm_verify");
    let service = "SERVICE_NAME mon\nSERVICE_FAIL_FAST_ENABLED";
    // The agent reports a dead service with `crm_resource --fail`, which counts as this operation.
    let failure = ["--op-inject", "web_asyncmon_0@n2=1"];
    for (fail_fast, online) in [("YES", "n2 down"), ("NO", "n2 up")] {
        let mut cluster = Simulation::new(3, &[package("web", &format!("{ORDER}{service} {fail_fast}\n"))]);
        assert_eq!(cluster.run(&[]), "web@n2");
        assert_eq!(cluster.run(&failure), "web@n3");
        let states = &cluster.cib.children.last().unwrap().children;
        let n2 = states.iter().find(|state| state.get("uname") == Some("n2")).unwrap();
        let up = if n2.get("crmd") == Some("online") {
            "n2 up"
        } else {
            "n2 down"
        };
        assert_eq!(up, online);
    }
}

#[test]
fn disabled_node_keeps_its_package_but_gets_none() {
    testkit::needs!("crm_verify");
    let mut cluster = Simulation::new(3, &[package("web", ORDER)]);
    cluster.attribute("n2", "sg-off-web", Some("1"));
    assert_eq!(cluster.run(&[]), "web@n3");
    cluster.attribute("n3", "sg-off-web", Some("1"));
    assert_eq!(cluster.run(&[]), "web@n3");
    assert_eq!(cluster.run(&["--node-down", "n3"]), "web@n1");
}

#[test]
fn package_stays_when_its_node_loses_all_attributes() {
    testkit::needs!("crm_verify");
    let text = "package_name web\nnode_name *\n\
                generic_resource_name a\ngeneric_resource_evaluation_type before_package_start\n\
                generic_resource_name b\ngeneric_resource_evaluation_type before_package_start\n";
    let mut cluster = Simulation::new(2, &[read_package("p", text.as_bytes()).unwrap().config]);
    cluster.attribute("n2", "sg-res-a", Some("up"));
    assert_eq!(cluster.run(&[]), "web@-");
    cluster.attribute("n2", "sg-res-b", Some("up"));
    cluster.attribute("n2", "sg-off-web", Some("1"));
    assert_eq!(cluster.run(&[]), "web@-");
    cluster.attribute("n2", "sg-off-web", None);
    assert_eq!(cluster.run(&[]), "web@n2");

    cluster.attribute("n2", "sg-off-web", Some("1"));
    for name in ["sg-res-a", "sg-res-b", "sg-own-web"] {
        cluster.attribute("n2", name, None);
    }
    assert_eq!(cluster.run(&[]), "web@n2");
}

#[test]
fn failed_service_moves_the_package_and_disables_the_node() {
    testkit::needs!("crm_verify");
    let mut cluster = Simulation::new(2, &[package("web", "NODE_NAME n1\nNODE_NAME n2\n")]);
    assert_eq!(cluster.run(&[]), "web@n1");
    assert_eq!(cluster.run(&["--op-inject", "web_monitor_10000@n1=1"]), "web@n2");
    assert_eq!(cluster.run(&["--node-down", "n2"]), "web@-");
}

#[test]
fn lost_subnet_moves_the_package() {
    testkit::needs!("crm_verify");
    let mut cluster = Simulation::new(3, &[package("web", &format!("{ORDER}SUBNET 10.0.0.0\n"))]);
    assert_eq!(cluster.run(&[]), "web@n2");
    cluster.attribute("n2", "sg-net-10.0.0.0", Some("0"));
    assert_eq!(cluster.run(&[]), "web@n3");
    cluster.attribute("n3", "sg-net-10.0.0.0", None);
    assert_eq!(cluster.run(&[]), "web@n3", "an unknown state is no loss");
    cluster.attribute("n3", "sg-net-10.0.0.0", Some("0"));
    assert_eq!(cluster.run(&[]), "web@n1");
}

#[test]
fn dependent_package_follows_the_one_it_needs() {
    testkit::needs!("crm_verify");
    let needs = |location: &str| {
        format!("{ORDER}DEPENDENCY_NAME d\nDEPENDENCY_CONDITION db = UP\nDEPENDENCY_LOCATION {location}\n")
    };
    let db = package("db", "NODE_NAME n1\nNODE_NAME n3\n");
    let mut cluster = Simulation::new(3, &[db.clone(), package("web", &needs("SAME_NODE"))]);
    assert_eq!(cluster.settle(&[]), "db@n1 web@n1");
    assert_eq!(cluster.settle(&["--node-down", "n1"]), "db@n3 web@n3");
    assert_eq!(cluster.settle(&["--node-down", "n3"]), "db@- web@-");
    let mut cluster = Simulation::new(3, &[db, package("web", &needs("ANY_NODE"))]);
    assert_eq!(cluster.settle(&[]), "db@n1 web@n2");
}

#[test]
fn run_script_decides_whether_another_node_is_tried() {
    testkit::needs!("crm_verify");
    // The agent makes 6 (not configured) of the script's 1, and 1 (generic error) of its 2.
    for (status, place) in [(6, "web@-"), (1, "web@n3")] {
        let mut cluster = Simulation::new(3, &[package("web", ORDER)]);
        cluster.run(&["--op-fail", &format!("web_start_0@n2={status}")]);
        assert_eq!(cluster.run(&[]), place);
    }
}

#[test]
fn package_that_cannot_be_halted_starts_nowhere_else_until_its_node_is_reset() {
    testkit::needs!("crm_verify");
    for (rest, place) in [("", "web@-"), ("NODE_FAIL_FAST_ENABLED YES\n", "web@n3")] {
        let mut cluster = Simulation::new(3, &[package("web", &format!("{ORDER}SUBNET 10.0.0.0\n{rest}"))]);
        assert_eq!(cluster.run(&[]), "web@n2");
        cluster.attribute("n2", "sg-net-10.0.0.0", Some("0"));
        cluster.run(&["--op-fail", "web_stop_0@n2=1"]);
        assert_eq!(cluster.run(&[]), place);
    }
}

#[test]
fn what_cannot_run_stops_nothing_else() {
    testkit::needs!("crm_verify");
    let need = |other: &str, place: &str| {
        format!("DEPENDENCY_NAME d\nDEPENDENCY_CONDITION {other} = UP\nDEPENDENCY_LOCATION {place}\n")
    };
    let packages = [
        package("a", "AUTO_RUN NO\n"),
        package("b", &need("a", "DIFFERENT_NODE")),
        package(
            "c",
            &format!("FAILOVER_POLICY MIN_PACKAGE_NODE\n{}", need("b", "SAME_NODE")),
        ),
        package("web", ""),
    ];
    assert_eq!(Simulation::new(1, &packages).run(&[]), "a@- b@- c@- web@n1");
}
