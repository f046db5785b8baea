//! `cfagent` takes a host back by reverting what the revision did.

use std::time::Duration;

use dsau::master::PushLock;
use dsau::master::staging::Staging;

use super::revisions::{TREE, golden, is_pending, master, push, staged};
use super::*;

/// Makes `rules` the policy besides the copy of the golden files, and pushes a revision with it.
pub(super) fn push_rules(client: &Client, rules: &str) -> Ran {
    set_rules(client, rules);
    golden(client, "inputs/rules", Some(rules));
    push(client, None, || ());
    run(client)
}

pub(super) fn set_rules(client: &Client, rules: &str) {
    let files = client.root().join(TREE).join("master_files");
    let copy = format!(
        "copy: any:: {} dest=W/etc classdirs=true server=127.0.0.2",
        files.display()
    );
    policy(client, &format!("{copy}\n{rules}"));
}

/// Withdraws the last revision on the master. The policy, which is local here, becomes `rules`.
pub(super) fn withdraw(client: &Client, rules: &str) {
    withdraw_last(client);
    set_rules(client, rules);
}

pub(super) fn withdraw_last(client: &Client) {
    let master = master(client);
    let lock = PushLock::acquire(&master, "test", &mut |_| true).unwrap();
    let mut staging = Staging::open(&master, &lock).unwrap().unwrap();
    let rollback = staging.plan_rollback(None, false).unwrap();
    staging.commit(&rollback.plan).unwrap();
    staging.end_rollback().unwrap();
}

/// Names, modes, targets and contents below W, except the log of the start script.
fn files(client: &Client) -> String {
    let list = "find . ! -name calls -printf '%p %y %m %l\\n' | sort; grep -r '' --exclude=calls . | sort";
    let mut command = std::process::Command::new("sh");
    String::from_utf8(
        command
            .args(["-c", list])
            .current_dir(client.w())
            .output()
            .unwrap()
            .stdout,
    )
    .unwrap()
}

#[test]
fn three_revisions_are_reverted_exactly() {
    let client = staged("");
    for name in ["edited", "secret", "junk/old.tmp", "unwanted"] {
        client.file(name, "own\n", 0o600);
    }
    assert_ran(&run(&client), 0, "");
    let steps = [
        "editfiles: { W/edited AppendIfNoSuchLine \"a\" } files: W/secret mode=644 action=fixall W/made action=create",
        "editfiles: { W/made AppendIfNoSuchLine \"b\" } tidy: W/junk pattern=*.tmp age=0 links: W/link -> W/edited",
        "editfiles: { W/edited AppendIfNoSuchLine \"c\" } disable: W/unwanted files: W/new/deep/file action=create\n\
         services: any:: app watch=W/etc settle=0",
    ];
    let mut states = Vec::new();
    for (number, rules) in steps.iter().enumerate() {
        states.push(files(&client));
        golden(&client, "master_files/all/a.conf", Some(&format!("{number}\n")));
        golden(&client, &format!("master_files/all/{number}.conf"), Some("x\n"));
        assert_ran(&push_rules(&client, rules), 0, "");
    }
    for rules in [steps[1], steps[0], ""] {
        withdraw(&client, rules);
        let before = files(&client);
        assert_ran(&client.run(&["-n"]), 0, "Need to revert W/etc/a.conf");
        assert_eq!(files(&client), before);
        let ran = run(&client);
        assert!(ran.status == 0 && !ran.out.contains("Not undone"), "{}", ran.out);
        // The service has loaded the files of the revision before, which it had never seen.
        let without_loaded = |text: &str| {
            text.lines()
                .filter(|line| !line.starts_with("./loaded:"))
                .collect::<Vec<_>>()
                .join("\n")
        };
        assert_eq!(without_loaded(&files(&client)), without_loaded(&states.pop().unwrap()));
        if rules == steps[1] {
            assert_eq!(calls(&client), "reload reload");
        }
    }
}

#[test]
fn what_stays_is_listed() {
    let client = staged("");
    assert_ran(&run(&client), 0, "");
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    assert_ran(&push_rules(&client, "shellcommands: \"/bin/echo secret\""), 0, "");
    client.file("etc/a.conf", "by hand\n", 0o644);
    withdraw(&client, "");
    // The earlier revision would overwrite the file.
    let ran = client.run(&["-K", "-o", "copy", &withdrawn(&client)]);
    assert_ran(&ran, 0, "Not undone: W/etc/a.conf: its content was changed");
    assert_ran(&ran, 0, "Not undone: shellcommands /bin/echo\n");
    assert_eq!(
        [client.read("etc/a.conf"), client.read("etc/a.conf.cfsaved")],
        ["by hand\n", "old\n"]
    );
}

