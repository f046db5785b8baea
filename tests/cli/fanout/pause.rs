//! `cexec --pause` with the real agent. All stand-in hosts share one state directory.

use predicates::prelude::PredicateBooleanExt;
use predicates::str::contains;

use support::fake_ssh::Hosts;

fn with_agent() -> Hosts {
    let hosts = Hosts::new();
    let sbin = hosts.dir.path().join("root/opt/dsau/sbin");
    std::fs::create_dir_all(&sbin).unwrap();
    std::os::unix::fs::symlink(assert_cmd::cargo::cargo_bin("cfagent"), sbin.join("cfagent")).unwrap();
    hosts
}

fn pauses(hosts: &Hosts) -> Vec<String> {
    let state = hosts.dir.path().join("root/var/opt/dsau/cfengine/state");
    let all = dsau::state::Pause::current(&state, 0).map(|record| record.all());
    let mut reasons: Vec<_> = all.into_iter().flatten().map(|pause| pause.reason).collect();
    reasons.sort();
    reasons
}

#[test]
fn only_success_ends_its_own_pause() {
    let hosts = with_agent();
    let cexec = |args: &[&str]| hosts.tool("cexec").args(args).assert();
    let is_paused = "$DSAU_ROOT/opt/dsau/sbin/cfagent --health | grep \"it's -n\"";
    cexec(&["-w", "a", "--pause", "it's -n", is_paused])
        .success()
        .stderr(contains("paused").not());
    assert!(pauses(&hosts).is_empty());

    hosts.tool("cfagent").args(["--pause", "incident"]).assert().success();
    cexec(&["-w", "a", "--pause", "restore", "test -e repaired"])
        .code(1)
        .stderr(contains("stays paused"));
    cexec(&["-w", "a", "--pause", "other", "--chdir", "absent", "true"]).code(1);
    assert_eq!(pauses(&hosts), ["incident", "other", "restore"]);

    std::fs::write(hosts.home("a").join("repaired"), "").unwrap();
    cexec(&["--retry", "failed", "--report", "2"]).success();
    assert_eq!(pauses(&hosts), ["incident", "other"]);
    hosts
        .tool("cfagent")
        .args(["--resume", "--label", "none"])
        .assert()
        .success();
    assert_eq!(pauses(&hosts), ["incident", "other"]);
    hosts.tool("cfagent").arg("--resume").assert().success();
    assert!(pauses(&hosts).is_empty());
}

#[test]
fn command_does_not_run_without_its_pause() {
    let hosts = Hosts::new();
    hosts
        .tool("cexec")
        .args(["-w", "a", "--pause", "restore", "touch ran"])
        .assert()
        .code(1)
        .stderr(contains("no agent to pause"));
    assert!(!hosts.home("a").join("ran").exists());
}

#[test]
fn colleague_ends_the_pause_of_the_same_work() {
    let hosts = with_agent();
    let agent = |uid: &str, args: &[&str]| hosts.tool("cfagent").env("SUDO_UID", uid).args(args).assert().success();
    agent("70001", &["--pause", "incident"]);
    agent("70001", &["--pause", "first try", "--label", "restore"]);
    agent("70002", &["--pause", "second try", "--label", "restore"]);
    assert_eq!(pauses(&hosts), ["incident", "second try"]);
    agent("70003", &["--resume", "--label", "restore"]);
    assert_eq!(pauses(&hosts), ["incident"]);
}
