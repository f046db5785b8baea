//! Which of two packages moves the other, as Pacemaker's own scheduler decides.

use super::placement::Simulation;
use super::*;

const BACK: &str = "FAILBACK_POLICY AUTOMATIC\n";

/// `priority`: 0 for none.
fn ranked(name: &str, priority: u16, rest: &str) -> PackageConfig {
    match priority {
        0 => package(name, rest),
        _ => package(name, &format!("PRIORITY {priority}\n{rest}")),
    }
}

fn need(condition: &str, location: &str) -> String {
    let name = condition.split(' ').next().unwrap();
    format!("DEPENDENCY_NAME {name}\nDEPENDENCY_CONDITION {condition}\nDEPENDENCY_LOCATION {location}\n")
}

fn beside(other: &str) -> String {
    need(&format!("{other} = UP"), "SAME_NODE")
}

fn started(nodes: usize, packages: &[PackageConfig], places: &str) -> Simulation {
    let mut cluster = Simulation::new(nodes, packages);
    assert_eq!(cluster.settle(&[]), places);
    cluster
}

/// A service fails. The agent disables the node, too.
fn fail(cluster: &mut Simulation, package: &str, node: &str) -> String {
    cluster.attribute(node, &format!("sg-off-{package}"), Some("1"));
    cluster.settle(&["--op-inject", &format!("{package}_monitor_10000@{node}=1")])
}

#[test]
fn only_a_higher_priority_drags() {
    testkit::needs!("crm_verify");
    let stays = "db@n1 app@-";
    let moves = "db@n2 app@n2";
    for (db, app, policy, after) in [
        (1, 100, "", stays),
        (0, 0, "", stays),
        (1, 0, BACK, stays),
        (0, 0, BACK, stays),
        (100, 1, "", moves),
        (0, 3000, BACK, moves),
    ] {
        let packages = [ranked("db", db, policy), ranked("app", app, &(beside("db") + policy))];
        let mut cluster = started(2, &packages, "db@n1 app@n1");
        assert_eq!(fail(&mut cluster, "app", "n1"), after, "{db} {app} {policy}");
    }
}

#[test]
fn dependent_has_no_say_in_the_start() {
    testkit::needs!("crm_verify");
    let app = package("app", &format!("NODE_NAME n2\nNODE_NAME n1\n{}", beside("db")));
    let mut cluster = started(3, &[package("db", ""), app], "db@n1 app@n1");
    assert_eq!(fail(&mut cluster, "db", "n1"), "db@n2 app@n2");
    assert_eq!(fail(&mut cluster, "db", "n2"), "db@n3 app@-");
}

#[test]
fn chain_is_dragged_only_by_its_strongest() {
    testkit::needs!("crm_verify");
    let stays = "disk@n1 db@n1 app@-";
    let moves = "disk@n2 db@n2 app@n2";
    for (disk, db, app, after) in [(0, 0, 0, stays), (1, 3, 2, stays), (3, 1, 2, stays), (2, 3, 1, moves)] {
        let packages = [
            ranked("disk", disk, ""),
            ranked("db", db, &beside("disk")),
            ranked("app", app, &beside("db")),
        ];
        let mut cluster = started(2, &packages, "disk@n1 db@n1 app@n1");
        assert_eq!(fail(&mut cluster, "app", "n1"), after, "{disk} {db} {app}");
    }
}

#[test]
fn weak_dependent_neither_drags_nor_holds() {
    testkit::needs!("crm_verify");
    let packages = [
        ranked("db", 2, ""),
        ranked("a", 3, &beside("db")),
        ranked("b", 1, &beside("db")),
    ];
    let mut cluster = started(2, &packages, "db@n1 a@n1 b@n1");
    assert_eq!(fail(&mut cluster.clone(), "a", "n1"), "db@n1 a@- b@n1");
    assert_eq!(fail(&mut cluster, "b", "n1"), "db@n2 a@n2 b@n2");
}

