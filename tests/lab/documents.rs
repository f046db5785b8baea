//! The guides that need no cluster, typed line by line on real hosts.

use std::collections::HashMap;

use crate::manual::way_in;
use support::lab::Lab;

/// The commands of a document and their hosts.
fn typed(name: &str) -> Vec<(String, String)> {
    steps_in(&std::fs::read_to_string(support::project().join("share/doc").join(name)).unwrap())
}

/// The hosts and the commands of a part of a guide. A command fails if its result is not the one that the guide shows.
pub fn steps_in(text: &str) -> Vec<(String, String)> {
    let output = assert_cmd::Command::new(support::project().join("tests/guide"))
        .args(["steps", "/dev/stdin"])
        .write_stdin(text)
        .unwrap();
    let steps = String::from_utf8(output.stdout).unwrap();
    let words = Vec::from_iter(steps.split_terminator('\0'));
    words.chunks(2).map(|step| (step[0].into(), step[1].into())).collect()
}

/// Runs lines that must succeed. A `cd` applies to the lines after it.
fn type_in(lab: &Lab, lines: &[(String, String)]) {
    let mut places: HashMap<&str, &str> = HashMap::new();
    for (host, line) in lines {
        let place = places.get(host.as_str()).copied().unwrap_or("/root");
        print!("{}", lab.ok(host, &format!("cd {place} && {line}")));
        if let Some(dir) = line.strip_prefix("cd ") {
            places.insert(host, dir.split(' ').next().unwrap_or(dir));
        }
    }
}

#[test]
fn quickstart_and_cookbook_work_without_a_root_login() {
    testkit::needs!("age");
    let lines = typed("quickstart.md");
    let run = |line: &(String, String)| line.1.contains("cfrun --exit-status");
    let commands = lines.iter().position(run).unwrap() + 1;
    assert!(commands <= 4, "{commands} commands");
    let Some(lab) = Lab::trusted(4) else { return };
    // tests/packages has the installation, and the questions on a terminal.
    for client in ["client1", "client2", "client3"] {
        crate::install::cloud_image(&lab, client, "NOPASSWD:");
        lab.write(client, "/etc/ssh/sshd_config.d/50-cloud-init.conf", "MaxAuthTries 9\n");
    }
    let lines: Vec<(String, String)> = lines.into_iter().filter(|(_, line)| !line.contains(".deb")).collect();
    let (sync, rest) = lines.split_at(lines.iter().position(run).unwrap() + 1);
    let (wizard, push) = sync.split_at(1);
    type_in(&lab, wizard);
    // A scheduled run could make a change before the command whose output shows it.
    signal_schedulers(&lab, "STOP");
    type_in(&lab, push);
    for client in ["client1", "client2", "client3"] {
        assert_eq!(lab.read(client, "/etc/motd"), "the same everywhere\n");
        lab.ok(client, "/sbin/init.d/cfservd status");
    }
    type_in(&lab, rest);
    cookbook(&lab);
    signal_schedulers(&lab, "CONT");
    lab.ok("master", "csync_wizard --undo");
    for host in ["master", "client1", "client2", "client3"] {
        assert_eq!(lab.sh(host, "/sbin/init.d/cfservd status").code, 3, "{host}");
        assert_eq!(lab.sh(host, "/sbin/init.d/cfexecd status").code, 3, "{host}");
    }
}

fn signal_schedulers(lab: &Lab, signal: &str) {
    let line = format!("kill -{signal} $(cat /var/opt/dsau/cfengine/cfexecd.pid)");
    for host in ["master", "client1", "client2", "client3"] {
        lab.ok(host, &line);
    }
}

fn cookbook(lab: &Lab) {
    let banner = |host: &str, role: &str| format!("ssh-keyscan -t ed25519 {host} 2>&1 | grep ' {role}$'");
    let has_good_sshd = format!(
        "{} && {} && cexec --sudo -w client[1-3] 'sshd -T | grep -x maxauthtries.4'",
        banner("client1", "web"),
        banner("client3", "general")
    );
    // For each section: a line that holds on the master afterwards.
    let results = [
        "cfshow --fleet",
        "cexec -w client[1-3] grep Sunday /etc/motd",
        "ssh admin@client2 grep web /etc/motd && ssh admin@client3 grep Sunday /etc/motd",
        &has_good_sshd,
        &has_good_sshd,
        "ssh admin@client3 grep Sunday /etc/motd",
        "ssh -i /root/deploy deploy@client1 true && ! ssh admin@client3 id deploy",
        "ssh admin@client1 sudo grep s3cret /etc/db.password && ssh admin@client3 test ! -e /etc/db.password",
        "age -d -i /root/admin.key /var/opt/dsau/cfengine_master/master_files/web/etc/db.password.age | grep s3cret",
        "ssh -i /root/ann ann@client3 sudo -n true",
        "ssh admin@client1 rsync client3::guides/cookbook.md && ! rsync client3::guides/cookbook.md",
        "cp -r /var/opt/dsau/cfengine_master /tmp/clone && chown -R nobody /tmp/clone && runuser -u nobody -- env PATH=/usr/bin:/bin cfrun --check /tmp/clone",
        "ssh admin@client3 grep Sunday /etc/motd && cfshow --fleet --exit-status",
        "ssh admin@client1 grep repair /etc/motd && ssh admin@client2 grep repair /etc/motd && cfshow --fleet --exit-status",
        "cexec --sudo -w client2 cfagent -Q site_root,workers | grep -c -e =/srv/shop/client2 -e =$((2 * $(grep -c '^cpu[0-9]' /proc/stat) + 1)) | grep -x 2",
    ];
    let text = std::fs::read_to_string(support::project().join("share/doc/cookbook.md")).unwrap();
    // tests/scenarios/releases, procedures and patch-day type these sections.
    let needs_systemd = |text: &str| {
        ["Deploy", "Write a procedure", "Patch"]
            .iter()
            .any(|title| text.starts_with(title))
    };
    let sections = Vec::from_iter(text.split("\n## ").skip(1).filter(|text| !needs_systemd(text)));
    assert_eq!(sections.len(), results.len());
    let start = steps_in(sections[0]);
    for (number, (section, result)) in sections.iter().zip(results).enumerate() {
        let place = start.last().filter(|_| number > 0).cloned();
        type_in(lab, &Vec::from_iter(place.into_iter().chain(steps_in(section))));
        lab.ok("master", result);
        assert_eq!(
            lab.ok(
                "master",
                "cfrun --check /var/opt/dsau/cfengine_master -v --json && cfagent --lint"
            ),
            "",
            "{section}"
        );
    }
}

