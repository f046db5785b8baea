//! A host that leaves a group keeps its files until it gets a push.

use predicates::prelude::PredicateBooleanExt;

use super::checkouts::{commit, repository, sh};
use super::*;

fn billing(members: &str) -> String {
    format!("{STRICT}classes: billing = ( {members} )\n")
}

/// Each host that the overview does not call finished, with its group.
fn unfinished(site: &Site) -> Vec<String> {
    let master = site.master();
    let departures = staging::Targets::read(&master)
        .unwrap()
        .unwrap()
        .unfinished_departures(&master);
    departures
        .into_iter()
        .map(|(host, (group, _))| format!("{host} {group}"))
        .collect()
}

#[test]
fn former_members_are_named_until_they_get_a_push() {
    let site = Site::strict(3, "classes: billing = ( IPRange(127.0.0.2) )\n");
    let left = |host: &str| contains(format!("{host} has left the group billing, and keeps its files"));
    site.write("inputs/cfagent.conf", &billing("IPRange(127.0.0.3)"));
    site.cfrun(&["--preview", "@billing"])
        .success()
        .stderr(left("127.0.0.2"));
    assert!(unfinished(&site).is_empty());
    site.cfrun(&["--batch", "1", "@billing"])
        .success()
        .stderr(left("127.0.0.2"));
    assert_eq!(unfinished(&site), ["127.0.0.2 billing"]);

    site.write("inputs/cfagent.conf", &billing("IPRange(127.0.0.4)"));
    site.cfrun(&["127.0.0.4"])
        .success()
        .stderr(contains("127.0.0.[2-3] have left"));
    site.cfrun(&["127.0.0.2"]).success();
    assert_eq!(unfinished(&site), ["127.0.0.3 billing"]);
    site.cfrun(&[]).success().stderr(contains("left").not());
    assert!(unfinished(&site).is_empty());

    let rollback = site.cfrun(&["127.0.0.4", "--rollback", "--preview"]).success();
    rollback.stderr(contains("has also moved 127.0.0.2 into or out of the group billing"));

    site.write("inputs/cfagent.conf", &billing("IPRange(127.0.0.9)"));
    site.cfrun(&["@billing"]).stderr(left("127.0.0.4"));
}

#[test]
fn host_that_is_ahead_has_not_left() {
    testkit::needs!("git");
    let site = Site::strict(2, "classes: billing = ( IPRange(127.0.0.3) )\n");
    let repo = repository(&site);
    site.deploy(&repo, &[]).success();
    commit(&repo, "two");
    site.deploy(&repo, &["127.0.0.2"]).success();
    fs::write(
        repo.join("inputs/cfagent.conf"),
        billing("IPRange(127.0.0.2) IPRange(127.0.0.3)"),
    )
    .unwrap();
    commit(&repo, "three");
    site.deploy(&repo, &["127.0.0.2"]).success();

    site.cfrun(&["--revision", "3", "127.0.0.3"])
        .success()
        .stderr(contains("left").not());
    sh(&repo, "git checkout -q -b hotfix HEAD~");
    commit(&repo, "hotfix");
    site.deploy(&repo, &["127.0.0.3"])
        .success()
        .stderr(contains("left").not());
    assert!(unfinished(&site).is_empty());
}
