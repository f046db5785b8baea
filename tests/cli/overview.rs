//! `cfshow --fleet` on a master whose only running agent is its own.

use std::fs;
use std::process::Command;

use dsau::fleet::{Archive, RunReport};
use support::agent::Client;
use support::server::Host;

/// A master with this policy, which its agent has, too.
fn master(policy: &str) -> Client {
    let Host { root, .. } = Host::new("127.0.0.1");
    let master = Client { top: root };
    fs::create_dir(master.w()).unwrap();
    master.policy("cfagent.conf", policy);
    let inputs = master.root().join("var/opt/dsau/cfengine_master/inputs");
    fs::create_dir_all(&inputs).unwrap();
    fs::copy(master.inputs().join("cfagent.conf"), inputs.join("cfagent.conf")).unwrap();
    master
}

/// The exit status, and both outputs.
fn fleet(master: &Client, args: &[&str]) -> (i32, String) {
    let mut command = Command::new(assert_cmd::cargo::cargo_bin!("cfshow"));
    command.arg("--fleet").args(args).env("DSAU_ROOT", master.root());
    let output = command.env_remove("CFINPUTS").output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

#[test]
fn promise_that_its_lock_skips_stays_failed() {
    let master = master("control: actionsequence = ( files ) IfElapsed = ( 60 )\nfiles: W/f mode=644 action=fixall\n");
    for _ in 0..2 {
        master.run(&["-q"]);
        let (status, text) = fleet(&master, &["--exit-status"]);
        assert!(
            status == 1 && text.contains("1 failing") && text.contains("W/f"),
            "{text}"
        );
    }
    master.file("f", "", 0o600);
    master.run(&["-q", "-K"]);
    let (status, text) = fleet(&master, &["--exit-status"]);
    assert!(
        status == 0 && text.contains("W/f: mode changed from 600 to 644"),
        "{text}"
    );
}

#[test]
fn host_is_shown_until_it_is_forgotten() {
    let master = master("");
    let (archive, now) = (Archive::below(&master.work().join("state")), jiff::Timestamp::now());
    for (name, address) in [("web.a.example", "203.0.113.71"), ("web.b.example", "203.0.113.72")] {
        let filed = archive.file(name.as_bytes(), address, name, RunReport::default(), now.as_second());
        filed.unwrap();
    }
    let (status, text) = fleet(&master, &["web"]);
    assert!(status == 2 && text.contains("ambiguous"), "{text}");
    assert!(
        fleet(&master, &["203.0.113.72"])
            .1
            .starts_with("web.b.example: in sync\n")
    );
    assert_eq!(fleet(&master, &["--forget", "web.b.example"]), (0, String::new()));
    assert!(
        fleet(&master, &["web", "--json"])
            .1
            .contains(r#""outcome":"unchanged""#)
    );
    assert!(!fleet(&master, &["--export"]).1.contains("web.b"));
    assert_eq!(fleet(&master, &["--forget", "web.b.example"]).0, 1);
}

#[test]
fn alert_is_repeated_until_its_command_succeeds() {
    let (status, text) = fleet(&master("control: IfElapsed = ( 1 )\n"), &["--alert"]);
    assert!(status == 1 && text.contains("alerts are not configured"), "{text}");
    let master = master("control: FleetAlertCommand = ( \"cat >>W/spool/alerts\" )\n");
    let (status, text) = fleet(&master, &["--alert"]);
    assert!(status == 1 && text.contains("FleetAlertCommand failed"), "{text}");
    master.file("spool/alerts", "", 0o600);
    for _ in 0..2 {
        assert_eq!(fleet(&master, &["--alert"]), (0, String::new()));
    }
    assert_eq!(master.read("spool/alerts").matches("1 host silent").count(), 1);
}
