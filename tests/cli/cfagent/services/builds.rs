//! Commands and services that build from copied files, or rewrite them. `tests/histories` has these after longer histories.

use std::os::unix::fs::MetadataExt;

use super::revisions::{TREE, golden, staged};
use super::withdrawal::{push_rules, withdraw};
use super::*;

/// The class that a change of this path below W defines.
fn class_of(client: &Client, path: &str) -> String {
    let path = client.w().join(path);
    let mut classes = dsau::policy::changed_classes(path.as_os_str().as_encoded_bytes());
    classes.next().unwrap().to_string()
}

fn mtime(client: &Client, path: &str) -> i64 {
    fs::metadata(client.w().join(path)).unwrap().mtime()
}

fn leftovers(client: &Client) -> String {
    client.run(&["--leftovers"]).out
}

#[test]
fn only_a_withdrawn_source_gets_a_new_time() {
    for is_undo in [false, true] {
        let client = staged("");
        let rules = format!(
            "shellcommands: {}:: \"/bin/touch W/built\"",
            class_of(&client, "etc/src")
        );
        golden(&client, "master_files/all/src/main", Some("old\n"));
        assert_ran(&push_rules(&client, &rules), 0, "");
        for path in ["etc/a.conf", "etc/src/main"] {
            let file = fs::File::open(client.w().join(path)).unwrap();
            file.set_modified(std::time::UNIX_EPOCH).unwrap();
        }

        golden(&client, "master_files/all/a.conf", Some("new\n"));
        golden(&client, "master_files/all/src/main", Some("new\n"));
        assert_ran(&push_rules(&client, &rules), 0, "");
        let built = mtime(&client, "built");
        if is_undo {
            assert_ran(&client.run(&["--undo", "last"]), 0, "");
            assert_eq!(mtime(&client, "etc/src/main"), 0);
        } else {
            withdraw(&client, &rules);
            assert_ran(&run(&client), 0, "");
            assert!(mtime(&client, "etc/src/main") > built);
        }
        assert_eq!(client.read("etc/src/main"), "old\n");
        assert_eq!(mtime(&client, "etc/a.conf"), 0);
    }
}

#[test]
fn file_that_its_service_rewrites_is_left_alone() {
    let client = staged("");
    let script = SCRIPT.replace("cat etc/*", "echo own >>etc/a.conf; cat etc/*");
    support::write_program(client.root().join("etc/init.d/app"), &script);
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    assert_ran(&push_rules(&client, SERVICE), 0, "Reloaded");
    assert_eq!(calls(&client), "reload");

    assert_ran(&run(&client), 0, "");
    assert_eq!(calls(&client), "");
    assert_eq!(client.read("etc/a.conf"), "new\nown\n");
    assert!(leftovers(&client).contains("rewritten by service app: W/etc/a.conf"));

    // An edit by hand is still drift, and a new source still arrives.
    client.file("etc/a.conf", "by hand\n", 0o644);
    assert_ran(&run(&client), 0, "Reloaded");
    assert_eq!(client.read("loaded"), "new\nown\n");
    golden(&client, "master_files/all/a.conf", Some("newer\n"));
    assert_ran(&push_rules(&client, SERVICE), 0, "Reloaded");
    assert_eq!(client.read("loaded"), "newer\nown\n");

    assert_ran(&client.run(&["--dismiss"]), 0, "");
    assert!(!run(&client).out.contains("Reloaded"));
    assert_eq!(leftovers(&client), "");
}

#[test]
fn rewritten_file_is_repaired_once_its_command_is_gone() {
    let client = staged("");
    let class = class_of(&client, "etc/a.conf");
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    let rules = format!("shellcommands: {class}:: \"/bin/echo own >>W/etc/a.conf\"");
    assert_ran(&push_rules(&client, &rules), 0, "");
    assert_ran(&run(&client), 0, "");
    assert_eq!(client.read("etc/a.conf"), "new\nown\n");

    assert_ran(&push_rules(&client, ""), 0, "");
    assert_eq!(client.read("etc/a.conf"), "new\n");
    assert_eq!(leftovers(&client), "");
}

/// The first release has a source that its build does not change; the second one has `second`. Returns the rules.
fn two_releases(client: &Client, step: &str, second: (&str, &str)) -> (String, Ran) {
    let rules = format!("{SERVICE}\nshellcommands: {}:: \"{step}\"", class_of(client, "etc"));
    golden(client, "master_files/all/lock", Some("first\n"));
    assert_ran(&push_rules(client, &rules), 0, "");
    golden(client, &format!("master_files/all/{}", second.0), Some(second.1));
    let ran = push_rules(client, &rules);
    (rules, ran)
}

#[test]
fn rewrite_of_an_unchanged_file_is_taken_back() {
    for is_by_service in [false, true] {
        for (content, status) in [("new\n", 0), ("new\nsick\n", 1)] {
            let client = staged("");
            let rewrite = "/bin/grep -q new W/etc/a.conf && echo second >W/etc/lock; /bin/true";
            if is_by_service {
                let script = SCRIPT.replace("cat etc/*", &format!("{}; cat etc/*", rewrite.replace("W/", "")));
                support::write_program(client.root().join("etc/init.d/app"), &script);
            }

            let step = if is_by_service { "/bin/true" } else { rewrite };
            let (rules, ran) = two_releases(&client, step, ("a.conf", content));
            assert_ran(&ran, status, "");
            if status == 0 {
                assert_eq!(client.read("loaded"), "new\nsecond\n");
            } else {
                calls(&client);
                assert_ran(&run(&client), 1, "reverted by an earlier run");
                assert_eq!([client.read("loaded"), calls(&client)], ["old\nfirst\n", ""]);
            }

            withdraw(&client, &rules);
            assert_ran(&run(&client), 0, "");
            assert_eq!(client.read("loaded"), "old\nfirst\n");
            assert_eq!(leftovers(&client), "");
        }
    }
}

