//! A run that stops a service and removes its files.

use std::fs;

use support::agent::Client;

use super::{assert_ran, calls, client, run};

const STOP: &str = "services: app state=stopped define=stopped shellcommands: stopped:: \"/bin/echo followed\"";
const TIDY: &str = "tidy: DIR pattern=app age=0";

fn with_rules(rules: &str) -> Client {
    let client = client("");
    let dir = client.root().join("etc/init.d");
    super::policy(&client, &rules.replace("DIR", dir.to_str().unwrap()));
    client
}

fn has_script(client: &Client) -> bool {
    client.root().join("etc/init.d/app").exists()
}

#[test]
fn service_is_stopped_before_its_script_is_removed() {
    for removal in [
        TIDY,
        "disable: DIR/app",
        "disable: DIR dest=DIR.old",
        "copy: W/golden dest=DIR r=inf purge=true",
    ] {
        let client = with_rules(&format!("{removal}\n{STOP}"));
        assert_ran(&client.run(&["-n"]), 0, "Need to stop service app");
        assert_eq!(calls(&client), "");
        let ran = run(&client);
        assert_ran(&ran, 0, "followed");
        assert_eq!(
            (calls(&client).as_str(), has_script(&client)),
            ("stop", false),
            "{removal}: {}",
            ran.out
        );
    }
}

#[test]
fn script_stays_while_the_stop_fails() {
    let client = with_rules(&format!("{TIDY}\n{STOP}"));
    let running = client.w().join("running");
    fs::remove_file(&running)
        .and_then(|()| fs::create_dir(&running))
        .unwrap();
    assert_ran(&run(&client), 1, "stop failed");
    assert!(has_script(&client));
}

#[test]
fn other_removals_do_not_advance_the_stop() {
    let client = with_rules(&format!(
        "tidy: W/golden pattern=* age=0 shellcommands: \"/bin/cp W/running W/seen\" {STOP}"
    ));
    assert_ran(&run(&client), 0, "Stopped service app");
    assert!(client.w().join("seen").exists());
}

#[test]
fn service_that_the_run_may_keep_is_not_stopped() {
    let client = with_rules(&format!("{TIDY}\n{STOP}"));
    client.run(&["-K", "--just", "tidy"]);
    assert_eq!(calls(&client), "");
    for rules in [
        "app state=stopped watch=W/etc tidied:: app",
        "tidied:: app !tidied:: app state=stopped watch=W/etc",
    ] {
        let client = with_rules(&format!(
            "tidy: W/etc pattern=b.conf age=0 define=tidied services: {rules}"
        ));
        client.file("etc/b.conf", "", 0o644);
        assert_ran(&run(&client), 0, "");
        assert_eq!(calls(&client), "reload", "{rules}");
    }
}

#[test]
fn aborted_run_reports_the_stop() {
    let client = with_rules(&format!(
        "control: AbortClasses = ( gone ) disable: DIR/app define=gone {STOP}"
    ));
    assert!(run(&client).out.contains("Stopped service app"));
    assert_eq!(calls(&client), "stop");
}
