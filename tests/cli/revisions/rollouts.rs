//! `cfrun --batch`.

use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::*;

/// An agent that fails once.
const FAILS: &str = "rm hook; echo 'bad option'; exit 1";

#[test]
fn good_rollout_reaches_all_hosts() {
    let mut site = Site::staged(4);
    site.clients[0].kill();
    site.write(MOTD, "two");
    site.cfrun(&["--batch", "1,50%"]).success().stderr(contains(
        "skipping 127.0.0.2: no answer\ncfrun: batch 1 of 2: 127.0.0.3\ncfrun: batch 2 of 2: 127.0.0.[4-5]",
    ));
    assert_eq!(site.motds(), ["two"; 4]);
    assert_eq!(site.calls(3), ["", "--confirm 2"]);
    assert_eq!(site.connect(3).revision().unwrap().confirm_timeout, None);
    site.clients[0].again();
    site.write(MOTD, "draft");
    site.cfrun(&["--retry"]).success();
    assert_eq!((site.calls(0).len(), site.calls(1).len()), (1, 2));
    assert_eq!(site.motds(), ["two"; 4]);
}

#[test]
fn bad_batch_returns_the_touched_hosts() {
    let site = Site::staged(3);
    site.write(MOTD, "trial");
    site.cfrun(&["127.0.0.3"]).success();
    site.write(MOTD, "bad");
    site.hook(1, FAILS);
    site.cfrun(&["--batch", "1"])
        .code(1)
        .stdout(contains("bad option"))
        .stderr(contains(
            "1 host was not touched\n  127.0.0.2: back on the previous revision, 1\n  127.0.0.3: back on the previous revision, 2",
        ));
    assert_eq!(site.motds(), ["one", "trial", "one"]);
    assert_eq!(site.calls(0), ["", "--confirm 3", ""]);
    assert!(site.calls(2).is_empty());
    assert_eq!(fs::read_to_string(site.path(MOTD)).unwrap(), "bad");
    site.write(MOTD, "fixed");
    site.cfrun(&["--batch", "100%"]).success();
    site.cfrun(&["--rollback"]).success();
    assert_eq!(
        site.motds(),
        ["one", "trial", "one"],
        "each host returns to its own revision"
    );
}

#[test]
fn host_that_does_not_confirm_stops_the_rollout() {
    let site = Site::staged(2);
    site.write(MOTD, "two");
    site.hook(
        0,
        "case $* in *--confirm*) echo 'this host has revision 1, not 2'; exit 1; esac",
    );
    site.cfrun(&["--batch", "1"]).code(1).stderr(contains(
        "127.0.0.2 did not confirm revision 2: this host has revision 1",
    ));
    assert_eq!(site.motds(), ["one", "one"]);
}

#[test]
fn trial_ends_with_cfrun() {
    let site = Site::staged(3);
    site.write(MOTD, "two");
    let mut rollout = site.hold(1, &["--batch", "1", "--confirm-timeout", "7"]);
    assert_eq!(site.motds(), ["two", "two", "one"]);
    assert_eq!(
        site.connect(1).revision().unwrap().confirm_timeout.unwrap().as_secs(),
        7
    );
    rollout.kill().unwrap();
    rollout.wait().unwrap();
    site.release(1);
    assert_eq!(site.motds(), ["two", "one", "one"]);
    // The next preview holds the same lock.
    let mut preview = site.hold(2, &["--preview"]);
    assert_eq!(site.motds(), ["two", "one", "one"]);
    site.release(2);
    preview.wait().unwrap();
}

