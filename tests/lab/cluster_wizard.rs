//! `csync_wizard` on a member of a cluster: the master as a highly available package.

use std::process::Command;

use crate::master_daily::DailyMaster;
use support::lab::Lab;

pub const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];
pub const ANSWERS: &str = "HA=y\nVOLUME_GROUP=none\nLOGICAL_VOLUME=/dev/shared0\nFILE_SYSTEM=/csync\nMOUNT_OPTIONS=\"-o rw\"\n\
                       FILE_SYSTEM_TYPE=ext4\nIP_ADDRESS=10.78.2.1\nSUBNET=10.78.0.0/16\nMANAGE_CLIENTS=y\nCLIENT=client1\n";
const ASK: &str = "SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys";
/// What a member has of the package and of keys.
const STATE: &str = "ls /etc/cmcluster/csync 2>/dev/null; cd /var/opt/dsau/cfengine && sha256sum ppkeys/* inputs/* 2>/dev/null; \
                     grep CSYNC_CONFIGURED /etc/rc.config.d/cfservd; findmnt /csync; ls -d /var/opt/dsau/cfengine_master*";

/// A running cluster of n1, n2 and n3, which can log in to client1 and client2.
pub fn cluster() -> Option<Lab> {
    cluster_beside(&[])
}

/// The same with further hosts, to which the members can log in too.
pub fn cluster_beside(others: &[&str]) -> Option<Lab> {
    let lab = Lab::rebooting(&[&["n1:member", "n2:member", "n3:member", "client1", "client2"], others].concat())?;
    for member in MEMBERS {
        lab.install_askpass(member);
        lab.ok(member, &format!("{ASK} client[1-2] {}", others.join(" ")));
    }
    lab.ok("n1", &format!("{ASK} -r n[1-3]"));
    lab.ok(
        "n1",
        "cd /root && cmquerycl -C c.ascii -n n1 -n n2 -n n3 --fence fence_lab
        sed -i 's/^MEMBER_TIMEOUT.*/MEMBER_TIMEOUT 6000000/' c.ascii
        cmapplyconf -f -C c.ascii && cmruncl",
    );
    Some(lab)
}

