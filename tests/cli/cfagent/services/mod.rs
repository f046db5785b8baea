//! `services:` with a start script, `validate=` on copy, and triggered commands. systemd is in tests/lab/services.rs.

mod builds;
mod checks;
mod commands;
mod draining;
mod full_disk;
mod held;
mod io_faults;
mod kills;
mod methods;
mod removal;
mod revisions;
mod shared;
mod spared;
mod unsynced;
mod validate;
mod withdrawal;

use std::fs;

use support::agent::{Client, Ran};
use support::power;

/// A service whose state is files in W: `running`, and `loaded`, a copy of its configuration. It cannot load a line `fatal`.
/// While W/kill exists, a reload kills the agent.
const SCRIPT: &str = r#"#!/bin/sh
cd "$DSAU_ROOT/W"
[ "$1" = status ] && { [ -e running ] && exit 0; exit 3; }
echo "$1" >>calls
[ -e kill ] && { rm kill; kill -9 "$PPID"; exit 1; }
[ "$1" = stop ] && exec rm running
grep -r fatal etc && exit 1
cat etc/* >loaded && touch running
"#;

const COPY: &str = "copy: any:: W/golden dest=W/etc recurse=inf type=checksum";
const SERVICE: &str = r#"services: any:: app watch=W/etc settle=0 healthtimeout=0
    validate="/bin/sh -c '! grep -r typo W/etc'" health="/bin/sh -c '! grep sick W/loaded'""#;

/// A client whose service runs with `old` in a.conf.
fn client(rules: &str) -> Client {
    let client = Client::new();
    fs::create_dir_all(client.root().join("etc/init.d")).unwrap();
    support::write_program(client.root().join("etc/init.d/app"), SCRIPT);
    for name in ["golden/a.conf", "etc/a.conf", "loaded"] {
        client.file(name, "old\n", 0o644);
    }
    client.file("running", "", 0o644);
    policy(&client, rules);
    client
}

fn policy(client: &Client, rules: &str) {
    let sequence = "control: actionsequence = ( directories copy editfiles files links disable tidy shellcommands )";
    client.policy("cfagent.conf", &format!("{sequence}\n{rules}\n"));
}

fn usual() -> Client {
    client(&format!("{COPY}\n{SERVICE}"))
}

fn run(client: &Client) -> Ran {
    client.run(&["-K", "-I", "--exit-status"])
}

/// The calls of the start script since the last look.
fn calls(client: &Client) -> String {
    let path = client.w().join("calls");
    let calls = fs::read_to_string(&path).unwrap_or_default();
    let _ = fs::remove_file(path);
    calls.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn assert_ran(ran: &Ran, status: i32, text: &str) {
    assert!(
        ran.status == status && ran.out.contains(text),
        "{}: {}\n{}",
        ran.status,
        ran.out,
        ran.err
    );
}

#[test]
fn change_reloads_once() {
    let client = usual();
    assert_eq!((run(&client).out.as_str(), calls(&client).as_str()), ("", ""));
    client.file("golden/a.conf", "new\n", 0o644);
    client.file("golden/b.conf", "more\n", 0o644);
    let before = client.snapshot();
    assert_ran(&client.run(&["-n"]), 0, "Need to reload service app");
    assert_eq!(client.snapshot(), before);
    assert_ran(&run(&client), 0, "Reloaded service app");
    // No backup lies beside the files, where the service would read it.
    assert_eq!(client.read("loaded"), "new\nmore\n");
    assert_ran(&run(&client), 0, "");
    assert_eq!(calls(&client), "reload");
}

#[test]
fn state_is_kept_without_an_action_sequence() {
    let client = usual();
    client.policy("cfagent.conf", "services: any:: app state=stopped\n");
    assert_ran(&run(&client), 0, "Stopped service app");
    client.policy("cfagent.conf", "services: any:: app action=warn\n");
    assert_ran(&run(&client), 0, "Need to start service app");
    policy(
        &client,
        "services: any:: app define=up\nshellcommands: up:: \"/bin/echo followed\"",
    );
    assert_ran(&run(&client), 0, "followed");
    assert_eq!(calls(&client), "stop start");
    policy(&client, "services: any:: other optional=true");
    assert_ran(&run(&client), 0, "");
    policy(&client, "services: any:: other");
    assert_ran(&run(&client), 1, "Service other: no such service is installed");
}

#[test]
fn bad_change_is_reverted_and_remembered() {
    for (word, cause, steps) in [
        ("typo", "validation failed (exit status 1): W/etc/a.conf:typo", ""),
        (
            "fatal",
            "reload failed (exit status 1): etc/a.conf:fatal",
            "reload reload",
        ),
        ("sick", "health check failed (exit status 1): sick", "reload reload"),
    ] {
        let client = usual();
        client.file("golden/a.conf", &format!("{word}\n"), 0o644);
        client.file("golden/b.conf", "good\n", 0o644);
        assert_ran(&run(&client), 1, cause);
        assert_eq!(calls(&client), steps);
        assert_eq!([client.read("etc/a.conf"), client.read("loaded")], ["old\n"; 2]);
        assert!(!client.w().join("etc/b.conf").exists());

        let before = client.snapshot();
        assert_ran(&run(&client), 1, cause);
        assert_eq!(client.snapshot(), before);

        // The good file of the rejected change comes with the corrected one.
        client.file("golden/a.conf", "new\n", 0o644);
        assert_ran(&run(&client), 0, "Reloaded service app");
        assert_eq!(
            (calls(&client).as_str(), client.read("loaded").as_str()),
            ("reload", "new\ngood\n")
        );
    }
}

#[test]
fn rejection_ends_with_its_reason() {
    let client = usual();
    client.file("golden/a.conf", "sick\n", 0o644);
    let is_tried = |ran: Ran| {
        assert_ran(&ran, 1, "health check failed");
        !calls(&client).is_empty()
    };
    assert!(is_tried(client.run(&["--exit-status"])));
    // Within IfElapsed the copy is skipped, which says nothing about its source.
    assert!(!is_tried(client.run(&["--exit-status"])));
    assert!(!is_tried(run(&client)));
    client.command(&["-K"]).env("DSAU_PUSHED", "1").output().unwrap();
    assert_eq!(calls(&client), "reload reload");
    assert_ran(&client.run(&["--dismiss"]), 0, "service app");
    assert!(is_tried(run(&client)));
    client.file("etc/local.conf", "by hand\n", 0o644);
    assert!(is_tried(run(&client)));
    policy(&client, &format!("{COPY}\n{SERVICE} timeout=99"));
    assert!(is_tried(run(&client)));
    assert!(!is_tried(run(&client)));
    client.file("golden/a.conf", "old\n", 0o644);
    assert_eq!((run(&client).status, calls(&client).as_str()), (0, ""));
}

#[test]
fn reverted_file_is_not_taken_for_current_by_its_time() {
    let client = client(&format!("copy: any:: W/golden/a.conf dest=W/etc/a.conf\n{SERVICE}"));
    let golden = fs::File::open(client.file("golden/a.conf", "typo\n", 0o644)).unwrap();
    // A later ctime, on any file system.
    std::thread::sleep(std::time::Duration::from_millis(20));
    golden.set_modified(std::time::UNIX_EPOCH).unwrap();
    for _ in 0..3 {
        assert_ran(&run(&client), 1, "validation failed");
    }
}

#[test]
fn changes_of_every_action_are_reverted() {
    let client = client(&format!(
        "editfiles: any:: {{ W/etc/a.conf AppendIfNoSuchLine \"typo\" }}
         files: any:: W/etc/b.conf mode=600 action=fixall
         links: any:: W/etc/c.conf -> W/golden/a.conf
         copy: any:: W/golden dest=W/etc/sub recurse=inf purge=true\n{SERVICE}"
    ));
    client.file("etc/b.conf", "b\n", 0o644);
    client.file("etc/sub/deep/purged", "p\n", 0o640);
    let files = || {
        let tree = support::agent::tree(&client.w().join("etc")).into_iter();
        tree.filter(|line| !line.contains("\" 40")).collect::<Vec<_>>()
    };
    let before = files();
    assert_ran(
        &run(&client),
        1,
        "Service app: reverted W/etc/a.conf, W/etc/b.conf, W/etc/c.conf and 3 more",
    );
    assert_eq!(files(), before);
    assert_ran(&run(&client), 1, "reverted by an earlier run");
    assert_eq!((files(), calls(&client).as_str()), (before, ""));
}

#[test]
fn owed_reload_survives_a_kill() {
    for (content, status, loaded) in [("new\n", 0, "new\n"), ("sick\n", 1, "old\n")] {
        let client = usual();
        client.file("golden/a.conf", content, 0o644);
        client.file("kill", "", 0o644);
        assert_eq!(client.command(&["-K"]).output().unwrap().status.code(), None);
        assert_eq!(client.read("etc/a.conf"), content);
        assert_ran(&run(&client), status, "service app");
        assert_eq!([client.read("etc/a.conf"), client.read("loaded")], [loaded; 2]);
    }
}

#[test]
fn owed_reload_survives_a_failure() {
    let client = usual();
    client.file("etc/z.conf", "fatal\n", 0o644);
    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&run(&client), 1, "also fails with its previous files");
    assert_ran(&run(&client), 1, "reload failed");
    fs::remove_file(client.w().join("etc/z.conf")).unwrap();
    assert_ran(&run(&client), 0, "Reloaded service app");
    assert_eq!(client.read("loaded"), "new\n");
}

#[test]
fn failing_check_does_not_reload_in_every_run() {
    let client = client(&format!(
        "{COPY}\nservices: any:: app watch=W/etc settle=0 healthtimeout=0 health=\"/bin/test -e W/backend\""
    ));
    let backend = client.file("backend", "", 0o644);
    assert_ran(&run(&client), 0, "");
    fs::remove_file(backend).unwrap();
    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&run(&client), 1, "also fails with its previous files");
    calls(&client);
    assert_eq!((run(&client).status, calls(&client).as_str()), (1, ""));
    client.file("backend", "", 0o644);
    run(&client);
    assert_eq!((run(&client).status, client.read("loaded").as_str()), (0, "new\n"));
}

#[test]
fn change_for_two_services_is_judged_after_both_have_it() {
    let client = client(&format!(
        "{COPY}\nservices: any::
         app watch=W/etc settle=0 healthtimeout=0 health=\"/bin/cmp W/loaded W/backend\" define=done
         backend watch=W/etc settle=0
         shellcommands: done:: \"/bin/echo followed\""
    ));
    let script = "#!/bin/sh\ncd $DSAU_ROOT/W\n[ $1 = status ] || grep -v only etc/a.conf >backend\n";
    support::write_program(client.root().join("etc/init.d/backend"), script);
    client.file("backend", "old\n", 0o644);
    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&run(&client), 0, "followed");
    assert_eq!([calls(&client), client.read("loaded")], ["reload reload", "new\n"]);
    client.file("golden/a.conf", "new\nonly app\n", 0o644);
    assert_ran(&run(&client), 1, "Service app: reverted");
    assert_eq!([client.read("loaded"), client.read("backend")], ["new\n"; 2]);

    // The second service reverts the file while the first one waits with it.
    let checks = r#"backend watch=W/etc settle=0 validate="/bin/sh -c '! grep sick W/etc/a.conf'""#;
    policy(&client, &format!("{COPY}\n{SERVICE}\n{checks}"));
    client.file("golden/a.conf", "sick\n", 0o644);
    assert_ran(&run(&client), 1, "Service backend: reverted");
    assert_eq!(client.read("loaded"), "new\n");
}

#[test]
fn files_of_a_stopped_service_may_be_removed() {
    let client = client(
        "disable: any:: W/etc/a.conf
         services: any:: app state=stopped watch=W/etc/a.conf validate=\"/bin/test -e W/etc/a.conf\"",
    );
    assert_ran(&run(&client), 0, "Stopped service app");
    assert!(!client.w().join("etc/a.conf").exists());
}

#[test]
fn watched_file_stays_if_it_cannot_be_saved() {
    let client = client(&format!(
        "control: UndoDays = ( 0 )\n{COPY}\neditfiles: any:: {{ W/etc/a.conf AppendIfNoSuchLine \"x\" }}\n{SERVICE}"
    ));
    client.file("golden/a.conf", "new\n", 0o644);
    fs::create_dir_all(client.work().join("state/services/app")).unwrap();
    fs::write(client.work().join("state/services/app/undo"), "in the way").unwrap();
    assert_ran(&run(&client), 1, "cannot save the old version");
    assert_eq!(client.read("etc/a.conf"), "old\n");
}

#[test]
fn service_of_another_class_is_owed_nothing() {
    let client = client(&format!("{COPY}\n{}", SERVICE.replace("any::", "!other::")));
    client.file("golden/a.conf", "new\n", 0o644);
    assert_eq!(client.run(&["-K", "-Dother"]).status, 0);
    assert_eq!((run(&client).status, calls(&client).as_str()), (0, ""));
}

#[test]
fn reload_that_an_option_leaves_out_stays_owed() {
    let client = usual();
    client.file("golden/a.conf", "new\n", 0o644);
    assert_eq!(
        (client.run(&["-K", "-j", "copy"]).status, calls(&client).as_str()),
        (0, "")
    );
    assert_ran(&run(&client), 0, "Reloaded service app");
}

#[test]
fn push_waits_for_another_agent() {
    let client = client("shellcommands: first:: \"/bin/touch W/begun; until [ -e W/go ]; do sleep 0.05; done\"");
    let mut first = client.command(&["-Dfirst"]).spawn().unwrap();
    support::wait_for("the first agent", || client.w().join("begun").exists());
    let log = fs::File::create(client.w().join("log")).unwrap();
    let mut push = client.command(&[]).env("DSAU_PUSHED", "1").stdout(log).spawn().unwrap();
    let waiting = format!("Waiting for another cfagent (process {}", first.id());
    support::wait_for("the push", || client.read("log").contains(&waiting));
    client.file("go", "", 0o644);
    assert!(first.wait().unwrap().success() && push.wait().unwrap().success());
}

#[test]
fn held_change_fails_although_its_rule_needs_a_class() {
    let client = client(&format!(
        "{COPY} define=changed\n{}",
        SERVICE.replace("any::", "changed::")
    ));
    client.file("golden/a.conf", "typo\n", 0o644);
    for _ in 0..2 {
        assert_ran(&run(&client), 1, "validation failed");
        assert_eq!(client.read("etc/a.conf"), "old\n");
    }
}

#[test]
fn undone_change_is_loaded() {
    let client = usual();
    client.file("golden/a.conf", "new\n", 0o644);
    assert_ran(&run(&client), 0, "Reloaded");
    assert_eq!(client.run(&["--undo", "last"]).status, 0);
    client.file("golden/a.conf", "old\n", 0o644);
    assert_eq!((run(&client).status, client.read("loaded").as_str()), (0, "old\n"));
}

#[test]
fn change_waits_for_the_correction_of_its_rule() {
    for (content, status, loaded) in [("new\n", 0, "new\n"), ("typo\n", 1, "old\n")] {
        let client = client(&format!("{COPY}\n{SERVICE} health=$(misspelled)/true"));
        client.file("golden/a.conf", content, 0o644);
        assert_eq!(run(&client).status, 1);
        policy(&client, &format!("{COPY}\n{SERVICE}"));
        assert_eq!(run(&client).status, status);
        assert_eq!([client.read("etc/a.conf"), client.read("loaded")], [loaded; 2]);
    }
}

#[test]
fn interrupted_change_is_loaded_although_its_rule_needs_a_class() {
    for (content, status, loaded) in [("new\n", 0, "new\n"), ("sick\n", 1, "old\n")] {
        let service = SERVICE.replace("any::", "changed::");
        let client = client(&format!("{COPY} define=changed\n{service}"));
        client.file("golden/a.conf", content, 0o644);
        client.file("kill", "", 0o644);
        client.command(&["-K"]).output().unwrap();
        assert_eq!(run(&client).status, status);
        assert_eq!([client.read("etc/a.conf"), client.read("loaded")], [loaded; 2]);
    }
}

#[test]
fn check_with_an_unknown_name_never_runs() {
    let second = r#"app health="/bin/touch W/ran$(gone)" control: StrictSite = ( on )"#;
    let client = client(&format!("{COPY}\n{SERVICE}\n{second}"));
    client.file("golden/a.conf", "new\n", 0o644);
    let ran = run(&client);
    assert!(
        ran.status != 0 && ran.out.contains("no value for $(gone)"),
        "{}",
        ran.out
    );
    assert!(!client.w().join("ran").exists());
}

#[test]
fn bad_change_is_reverted_after_a_power_cut() {
    if !power::isolate() {
        return;
    }
    let client = usual();
    run(&client);
    client.file("golden/a.conf", "sick\n", 0o644);
    power::cut_at_renames(client.root(), &client.command(&["-K"]), 1, |_| {
        // The service starts at boot.
        client.file("loaded", &client.read("etc/a.conf"), 0o644);
        let ran = run(&client);
        assert_eq!(
            [client.read("etc/a.conf"), client.read("loaded")],
            ["old\n"; 2],
            "{}",
            ran.out
        );
    });
}
