//! What becomes of a policy that is broken, or arrives in parts: the last good one runs, and it is a whole one.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::{Command, Stdio};
use std::time::Duration;

use support::agent::Client;

#[test]
fn a_new_policy_that_does_not_parse_is_told_and_the_last_good_one_runs() {
    let lab = Client::new();
    let good = "control:\n actionsequence = ( files )\nimport:\n cf.main\n";
    lab.policy("cfagent.conf", good);
    lab.policy("cf.main", "files:\n W/f mode=600 action=fixall\n");
    lab.file("f", "", 0o644);
    assert_eq!(lab.run(&["-K"]).status, 0);

    lab.policy("cf.main", "files:\n W/f mode=u*x action=fixall\n");
    lab.file("f", "", 0o644);
    let ran = lab.run(&["-KI"]);
    assert_eq!(ran.status, 3);
    assert!(
        ran.err.contains("I/cf.main:2: Invalid mode string (u*x)"),
        "{}",
        ran.err
    );
    assert!(ran.err.contains("--> I/cf.main:2:"), "{}", ran.err);
    assert!(ran.out.contains("running the last valid policy"), "{}", ran.out);
    assert!(
        ran.out.contains("Object W/f had permission 644, changed it to 600"),
        "{}",
        ran.out
    );

    // A policy named by hand stands for itself, and checking one never runs another.
    let broken = lab.inputs().join("cf.main");
    assert_eq!(lab.run(&["-K", "-f", broken.to_str().unwrap()]).status, 1);
    assert_eq!(lab.run(&["-p"]).status, 1);

    lab.policy("cf.main", "files:\n W/f mode=640 action=fixall\n");
    assert_eq!(lab.run(&["-K"]).status, 0);
    assert_eq!(fs::metadata(lab.w().join("f")).unwrap().mode() & 0o777, 0o640);
}

#[test]
fn a_broken_update_conf_is_repaired_by_the_last_good_one() {
    let lab = Client::new();
    let update = format!(
        "control:\n actionsequence = ( copy )\ncopy:\n {}/master dest={} r=inf type=checksum backup=false\n",
        lab.w().display(),
        lab.inputs().display()
    );
    lab.file("master/update.conf", &update, 0o644);
    lab.file("master/cfagent.conf", "control:\n actionsequence = ( files )\n", 0o644);
    fs::write(lab.inputs().join("update.conf"), &update).unwrap();
    let ran = lab.run(&["-K"]);
    assert_eq!((ran.status, ran.err.as_str()), (0, ""));
    assert!(lab.inputs().join("cfagent.conf").exists());

    fs::write(lab.inputs().join("update.conf"), "control:\n actionsequence = ( copy\n").unwrap();
    let ran = lab.run(&["-K"]);
    // It is named, and the run that brought the mended one has done what there was to do.
    assert_eq!(ran.status, 0, "{}", ran.err);
    assert!(ran.err.contains("I/update.conf:2: syntax error"), "{}", ran.err);
    assert_eq!(fs::read_to_string(lab.inputs().join("update.conf")).unwrap(), update);
    assert_eq!(lab.run(&["-K"]).status, 0);
}

#[test]
fn a_broken_policy_without_a_last_good_one_ends_with_one() {
    let lab = Client::new();
    lab.policy("update.conf", "control:\n actionsequence = ( files\n");
    lab.policy(
        "cfagent.conf",
        "control:\n actionsequence = ( files )\nfiles:\n W/f mode=600 action=fixall\n",
    );
    lab.file("f", "", 0o644);
    assert_eq!(lab.run(&["-K"]).status, 1);
    assert_eq!(fs::metadata(lab.w().join("f")).unwrap().mode() & 0o777, 0o644);
}