/// Replays answers that must be refused or taken back.
#[track_caller]
fn fails(lab: &Lab, answers: &str, why: &str) {
    lab.write("n1", "/root/answers", answers);
    let ran = lab.sh("n1", "csync_wizard -f /root/answers");
    assert_ne!(ran.code, 0, "{}", ran.all());
    assert!(ran.err.contains(why), "{why}: {}", ran.all());
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn highly_available_master_is_set_up_or_taken_back() {
    let Some(lab) = cluster() else {
        return;
    };
    let state = || ["n1", "n2", "n3"].map(|node| lab.sh(node, STATE).out);
    let before = state();
    fails(
        &lab,
        &ANSWERS.replace("10.78.2.1", "10.78.1.4"),
        "the address 10.78.1.4 is in use by another host",
    );
    fails(
        &lab,
        &ANSWERS.replace("10.78.2.1", "10.99.2.1"),
        "10.99.2.1 is not in any subnet of the cluster",
    );
    fails(
        &lab,
        &ANSWERS.replace("/dev/shared0", "/dev/shared9"),
        "/dev/shared9 is not a block device",
    );
    fails(
        &lab,
        &ANSWERS.replace("ext4", "xfs"),
        "the file system on /dev/shared0 is ext4, not xfs",
    );
    assert_eq!(state(), before);
    // Members, keys and the configuration of the cluster have changed when the package does not start.
    lab.ok("n1", "mv /opt/dsau/sbin/csync_mon /opt/dsau/sbin/gone");
    fails(&lab, ANSWERS, "the configuration failed and was rolled back");
    lab.ok("n1", "mv /opt/dsau/sbin/gone /opt/dsau/sbin/csync_mon");
    lab.ok("n1", "! cmviewcl | grep csync && ! findmnt /csync");
    lab.ok("n2", "! test -e /etc/cmcluster/csync && ! findmnt /csync");
    for host in ["n1", "n2", "n3", "client1"] {
        lab.ok(host, "! grep csync /etc/hosts");
    }

    lab.write("n1", "/root/answers", ANSWERS);
    lab.ok("n1", "csync_wizard -f /root/answers");
    lab.ok("n1", "cmviewcl -p csync | grep -E 'csync +up +running +enabled +n1'");
    lab.ok("n1", "csync_wizard --check");
    let key = "sha256sum </var/opt/dsau/cfengine/ppkeys/localhost.priv";
    assert_eq!(lab.ok("n1", key), lab.ok("n3", key));

    // The recorded answers lead to the same again; new keys reach all members.
    let recorded = "/var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt";
    assert!(lab.read("n1", recorded).contains("\nIP_ADDRESS=10.78.2.1\n"));
    lab.ok("n1", &format!("csync_wizard -f {recorded}"));
    lab.write("n1", "/root/keys", "ACTION=keys\n");
    let old = lab.ok("n1", key);
    lab.ok("n1", "csync_wizard -f /root/keys");
    assert_ne!(lab.ok("n1", key), old);
    assert_eq!(lab.ok("n1", key), lab.ok("n3", key));

    // A halt removes the address first, so it can find csync_mon waiting for an answer there.
    lab.ok("n1", "cmmodnet -r -i 10.78.2.1 10.78.0.0");
    lab.wait("n1", "ip neighbour show 10.78.2.1 | grep INCOMPLETE");
    lab.ok("n1", "cmhaltpkg csync && test ! -L /var/opt/dsau/cfengine_master");

    // The next master is served without a question, and the wizard works there.
    lab.ok("n1", "cmrunpkg -n n2 csync && cmmodpkg -e csync");
    fails(&lab, ANSWERS, "the package csync is running on n2, not on this system");
    lab.wait("n2", "test -e /var/opt/dsau/cfengine_master/inputs/cf.main");
    lab.ok("client1", "cfagent --no-splay --no-lock");
    DailyMaster::new(&lab, "n2", true).daily_work(true);
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn demo_of_the_cluster_holds() {
    // The demo makes a lab of its own.
    if !support::lab::is_possible(true) {
        return;
    }
    let _slot = support::lab::cluster_slot();
    let mut demo = Command::new(support::project().join("tests/lab/demo-ha"));
    demo.env("ROLE", "member").env("ROOT", support::lab::installed());
    let output = demo.output().unwrap();
    let (said, errors) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    assert!(output.status.success(), "{said}\n{errors}");
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn takeover_of_a_deleted_package_keeps_revocations_and_logins() {
    let Some(lab) = cluster() else { return };
    crate::install::cloud_image(&lab, "client2", "NOPASSWD:");
    lab.write("n1", "/root/answers", ANSWERS);
    lab.ok("n1", "csync_wizard -f /root/answers && csync_wizard admin@client2");
    lab.kill("client1");
    lab.ok("n1", "csync_wizard --remove client1");
    lab.ok("n1", "cmhaltpkg csync && cmdeleteconf -f -p csync");
    lab.ok("n2", "echo ACTION=master >answers && csync_wizard -f answers");
    let keys = lab.ok("n2", "ls /var/opt/dsau/cfengine/ppkeys");
    assert!(
        !keys.contains("client1") && !keys.contains(&lab.address("client1")),
        "{keys}"
    );
    lab.ok("client2", "cfagent --exit-status --no-splay --no-lock");

    // The disk still has the key of this client.
    lab.kill("client2");
    lab.write(
        "n2",
        "/root/answers",
        ANSWERS.replace("MANAGE_CLIENTS=y\nCLIENT=client1\n", ""),
    );
    lab.ok("n2", "csync_wizard --remove client2 && csync_wizard -f /root/answers");
    lab.ok("n2", "! ls /var/opt/dsau/cfengine/ppkeys | grep client");
}
