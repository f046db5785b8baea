//! Broken policies: clients report the place, use the last valid policy, and recover without help.

use support::lab::Lab;
use support::lab_site::{self as site, INPUTS, WORK};

/// A site whose policy maintains a file that shows which policy ran.
fn keeping(word: &str) -> Option<Lab> {
    let lab = site::up(1)?;
    keep(&lab, word);
    site::converge(&lab, "client1");
    assert_eq!(lab.read("client1", "/etc/kept"), format!("{word}\n"));
    Some(lab)
}

fn keep(lab: &Lab, word: &str) {
    site::actions(
        lab,
        &format!(
            "editfiles:\n  any::\n    {{ /etc/kept\n      AutoCreate\n      EmptyEntireFilePlease\n      AppendIfNoSuchLine \"{word}\"\n    }}\n"
        ),
    );
}

/// With a broken `file` on the master, the client uses its last valid policy, reports the place, and can still be
/// managed.
#[track_caller]
fn goes_on(lab: &Lab, file: &str, line: usize, word: &str) {
    for _ in 0..2 {
        lab.ok("client1", "rm -f /etc/kept");
        let ran = site::agent(lab, "client1");
        assert!(
            ran.all().contains(&format!("{file}:{line}:")),
            "does not say where ({file}:{line}):\n{}",
            ran.all()
        );
        assert_ne!(ran.code, 0, "a broken policy is no success\n{}", ran.all());
        assert_eq!(
            lab.sh("client1", "cat /etc/kept").out,
            format!("{word}\n"),
            "{}",
            ran.all()
        );
    }
    lab.ok("client1", "rm -f /etc/kept");
    let push = lab.sh("master", "cfrun --no-check client1.lab.example.com -- --inform");
    assert!(push.all().contains(&format!("{file}:{line}:")), "{}", push.all());
    assert_eq!(
        lab.sh("client1", "cat /etc/kept").out,
        format!("{word}\n"),
        "{}",
        push.all()
    );
}

/// Number of lines of a file on the master.
fn lines(lab: &Lab, file: &str) -> usize {
    lab.read("master", &format!("{INPUTS}/{file}")).lines().count()
}

#[test]
fn broken_policy_runs_the_last_good_one() {
    let Some(lab) = keeping("first") else { return };
    lab.ok("master", &format!("cp {INPUTS}/cf.main /root/good"));
    lab.ok(
        "master",
        &format!("printf 'shellcommands:\\n  \"/bin/true\" nonsense=yes\\n' >>{INPUTS}/cf.main"),
    );
    let line = lines(&lab, "cf.main");
    goes_on(&lab, "cf.main", line, "first");
    // After the repair, with another change, the client follows.
    lab.ok("master", &format!("cp /root/good {INPUTS}/cf.main"));
    keep(&lab, "second");
    site::converge(&lab, "client1");
    assert_eq!(lab.read("client1", "/etc/kept"), "second\n");
}

#[test]
fn broken_update_conf_can_be_replaced() {
    let Some(lab) = keeping("first") else { return };
    lab.ok("master", &format!("cp {INPUTS}/update.conf /root/good"));
    lab.ok(
        "master",
        &format!("printf 'copy:\\n  /a dest=/b frobnicate=1\\n' >>{INPUTS}/update.conf"),
    );
    let line = lines(&lab, "update.conf");
    // The run that fetches the broken file reports it, and so do later ones.
    goes_on(&lab, "update.conf", line, "first");
    lab.ok("master", &format!("cp /root/good {INPUTS}/update.conf"));
    keep(&lab, "second");
    // The run that fetches the repaired file ends with status 0.
    site::converge(&lab, "client1");
    assert_eq!(lab.read("client1", "/etc/kept"), "second\n");
    site::converge(&lab, "client1");
    assert_eq!(lab.read("client1", "/etc/kept"), "second\n");
}

#[test]
fn locally_broken_update_conf_is_reported() {
    let Some(lab) = keeping("first") else { return };
    lab.ok(
        "client1",
        &format!("echo 'copy' >>{WORK}/inputs/update.conf; rm /etc/kept"),
    );
    let ran = site::agent(&lab, "client1");
    // This run has already fetched the valid file of the master.
    assert!(ran.code == 0 && ran.all().contains("update.conf:"), "{}", ran.all());
    assert_eq!(lab.sh("client1", "cat /etc/kept").out, "first\n", "{}", ran.all());
}

#[test]
fn policy_runs_without_the_master() {
    let Some(lab) = keeping("first") else { return };
    lab.ok("client1", "rm /etc/kept");
    lab.kill("master");
    let ran = site::agent(&lab, "client1");
    assert!(
        ran.code != 0 && ran.all().contains("master.lab.example.com"),
        "{}",
        ran.all()
    );
    assert_eq!(lab.sh("client1", "cat /etc/kept").out, "first\n", "{}", ran.all());
    lab.boot("master");
    site::converge(&lab, "client1");

    lab.ok("client1", "rm /etc/kept");
    lab.cut("master");
    let ran = site::agent(&lab, "client1");
    assert!(
        ran.code != 0 && ran.all().contains("master.lab.example.com"),
        "{}",
        ran.all()
    );
    assert_eq!(lab.sh("client1", "cat /etc/kept").out, "first\n", "{}", ran.all());
    lab.heal("master");
    site::converge(&lab, "client1");
}

#[test]
fn broken_cfservd_conf_can_be_replaced() {
    let Some(lab) = keeping("first") else { return };
    lab.ok("master", &format!("cp {INPUTS}/cfservd.conf /root/good"));
    lab.ok(
        "master",
        &format!("printf 'admit:\\n  /x $(nosuch)\\n' >>{INPUTS}/cfservd.conf"),
    );
    site::agent(&lab, "client1");
    assert_eq!(
        lab.read("client1", &format!("{WORK}/inputs/cfservd.conf")),
        lab.read("master", &format!("{INPUTS}/cfservd.conf")),
        "the broken one has arrived"
    );
    lab.kill("client1");
    lab.boot("client1");
    lab.ok("master", &format!("cp /root/good {INPUTS}/cfservd.conf"));
    keep(&lab, "second");
    let push = lab.sh("master", "cfrun --no-check client1.lab.example.com -- --inform");
    assert_eq!(push.code, 0, "{}", push.all());
    assert_eq!(lab.read("client1", "/etc/kept"), "second\n");
    assert_eq!(
        lab.read("client1", &format!("{WORK}/inputs/cfservd.conf")),
        lab.read("master", "/root/good")
    );
}
