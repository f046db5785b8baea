//! `dsau setup`, for programs that were installed without a package.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::harness::{built, project, run};

/// All files and links below a directory, with mode, target and digest.
fn files(root: &Path) -> Vec<String> {
    let script = "find . ! -type d ! -name installed-by-dsau-setup -printf '%p %y %m %l\\n'; \
                  find . -type f ! -name installed-by-dsau-setup -exec sha256sum {} +; \
                  find var -type d -printf '%p %m\\n'";
    let text = run(Command::new("sh").args(["-c", script]).current_dir(root));
    // `make install` generates this copy of a manual page with mandoc, which `dsau setup` does not require.
    // The notices appear beside the programs at any time, when another test builds the first package.
    let is_compared = |line: &&str| !line.contains("/doc/cfengine/reference.md") && !line.contains("/share/NOTICES");
    let lines = text.lines().filter(is_compared);
    let mut lines: Vec<String> = lines.map(String::from).collect();
    lines.sort();
    lines
}

fn make_install(root: &Path) {
    run(Command::new("make")
        .args(["-s", "install", "PROFILE=debug"])
        .arg(format!("DESTDIR={}", root.display()))
        .current_dir(project())
        .env("CARGO_TARGET_DIR", built())
        .env_remove("MAKEFLAGS"));
}

/// A running cluster calls the program during an upgrade.
#[test]
fn make_install_never_exposes_a_partial_program() {
    testkit::needs!("root", "make");
    let root = tempfile::tempdir().unwrap();
    make_install(root.path());
    let program = root.path().join("opt/dsau/bin/dsau");
    let size = || std::fs::metadata(&program).map(|file| file.len()).ok();
    let whole = size().unwrap();

    std::thread::scope(|scope| {
        let upgrade = scope.spawn(|| make_install(root.path()));
        while !upgrade.is_finished() {
            assert_eq!(size(), Some(whole));
            std::thread::sleep(Duration::from_millis(1));
        }
    });
}

#[test]
fn setup_installs_what_make_install_does() {
    testkit::needs!("root", "make");
    let (made, set_up) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    // cfservd lies beside it, as after `cargo install`.
    let program = &built().join("debug/dsau");
    make_install(made.path());
    let dsau = |words: &[&str]| {
        let mut command = Command::new(program);
        command.arg("setup").args(words).env("DSAU_ROOT", set_up.path());
        command.output().unwrap()
    };
    assert_eq!(dsau(&["--check"]).status.code(), Some(1));
    assert!(dsau(&[]).status.success());
    assert_eq!(files(set_up.path()), files(made.path()));

    // A second call changes nothing, and never a setting.
    let rc = set_up.path().join("etc/rc.config.d/cfservd");
    std::fs::write(&rc, "CSYNC_CONFIGURED=1\n").unwrap();
    assert_eq!(dsau(&[]).stdout, b"Everything is installed.\n");
    let checked = dsau(&["--check"]);
    assert!(checked.status.success() && checked.stdout.is_empty());

    // What users copy has only the files of this version, and no other file is lost.
    let share = set_up.path().join("opt/dsau/share");
    std::fs::create_dir(share.join("roles/own")).unwrap();
    for (added, kept) in [
        ("cfengine/site/inputs/cf.web", "cfengine/site.old1/inputs/cf.web"),
        ("cfengine/site/notes", "cfengine/site.old2/notes"),
        ("roles/nginx/files/old", "roles/nginx.old1/files/old"),
        ("roles/own/role.cf", "roles/own/role.cf"),
    ] {
        std::fs::write(share.join(added), "").unwrap();
        assert!(dsau(&[]).status.success());
        assert!(share.join(kept).exists(), "{kept}");
        assert_eq!(share.join(added).exists(), added == kept, "{added}");
    }
    assert!(dsau(&["--check"]).status.success());

    let key = set_up.path().join("var/opt/dsau/cfengine/ppkeys/localhost.priv");
    std::fs::write(&key, "key").unwrap();
    assert!(dsau(&["--undo"]).status.success());
    let left = files(set_up.path());
    let left: Vec<&String> = left.iter().filter(|line| line.contains(" f ")).collect();
    assert_eq!(left.len(), 2, "{left:?}");
    assert!(key.exists() && rc.exists());
}
