//! Cluster and package files with a mistake: each is refused with its place, and nothing changes on any node.

use support::lab::Lab;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Typed on n1: a running cluster with fencing and one package.
const CLUSTER: &str = r#"
    set -e; cd /root
    cmquerycl -C c.ascii -n n1 -n n2 -n n3 --fence fence_lab
    cmapplyconf -f -C c.ascii
    cmruncl
    cexec mkdir -p /etc/cmcluster/web
    printf '#!/bin/sh\nexit 0\n' >/etc/cmcluster/web/web.sh
    chmod 755 /etc/cmcluster/web/web.sh
    ccp /etc/cmcluster/web/web.sh /etc/cmcluster/web/
    printf '%s\n' 'PACKAGE_NAME web' 'NODE_NAME *' 'RUN_SCRIPT /etc/cmcluster/web/web.sh' 'RUN_SCRIPT_TIMEOUT 60' \
        'HALT_SCRIPT /etc/cmcluster/web/web.sh' 'SUBNET 10.78.0.0' >p.conf
    printf '# packages\r\np.conf\r\n' >packages.txt
    cmcheckconf -p packages.txt
    cmapplyconf -f -p packages.txt
    cmmodpkg -e web"#;

/// All that a change could leave on a node: files, daemons that were started again, the configuration of Pacemaker. Taking a change
/// back would leave a trace too: both versions of the configuration only grow.
const STATE: &str = "ls -AR /etc/cmcluster /etc/corosync; sha256sum /etc/cmcluster/cmclconfig /etc/corosync/*
    pidof corosync pacemakerd; corosync-cmapctl -g totem.config_version; cibadmin --query --scope configuration
    cibadmin --query | grep -o ' epoch=[^ ]*'; cmviewcl";