#[test]
fn killed_while_the_policy_is_updated_all_of_its_files_are_of_one_version() {
    let lab = Client::new();
    let update = format!(
        "control:\n actionsequence = ( copy )\ncopy:\n {}/master dest={} r=inf type=checksum backup=false\n",
        lab.w().display(),
        lab.inputs().display()
    );
    fs::write(lab.inputs().join("update.conf"), &update).unwrap();
    lab.policy("cfagent.conf", "control:\n actionsequence = ( files )\n");
    let files = 40;
    let mut seen = std::collections::BTreeSet::new();
    // How long a run takes that nobody kills, the first that replaces files; the others are killed at parts of that.
    let mut whole = Duration::ZERO;
    for version in 0..=90u32 {
        // At least so many; more only where the machine has become slower than the run that was timed.
        if version > 20 && seen.len() > 1 {
            break;
        }
        for number in 0..files {
            lab.file(
                &format!("master/part{number}.cf"),
                &format!("control:\n v = ( {version} )\n"),
                0o644,
            );
        }
        let mut child = lab
            .command(&["-KB"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let began = std::time::Instant::now();
        if version < 2 {
            assert!(child.wait().unwrap().success());
            whole = began.elapsed();
        } else {
            std::thread::sleep(whole * (version - 1) / 12);
            child.kill().unwrap();
            child.wait().unwrap();
        }
        // The master is away: what the next run finds is what the killed one left, completed.
        fs::rename(lab.w().join("master"), lab.w().join("away")).unwrap();
        assert_eq!(lab.run(&["-KB"]).status, 0);
        fs::rename(lab.w().join("away"), lab.w().join("master")).unwrap();
        let part = |number: u32| fs::read_to_string(lab.inputs().join(format!("part{number}.cf"))).ok();
        let versions: std::collections::BTreeSet<Option<String>> = (0..files).map(part).collect();
        assert_eq!(versions.len(), 1, "after version {version}: {versions:?}");
        if version >= 2 {
            seen.extend(versions);
        }
    }
    assert!(seen.len() > 1, "every run was killed before it put anything in place");
    let leftover = |name: &std::ffi::OsStr| name.as_bytes().starts_with(b".dsau-new.");
    // Only a run that writes to the directory removes them.
    lab.file("master/part0.cf", "control:\n v = ( last )\n", 0o644);
    assert_eq!(lab.run(&["-KB"]).status, 0);
    assert!(
        !fs::read_dir(lab.inputs())
            .unwrap()
            .any(|entry| leftover(&entry.unwrap().file_name()))
    );
}

/// A master in W/master whose files are fetched into the inputs directory, which update.conf does from there.
fn fetching(lab: &Client) -> String {
    let update = format!(
        "control:\n actionsequence = ( copy )\ncopy:\n {}/master dest={} r=inf type=checksum backup=false\n",
        lab.w().display(),
        lab.inputs().display()
    );
    lab.file("master/update.conf", &update, 0o644);
    fs::write(lab.inputs().join("update.conf"), &update).unwrap();
    update
}

fn sends_mode(lab: &Client, mode: &str) {
    let policy = format!(
        "control:\n actionsequence = ( files )\nfiles:\n {}/f mode={mode} action=fixall\n",
        lab.w().display()
    );
    lab.file("master/cfagent.conf", &policy, 0o644);
}

#[test]
fn an_update_conf_that_arrives_broken_is_told_by_the_run_that_fetches_it_and_one_that_arrives_mended_ends_the_trouble()
{
    let lab = Client::new();
    let update = fetching(&lab);
    sends_mode(&lab, "600");
    lab.file("f", "", 0o644);
    assert_eq!(lab.run(&["-K"]).status, 0);
    let mode = || fs::metadata(lab.w().join("f")).unwrap().mode() & 0o777;
    assert_eq!(mode(), 0o600);

    lab.file(
        "master/update.conf",
        &format!("{update} /a dest=/b frobnicate=1\n"),
        0o644,
    );
    sends_mode(&lab, "640");
    let ran = lab.run(&["-K"]);
    assert_eq!(ran.status, 3, "{}", ran.err);
    assert!(ran.err.contains("--> I/update.conf:5:13"), "{}", ran.err);
    assert!(ran.out.contains("the fetched update.conf is broken"), "{}", ran.out);
    assert_eq!(mode(), 0o640, "the rest of what arrived holds");

    // It is told once a run, the kept one fetches what is new, and what was fetched holds.
    sends_mode(&lab, "644");
    let ran = lab.run(&["-K"]);
    assert_eq!((ran.status, mode()), (3, 0o644), "{}", ran.err);
    assert_eq!(ran.err.matches("--> I/update.conf:5:13").count(), 1, "{}", ran.err);
    assert!(!ran.out.contains("the fetched"), "{}", ran.out);

    // Broken otherwise: told anew.
    lab.file("master/update.conf", "control:\n actionsequence = ( copy\n", 0o644);
    let ran = lab.run(&["-K"]);
    assert_eq!(ran.status, 3, "{}", ran.err);
    assert!(ran.err.contains("--> I/update.conf:2:19"), "{}", ran.err);

    lab.file("master/update.conf", &format!("{update}# mended\n"), 0o644);
    sends_mode(&lab, "600");
    let ran = lab.run(&["-K"]);
    assert_eq!((ran.status, mode()), (0, 0o600), "{}\n{}", ran.err, ran.out);
    let ran = lab.run(&["-K"]);
    assert_eq!((ran.status, ran.err.as_str(), ran.out.as_str()), (0, "", ""));
    // The mended one is the last good one from the run on that brought it.
    lab.policy("update.conf", "nonsense\n");
    assert_eq!(lab.run(&["-K"]).status, 0);
    assert!(
        fs::read_to_string(lab.inputs().join("update.conf"))
            .unwrap()
            .ends_with("# mended\n")
    );
}

#[test]
fn a_dry_run_of_a_broken_update_conf_says_so_and_changes_nothing() {
    let lab = Client::new();
    fetching(&lab);
    sends_mode(&lab, "600");
    lab.file("f", "", 0o600);
    assert_eq!(lab.run(&["-K"]).status, 0);
    lab.policy("update.conf", "nonsense\n");
    let ran = lab.run(&["-Kn"]);
    assert_eq!(ran.status, 3, "{}", ran.err);
    assert_eq!(
        fs::read_to_string(lab.inputs().join("update.conf")).unwrap(),
        "nonsense\n"
    );
}

#[test]
fn a_file_that_is_imported_at_times_only_has_a_last_good_version_too() {
    let lab = Client::new();
    lab.policy(
        "cfagent.conf",
        "control:\n actionsequence = ( files )\nimport:\n night::\n  cf.night\n",
    );
    lab.policy("cf.night", "files:\n W/f mode=600 action=fixall\n");
    lab.file("f", "", 0o644);
    assert_eq!(lab.run(&["-K", "-D", "night"]).status, 0);
    assert_eq!(lab.run(&["-K"]).status, 0);

    lab.policy("cf.night", "files:\n W/f mode=u*x action=fixall\n");
    assert_eq!(lab.run(&["-K"]).status, 0);
    lab.file("f", "", 0o644);
    let ran = lab.run(&["-K", "-D", "night"]);
    assert_eq!(ran.status, 3, "{}\n{}", ran.err, ran.out);
    assert_eq!(fs::metadata(lab.w().join("f")).unwrap().mode() & 0o777, 0o600);
}

#[test]
fn a_new_policy_that_secure_input_refuses_leaves_the_last_good_one_in_force() {
    let lab = Client::new();
    lab.policy(
        "cfagent.conf",
        "control:\n SecureInput = ( on )\n actionsequence = ( files )\nfiles:\n W/f mode=600 action=fixall\n",
    );
    lab.file("f", "", 0o644);
    fs::set_permissions(lab.inputs().join("cfagent.conf"), fs::Permissions::from_mode(0o644)).unwrap();
    assert_eq!(lab.run(&["-K"]).status, 0);
    lab.file("f", "", 0o644);
    fs::set_permissions(lab.inputs().join("cfagent.conf"), fs::Permissions::from_mode(0o666)).unwrap();
    let ran = lab.run(&["-K"]);
    assert_eq!(ran.status, 3, "{}\n{}", ran.err, ran.out);
    assert!(ran.err.contains("I/cfagent.conf:1: SecureInput"), "{}", ran.err);
    assert_eq!(fs::metadata(lab.w().join("f")).unwrap().mode() & 0o777, 0o600);
}

/// Killed by SIGKILL at each system call in turn that changes something on disk: the next run finds a whole policy.
#[test]
fn killed_between_any_two_steps_of_an_update_the_policy_is_the_old_one_or_the_new_one() {
    let traces = Command::new("strace")
        .args(["-o", "/dev/null", "true"])
        .status()
        .is_ok_and(|status| status.success());
    if !traces {
        return testkit::skip("strace does not work here");
    }
    let lab = Client::new();
    fetching(&lab);
    let send = |version: usize| {
        for name in ["a", "b", "sub/c"] {
            lab.file(&format!("master/{name}"), &format!("{version}\n"), 0o644);
        }
    };
    let versions = || -> std::collections::BTreeSet<Option<String>> {
        let file = |name| fs::read_to_string(lab.inputs().join(name)).ok();
        ["a", "b", "sub/c"].map(file).into()
    };
    send(0);
    assert_eq!(lab.run(&["-KB"]).status, 0);
    let agent = lab.command(&[]).get_program().to_owned();
    let mut version = 0;
    for call in [
        "renameat,renameat2,rename",
        "fsync,fdatasync,syncfs",
        "unlink,unlinkat",
        "write,pwrite64",
    ] {
        let (mut old, mut new) = (0, 0);
        for step in 1.. {
            assert!(step < 200, "{call}: no run comes to its end");
            let before = versions();
            version += 1;
            send(version);
            let killed = Command::new("strace")
                .args(["-f", "-qq", "-o", "/dev/null", "-e"])
                .arg(format!("trace={call}"))
                .arg("-e")
                .arg(format!("inject={call}:signal=KILL:when={step}"))
                .arg(&agent)
                .arg("-KB")
                .env("DSAU_ROOT", lab.top.path())
                .env_remove("CFINPUTS")
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status()
                .unwrap();
            // The master is away: what the next run finds is what the killed one left, completed.
            fs::rename(lab.w().join("master"), lab.w().join("away")).unwrap();
            lab.run(&["-KB"]);
            fs::rename(lab.w().join("away"), lab.w().join("master")).unwrap();
            let after = versions();
            assert_eq!(after.len(), 1, "{call} {step}: a mixture {after:?}");
            if after == before {
                old += 1
            } else {
                new += 1
            }
            if killed.success() {
                break;
            }
        }
        assert!(
            old + new > 1 && new > 0,
            "{call}: killed {old} times before, {new} times after"
        );
    }
    assert_eq!(lab.run(&["-KB"]).status, 0);
    let stray = |entry: fs::DirEntry| entry.file_name().as_bytes().starts_with(b".dsau-new.");
    for dir in [lab.inputs(), lab.inputs().join("sub")] {
        assert!(!fs::read_dir(dir).unwrap().any(|entry| stray(entry.unwrap())));
    }
}
