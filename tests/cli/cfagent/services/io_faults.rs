//! A change that cannot be recorded is never silent. Each system call of a run fails in turn, and afterwards:
//!
//! 1. every object is as before, or as the revision wants it;
//! 2. status 0 means that the change is complete and can be reverted;
//! 3. the next run completes the change, and the service has loaded it;
//! 4. a rollback restores the files and the service, or lists what stays.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use support::io_faults::{Fault, Lasting, sweep};
use support::policy::PolicyFixture;

use super::revisions::{golden, push, staged};
use super::withdrawal::{set_rules, withdraw};
use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Setting {
    Plain,
    Trial,
    Watched,
}

const RULES: &str = "directories: W/own/new/deep
    editfiles: { W/own/edited AppendIfNoSuchLine \"new\" }
    files: W/own/private mode=600 action=fixall
    links: W/own/link -> W/running
    tidy: W/own pattern=junk age=0";
const WATCHER: &str = "services: any:: app watch=W/etc watch=W/own settle=0";
const UNRECORDED: &str = "was not recorded";

/// Each object, with its old and its new state.
const OBJECTS: [[&str; 3]; 9] = [
    ["etc/a.conf", "old", "new"],
    ["etc/added", "missing", "new"],
    ["etc/dropped", "old", "missing"],
    ["own/new", "missing", "directory"],
    ["own/new/deep", "missing", "directory"],
    ["own/edited", "old", "old\nnew"],
    ["own/private", "old", "private"],
    ["own/link", "missing", "link"],
    ["own/junk", "old", "missing"],
];

/// The objects that have their new state. All others must have their old one.
fn changed(client: &Client, context: &str) -> Vec<&'static str> {
    let mut names = Vec::new();
    for [name, old, new] in OBJECTS {
        let state = match client.w().join(name).symlink_metadata() {
            Err(_) => "missing".to_string(),
            Ok(meta) if meta.is_dir() => "directory".into(),
            Ok(meta) if meta.is_symlink() => "link".into(),
            Ok(meta) if meta.mode() & 0o777 == 0o600 => "private".into(),
            Ok(_) => client.read(name).trim().into(),
        };
        if state != old {
            assert_eq!(state, new, "{name} is damaged: {context}");
            names.push(name);
        }
    }
    names
}

fn base_rules(setting: Setting) -> &'static str {
    if setting == Setting::Watched { WATCHER } else { "" }
}

/// A host with the old objects, and the new ones in the tree of its master.
fn host(setting: Setting) -> Client {
    let client = staged(base_rules(setting));
    for name in ["own/edited", "own/private", "own/junk"] {
        client.file(name, "old\n", 0o644);
    }
    golden(&client, "master_files/all/dropped", Some("old\n"));
    push(&client, None, || assert_ran(&run(&client), 0, ""));
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    golden(&client, "master_files/all/added", Some("new\n"));
    golden(&client, "master_files/all/dropped", None);
    // The rules come with the revision, as they would through the update phase.
    let rules = RULES.replace(": ", ": arrived:: ");
    let source = client.root().join(super::revisions::TREE).join("inputs/arrived");
    golden(&client, "inputs/arrived", Some(""));
    client.policy(
        "update.conf",
        &format!(
            "control: actionsequence = ( copy )\ncopy: {} dest=W/arrived server=127.0.0.2\n",
            source.display()
        ),
    );
    set_rules(
        &client,
        &format!(
            "classes: arrived = ( FileExists(W/arrived) )\n{rules}\n{}",
            base_rules(setting)
        ),
    );
    client
}

/// A trial is served only as long as its push lasts.
fn during_push(client: &Client, setting: Setting, runs: impl FnOnce()) {
    push(
        client,
        (setting == Setting::Trial).then_some(Duration::from_secs(600)),
        runs,
    );
}

/// The run with the fault, and the next one. Returns whether the first has succeeded, and what both have printed.
fn apply(client: &Client, setting: Setting, fault: &Fault<'_>) -> (bool, String) {
    let mut command = fault.command(assert_cmd::cargo::cargo_bin!("cfagent"));
    command.args(["-K", "--exit-status"]).env("DSAU_ROOT", client.root());
    let output = command.env_remove("CFINPUTS").output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let (is_success, mut context) = (output.status.success(), format!("{setting:?}, {fault}:\n{said}"));
    assert!(
        matches!(output.status.code(), Some(0 | 1)),
        "{}: {context}",
        output.status
    );
    let is_complete = changed(client, &context).len() == OBJECTS.len();
    assert!(
        !is_success || is_complete && !said.contains(UNRECORDED),
        "status 0: {context}"
    );

    context += &format!("\nnext run:\n{}", run(client).out);
    assert_eq!(changed(client, &context).len(), OBJECTS.len(), "{context}");
    if setting == Setting::Watched {
        assert_eq!(client.read("loaded"), "new\nnew\n", "{context}");
    }
    (is_success, context)
}

fn attempt(setting: Setting, fault: &Fault<'_>) {
    let client = host(setting);
    let (mut is_success, mut context) = (false, String::new());
    during_push(&client, setting, || {
        (is_success, context) = apply(&client, setting, fault)
    });
    fs::remove_file(client.inputs().join("update.conf")).unwrap();
    if setting == Setting::Trial {
        // The master serves the old revision again.
        set_rules(&client, "");
    } else {
        withdraw(&client, base_rules(setting));
    }
    context += &format!("\nrollback:\n{}", run(&client).out);
    let staying = changed(&client, &context);
    if !staying.is_empty() {
        assert!(!is_success && setting != Setting::Trial, "{staying:?} stay: {context}");
        let leftovers = client.run(&["--leftovers"]).out;
        assert!(leftovers.contains("not undone"), "{staying:?} stay silently: {context}");
    } else if setting == Setting::Watched {
        assert_eq!(client.read("loaded"), "old\nold\n", "{context}");
    }
}

