//! Quorum and readiness: two nodes with a quorum server, and a node that has lost it.

use support::wait_for;

use support::lab::{Lab, ended};

/// Typed on n1.
const CLUSTER: &str = "cd /root; printf '#!/bin/sh\\necho lab\\n' >ask; chmod 755 ask
    SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys -r n[1-2] &&
    cmquerycl -c pair -C c.ascii -n n1 -n n2 -q qs --fence fence_lab &&
    cmapplyconf -f -C c.ascii && cmruncl";
/// A node has two votes, the server one.
const ALL_VOTES: &str = "corosync-quorumtool -s | grep 'Total votes: *5'";
/// Corosync aborts while the node starts. The process that forks it may end before the signal, and its handler can deadlock.
const CRASH: &str = "until p=$(pidof -s corosync) && kill -ABRT $p; do sleep 0.1; done; sleep 2; kill -KILL $p; :";
/// Pacemaker terminates once, in one of the last steps of cmrunnode. It does so if it hears of its own fencing after a quick boot.
const TERMINATE_LATE: &str = r#"mv /usr/sbin/stonith_admin /root; cat >/usr/sbin/stonith_admin <<'END'; chmod 755 /usr/sbin/stonith_admin
#!/bin/sh
if [ "$1" = --cleanup ] && mkdir /run/terminated; then
    kill $(pidof pacemakerd)
    while pidof pacemakerd >/dev/null; do sleep 0.1; done
fi
exec /root/stonith_admin "$@"
END"#;

#[test]
fn server_votes_for_the_node_that_is_left() {
    let Some(lab) = Lab::of(&["n1:member", "n2:member", "qs:quorum"]) else {
        return;
    };
    lab.ok("n1", CLUSTER);
    lab.wait("n1", ALL_VOTES);
    lab.kill("n2");
    lab.wait("n1", "cmviewcl | grep -E 'n2 +down'");
    lab.wait("n1", "corosync-quorumtool -s | grep 'Quorate: *Yes'");
    wait_for("n2 to be fenced", || lab.tool("power").contains("reboot n2: ok"));
    lab.boot("n2");
    let crash = lab.begin("n2", CRASH);
    // Together with that of the boot, all of these see the crash at the same moment.
    lab.ok("n2", "seq 4 | xargs -P 4 -I N cmrunnode");
    assert_eq!(ended(crash).code, 0, "Corosync was not killed");
    lab.wait("n2", ALL_VOTES);
}

#[test]
fn start_outlasts_a_pacemaker_that_terminates_late() {
    let Some(lab) = Lab::of(&["n1:member", "n2:member", "qs:quorum"]) else {
        return;
    };
    lab.ok("n1", CLUSTER);
    lab.ok("n2", "cmhaltnode");
    lab.ok("n2", TERMINATE_LATE);
    lab.ok("n2", "cmrunnode");
    lab.ok("n2", "test -d /run/terminated && pidof pacemaker-controld");
    lab.wait("n1", "crm_mon -1 | grep 'Online:.* n2 '");
}

#[test]
fn faults_show_before_the_failover() {
    let Some(lab) = Lab::of(&["n1:member", "n2:member", "qs:quorum"]) else {
        return;
    };
    lab.install_askpass("n1");
    lab.ok(
        "n1",
        "set -e; export SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force
        csshsetup --yes-host-keys -r n[1-2]; csshsetup --yes-host-keys qs
        cexec -w n[1-2] 'echo READINESS_INTERVAL=2 >>/etc/rc.config.d/cmcluster; install /bin/sleep /root/serve; touch /root/valid'
        if cmdeploycl -t -L /dev/nosuch -n n1 -n n2; then exit 1; fi
        cmdeploycl -q qs -n n1 -n n2
        cmdeploypkg web --unfenced --restarts 0 --command '/root/serve 7777' --validate 'ls /root/valid'",
    );
    lab.wait("qs", "corosync-qnetd-tool -lv | grep -c 'TLS active:.*Yes' | grep -x 2");
    lab.wait("n1", "cmviewcl -f line | grep -x summary=ok");

    lab.ok(
        "n1",
        "setsid -w sh -c 'trap : TERM; cmrunpkg --move -n n2 web | { trap : TERM; read -r line; kill 0; cat; }' | grep 'packages are running' &&
        ! pidof serve && cmrunpkg --move web",
    );
    let process = lab.ok("n1", "pidof serve");
    lab.ok("n2", "rm /root/serve /root/valid");
    assert_eq!(lab.ok("n1", "! cmrunpkg --move -n n2 web && pidof serve"), process);
    for warning in ["/root/serve", "validate_cmd failed"] {
        lab.wait(
            "n1",
            &format!("cmviewcl 2>&1 | grep 'n2 is not ready to run package web: {warning}'"),
        );
    }
    lab.ok("n1", "cmviewcl --metrics | grep '^dsau_cluster_ok.* 0$'");
    lab.wait("n1", "cmviewcl --history | grep ' not_ready .* n2 '");
    let ran = lab.sh("n1", "cmhaltnode -f --stay-out");
    assert!(
        ran.code == 1 && ran.err.contains("package web has failed"),
        "{}",
        ran.all()
    );
    lab.ok("n1", "/sbin/init.d/cmcluster start; ! pidof pacemakerd");

    lab.kill("qs");
    lab.ok("n1", "cmrunnode");
    lab.wait("n1", "pgrep -fx '/root/serve 7777'");
    lab.wait("n1", "cmviewcl 2>&1 | grep 'quorum server qs does not vote for n1'");
    lab.ok("n1", "cmviewcl -f line | grep -x tolerated_failures=0");
}

