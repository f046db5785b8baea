//! Pauses, facts and reboots in turn, under systemd. `tests/scenarios/patch-day` adds a cluster and real upgrades.

use serde_json::Value;

use support::lab::{Lab, ended};
use support::lab_site::{FILES, INPUTS};

const UNIT: &str = "[Service]\nExecStartPre=/bin/test ! -e /etc/broken\nExecStart=/bin/sleep 7777\n[Install]\nWantedBy=multi-user.target\n";

/// A master that can log in to two machines, which run the unit `app`.
fn machines() -> Option<Lab> {
    let lab = Lab::of(&["master", "a:systemd", "b:systemd"])?;
    for host in ["a", "b"] {
        lab.write(host, "/etc/systemd/system/app.service", UNIT);
        lab.ok(host, "systemctl enable --now app");
    }
    lab.install_askpass("master");
    lab.ok(
        "master",
        "SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys a b master",
    );
    Some(lab)
}

fn boots(lab: &Lab) -> [usize; 2] {
    ["a", "b"].map(|host| lab.ok(host, "journalctl --quiet --list-boots").lines().count())
}

fn objects(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn emergency_edit_survives_until_the_resume() {
    let Some(lab) = machines() else { return };
    let push = |text: &str, options: &str| {
        lab.ok("master", &format!("echo {text} | install -D -m 644 /dev/stdin {FILES}/all/etc/app.conf; cfrun --exit-status {options} 2>&1"))
    };
    let state = |host| {
        lab.sh(
            host,
            "(cat /etc/app.conf; systemctl is-active app; systemctl is-enabled app) | xargs",
        )
        .out
    };
    let overview = || objects(&lab.ok("master", "cfshow --fleet --json a")).remove(0);
    let rule = "services: a|b:: app watch=/etc/app.conf health=\"/bin/grep -v bad /etc/app.conf\" healthtimeout=1";
    lab.ok(
        "master",
        &format!("csync_wizard --quick a b && echo '\n{rule}' >>{INPUTS}/cf.main"),
    );
    push("one", "");
    push("two", "");

    lab.ok(
        "a",
        "cfagent --health && cfagent --pause '<b>ticket 7' && echo edit >/etc/app.conf && systemctl disable --now app",
    );
    assert_eq!(overview()["pause"]["reason"], "<b>ticket 7");
    lab.ok("a", "cfexecd -FKq && cfagent -qK && ! cfagent --health");
    lab.ok("master", "cfrun --rollback --exit-status && ! cfrun a -- --resume");
    assert_eq!(state("b"), "one active enabled\n");
    for said in [push("three", ""), push("four", "--batch 1")] {
        assert!(said.contains("skipped a") && said.contains("ticket 7"), "{said}");
    }
    // The paused host comes first, and must not count as the test of a bad change.
    lab.ok(
        "master",
        &format!("echo bad >{FILES}/all/etc/app.conf; ! cfrun --batch 1,100% && grep four /etc/app.conf"),
    );
    lab.ok("master", "cfrun --rollback --exit-status && cexec --reboot -w a");
    assert_eq!(boots(&lab), [1, 1]);
    lab.kill("a");
    lab.boot("a");
    lab.ok(
        "a",
        "touch /run/reboot-required; cfexecd -FKq; cfagent --facts | grep 'reboot needed: yes'",
    );
    assert!(lab.ok("master", "cfrun --preview a").contains("-edit"));
    assert_eq!(state("a"), "edit inactive disabled\n");

    let host = overview();
    assert_eq!([&host["state"], &host["facts"]["reboot_needed"]], ["paused", "yes"]);
    lab.ok(
        "master",
        "set -e; cfshow --fleet --facts | grep \"^b.* $(uname -r) .* no \"
        cfshow --fleet --metrics - | grep '^dsau_host_reboot_needed{host=\"a.* 1$'
        cfshow --fleet --page /root/page; grep -q '&lt;b&gt;ticket 7' /root/page; ! grep -q '<b>ticket' /root/page",
    );

    lab.ok("a", "cfagent --resume && cfagent -q --exit-status");
    assert_eq!(state("a"), "four active enabled\n");
    assert_eq!(overview()["state"], "in sync");

    // The only thing that the host misses is a rollback of the edited file.
    push("five", "");
    lab.ok(
        "a",
        "SUDO_UID=1 cfagent --pause long && cfagent --pause short --for 1s && echo edit >/etc/app.conf",
    );
    assert!(overview()["pause"]["until"].is_null());
    // Whether or not its own pause is over, root does not end that of the other user by the first --resume.
    lab.ok("a", "cfagent --resume && cfagent --health | grep 'paused by daemon'");
    lab.ok("master", "cfrun --rollback --exit-status");
    lab.ok(
        "a",
        "cfagent --resume && ! cfagent --pause x --for 5 && cfagent --pause x --for 1s",
    );
    lab.wait("a", "! cfagent --health | grep paused");
    lab.ok("a", "cfagent -q --exit-status");
    assert_eq!(state("a"), "four active enabled\n");
    assert_eq!(
        (&overview()["state"], overview()["leftovers"].get(0)),
        (&"in sync".into(), None)
    );
}

#[test]
fn pause_does_not_keep_a_revision_on_trial() {
    let Some(lab) = Lab::trusted(2) else { return };
    lab.ok(
        "master",
        &format!("csync_wizard --quick client1 && echo one | install -D /dev/stdin {FILES}/all/etc/release && cfrun"),
    );
    let rule = "shellcommands: etc_release_changed:: \"/bin/sh /root/block\"";
    lab.write(
        "client1",
        "/root/block",
        "until [ -e /var/opt/dsau/cfengine/state/paused ]; do sleep 0.1; done; grep one /etc/release",
    );
    lab.ok(
        "master",
        &format!("echo '\n{rule}' >>{INPUTS}/cf.main; echo two >{FILES}/all/etc/release"),
    );
    let rollout = lab.begin("master", "cfrun --batch 1");
    lab.wait("client1", "grep two /etc/release");
    lab.ok("client1", "cfagent --pause incident");
    assert_eq!(ended(rollout).code, 1);
    assert_eq!(lab.read("client1", "/etc/release"), "one\n");
}

#[test]
fn hosts_without_dsau_reboot_in_turn() {
    let Some(lab) = machines() else { return };
    lab.ok("a", "rm -r /opt/dsau /etc/systemd/system/*.wants/c[fm]*");
    crate::install::cloud_image(&lab, "b", "NOPASSWD:");
    lab.ok("b", "rm /etc/systemd/system/*.wants/c[fm]*; ! systemd-run --wait false");
    let cexec = |options: &str| lab.sh("master", &format!("setsid -w cexec {options}"));
    lab.write(
        "master",
        "/root/patch",
        "echo \"$1\" >>/root/runs; until [ -e /run/go ]; do sleep 0.1; done; touch /etc/broken; echo done",
    );
    let patch = "--sudo --reboot --health-timeout 1 --batch 1,50% -w a,admin@b,master --script /root/patch \"it's\"";

    assert_eq!(cexec("--reboot -w a,admin@b").code, 1);
    assert_eq!(cexec("--reboot -w a,absent").code, 4);
    let plan = objects(&cexec(&format!("--plan --json {patch}")).out);
    assert_eq!(
        Vec::from_iter(plan.iter().map(|host| host["batch"].as_u64())),
        [Some(1), Some(2), None]
    );

    // The command outlives cexec, and is not started again.
    let first = lab.begin("master", &format!("echo $$ >/root/pid; exec setsid cexec {patch}"));
    lab.wait("a", "test -e /root/runs");
    assert!(cexec("--retry unfinished").err.contains("another cexec"));
    lab.ok(
        "master",
        "kill -9 $(cat /root/pid); cexec --sudo -w a,admin@b touch /run/go",
    );
    ended(first);
    let ran = cexec("--reboot --retry unfinished --reboot-timeout 5min");
    assert!(
        ran.code == 1 && ran.out == "a: done\n" && ran.err.contains("app.service"),
        "{}",
        ran.all()
    );
    assert_eq!(boots(&lab), [2, 1]);
    for wrong in [
        "--retry all",
        "true",
        "-w a needed true",
        "-w a true --plan",
        "-w a 'sleep 1' -x a",
    ] {
        assert_eq!(cexec(&format!("--reboot {wrong}")).code, 2, "{wrong}");
    }

    let ran = cexec("--reboot --retry unfinished --json --health 'test -e /etc/broken'");
    assert!(ran.code == 0 && ran.err.contains("&& reboot"), "{}", ran.all());
    assert_eq!(
        Vec::from_iter(objects(&ran.out).iter().map(|host| &host["state"])),
        ["ok", "skipped", "ok"]
    );
    assert_eq!(["a", "b"].map(|host| lab.read(host, "/root/runs")), ["it's\n"; 2]);
    assert_eq!(boots(&lab), [2, 2]);

    // A new run does not take the damage of an unfinished one for normal.
    assert_eq!(cexec("--reboot -u 10 -w a 'systemctl stop cron; sleep 7788'").code, 124);
    let ran = cexec("--reboot=needed --health-timeout 1 -w a");
    assert!(ran.code == 1 && ran.err.contains("cron.service"), "{}", ran.all());
    lab.ok("a", "! pgrep -fx 'sleep 7788' && install -D /dev/null /boot/vmlinuz-9");
    let ran = cexec("--sudo --reboot=needed --batch 2 -w a,admin@b");
    assert_eq!((ran.code, boots(&lab)), (0, [3, 2]), "{}", ran.all());

    // The run that timed out has nothing left to do, and a pause counts without a policy.
    lab.ok("b", "cfagent --pause repair");
    for options in ["--retry unfinished --report 3", "--sudo --reboot -w admin@b"] {
        let ran = cexec(options);
        assert_eq!((ran.code, boots(&lab)), (0, [3, 2]), "{}", ran.all());
    }
}

#[test]
fn reboot_replaces_old_code_and_loses_nothing() {
    let Some(lab) = Lab::of(&["master", "a:systemd"]) else {
        return;
    };
    lab.install_askpass("master");
    lab.ok(
        "master",
        "SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys a",
    );
    lab.write("a", "/root/prepare", include_str!("maintenance.sh"));
    lab.ok("a", "sh -e /root/prepare");
    lab.wait("a", "systemd-inhibit --list | grep backup");
    lab.ok("a", "cfagent --facts | grep 'app.service runs an old app'");

    // The command that is left for the own machine stops at the backup, and at a pause.
    lab.ok(
        "a",
        "cexec --reboot --reboot-timeout 1 -w a 'touch /root/ran' 2>&1 | tail -n 1 >/root/own",
    );
    let ran = lab.sh("a", "sh /root/own");
    assert!(ran.code == 1 && ran.err.contains("backup"), "{}", ran.all());
    let ran = lab.sh("a", "cfagent --pause repair && sh /root/own");
    assert!(
        ran.code == 1 && ran.err.contains("cannot go on: paused"),
        "{}",
        ran.all()
    );
    lab.ok("a", "test ! -e /root/ran && cfagent --resume");

    let run = lab.begin(
        "master",
        "cexec --reboot=needed --health-timeout 1 -w a 2>/root/messages",
    );
    lab.wait("master", "grep 'blocked by.*backup' /root/messages");
    lab.ok("a", "touch /root/go");
    assert_eq!(ended(run).code, 1);
    lab.ok("a", "test -e /root/saved && cfagent --facts | grep 'reboot needed: no'");
    lab.ok("a", "cexec --wait-idle");
    let messages = lab.read("master", "/root/messages");
    for text in [
        "app.service runs an old app",
        "/srv/data is no longer mounted",
        "app.socket",
        "loop.service",
    ] {
        assert!(messages.contains(text), "{text}: {messages}");
    }

    lab.ok("a", "mount -t tmpfs -o ro data /srv/data");
    let ran = lab.sh("master", "cexec --reboot --retry unfinished --health-timeout 1");
    assert!(ran.err.contains("/srv/data has become read-only"), "{}", ran.all());

    lab.ok(
        "a",
        "mount -o remount,rw /srv/data && touch /run/ready && systemctl stop loop && systemctl start app.socket loop",
    );
    let ran = lab.sh("master", "cexec --reboot --retry unfinished --health-timeout 60");
    assert!(ran.code == 0 && ran.err.contains("job.service"), "{}", ran.all());
    assert_eq!(lab.ok("a", "journalctl --quiet --list-boots").lines().count(), 2);
}

#[test]
fn run_reports_facts_without_starting_a_program() {
    testkit::needs!("strace");
    let Some(lab) = Lab::trusted(2) else { return };
    lab.ok("master", "csync_wizard client1");
    let trace = lab.ok(
        "client1",
        "cfagent -qK >/dev/null; touch /run/reboot-required; strace -f -e trace=execve cfagent -qK 2>&1",
    );
    assert_eq!(trace.matches("execve(").count(), 1, "{trace}");
    let host = objects(&lab.ok("master", "cfshow --fleet --json client1")).remove(0);
    assert_eq!(host["facts"]["reboot_needed"], "yes");
}

#[test]
fn no_host_stops_its_service_undrained() {
    let Some(lab) = machines() else { return };
    let rule = r#"services: a|b:: app watch=/opt/app onchange=restart health="/bin/grep -v bad /opt/app/code" healthtimeout=1 settle=0
        drain="/usr/bin/touch /etc/app.out" undrain="/bin/rm -f /etc/app.out""#;
    let logging = "[Service]\nExecStopPost=/bin/sh -c 'test -e /etc/app.out && echo drained >>/etc/stops || echo serving >>/etc/stops'\n";
    for host in ["a", "b"] {
        lab.write(host, "/etc/systemd/system/app.service", &format!("{UNIT}{logging}"));
        lab.ok(host, "systemctl daemon-reload");
    }
    lab.ok(
        "master",
        &format!("csync_wizard --quick a b && echo '\n{rule}' >>{INPUTS}/cf.main"),
    );
    let release =
        |text: &str| format!("echo {text} | install -D -m 644 /dev/stdin {FILES}/all/opt/app/code; cfrun --batch 100%");
    for command in [
        release("one"),
        release("two"),
        "cfrun --rollback --exit-status".into(),
        "cexec --reboot --batch 100% -w a,b systemctl restart app".into(),
        release("bad") + "; test $? = 1",
    ] {
        lab.ok("master", &command);
        for host in ["a", "b"] {
            assert_eq!(
                lab.ok(host, "test ! -e /etc/app.out && sort -u /etc/stops").trim(),
                "drained",
                "{command}"
            );
        }
    }
    assert_eq!(boots(&lab), [2, 2]);
    lab.ok("b", "cfagent --drain");
    lab.ok("master", &(release("three") + " 2>&1 | grep 'it would drain a'"));
    lab.ok(
        "master",
        "! cexec --reboot -w a,b && cexec --reboot --plan -w a | grep 'drain, reboot, check, undrain'",
    );
    assert_eq!(boots(&lab), [2, 2]);
    lab.ok("b", "cfagent -qK");
    lab.ok("master", "cfshow --fleet | grep 'service app is drained on b'");
    lab.ok("master", "cfrun --exit-status --allow-stopped");
    lab.ok(
        "b",
        "test -e /etc/app.out && cfagent --undrain && test ! -e /etc/app.out",
    );
}
