//! The first revision of a host on a strict site.

use super::*;

const GROUPS: &str = "classes: test = ( IPRange(127.0.0.2) ) prod = ( IPRange(127.0.0.3-4) )\n";

/// A strict site with staging, on which `first_new` and the hosts after it are not listed yet. Also returns the whole list.
fn strict_site(clients: usize, first_new: &str, groups: &str) -> (Site, String) {
    let site = Site::live(clients, "");
    let hosts = unlist_from(&site, first_new);
    site.write("inputs/cfagent.conf", &format!("{STRICT}{groups}"));
    staging::enable(&site.master()).unwrap();
    (site, hosts)
}

/// Lists all hosts, of which some have to wait.
fn add_waiting(site: &Site, hosts: &str) {
    site.write("inputs/cfrun.hosts", hosts);
    site.cfrun(&["--no-freeze"])
        .success()
        .stderr(contains("nothing is applied until a push"));
}

/// The hosts at .2 and .3 are listed, and differ. The one at .4 will be in `prod`, and the one at .5 in no group.
fn site() -> Site {
    let (site, hosts) = strict_site(4, "127.0.0.4", GROUPS);
    site.push("two", &["--no-check", "@test"]);
    site.push("two", &["--no-check", "@prod"]);
    site.push("three", &["--no-check", "@test"]);
    add_waiting(&site, &hosts);
    site
}

#[test]
fn new_host_follows_its_groups_or_waits() {
    let site = site();
    assert_eq!(site.get(2, MOTD).unwrap(), "two");
    assert!(matches!(site.get(3, MOTD), Err(SourceError::Missing)));
    assert!(!site.get(3, "inputs/cfagent.conf").unwrap().contains("classes"));
    for option in ["--revision", "--rollback"] {
        site.cfrun(&["127.0.0.3", option, "5"])
            .code(1)
            .stderr(contains("only the empty policy of a new host"));
    }
    // It goes back with the hosts whose revision it has got.
    site.cfrun(&["--no-check", "--revision", "4", "127.0.0.5"]).success();
    assert_eq!(site.motds(), ["three", "two", "two", "three"]);
    site.cfrun(&["--rollback"]).success();
    assert_eq!(site.motds(), ["two"; 4]);
}

#[test]
fn host_waits_again_after_a_stopped_rollout() {
    let site = site();
    site.hook(3, "rm hook; exit 1");
    site.cfrun(&["--no-check", "--batch", "1", "127.0.0.5"]).code(1);
    assert!(matches!(site.get(3, MOTD), Err(SourceError::Missing)));
    assert!(
        staging::Targets::read(&site.master())
            .unwrap()
            .unwrap()
            .is_waiting("127.0.0.5")
    );
}

/// Makes a past, gives all hosts the same revision, adds a second host to `prod`, and rolls back. Returns what each host then has.
fn motds_after_rollback(past: impl FnOnce(&Site)) -> Vec<String> {
    let (site, hosts) = strict_site(3, "127.0.0.4", GROUPS);
    site.push("old", &["--no-check"]);
    past(&site);

    site.push("new", &["--no-check"]);
    site.write("inputs/cfrun.hosts", &hosts);
    site.cfrun(&["--no-freeze"]).success();
    assert_eq!(site.motds(), ["new"; 3]);

    site.cfrun(&["--rollback"]).success();
    site.motds()
}

#[test]
fn new_host_goes_back_to_what_only_its_group_has_had() {
    let motds = motds_after_rollback(|site| site.push("prod", &["--no-check", "@prod"]));
    assert_eq!(motds, ["old", "prod", "prod"]);
}

#[test]
fn new_host_does_not_go_back_to_what_its_group_has_withdrawn() {
    let motds = motds_after_rollback(|site| {
        site.push("bad", &["--no-check"]);
        site.cfrun(&["--rollback", "@prod"]).success();
    });
    assert_eq!(motds, ["bad", "old", "old"]);
}

#[test]
fn new_host_can_go_back_although_its_peers_have_no_common_past() {
    let site = Site::live(3, "");
    let hosts = unlist_from(&site, "127.0.0.4");
    staging::enable(&site.master()).unwrap();
    site.push("old", &[]);
    // These fill the stack of one host.
    for number in 1..=16 {
        site.push(&format!("trial {number}"), &["127.0.0.2"]);
    }

    site.push("new", &[]);
    site.write("inputs/cfrun.hosts", &hosts);
    site.cfrun(&["--no-freeze"]).success();
    site.cfrun(&["--rollback"]).success();
    assert_eq!(site.motds(), ["trial 16", "old", "old"]);
}

/// Adds a host while the others differ, so that it waits. Pushes `groups`, which put it in `prod`, and rolls that back.
fn motds_after_rollback_of_first_push(groups_before: &str, groups: &str) -> Vec<String> {
    let (site, hosts) = strict_site(4, "127.0.0.5", groups_before);
    site.push("old", &["--no-check"]);
    site.push("prod", &["--no-check", "@prod"]);
    site.push("canary", &["--no-check", "127.0.0.3"]);
    add_waiting(&site, &hosts);

    site.write("inputs/cfagent.conf", &format!("{STRICT}{groups}"));
    site.push("new", &["--no-check"]);
    assert_eq!(site.motds(), ["new"; 4]);
    site.cfrun(&["--rollback"]).success();
    site.motds()
}

#[test]
fn host_that_has_waited_goes_back_with_its_group() {
    let groups = GROUPS.replace("3-4", "3-5");
    // The push may be the one that puts it in the group.
    for before in [&groups, GROUPS] {
        let motds = motds_after_rollback_of_first_push(before, &groups);
        assert_eq!(motds, ["old", "canary", "prod", "prod"], "{before}");
    }
}
