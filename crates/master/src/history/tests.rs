use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};

use bstr::ByteSlice;

use super::*;
use crate::testing::{Site, restore};
use dsau_transfer::state::Store;

fn diff_of(site: &Site, number: u64, show_private: bool) -> String {
    let lines = site.master.push_log().unwrap().diff(number, show_private).unwrap();
    bstr::join("\n", lines).to_str_lossy().into_owned()
}

#[test]
fn earlier_tree_is_restored() {
    let site = Site::new();
    let tree = site.master.tree();
    let log = || site.master.push_log().unwrap();
    site.write("inputs/cf.main", "one\n");
    site.write("motd", "hello\n");
    symlink("motd", tree.join("link")).unwrap();
    assert_eq!(log().before_last().unwrap(), None);
    site.record();
    site.write("inputs/cf.main", "two\n");
    fs::remove_file(tree.join("motd")).unwrap();
    site.write("new/file", "new\n");
    let now = log().working_tree().unwrap();
    assert!(log().has_unpushed_edits(&now).unwrap());
    assert_eq!(site.record(), 2);

    // A push without a change is not a step of its own.
    assert_eq!(site.record(), 3);
    let diff = diff_of(&site, 2, false);
    assert!(
        diff.contains("-one\n+two") && diff.contains("--- a/motd\n+++ /dev/null"),
        "{diff}"
    );
    assert_eq!(log().before_last().unwrap(), Some(1));
    assert_eq!(restore(&log(), 1).unwrap().len(), 4);
    assert_eq!([site.read("inputs/cf.main"), site.read("link")], ["one\n", "hello\n"]);
    assert!(!tree.join("new").exists());
    site.record_as(Push {
        restores: 1,
        ..Push::default()
    });
    assert_eq!(log().before_last().unwrap(), None);
    restore(&log(), 3).unwrap();
    assert_eq!(site.read("new/file"), "new\n");
}

#[test]
fn file_that_is_too_large_to_be_kept_is_not_removed() {
    let site = Site::new();
    site.write("a", "one");
    site.record();
    let image = site.master.tree().join("image");
    File::create(&image).unwrap().set_len(65 << 20).unwrap();
    site.write("a", "two");
    site.record();
    let error = restore(&site.master.push_log().unwrap(), 1).unwrap_err();
    assert!(error.to_string().starts_with("image would be lost"), "{error}");
    assert!(image.exists());
    assert_eq!(site.read("a"), "two");
}

#[test]
fn nothing_is_touched_when_a_content_is_missing() {
    let site = Site::new();
    for text in ["one", "two"] {
        site.write("a", text);
        site.write("b", &format!("b{text}"));
        site.record();
    }
    let log = site.master.push_log().unwrap();
    fs::write(log.contents.path(&blake3::hash(b"bone").to_hex()), "damaged").unwrap();
    let error = restore(&log, 1).unwrap_err().to_string();
    assert!(error.contains("the old content of b was not kept"), "{error}");
    assert_eq!(site.read("a"), "two");
}

#[test]
fn tree_may_be_a_link() {
    let site = Site::new();
    let real = site.master.paths().at("/real");
    fs::rename(site.master.tree(), &real).unwrap();
    symlink(&real, site.master.tree()).unwrap();
    for text in ["good", "bad"] {
        site.write("motd", text);
        site.record();
    }
    assert_eq!(restore(&site.master.push_log().unwrap(), 1).unwrap(), ["motd"]);
    assert_eq!(site.read("motd"), "good");
}

#[test]
fn work_files_are_not_recorded() {
    let site = Site::new();
    site.record();
    for name in [
        ".git/HEAD",
        ".svn/x",
        "motd~",
        ".motd.swp",
        ".motd.swo",
        "#motd#",
        ".#motd",
        ".profile",
    ] {
        site.write(name, "x");
    }

    let pushed = site.master.push_log().unwrap().newest().unwrap();
    let unpushed = pushed.changes(&TreeState::read(site.master.tree(), &pushed).unwrap());
    assert_eq!(unpushed, [(".profile".into(), TreeChange::Added)]);
}

#[test]
fn private_content_is_shown_only_on_request() {
    let site = Site::new();
    let key = site.master.tree().join("master_files/key");
    // The second push makes it readable, and its diff would still show the old secret.
    for (text, mode) in [("SECRET\n", 0o600), ("open\n", 0o644)] {
        site.write("master_files/key", text);
        fs::set_permissions(&key, fs::Permissions::from_mode(mode)).unwrap();
        let number = site.record();
        let diff = diff_of(&site, number, false);
        assert!(
            diff.contains("master_files/key: private") && !diff.contains("SECRET"),
            "{diff}"
        );
        assert!(diff_of(&site, number, true).contains("SECRET"));
    }
}

#[test]
fn rollback_keeps_the_name_of_the_master() {
    let site = Site::new();
    let policy = |master: &str| format!("control: policyhost = ( {master} )\nclasses: web = ( 127.0.0.1 )\n");
    let indirect = "control: name = ( 127.0.0.3 )\npolicyhost = ( $(name) )";
    for text in [&policy("127.0.0.1"), indirect, &policy("127.0.0.2")] {
        site.write("inputs/update.conf", text);
        site.record();
    }

    let log = site.master.push_log().unwrap();
    let error = restore(&log, 2).unwrap_err();
    assert_eq!(
        error.to_string(),
        "it would change the master from 127.0.0.2 to 127.0.0.3"
    );
    restore(&log, 1).unwrap();
    assert_eq!(site.read("inputs/update.conf"), policy("127.0.0.2"));
}

