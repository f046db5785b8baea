//! `cfshow --fleet` on a master whose only running agent is its own.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use dsau::fleet::{Archive, HostView, Overview, RunReport, openmetrics, page};
use dsau::master::Master;
use dsau::master::staging::{self, RolloutState, UnfinishedRollout};
use dsau::sys::Paths;
use support::agent::Client;
use support::server::Host;

/// A master with this policy, which its agent has, too.
fn master(policy: &str) -> Client {
    let Host { root, .. } = Host::new("127.0.0.1");
    let master = Client { top: root };
    fs::create_dir(master.w()).unwrap();
    master.policy("cfagent.conf", policy);
    let inputs = master.root().join("var/opt/dsau/cfengine_master/inputs");
    fs::create_dir_all(&inputs).unwrap();
    fs::copy(master.inputs().join("cfagent.conf"), inputs.join("cfagent.conf")).unwrap();
    master
}

/// The exit status, and both outputs.
fn fleet(master: &Client, args: &[&str]) -> (i32, String) {
    let mut command = Command::new(assert_cmd::cargo::cargo_bin!("cfshow"));
    command.arg("--fleet").args(args).env("DSAU_ROOT", master.root());
    let output = command.env_remove("CFINPUTS").output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

#[test]
fn promise_that_its_lock_skips_stays_failed() {
    let master = master("control: actionsequence = ( files ) IfElapsed = ( 60 )\nfiles: W/f mode=644 action=fixall\n");
    for _ in 0..2 {
        master.run(&["-q"]);
        let (status, text) = fleet(&master, &["--exit-status"]);
        assert!(
            status == 1 && text.contains("1 failing") && text.contains("W/f"),
            "{text}"
        );
    }
    master.file("f", "", 0o600);
    master.run(&["-q", "-K"]);
    let (status, text) = fleet(&master, &["--exit-status"]);
    assert!(
        status == 0 && text.contains("W/f: mode changed from 600 to 644"),
        "{text}"
    );
}

#[test]
fn host_is_shown_until_it_is_forgotten() {
    let master = master("");
    let (archive, now) = (Archive::below(&master.work().join("state")), jiff::Timestamp::now());
    for (name, address) in [("web.a.example", "203.0.113.71"), ("web.b.example", "203.0.113.72")] {
        let filed = archive.file(name.as_bytes(), address, name, RunReport::default(), now.as_second());
        filed.unwrap();
    }
    let (status, text) = fleet(&master, &["web"]);
    assert!(status == 2 && text.contains("ambiguous"), "{text}");
    assert!(
        fleet(&master, &["203.0.113.72"])
            .1
            .starts_with("web.b.example: in sync\n")
    );
    assert_eq!(fleet(&master, &["--forget", "web.b.example"]), (0, String::new()));
    assert!(
        fleet(&master, &["web", "--json"])
            .1
            .contains(r#""outcome":"unchanged""#)
    );
    assert!(!fleet(&master, &["--export"]).1.contains("web.b"));
    assert_eq!(fleet(&master, &["--forget", "web.b.example"]).0, 1);
}

#[test]
fn alert_is_repeated_until_its_command_succeeds() {
    let (status, text) = fleet(&master("control: IfElapsed = ( 1 )\n"), &["--alert"]);
    assert!(status == 1 && text.contains("alerts are not configured"), "{text}");
    let master = master("control: FleetAlertCommand = ( \"cat >>W/spool/alerts\" )\n");
    let (status, text) = fleet(&master, &["--alert"]);
    assert!(status == 1 && text.contains("FleetAlertCommand failed"), "{text}");
    master.file("spool/alerts", "", 0o600);
    for _ in 0..2 {
        assert_eq!(fleet(&master, &["--alert"]), (0, String::new()));
    }
    assert_eq!(master.read("spool/alerts").matches("1 host silent").count(), 1);
}

#[test]
fn heartbeat_follows_each_good_check() {
    let heartbeat = "control: FleetHeartbeatCommand = ( \"echo >>W/beats\" )\n";
    let alone = master(heartbeat);
    assert_eq!(fleet(&alone, &["--alert"]), (0, String::new()));
    assert_eq!(alone.read("beats"), "\n");

    // The alert about the silent master cannot be delivered at first.
    let master = master(&format!(
        "{heartbeat} FleetAlertCommand = ( \"cat >>W/spool/alerts\" )\n"
    ));
    master.file("beats", "", 0o600);
    assert_eq!(fleet(&master, &["--alert"]).0, 1);
    assert_eq!(master.read("beats"), "");

    master.file("spool/alerts", "", 0o600);
    for beats in ["\n", "\n\n"] {
        assert_eq!(fleet(&master, &["--alert"]), (0, String::new()));
        assert_eq!(master.read("beats"), beats);
    }

    let settings = master.root().join("etc/rc.config.d");
    fs::create_dir_all(&settings).unwrap();
    fs::write(settings.join("cfservd"), "CSYNC_CONFIGURED=1\n").unwrap();
    let (status, text) = fleet(&master, &["--alert"]);
    assert!(status == 1 && text.contains("cfservd is not running"), "{text}");
    assert_eq!(master.read("beats"), "\n\n");
}

#[test]
fn scheduled_run_that_cannot_begin_still_alerts() {
    let master = master("control: actionsequence = ( files ) FleetAlertCommand = ( \"cat >>W/alerts\" )\n");
    fs::create_dir_all(master.work().join("state/cfexecd.lock")).unwrap();

    let mut command = Command::new(assert_cmd::cargo::cargo_bin!("cfexecd"));
    command.args(["-F", "-q"]).env("DSAU_ROOT", master.root());
    assert!(!command.env_remove("CFINPUTS").output().unwrap().status.success());
    assert!(master.read("alerts").contains("silent"));
}

#[test]
fn each_failing_file_of_a_rule_is_alerted_once() {
    for rule in [
        "editfiles: { W/files\nRecurse \"inf\"\nAppendIfNoSuchLine \"x\"\n}",
        "copy: W/files dest=W/copies recurse=inf validate=\"W/check %s\"",
    ] {
        let master = master(&format!(
            "control: actionsequence = ( copy editfiles ) IfElapsed = ( 60 ) EditfileSize = ( 1 )\n\
             FleetAlertCommand = ( \"echo >>W/alerts\" )\n{rule}\n"
        ));
        master.file(
            "check",
            "#!/bin/sh\ntr -dc a-z </dev/urandom | head -c 9; exit 1\n",
            0o700,
        );
        for (known, name) in ["a", "b c", "d"].into_iter().enumerate() {
            master.file(&format!("files/{name}"), "too long\n", 0o600);
            for option in ["-qK", "-q", "-qK"] {
                master.run(&[option]);
                assert_eq!(fleet(&master, &["--alert"]), (0, String::new()));
                assert_eq!(master.read("alerts").len(), known + 1, "{rule}: {name} {option}");
            }
        }
    }
}

#[test]
fn locked_rules_with_one_name_do_not_multiply_their_failures() {
    let master = master(
        "control: actionsequence = ( copy ) IfElapsed = ( 60 )\n\
         copy: W/files dest=W/copies recurse=inf include=*.conf validate=\"/bin/false %s\"\n\
         W/files dest=W/copies recurse=inf include=*.key mode=600\n",
    );
    for name in ["a.conf", "b.conf", "c.key"] {
        master.file(&format!("files/{name}"), "", 0o600);
    }
    for _ in 0..4 {
        master.run(&["-q"]);
        let stored = fs::read_to_string(master.work().join("state/results")).unwrap();
        assert_eq!(stored.matches("copies/b.conf\",\"cause").count(), 1, "{stored}");
    }
}

#[test]
fn failure_lasts_as_long_as_its_lock() {
    let is_failing = |master: &Client| {
        master.run(&["-q"]);
        fleet(master, &["--exit-status"]).0 == 1
    };
    for runs in [
        &[&["-q", "--just", "shellcommands"][..]][..],
        &[&["-q"], &["-q", "-Dmaintenance"]],
        &[&["-q", "-Dkilled"]],
        &[&["-q"], &["-q", "-Dfrozen"]],
    ] {
        let master = master(
            "control: actionsequence = ( shellcommands shellcommands.late ) IfElapsed = ( 60 )\n\
             frozen:: DryRun = ( on )\n\
             shellcommands: !maintenance:: \"/bin/cat repaired\" chdir=W/.\n\
             maintenance:: \"/bin/cat repaired\" chdir=W/other\n\
             killed.late:: \"W/kill\" useshell=false\n",
        );
        master.file("kill", "#!/bin/sh\nkill $PPID\nsleep 1\n", 0o700);
        master.file("other/repaired", "", 0o600);
        for args in runs {
            master.run(args);
        }
        assert!(is_failing(&master) && is_failing(&master), "{runs:?}");
        master.run(&["-q", "--no-commands"]);
        assert_eq!(fleet(&master, &["--exit-status"]).0, 1);
        master.file("repaired", "", 0o600);
        master.run(&["-qK", "--just", "shellcommands"]);
        assert!(!is_failing(&master), "{runs:?}");
    }
}

fn is_failing_after(master: &Client, args: &[&str]) -> bool {
    master.run(args);
    fleet(master, &["--exit-status"]).0 == 1
}

#[test]
fn failure_lasts_while_its_rule_waits_for_a_locked_one() {
    let start = "control: actionsequence = ( shellcommands ) AddInstallable = ( dumped packed )\n\
                 AbortClasses = ( stop ) now = ( ExecResult(/bin/date +%N) )\n\
                 shellcommands: \"/bin/echo dump\" ifelapsed=1440 define=dumped\n\
                 dumped:: \"/bin/echo pack\" define=packed\n";
    let policy = format!("{start}packed:: \"/bin/grep -v $(now) uploaded\" chdir=W/.\n");
    let master = master(&policy);
    for args in [&["-q"][..], &["-q"], &["-q", "--no-commands"], &["-q"]] {
        assert!(is_failing_after(&master, args), "{args:?}");
    }
    master.policy("cfagent.conf", &format!("# moved\n{policy}"));
    master.run(&["-q"]);
    assert!(fleet(&master, &[]).1.contains("1 failing"));
    master.policy("cfagent.conf", &policy);
    master.run(&["-q", "-Dstop"]);
    assert!(is_failing_after(&master, &["-q", "--no-commands"]) && is_failing_after(&master, &["-q"]));
    master.file("uploaded", "x\n", 0o600);
    assert!(!is_failing_after(&master, &["-qK"]) && !is_failing_after(&master, &["-q"]));

    fs::remove_file(master.w().join("uploaded")).unwrap();
    assert!(is_failing_after(&master, &["-qK"]));
    master.policy("cfagent.conf", &format!("{start}packed:: \"/bin/true\"\n"));
    master.run(&["-q"]);
    let (_, text) = fleet(&master, &[]);
    assert!(!text.contains("failing"), "the rule was replaced: {text}");
}

#[test]
fn every_kind_of_class_passes_a_lock_on_to_its_rules() {
    testkit::needs!("ps");
    for head in [
        "shellcommands: !idle:: \"/bin/true\" define=a",
        "editfiles: !idle:: { W/f AppendIfNoSuchLine \"x\" ElseDefineClasses \"a\" }",
        "processes: !idle:: \"no-such-[p]rocess\" elsedefine=a",
        "disks: !idle:: / freespace=99999999mb define=a",
    ] {
        let policy = |class: &str| {
            format!(
                "control: actionsequence = ( shellcommands editfiles processes disks files.late )\n\
                 AddInstallable = ( a ) IfElapsed = ( 60 )\n{head}\n\
                 files: {class}:: W/missing mode=644 action=fixall\n"
            )
        };
        let master = master(&policy("a.late"));
        master.file("f", "x\n", 0o600);
        let names_it = || {
            master.run(&["-q"]);
            fleet(&master, &[]).1.contains("missing")
        };
        assert!(names_it() && names_it(), "{head}");
        master.run(&["-q", "--no-commands", "--no-edits"]);
        assert!(fleet(&master, &[]).1.contains("missing"), "{head}");
        master.run(&["-q", "-Didle"]);
        assert!(names_it(), "{head}");
        master.policy("cfagent.conf", &policy("a.late.!any"));
        assert!(!names_it(), "{head}");
    }
}

#[test]
fn failure_of_a_rule_that_is_no_longer_needed_does_not_return() {
    for check in [&["-qK"][..], &["-qK", "--just", "editfiles"]] {
        let master = master(
            "control: actionsequence = ( editfiles shellcommands ) AddInstallable = ( a ) IfElapsed = ( 60 )\n\
             editfiles: { W/f AppendIfNoSuchLine \"x\" ElseDefineClasses \"a\" }\n\
             shellcommands: a:: \"/bin/false\"\n",
        );
        master.file("f", "x\n", 0o600);
        assert!(is_failing_after(&master, &["-q"]) && is_failing_after(&master, &["-q"]));
        master.file("f", "y\n", 0o600);
        master.run(check);
        assert!(!is_failing_after(&master, &["-q"]) && !is_failing_after(&master, &["-q"]));
        assert!(is_failing_after(&master, &["-qK"]) && is_failing_after(&master, &["-q"]));
    }
}

#[test]
fn no_lock_stays_without_the_result() {
    for (was_locked, class) in [(false, "any"), (true, "any"), (false, "a"), (true, "a")] {
        let master = master(&format!(
            "control: actionsequence = ( shellcommands files ) AddInstallable = ( a ) IfElapsed = ( 60 )\n\
             shellcommands: \"/bin/true\" define=a\n\
             files: {class}:: W/f mode=644 action=fixall\n"
        ));
        let results = Paths::under(master.root()).state().join("results");
        if was_locked {
            master.file("f", "", 0o644);
            master.run(&["-q"]);
            fs::remove_file(master.w().join("f")).unwrap();
            let _ = fs::remove_file(&results);
        }
        fs::create_dir_all(results.join("in the way")).unwrap();
        let ran = master.run(&[if was_locked { "-qK" } else { "-q" }]);
        assert!(ran.out.contains("Cannot write the results"), "{}", ran.out);
        fs::remove_dir_all(results).unwrap();
        assert!(is_failing_after(&master, &["-q"]));
    }
}

#[test]
fn damaged_results_release_all_locks() {
    for first in [&["-q"][..], &["-qK", "--just", "files"], &["-q", "-Didle"], &["-qn"]] {
        let master = master(
            "control: actionsequence = ( shellcommands files )\n\
             shellcommands: !idle:: \"/bin/sh -c 'echo >>W/runs; exit 1'\" ifelapsed=1440\n\
             files: W/. mode=700 action=fixdirs\n",
        );
        assert!(is_failing_after(&master, &["-q"]));
        fs::write(master.work().join("state/results"), "").unwrap();
        assert!(master.run(first).out.contains("results is damaged"), "{first:?}");
        assert!(is_failing_after(&master, &["-q"]) && is_failing_after(&master, &["-q"]));
        assert_eq!(
            fs::read_to_string(master.w().join("runs")).unwrap(),
            "\n\n",
            "{first:?}"
        );
    }
}

#[test]
fn failure_lasts_while_its_action_waits_for_a_locked_rule() {
    let master = master(
        "control: AddInstallable = ( a ) IfElapsed = ( 60 ) actionsequence = ( shellcommands )\n\
         a:: actionsequence = ( files )\n\
         shellcommands: !idle:: \"/bin/true\" define=a\nfiles: W/f mode=644 action=fixall\n",
    );
    assert!(is_failing_after(&master, &["-q"]) && is_failing_after(&master, &["-q"]));
    assert!(!is_failing_after(&master, &["-q", "-Didle"]));
    master.file("f", "", 0o644);
    assert!(!is_failing_after(&master, &["-qK"]) && !is_failing_after(&master, &["-q"]));
}

#[test]
fn push_that_waits_takes_over_locks_and_results() {
    let master = master("control: actionsequence = ( shellcommands )\nshellcommands: \"W/daily\" ifelapsed=1440\n");
    let script = "#!/bin/sh\ncd ${0%/*}; echo >>runs; until [ -e go ]; do sleep 0.1; done; exit 1\n";
    master.file("daily", script, 0o700);
    let mut first = master.command(&["-q"]).spawn().unwrap();
    support::wait_for("the first agent", || master.w().join("runs").exists());
    let log = fs::File::create(master.w().join("log")).unwrap();
    let mut push = master
        .command(&["-q"])
        .env("DSAU_PUSHED", "1")
        .stdout(log)
        .spawn()
        .unwrap();
    support::wait_for("the push", || {
        master.read("log").contains("Waiting for another cfagent")
    });
    master.file("go", "", 0o644);
    first.wait().and(push.wait()).unwrap();
    assert_eq!(
        (master.read("runs").len(), fleet(&master, &["--exit-status"]).0),
        (1, 1)
    );
}

#[test]
fn runs_at_the_same_time_keep_the_failures_of_each_other() {
    let master = master(
        "control: actionsequence = ( shellcommands ) IfElapsed = ( 60 )\n\
         shellcommands: slow:: \"/bin/true\"\n \"W/slow\"\n !slow:: \"/bin/false\"\n",
    );
    let script = "#!/bin/sh\ncd ${0%/*}; echo >begun; until [ -e go ]; do sleep 0.1; done; exit 1\n";
    master.file("slow", script, 0o700);
    let mut slow = master
        .command(&["-qK", "-Dslow", "--just", "shellcommands"])
        .spawn()
        .unwrap();
    support::wait_for("the first agent", || master.w().join("begun").exists());
    master.run(&["-q"]);
    master.file("go", "", 0o644);
    slow.wait().unwrap();
    master.run(&["-q"]);
    assert_eq!(fleet(&master, &["--exit-status"]).0, 1);
}

#[test]
fn repaired_failure_does_not_return_with_a_lock() {
    let rule = "W/f mode=644 action=warnall";
    for rules in [rule.to_string(), format!("{rule}\n linux:: {rule}")] {
        let master = master(&format!(
            "control: actionsequence = ( files ) IfElapsed = ( 60 )\nfiles: {rules}\n"
        ));
        master.run(&["-q"]);
        assert_eq!(fleet(&master, &["--exit-status"]).0, 1);
        master.file("f", "", 0o600);
        fs::remove_file(master.work().join("state").join(dsau::state::Promises::FILE)).unwrap();
        for _ in 0..2 {
            master.run(&["-q"]);
            assert_eq!(fleet(&master, &["--exit-status"]).0, 0, "{rules}");
        }
    }
}

/// A master whose agent copies its policy, except for the files that `exclude` matches.
fn updating_master(policy: &str, exclude: &str) -> (Client, PathBuf) {
    let master = master(policy);
    let inputs = master.root().join("var/opt/dsau/cfengine_master/inputs");
    let (from, to) = (inputs.display(), master.inputs());
    let update = format!(
        "control: actionsequence = ( copy ) IfElapsed = ( 0 )\n\
         copy: {from} dest={} recurse=inf type=checksum mode=600 exclude={exclude}\n",
        to.display()
    );
    master.policy("update.conf", &update);
    fs::copy(to.join("update.conf"), inputs.join("update.conf")).unwrap();
    (master, inputs)
}

#[test]
fn host_with_an_old_input_file_is_behind() {
    for (stale, is_staged) in [("cf.main", true), ("data", true), ("data", false)] {
        let (master, inputs) = updating_master("import: any:: cf.main\n", stale);
        let policy = format!(
            "control: actionsequence = ( copy ) v = ( ReadFile({}/data,1) )\n\
             copy: {} dest={}/copy server=127.0.0.9 type=checksum\n",
            master.inputs().display(),
            inputs.join("update.conf").display(),
            master.w().display(),
        );
        for (name, text) in [("cf.main", policy.as_str()), ("data", "1")] {
            master.policy(name, text);
            fs::copy(master.inputs().join(name), inputs.join(name)).unwrap();
        }
        let site = Master::single(&Paths::under(master.root()));
        fs::create_dir_all(site.tree().join("master_files")).unwrap();
        let state_after_push = || {
            if is_staged {
                staging::disable(&site).unwrap();
                staging::enable(&site).unwrap();
            }
            master.run(&["-q", "-K"]);
            fleet(&master, &[]).1
        };
        let text = state_after_push();
        assert!(text.contains("1 in sync"), "{text}");
        let old = fs::read_to_string(inputs.join(stale)).unwrap();
        fs::write(inputs.join(stale), old + "# edited\n").unwrap();
        let text = state_after_push();
        assert!(text.contains("1 behind") && text.contains(stale), "{text}");
    }
}

#[test]
fn host_whose_policy_is_a_dry_run_is_behind() {
    let master = master("control: actionsequence = ( directories ) DryRun = ( on )\ndirectories: W/new\n");
    master.run(&["-q"]);
    let (status, text) = fleet(&master, &["--exit-status"]);
    assert!(status == 1 && text.contains("DryRun"), "{text}");
}

#[test]
fn overview_names_revisions_and_rollout() {
    let host = |name: &str, revision| HostView {
        name: name.into(),
        revision: Some(revision),
        target: Some(revision),
        ..HostView::default()
    };
    let overview = Overview {
        hosts: vec![host("a", 8), host("b", 7)],
        rollout: Some(UnfinishedRollout {
            is_untouched: false,
            revision: 8,
            state: RolloutState::Interrupted,
        }),
        ..Overview::default()
    };
    let page = page(&overview, |names| names.join(",")).unwrap();
    for text in [
        "revision 8: a",
        "revision 7: b",
        "rollout of revision 8 was interrupted",
    ] {
        assert!(page.contains(text), "{text}");
    }
    assert!(openmetrics(&overview).contains("dsau_unfinished_rollout_revision{state=\"interrupted\"} 8\n"));
}

#[test]
fn master_without_its_server_is_failing() {
    let master = master("control: actionsequence = ( files )\n");
    master.run(&["-q"]);
    assert_eq!(fleet(&master, &["--exit-status"]).0, 0);
    fs::create_dir_all(master.root().join("etc/rc.config.d")).unwrap();
    fs::write(master.root().join("etc/rc.config.d/cfservd"), "CSYNC_CONFIGURED=1\n").unwrap();
    let (status, text) = fleet(&master, &["--exit-status"]);
    assert!(status == 1 && text.contains("its cfservd is not running"), "{text}");
}