/// The option with which cfrun names the withdrawn generations.
pub(super) fn withdrawn(client: &Client) -> String {
    let targets = dsau::master::staging::Targets::read(&master(client)).unwrap().unwrap();
    format!("--withdraw={}", targets.revision_of("").withdrawn[0])
}

#[test]
fn later_runs_add_their_first_changes_but_no_drift() {
    let old = "editfiles: { W/kept AutoCreate AppendIfNoSuchLine \"a\" }";
    let client = staged(old);
    assert_ran(&run(&client), 0, "");
    let late = "classes: ready = ( FileExists(W/etc/b.conf) ) directories: ready:: W/late";
    golden(&client, "master_files/all/b.conf", Some("x\n"));
    assert_ran(&push_rules(&client, &format!("{old}\n{late}")), 0, "");
    client.file("kept", "drift\n", 0o644);
    client.file("etc/b.conf", "drift\n", 0o644);
    assert_ran(&run(&client), 0, "W/late");
    withdraw(&client, "");
    assert!(!run(&client).out.contains("Not undone"));
    assert!(!client.w().join("late").exists() && !client.w().join("etc/b.conf").exists());
    assert_eq!(client.read("kept"), "drift\na\n");
}

#[test]
fn restored_files_trigger_each_rule_once() {
    let rules = "copy: any:: W/etc/a.conf dest=W/seen type=checksum define=changed
        shellcommands: changed:: \"/bin/cat W/seen >>W/triggered\"";
    let with_link = format!("{rules}\nfiles: changed:: W/stamp action=create");
    let client = staged(rules);
    assert_ran(&run(&client), 0, "");
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    assert_ran(&push_rules(&client, rules), 0, "");
    withdraw(&client, &with_link);
    assert_ran(&run(&client), 0, "");
    assert!(client.w().join("stamp").exists(), "the earlier policy saw the class");
    assert!(client.read("triggered").starts_with("old\nnew\nold\n"));
    let count = client.read("triggered").lines().count();
    assert_ran(&run(&client), 0, "");
    assert_eq!(client.read("triggered").lines().count(), count);
}

#[test]
fn killed_revert_is_completed() {
    let client = staged(SERVICE);
    assert_ran(&run(&client), 0, "");
    golden(&client, "master_files/all/b.conf", Some("more\n"));
    assert_ran(&push_rules(&client, SERVICE), 0, "Reloaded");
    withdraw(&client, SERVICE);
    client.file("kill", "", 0o644);
    assert!(!client.command(&["-K"]).output().unwrap().status.success());
    assert!(is_pending(&client));
    assert_eq!(client.run(&["--await-confirm"]).status, 1);
    assert_eq!((client.read("loaded").as_str(), is_pending(&client)), ("old\n", false));
}

#[test]
fn host_must_prove_a_revision() {
    let client = staged(SERVICE);
    assert_ran(&run(&client), 0, "");
    let trial = Some(Duration::from_secs(600));
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    let revision = push(&client, trial, || assert_ran(&run(&client), 0, "Reloaded"));
    assert_eq!(client.run(&["--verify", &revision]).status, 0);
    client.file("loaded", "sick\n", 0o644);
    for option in ["--verify", "--confirm"] {
        assert!(client.run(&[option, &revision]).err.contains("health check failed"));
    }
    golden(&client, "master_files/all/a.conf", Some("typo\n"));
    let revision = push(&client, trial, || assert_ran(&run(&client), 1, "reverted"));
    assert!(client.run(&["--confirm", &revision]).err.contains("was reverted"));
    assert_ran(&run(&client), 0, "");
    assert_eq!((client.read("loaded").as_str(), is_pending(&client)), ("old\n", false));
}

/// A client with these files of its own, that has run its first revision.
fn with_files(names: &[&str]) -> Client {
    let client = staged("");
    for name in names {
        client.file(name, &format!("{name}\n"), 0o644);
    }
    assert_ran(&run(&client), 0, "");
    client
}

