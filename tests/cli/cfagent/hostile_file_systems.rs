//! `cfagent` as root in directories that a user can write, and on file systems that fail: files outside are not
//! touched, and nothing is lost.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::Path;
use std::process::Output;

use support::agent::Client;
use support::output;

/// The user need not exist.
const USER: u32 = 12345;

fn begin(sequence: &str, rules: &str) -> Client {
    let lab = Client::new();
    lab.policy(
        "cfagent.conf",
        &format!("control:\n actionsequence = ( {sequence} )\n{rules}\n"),
    );
    lab
}

/// W/home belongs to the user; W/etc belongs to root and has one file.
fn two_folders(lab: &Client) {
    lab.file("etc/shadow", "secret", 0o600);
    fs::set_permissions(lab.w().join("etc"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(lab.w().join("home")).unwrap();
    chown(lab.w().join("home"), Some(USER), Some(USER)).unwrap();
}

fn link_of_the_user(target: &str, link: &Path) {
    symlink(target, link).unwrap();
    lchown(link, Some(USER), Some(USER)).unwrap();
}

fn what(path: &Path) -> (u32, u32) {
    let meta = fs::symlink_metadata(path).unwrap();
    (meta.uid(), meta.mode() & 0o7777)
}

#[test]
fn users_link_is_not_followed_to_foreign_files() {
    testkit::needs!("root");
    for (sequence, rule) in [
        ("directories", "directories:\n W/home/x mode=700 owner=12345"),
        ("files", "files:\n W/home/x/shadow mode=644 owner=12345 action=fixall"),
        ("files", "files:\n W/home/x/new mode=644 action=touch"),
        ("copy", "copy:\n W/src dest=W/home/x r=inf purge=true"),
        ("copy", "copy:\n W/src/f dest=W/home/x/shadow"),
        ("tidy", "tidy:\n W/home/x pattern=* age=0 r=inf"),
        ("disable", "disable:\n W/home/x/shadow"),
        ("links", "links:\n W/home/x/shadow ->! W/src/f"),
        (
            "editfiles",
            "editfiles:\n { W/home/x/shadow\n AppendIfNoSuchLine \"x\"\n }",
        ),
    ] {
        let lab = begin(sequence, rule);
        two_folders(&lab);
        lab.file("src/f", "new", 0o644);
        link_of_the_user("../etc", &lab.w().join("home/x"));
        let ran = lab.run(&["-K"]);
        assert_eq!(what(&lab.w().join("etc")), (0, 0o755), "{rule}");
        assert_eq!(what(&lab.w().join("etc/shadow")), (0, 0o600), "{rule}");
        assert_eq!(lab.read("etc/shadow"), "secret", "{rule}");
        assert_eq!(fs::read_dir(lab.w().join("etc")).unwrap().count(), 1, "{rule}");
        assert!(
            ran.out.contains("refusing to follow"),
            "{rule}: {} {}",
            ran.out,
            ran.err
        );
    }
}

#[test]
fn links_of_root_and_to_own_files_are_followed() {
    testkit::needs!("root");
    let lab = begin(
        "directories files",
        "directories:\n W/home/mine mode=700 owner=12345\nfiles:\n W/link/shadow mode=640 action=fixall",
    );
    two_folders(&lab);
    fs::create_dir(lab.w().join("real")).unwrap();
    chown(lab.w().join("real"), Some(USER), None).unwrap();
    link_of_the_user("../real", &lab.w().join("home/mine"));
    symlink("etc", lab.w().join("link")).unwrap();
    let ran = lab.run(&["-K"]);
    assert_eq!((ran.out.as_str(), ran.err.as_str()), ("", ""));
    assert_eq!(what(&lab.w().join("real")), (USER, 0o700));
    assert_eq!(what(&lab.w().join("etc/shadow")), (0, 0o640));
}

#[test]
fn hard_linked_root_file_keeps_mode_and_owner() {
    testkit::needs!("root");
    let lab = begin("files", "files:\n W/home mode=644 owner=12345 r=inf action=fixplain");
    two_folders(&lab);
    fs::hard_link(lab.w().join("etc/shadow"), lab.w().join("home/a")).unwrap();
    lab.file("home/b", "", 0o600);
    let own = lab.file("home/c", "", 0o600);
    chown(&own, Some(USER), None).unwrap();
    fs::hard_link(&own, lab.w().join("home/d")).unwrap();
    let ran = lab.run(&["-K"]);
    assert_eq!(what(&lab.w().join("etc/shadow")), (0, 0o600));
    assert!(ran.out.contains("other hard links"), "{}", ran.out);
    for name in ["home/b", "home/c", "home/d"] {
        assert_eq!(what(&lab.w().join(name)), (USER, 0o644), "{name}");
    }
}

#[test]
fn hard_linked_log_is_not_emptied() {
    testkit::needs!("root");
    for rule in ["rotate=empty", ""] {
        let lab = begin("disable", &format!("disable:\n W/home/log {rule}"));
        two_folders(&lab);
        fs::hard_link(lab.w().join("etc/shadow"), lab.w().join("home/log")).unwrap();
        fs::set_permissions(lab.w().join("etc/shadow"), fs::Permissions::from_mode(0o644)).unwrap();
        lab.run(&["-K"]);
        assert_eq!(lab.read("etc/shadow"), "secret");
        assert_eq!(what(&lab.w().join("etc/shadow")), (0, 0o644));
    }
}

#[test]
fn setuid_bit_is_dropped_when_owner_becomes_root() {
    testkit::needs!("root");
    let lab = begin("files", "files:\n W/tree mode=o-w owner=root r=inf action=fixall");
    let path = lab.file("tree/p", "", 0o644);
    chown(&path, Some(USER), None).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o4755)).unwrap();
    lab.run(&["-K"]);
    assert_eq!(what(&path), (0, 0o755));
}