/// A clean halt disarms the watchdog, on which the others may rely.
#[test]
#[ignore = "takes minutes; run with --ignored"]
fn minority_detaches_nothing() {
    let Some(lab) = Lab::of(&["n1:member", "n2:member", "n3:member"]) else {
        return;
    };
    lab.install_askpass("n1");
    // The policy keeps the package running, as it does in the first moments after the loss of the quorum.
    lab.ok(
        "n1",
        "set -e; SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys -r n[1-3]
        cmquerycl -C c.ascii -n n1 -n n2 -n n3 --fence fence_lab
        printf '%s\\n' 'PACKAGE_NAME web' 'NODE_NAME n1' {RUN,HALT}'_SCRIPT /bin/true' >web.conf
        cmapplyconf -f -C c.ascii -P web.conf && cmruncl
        crm_attribute -n no-quorum-policy -v freeze",
    );
    lab.wait("n1", "cmviewcl | grep -E 'web +up'");
    lab.tool("power n1 fails");
    lab.cut("n1");
    lab.wait("n1", "crm_mon -1 | grep 'DC: n1.*WITHOUT quorum'");
    for command in ["cmhaltnode -d", "cmhaltcl -d"] {
        let ran = lab.sh("n1", command);
        assert!(ran.code == 1 && ran.err.contains("no quorum"), "{}", ran.all());
        lab.ok("n1", "pidof corosync && ! crm_mon -1 | grep -E 'maintenance|unmanaged'");
    }
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn node_that_missed_an_addition_does_not_keep_its_list() {
    let Some(lab) = Lab::of(&["n1:member", "n2:member", "n3:member", "n4:member"]) else {
        return;
    };
    lab.install_askpass("n1");
    lab.ok(
        "n1",
        "set -e; SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys -r n[1-4]
        cmquerycl -C three.ascii -n n1 -n n2 -n n3 --fence fence_lab
        cmquerycl -C four.ascii -n n1 -n n2 -n n3 -n n4 --fence fence_lab
        cmapplyconf -f -C three.ascii && cmruncl && cmhaltnode n3",
    );
    lab.kill("n3");
    lab.ok("n1", "cmapplyconf -f -C four.ascii && cmhaltcl");
    ["n1", "n2", "n4"].into_iter().for_each(|node| lab.kill(node));
    lab.boot("n3");
    let waits = "crm_mon -1 | grep 'DC: n3.*WITHOUT quorum'";
    lab.wait("n3", waits);
    lab.ok("n3", "cmhaltcl; cp /etc/cmcluster/cmclconfig before; cmgetconf c.ascii");
    lab.ok(
        "n3",
        "echo stale >again; ! cmgetconf again && grep -x stale again && cmgetconf -f again && cmp again c.ascii &&
        test $(stat -c %a again) = 600",
    );
    let ran = lab.sh("n3", "echo '# changed' >>c.ascii; cmapplyconf -f -C c.ascii");
    assert!(ran.err.contains("too few configured nodes"), "{}", ran.all());
    lab.ok("n3", "cmp /etc/cmcluster/cmclconfig before");

    lab.kill("n3");
    lab.boot("n3");
    lab.wait("n3", waits);
    let waiting = lab.ok("n3", "pidof pacemakerd");
    lab.boot("n1");
    lab.wait("n3", "crm_node -l | grep n4 && crm_mon -1 | grep 'Online: . n1 n3 .'");
    assert_ne!(lab.ok("n3", "pidof pacemakerd"), waiting);
}
