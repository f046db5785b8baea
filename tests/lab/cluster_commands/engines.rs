//! What depends on output that differs between versions of Pacemaker. `tests/lab/on` runs it with others than this machine's.

use super::{LAB, NODES, actions, refused, shows};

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
