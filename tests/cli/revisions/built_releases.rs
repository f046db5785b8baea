//! What the master does for rules of `releases:`. `tests/histories/releases.rs` has the agents.

use dsau::master::fleet::{Archive, RunReport};
use predicates::prelude::PredicateBooleanExt;

use super::downloads::{pin, publish};
use super::*;

const POLICY: &str =
    "classes: web = ( IPRange(127.0.0.2) ) copy: /cfengine_master/master_files dest=/ classdirs=true server=m\n";
const SHOP: &str = "master_files/web/opt/shop";

fn report_old_agent(site: &Site, client: usize) {
    let report = RunReport {
        version: "0.6.0".into(),
        knows_roles: true,
        ..RunReport::default()
    };
    let name = site.clients[client].host.address.to_string();
    Archive::of_master(&site.master()).file_pushed(&name, report).unwrap();
}

#[test]
fn old_agent_must_not_read_the_rule() {
    testkit::needs!("curl");
    let site = Site::strict(2, POLICY);
    let rule = "releases: web:: /opt/shop\n";
    let push = |rules: &str| {
        report_old_agent(&site, 1);
        site.write("inputs/cfagent.conf", &format!("{STRICT}{POLICY}{rules}"));
        site.cfrun(&[])
    };
    publish(&site, SHOP, "1", "");
    push(rule).code(1).stderr(contains("too old for that: 127.0.0.3"));
    assert!(site.calls(0).is_empty());

    site.write("inputs/cf.shop", rule);
    push("import: web:: cf.shop\n").success();
    push("import: dsau_releases:: cf.shop\n").success();
}

#[test]
fn old_agent_must_not_get_initial_members() {
    testkit::needs!("curl");
    let site = Site::strict(2, POLICY);
    publish(&site, SHOP, "1", "");
    let text = fs::read_to_string(site.path(&format!("{SHOP}.cfdownload"))).unwrap();
    pin(&site, SHOP, &format!("{text}initial = 'version'\n"));
    report_old_agent(&site, 1);
    site.cfrun(&[]).success();
    report_old_agent(&site, 0);
    site.cfrun(&[]).code(1).stderr(contains("too old for that: 127.0.0.2"));
}

#[test]
fn check_judges_the_rule() {
    let site = Site::strict(1, POLICY);
    let text = format!("url = 'file:///missing'\ntake = '*'\nsha256 = '{}'\n", "0".repeat(64));
    site.write("master_files/all/opt/shop.cfdownload", &text);
    let check = |rules: &str| {
        site.write(
            "inputs/cfagent.conf",
            &format!("{STRICT}{POLICY}releases: any:: {rules}\n"),
        );
        site.cfrun(&["--check", site.path("").to_str().unwrap()])
    };

    check("/opt/shop build=make shared=public/uploads files: /opt/shop/key mode=600 action=fixplain")
        .success()
        .stderr(contains("warning").not());
    check("/opt/shop directories: /opt/shop/cache")
        .success()
        .stderr(contains("[change-in-release]"));
    for (rules, error) in [
        ("/opt/shpo", "[release-without-download]"),
        ("opt/shop", "invalid path of a release"),
        ("/opt/../shop", "invalid path of a release"),
        (
            "/opt/shop shared=../uploads",
            "must be a relative path inside the release",
        ),
        (
            "/opt/shop sharedfile=/etc/db",
            "must be a relative path inside the release",
        ),
        ("/opt/shop shared=logs/*", "without wildcards"),
        ("/opt/shop environment=.env", "must begin with an absolute path"),
    ] {
        check(rules).failure().stderr(contains(error));
    }
}

#[test]
fn old_agent_must_not_get_derived_values() {
    let site = Site::strict(2, POLICY);
    let formula = "name = { dsau_derive = '{{host}}' }";
    report_old_agent(&site, 1);
    site.write("values/web.toml", formula);
    site.cfrun(&[]).success();
    report_old_agent(&site, 1);
    site.write("values/all.toml", formula);
    site.cfrun(&[]).code(1).stderr(contains("too old for that: 127.0.0.3"));
}
