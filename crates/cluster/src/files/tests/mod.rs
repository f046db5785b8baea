mod any_input;
mod bad_input;
mod modular;

use std::time::Duration;

use super::*;
use crate::model::*;

const CLUSTER_FILE: &str = "CLUSTER_NAME alpha
QS_HOST qs.example.org
NODE_NAME a
  NETWORK_INTERFACE eth0
    HEARTBEAT_IP 10.0.0.1
  NETWORK_INTERFACE eth1
    HEARTBEAT_IP 10.0.1.1
  FENCE_AGENT fence_ipmilan
    FENCE_PARAMETER ip=10.0.9.1
    FENCE_PARAMETER password=\"a #b\"
NODE_NAME b
  NETWORK_INTERFACE eth0
    HEARTBEAT_IP 10.0.1.2
  NETWORK_INTERFACE eth1
    HEARTBEAT_IP 10.0.0.2
  NETWORK_INTERFACE eth2
    STATIONARY_IP 192.10.25.2
MEMBER_TIMEOUT 14000000
SUBNET 10.0.0.0
  IP_MONITOR ON
  POLLING_TARGET 10.0.0.254
USER_NAME john mary
USER_HOST b
USER_ROLE MONITOR
";

const PACKAGE_FILE: &str = "PACKAGE_NAME web
NODE_NAME b
NODE_NAME a
RUN_SCRIPT /etc/cmcluster/web/web.sh
RUN_SCRIPT_TIMEOUT 600
HALT_SCRIPT /etc/cmcluster/web/web.sh
SERVICE_NAME web_mon
SERVICE_HALT_TIMEOUT 30
SUBNET 10.0.0.0
";

fn cluster(text: &str) -> Checked<ClusterConfig> {
    read_cluster("c", text.as_bytes()).unwrap()
}

fn package(text: &str) -> Checked<PackageConfig> {
    read_package("p", text.as_bytes()).unwrap()
}

#[test]
fn cluster_file_is_read() {
    let Checked { config, warnings, .. } = cluster(CLUSTER_FILE);
    assert_eq!(warnings, []);
    assert_eq!(*config.name, "alpha");
    assert_eq!(*config.quorum_server.as_ref().unwrap().host, "qs.example.org");
    assert_eq!(config.failure_timeout(), Duration::from_secs(14));
    assert_eq!(config.nodes[0].fencing[0].parameters[1].1, "a #b");
    assert_eq!(config.nodes[1].name.pos.to_string(), "c:11:11");
    assert_eq!(*config.access[0].users, ["john", "mary"]);
    assert!(config.subnets[0].ip_monitor);
}

#[test]
fn file_may_be_utf_16() {
    let plain = cluster(CLUSTER_FILE).config;
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        let text = format!("\u{feff}{}", CLUSTER_FILE.replace('\n', "\r\n"));
        let text: Vec<u8> = text.encode_utf16().flat_map(bytes).collect();
        assert_eq!(read_cluster("c", &text).unwrap().config, plain);
    }
}

#[test]
fn heartbeat_addresses_are_grouped_by_network() {
    let links = heartbeat_links(&cluster(CLUSTER_FILE).config).unwrap();
    let links: Vec<String> = links.iter().map(|link| format!("{} {}", link[0], link[1])).collect();
    assert_eq!(links, ["10.0.0.1 10.0.0.2", "10.0.1.1 10.0.1.2"]);
}

#[test]
fn package_file_is_read() {
    let Checked { config, warnings, .. } = package(PACKAGE_FILE);
    assert_eq!(warnings, []);
    assert_eq!(config.nodes_in(&cluster(CLUSTER_FILE).config), ["b", "a"]);
    assert_eq!(
        (config.run_timeout, config.halt_timeout),
        (Some(Duration::from_secs(600)), None)
    );
    assert_eq!(config.services[0].halt_timeout, Duration::from_secs(30));
    assert!(config.auto_run);
}

#[test]
fn traces_of_editors_do_not_matter() {
    let text = CLUSTER_FILE
        .replace('\n', " \t\r\n")
        .replace("  ", "\t\u{a0}")
        .to_lowercase();
    let other = cluster(&format!("\u{feff}{text}")).config;
    assert_eq!(other, cluster(CLUSTER_FILE).config);
}