/// The file, a change in the language of sed, and what is said of it.
const MISTAKES: [(&str, &str, &str); 26] = [
    ("C", "s/^MEMBER_TIMEOUT/MEMBER_TIMOUT/", "unknown keyword MEMBER_TIMOUT"),
    (
        "C",
        "s/^MEMBER_TIMEOUT.*/MEMBER_TIMEOUT 14/",
        "MEMBER_TIMEOUT must be between 1000000 and 300000000 microseconds",
    ),
    (
        "C",
        "s/^MEMBER_TIMEOUT.*/MEMBER_TIMEOUT 14s/",
        "MEMBER_TIMEOUT must be a number of microseconds, not '14s'",
    ),
    (
        "C",
        "s/10.78.1.2/10.78.1.1/",
        "10.78.1.1 is already the address of node 'n1'",
    ),
    (
        "C",
        "s/10.78.1.2/10.78.1.77/",
        "10.78.1.77 is not an address of eth0 on node n2",
    ),
    ("C", "0,/eth1/s//eth7/", "node n1 has no interface eth7"),
    (
        "C",
        "s/^NODE_NAME *n3/NODE_NAME n2/",
        "the node 'n2' is already specified",
    ),
    ("C", "s/^NODE_NAME *n3/NODE_NAME n9/", "cannot reach node n9: "),
    ("C", "1,/^NODE_NAME/s/^NODE_NAME.*//", "must follow a NODE_NAME"),
    (
        "C",
        "s/^CLUSTER_NAME.*/&\\nQS_HOST qs.example.com/",
        "the quorum server qs.example.com cannot be resolved",
    ),
    (
        "C",
        "s/^CLUSTER_NAME.*/&\\nQS_HOST 10.78.1.4/",
        "the quorum server 10.78.1.4 is not responding on port 5403",
    ),
    (
        "C",
        "s,^NODE_NAME.*,&\\n  CLUSTER_LOCK_LUN /dev/lock,",
        "/dev/lock: No such file or directory",
    ),
    (
        "C",
        "s/fence_lab/fence_lap/",
        "/usr/sbin/fence_lap: No such file or directory",
    ),
    (
        "C",
        "s/^CLUSTER_NAME.*/CLUSTER_NAME other/",
        "cannot change the name of the cluster",
    ),
    ("C", "d", "CLUSTER_NAME is missing"),
    ("C", "s/^CLUSTER_NAME.*/&\\x00/", "the text contains a NUL byte"),
    ("P", "s/^RUN_SCRIPT .*//", "RUN_SCRIPT is missing"),
    (
        "P",
        "s,web.sh,wep.sh,",
        "/etc/cmcluster/web/wep.sh: No such file or directory",
    ),
    (
        "P",
        "s/10.78.0.0/10.99.0.0/",
        "bad:6:8: 10.99.0.0 is not a subnet of the cluster",
    ),
    (
        "P",
        "s/^NODE_NAME.*/NODE_NAME n9/",
        "bad:2:11: the node 'n9' is not in the cluster",
    ),
    (
        "P",
        "s/TIMEOUT 60/TIMEOUT 10m/",
        "RUN_SCRIPT_TIMEOUT must be a number of seconds",
    ),
    (
        "P",
        "s/TIMEOUT 60/TIMEOUT 77/",
        "cannot change package web while it is running",
    ),
    (
        "P",
        "s/^PACKAGE_NAME.*/PACKAGE_NAME a b/",
        "PACKAGE_NAME takes one value",
    ),
    (
        "P",
        "$a FAILOVER_POLICY FASTEST",
        "FAILOVER_POLICY must be CONFIGURED_NODE",
    ),
    ("P", "$a CLUSTER_NAME c", "CLUSTER_NAME belongs in a cluster file"),
    (
        "P",
        "$a DEPENDENCY_NAME d\\nDEPENDENCY_CONDITION db = UP\\nDEPENDENCY_LOCATION SAME_NODE",
        "dependency on unknown package 'db'",
    ),
];

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn mistakes_change_nothing_on_any_node() {
    let Some(lab) = Lab::of(&["n1:member", "n2:member", "n3:member", "client1"]) else {
        return;
    };
    lab.install_askpass("n1");
    lab.ok(
        "n1",
        "SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys -r n[1-3]",
    );
    lab.ok("n1", CLUSTER);
    lab.wait("n3", "cmviewcl -p web | grep -E 'web +up +running'");
    let state = || NODES.map(|node| lab.ok(node, STATE));
    let before = state();
    for (number, (file, change, said)) in MISTAKES.into_iter().enumerate() {
        let good = if file == "C" { "c.ascii" } else { "p.conf" };
        lab.write("n1", "/root/change", change);
        lab.ok(
            "n1",
            &format!("cd /root; sed -f change {good} >bad; ! cmp -s {good} bad"),
        );
        // Both check in the same way.
        let check = (number % 5 == 0).then(|| format!("cmcheckconf -{file} /root/bad"));
        for command in check.into_iter().chain([format!("cmapplyconf -f -{file} /root/bad")]) {
            let ran = lab.sh("n1", &command);
            assert!(
                ran.code == 1 && ran.err.contains(said),
                "{command}, {change}: {}",
                ran.all()
            );
        }
    }
    // A disk is known under any name, and on any node.
    lab.ok("n3", "mount /dev/shared0 /mnt");
    let disk = "package_name db\nnode_name n1\nfs_name LABEL=shared0\nfs_directory /srv/db\n";
    lab.write("n1", "/root/db.conf", disk);
    let ran = lab.sh("n1", "cmapplyconf -f -P /root/db.conf");
    let said = "LABEL=shared0 of package db is in use on node n3: /dev/shared0 is mounted at /mnt";
    assert!(ran.code == 1 && ran.err.contains(said), "{}", ran.all());
    lab.ok("n3", "umount /mnt");
    let parallel = disk.replace("node_name n1", "package_type multi_node\nnode_name *");
    lab.write("n1", "/root/db.conf", &parallel);
    let ran = lab.sh("n1", "cmcheckconf -P /root/db.conf");
    assert!(ran.code == 1 && ran.err.contains("at once"), "{}", ran.all());
    // A good file beside a bad one is not applied either.
    lab.ok(
        "n1",
        "cd /root; sed 's/^MEMBER_TIMEOUT.*/MEMBER_TIMEOUT 9000000/' c.ascii >good",
    );
    assert_eq!(lab.sh("n1", "cd /root; cmapplyconf -f -C good -P bad").code, 1);
    assert_eq!(state(), before);
}
