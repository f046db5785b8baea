use super::*;
use crate::troubles::troubles;

fn package(name: &str, node: Option<&str>) -> PackageStatus {
    PackageStatus {
        name: name.into(),
        kind: PackageType::Failover,
        status: if node.is_some() { "up" } else { "down" },
        state: if node.is_some() { "running" } else { "halted" },
        auto_run: node.is_some(),
        nodes: node.map(String::from).into_iter().collect(),
    }
}

fn cluster(name: &str, nodes: &[&str], packages: Vec<PackageStatus>) -> ClusterStatus {
    let node = |name: &&str| NodeStatus {
        name: (*name).to_string(),
        status: "up",
        state: "running",
    };
    ClusterStatus {
        name: name.into(),
        status: "up",
        nodes: nodes.iter().map(node).collect(),
        packages,
    }
}

fn show(cluster: &ClusterStatus) -> String {
    table(cluster, &Selection::default(), None).replace(' ', ".")
}

#[test]
fn long_cluster_name_widens_its_column() {
    let seen = show(&cluster(
        "TitanN1_cluster",
        &["tn1s002", "tn1s001"],
        vec![package("pkg_qc", Some("tn1s001"))],
    ));
    let expected = "
CLUSTER...........STATUS.......
TitanN1_cluster...up...........
..
..NODE...........STATUS.......STATE........
..tn1s002........up...........running......
..tn1s001........up...........running......

....PACKAGE........STATUS...........STATE............AUTO_RUN....NODE........
....pkg_qc.........up...............running..........enabled.....tn1s001.....
";
    assert_eq!(seen, expected);
}

#[test]
fn header_is_repeated_after_packages() {
    let packages = vec![package("a", Some("n1")), package("b", None)];
    let seen = show(&cluster("abc", &["n1", "n2"], packages));
    let expected = "
CLUSTER........STATUS.......
abc............up...........
..
..NODE...........STATUS.......STATE........
..n1.............up...........running......

....PACKAGE........STATUS...........STATE............AUTO_RUN....NODE........
....a..............up...............running..........enabled.....n1..........
..
..NODE...........STATUS.......STATE........
..n2.............up...........running......

UNOWNED_PACKAGES

....PACKAGE........STATUS...........STATE............AUTO_RUN....NODE........
....b..............down.............halted...........disabled....unowned.....
";
    assert_eq!(seen, expected);
}

fn recorded(xml: &str) -> ClusterStatus {
    let configured = Configured {
        name: "dsau",
        nodes: vec!["h1", "h2", "h3"],
        packages: vec![("A", PackageType::Failover, true), ("B", PackageType::Failover, true)],
    };
    let state = crate::engine::parse(xml).unwrap();
    running(&configured, &state, &BTreeSet::from(["A".to_string()]))
}

#[test]
fn crashed_node_is_failed() {
    let status = recorded(include_str!("../engine/recorded/crashed.xml"));
    let states: Vec<&str> = status.nodes.iter().map(|node| node.state).collect();
    assert_eq!(states, ["running", "running", "failed"]);
}

#[test]
fn failed_package_is_unowned() {
    let status = recorded(include_str!("../engine/recorded/failed.xml"));
    let [a, b] = &status.packages[..] else { panic!() };
    assert_eq!(
        (a.status, a.state, a.auto_run, a.nodes.len()),
        ("down", "failed", false, 0)
    );
    assert_eq!((b.status, b.state, b.nodes[0].as_str()), ("up", "running", "h1"));
}

/// As crm_mon printed it, with another line for h3.
fn with_h3(attributes: &str, history: &str) -> String {
    let xml = include_str!("../engine/recorded/running.xml");
    let xml = xml
        .lines()
        .map(|line| {
            if line.trim_start().starts_with("<node name=\"h3\" id=") && line.contains("online=") {
                format!("<node name=\"h3\" id=\"3\" {attributes}/>")
            } else {
                line.to_string()
            }
        })
        .collect::<Vec<_>>()
        .join("\n");
    xml.replace(
        "</pacemaker-result>",
        &format!("<fence_history>{history}</fence_history></pacemaker-result>"),
    )
}