#[test]
fn fifo_as_insert_file_does_not_block() {
    let lab = begin(
        "editfiles",
        "editfiles:\n { W/f\n InsertFile \"W/pipe\"\n AppendIfNoSuchLine \"x\"\n }",
    );
    lab.file("f", "a\n", 0o644);
    let pipe = lab.w().join("pipe");
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    let agent = lab.command(&["-K"]);
    let mut timed = std::process::Command::new("timeout");
    timed.arg("20").arg(agent.get_program()).args(agent.get_args());
    for (name, value) in agent.get_envs() {
        if let Some(value) = value {
            timed.env(name, value);
        }
    }
    assert_ne!(timed.output().unwrap().status.code(), Some(124));
}

/// Runs a shell script in its own mount namespace, in directory W. `$A` is the agent.
fn in_a_namespace(lab: &Client, script: &str) -> Option<Output> {
    let agent = lab.command(&[]);
    let mut shell = std::process::Command::new("unshare");
    shell.args(["-m", "sh", "-ec", script]).current_dir(lab.w());
    for (name, value) in agent.get_envs() {
        if let Some(value) = value {
            shell.env(name, value);
        }
    }
    shell.env("A", agent.get_program());
    let possible = std::process::Command::new("unshare")
        .args(["-m", "sh", "-c", "mount -t tmpfs none /mnt"])
        .output();
    if !possible.is_ok_and(|ran| ran.status.success()) {
        testkit::skip("no mount namespaces");
        return None;
    }
    Some(shell.output().unwrap())
}

#[test]
fn purge_spares_mounted_file_systems() {
    let lab = begin("copy", "copy:\n W/src dest=W/dst r=inf purge=true");
    lab.file("src/keep", "", 0o644);
    fs::create_dir_all(lab.w().join("dst/gone/mnt")).unwrap();
    lab.file("other/precious", "", 0o644);
    // A bind mount has the same device number as its surroundings.
    let script = "mount --bind other dst/gone/mnt; $A -K || :; ls other";
    let Some(ran) = in_a_namespace(&lab, script) else {
        return;
    };
    let (out, err) = (output::out(&ran), output::err(&ran));
    assert!(out.contains("precious"), "{out} {err}");
    assert!(format!("{out}{err}").contains("mounted on"), "{out} {err}");
}

#[test]
fn failed_replacement_does_not_stop_other_files() {
    let lab = begin("copy", "copy:\n W/src dest=W/dst r=inf type=checksum");
    for name in ["a", "b", "c", "d", "e"] {
        lab.file(&format!("src/{name}"), "new", 0o644);
        lab.file(&format!("dst/{name}"), "old", 0o644);
    }
    // A read-only mount point can be neither replaced nor overwritten.
    let script = "mount --bind -o ro dst/b dst/b; $A -K || :; umount dst/b";
    let Some(ran) = in_a_namespace(&lab, script) else {
        return;
    };
    let said = format!("{}{}", output::out(&ran), output::err(&ran));
    for (name, content) in [("a", "new"), ("b", "old"), ("c", "new"), ("d", "new"), ("e", "new")] {
        assert_eq!(lab.read(&format!("dst/{name}")), content, "{name}: {said}");
    }
    assert!(
        said.contains("dst/b") && said.contains("the old file is unchanged"),
        "{said}"
    );
    assert!(
        !fs::read_dir(lab.w().join("dst")).unwrap().any(|e| e
            .unwrap()
            .file_name()
            .to_string_lossy()
            .starts_with(".dsau"))
    );
}

