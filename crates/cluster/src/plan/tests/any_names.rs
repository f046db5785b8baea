//! What holds for every cluster and its packages, whatever they are called. `PROPTEST_CASES=500` tries more of them.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::placement::Simulation;
use super::*;

/// Names that meet the parts of ids.
const PACKAGES: &[&str] = &[
    "a",
    "a-after",
    "a-at",
    "a-at-b",
    "a-needs-1",
    "a-noauto",
    "a-own",
    "agent",
    "b",
    "fence-b-1",
    "fence-lock",
    "net-10.0.0.0",
    "node-1",
    "options",
    "quorum",
    "a.2",
    "web",
];
const NODES: &[&str] = &[
    "a",
    "b",
    "b-1",
    "at-b",
    "noauto",
    "noauto-rule",
    "1",
    "level-1",
    "b-level-1",
    "N_",
];

fn name(fixed: &'static [&'static str], free: &'static str) -> impl Strategy<Value = String> {
    prop_oneof![3 => prop::sample::select(fixed).prop_map(String::from), 1 => free.prop_map(String::from)]
}

/// Text of a cluster file: one to four nodes with fence agents, a lock LUN or nothing.
fn cluster_file() -> impl Strategy<Value = ClusterConfig> {
    let nodes = prop::collection::btree_set(name(NODES, "[a-zA-Z0-9][a-zA-Z0-9_-]{0,6}"), 1..5);
    (nodes, 0..4, any::<bool>()).prop_map(|(nodes, fencing, server)| {
        let mut known = BTreeSet::new();
        let nodes: Vec<String> = nodes.into_iter().filter(|node| known.insert(node.to_lowercase())).collect();
        let server = server || (nodes.len() == 2 && fencing == 0);
        let mut text = "CLUSTER_NAME c\n".to_string();
        if server && fencing != 1 {
            text.push_str("QS_HOST qs\n");
        }
        for (index, node) in nodes.iter().enumerate() {
            let last = index + 1;
            text.push_str(&format!(
                "NODE_NAME {node}\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 10.0.0.{last}\nNETWORK_INTERFACE eth1\nHEARTBEAT_IP 10.0.1.{last}\n"
            ));
            text.push_str(match fencing {
                1 => "CLUSTER_LOCK_LUN /dev/lock\n",
                2 => "FENCE_AGENT fence_a\nFENCE_PARAMETER ip=x\n",
                3 => "FENCE_AGENT fence_a\nFENCE_PARAMETER 1=x\nFENCE_AGENT fence_b\nFENCE_PARAMETER meta=x\n",
                _ => "",
            });
        }
        read_cluster("c", text.as_bytes()).unwrap().config
    })
}

/// Lines of a package file that fit every cluster.
fn package_lines() -> impl Strategy<Value = String> {
    let line = prop::sample::select(vec![
        "PACKAGE_TYPE MULTI_NODE\n",
        "FAILOVER_POLICY MIN_PACKAGE_NODE\n",
        "FAILBACK_POLICY AUTOMATIC\n",
        "AUTO_RUN NO\n",
        "FAILURE_TIMEOUT 600\n",
        "SUBNET 10.0.0.0\n",
        "RUN_SCRIPT_TIMEOUT 60\n",
        "SERVICE_NAME mon\nSERVICE_HALT_TIMEOUT 5\n",
    ]);
    prop::collection::btree_set(line, 0..5).prop_map(|lines| lines.into_iter().collect())
}

fn packages() -> impl Strategy<Value = Vec<PackageConfig>> {
    let names = prop::collection::btree_set(name(PACKAGES, "[a-zA-Z][a-zA-Z0-9._-]{0,6}[a-z0-9]"), 0..6);
    let need = prop_oneof![Just(""), Just("SAME_NODE"), Just("ANY_NODE"), Just("DIFFERENT_NODE")];
    (names, prop::collection::vec((package_lines(), need), 6)).prop_map(|(names, rest)| {
        let names: Vec<String> = names.into_iter().filter(|name| !name.starts_with("sg-")).collect();
        let package = |(index, name): (usize, &String)| {
            let (mut lines, need) = rest[index].clone();
            // Each may need the one before it.
            if index > 0 && !need.is_empty() {
                let other = &names[index - 1];
                lines.push_str(&format!(
                    "DEPENDENCY_NAME d\nDEPENDENCY_CONDITION {other} = UP\nDEPENDENCY_LOCATION {need}\n"
                ));
            }
            package(name, &lines)
        };
        names.iter().enumerate().map(package).collect()
    })
}

fn ids(element: &Element, found: &mut Vec<String>) {
    found.extend(element.get("id").map(String::from));
    element.children.iter().for_each(|child| ids(child, found));
}

proptest! {
    #[test]
    fn no_id_stands_twice(cluster in cluster_file(), packages in packages()) {
        let cib = cib(&cluster, &packages, &Applied::default());
        let mut found = Vec::new();
        ids(&Element::parse(&cib).unwrap(), &mut found);
        let different: BTreeSet<&String> = found.iter().collect();
        prop_assert_eq!(found.len(), different.len(), "{}", cib);
        for package in &packages {
            prop_assert!(found.contains(&package.name));
        }
    }
}

/// Each case starts Pacemaker's tools several times.
fn cases() -> u32 {
    std::env::var("PROPTEST_CASES")
        .ok()
        .and_then(|cases| cases.parse().ok())
        .unwrap_or(10)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), max_shrink_iters: 50, ..ProptestConfig::default() })]

    #[test]
    fn packages_survive_the_failure_of_any_node(cluster in cluster_file(), packages in packages()) {
        if !testkit::has(&["crm_verify"]) {
            return Ok(());
        }
        let all: Vec<&PackageConfig> = packages.iter().collect();
        prop_assert_eq!(check_packages(&cluster, &all), []);
        verify(&cib(&cluster, &packages, &Applied::default()));
        // Those that need nothing else run wherever a node is up.
        let free = all.iter().filter(|package| package.auto_run && package.dependencies.is_empty());
        let free: Vec<&str> = free.map(|package| package.name.as_str()).collect();
        let runs = |places: &str, down: &str| {
            let mut places = places.split(' ').filter_map(|place| place.rsplit_once('@'));
            places.all(|(package, node)| !free.contains(&package) || (node != "-" && node != down))
        };
        let mut started = Simulation::of(&cluster, &packages);
        let places = started.run(&[]);
        prop_assert!(runs(&places, ""), "{}", places);
        for node in cluster.nodes.iter().filter(|_| cluster.nodes.len() > 1) {
            let mut simulation = started.clone();
            let places = simulation.run(&["--node-fail", &node.name]);
            prop_assert!(runs(&places, &node.name), "{} fails: {}", *node.name, places);
        }
    }
}
