//! `cfagent` drains and undrains, and runs the steps between a changed golden file and the restart. Each of these commands writes the
//! version on the disk to the log of the start script.

use std::time::Duration;

use super::revisions::{golden, push, staged};
use super::withdrawal::{push_rules, set_rules, withdraw, withdraw_last};
use super::*;

const PLAIN: &str = r#"services: any:: app watch=W/etc onchange=restart settle=0 healthtimeout=0
    health="/bin/sh -c '! grep sick W/loaded'""#;
const DRAIN: &str = r#" drain="/bin/sh W/log drain" undrain="/bin/sh W/log undrain" "#;
/// It fails while W/no-WORD exists.
const LOG: &str = r#"cd "${0%/*}"; echo "$1:$(cat etc/a.conf)" >>calls; [ ! -e "no-$1" ]"#;

fn draining() -> String {
    format!("{PLAIN}{DRAIN}")
}

/// A command for any change below W/etc.
fn step(client: &Client) -> String {
    let path = client.w().join("etc");
    let class = dsau::policy::changed_classes(path.as_os_str().as_encoded_bytes()).next();
    format!("\nshellcommands: {}:: \"/bin/sh W/log step\"", class.unwrap())
}

fn host(rules: impl Fn(&Client) -> String) -> Client {
    let client = staged("");
    client.file("log", LOG, 0o644);
    set_rules(&client, &rules(&client));
    assert_calls(&client, 0, "");
    client
}

fn usual() -> Client {
    host(|client| draining() + &step(client))
}

fn release(client: &Client, version: &str) {
    golden(client, "master_files/all/a.conf", Some(&format!("{version}\n")));
    push(client, None, || ());
}

#[track_caller]
fn assert_calls(client: &Client, status: i32, expected: &str) -> Ran {
    let ran = run(client);
    assert_eq!(
        (ran.status, calls(client).as_str()),
        (status, expected),
        "{}{}",
        ran.out,
        ran.err
    );
    ran
}

#[track_caller]
fn assert_preview(client: &Client) {
    let before = client.snapshot();
    assert_ran(&client.run(&["-n"]), 0, "Need to undrain service app");
    assert_eq!(client.snapshot(), before);
}

#[test]
fn release_and_rollback_are_drained() {
    let client = usual();
    release(&client, "new");
    assert_ran(&client.run(&["-n"]), 0, "Need to drain service app");
    assert_preview(&client);
    assert_calls(&client, 0, "drain:old step:new restart undrain:new");
    assert_calls(&client, 0, "");
    withdraw_last(&client);
    assert_preview(&client);
    let ran = assert_calls(&client, 0, "drain:new step:old restart undrain:old");
    assert!(!ran.out.contains("Not undone"), "{}", ran.out);
}

#[test]
fn lock_does_not_hold_up_a_step() {
    let client = host(|client| format!("control: IfElapsed = ( 0 )\n{PLAIN}{} ifelapsed=60", step(client)));
    for version in ["two", "three"] {
        release(&client, version);
        client.run(&[]);
        assert_eq!(calls(&client), format!("step:{version} restart"));
    }
    withdraw_last(&client);
    client.run(&[]);
    assert_eq!(calls(&client), "step:two restart");
}

#[test]
fn new_and_removed_files_are_drained() {
    let client = usual();
    for content in [Some("x\n"), None] {
        golden(&client, "master_files/all/b.conf", content);
        push(&client, None, || ());
        assert_calls(&client, 0, "drain:old step:old restart undrain:old");
    }
}

#[test]
fn bad_release_goes_back_while_drained() {
    let client = usual();
    release(&client, "sick");
    assert_calls(&client, 1, "drain:old step:sick restart step:old restart undrain:old");
    assert_calls(&client, 1, "");
}

#[test]
fn expired_trial_is_drained() {
    let client = usual();
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    push(&client, Some(Duration::from_secs(1)), || {
        run(&client);
        support::wait_for("the undrain", || client.read("calls").contains("undrain:old"));
    });
    assert_eq!(
        calls(&client),
        "drain:old step:new restart undrain:new drain:new step:old restart undrain:old"
    );
}