#[test]
fn failback_needs_the_higher_priority() {
    testkit::needs!("crm_verify");
    for (priority, after) in [(1, "db@n1 app@n1"), (0, "db@n2 app@n2")] {
        let packages = [ranked("db", priority, BACK), package("app", &(beside("db") + BACK))];
        let mut cluster = started(2, &packages, "db@n1 app@n1");
        assert_eq!(cluster.settle(&["--node-down", "n1"]), "db@n2 app@n2");
        assert_eq!(cluster.settle(&["--node-up", "n1"]), after);
    }
}

#[test]
fn lack_of_attributes_halts_no_dependent() {
    testkit::needs!("crm_verify");
    for policy in ["", BACK] {
        let packages = [package("db", policy), package("app", &(beside("db") + policy))];
        let mut cluster = started(2, &packages, "db@n1 app@n1");
        cluster.attribute("n1", "sg-own-db", None);
        cluster.attribute("n1", "sg-own-app", None);
        assert_eq!(cluster.run(&[]), "db@n1 app@n1");
    }
}

#[test]
fn lack_of_attributes_halts_no_dependent_of_two() {
    testkit::needs!("crm_verify");
    let app = package("app", &(beside("a") + &beside("b") + BACK));
    let mut cluster = started(2, &[package("a", ""), package("b", ""), app], "a@n1 b@n1 app@n1");
    cluster.attribute("n1", "sg-own-a", None);
    cluster.attribute("n1", "sg-own-b", None);
    assert_eq!(cluster.run(&[]), "a@n1 b@n1 app@n1");
}

#[test]
fn one_sided_exclusion_displaces_neither() {
    testkit::needs!("crm_verify");
    let packages = [package("a", &need("b = DOWN", "SAME_NODE")), package("b", "")];
    let mut cluster = started(2, &packages, "a@n2 b@n1");
    assert_eq!(fail(&mut cluster.clone(), "a", "n2"), "a@- b@n1");
    assert_eq!(fail(&mut cluster, "b", "n1"), "a@n2 b@-");
}

#[test]
fn dependent_on_a_different_node_does_not_displace() {
    testkit::needs!("crm_verify");
    for policy in ["", BACK] {
        let app = package("app", &need("db = UP", "DIFFERENT_NODE"));
        let mut cluster = started(2, &[package("db", policy), app], "db@n1 app@n2");
        assert_eq!(fail(&mut cluster, "app", "n2"), "db@n1 app@-");
    }
}

#[test]
fn only_a_higher_priority_displaces_what_it_excludes() {
    testkit::needs!("crm_verify");
    let excludes = |name: &str, priority: u16, nodes: &str, other: &str| {
        let rest = format!("{nodes}{}", need(&format!("{other} = DOWN"), "SAME_NODE"));
        ranked(name, priority, &rest)
    };
    for (priority, after) in [(1, "live@n2 test@n1"), (0, "live@- test@n2")] {
        let packages = [
            excludes("live", priority, "NODE_NAME n1\nNODE_NAME n2\n", "test"),
            excludes("test", 0, "NODE_NAME n2\nNODE_NAME n1\n", "live"),
        ];
        let mut cluster = started(2, &packages, "live@n1 test@n2");
        assert_eq!(fail(&mut cluster.clone(), "test", "n2"), "live@n1 test@-");
        assert_eq!(fail(&mut cluster, "live", "n1"), after);
    }
}

#[test]
fn dependent_fails_over_between_instances() {
    testkit::needs!("crm_verify");
    let packages = [
        package("fs", "PACKAGE_TYPE MULTI_NODE\n"),
        package("app", &beside("fs")),
    ];
    let mut cluster = started(2, &packages, "app@n1");
    assert_eq!(fail(&mut cluster, "app", "n1"), "app@n2");
    assert!(!cluster.cib.to_string().contains("sg-fs-agent_stop_0"));
}