#[test]
fn changes_that_depend_on_each_other_are_reverted() {
    for rules in [
        "files: W/t mode=700 action=fixall recurse=inf tidy: W/t pattern=* age=0 recurse=inf rmdirs=sub",
        "editfiles: { W/t/sub/a AppendIfNoSuchLine \"b\" } disable: W/t/sub dest=W/t/old",
        "copy: W/other dest=W/t/b recurse=inf forcedirs=true typecheck=false",
    ] {
        let client = with_files(&["t/sub/a", "t/b", "other/c"]);
        let before = files(&client);
        assert_ran(&push_rules(&client, rules), 0, "");
        assert_ne!(files(&client), before, "{rules}");
        withdraw(&client, "");
        assert!(!run(&client).out.contains("Not undone"), "{rules}");
        assert_eq!(files(&client), before, "{rules}");
    }
}

#[test]
fn data_of_others_outlasts_a_revert() {
    let client = with_files(&["conf", "log"]);
    let rules = "editfiles: { W/conf AppendIfNoSuchLine \"a\" } files: W/orders action=create mode=600
        W/orders mode=600 action=fixall disable: W/log dest=W/log.off";
    assert_ran(&push_rules(&client, rules), 0, "");
    for name in ["conf", "orders", "log"] {
        client.file(name, "by hand\n", 0o644);
    }
    assert_ran(&client.run(&["-K", "-o", "disable"]), 0, "");
    withdraw(&client, "");
    let ran = run(&client);
    for name in ["conf", "orders", "log"] {
        assert_ran(&ran, 0, &format!("Not undone: W/{name}:"));
        assert!(client.read(name).starts_with("by hand\n"), "{name}");
    }
    assert_eq!(client.read("log.off"), "log\n");
}

#[test]
fn command_is_not_repeated_for_a_file_that_stays() {
    let client = with_files(&["seed"]);
    let rules = "copy: W/seed dest=W/db define=fresh shellcommands: fresh:: \"/bin/echo init >>W/inits\"";
    assert_ran(&push_rules(&client, rules), 0, "");
    client.file("db", "live data\n", 0o644);
    withdraw(&client, "");
    assert_ran(&run(&client), 0, "Not undone: shellcommands /bin/echo");
    assert_eq!(client.read("inits"), "init\n");
}

#[test]
fn rule_of_a_later_hour_belongs_to_the_revision() {
    let rules = "copy: window:: W/etc/a.conf dest=W/late type=checksum";
    let client = staged(rules);
    assert_ran(&client.run(&["-K", "-Dwindow"]), 0, "");
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    assert_ran(&push_rules(&client, rules), 0, "");
    assert_ran(&client.run(&["-K", "-Dwindow"]), 0, "");
    assert_eq!(client.read("late"), "new\n");
    withdraw(&client, rules);
    assert_ran(&run(&client), 0, "");
    assert_eq!(client.read("late"), "old\n");
}

#[test]
fn service_of_the_earlier_rules_is_reloaded() {
    let client = staged(SERVICE);
    assert_ran(&run(&client), 0, "");
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    assert_ran(&push_rules(&client, ""), 0, "");
    client.file("loaded", "new\n", 0o644);
    withdraw(&client, SERVICE);
    assert_ran(&run(&client), 0, "");
    assert_eq!(client.read("loaded"), "old\n");
}

#[test]
fn class_directory_of_a_later_run_belongs_to_the_revision() {
    let client = with_files(&["etc/own"]);
    let before = files(&client);
    golden(&client, "master_files/late/own", Some("golden\n"));
    golden(&client, "master_files/late/added", Some("golden\n"));
    assert_ran(&push_rules(&client, ""), 0, "");
    assert_ran(&client.run(&["-K", "-Dlate"]), 0, "");
    assert_eq!(client.read("etc/own"), "golden\n");
    withdraw(&client, "");
    assert_ran(&run(&client), 0, "");
    assert_eq!(files(&client), before);
}

/// Tries the golden files as they are; returns why the host does not confirm them.
fn objection(client: &Client) -> String {
    let revision = push(client, Some(Duration::from_secs(600)), || drop(run(client)));
    client.run(&["--confirm", &revision]).err
}