#[test]
fn halted_node_that_votes_is_down() {
    let halted = with_h3(
        "online=\"true\" standby=\"true\" pending=\"true\" unclean=\"false\" expected_up=\"false\"",
        "",
    );
    let node = &recorded(&halted).nodes[2];
    assert_eq!((node.status, node.state), ("down", "halted"));

    let starting = with_h3(
        "online=\"true\" standby=\"false\" pending=\"true\" unclean=\"false\" expected_up=\"false\"",
        "",
    );
    let node = &recorded(&starting).nodes[2];
    assert_eq!((node.status, node.state), ("up", "starting"));
    let told = |xml: &str| troubles(&crate::engine::parse(xml).unwrap(), &[]);
    assert_eq!(told(&halted), []);
    assert!(told(&starting)[0].hint.ends_with("'cmrunnode h3'"));
}

#[test]
fn fenced_node_is_failed() {
    let gone = "online=\"false\" standby=\"false\" pending=\"false\" unclean=\"false\" expected_up=\"false\"";
    let state = |history| recorded(&with_h3(gone, history)).nodes[2].state;
    assert_eq!(state(""), "halted");
    assert_eq!(
        state("<fence_event action=\"reboot\" target=\"h3\" status=\"success\"/>"),
        "failed"
    );
    let confirmed = "<fence_event action=\"off\" target=\"h3\" status=\"success\" delegate=\"a human\"/>";
    assert_eq!(state(confirmed), "halted");
    let unfenced = "<fence_event action=\"on\" target=\"h3\" status=\"success\"/>";
    assert_eq!(state(unfenced), "halted");
    let unseen = with_h3("online=\"false\" unclean=\"true\" expected_up=\"false\"", "");
    assert_eq!(recorded(&unseen).nodes[2].state, "unknown");
}

#[test]
fn only_broken_fence_devices_are_reported() {
    let is_reported = |task: &str, device: &str| {
        let xml = format!(
            "<pacemaker-result><resources><resource id=\"sg-fence-h1-1\" {device}</resource></resources><failures>\
             <failure op_key=\"sg-fence-h1-1_{task}_0\" node=\"h2\" task=\"{task}\"/></failures></pacemaker-result>"
        );
        !troubles(&crate::engine::parse(&xml).unwrap(), &[]).is_empty()
    };
    assert!(!is_reported("monitor", "role=\"Started\"><node name=\"h2\"/>"));
    assert!(!is_reported("start", "role=\"Started\"><node name=\"h3\"/>"));
    assert!(is_reported("start", "role=\"Started\"><node name=\"h1\"/>"));
    assert!(is_reported("start", "role=\"Stopped\">"));
    assert!(is_reported(
        "monitor",
        "role=\"Started\" failed=\"true\"><node name=\"h2\"/>"
    ));
}

#[test]
fn node_that_is_not_fenced_is_told_with_the_command_that_helps() {
    let lost = "online=\"false\" standby=\"false\" pending=\"false\" unclean=\"true\" expected_up=\"true\"";
    let hangs = with_h3(
        lost,
        "<fence_event action=\"reboot\" target=\"h3\" status=\"pending\"/>",
    );
    let found = troubles(&crate::engine::parse(&hangs).unwrap(), &[]);
    assert_eq!(found.len(), 1);
    assert!(
        found[0]
            .what
            .starts_with("node h3 failed and is not fenced: its fence device has not answered")
    );
    assert!(found[0].hint.ends_with("'stonith_admin --confirm h3'"));
    let running = include_str!("../engine/recorded/running.xml");
    assert_eq!(troubles(&crate::engine::parse(running).unwrap(), &["A", "B"]), []);
}

#[test]
fn what_keeps_packages_down_is_told() {
    let told = |xml: &str| {
        let state = crate::engine::parse(xml).unwrap();
        let troubles = troubles(&state, &["A", "B"]);
        troubles
            .into_iter()
            .map(|trouble| trouble.what)
            .collect::<Vec<_>>()
            .join("\n")
    };

    let failed = include_str!("../engine/recorded/failed.xml");
    assert_eq!(told(failed), "package A failed on h2: a service has failed");
    let reason = failed.replace("exitreason=\"\"", "exitreason=\"no disk\"");
    assert_eq!(told(&reason), "package A failed on h2: no disk");
    let running = include_str!("../engine/recorded/running.xml");
    let maintained = running.replace("maintenance-mode=\"false\"", "maintenance-mode=\"true\"");
    assert!(told(&maintained).starts_with("the cluster is in maintenance mode"));

    let stopped = running.replace("stop-all-resources=\"false\"", "stop-all-resources=\"true\"");
    assert!(told(&stopped).starts_with("all packages are kept down: stop-all-resources"));
    let warning =
        "<node_attributes><node name=\"h1\"><attribute name=\"sg-warn-A\" value=\"odd\"/></node></node_attributes>";
    let warned = running.replace("</pacemaker-result>", &format!("{warning}</pacemaker-result>"));
    assert_eq!(told(&warned), "package A on h1: odd");
    let standby = include_str!("../engine/recorded/standby.xml");
    assert!(told(standby).starts_with("node h2 is in standby: it runs no packages\n"));
}

