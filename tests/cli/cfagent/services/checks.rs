//! How long a service has to come up, and which checks judge its old files.

use super::*;

/// After a start or reload, the status is `$1` for the first three calls.
const SLOW: &str = r#"#!/bin/sh
cd "$DSAU_ROOT/W"
[ "$1" = status ] || { echo "$1" >>calls; printf 'x\nx\nx\n' >starting; exit; }
[ -s starting ] || exit 0
sed -i 1d starting
exit STATUS
"#;

fn expecting(word: &str, attribute: &str, file: &str) -> String {
    format!(
        r#"{COPY} services: any:: app watch=W/etc settle=0 healthtimeout=0 {attribute}="/bin/grep -q {word} W/{file}""#
    )
}

#[test]
fn slow_start_is_accepted() {
    // 150 is the first status that the LSB leaves to applications.
    for (status, health) in [("3", ""), ("3", "health=/bin/true"), ("150", "")] {
        let client = client(&format!(
            "{COPY}\nservices: any:: app watch=W/etc settle=0 healthtimeout=600 {health}"
        ));
        support::write_program(client.root().join("etc/init.d/app"), SLOW.replace("STATUS", status));
        client.file("golden/a.conf", "new\n", 0o644);
        assert_ran(&run(&client), 0, "Reloaded service app");
        assert_eq!(
            (client.read("etc/a.conf").as_str(), calls(&client).as_str()),
            ("new\n", "reload")
        );
    }
}

#[test]
fn service_that_stays_down_is_reverted() {
    let client = client(&format!(
        "{COPY}\nservices: any:: app watch=W/etc settle=0 healthtimeout=0"
    ));
    support::write_program(client.root().join("etc/init.d/app"), SLOW.replace("STATUS", "3"));
    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&run(&client), 1, "not running after the reload");
    assert_eq!(client.read("etc/a.conf"), "old\n");
}

#[test]
fn new_check_does_not_judge_old_files() {
    // The new check comes in the first run, with the files, or one run before them.
    for earlier in [&[][..], &["old"], &["old", "new"]] {
        let client = usual();
        let rules = |word| {
            format!(
                r#"{} validate="/bin/grep -q -e {word} -e wrong W/etc/a.conf""#,
                expecting(word, "health", "loaded")
            )
        };
        for word in earlier {
            policy(&client, &rules(word));
            // The new check fails at once, and is not accepted by that.
            assert_ran(&run(&client), i32::from(*word == "new"), "");
        }
        policy(&client, &rules("new"));
        client.file("golden/a.conf", "wrong\n", 0o644);
        let ran = run(&client);
        assert_ran(&ran, 1, "health check failed");
        assert!(!ran.out.contains("also fails"), "{}", ran.out);
        assert_eq!(
            (calls(&client).as_str(), client.read("loaded").as_str()),
            ("reload reload", "old\n")
        );
        assert_ran(&run(&client), 1, "reverted by an earlier run");
        assert_eq!(calls(&client), "");
        fs::remove_file(client.w().join("running")).unwrap();
        assert_ran(&run(&client), 1, "Started service app");
    }
}

#[test]
fn accepted_check_judges_old_files() {
    let client = client(&expecting("up", "health", "backend"));
    client.file("backend", "up\n", 0o644);
    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&run(&client), 0, "Reloaded service app");
    client.file("backend", "down\n", 0o644);
    client.file("golden/a.conf", "fatal\n", 0o644);
    policy(&client, &expecting("down", "health", "backend"));
    assert_ran(
        &run(&client),
        1,
        "also fails with its previous files: health check failed",
    );
}

#[test]
fn daemon_that_ends_after_the_run_fails_the_next() {
    // It answers `status` twice after each start.
    const BRIEF: &str = r#"#!/bin/sh
cd "$DSAU_ROOT/W"
[ "$1" = start ] && printf 'x\nx\n' >life && exit
[ -s life ] || exit 3
sed -i 1d life
"#;
    let client = client("services: any:: app settle=0 healthtimeout=3");
    support::write_program(client.root().join("etc/init.d/app"), BRIEF);
    assert_ran(&run(&client), 0, "Started service app");
    assert_ran(&run(&client), 1, "not running after the start");
}

#[test]
fn health_is_checked_in_every_run() {
    let rules = expecting("up", "health", "backend");
    let client = client(&rules);
    client.file("backend", "up\n", 0o644);
    assert_ran(&run(&client), 0, "");
    client.file("backend", "down\n", 0o644);
    assert_ran(&run(&client), 1, "Service app: health check failed");
    assert_ran(&client.run(&["-K", "-n", "--exit-status"]), 0, "");
    policy(&client, &format!("{rules} action=warn"));
    assert_ran(&run(&client), 0, "Service app: health check failed");
    assert_eq!(calls(&client), "");
}

#[test]
fn change_is_retried_when_the_old_files_work_again() {
    let client = client(&expecting("up", "health", "backend"));
    client.file("backend", "up\n", 0o644);
    assert_ran(&run(&client), 0, "");
    client.file("backend", "down\n", 0o644);
    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&run(&client), 1, "also fails with its previous files");
    client.file("backend", "up\n", 0o644);
    assert_ran(&run(&client), 1, "reverted by an earlier run");
    assert_ran(&run(&client), 0, "Reloaded service app");
    assert_eq!(client.read("loaded"), "new\n");
}
