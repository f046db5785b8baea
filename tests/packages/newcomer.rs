//! The commands of `share/doc/quickstart.md`, typed at a terminal on fresh hosts.

use std::process::Command;

use crate::harness::{able, built, current, project, run};

const PROGRAMS: &[&str] = &[
    "dpkg-buildpackage",
    "dh",
    "unshare",
    "strip",
    "nsenter",
    "python3",
    "dnsmasq",
    "sshd",
    "apt-get",
];

#[test]
fn quick_start_needs_six_lines() {
    if !able(PROGRAMS) {
        return;
    }
    let said = run(Command::new(project().join("benches/newcomer")).arg(current()));
    eprint!("{said}");
    assert!(said.ends_with(" commands, 3 clients in sync\n"), "{said}");
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn quick_start_needs_no_package() {
    if !able(PROGRAMS) {
        return;
    }
    let said = run(Command::new(project().join("benches/newcomer"))
        .arg("--programs")
        .arg(built().join("debug")));
    assert!(said.ends_with(" 4 commands, 3 clients in sync\n"), "{said}");
}