#[test]
fn package_of_a_lost_node_is_not_called_up() {
    let xml = with_h3("online=\"false\" unclean=\"true\" expected_up=\"true\"", "");
    let mut state = crate::engine::parse(&xml).unwrap();
    for resource in &mut state.resources {
        resource.nodes = vec!["h3".into()];
    }
    assert_eq!(super::package("A", &state).0, "unknown");
}

/// Two nodes of a cluster of three, and a package on the first one.
fn detailed(state: &str) -> (ClusterStatus, Details) {
    use crate::local_node::InterfaceInfo;
    use crate::package::{ServiceState, ServiceStatus};

    let cluster = "CLUSTER_NAME example\nNODE_NAME h1\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 10.0.0.1\nNETWORK_INTERFACE eth1\n\
                   NODE_NAME h2\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 10.0.0.2\nNODE_NAME h3\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 10.0.0.3\n";
    let cluster = crate::files::read_cluster("c", cluster.as_bytes()).unwrap().config;
    let package = "PACKAGE_NAME B\nNODE_NAME h1\nNODE_NAME h2\nRUN_SCRIPT /b\nHALT_SCRIPT /b\nSUBNET 10.0.0.0\nSERVICE_NAME b_mon\n";
    let package = crate::files::read_package("p", package.as_bytes()).unwrap().config;
    let configured = Configured {
        name: &cluster.name,
        nodes: vec!["h1", "h2"],
        packages: vec![("B", PackageType::Failover, true)],
    };

    let state = crate::engine::parse(state).unwrap();
    let interface = |name: &str, up| InterfaceInfo {
        name: name.into(),
        addresses: Vec::new(),
        up,
    };
    let service = ServiceState {
        name: "b_mon".into(),
        status: ServiceStatus::Up,
        restarts: 1,
        max_restarts: None,
    };
    // h2 does not answer.
    let report = NodeReport {
        interfaces: vec![interface("eth0", true), interface("eth1", false)],
        services: [("B".to_string(), vec![service])].into(),
        ..NodeReport::default()
    };
    let reports = [("h1".to_string(), report)].into();
    let details = details(&cluster, std::slice::from_ref(&package), Some(&state), &reports);
    (running(&configured, &state, &BTreeSet::new()), details)
}

#[test]
fn votes_are_told() {
    let quorum = Quorum::from(&crate::engine::Votes {
        total: 2,
        expected: 5,
        quorum: 3,
        ..Default::default()
    });
    let (cluster, mut details) = detailed(include_str!("../engine/recorded/failed.xml"));
    details.quorum = Some(quorum);
    let seen = table(&cluster, &Selection::default(), Some(&details));
    assert!(
        seen.contains("\n  no           2            5            3            \n"),
        "{seen}"
    );
}

#[test]
fn details_stand_below_nodes_and_packages() {
    let (cluster, details) = detailed(include_str!("../engine/recorded/failed.xml"));
    let seen = table(&cluster, &Selection::default(), Some(&details));
    let expected = "
CLUSTER........STATUS.......
example........up...........
..
..NODE...........STATUS.......STATE........
..h1.............up...........running......

....Network_Parameters:
....INTERFACE....STATUS.......NAME.........
....PRIMARY......up...........eth0.........
....STANDBY......down.........eth1.........

....PACKAGE........STATUS...........STATE............AUTO_RUN....NODE........
....B..............up...............running..........enabled.....h1..........

......Policy_Parameters:
......POLICY_NAME.....CONFIGURED_VALUE
......Failover........configured_node
......Failback........manual

......Script_Parameters:
......ITEM.......STATUS...MAX_RESTARTS..RESTARTS...NAME
......Service....up..........unlimited.........1...b_mon
......Subnet.....up..................0.........0...10.0.0.0

......Node_Switching_Parameters:
......NODE_TYPE....STATUS.......SWITCHING....NAME.......................
......Primary......up...........enabled......h1............(current)
......Alternate....up...........enabled......h2
..
..NODE...........STATUS.......STATE........
..h2.............up...........running......

....Network_Parameters:
....INTERFACE....STATUS.......NAME.........
....PRIMARY......unknown......eth0.........
";
    assert_eq!(seen.replace(' ', "."), expected);
}

