//! Ranges in groups on the master: who is served what.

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