#[test]
fn manual_setup_works_as_written() {
    let lines: Vec<(String, String)> = typed("without-wizard.md")
        .into_iter()
        .map(|(host, line)| {
            let line = line.replace("example.com", support::lab::DOMAIN);
            (
                host,
                line.replace("192.0.2.1", "10.78.1.1").replace("192.0.2.2", "10.78.1.2"),
            )
        })
        .collect();
    assert!(lines.len() > 30, "{} lines", lines.len());
    let Some(lab) = Lab::up(2) else { return };
    way_in(&lab, "client1", &format!("master.{}", support::lab::DOMAIN));
    type_in(&lab, &lines);
    for name in ["cf.main", "cfagent.conf", "cfservd.conf", "update.conf"] {
        assert_eq!(
            lab.read("client1", &format!("/var/opt/dsau/cfengine/inputs/{name}")),
            lab.read("master", &format!("/var/opt/dsau/cfengine_master/inputs/{name}")),
        );
    }
    assert!(
        lab.read("client1", "/var/spool/cron/crontabs/root")
            .contains("cfexecd -F\n")
    );
    // The wizard takes over the site and keeps policies and keys (without-wizard.md, With the wizard).
    let state = "cd /var/opt/dsau && cat cfengine/ppkeys/localhost.pub cfengine_master/inputs/cf.main | sha256sum";
    let before = lab.ok("master", state);
    way_in(&lab, "master", &format!("client1.{}", support::lab::DOMAIN));
    lab.write("master", "/root/answers", "CLIENT=client1\n");
    lab.ok("master", "csync_wizard -f /root/answers && csync_wizard --check");
    assert_eq!(lab.ok("master", state), before);
}

#[test]
fn logs_are_collected_as_written() {
    let Some(lab) = Lab::of(&["master:systemd", "client1:systemd"]) else {
        return;
    };
    lab.install_askpass("master");
    lab.ok(
        "master",
        "SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys client1 && csync_wizard --quick client1",
    );
    let text = std::fs::read_to_string(support::project().join("share/doc/logging.md")).unwrap();
    let lines = steps_in(text.split("\n## ").find(|text| text.starts_with("Set up")).unwrap());
    let (setup, searches) = lines.split_at(2);
    type_in(&lab, setup);
    assert_eq!(searches.len(), 2);
    for (host, line) in searches {
        lab.wait(host, line);
    }
    lab.ok("master", "grep 'database timeout' /clog/client1*/*.log");
}

#[test]
fn master_is_restored_as_written() {
    let Some(lab) = Lab::trusted(3) else { return };
    let motd = "/var/opt/dsau/cfengine_master/master_files/all/etc/motd";
    lab.write("master", motd, "one\n");
    lab.ok("master", "csync_wizard --enable files --enable staging client[1-2]");
    lab.ok("master", &format!("echo two >{motd} && cfrun --exit-status"));
    let lines = Vec::from_iter(typed("backup.md").into_iter().filter(|(host, _)| host == "master"));
    let (backup, restore) = lines.split_at(1);
    type_in(&lab, backup);
    lab.ok(
        "master",
        "/sbin/init.d/cfservd stop && rm -r /var/opt/dsau/* && sed -i 's/^CSYNC_CONFIGURED=1/CSYNC_CONFIGURED=0/' /etc/rc.config.d/cfservd",
    );
    type_in(&lab, restore);
    lab.ok(
        "master",
        "csync_wizard --examples | grep '^on  *staging' && cfrun --rollback --exit-status",
    );
    assert_eq!(lab.read("client2", "/etc/motd"), "one\n");

    // A dead client is removed with its key, even if its name no longer resolves.
    lab.kill("client2");
    lab.ok(
        "master",
        "grep -v client2 /etc/hosts >/root/hosts; cat /root/hosts >/etc/hosts; echo 'hosts: files' >/etc/nsswitch.conf",
    );
    lab.ok("master", "csync_wizard --remove client2");
    let key = format!("/var/opt/dsau/cfengine/ppkeys/root-{}.pub", lab.address("client2"));
    lab.ok("master", &format!("test ! -e {key} && ! cfshow --fleet | grep client2"));
}