#[test]
fn selected_object_has_no_prefix() {
    let (cluster, details) = detailed(include_str!("../engine/recorded/failed.xml"));
    let all = lines(&cluster, &Selection::default(), &details, &[]);
    assert!(
        all.starts_with("name=example\nstatus=up\nsummary=degraded\nnode:h1|name=h1\n"),
        "{all}"
    );
    assert!(all.contains("\nnode:h2|interface:eth0|status=unknown\n"), "{all}");

    let only = Selection {
        packages: vec!["B".into()],
        ..Selection::default()
    };
    let one = lines(&cluster, &only, &details, &[]);
    assert!(one.starts_with("name=B\ntype=failover\nstatus=up\n"), "{one}");
    for line in one.lines() {
        assert!(all.contains(&format!("\npackage:B|{line}\n")), "{line}");
    }
}

#[test]
fn degraded_has_a_reason() {
    type Damage = fn(&mut ClusterStatus, &mut Details);
    fn detail(details: &mut Details) -> &mut detail::PackageDetail {
        details.packages.get_mut("B").unwrap()
    }
    fn link(details: &mut Details, status: &'static str) {
        details.nodes.get_mut("h2").unwrap().interfaces[0].status = status;
    }

    let halt_node: Damage =
        |cluster, details| (cluster.nodes[1].state, detail(details).nodes[1].up) = ("halted", false);
    let park: Damage =
        |cluster, details| (cluster.packages[0], detail(details).starts_with_cluster) = (package("B", None), false);
    // The reason, whether h2 and B are degraded, and the value for monitoring.
    let cases: [(Damage, &str, [bool; 3]); 9] = [
        (
            |cluster, _| cluster.status = "starting",
            "cluster is starting",
            [false, false, false],
        ),
        (halt_node, "h2 is not running", [true, true, false]),
        (|_, details| link(details, "unknown"), "over ssh", [true, false, false]),
        (|_, details| link(details, "down"), "eth0", [true, false, false]),
        (
            |cluster, _| cluster.packages[0].auto_run = false,
            "switching",
            [false, true, false],
        ),
        (
            |_, details| detail(details).nodes[1].switching = false,
            "on node h2",
            [false, true, false],
        ),
        (
            |cluster, _| cluster.packages[0].state = "failed",
            "failed",
            [false, true, false],
        ),
        (
            |cluster, _| cluster.packages[0] = package("B", None),
            "halted",
            [false, true, false],
        ),
        (park, "as configured", [false, true, true]),
    ];

    for (damage, reason, expected) in cases {
        let (mut cluster, mut details) = detailed(include_str!("../engine/recorded/failed.xml"));
        details.nodes.remove("h1");
        link(&mut details, "up");
        assert_eq!(Summary::of(&cluster, &details, &[]).cluster(), "ok");
        damage(&mut cluster, &mut details);

        let document = json(&cluster, &Selection::default(), &details, &[], &[], &Default::default());
        assert_eq!(document["summary"], "degraded");
        assert!(
            document["reasons"][0]["message"].as_str().unwrap().contains(reason),
            "{document}"
        );

        let [node, package] = [&document["nodes"][1], &document["packages"][0]].map(|it| it["summary"] == "degraded");
        let health: Health = serde_json::from_value(document).unwrap();
        assert_eq!([node, package, health.ok], expected, "{reason}");
        assert_eq!(health.ok, health.reasons.is_empty());
    }
}

#[test]
fn only_an_administrator_parks_a_package() {
    use crate::history::{Event, EventKind};
    let event = |kind, user: Option<&str>| Event {
        kind,
        package: Some("B".into()),
        user: user.map(String::from),
        ..Event::default()
    };
    let is_lost = |kind, user| lost("B", &[event(EventKind::Started, Some("ann")), event(kind, user)]).is_some();
    assert!(is_lost(EventKind::Lost, None) && is_lost(EventKind::Halted, None) && is_lost(EventKind::Command, None));
    assert!(!is_lost(EventKind::Halted, Some("ann")) && lost("B", &[]).is_none());
}