fn fail_calls(setting: Setting) {
    if testkit::has(&["strace"]) {
        let mut broken = 0;
        for lasting in [Lasting::Once, Lasting::Onwards] {
            sweep(lasting, 1, |fault| {
                // One pass shows all broken rules.
                broken += usize::from(std::panic::catch_unwind(|| attempt(setting, fault)).is_err());
            });
        }
        assert_eq!(broken, 0);
    }
}

#[test]
fn some_calls_fail() {
    if testkit::has(&["strace"]) {
        let mut settings = [Setting::Plain, Setting::Trial, Setting::Watched].into_iter().cycle();
        sweep(Lasting::Once, 7, |fault| attempt(settings.next().unwrap(), fault));
    }
}

#[test]
#[ignore = "takes minutes"]
fn each_call_fails_in_a_plain_run() {
    fail_calls(Setting::Plain);
}

#[test]
#[ignore = "takes minutes"]
fn each_call_fails_under_a_trial() {
    fail_calls(Setting::Trial);
}

#[test]
#[ignore = "takes minutes"]
fn each_call_fails_on_watched_paths() {
    fail_calls(Setting::Watched);
}

/// Puts a file where a log needs its directory.
fn obstruct(client: &Client, name: &str) {
    let path = client.work().join("state").join(name);
    let _ = fs::remove_dir_all(&path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, "").unwrap();
}

#[test]
fn changes_without_a_journal_are_listed() {
    let client = host(Setting::Plain);
    obstruct(&client, "revisions");
    push(&client, None, || ());
    let ran = run(&client);
    assert_eq!(changed(&client, &ran.out).len(), OBJECTS.len(), "{}", ran.out);
    for [name, ..] in OBJECTS {
        assert_ran(&ran, 1, &format!("The change of W/{name} {UNRECORDED}"));
    }
}

#[test]
fn needed_journal_refuses_every_change() {
    for (setting, journal) in [(Setting::Trial, "revisions"), (Setting::Watched, "services/app/undo")] {
        let client = host(setting);
        obstruct(&client, journal);
        during_push(&client, setting, || assert_ran(&run(&client), 1, "Cannot"));
        assert_eq!(changed(&client, journal), [""; 0]);
    }
}

#[test]
fn tidy_frees_a_full_disk() {
    let fixture = PolicyFixture::new();
    let script = "state=../var/opt/dsau/cfengine/state; mkdir -p $state spool; mount -t tmpfs -o size=256k none $state
        mkdir $state/spool; mount --bind $state/spool spool
        dd if=/dev/zero of=spool/junk bs=1k 2>/dev/null || true
        \"$@\" || echo status $?; test ! -e spool/junk; echo room >spool/new";
    let policy = "control: actionsequence = ( tidy )\ntidy: @T@/spool pattern=junk age=0\n";
    let Some(said) = fixture.apart("-m", script, &["--exit-status"], policy) else {
        return;
    };
    let out = said.out.join("\n");
    assert_eq!(said.status, 0, "{out}{}", said.err);
    assert!(
        out.contains("junk was not recorded") && out.contains("status 1"),
        "{out}"
    );
}

const STATE: &str = "/var/opt/dsau/cfengine/state";

#[test]
fn disabled_undo_log_needs_no_state() {
    for (days, status) in [(0, 0), (1, 1)] {
        let fixture = PolicyFixture::new();
        fixture.put_system(STATE, "");
        let policy = format!("control: actionsequence = ( directories ) UndoDays = ( {days} )\ndirectories: @T@/new\n");
        let said = fixture.run(&["--exit-status"], &policy);
        assert_eq!(said.status, status, "{:?}", said.out);
        assert!(fixture.path("new").is_dir());
    }
}

#[test]
fn unrecorded_change_of_a_script_is_listed() {
    let fixture = PolicyFixture::new();
    fixture.put("f", "old\n", 0o644);
    // The script takes the name under which the second change of the run saves its content.
    let script = format!(
        "#!/bin/sh\necho new >$1\nfor run in {}/undo/*/; do mkdir $run/2; done\n",
        fixture.system(STATE).display()
    );
    fixture.put("script", &script, 0o755);
    let policy = "control: actionsequence = ( directories editfiles links )
        directories: @T@/first
        editfiles: { @T@/f RunScript \"@T@/script\" }
        links: @T@/last -> @T@/f\n";
    let said = fixture.run(&["--exit-status"], policy);
    let out = said.out.join("\n");
    assert!(out.contains("T/f was not recorded: File exists"), "{out}");
    assert_eq!((said.status, out.matches(UNRECORDED).count()), (1, 1), "{out}");
}

#[test]
fn unrecorded_change_of_a_method_fails_only_the_run() {
    let fixture = PolicyFixture::new();
    fixture.put_system(&format!("{STATE}/undo"), "");
    let method = "control: MethodName = ( Make ) MethodParameters = ( path ) actionsequence = ( directories )
        directories: $(path)\n";
    fixture.put("modules/make", method, 0o600);
    let policy = "control: moduledirectory = ( @T@/modules ) actionsequence = ( methods shellcommands )
        methods: Make(\"@T@/new\") action=make server=localhost define=made
        shellcommands: made:: \"/bin/touch @T@/followed\"\n";
    let said = fixture.run(&["--exit-status"], policy);
    let out = said.out.join("\n");
    assert!(out.contains("T/new was not recorded"), "{out}");
    assert_eq!((said.status, fixture.path("followed").exists()), (1, true), "{out}");
}
