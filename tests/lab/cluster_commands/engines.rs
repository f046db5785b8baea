//! What depends on output that differs between versions of Pacemaker. `tests/lab/on` runs it with others than this machine's.

use super::{LAB, NODES, actions, refused, shows};

/// The process that starts a package then sees the cluster only after Pacemaker has begun to clean up a failed start.
const SLOW_STATUS: &str = r#"cp /usr/sbin/crm_mon /root/crm_mon
printf '%s\n' '#!/bin/sh' '[ -z "$DSAU_START_WORKER" ] || sleep 2' 'exec /root/crm_mon "$@"' | install /dev/stdin /usr/sbin/slow
mv /usr/sbin/slow /usr/sbin/crm_mon"#;

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn halt_without_force_leaves_packages_running() {
    LAB.with(|lab| {
        for command in ["cmhaltnode -t n1", "cmhaltnode n1", "cmhaltcl -t", "cmhaltcl"] {
            refused(lab, "n2", command, "web");
        }
        assert_eq!(actions(lab, "n1"), [""; 0]);
        shows(lab, "n2", "web up running enabled n1");
    });
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn every_node_has_the_events_of_the_others() {
    LAB.with(|lab| {
        // Only the node that starts a package records that: n1 for web, n3 for db.
        for node in NODES {
            for package in ["web", "db"] {
                lab.wait(node, &format!("cmviewcl --history | grep -E ' started +{package} '"));
            }
        }
    });
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn failure_is_shown_whole_and_ends_with_its_package() {
    LAB.with(|lab| {
        let log = format!("/root/{}.log", "x".repeat(150));
        let create = "cmapplyconf -f -P /root/again.conf";
        lab.ok(
            "n1",
            &format!("cd /root; (sed s/new/again/ new.conf; echo SCRIPT_LOG_FILE {log}) >again.conf; {create}"),
        );
        lab.ok("n2", "touch /run/fail-again");
        lab.ok("n2", SLOW_STATUS);
        refused(lab, "n1", "cmrunpkg -n n2 again", &log);
        lab.wait("n2", "cmviewcl --history | grep -E ' start_failed +again '");
        lab.ok("n2", "mv /root/crm_mon /usr/sbin/crm_mon");
        lab.wait("n3", &format!("cmviewcl 2>&1 | grep 'failed on n2: .*{log}'"));

        lab.ok("n2", "rm /run/fail-again");
        lab.ok(
            "n1",
            &format!("cmmodpkg -d -n n3 again && cmdeleteconf -f -p again && {create}"),
        );
        lab.wait(
            "n1",
            "[ $(cmviewcl -f line -p again | grep -c '^node:.*switching=enabled') = 3 ]",
        );
        lab.ok(
            "n1",
            "cmrunpkg -n n3 again && cmhaltpkg again && cmdeleteconf -f -p again",
        );
        actions(lab, "n1");
    });
}
