//! A package, its disk and its unit have one owner. `tests/scenarios/ownership-ha` tries the same with random events.

use support::lab::Lab;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const UNIT: &str = "[Service]\nExecStart=/bin/sleep 7777\n";

/// The unit has no disk in its package, because a missing mount would also keep it from starting.
const CLUSTER: &str = "set -e; cd /root
    SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys -r 'n[1-3]'
    cmquerycl -C c.ascii -n n1 -n n2 -n n3 --fence fence_lab
    sed -i 's/^MEMBER_TIMEOUT.*/MEMBER_TIMEOUT 8000000/' c.ascii
    cmapplyconf -f -C c.ascii; cmruncl
    cmdeploypkg app --unit app
    cmdeploypkg data --filesystem /dev/shared0:/srv/data";

fn owners(lab: &Lab, nodes: &[&'static str]) -> Vec<&'static str> {
    let owns = |node: &&str| {
        lab.sh(node, "pgrep -fx '/bin/sleep 7777' || grep ' /srv/' /proc/mounts")
            .code
            == 0
    };
    nodes.iter().copied().filter(owns).collect()
}

#[test]
fn package_waits_until_its_silent_owner_is_off() {
    let Some(lab) = Lab::of(&["n1:machine", "n2:machine", "n3:machine"]) else {
        return;
    };
    for node in NODES {
        lab.write(node, "/etc/systemd/system/app.service", UNIT);
    }
    lab.install_askpass("n1");
    lab.ok("n1", CLUSTER);

    lab.ok("n2", "systemctl start app; ! systemctl is-active app");
    assert_eq!(
        owners(&lab, &NODES),
        ["n1"],
        "the unit has started outside of its package"
    );

    let ran = lab.sh(
        "n2",
        "ln -s shared0 /dev/alias; cmdeploypkg other -n n2 --filesystem /dev/alias:/srv/other",
    );
    assert_eq!(owners(&lab, &NODES), ["n1"], "a second package has the disk");
    assert!(ran.code != 0 && ran.err.contains("same storage"), "{}", ran.all());

    // Frozen, the owner neither answers nor halts its packages.
    lab.tool("power n1 fails");
    lab.tool("freeze n1");
    let has_moved = || !owners(&lab, &NODES[1..]).is_empty();
    support::wait_for("three attempts to fence n1", || {
        assert!(!has_moved(), "the package has started while its owner may be running");
        lab.tool("power").lines().filter(|line| line.contains(" n1: ")).count() >= 3
    });
    lab.tool("power n1 works");
    support::wait_for("the failover", has_moved);
    assert_ne!(lab.sh("n1", "true").code, 0);
}
