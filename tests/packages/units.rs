//! systemd units, tmpfiles.d and logrotate files.

use std::process::Command;

use crate::harness::{built, project, run};

#[test]
fn systemd_accepts_the_units() {
    testkit::needs!("root", "systemd-analyze");
    // systemd-analyze checks that programs exist.
    let dir = tempfile::tempdir().unwrap();
    let units = dir.path().join("usr/lib/systemd/system");
    std::fs::create_dir_all(&units).unwrap();
    let mut files = Vec::new();
    for entry in std::fs::read_dir(project().join("init/systemd")).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let file = units.join(path.file_name().unwrap());
        let text = text
            .replace("=/opt/dsau/sbin/", "=/bin/true /opt/dsau/sbin/")
            .replace("=+/opt/dsau/", "=+/bin/true /opt/dsau/")
            .replace("/usr/sbin/init.d/", "/bin/true /usr/sbin/init.d/");
        std::fs::write(&file, text).unwrap();
        files.push(file);
    }
    let out = Command::new("systemd-analyze")
        .args(["verify", "--man=no"])
        .args(&files)
        .env("SYSTEMD_UNIT_PATH", format!("{}:", units.display()))
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&out.stderr).into_owned();
    let ours: Vec<&str> = said
        .lines()
        .filter(|line| ["cfservd", "cfexecd", "clog"].iter().any(|name| line.contains(name)))
        .collect();
    assert!(out.status.success() && ours.is_empty(), "{said}");
}

#[test]
fn timer_runs_hourly() {
    let text = std::fs::read_to_string(project().join("init/systemd/cfexecd.timer")).unwrap();
    assert!(text.contains("\nOnCalendar=hourly\n") && text.contains("\nUnit=cfexecd-run.service\n"));
    let text = std::fs::read_to_string(project().join("init/systemd/cfexecd-run.service")).unwrap();
    assert!(text.contains("\nExecStart=/opt/dsau/sbin/cfexecd -F --scheduled\n"));
}

#[test]
fn tmpfiles_restores_an_empty_var() {
    testkit::needs!("root", "systemd-tmpfiles");
    let root = tempfile::tempdir().unwrap();
    let make = || {
        run(Command::new("systemd-tmpfiles")
            .arg(format!("--root={}", root.path().display()))
            .arg("--create")
            .arg(project().join("init/tmpfiles.d/dsau.conf")))
    };
    make();
    let list = || {
        run(Command::new("find")
            .arg("var/opt")
            .args(["-printf", "%p %y %m %l\n"])
            .current_dir(root.path()))
    };
    let staged = tempfile::tempdir().unwrap();
    run(Command::new("make")
        .args(["-s", "install", "PROFILE=debug"])
        .arg(format!("DESTDIR={}", staged.path().display()))
        .current_dir(project())
        .env("CARGO_TARGET_DIR", built())
        .env_remove("MAKEFLAGS"));
    let sorted = |text: String| {
        let mut lines: Vec<String> = text.lines().map(String::from).collect();
        lines.sort();
        lines
    };
    let by_package = run(Command::new("find")
        .arg("var/opt")
        .args(["-printf", "%p %y %m %l\n"])
        .current_dir(staged.path()));
    assert_eq!(sorted(list()), sorted(by_package));
    // Existing files are kept.
    std::fs::write(root.path().join("var/opt/dsau/cfengine/ppkeys/localhost.priv"), "key").unwrap();
    make();
    assert_eq!(
        std::fs::read_to_string(root.path().join("var/opt/dsau/cfengine/ppkeys/localhost.priv")).unwrap(),
        "key"
    );
}

#[test]
fn logrotate_accepts_its_file() {
    testkit::needs!("root", "logrotate");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("dsau");
    std::fs::copy(project().join("init/logrotate.d/dsau"), &file).unwrap();
    let out = Command::new("logrotate")
        .arg("-d")
        .arg("-s")
        .arg(dir.path().join("state"))
        .arg(&file)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(out.status.success() && !said.contains("error:"), "{said}");
    assert!(
        said.contains("rotating pattern: /var/opt/dsau/cfengine/*.log"),
        "{said}"
    );
}

#[test]
fn server_unit_is_sandboxed() {
    testkit::needs!("root", "systemd-analyze");
    let unit = project().join("init/systemd/cfservd.service");
    let said = run(Command::new("systemd-analyze")
        .args(["security", "--offline=true", "--no-pager", "--threshold=29"])
        .arg(unit));
    assert!(said.contains("Overall exposure level"), "{said}");
}