#[test]
fn build_loses_a_withdrawn_source() {
    for (content, status) in [("new\n", 0), ("sick\n", 1)] {
        let client = staged("");
        client.file("built", "", 0o644);
        let step = "/usr/bin/find W/etc -type f -newer W/built | grep -q . && cat W/etc/* >W/built; /bin/true";
        let (rules, ran) = two_releases(&client, step, ("plugin", content));
        assert_ran(&ran, status, "");
        if status == 0 {
            assert_eq!(client.read("built"), "old\nfirst\nnew\n");
            withdraw(&client, &rules);
            assert_ran(&run(&client), 0, "");
        }
        assert_eq!(client.read("built"), "old\nfirst\n");
    }
}

#[test]
fn step_that_fails_both_ways_is_repeated() {
    let client = staged("");
    let step = "/bin/rm -f W/built; /bin/test ! -e W/offline && /bin/cp W/etc/a.conf W/built";
    let rules = format!("{SERVICE}\nshellcommands: {}:: \"{step}\"", class_of(&client, "etc"));
    assert_ran(&push_rules(&client, &rules), 0, "");

    client.file("offline", "", 0o644);
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    assert_ran(&push_rules(&client, &rules), 1, "failed with the previous files");
    assert_ran(&run(&client), 1, "failed with the previous files");

    fs::remove_file(client.w().join("offline")).unwrap();
    assert_eq!(calls(&client), "");
    assert_ran(&run(&client), 1, "Executing script");
    assert_eq!([client.read("built"), calls(&client)], ["old\n", "reload"]);

    // The service works again, so the change gets its second try.
    assert_ran(&run(&client), 0, "Reloaded");
    assert_eq!(client.read("built"), "new\n");
}

#[test]
fn file_that_its_build_removes_is_left_out() {
    let client = staged("");
    let step = "/bin/grep -q new W/etc/a.conf && rm W/etc/lock; /bin/true";
    let (rules, ran) = two_releases(&client, step, ("a.conf", "new\n"));
    assert_ran(&ran, 0, "Reloaded");
    assert!(!run(&client).out.contains("Executing script"));
    assert!(leftovers(&client).contains("rewritten by the command /bin/grep: W/etc/lock"));

    golden(&client, "master_files/all/a.conf", Some("newer\n"));
    assert_ran(&push_rules(&client, &rules), 0, "Reloaded");
    assert!(!run(&client).out.contains("Executing script"));
    assert_eq!(client.read("loaded"), "newer\n");

    for loaded in ["new\n", "old\nfirst\n"] {
        withdraw(&client, &rules);
        assert_ran(&run(&client), 0, "");
        assert_eq!(client.read("loaded"), loaded);
    }
    assert_eq!(leftovers(&client), "");
}

#[test]
fn data_in_a_seeded_file_is_not_taken_back() {
    for is_rule_kept in [false, true] {
        let client = staged("");
        let script = SCRIPT.replace("cat etc/*", "echo data >>etc/db; cat etc/a.conf");
        support::write_program(client.root().join("etc/init.d/app"), &script);
        golden(&client, "seed", Some("seed\n"));
        let seed = client.root().join(TREE).join("seed");
        let rules = format!(
            "{SERVICE}\ncopy: {} dest=W/etc/db type=mtime server=127.0.0.2",
            seed.display()
        );
        assert_ran(&push_rules(&client, &rules), 0, "Reloaded");

        let later = if is_rule_kept { &rules } else { SERVICE };
        golden(&client, "master_files/all/a.conf", Some("new\n"));
        assert_ran(&push_rules(&client, later), 0, "Reloaded");
        withdraw(&client, &rules);
        assert_ran(&run(&client), 0, "");
        assert_eq!(client.read("etc/db"), "seed\ndata\ndata\ndata\n");
    }
}

#[test]
fn dropped_source_of_a_local_copy_is_removed_or_listed() {
    let client = staged("");
    let rules =
        "copy: W/etc/tree dest=W/tree recurse=inf purge=true type=checksum W/etc/named dest=W/named type=checksum";
    for name in ["tree/kept", "tree/dropped", "named"] {
        golden(&client, &format!("master_files/all/{name}"), Some("x\n"));
    }
    assert_ran(&push_rules(&client, rules), 0, "");
    assert!(client.w().join("tree/dropped").exists());

    for name in ["tree/dropped", "named"] {
        golden(&client, &format!("master_files/all/{name}"), None);
    }
    assert_ran(&push_rules(&client, rules), 0, "");
    assert!(!client.w().join("etc/tree/dropped").exists());
    assert!(!client.w().join("tree/dropped").exists());
    assert!(leftovers(&client).contains("left behind: W/etc/named: a local copy reads it"));
}