#[test]
fn stopped_change_needs_consent() {
    let site = Site::staged(2);
    site.write(MOTD, "one\nbad");
    site.hook(0, FAILS);
    site.cfrun(&["--batch", "1"]).code(1);
    site.write(MOTD, "more\none\nbad");
    site.write("master_files/all/other", "x");
    let refused = "contains the change of revision 2, whose rollout was stopped";
    site.cfrun(&[]).code(1).stderr(contains(refused));
    site.cfrun(&["--preview"]).success().stderr(contains(refused));
    assert_eq!(site.motds(), ["one", "one"]);
    site.cfrun(&["--allow-stopped", "127.0.0.2"]).success();
    site.cfrun(&["127.0.0.2"]).success();
    site.cfrun(&[]).code(1);
    site.write(MOTD, "one\ngood");
    site.cfrun(&[]).success();
    assert_eq!(site.motds(), ["one\ngood"; 2]);
}

#[test]
fn completed_rollout_is_no_longer_stopped() {
    let site = Site::staged(3);
    site.write(MOTD, "two");
    site.hook(0, FAILS);
    let rollout = ["--batch", "1", "127.0.0.2", "127.0.0.3"];
    site.cfrun(&rollout).code(1);
    // A host on which it has not failed proves nothing.
    site.cfrun(&["--batch", "1", "127.0.0.3"]).success();
    site.cfrun(&["127.0.0.4"])
        .code(1)
        .stderr(contains("whose rollout was stopped"));

    site.cfrun(&rollout).success();
    site.cfrun(&["127.0.0.4"]).success();
    assert_eq!(site.motds(), ["two"; 3]);
}

#[test]
fn stopped_change_is_found_by_its_lines() {
    let site = Site::staged(1);
    site.write(MOTD, "a {\n}\nb {\n}\n");
    site.cfrun(&[]).success();
    site.write(MOTD, "a {\nb {\n}\n");
    site.hook(0, FAILS);
    site.cfrun(&["--batch", "1"]).code(1);
    site.write(MOTD, "a {\nb {\n}\n# draft\n");
    site.cfrun(&[]).code(1).stderr(contains("whose rollout was stopped"));
    site.cfrun(&["--rollback"]).success().stderr(contains("are saved as 4"));
    site.cfrun(&["--rollback", "4"])
        .code(1)
        .stderr(contains("whose rollout was stopped"));
}

#[test]
fn late_failure_stops_the_rollout() {
    let site = Site::staged(2);
    site.write(MOTD, "two");
    site.hook(
        0,
        "case $* in *--verify*) echo 'service app: not running'; exit 1; esac",
    );
    site.cfrun(&["--batch", "1", "--batch-wait", "1"])
        .code(1)
        .stderr(contains(
            "127.0.0.2 has failed since it got revision 2: service app: not running",
        ));
    assert_eq!((site.motds(), site.calls(1).len()), (vec!["one".to_string(); 2], 0));
}

#[test]
fn interrupt_names_the_revisions() {
    let site = Site::staged(3);
    site.write(MOTD, "two");
    site.hook(1, "touch held; while [ -e hook ]; do sleep 0.05; done");
    let mut command = site.command(&["--batch", "1"]);
    let rollout = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    support::wait_for("the agent", || {
        site.clients[1].host.root.path().join("bin/held").exists()
    });
    kill(Pid::from_raw(rollout.id() as i32), Signal::SIGTERM).unwrap();
    let said = String::from_utf8(rollout.wait_with_output().unwrap().stderr).unwrap();
    site.release(1);
    for line in [
        "127.0.0.2: revision 2\n",
        "127.0.0.3: revision 2 is withdrawn",
        "127.0.0.4: revision 1",
    ] {
        assert!(said.contains(line), "{said}");
    }
    assert_eq!(site.motds(), ["two", "one", "one"]);
}

#[test]
fn batches_need_staging() {
    let site = Site::live(1, "");
    site.cfrun(&["--batch", "1"])
        .code(2)
        .stderr(contains("csync_wizard --enable staging"));
    site.cfrun(&["--batch", "0"])
        .code(2)
        .stderr(contains("invalid batch size '0'"));
    assert!(site.calls(0).is_empty());
}