#[test]
fn conversion_is_not_a_step_of_a_rollback() {
    let site = Site::new();
    for (motd, master) in [("good", "127.0.0.1"), ("bad", "127.0.0.1"), ("bad", "127.0.0.2")] {
        site.write("motd", motd);
        site.write("inputs/update.conf", &format!("control: policyhost = ( {master} )\n"));
        site.record();
    }
    assert_eq!(site.master.push_log().unwrap().before_last().unwrap(), Some(1));
}

#[test]
fn histories_of_members_are_merged() {
    let site = Site::new();
    let state = site.master.paths().state();
    // As the first releases wrote it: a real tree on a single master, an empty one behind the link of a package.
    let member = |pushes: &[(i64, bool)]| {
        Store::open(&state).unwrap();
        let old = PushLog::open(&state, site.master.tree(), Default::default()).unwrap();
        for (at, has_tree) in pushes {
            let tree = if *has_tree {
                old.freeze(Retention::History).unwrap()
            } else {
                TreeState::default()
            };
            old.record(
                Push {
                    at: *at,
                    ..Push::default()
                },
                &tree,
            )
            .unwrap();
        }
    };

    site.write("motd", "single");
    member(&[(20, false), (40, false)]);
    site.master.push_log().unwrap().import(&state).unwrap();
    fs::remove_dir_all(state.join("pushes")).unwrap();
    member(&[(10, true), (30, false)]);
    site.write("motd", "good");
    site.master.migrate().unwrap();
    assert!(!state.join("pushes").exists());
    site.write("motd", "bad");
    site.record();

    let log = site.master.push_log().unwrap();
    let pushes = log.pushes().unwrap();
    let numbers: Vec<(u64, u64)> = pushes.iter().map(|push| (push.number, push.tree)).collect();
    assert_eq!(numbers, [(3, 3), (1, 0), (4, 0), (2, 0), (5, 5), (6, 6)]);
    assert!(pushes[2].changes.is_empty());
    assert_eq!(log.before_last().unwrap(), Some(5));
    restore(&log, 3).unwrap();
    assert_eq!(site.read("motd"), "single");
}

#[test]
fn large_tree_is_restored_in_batches() {
    let site = Site::new();
    let paths = Vec::from_iter((0..600).map(|number| format!("d{}/f{number}", number % 150)));
    for version in ["one", "two"] {
        paths
            .iter()
            .for_each(|path| site.write(path, &format!("{path} {version}")));
        site.record();
    }

    // A killed restore has left this; no process has its number.
    let litter = "d1/.dsau-new.99999999-0123456789abcdef";
    site.write(litter, "half");
    let log = site.master.push_log().unwrap();
    assert!(!log.has_unpushed_edits(&log.working_tree().unwrap()).unwrap());
    assert_eq!(restore(&log, 1).unwrap().len(), paths.len());
    assert!(paths.iter().all(|path| site.read(path) == format!("{path} one")));
    assert!(!site.master.tree().join(litter).exists());
}

#[test]
fn lost_or_damaged_contents_are_stored_again() {
    let site = Site::new();
    let stored = |text: &str| site.master.contents().path(&blake3::hash(text.as_bytes()).to_hex());
    let texts = ["lost", "cut", "flipped"];
    texts.iter().for_each(|text| site.write(text, text));
    // A file is read in any case while its stamp is new.
    std::thread::sleep(std::time::Duration::from_millis(150));
    site.record();
    fs::remove_file(stored("lost")).unwrap();
    fs::write(stored("cut"), "c").unwrap();
    fs::write(stored("flipped"), "FLIPPED").unwrap();
    site.write("flipped", "flipped");
    site.record();
    assert_eq!(texts.map(|text| fs::read_to_string(stored(text)).unwrap()), texts);
}

#[test]
fn only_new_contents_are_counted_and_taken_back() {
    let dir = tempfile::tempdir().unwrap();
    let cache = Store::open(dir.path()).unwrap();
    let large = "x".repeat(200_000);
    let push = |texts: &[&str]| {
        // The directory gets another stamp.
        std::thread::sleep(std::time::Duration::from_millis(20));
        let contents = Contents::of(dir.path());
        let mark = contents.mark();
        let batch = contents.batch(0).unwrap();
        texts
            .iter()
            .for_each(|text| drop(batch.add(&mut text.as_bytes()).unwrap()));
        batch.commit().unwrap();
        (contents, mark)
    };
    assert_eq!(push(&["a", &large]).0.estimated_size(&cache), 200_001);
    assert_eq!(push(&["a", &large, "bb", "bb"]).0.estimated_size(&cache), 200_003);
    push(&["killed"]);
    assert_eq!(push(&["c"]).0.estimated_size(&cache), 200_010);
    let (contents, mark) = push(&["a", &large, "refused"]);
    contents.remove_since(mark);
    assert_eq!([contents.size(), contents.estimated_size(&cache)], [200_010; 2]);
}