#[test]
fn failed_drain_holds_up_only_the_way_forward() {
    let client = usual();
    let obstacle = client.file("no-drain", "", 0o644);
    release(&client, "new");
    assert_ran(
        &assert_calls(&client, 1, "drain:old undrain:old"),
        1,
        "keeps its files: drain failed",
    );
    assert_eq!(fs::read_dir(client.w().join("etc")).unwrap().count(), 1);
    fs::remove_file(obstacle).unwrap();
    assert_calls(&client, 0, "drain:old step:new restart undrain:new");
    client.file("no-drain", "", 0o644);
    withdraw_last(&client);
    let ran = assert_calls(&client, 0, "drain:new step:old restart undrain:old");
    assert_ran(&ran, 0, "Warning: service app: drain failed");
}

#[test]
fn undrain_is_owed_until_the_service_is_healthy() {
    let client = usual();
    release(&client, "new");
    client.file("kill", "", 0o644);
    client.command(&["-K"]).output().unwrap();
    assert_eq!(calls(&client), "drain:old step:new restart");
    assert_ran(&client.run(&["-K", "-o", "services"]), 0, "it has yet to load");
    let obstacle = client.file("no-undrain", "", 0o644);
    assert_calls(&client, 1, "drain:new restart undrain:new");
    fs::remove_file(obstacle).unwrap();
    client.file("loaded", "sick\n", 0o644);
    assert_ran(&assert_calls(&client, 1, ""), 1, "stays drained: health check failed");
    // As after a reboot.
    fs::remove_file(client.w().join("running")).unwrap();
    assert_calls(&client, 0, "start undrain:new");
}

#[test]
fn revert_after_a_kill_repeats_the_step() {
    let client = usual();
    release(&client, "sick");
    client.file("kill", "", 0o644);
    client.command(&["-K"]).output().unwrap();
    calls(&client);
    assert_calls(&client, 1, "drain:sick restart step:old restart undrain:old");
}

#[test]
fn reload_and_start_need_no_drain() {
    let client = host(|_| draining() + "app watch=W/extra onchange=reload");
    set_rules(
        &client,
        &(draining() + "app watch=W/extra onchange=reload files: W/extra action=create"),
    );
    assert_calls(&client, 0, "reload");
    fs::remove_file(client.w().join("running")).unwrap();
    release(&client, "new");
    assert_calls(&client, 0, "start undrain:new");
}

#[test]
fn stopped_service_is_drained_until_it_runs_again() {
    let client = usual();
    set_rules(&client, "services: any:: app state=stopped");
    assert_ran(&assert_calls(&client, 0, "drain:old stop"), 0, "stays drained");
    assert_ran(&client.run(&["--health"]), 0, "stopped and drained: app");
    set_rules(&client, "");
    assert_calls(&client, 0, "");
    set_rules(&client, &draining());
    assert_calls(&client, 0, "start undrain:old");
    set_rules(&client, "services: any:: app state=stopped");
    assert_calls(&client, 0, "drain:old stop");
    assert_ran(&client.run(&["--undrain"]), 0, "Undrained service app");
    assert_calls(&client, 0, "undrain:old");
}

#[test]
fn remaining_service_undrains_for_a_retired_one() {
    for (is_running, expected) in [
        (true, "drain:old stop undrain:old"),
        (false, "drain:old stop start undrain:old"),
    ] {
        let client = usual();
        support::write_program(
            client.root().join("etc/init.d/store"),
            SCRIPT.replace("running", "store"),
        );
        if is_running {
            client.file("store", "", 0o644);
        }
        set_rules(
            &client,
            &format!("services: app state=stopped store settle=0 health=/bin/true {DRAIN}"),
        );
        assert_ran(&client.run(&["-n"]), 0, "Need to undrain service store");
        assert_calls(&client, 0, expected);
        assert_eq!(client.run(&["--health"]).out.trim(), "in service: store");
    }
}

#[test]
fn release_whose_step_fails_is_never_started() {
    let client = usual();
    client.file("log", &format!("{LOG} && ! grep -q broken etc/a.conf"), 0o644);
    release(&client, "broken");
    assert_calls(&client, 1, "drain:old step:broken step:old undrain:old");
    assert_ran(&assert_calls(&client, 1, ""), 1, "/bin/sh has not succeeded");
    release(&client, "new");
    assert_calls(&client, 0, "drain:old step:new restart undrain:new");
}

