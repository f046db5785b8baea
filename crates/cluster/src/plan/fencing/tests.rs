use super::*;
use crate::applied::Applied;
use crate::plan::cib;
use crate::plan::tests::{cluster, package, running, tool, verify};

const WATCHDOG: &str = " FENCE_AGENT fence_watchdog\n";
const SERVER: &str = "QS_HOST qs\n";

fn cib_of(cluster: &ClusterConfig) -> String {
    cib(cluster, &[package("web", "")], &Applied::default())
}

fn has_value(cib: &str, name: &str, value: &str) -> bool {
    cib.contains(&format!("name=\"{name}\" value=\"{value}\""))
}

#[test]
fn nodes_register_with_scsi_fencing_before_packages_start() {
    testkit::needs!("crm_verify");
    for (agent, unfences) in [("fence_scsi", true), ("fence_mpath", true), ("fence_ipmilan", false)] {
        let cib = cib_of(&cluster(3, &format!(" FENCE_AGENT {agent}\n"), ""));
        let (_, said) = tool(
            "crm_simulate",
            &["-S", "--xml-file", "FILE"],
            &running(&cib).to_string(),
        );
        for node in ["n1", "n2", "n3"] {
            let unfenced = said.find(&format!("Fencing {node} (on)"));
            assert_eq!(unfenced.is_some(), unfences, "{said}");
            assert!(unfenced < said.find("web             start"), "{said}");
        }
        assert_eq!(cib.contains("-elsewhere"), !unfences);
    }
}

#[test]
fn pacemaker_does_not_replace_a_plug() {
    for (parameter, keeps) in [("plug=7", true), ("port=7", true), ("ip=pdu", false)] {
        let cib = cib_of(&cluster(
            3,
            &format!(" FENCE_AGENT fence_apc\n FENCE_PARAMETER {parameter}\n"),
            "",
        ));
        assert_eq!(has_value(&cib, "pcmk_host_argument", "none"), keeps, "{parameter}");
        assert!(has_value(&cib, "pcmk_host_list", "n2"));
    }
}

#[test]
fn survivors_outwait_the_watchdog_and_the_quorum_server() {
    let longer = format!("{WATCHDOG} FENCE_PARAMETER watchdog_timeout=60\n");
    for (nodes, fencing, rest, timeouts, wait) in [
        (3, WATCHDOG, "", 5..=5, "10s"),
        (2, WATCHDOG, SERVER, 36..=36, "103s"),
        (2, WATCHDOG, "QS_HOST qs\nMEMBER_TIMEOUT 4400000\n", 15..=15, "40s"),
        (2, &longer, SERVER, 36..=60, "151s"),
    ] {
        let cluster = cluster(nodes, fencing, rest);
        assert_eq!(watchdog_timeouts(&cluster), Ok(Some(timeouts)));
        let cib = cib_of(&cluster);
        assert!(has_value(&cib, "stonith-watchdog-timeout", wait), "{cib}");
        assert!(has_value(&cib, "stonith-enabled", "true") && !cib.contains("class=\"stonith\""));
        // sbd sets have-watchdog when it runs.
        let set = "<cluster_property_set id=\"sg-options\">";
        verify(&cib.replace(
            set,
            &format!("{set}<nvpair id=\"w\" name=\"have-watchdog\" value=\"true\"/>"),
        ));
    }
}

#[test]
fn unsafe_watchdog_setups_are_refused() {
    let with = |line: &str| format!("{WATCHDOG} {line}\n");
    let mut partial = cluster(3, WATCHDOG, "");
    partial.nodes[2].fencing.clear();
    for (cluster, why) in [
        (cluster(2, WATCHDOG, ""), "needs a quorum server"),
        (partial, "of every node"),
        (cluster(3, &with("FENCE_AGENT fence_apc"), ""), "the only FENCE_AGENT"),
        (cluster(3, &with("CLUSTER_LOCK_LUN /dev/sdb"), ""), "CLUSTER_LOCK_LUN"),
        (cluster(3, &with("FENCE_PARAMETER timeout=9"), ""), "unknown parameter"),
        (
            cluster(2, &with("FENCE_PARAMETER watchdog_timeout=9"), SERVER),
            "from 36",
        ),
    ] {
        let error = watchdog_timeouts(&cluster).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
        assert!(!cib_of(&cluster).contains("stonith-watchdog-timeout"));
    }
}

#[test]
fn device_gets_its_configured_time() {
    for (parameter, query, action) in [
        ("ip=x", 20, 60),
        ("pcmk_monitor_timeout=120", 120, 60),
        ("pcmk_status_timeout=2min", 120, 60),
        ("pcmk_monitor_timeout=soon", 20, 60),
        ("pcmk_reboot_timeout=900s", 900, 900),
        ("power_timeout=240", 260, 260),
    ] {
        let lines = format!(" FENCE_AGENT fence_kdump\n FENCE_AGENT fence_apc\n FENCE_PARAMETER {parameter}\n");
        let cluster = cluster(3, &lines, "");
        let cib = cib_of(&cluster);
        assert_eq!(fence_query_time(&cluster).as_secs(), query, "{parameter}");
        let start = cib.lines().find(|line| line.contains("sg-fence-n1-2-start"));
        assert_eq!(
            start.is_some_and(|line| line.contains(&format!("{query}s"))),
            query > 20
        );
        assert_eq!(has_value(&cib, "pcmk_off_timeout", &format!("{action}s")), action > 60);
        assert!(has_value(&cib, "pcmk_reboot_action", "off") && has_value(&cib, "pcmk_monitor_action", "metadata"));
    }
}
