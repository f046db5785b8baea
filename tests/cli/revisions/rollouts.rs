//! `cfrun --batch`.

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
            "1 host was not touched\n  127.0.0.[2-3]: back on the previous revision",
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
        ["one"; 3],
        "a rollback skips revisions that not all hosts had"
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
