//! The first revision of a host on a strict site.

use super::*;

const GROUPS: &str = "classes: test = ( IPRange(127.0.0.2) ) prod = ( IPRange(127.0.0.3-4) )\n";

/// The hosts at .2 and .3 are listed, and differ. The one at .4 will be in `prod`, and the one at .5 in no group.
fn site() -> Site {
    let site = Site::live(4, "");
    let hosts = fs::read_to_string(site.path("inputs/cfrun.hosts")).unwrap();
    site.write("inputs/cfrun.hosts", &hosts[..hosts.find("127.0.0.4").unwrap()]);
    site.write("inputs/cfagent.conf", &format!("{STRICT}{GROUPS}"));
    staging::enable(&site.master()).unwrap();
    site.push("two", &["--no-check", "@test"]);
    site.push("two", &["--no-check", "@prod"]);
    site.push("three", &["--no-check", "@test"]);
    site.write("inputs/cfrun.hosts", &hosts);
    site.cfrun(&["--no-freeze"])
        .success()
        .stderr(contains("nothing is applied until a push"));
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
