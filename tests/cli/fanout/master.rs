//! A master that is reached over ssh, with `--master` or `DSAU_MASTER`.

use std::fs;

use assert_cmd::Command;
use predicates::str::contains;

use support::write_program;

const SSH: &str = r#"#!/bin/sh
while [ "$1" != -- ]; do [ "$1" != -G ] || exit 0; shift; done
exec sh -c "$3"
"#;
const OLD_TOOL: &str = r#"#!/bin/sh
if [ "$1" = --version ]; then echo "${0##*/} 0.8.0"; else touch "$DSAU_ROOT/ran"; fi
"#;

#[test]
fn master_of_another_release_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let sbin = root.path().join("opt/dsau/sbin");
    fs::create_dir_all(&sbin).unwrap();
    write_program(root.path().join("ssh"), SSH);
    write_program(sbin.join("cfrun"), OLD_TOOL);
    write_program(sbin.join("cfshow"), OLD_TOOL);

    for (tool, argument) in [("cfrun", "--history"), ("cfshow", "--fleet"), ("chosts", "@web")] {
        Command::new(assert_cmd::cargo::cargo_bin(tool))
            .arg(argument)
            .env("DSAU_ROOT", root.path())
            .env("DSAU_SSH", root.path().join("ssh"))
            .env("DSAU_MASTER", "master")
            .assert()
            .failure()
            .stderr(contains("the master has dsau 0.8.0"))
            .stderr(contains("install the master's release here"));
    }
    assert!(!root.path().join("ran").exists());
}
