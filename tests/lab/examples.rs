//! The examples of cf.main on a machine with systemd: each alone, then all together.

use support::lab::Lab;
use support::lab_site::{FILES, INPUTS};

/// Golden files for all examples in /root/golden, and old files in /var/tmp.
const PREPARE: &str = r#"
set -e
golden() { install -D -m 644 /dev/stdin "/root/golden/$1"; }
echo everywhere | golden all/etc/site.conf
echo welcome | golden etc/motd
{ cat /etc/hosts; echo '192.0.2.9 golden'; } | golden etc/hosts
echo one | golden opt/site/one
{ cat /etc/ssh/sshd_config; echo 'VersionAddendum golden'; } | golden etc/ssh/sshd_config
echo 'local stratum 10' | golden etc/chrony.conf
echo 'server { listen 8080; return 200 golden; }' | golden etc/nginx/conf.d/golden.conf
ssh-keygen -q -t ed25519 -N '' -f /root/deploy
golden home/deploy/.ssh/authorized_keys </root/deploy.pub
echo '#!/bin/sh' | golden etc/cmcluster/web/web.sh
echo 'master root' | golden etc/cmcluster/cmclnodelist
mkdir -p /var/log/nginx /var/tmp/systemd-private-old/tmp /var/tmp/old
touch /var/tmp/old/file
touch -d '30 days ago' /var/tmp/old/file /var/tmp/old /var/tmp/systemd-private-old/tmp /var/tmp/systemd-private-old
"#;

/// What the examples must have done.
const RESULTS: [&str; 15] = [
    "grep -x everywhere /etc/site.conf",
    "grep -x welcome /etc/motd",
    "grep golden /etc/hosts",
    "test -e /opt/site/one",
    "ssh-keyscan -t ed25519 localhost 2>&1 | grep golden",
    "curl -fsS http://localhost:8080/ | grep golden",
    "ssh -i /root/deploy -o BatchMode=yes -o StrictHostKeyChecking=accept-new deploy@localhost true",
    "grep cfexecd /var/spool/cron/crontabs/root",
    "test -d /var/opt/site/current/",
    "grep '^domain lab.example.com' /etc/resolv.conf",
    "test -d /var/tmp/systemd-private-old/tmp && test ! -e /var/tmp/old/file",
    "systemctl is-active cron",
    "test -x /etc/cmcluster/web/web.sh && test -e /etc/cmcluster/cmclnodelist && test -d /csync",
    "visudo -c && usermod -aG dsau-viewers deploy && runuser -u deploy -- cfshow --fleet | grep 'in sync'",
    "! command -v chronyd || grep stratum /etc/chrony/chrony.conf",
];

/// Enables examples, and creates the golden files that the wizard asks for.
fn enable(lab: &Lab, names: &[&str]) {
    let options: String = names.iter().map(|name| format!(" --enable '{name}'")).collect();
    let output = lab.ok("master", &format!("csync_wizard{options}"));
    if names.contains(&"files") {
        lab.ok("master", &format!("cp -a /root/golden/all {FILES}"));
    }
    let request = format!("Create {FILES}/");
    for line in output.lines().filter_map(|line| line.strip_prefix(&request)) {
        let file = line.split(' ').next().unwrap();
        lab.ok("master", &format!("cd /root/golden && cp -a --parents {file} {FILES}"));
    }
}

/// Pushes the policy, which must work without a warning; a second run must find nothing to do.
#[track_caller]
fn converges(lab: &Lab, what: &str) {
    let push = lab.sh("master", "cfrun --exit-status");
    let output = push.all().to_lowercase();
    assert!(
        push.code == 0 && !output.contains("warning") && !output.contains("[golden-directory]"),
        "{what}: {}",
        push.all()
    );
    let again = lab.sh("master", "cfagent --exit-status --no-splay --no-lock --inform");
    assert_eq!((again.code, again.all().as_str()), (0, ""), "{what}");
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn examples_work_alone_and_together() {
    testkit::needs!("nginx", "curl", "tree");
    let Some(lab) = Lab::of(&["master:systemd"]) else {
        return;
    };
    lab.ok("master", "systemctl stop cron");
    lab.write("master", "/root/answers", "ACTION=master\n");
    lab.ok("master", "csync_wizard -f /root/answers");
    lab.ok("master", PREPARE);
    let adapt = "s/node1 node2 node3/master/; s,IPRange(192.0.2.0/24),IPRange(10.78.0.0/16),; s/192.0.2.53/10.78.0.1/; /198.51.100.53/d";
    lab.ok(
        "master",
        &format!("sed -i '{adapt}' {INPUTS}/cf.main; hostname -f >>{INPUTS}/cfrun.hosts"),
    );

    let listed = lab.ok("master", "csync_wizard --examples");
    let names: Vec<&str> = listed.lines().filter_map(|line| line[5..].split("  ").next()).collect();
    assert!(names.len() >= 27, "{listed}");
    for name in &names {
        // Secrets need staging, and stay enabled.
        let switched = if *name == "secrets" { "staging" } else { name };
        let prerequisite = match *name {
            "strict" => "staging",
            "package scripts" | "cluster access" | "cluster at boot" | "mount points" => "cluster",
            _ => switched,
        };
        let mut group = vec![prerequisite, name];
        group.dedup();
        enable(&lab, &group);
        converges(&lab, name);
        lab.ok(
            "master",
            &format!(
                "csync_wizard --disable '{switched}' --disable '{}'; cd {FILES}; rm -rf all etc home opt",
                group[0]
            ),
        );
    }
    enable(&lab, &names);
    converges(&lab, "all examples");
    for result in RESULTS {
        lab.ok("master", result);
    }

    // Mistakes are stopped, and the services keep working.
    for (mistake, cause) in [
        ("echo 'PermitRootLogn no' >>etc/ssh/sshd_config", "PermitRootLogn"),
        ("echo 'listne 80;' >etc/nginx/conf.d/golden.conf", "listne"),
        ("rm opt/site/one", "was not purged"),
    ] {
        let push = lab.sh("master", &format!("cd {FILES}; {mistake}; cfrun --exit-status"));
        assert!(
            push.code == 1 && push.all().contains(cause),
            "{mistake}: {}",
            push.all()
        );
    }
    lab.ok("master", "sshd -t && nginx -t && test -e /opt/site/one");
}
