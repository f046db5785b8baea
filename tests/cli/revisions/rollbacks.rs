//! `cfrun --rollback` with staging: it works from what the hosts have.

use super::*;

#[test]
fn each_host_returns_to_its_own_revision() {
    let site = Site::staged(2);
    site.push("trial", &["127.0.0.2"]);
    site.push("bad", &["127.0.0.3"]);
    site.cfrun(&[]).success();
    site.write(MOTD, "draft");
    site.cfrun(&["127.0.0.3", "--rollback"])
        .success()
        .stderr(contains("rolling back 127.0.0.3: from revision 3 to 1"));
    assert_eq!(site.state(), "bad one / trial");
    assert_eq!(site.roll_back(&[]), "trial one / trial");
    site.cfrun(&["127.0.0.2"]).success();
    assert_eq!(
        site.roll_back(&[]),
        "one one / one",
        "neither the draft nor an idle push is a step"
    );
    site.cfrun(&["--rollback"]).code(1).stderr(contains("no earlier push"));
}

#[test]
fn plain_push_completes_a_rollback() {
    let site = Site::staged(2);
    site.push("bad", &[]);
    let generation = site.connect(1).revision().unwrap().generation;
    assert_eq!(site.roll_back(&["127.0.0.2"]), "one bad / one");
    site.cfrun(&[]).success();
    assert_eq!(site.connect(1).revision().unwrap().withdrawn, [generation]);
}

#[test]
fn rollback_after_a_stop_discards_the_edits() {
    let site = Site::staged(2);
    site.push("fix", &["127.0.0.3"]);
    site.write(MOTD, "bad");
    site.hook(0, "rm hook; exit 1");
    site.cfrun(&["--batch", "1"]).code(1);
    assert_eq!(site.roll_back(&[]), "one fix / fix");
    assert_eq!(site.roll_back(&[]), "one one / one");
}

#[test]
fn repeating_completes_an_interrupted_rollback() {
    let site = Site::staged(1);
    site.push("good", &[]);
    site.push("bad", &[]);
    let mut rollback = site.hold(0, &["--rollback"]);
    rollback.kill().unwrap();
    rollback.wait().unwrap();
    site.release(0);
    assert_eq!(site.roll_back(&[]), "good / good");
}

#[test]
fn rollback_in_batches_stops_at_a_failure() {
    let site = Site::staged(2);
    site.push("two", &[]);
    site.hook(1, "rm hook; exit 1");
    site.cfrun(&["--rollback", "--batch", "1"]).code(1);
    assert_eq!(site.motds(), ["two", "two"]);
    assert_eq!(site.roll_back(&["--batch", "1"]), "one one / one");
}

#[test]
fn rollback_to_a_push_serves_its_tree() {
    let site = Site::staged(2);
    site.push("two", &["127.0.0.2"]);
    site.push("three", &[]);
    site.cfrun(&["--rollback", "2"]).success();
    assert_eq!(site.state(), "two two / two");
    assert_eq!(site.roll_back(&[]), "one one / one");
}

#[test]
fn rollback_keeps_the_settings_of_the_wizard() {
    let site = Site::live(1, "");
    site.write("inputs/update.conf", "control:\n policyhost = ( 127.0.0.8 )\n");
    staging::enable(&site.master()).unwrap();
    site.push("bad", &[]);
    let mut edit = |_: &str, old: &[u8]| Some(String::from_utf8_lossy(old).replace(".8", ".9").into_bytes());
    staging::amend(&site.master(), "edit", &["inputs/update.conf"], &mut edit).unwrap();
    assert_eq!(site.roll_back(&[]), "one / one");
    assert!(site.get(0, "inputs/update.conf").unwrap().contains("127.0.0.9"));
    assert!(
        fs::read_to_string(site.path("inputs/update.conf"))
            .unwrap()
            .contains("127.0.0.9")
    );
}