#[test]
fn full_disk_keeps_old_files() {
    let lab = begin(
        "copy editfiles",
        "copy:\n W/src dest=W/dst r=inf type=checksum\neditfiles:\n { W/dst/e\n InsertFile \"W/src/b\"\n }",
    );
    for name in ["a", "b", "c", "d", "e"] {
        lab.file(&format!("src/{name}"), &name.repeat(60_000), 0o644);
    }
    fs::create_dir(lab.w().join("dst")).unwrap();
    let script = "mount -t tmpfs -o size=100k none dst; for f in a b c d e; do echo old $f > dst/$f; done
        $A -K || :; for f in dst/*; do echo $f $(head -c 5 $f) $(wc -c < $f); done; ls -A dst";
    let Some(ran) = in_a_namespace(&lab, script) else {
        return;
    };
    let out = output::out(&ran);
    assert!(out.contains("No space left"), "{out} {}", output::err(&ran));
    assert!(!out.contains(".dsau-new"), "{out}");
    for name in ["a", "b", "c", "d", "e"] {
        let (old, new) = (
            format!("dst/{name} old {name} 6"),
            format!("dst/{name} {} 60000", name.repeat(5)),
        );
        assert!(out.contains(&old) || out.contains(&new), "{out}");
    }
}

#[test]
fn copies_work_with_few_descriptors() {
    let lab = begin("copy", "copy:\n W/src dest=W/dst r=inf");
    for number in 0..200 {
        lab.file(&format!("src/{number}"), "x", 0o644);
    }
    let agent = lab.command(&[]);
    let mut shell = std::process::Command::new("sh");
    shell
        .args(["-c", "ulimit -n 64; exec \"$A\" -K"])
        .env("A", agent.get_program());
    for (name, value) in agent.get_envs() {
        if let Some(value) = value {
            shell.env(name, value);
        }
    }
    let ran = shell.output().unwrap();
    assert_eq!(output::out(&ran), "");
    assert_eq!(fs::read_dir(lab.w().join("dst")).unwrap().count(), 200);
}

#[test]
fn failed_policy_update_is_rolled_back() {
    let lab = Client::new();
    let update = format!(
        "control:\n actionsequence = ( copy )\ncopy:\n {}/master dest={} r=inf type=checksum backup=false\n",
        lab.w().display(),
        lab.inputs().display()
    );
    fs::write(lab.inputs().join("update.conf"), &update).unwrap();
    lab.file("master/update.conf", &update, 0o644);
    for name in ["a", "b", "c"] {
        lab.file(&format!("master/{name}"), "new", 0o644);
    }
    for name in ["a", "b"] {
        fs::write(lab.inputs().join(name), "old").unwrap();
    }
    // A read-only mount point can be neither replaced nor overwritten.
    let script = format!("mount --bind {0}/b {0}/b; $A -K", lab.inputs().display());
    let Some(ran) = in_a_namespace(&lab, &script) else {
        return;
    };
    let out = output::out(&ran);
    assert!(out.contains("Cannot copy"), "{out} {}", output::err(&ran));
    let text = |name: &str| fs::read_to_string(lab.inputs().join(name)).ok();
    assert_eq!(
        (text("a"), text("b"), text("c")),
        (Some("old".into()), Some("old".into()), None)
    );
    let names: Vec<_> = fs::read_dir(lab.inputs())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(names.len(), 3, "nothing is left behind: {names:?}");
    assert_eq!(lab.run(&["-K"]).status, 0);
    assert_eq!(
        (text("a"), text("b"), text("c")),
        (Some("new".into()), Some("new".into()), Some("new".into()))
    );
}

#[test]
fn hard_linked_home_log_reveals_nothing() {
    testkit::needs!("root");
    let lab = begin(
        "tidy",
        "control:\n MountPattern = ( W/site )\n HomePattern = ( u? )\ntidy:\n home pattern=*.o age=0 r=0",
    );
    lab.file("shadow", "secret\n", 0o600);
    lab.file("site/u1/ann/x.o", "", 0o644);
    let home = lab.w().join("site/u1/ann");
    chown(&home, Some(USER), Some(USER)).unwrap();
    fs::hard_link(lab.w().join("shadow"), home.join(".cfengine.rm")).unwrap();
    let ran = lab.run(&["-K"]);
    let log = fs::read_to_string(home.join(".cfengine.rm")).unwrap();
    assert!(log.contains("x.o") && !log.contains("secret"), "{log} {}", ran.out);
    assert_eq!(what(&home.join(".cfengine.rm")), (USER, 0o600));
    assert_eq!(
        (lab.read("shadow").as_str(), what(&lab.w().join("shadow"))),
        ("secret\n", (0, 0o600))
    );
}