#[test]
fn old_failure_does_not_excuse_a_new_one_of_its_rule() {
    let client = staged("");
    let template = |name: &str, text: &str| golden(&client, &format!("master_files/all/{name}.cftemplate"), Some(text));
    template("b", "{{nosuch}}");
    template("c", "{{nosuch}}");
    template("d", "good");
    assert_ran(&push_rules(&client, ""), 1, "nosuch");
    template("d", "better");
    assert_eq!(objection(&client), "");
    template("c", "good");
    template("d", "{{nosuch}}");
    assert!(objection(&client).contains("has a new error"));
}

#[test]
fn changed_method_is_tested_and_listed() {
    let client = staged("");
    let method = |command: &str| {
        let control = "control: MethodName = ( M ) MethodParameters = ( null ) actionsequence = ( shellcommands )";
        let text = format!("{control} shellcommands: \"{command}\"");
        golden(&client, "master_files/all/m/cf.m", Some(&text));
    };
    method("/bin/false");
    let rules = "control: moduledirectory = ( W/etc/m ) actionsequence = ( methods ) methods: M(null) action=cf.m";
    assert_ran(&push_rules(&client, rules), 1, "could not be kept");
    method("/bin/false again");
    assert!(objection(&client).contains("methods M fails after a change"));
    assert_ran(&run(&client), 1, "Not undone: methods M (failed, perhaps halfway)");
}

#[test]
fn changed_module_is_tested_and_listed() {
    let client = staged("");
    let module = client.root().join(TREE).join("master_files/all/module:x");
    support::write_program(&module, "#!/bin/sh\n");
    let rules = "control: moduledirectory = ( W/etc ) actionsequence = ( module:x )";
    assert_ran(&push_rules(&client, rules), 0, "");
    support::write_program(&module, "#!/bin/sh\nexit 3\n");
    assert!(objection(&client).contains("module x ends with status 3"));
    assert_ran(&run(&client), 0, "Not undone: module x");
}

#[test]
fn revision_is_withdrawn_after_a_power_cut() {
    if !power::isolate() {
        return;
    }
    let client = staged("");
    client.file("edited", "own\n", 0o644);
    run(&client);
    set_rules(&client, "editfiles: { W/edited AppendIfNoSuchLine \"pushed\" }");
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    push(&client, None, || ());
    power::cut_at_renames(client.root(), &client.command(&["-K"]), 1, |has_ended| {
        assert!(!has_ended || client.read("edited") == "own\npushed\n");
        withdraw(&client, "");
        let ran = run(&client);
        assert_eq!(
            [client.read("edited"), client.read("etc/a.conf")],
            ["own\n", "old\n"],
            "{}",
            ran.out
        );
    });
}

/// Pushes two revisions, of which the host runs only the second, and withdraws that.
fn skip_one(client: &Client, rules: [&str; 2], edit: impl FnOnce()) {
    golden(client, "master_files/all/b.conf", Some("b\n"));
    golden(client, "inputs/rules", Some(rules[0]));
    push(client, None, || ());
    edit();
    assert_ran(&push_rules(client, rules[1]), 0, "");
    calls(client);
    withdraw(client, rules[0]);
}

fn inode(client: &Client, name: &str) -> u64 {
    std::os::unix::fs::MetadataExt::ino(&client.w().join(name).metadata().unwrap())
}

#[test]
fn host_without_the_earlier_revision_changes_only_the_difference() {
    const SERVICE: &str = "services: any:: app watch=W/etc settle=0\n";
    let edit = |line: &str| format!("{SERVICE}editfiles: {{ W/edited AppendIfNoSuchLine \"{line}\" }}\n");
    for has_run in [false, true] {
        let client = staged("");
        client.file("edited", "own\n", 0o644);
        if has_run {
            assert_ran(&run(&client), 0, "");
        }
        let rules = [edit("one"), edit("two") + "links: W/link -> W/edited"];
        skip_one(&client, [&rules[0], &rules[1]], || ());
        let before = inode(&client, "etc/b.conf");
        let ran = run(&client);
        assert!(ran.status == 0 && !ran.out.contains("Not undone"), "{}", ran.out);
        assert_eq!(
            (client.read("edited"), calls(&client)),
            ("own\none\n".into(), String::new())
        );
        assert!(!client.w().join("link").is_symlink() && inode(&client, "etc/b.conf") == before);
        // The journal still leads back to the beginning.
        withdraw(&client, "");
        assert_ran(&run(&client), 0, "");
        assert!(client.read("edited") == "own\n" && !client.w().join("etc/b.conf").exists());
    }
}