#[test]
fn written_files_are_read_back() {
    let mut config = cluster(CLUSTER_FILE).config;
    config.nodes[0].capacities.push(Weight {
        name: "cpu".to_string().into(),
        value: Thousandths(1500),
    });

    let mut web = package(PACKAGE_FILE).config;
    web.priority = Some(7.into());
    for comments in [false, true] {
        let text = write_cluster(&config, comments);
        assert_eq!(text.contains('#'), comments || text.contains("a #b"));
        assert_eq!(cluster(&text).config, config);
        assert_eq!(package(&write_package(&web, comments)).config, web);
    }

    assert!(
        write_cluster(&config, false).contains("    CAPACITY_VALUE 1.5\n")
            || write_cluster(&config, false).contains("  CAPACITY_VALUE 1.5\n")
    );
}

#[test]
fn files_of_the_manuals_are_read() {
    // Two nodes with a quorum server, written for HP-UX: a standby interface, NODE_TIMEOUT, keywords without effect.
    let text = "CLUSTER_NAME cluster1\nQS_HOST sysman5\nQS_POLLING_INTERVAL 300000000\n\
        NODE_NAME fresno\n NETWORK_INTERFACE lan0\n HEARTBEAT_IP 15.13.168.91\n NETWORK_INTERFACE lan1\n\
        NODE_NAME lodi\n NETWORK_INTERFACE lan0\n HEARTBEAT_IP 15.13.168.94\n NETWORK_INTERFACE lan1\n\
        HEARTBEAT_INTERVAL 1000000\nNODE_TIMEOUT 2000000\nAUTO_START_TIMEOUT 600000000\nNETWORK_POLLING_INTERVAL 2000000\n\
        NETWORK_FAILURE_DETECTION INOUT\nMAX_CONFIGURED_PACKAGES 150\n\
        USER_NAME ANY_USER\nUSER_HOST ANY_SERVICEGUARD_NODE\nUSER_ROLE MONITOR\nVOLUME_GROUP /dev/vgdatabase\n";
    let Checked { config, warnings, .. } = cluster(text);
    assert_eq!(config.failure_timeout(), Duration::from_secs(2));
    assert_eq!(config.max_packages, 150);

    let inert: Vec<&str> = config.inert.iter().map(|inert| inert.keyword).collect();
    assert_eq!(
        inert,
        ["QS_POLLING_INTERVAL", "NETWORK_FAILURE_DETECTION", "VOLUME_GROUP"]
    );

    let said: Vec<String> = warnings.iter().map(ToString::to_string).collect();
    assert_eq!(
        said,
        [
            "c:6:15: there is only one heartbeat network: if it fails, the nodes lose contact",
            "c:21:1: VOLUME_GROUP has no effect here: any volume group can be activated by one member at a time"
        ]
    );
    assert_eq!(cluster(&write_cluster(&config, true)).config, config);
}

#[test]
fn package_file_with_old_names_and_resources_is_read() {
    let text = format!(
        "{PACKAGE_FILE}PKG_SWITCHING_ENABLED NO\nNET_SWITCHING_ENABLED YES\n\
        RESOURCE_NAME /net/interfaces/lan/status/lan0\nRESOURCE_UP_VALUE = RUNNING\nRESOURCE_UP_VALUE = ONLINE\n\
        USER_NAME john\nUSER_HOST noir\nUSER_ROLE PACKAGE_ADMIN\n"
    );
    let Checked { config, warnings, .. } = package(&text);
    assert!(!config.auto_run);
    assert_eq!(warnings.len(), 1);
    assert_eq!(config.inert[2].value.value, "= RUNNING");
    assert_eq!(package(&write_package(&config, true)).config, config);
}

#[test]
fn modular_package_keeps_what_it_shares_with_a_legacy_one() {
    let text = "package_name web\npackage_description \"the web # server\"\nmodule_name sg/failover\nnode_name a\n\
        monitored_subnet 10.0.0.0\nrun_script /etc/cmcluster/web/web.sh\nhalt_script /etc/cmcluster/web/web.sh\n";
    let config = package(text).config;
    assert_eq!(config.description.as_deref(), Some("the web # server"));
    assert_eq!(config.subnets[0].to_string(), "10.0.0.0");
}

#[test]
fn lock_device_does_not_choose_between_halves_of_four_nodes() {
    let node = |number: u8| {
        format!(
            "NODE_NAME n{number}\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 10.0.0.{number}\nNETWORK_INTERFACE eth1\n\
             HEARTBEAT_IP 10.0.1.{number}\nCLUSTER_LOCK_LUN /dev/sdb1\n"
        )
    };
    for (nodes, told) in [(2, false), (3, false), (4, true)] {
        let text = (1..=nodes).fold("CLUSTER_NAME c\n".to_string(), |text, number| text + &node(number));
        let warnings = cluster(&text).warnings;
        let halves = |warning: &Problem| warning.to_string().contains("both halves halt their packages");
        assert_eq!(warnings.iter().any(halves), told, "{nodes} nodes: {warnings:?}");
    }
}
