use super::*;
use crate::applied::Applied;
use crate::configuration::Configuration;
use crate::control::Presence;
use crate::engine::{EngineNode, EngineState, Resource};
use crate::node::protocol::NodeInfo;
use crate::plan::Mode;
use crate::upgrade::Versions;
use dsau_base::sys::Paths;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const WEB: &str = "package_name web\nnode_name n1\nnode_name n2\nip_subnet 192.0.2.0\nip_address 192.0.2.10\n";
const DB: &str = "package_name db\nnode_name *\nip_subnet 192.0.2.0\nip_address 192.0.2.20\n";

fn configuration(nodes: &[&str], packages: &[&str]) -> (Applied, Configuration) {
    let node = |name: &&str| {
        format!(
            "NODE_NAME {name}\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 192.0.2.{}\n",
            &name[1..]
        )
    };
    let named = |text: &&str| (text.split_whitespace().nth(1).unwrap().to_string(), text.to_string());
    let applied = Applied {
        cluster: format!(
            "CLUSTER_NAME c\nQS_HOST qs\n{}",
            String::from_iter(nodes.iter().map(node))
        ),
        packages: packages.iter().map(named).collect(),
        ..Applied::default()
    };
    let configuration = Configuration::read(&applied).unwrap();
    (applied, configuration)
}

fn change(nodes: &[&str], packages: &[&str]) -> Reconfiguration {
    Reconfiguration {
        before: Some(configuration(&NODES, &[WEB, DB])),
        after: configuration(nodes, packages),
        auth_key: b"key".to_vec(),
    }
}

/// Three nodes that answer; web runs on n1, and db on n2.
fn healthy() -> Survey {
    let node = |name: &str| EngineNode {
        name: name.into(),
        online: true,
        ..EngineNode::default()
    };
    let package = |(id, node): (&str, &str)| Resource {
        id: id.into(),
        agent: "ocf:dsau:package".into(),
        role: "Started".into(),
        nodes: vec![node.into()],
        managed: true,
        ..Resource::default()
    };

    let info = |name: &str| NodeInfo {
        hostname: name.into(),
        applied: Some(String::new()),
        auth_key: Some(b"key".to_vec()),
        pacemaker: true,
        ..NodeInfo::default()
    };
    let state = EngineState {
        dc: Some("n1".into()),
        quorate: true,
        nodes: NODES.map(node).into(),
        resources: [("web", "n1"), ("db", "n2")].map(package).into(),
        ..EngineState::default()
    };
    Survey {
        nodes: NODES.map(info).into(),
        running: Some(Running {
            state,
            is_formed: true,
            ..Running::default()
        }),
        ..Survey::default()
    }
}

fn halted() -> Survey {
    let mut survey = healthy();
    survey.running = None;
    survey.nodes.iter_mut().for_each(|info| info.pacemaker = false);
    survey
}

fn edit(survey: &mut Survey) -> &mut Running {
    survey.running.as_mut().unwrap()
}

/// The message, or nothing if the operation is allowed.
fn refusal(operation: Operation<'_>, survey: &Survey) -> String {
    permit(operation, survey)
        .err()
        .map(|error| error.to_string())
        .unwrap_or_default()
}

fn while_running(operation: RunningOperation<'_>, survey: &Survey) -> String {
    let error = permit_running(operation, survey.running.as_ref().unwrap()).err();
    error.map(|error| error.to_string()).unwrap_or_default()
}

fn of_web(action: PackageAction<'_>, survey: &Survey) -> String {
    let (_, configuration) = configuration(&NODES, &[WEB, DB]);
    let operation = RunningOperation::Package {
        cluster: &configuration.cluster,
        packages: &configuration.packages,
        package: configuration.package("web").unwrap(),
        action,
    };
    while_running(operation, survey)
}

fn of_apply(change: &Reconfiguration, down: &[String], survey: &Survey) -> String {
    let moved = &[];
    refusal(Operation::Apply { change, down, moved }, survey)
}

#[test]
fn packages_are_halted_only_with_force() {
    let name = "c";
    let survey = healthy();
    let halt_node = |node, force| while_running(RunningOperation::HaltNode { node, force }, &survey);
    let halt_cluster = |force| refusal(Operation::HaltCluster { name, force }, &survey);
    assert_eq!(halt_node("n3", false), "");
    assert_eq!(halt_node("n1", true), "");
    assert_eq!(halt_cluster(true), "");
    assert_eq!(halt_node("n1", false), "Package(s) still running on node n1: web");
    assert_eq!(
        while_running(RunningOperation::ResetNode("n2"), &survey),
        "Package(s) still running on node n2: db"
    );
    assert_eq!(halt_cluster(false), "Package(s) still running on cluster c: db, web");
}

#[test]
fn running_node_must_answer_for_a_halt_and_for_its_packages() {
    let mut survey = healthy();
    survey.nodes.remove(0);
    let web = WEB.replace(".10", ".11");
    let db = DB.replace(".20", ".21");
    for operation in [
        Operation::HaltCluster { name: "c", force: true },
        Operation::DetachCluster,
        Operation::Propose(&change(&NODES, &[&web, DB])),
    ] {
        assert!(matches!(permit(operation, &survey), Err(ControlError::Unreachable(node)) if node == "n1"));
    }
    assert_eq!(of_apply(&change(&NODES, &[WEB, &db]), &[], &survey), "");
}

