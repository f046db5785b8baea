//! On the route ssh, a revision stays only if the master can log in again.

use super::*;

/// A site with a first revision, whose next one has this file, and runs this command when it changes.
fn site_with_lock_out(file: &str, text: &str, command: &str) -> Option<Lab> {
    let lab = Lab::trusted(2)?;
    wizard(&lab, "--quick --route ssh client1", &["client1"]);
    lab.ok(
        "client1",
        "sed -i '1i Include /etc/ssh/sshd_config.d/*.conf' /etc/ssh/sshd_config",
    );
    golden(&lab, "client1/etc/gate.d/open", "");
    lab.write(
        "client1",
        "/etc/init.d/gate",
        format!("#!/bin/sh\n[ \"$1\" = status ] || {{ {command}; }}\n"),
    );
    let rule = format!("services: client1:: gate watch={file} onchange=reload");
    lab.ok(
        "client1",
        "chmod 755 /etc/init.d/gate; ln -s ../init.d/gate /etc/rc2.d/S50gate",
    );
    lab.ok("master", &format!("echo '{rule}' >>{FILES}/../inputs/cf.main"));
    golden(&lab, "all/etc/motd", "good\n");
    lab.ok("master", "cfrun --exit-status");

    golden(&lab, "all/etc/motd", "bad\n");
    golden(&lab, &format!("client1{file}"), text);
    Some(lab)
}

/// The host has its previous revision, goes on repairing that, and takes new logins.
#[track_caller]
fn assert_reverted(lab: &Lab) {
    lab.wait("client1", "grep -x good /etc/motd");
    lab.wait(
        "client1",
        &format!("echo drift >/etc/motd; {AGENT}; grep -x good /etc/motd"),
    );
    lab.ok("master", "/sbin/init.d/cfservd restart");
    lab.wait("master", "cflink");
}

#[test]
fn revision_that_refuses_the_login_is_reverted() {
    let file = "/etc/ssh/sshd_config.d/deny.conf";
    let Some(lab) = site_with_lock_out(file, "DenyUsers cflink\n", "kill -HUP $(cat /run/sshd.pid); sleep 1") else {
        return;
    };

    // The revision arrives by a scheduled run, by a plain push, and by a rollout.
    lab.ok("client1", "cfagent --pause test");
    lab.sh("master", "cfrun client1");
    lab.ok("client1", "cfagent --resume");
    let run = lab.sh("client1", AGENT);
    assert!(
        run.code == 1 && run.err.contains("route ssh: no new login"),
        "{}",
        run.all()
    );
    assert_reverted(&lab);
    for options in ["", "--batch 1"] {
        let push = lab.sh("master", &format!("cfrun --exit-status --changes {options} client1"));
        assert!(push.code == 1 && push.all().contains("no new login"), "{}", push.all());
        assert_reverted(&lab);
    }

    // The master's target is now two revisions ahead.
    golden(&lab, "all/etc/motd", "worse\n");
    assert_eq!(lab.sh("master", "cfrun --exit-status client1").code, 1);
    assert_reverted(&lab);

    lab.ok("master", &format!("rm {FILES}/client1{file}"));
    assert_push_reaches(&lab, "", &["client1"]);
}

#[test]
fn trial_outlasts_a_shutdown() {
    let announce = "[ ! -e /etc/gate.d/reboot ] || echo going down >/run/nologin";
    let Some(lab) = site_with_lock_out("/etc/gate.d/reboot", "", announce) else {
        return;
    };
    // Only PAM heeds that file.
    lab.ok(
        "client1",
        "echo 'UsePAM yes' >/etc/ssh/sshd_config.d/pam.conf; kill -HUP $(cat /run/sshd.pid)",
    );
    let push = lab.sh("master", "cfrun --exit-status client1");
    assert!(
        push.code == 0 && push.all().contains("stays on trial"),
        "{}",
        push.all()
    );
    assert_eq!(lab.read("client1", "/etc/motd"), "bad\n");

    lab.ok("client1", "rm /run/nologin; timeout 200 cfagent --await-confirm");
    assert_eq!(lab.read("client1", "/etc/motd"), "bad\n");
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn firewall_that_closes_ssh_is_reverted() {
    // The first rule spares the open link, and the second ends it.
    for rule in ["ct state new tcp dport 22 drop", "tcp dport 22 drop"] {
        let rules = format!("table inet t {{ chain in {{ type filter hook input priority 0; {rule}; }}; }}\n");
        let load = "nft flush ruleset; [ ! -e /etc/gate.d/rules ] || nft -f /etc/gate.d/rules";
        let Some(lab) = site_with_lock_out("/etc/gate.d/rules", &rules, load) else {
            return;
        };
        let push = lab.sh("master", "cfrun --exit-status client1");
        assert!(push.code != 0 && push.all().contains("route ssh"), "{}", push.all());
        assert_reverted(&lab);
    }
}

#[test]
fn rollout_that_reached_nobody_is_not_interrupted() {
    let Some(lab) = Lab::trusted(2) else { return };
    wizard(&lab, "--quick client1", &["client1"]);
    golden(&lab, "all/etc/motd", "one\n");
    lab.ok("client1", "/sbin/init.d/cfservd stop");
    assert_eq!(lab.sh("master", "cfrun --batch 1 client1").code, 1);
    assert!(!lab.sh("master", "cfshow --fleet").all().contains("interrupted"));

    lab.ok("client1", "/sbin/init.d/cfservd start");
    lab.ok("master", "cfrun --exit-status client1");
    assert_eq!(lab.read("client1", "/etc/motd"), "one\n");
}

#[test]
fn scheduled_runs_do_not_disturb_a_trial() {
    let Some(lab) = Lab::trusted(2) else { return };
    wizard(&lab, "--quick --route ssh client1", &["client1"]);
    // A run begins during each login.
    let run =
        "sudo -n sh -c 'touch /root/began; /opt/dsau/sbin/cfagent --no-splay' </dev/null >/dev/null 2>&1 & sleep 1";
    lab.write(
        "client1",
        "/etc/ssh/sshrc",
        &format!("[ $USER != cflink ] || {{ {run}; }}\n"),
    );
    lab.ok(
        "client1",
        "sed -i 's/^restrict,/restrict,user-rc,/' ~cflink/.ssh/authorized_keys",
    );
    lab.ok("client1", "echo 'cflink ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/runs");
    for options in ["", "--batch 1"] {
        assert_push_reaches(&lab, options, &["client1"]);
    }
    lab.ok("client1", "test -e /root/began");
}