#[test]
fn dry_runs_write_nothing() {
    let site = Site::staged(2);
    site.push("two", &["127.0.0.3"]);
    site.write(MOTD, "draft");
    let hosts = fs::read_to_string(site.path("inputs/cfrun.hosts")).unwrap();
    site.write("inputs/cfrun.hosts", hosts.lines().next().unwrap());
    let before = site.files();
    for args in [
        &["--preview"][..],
        &["--", "-n"],
        &["--no-freeze", "--preview"],
        &["--rollback", "2", "--preview"],
    ] {
        site.cfrun(args).success();
        assert_eq!(site.files(), before, "{args:?}");
    }
    assert_eq!(site.motds(), ["one", "two"]);
}

#[test]
fn new_host_gets_what_all_have_had() {
    let site = Site::live(3, "");
    let hosts = unlist_from(&site, "127.0.0.4");
    staging::enable(&site.master()).unwrap();
    site.push("two", &["127.0.0.2", "127.0.0.3"]);
    site.push("trial", &["127.0.0.2"]);
    site.write("inputs/cfrun.hosts", &hosts);
    site.cfrun(&["--no-freeze"]).success();
    assert_eq!(site.motds(), ["trial", "two", "two"]);
}

#[test]
fn idle_pushes_do_not_displace_a_change() {
    let site = Site::live(1, "");
    site.push("one", &[]);
    site.push("two", &[]);
    let (log, lock) = (site.master().push_log().unwrap(), site.master());
    let lock = master::PushLock::acquire(&lock, "test", &mut |_| true).unwrap();
    let tree = log.newest().unwrap();
    for _ in 0..520 {
        log.record(lock.entry(), &tree).unwrap();
    }
    drop((log, lock));
    site.cfrun(&[]).success();
    assert_eq!(site.roll_back(&[]), "one / one");
}

#[test]
fn new_list_of_clients_is_no_step() {
    let site = Site::staged(2);
    site.push("bad", &[]);
    let hosts = fs::read_to_string(site.path("inputs/cfrun.hosts")).unwrap();
    site.write("inputs/cfrun.hosts", &format!("{hosts}# comment\n"));
    site.cfrun(&["127.0.0.3"]).success();
    assert_eq!(site.roll_back(&[]), "one one / one");
}

#[test]
fn rollout_without_a_batch_is_stopped_too() {
    let mut site = Site::staged(1);
    site.push("good", &[]);
    site.write(MOTD, "untested");
    site.clients[0].kill();
    site.cfrun(&["--batch", "1"])
        .code(1)
        .stderr(contains("no client is responding"));
    site.clients[0].again();
    assert_eq!(site.roll_back(&[]), "good / good");
}

#[test]
fn stopped_rollback_keeps_its_goal() {
    let site = Site::staged(1);
    for motd in ["two", "three", "four"] {
        site.push(motd, &[]);
    }
    site.hook(0, "rm hook; exit 1");
    site.cfrun(&["--rollback", "2", "--batch", "1"]).code(1);
    assert_eq!(site.roll_back(&[]), "two / two");
}

#[test]
fn rollback_of_each_host_is_one_step() {
    let site = Site::staged(2);
    site.push("two", &[]);
    site.push("three", &[]);
    assert_eq!(site.roll_back(&["127.0.0.2", "127.0.0.3"]), "two two / two");
    assert_eq!(site.roll_back(&[]), "one one / one");
}

#[test]
fn rollback_beyond_the_journals_is_announced() {
    let site = Site::staged(1);
    site.push("two", &[]);
    staging::disable(&site.master()).unwrap();
    site.push("three", &[]);
    staging::enable(&site.master()).unwrap();
    let rollback = site.cfrun(&["--rollback", "2"]).success();
    rollback.stderr(contains("what was added after it may remain"));
    assert_eq!(site.state(), "two / two");
}

#[test]
fn host_that_was_not_listed_learns_of_its_rollback() {
    let site = Site::staged(2);
    let targets = || staging::Targets::read(&site.master()).unwrap().unwrap();
    site.push("bad", &["127.0.0.2"]);
    let bad = targets().revision_of("127.0.0.2").generation;
    site.cfrun(&["--rollback"]).success();
    let listed = fs::read_to_string(site.path("inputs/cfrun.hosts")).unwrap();
    site.write("inputs/cfrun.hosts", &format!("127.0.0.3:{}\n", site.clients[1].port));
    site.push("two", &["127.0.0.3"]);
    site.write("inputs/cfrun.hosts", &listed);
    site.cfrun(&["127.0.0.3"]).success();
    assert!(targets().revision_of("127.0.0.2").withdrawn.contains(&bad));
    assert_eq!(site.state(), "one two / two");
}