#[test]
fn detached_package_is_never_started_twice_or_changed() {
    let mut survey = halted();
    survey.nodes[0].packages.push("web".into());
    for operation in [
        Operation::StartCluster(&["n2", "n3"]),
        Operation::HaltCluster { name: "c", force: true },
        Operation::DeleteCluster("c"),
        Operation::Propose(&change(&NODES, &[DB])),
        Operation::Propose(&change(&NODES[..2], &[WEB, DB])),
    ] {
        assert_eq!(refusal(operation, &survey), "web: detached on node n1");
    }

    assert_eq!(refusal(Operation::StartCluster(&["n1", "n2"]), &survey), "");
    let mut survey = healthy();
    let modes = &mut edit(&mut survey).flags.modes;
    modes.insert("web".into(), Mode::Detached(vec!["n1".into()]));
    assert_eq!(of_web(PackageAction::Run("n2"), &survey), "web: detached on node n1");
    assert_eq!(
        of_apply(&change(&NODES, &[DB]), &[], &survey),
        "web: detached on node n1"
    );
}

#[test]
fn node_with_a_deleted_package_does_not_join() {
    let mut survey = healthy();
    (survey.nodes[2].pacemaker, survey.nodes[2].packages) = (false, vec!["old".into()]);
    assert!(refusal(Operation::StartNode("n3"), &survey).contains("runs package old"));
    assert!(refusal(Operation::StartCluster(&NODES), &survey).contains("already running"));
}

#[test]
fn halted_cluster_is_changed_only_if_silent_nodes_are_known_to_be_down() {
    let mut survey = halted();
    let same = change(&NODES, &[WEB, DB]);
    survey.nodes.pop();
    survey.silent.insert("n3".into(), Presence::Unknown(None));
    assert!(of_apply(&same, &[], &survey).contains("n3 does not answer"));
    survey.silent.insert("n3".into(), Presence::Down);
    assert_eq!(of_apply(&same, &[], &survey), "");
    survey.nodes.pop();
    assert!(of_apply(&same, &[], &survey).contains("too few configured nodes"));
    assert_eq!(of_apply(&same, &["n2".into()], &survey), "");
    assert!(of_apply(&change(&NODES[..2], &[WEB, DB]), &[], &survey).contains("could start a second cluster"));
}

#[test]
fn running_cluster_keeps_what_is_in_use() {
    let mut survey = healthy();
    let smaller = change(&NODES[..2], &[WEB, DB]);
    assert!(of_apply(&change(&NODES, &[DB]), &[], &survey).contains("cannot change package web"));
    assert!(of_apply(&smaller, &[], &survey).contains("cannot change node n3"));
    edit(&mut survey).state.nodes[2].unclean = true;
    assert!(of_apply(&smaller, &[], &survey).contains("not known to be down"));
    edit(&mut survey).state.quorate = false;
    assert!(of_apply(&smaller, &[], &survey).contains("no quorum"));
}

#[test]
fn package_runs_once_and_only_where_it_may() {
    let mut survey = healthy();
    assert_eq!(
        of_web(PackageAction::Run("n2"), &survey),
        "Package web is already running on node n1."
    );
    assert!(of_web(PackageAction::BeginMaintenance("n2"), &survey).contains("already running"));
    assert!(of_web(PackageAction::Halt(&["n2".into()]), &survey).contains("not running on node n2"));
    edit(&mut survey).state.resources[0].nodes.clear();
    assert_eq!(of_web(PackageAction::Run("n2"), &survey), "");
    assert!(of_web(PackageAction::Run("n3"), &survey).contains("not eligible"));

    let node = "n1".into();
    let partial = false;
    let modes = &mut edit(&mut survey).flags.modes;
    modes.insert("web".into(), Mode::Maintenance { node, partial });
    for action in [
        PackageAction::Run("n2"),
        PackageAction::Switch {
            nodes: &[],
            enabled: true,
        },
    ] {
        assert_eq!(of_web(action, &survey), "package web is in maintenance mode on node n1");
    }
}

#[test]
fn address_does_not_pass_between_running_packages() {
    let mut survey = healthy();
    let web = WEB.replace(".10", ".11");
    let moved = change(&NODES, &[&web, &format!("{DB}ip_address 192.0.2.10\n")]);
    assert!(of_apply(&moved, &[], &survey).contains("the address 192.0.2.10 from package web to package db"));
    edit(&mut survey).state.resources[1].nodes.clear();
    assert_eq!(of_apply(&moved, &[], &survey), "");
}

#[test]
fn mixed_cluster_only_loses_nodes() {
    let (applied, before) = configuration(&NODES, &[]);
    let nowhere = Paths::under("/nonexistent");
    let mixed = Versions::load(&nowhere, &applied, &before.cluster.nodes)
        .mixed()
        .unwrap();
    let is_allowed = |change: &Reconfiguration| permit_while_mixed(mixed.clone(), change).is_ok();
    let web_on = |nodes: &str| WEB.replace("node_name n1\nnode_name n2\n", nodes);
    assert!(is_allowed(&change(&["n1", "n2"], &[WEB, DB])));
    assert!(is_allowed(&change(&["n1", "n3"], &[&web_on("node_name n1\n"), DB])));
    assert!(is_allowed(&change(&["n3"], &[&web_on("node_name n3\n"), DB])));

    let mut new_cluster = change(&["n1", "n2"], &[]);
    new_cluster.before = None;
    let mut other_timeout = change(&["n1", "n2"], &[WEB, DB]);
    other_timeout.after.1.cluster.auto_start_timeout *= 2;
    for refused in [
        new_cluster,
        other_timeout,
        change(&NODES, &[WEB, DB]),
        change(&["n1", "n2", "n4"], &[WEB, DB]),
        change(&["n1", "n2"], &[DB]),
        change(&["n1", "n2"], &[&WEB.replace(".10", ".11"), DB]),
        change(&["n1", "n3"], &[&web_on("node_name *\n"), DB]),
    ] {
        assert!(!is_allowed(&refused), "{:?}", refused.after.0);
    }
}
