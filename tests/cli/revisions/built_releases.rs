//! What the master does for rules of `releases:`. `tests/histories/releases.rs` has the agents.

use predicates::prelude::PredicateBooleanExt;

use super::*;

const POLICY: &str =
    "classes: web = ( IPRange(127.0.0.2) ) copy: /cfengine_master/master_files dest=/ classdirs=true server=m\n";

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