#[test]
fn working_tree_does_not_return_to_a_removed_host() {
    let site = Site::staged(2);
    site.push("bad", &["127.0.0.2"]);
    site.write("inputs/cfrun.hosts", &format!("127.0.0.3:{}\n", site.clients[1].port));
    site.push("two", &[]);
    assert_eq!(site.roll_back(&[]), "one one / one");
}

#[test]
fn rolled_back_change_needs_consent() {
    let site = Site::strict(1, "");
    site.push("bad", &["--batch", "1"]);
    assert_eq!(site.roll_back(&[]), "one / one");
    site.write(MOTD, "bad");
    site.write("master_files/all/other", "x");
    for args in [&[][..], &["--batch", "1"], &["--revision", "2"]] {
        site.cfrun(args)
            .code(1)
            .stderr(contains("revision 2, which was rolled back"));
    }
    assert_eq!(site.motds(), ["one"]);
    site.cfrun(&["--allow-stopped"]).success();
    assert_eq!(site.motds(), ["bad"]);
}

#[test]
fn other_sites_get_warnings() {
    let site = Site::staged(2);
    site.push("bad", &[]);
    site.roll_back(&["127.0.0.2"]);
    site.cfrun(&[])
        .success()
        .stderr(contains("takes the change of revision 2 from 127.0.0.3"));
    site.write(MOTD, "bad");
    site.cfrun(&[])
        .success()
        .stderr(contains("warning: this push contains the change of revision 2"));
    site.write("inputs/cfagent.conf", "bogus: ((");
    site.cfrun(&[]).code(3);
    site.cfrun(&["--rollback"])
        .success()
        .stderr(contains("the last push was refused"));
    assert_eq!(site.state(), "one one / one");
}

#[test]
fn interrupted_change_needs_consent() {
    let site = Site::strict(2, "");
    site.write(MOTD, "two");
    let mut rollout = site.hold(0, &["--batch", "1"]);
    rollout.kill().unwrap();
    rollout.wait().unwrap();
    site.release(0);
    site.cfrun(&[])
        .code(1)
        .stderr(contains("whose rollout was interrupted"));
    assert_eq!(site.motds(), ["one"; 2]);
    site.cfrun(&["--batch", "1"]).success();
    assert_eq!(site.motds(), ["two"; 2]);
}

#[test]
fn rollback_of_one_host_leaves_the_others_their_change() {
    let site = Site::strict(2, "");
    site.push("fix", &[]);
    assert_eq!(site.roll_back(&["127.0.0.2"]), "one fix / fix");
    site.cfrun(&[]).code(1);
    site.cfrun(&["127.0.0.3"]).success();
    site.write(MOTD, "bad");
    site.hook(1, "rm hook; exit 1");
    site.cfrun(&["--batch", "1"]).code(1);
    assert_eq!(site.roll_back(&[]), "one fix / fix");
}

#[test]
fn repeating_completes_a_failed_rollback() {
    let mut site = Site::strict(2, "");
    for motd in ["two", "good", "bad"] {
        site.push(motd, &[]);
    }
    site.clients[1].kill();
    site.cfrun(&["--rollback", "--exit-status"]).code(1);
    site.cfrun(&["--rollback"])
        .success()
        .stderr(contains("to go further back, name push 2"));
    site.clients[1].again();
    assert_eq!(site.roll_back(&[]), "good good / good");
    site.hook(0, "rm hook; exit 1");
    assert_eq!(site.roll_back(&[]), "two two / two");
    site.cfrun(&["--retry", "--exit-status"]).success();
    assert_eq!(site.roll_back(&[]), "one one / one");
}

#[test]
fn rollback_after_a_refusal_discards_the_edits() {
    let site = Site::strict(1, "");
    site.push("good", &[]);
    site.write(MOTD, "draft");
    site.write("inputs/cfagent.conf", "bogus: ((");
    site.cfrun(&[]).code(3);
    assert_eq!(site.roll_back(&[]), "good / good");
    assert_eq!(site.roll_back(&[]), "one / one");
}
