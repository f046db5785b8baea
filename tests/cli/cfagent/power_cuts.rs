//! Files after a power cut that loses what was not synced. `services`, `revisions` and `logs` have such a test for their own data.

use std::fs;

use support::agent::Client;
use support::power::{self, Disk, Loss};

/// Shows that the other tests would notice a missing sync. A sync(2) by anybody saves the file, so there are several tries.
#[test]
fn file_without_a_sync_is_torn() {
    if !power::isolate() {
        return;
    }
    let client = Client::new();
    let path = client.file("a", "old", 0o644);
    assert!((0..5).any(|_| {
        let disk = Disk::over(client.root());
        fs::rename(client.file("a.new", "new", 0o644), &path).unwrap();
        disk.cut_power(Loss::Contents);
        client.read("a").is_empty()
    }));
}

/// `rule` must turn `count` files below W/etc from `old` to `new`.
fn assert_old_or_new(count: usize, step: usize, rule: &str) {
    if !power::isolate() {
        return;
    }
    let client = Client::new();
    for number in 0..count {
        client.file(&format!("etc/{number}"), "old\n", 0o644);
        client.file(&format!("golden/{number}"), "new\n", 0o644);
    }
    client.policy(
        "cfagent.conf",
        &format!("control: actionsequence = ( copy editfiles ) {rule}"),
    );
    let with = |text: &str| {
        (0..count)
            .filter(|number| client.read(&format!("etc/{number}")) == text)
            .count()
    };
    // The state is on another disk, so that its syncs cannot save these files.
    power::cut_at_renames(&client.w(), &client.command(&["-K"]), step, |has_ended| {
        assert_eq!(with("new\n") + if has_ended { 0 } else { with("old\n") }, count);
        assert_eq!((client.run(&["-K", "--exit-status"]).status, with("new\n")), (0, count));
    });
}

const COPY: &str = "copy: W/golden dest=W/etc recurse=inf type=checksum";

#[test]
fn few_copied_files_are_old_or_new() {
    assert_old_or_new(2, 1, COPY);
}

#[test]
fn many_copied_files_are_old_or_new() {
    assert_old_or_new(100, 40, COPY);
}

#[test]
fn edited_file_is_old_or_new() {
    assert_old_or_new(1, 1, r#"editfiles: { W/etc/0 ReplaceAll "old" With "new" }"#);
}

#[test]
fn policy_is_replaced_as_a_whole() {
    if !power::isolate() {
        return;
    }
    let client = Client::new();
    let publish = |version: &str| {
        client.file(
            "master/cfagent.conf",
            &format!("control: actionsequence = ( directories ) a = ( {version} ) import: cf.b\n"),
            0o600,
        );
        client.file(
            "master/cf.b",
            &format!("directories: {}/ran/$(a)-{version}\n", client.w().display()),
            0o600,
        );
    };
    let inputs = client.inputs().display().to_string();
    client.policy(
        "update.conf",
        &format!("control: actionsequence = ( copy ) copy: W/master dest={inputs} recurse=inf type=checksum"),
    );
    publish("old");
    client.run(&["-K"]);
    publish("new");
    power::cut_at_renames(client.root(), &client.command(&["-K"]), 1, |has_ended| {
        for dir in ["master", "ran"] {
            fs::remove_dir_all(client.w().join(dir)).unwrap();
        }
        let ran = client.run(&["-K"]);
        let has_run = |version: &str| client.w().join("ran").join(version).exists();
        assert!(
            has_run("new-new") || !has_ended && has_run("old-old"),
            "{}{}",
            ran.out,
            ran.err
        );
    });
}
