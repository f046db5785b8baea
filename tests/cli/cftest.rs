//! What `cftest` does before it starts a container, with a script in the place of Podman. `tests/scenarios/cftest` has real containers.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use assert_cmd::assert::{Assert, OutputAssertExt};
use predicates::str::contains;

const INFO: &str = r#"{"store": {"graphDriverName": "overlay"}, "version": {"Version": "4.3.1"},
    "host": {"cgroupVersion": "v2", "security": {"rootless": true},
    "idMappings": {"uidmap": [{"size": 1}, {"size": 65536}], "gidmap": [{"size": 65537}]}}}"#;

/// It has no containers and no images, and cannot pull any.
const PODMAN: &str = r#"#!/bin/sh
case $2 in
info) echo "$INFO" ;;
ps) ;;
*) echo "Error: no registry answers for $5" >&2; exit 125 ;;
esac"#;

struct Workspace(tempfile::TempDir);

impl Workspace {
    fn new() -> Workspace {
        let workspace = Workspace(tempfile::tempdir().unwrap());
        for program in ["podman", "ip", "nsenter"] {
            workspace.put(&format!("bin/{program}"), PODMAN);
        }
        workspace.put(
            "site/inputs/cfagent.conf",
            "control: actionsequence = ( directories )\ndirectories: /srv/a\n",
        );
        workspace.put("site/inputs/cfrun.hosts", "web1\n");
        workspace
    }

    fn put(&self, path: &str, text: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn with_info(&self, info: &str, args: &str) -> Assert {
        let top = self.0.path();
        Command::new(env!("CARGO_BIN_EXE_cftest"))
            .args(args.split_whitespace())
            .current_dir(top)
            .env_clear()
            .envs([
                ("HOME", top),
                ("DSAU_ROOT", top),
                ("PATH", &top.join("bin")),
                ("INFO", Path::new(info)),
            ])
            .assert()
    }

    fn cftest(&self, args: &str) -> Assert {
        self.with_info(INFO, args)
    }
}

#[test]
fn missing_requirements_say_what_to_do() {
    let workspace = Workspace::new();
    for (info, hint) in [
        (INFO.replace("v2", "v1"), "systemd.unified_cgroup_hierarchy=1"),
        (INFO.replace("65537", "1"), "usermod --add-subuids"),
        ("{}".into(), "needs Podman 4"),
        (INFO.replace("4.3.1", "3.4.4"), "Podman 3.4.4 is too old"),
    ] {
        workspace.with_info(&info, "-C site").code(4).stderr(contains(hint));
    }

    fs::remove_file(workspace.0.path().join("bin/podman")).unwrap();
    workspace
        .cftest("--directory site")
        .code(4)
        .stderr(contains("apt install podman"));
}

#[test]
fn test_that_cannot_run_is_an_error_for_ci_too() {
    let workspace = Workspace::new();
    workspace
        .cftest("-C site --image example:<1> --json --junit results.xml --keep")
        .code(4)
        .stdout("")
        .stderr(contains("no registry answers for example:<1>"));

    let xml = fs::read_to_string(workspace.0.path().join("results.xml")).unwrap();
    assert!(
        xml.contains("<error message=\"cannot pull the image example:&lt;1&gt;\">"),
        "{xml}"
    );
    assert_eq!(
        fs::read_dir(workspace.0.path().join(".cache/dsau/cftest/labs"))
            .unwrap()
            .count(),
        0
    );
}

#[test]
fn default_image_is_a_numbered_release() {
    Workspace::new()
        .cftest("-C site")
        .code(4)
        .stderr(contains("cannot pull the image debian:13"));
}

#[test]
fn report_has_a_case_if_nothing_differs() {
    testkit::needs!("git");
    let workspace = Workspace::new();
    let top = workspace.0.path();
    let script = "git init -q && git add -A && git -c user.name=a -c user.email=a@example.com commit -qm a && ln -s $(command -v git) ../bin";
    Command::new("sh")
        .args(["-c", script])
        .current_dir(top.join("site"))
        .assert()
        .success();

    workspace
        .cftest("-C site --since HEAD --junit results.xml")
        .success()
        .stdout("");
    let xml = fs::read_to_string(top.join("results.xml")).unwrap();
    assert!(
        xml.contains("tests=\"1\" failures=\"0\" errors=\"0\" skipped=\"1\""),
        "{xml}"
    );
}

#[test]
fn wrong_calls_name_what_exists() {
    let workspace = Workspace::new();
    workspace.put("site/roles/bare/defaults.toml", "");
    for (args, message) in [
        ("", "there is no site here"),
        ("-C site web2", "did you mean 'web1'"),
        ("-C site @db", "the site has no group db"),
        ("-C site --since HEAD", "--since needs a clone of git"),
        ("-C site --shell web1", "run the test with --keep first"),
        ("-C site --allow master:5308", "must not reach a real master"),
        ("--role ngnix", "did you mean 'nginx'"),
        ("--role ./site", "it has no role.cf"),
        ("-C site --role bare", "it has no role.cf"),
        ("--role redis --case other", "it has fresh, in-use"),
    ] {
        workspace.cftest(args).code(2).stderr(contains(message));
    }
    workspace
        .cftest("--remove")
        .success()
        .stderr("cftest: no hosts were kept\n");
}

#[test]
fn check_of_the_site_comes_first() {
    let workspace = Workspace::new();
    workspace.put("site/inputs/cfagent.conf", "directories: /srv/a mdoe=755\n");
    workspace
        .with_info("", "-C site")
        .code(3)
        .stderr(contains("inputs/cfagent.conf:1:"));
}
