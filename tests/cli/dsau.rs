//! `dsau` as a user runs it.

use assert_cmd::Command;
use predicates::prelude::*;

fn dsau() -> Command {
    Command::new(assert_cmd::cargo::cargo_bin!("dsau"))
}

#[test]
fn dsau_lists_every_tool_one_a_line() {
    let out = dsau().arg("--list").assert().success().get_output().stdout.clone();
    let names: Vec<&str> = std::str::from_utf8(&out).unwrap().lines().collect();
    assert!(names.contains(&"cexec") && names.contains(&"cfagent"));
    assert!(!names.contains(&"dsau"));
}

#[test]
fn a_tool_that_does_not_exist_is_named_with_a_hint() {
    dsau()
        .arg("frobnicate")
        .assert()
        .code(2)
        .stderr(predicate::str::contains("unknown tool 'frobnicate'"));
}

#[test]
fn a_link_named_after_a_tool_is_that_tool() {
    let dir = tempfile::tempdir().unwrap();
    let link = dir.path().join("cfkey");
    std::os::unix::fs::symlink(assert_cmd::cargo::cargo_bin!("dsau"), &link).unwrap();
    Command::new(&link)
        .arg("--version")
        .assert()
        .success()
        .stdout(predicate::str::starts_with("cfkey "));
}

/// `cargo install` makes a small program for each tool, beside `dsau`.
#[test]
fn small_program_starts_the_dsau_beside_it() {
    testkit::needs!("rustc");
    let top = tempfile::tempdir().unwrap();
    let program = top.path().join("chosts");
    Command::new("rustc")
        .args(["--edition", "2024", "-o"])
        .arg(&program)
        .arg(support::project().join("src/bin/chosts.rs"))
        .assert()
        .success();
    let run = || Command::new(&program).args(["-e", "a[1-2] b"]).output().unwrap();
    let alone = run();
    assert_eq!(alone.status.code(), Some(1));
    let why = String::from_utf8(alone.stderr).unwrap();
    assert!(
        why.starts_with("chosts: cannot start ") && why.contains("No such file"),
        "{why}"
    );
    let dsau = std::fs::canonicalize(assert_cmd::cargo::cargo_bin!("dsau")).unwrap();
    std::os::unix::fs::symlink(&dsau, top.path().join("dsau")).unwrap();
    let out = run();
    assert_eq!(String::from_utf8(out.stdout).unwrap(), "a1\na2\nb\n");
    assert!(out.status.success());
    // pkill(1) finds it by its name.
    let mut waiting = std::process::Command::new(&program);
    let mut waiting = waiting
        .args(["-e", "-"])
        .stdin(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let about = |what: &str| std::path::PathBuf::from(format!("/proc/{}/{what}", waiting.id()));
    support::wait_for("dsau with the name of the tool", || {
        let is_dsau = std::fs::read_link(about("exe")).is_ok_and(|exe| exe == dsau);
        is_dsau && std::fs::read_to_string(about("comm")).is_ok_and(|name| name == "chosts\n")
    });
    drop(waiting.stdin.take());
    assert!(waiting.wait().unwrap().success());
}
