//! Ranges in groups and `when=` on the master: who is served what, and which pushes old agents stop.

use dsau::master::fleet::{Archive, RunReport};
use dsau::state::Store;
use predicates::prelude::PredicateBooleanExt;
use serde_json::Value;

use super::*;

const POLICY: &str = "copy: /cfengine_master/master_files dest=/ classdirs=true server=m\n";
const FILE: &str = "roles/app/files/etc/app";

/// The clients have the aliases web1 and web2.
fn site() -> Site {
    let site = Site::strict(2, POLICY);
    let list = fs::read_to_string(site.path("inputs/cfrun.hosts")).unwrap();
    let named = list
        .lines()
        .zip(1..)
        .map(|(line, number)| format!("{line} # aliases=web{number}\n"));
    site.write("inputs/cfrun.hosts", &named.collect::<String>());
    site.write("roles/app/role.cf", "# app");
    site.write(FILE, "private");
    site.write("values/all.toml", "on = true");
    site
}

fn push(site: &Site, rules: &str) -> Assert {
    site.write("inputs/cfagent.conf", &format!("{STRICT}{POLICY}{rules}\n"));
    site.cfrun(&[])
}

fn readers(site: &Site) -> [bool; 2] {
    [0, 1].map(|client| site.get(client, FILE).is_ok())
}

#[test]
fn range_gives_a_role_and_a_push_names_who_loses_it() {
    let site = site();
    push(&site, "classes: app = ( web[1-2] )").success();
    assert_eq!(readers(&site), [true, true]);
    assert!(site.get(0, "values/.host").unwrap().contains("ranges on"));

    push(&site, "classes: app = ( web[1-2] -web[2-9] )")
        .success()
        .stderr(contains("the role app is taken from 127.0.0.3\n").and(contains("no host will").not()));
    assert_eq!(readers(&site), [true, false]);
    push(&site, "")
        .success()
        .stderr(contains("warning: no host will have the role app"));

    site.cfrun(&["--rollback"])
        .success()
        .stderr(contains("are saved as").not());
    assert_eq!(readers(&site), [true, false]);
    site.cfrun(&["--revision", "2", "--allow-stopped"]).success();
    assert_eq!(readers(&site), [true, true]);
}

#[test]
fn last_host_may_be_one_that_only_knows_itself() {
    let site = site();
    push(&site, "classes: app = ( FileExists(/etc/app) )").success();
    push(&site, "")
        .success()
        .stderr(contains("no host will have the role app"));
}

#[test]
fn revision_of_an_older_version_gains_no_readers() {
    let mut site = site();
    push(&site, "classes: app = ( web1 web[2-3] )").success();
    // Version 0.7 has stored the same tree without the mark.
    let store = Store::open(&site.master().records().join("pushes")).unwrap();
    site.server.kill();
    let unmark = |tree: &mut Value| assert!(tree.as_object_mut().unwrap().remove("expands_ranges").is_some());
    let id = || site.master().push_log().unwrap().newest().unwrap().id();
    let marked_id = id();
    store.update("tree.2", unmark).unwrap();
    let with_new_id = |targets: &mut Value| *targets = targets.to_string().replace(&marked_id, &id()).parse().unwrap();
    Store::open(site.master().records())
        .unwrap()
        .update("targets", with_new_id)
        .unwrap();
    site.server.again();
    site.cfrun(&["--no-freeze"]).success();
    assert_eq!(readers(&site), [true, false]);

    push(&site, "classes: app = ( web1 web[2-3] )\n").success();
    assert_eq!(readers(&site), [true, true]);
    site.cfrun(&["--rollback"]).success();
    assert_eq!(readers(&site), [true, false]);
}

#[test]
fn old_agent_gets_no_form_that_it_would_misread() {
    let site = site();
    let push = |rules: &str| {
        let report = RunReport {
            version: "0.7.0".into(),
            knows_roles: true,
            knows_derived_values: true,
            ..RunReport::default()
        };
        Archive::of_master(&site.master())
            .file_pushed("127.0.0.3", report)
            .unwrap();
        push(&site, rules)
    };
    let is_refused = |rules: &str| {
        push(rules)
            .code(1)
            .stderr(contains("too old").and(contains(": 127.0.0.3\n")))
    };
    for rules in [
        "directories: /x when=on",
        "shellcommands: \"true x\"",
        "shellcommands: \"/bin/chown a:b /x\"",
        "services: x health=\"true x\"",
        "control: x = ( ExecResult(uname) )",
    ] {
        is_refused(rules);
        site.write("inputs/cf.new", rules);
        push("import: dsau_when:: cf.new").success();
        fs::remove_file(site.path("inputs/cf.new")).unwrap();
    }

    is_refused("classes: app = ( web[1-2] )");
    is_refused("classes: rack1 = ( web1 ) rack2 = ( web2 ) app = ( rack[1-2] )");
    is_refused("classes: shop = ( web[1-2].$(domain) ) directories: shop:: /x");
    push("classes: app = ( web[0-1] web2 )").success();
    site.write("master_files/all/x.cftemplate", "{{upper host}}");
    is_refused("");
}

/// An old cfservd or csync_mon drops the fields that it does not know from the reports that it files.
#[test]
fn new_agent_is_recognized_in_a_report_that_an_old_master_has_filed() {
    let site = site();
    let rules = "classes: app = ( web[1-2] ) directories: /x when=on";
    site.write("roles/app/role.toml", "version = '1'\nadopt = ['/etc/app']");
    for (version, status) in [("0.7.0", 1), ("0.8.0", 0), ("0.10.1", 0)] {
        let report = RunReport {
            version: version.into(),
            ..RunReport::default()
        };
        Archive::of_master(&site.master())
            .file_pushed("127.0.0.3", report)
            .unwrap();
        push(&site, rules).code(status);
    }
}
