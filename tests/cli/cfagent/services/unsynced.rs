//! What the agent does not sync may be lost after its run has ended. No later run complains, repeats an action or misses one.

use std::path::{Path, PathBuf};

use support::power::{Disk, Loss};

use super::revisions::{golden, push, staged};
use super::withdrawal::{push_rules, set_rules, withdraw, withdrawn};
use super::*;

/// Repeated within their interval, these rules would each add a second line.
const DAILY: &str = r#"shellcommands: "/bin/sh -c 'echo x >>W/commands'" ifelapsed=1440
    editfiles: { W/edited AutoCreate IfElapsed "1440" BeginGroupIfNoLineMatching "y" Append "x" EndGroup }"#;

fn unsynced_files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| {
        if path.is_dir() {
            unsynced_files(&path)
        } else {
            vec![path]
        }
    };
    let is_unsynced = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "unsynced");
    paths.flat_map(below).filter(is_unsynced).collect()
}

/// Calls `scenario` once for each kind of loss. It gets a client, and a function that makes a run and then causes the loss.
fn for_each_loss(scenario: impl Fn(&Client, &dyn Fn(&dyn Fn()))) {
    let damages: [fn(&Path); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| fs::write(path, "").unwrap(),
        |path| fs::write(path, &fs::read(path).unwrap()[..100]).unwrap(),
    ];
    for damage in damages {
        let client = staged("");
        scenario(&client, &|run| {
            run();
            let files = unsynced_files(&client.work());
            assert!(!files.is_empty());
            files.iter().for_each(|path| damage(path));
        });
    }
    if !power::isolate() {
        return;
    }
    for loss in [Loss::Contents, Loss::Everything] {
        let client = staged("");
        // The state has a disk of its own, so that no other sync saves it.
        fs::create_dir_all(client.work().join("state")).unwrap();
        let disk = Disk::over(&client.work().join("state"));
        scenario(&client, &|run| {
            run();
            disk.cut_power(loss);
        });
    }
}

#[track_caller]
fn assert_quiet(client: &Client) {
    let ran = client.run(&["-I", "--exit-status"]);
    assert_eq!((ran.status, ran.out.as_str(), ran.err.as_str()), (0, "", ""));
}

#[test]
fn daily_actions_are_not_repeated() {
    for_each_loss(|client, lose_after| {
        assert_quiet(client);
        set_rules(client, DAILY);
        golden(client, "inputs/rules", Some(DAILY));
        push(client, None, || ());
        lose_after(&|| assert_ran(&client.run(&["-I"]), 0, "W/edited"));
        lose_after(&|| assert_quiet(client));
        assert_quiet(client);
        assert_eq!([client.read("commands"), client.read("edited")], ["x\n"; 2]);
    });
}

#[test]
fn revision_is_still_reverted() {
    for is_followed_by_run in [true, false] {
        for_each_loss(|client, lose_after| {
            assert_quiet(client);
            golden(client, "master_files/all/a.conf", Some("new\n"));
            golden(client, "master_files/all/b.conf", Some("new\n"));
            lose_after(&|| assert_ran(&push_rules(client, ""), 0, "W/etc/a.conf"));
            if is_followed_by_run {
                assert_quiet(client);
            }
            withdraw(client, "");
            let ran = client.run(&["-KI", "--exit-status", &withdrawn(client)]);
            assert!(ran.status == 0 && !ran.out.contains("Not undone"), "{}", ran.out);
            assert_eq!(client.read("etc/a.conf"), "old\n");
            assert!(!client.w().join("etc/b.conf").exists());
        });
    }
}

#[test]
fn dropped_file_is_still_removed() {
    for_each_loss(|client, lose_after| {
        for text in ["one\n", "two\n"] {
            golden(client, "master_files/all/b.conf", Some(text));
            lose_after(&|| assert_ran(&push_rules(client, ""), 0, "W/etc/b.conf"));
        }
        golden(client, "master_files/all/b.conf", None);
        assert_ran(&push_rules(client, ""), 0, "");
        assert!(!client.w().join("etc/b.conf").exists());
    });
}

#[test]
fn revert_still_triggers_the_earlier_policy() {
    for_each_loss(|client, lose_after| {
        let class = format!("{}_changed", client.w().join("etc/a.conf").display());
        let class = class[1..].replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        let rules = format!("shellcommands: {class}:: \"/bin/cp W/etc/a.conf W/copied\"");
        assert_ran(&push_rules(client, &rules), 0, "");
        golden(client, "master_files/all/a.conf", Some("new\n"));
        lose_after(&|| assert_ran(&push_rules(client, ""), 0, "W/etc/a.conf"));
        withdraw(client, &rules);
        assert_ran(&client.run(&["-K", &withdrawn(client)]), 0, "");
        assert_eq!(client.read("copied"), "old\n");
    });
}

#[test]
fn command_of_a_killed_run_is_listed() {
    let client = staged("");
    assert_quiet(&client);
    let rules = r#"shellcommands: "/bin/sh -c 'kill -9 $PPID'" useshell=false"#;
    set_rules(&client, rules);
    golden(&client, "inputs/rules", Some(rules));
    push(&client, None, || ());
    assert_eq!(client.command(&["-K"]).status().unwrap().code(), None);
    withdraw(&client, "");
    assert_ran(
        &client.run(&["-KI", &withdrawn(&client)]),
        0,
        "Not undone: the command or package at which its run was killed",
    );
}
