//! The agent is killed in the middle of a change to two services that share a file. The next run completes or reverts it.

use std::fs;
use std::path::Path;
use std::process::Command;

use support::agent::Client;
use support::power::kill_at;

use super::{COPY, policy, run};

/// A service that ends unless its own file and the shared one begin with the same word.
const SCRIPT: &str = r#"#!/bin/sh
cd "$DSAU_ROOT/W"; name=${0##*/}
[ "$1" = status ] && { [ -s $name.loaded ] && exit 0; exit 3; }
read -r own <etc/$name; read -r shared <etc/shared
{ [ "${own% *}" = "$shared" ] && echo "$own"; } >$name.loaded
"#;

/// Every record and every file is put in place by a rename.
const RENAMES: &str = "/^rename";

/// The file of the second service in the killed run and in the next one, and the versions that both services may have then.
type Case = (&'static str, &'static str, &'static [&'static str]);
const GOOD: Case = ("new", "new", &["new\n"]);
const BAD: Case = ("new sick", "new sick", &["old\n"]);

fn interrupt(agent: &Path, calls: &str, (first, second, allowed): Case) {
    for number in 1.. {
        let (client, mut rules) = (Client::new(), format!("{COPY} services:"));
        fs::create_dir_all(client.root().join("etc/init.d")).unwrap();
        for name in ["a", "b"] {
            support::write_program(client.root().join("etc/init.d").join(name), SCRIPT);
            rules += &format!("\n{name} watch=W/etc/{name} watch=W/etc/shared settle=0 healthtimeout=0");
            rules += &format!(" health=\"/bin/grep -v sick W/{name}.loaded\"");
        }
        policy(&client, &rules);
        let files = ["etc/a", "etc/b", "etc/shared", "a.loaded", "b.loaded"];
        let put = |name: &str, text: &str| drop(client.file(name, &format!("{text}\n"), 0o644));
        files.iter().for_each(|name| put(name, "old"));
        put("golden/a", "new");
        put("golden/shared", "new");
        put("golden/b", first);
        let is_killed = kill_at(
            Command::new(agent).arg("-K").env("DSAU_ROOT", client.root()),
            calls,
            number,
        );
        put("golden/b", second);
        let (ran, found) = (run(&client), files.map(|name| client.read(name)));
        assert!(allowed.iter().any(|text| found == [*text; 5]), "{found:?}: {}", ran.out);
        assert_eq!(ran.status, i32::from(second.contains("sick")), "{}", ran.out);
        if !is_killed {
            return assert!(number > 5, "only {number} calls");
        }
    }
}

fn interrupt_own(case: Case) {
    testkit::needs!("strace");
    interrupt(assert_cmd::cargo::cargo_bin!("cfagent"), RENAMES, case);
}

#[test]
fn good_change_is_completed() {
    interrupt_own(GOOD);
}

#[test]
fn bad_change_is_reverted() {
    interrupt_own(BAD);
}

#[test]
fn shared_change_is_accepted_by_all_or_none() {
    interrupt_own(("new", "new sick", &["old\n", "new\n"]));
}

#[test]
#[ignore = "builds version 0.4.0; run with --ignored"]
fn change_of_the_last_release_is_completed_or_reverted() {
    testkit::needs!("strace");
    let built = Command::new(support::project().join("tests/scenarios/release"))
        .arg("0.4")
        .output()
        .unwrap();
    let agent = Path::new(str::from_utf8(&built.stdout).unwrap().trim()).join("opt/dsau/sbin/cfagent");
    for calls in [RENAMES, "/^(clone|v?fork)"] {
        interrupt(&agent, calls, GOOD);
        interrupt(&agent, calls, BAD);
    }
}