#[test]
fn drain_by_hand_lasts_until_undrain() {
    let client = usual();
    assert_ran(&client.run(&["--drain"]), 0, "Drained service app");
    assert_ran(&client.run(&["--health"]), 0, "drained until --undrain: app");
    assert_calls(&client, 0, "drain:old");
    client.file("loaded", "sick\n", 0o644);
    assert_eq!((client.run(&["--undrain"]).status, calls(&client)), (1, String::new()));
    client.file("loaded", "old\n", 0o644);
    assert_ran(&client.run(&["--undrain"]), 0, "Undrained service app");
    assert_calls(&client, 0, "undrain:old");
}

#[test]
fn drain_by_hand_holds_crashed_and_new_services() {
    let client = usual();
    fs::remove_file(client.w().join("running")).unwrap();
    assert_ran(&client.run(&["--drain"]), 0, "Drained service app");
    assert_calls(&client, 0, "drain:old start");
    support::write_program(
        client.root().join("etc/init.d/store"),
        SCRIPT.replace("running", "store"),
    );
    set_rules(
        &client,
        &format!("services: app state=stopped store settle=0 health=/bin/true {DRAIN}"),
    );
    assert!(!client.run(&["-n"]).out.contains("undrain"));
    assert_calls(&client, 0, "drain:old stop start");
    assert_ran(&client.run(&["--undrain"]), 0, "Undrained service store");
    assert_eq!(client.run(&["--health"]).out.trim(), "in service: store");
}

#[test]
fn shared_undrain_waits_for_all_its_services() {
    let client = usual();
    support::write_program(client.root().join("etc/init.d/proxy"), SCRIPT);
    set_rules(&client, &format!("{} proxy health=/bin/true {DRAIN}", draining()));
    assert_calls(&client, 0, "");
    client.run(&["--drain"]);
    client.file("loaded", "sick\n", 0o644);
    assert!(client.run(&["--undrain"]).err.contains("same undrain command as app"));
    assert_eq!(calls(&client), "drain:old drain:old");
}

#[test]
fn undo_is_drained_until_the_next_run() {
    let client = usual();
    release(&client, "new");
    assert_calls(&client, 0, "drain:old step:new restart undrain:new");
    assert_ran(&client.run(&["--undo", "last"]), 0, "Put back");
    assert_eq!(calls(&client), "drain:new");
    policy(&client, &draining());
    assert_calls(&client, 0, "drain:old restart undrain:old");
}

#[test]
fn rollback_restarts_after_the_earlier_commands() {
    for (service, expected) in [
        (draining(), "drain:new checkout:old restart undrain:old"),
        (PLAIN.into(), "restart checkout:old restart"),
    ] {
        let rules = |version| {
            format!(
                "{service} shellcommands: \"/bin/sh W/log checkout; echo {version} >W/code\" unless=\"/bin/grep {version} W/code\""
            )
        };
        let client = host(|client| {
            client.file("code", "v1\n", 0o644);
            rules("v1")
        });
        golden(&client, "master_files/all/a.conf", Some("new\n"));
        assert_ran(&push_rules(&client, &rules("v2")), 0, "Restarted");
        calls(&client);
        withdraw(&client, &rules("v1"));
        assert_calls(&client, 0, expected);
    }
}

#[test]
fn class_of_a_rule_is_not_that_of_a_directory() {
    let client = host(|client| {
        let step = step(client);
        format!(
            "{step} files: W/log mode=644 action=fixall define={}",
            step.split(':').nth(1).unwrap().trim()
        )
    });
    release(&client, "new");
    assert_calls(&client, 0, "");
}

#[test]
fn incomplete_rule_is_refused() {
    let client = client("");
    for (attributes, error) in [
        ("drain=/a health=/b", "drain= needs undrain= and health="),
        ("drain=/a undrain=/b", "drain= needs undrain= and health="),
        ("undrain=/b", "undrain= needs drain="),
        (
            "drain=a undrain=/b health=/c",
            "drain= must begin with an absolute path",
        ),
    ] {
        policy(&client, &format!("services: any:: app {attributes}"));
        let ran = client.run(&["-p"]);
        assert!(ran.status == 1 && ran.err.contains(error), "{}", ran.err);
    }
}
