//! Two services that watch the same file, of which one rejects its change. The other one would load anything.

use std::fs;

use support::agent::Client;

use super::{COPY, assert_ran, client, run};

const APP: &str = "app watch=W/etc/a.conf watch=W/etc/cert settle=0 validate=\"/bin/grep -v typo W/etc/a.conf\"";
const DB: &str = "db watch=W/etc/db watch=W/etc/cert settle=0";
const SCRIPT: &str = "#!/bin/sh\ncd $DSAU_ROOT/W; [ $1 = status ] || cp etc/db db.loaded\n";

fn rejected(strict: &str, services: [&str; 2], has_old_cert: bool) -> Client {
    let client = client(&format!(
        "control: StrictSite = ( {strict} ) {COPY} services: {}",
        services.join("\n")
    ));
    support::write_program(client.root().join("etc/init.d/db"), SCRIPT);
    for name in ["etc/db", "db.loaded"]
        .into_iter()
        .chain(has_old_cert.then_some("etc/cert"))
    {
        client.file(name, "old", 0o644);
    }
    for (name, text) in [("a.conf", "typo"), ("cert", "new"), ("db", "new")] {
        client.file(&format!("golden/{name}"), text, 0o644);
    }
    assert_ran(&run(&client), 1, "reverted");
    client
}

#[track_caller]
fn assert_db(client: &Client, text: &str) {
    assert_eq!([client.read("etc/db"), client.read("db.loaded")], [text; 2]);
}

#[test]
fn revert_takes_the_change_of_the_other_service_along() {
    for services in [[APP, DB], [DB, APP]] {
        for (strict, has_old_cert, expected) in [("on", true, "old"), ("off", false, "old"), ("off", true, "new")] {
            let client = rejected(strict, services, has_old_cert);
            assert_db(&client, expected);
            let before = client.snapshot();
            assert_ran(&run(&client), 1, "reverted by an earlier run");
            assert_eq!(client.snapshot(), before);

            client.file("golden/a.conf", "new", 0o644);
            assert_ran(&client.run(&["-n", "--exit-status"]), 0, "Need to reload service db");
            assert_ran(&run(&client), 0, "");
            assert_db(&client, "new");
        }
    }
}

#[test]
fn change_goes_ahead_once_nothing_is_shared() {
    let client = rejected("on", [APP, DB], true);
    fs::copy(client.w().join("etc/cert"), client.w().join("golden/cert")).unwrap();
    assert_ran(&run(&client), 1, "validation failed");
    assert_db(&client, "new");
}

#[test]
fn later_edit_waits_for_the_shared_file() {
    for services in [[APP, DB], [DB, APP]] {
        let client = rejected("off", services, false);
        client.file("golden/db", "newer", 0o644);
        assert_ran(&run(&client), 1, "shares a changed file with app");
        assert_db(&client, "old");
        client.file("golden/a.conf", "new", 0o644);
        assert_ran(&run(&client), 0, "");
        assert_db(&client, "newer");
    }
}

#[test]
fn missing_optional_service_takes_no_part() {
    let client = rejected("on", [APP, &format!("other_{DB} optional=true")], true);
    assert!(!run(&client).out.contains("other_db"));
}
