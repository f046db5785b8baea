//! The number of syncs in a run of a client of the quick start's site.

use support::lab::Lab;
use support::lab_site::{FILES, INPUTS};

const PUSH: &str = "cfrun --exit-status client1";
const RUN: &str = "cfagent -q --exit-status";
const SCRIPT: &str = r#"#!/bin/sh
### BEGIN INIT INFO
# Provides: app
# Required-Start:
# Required-Stop:
# Default-Start: 2
# Default-Stop: 0
### END INIT INFO
[ "$1" = status ] || cp /etc/app/1 /etc/app.loaded
"#;

#[track_caller]
fn assert_syncs(lab: &Lab, (host, line): (&str, &str), limit: usize) -> usize {
    lab.ok("client1", "sh /root/syncs start");
    lab.ok(host, line);
    let syncs = lab.ok("client1", "sh /root/syncs stop");
    assert!(syncs.lines().count() <= limit, "{line}\n{syncs}");
    assert!(!syncs.contains("syncfs(") && !syncs.contains("O_"), "{line}\n{syncs}");
    syncs.lines().count()
}

#[test]
fn syncs_of_a_run_are_limited() {
    testkit::needs!("strace");
    let Some(lab) = Lab::trusted(2) else { return };
    lab.write("client1", "/root/syncs", include_str!("syncs"));
    let change = |text: &str| lab.ok("master", &format!("echo {text} >{FILES}/all/etc/app/1"));
    let assert_unchanged = || {
        assert_syncs(&lab, ("master", PUSH), 2);
        assert_syncs(&lab, ("client1", RUN), 2);
        // A checkpoint is due.
        lab.ok("client1", "touch -d '2 days ago' /var/opt/dsau/cfengine/state/*");
        assert!(assert_syncs(&lab, ("client1", RUN), 2) > 0);
        lab.ok("client1", "touch /var/opt/dsau/cfengine/state/*");
    };
    let setup = format!("mkdir -p {FILES}/all/etc/app && cd $_ && touch $(seq 20) && csync_wizard --quick client1");
    lab.ok("master", &setup);
    // Its runs would be counted too.
    lab.ok("client1", "kill $(cat /var/opt/dsau/cfengine/cfexecd.pid)");
    // From the sixth revision on, each one displaces the oldest.
    for number in 1..=5 {
        change(&number.to_string());
        lab.ok("master", PUSH);
    }

    change("pushed");
    assert!(assert_syncs(&lab, ("master", PUSH), 10) > 0);
    assert_eq!(lab.read("client1", "/etc/app/1"), "pushed\n");
    assert_unchanged();

    // The push does not reach the agent, so a scheduled run gets its revision.
    change("scheduled");
    lab.ok("client1", "mv /opt/dsau/sbin/cfagent /root");
    lab.sh("master", PUSH);
    lab.ok("client1", "mv /root/cfagent /opt/dsau/sbin");
    assert_syncs(&lab, ("client1", RUN), 10);
    assert_eq!(lab.read("client1", "/etc/app/1"), "scheduled\n");

    lab.ok(
        "master",
        &format!("mkdir -p {FILES}/all/srv/dirs && cd $_ && mkdir $(seq 300)"),
    );
    assert_syncs(&lab, ("master", PUSH), 20);
    lab.ok("client1", "test -d /srv/dirs/300");
    lab.ok(
        "master",
        &format!("mkdir -p {FILES}/all/srv/owned && cd $_ && mkdir $(seq 300) && chown -R www-data: ."),
    );
    assert_syncs(&lab, ("master", PUSH), 20);
    lab.ok("client1", "test $(stat -c %U:%G /srv/owned/300) = www-data:www-data");

    lab.write("client1", "/etc/init.d/app", SCRIPT);
    lab.ok("client1", "chmod 755 /etc/init.d/app");
    let rule = "services: client1:: app watch=/etc/app settle=0";
    lab.ok("master", &format!("echo '\n{rule}' >>{INPUTS}/cf.main"));
    change("watched");
    lab.ok("master", PUSH);
    change("reloaded");
    assert_syncs(&lab, ("master", PUSH), 22);
    assert_eq!(lab.read("client1", "/etc/app.loaded"), "reloaded\n");
    assert_unchanged();
}