#[test]
fn service_loads_a_reverted_and_a_replaced_file_together() {
    let client = staged("");
    let rules = "services: any:: app watch=W/etc settle=0";
    skip_one(&client, [rules; 2], || {
        golden(&client, "master_files/all/b.conf", Some("new\n"));
        golden(&client, "master_files/all/c.conf", Some("c\n"));
    });
    assert_ran(&run(&client), 0, "");
    assert_eq!(
        (client.read("loaded").as_str(), calls(&client).as_str()),
        ("old\nb\n", "reload")
    );
}

#[test]
fn host_that_cannot_fetch_the_earlier_revision_keeps_its_own() {
    let client = staged("");
    assert_ran(&run(&client), 0, "");
    skip_one(&client, [""; 2], || {
        golden(&client, "master_files/all/b.conf", Some("new\n"))
    });
    let target = dsau::master::staging::Targets::read(&master(&client))
        .unwrap()
        .unwrap()
        .revision_of("");
    let options = [
        format!("--withdraw={}", target.withdrawn[0]),
        format!("--withdraw-to={}", target.generation),
    ];
    let (records, aside) = (master(&client).records().join("pushes"), client.root().join("aside"));
    fs::rename(&records, &aside).unwrap();
    assert_ran(
        &client.run(&["-K", &options[0], &options[1]]),
        1,
        "so it keeps revision 3",
    );
    assert_eq!(client.read("etc/b.conf"), "new\n");
    fs::rename(&aside, &records).unwrap();
    let preview = client.run(&["-n", &options[0], &options[1]]);
    assert!(
        preview.out.contains("b.conf") && !preview.out.contains("Need to revert W/etc/b.conf"),
        "{}",
        preview.out
    );
    assert_ran(&client.run(&["-K", &options[0], &options[1]]), 0, "");
    assert_eq!(client.read("etc/b.conf"), "b\n");
}

#[test]
fn repaired_drift_is_not_brought_back() {
    let rules = "services: any:: app watch=W/etc/a.conf settle=0";
    let client = staged(rules);
    assert_ran(&run(&client), 0, "");
    client.file("etc/a.conf", "drift\n", 0o644);
    golden(&client, "master_files/all/motd", Some("x\n"));
    assert_ran(&push_rules(&client, rules), 0, "Reloaded");
    calls(&client);
    withdraw(&client, rules);
    assert_ran(&run(&client), 0, "");
    assert!(calls(&client).is_empty() && !client.w().join("etc/motd").exists());
    // Nor is it loaded on the way back from a change of that file.
    client.file("etc/a.conf", "drift\n", 0o644);
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    assert_ran(&push_rules(&client, rules), 0, "Reloaded");
    calls(&client);
    withdraw(&client, rules);
    assert_ran(&run(&client), 0, "");
    assert_eq!(
        (client.read("loaded").as_str(), calls(&client).as_str()),
        ("old\n", "reload")
    );
}

#[test]
fn host_ahead_of_a_restored_master_waits_for_a_push() {
    let client = staged("");
    let targets = master(&client).records().join("targets");
    let backup = fs::read(&targets).unwrap();
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    assert_ran(&push_rules(&client, ""), 0, "");
    fs::write(&targets, backup).unwrap();
    assert_ran(&run(&client), 0, "nothing is copied until a push");
    let pushed = |args: &[&str]| {
        client
            .command(args)
            .env(dsau::sys::process::PUSHED, "1")
            .output()
            .unwrap()
    };
    pushed(&["--keep-newer"]);
    assert!(!client.run(&["-n"]).out.contains("a.conf"));
    assert_eq!(client.read("etc/a.conf"), "new\n");
    // A push reaches it also if it is off at that time.
    golden(&client, "master_files/all/a.conf", Some("chosen\n"));
    assert_ran(&push_rules(&client, ""), 0, "");
    assert_eq!(client.read("etc/a.conf"), "chosen\n");
}

#[test]
fn old_failure_with_a_time_in_it_is_excused() {
    let rules = r#"services: any:: app settle=0 healthtimeout=0 health="W/probe""#;
    let client = staged(rules);
    support::write_program(
        client.w().join("probe"),
        "#!/bin/sh\necho \"no answer after $(date +%N) ns\"; exit 7\n",
    );
    assert_ran(&run(&client), 1, "no answer after");
    golden(&client, "master_files/all/motd", Some("x\n"));
    assert_eq!(objection(&client), "");
}
