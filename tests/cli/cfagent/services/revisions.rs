//! The agent under staging, on the master itself: dropped files, and revisions on trial.

use std::time::Duration;

use dsau::master::staging::{self, Staging};
use dsau::master::{Master, PushLock};
use dsau::policy::facts::HostFacts;
use dsau::sys::Paths;

use super::*;

pub(super) const TREE: &str = "var/opt/dsau/cfengine_master";

pub(super) fn master(client: &Client) -> Master {
    Master::single(&Paths::under(client.root()))
}

pub(super) fn golden(client: &Client, name: &str, content: Option<&str>) {
    let path = client.root().join(TREE).join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    match content {
        Some(content) => fs::write(path, content).unwrap(),
        None if path.is_dir() => fs::remove_dir_all(path).unwrap(),
        None => fs::remove_file(path).unwrap(),
    }
}

/// A master that copies its class directories to W/etc; a.conf is as it was.
pub(super) fn staged(rules: &str) -> Client {
    let client = client("");
    let files = client.root().join(TREE).join("master_files");
    policy(
        &client,
        &format!(
            "copy: any:: {} dest=W/etc classdirs=true server=127.0.0.2\n{rules}",
            files.display()
        ),
    );
    golden(
        &client,
        "inputs/cfagent.conf",
        Some("control: actionsequence = ( copy )\n"),
    );
    golden(&client, "master_files/all/a.conf", Some("old\n"));
    staging::enable(&master(&client)).unwrap();
    client
}

/// Freezes the tree, and runs the agent with it. Returns the number of the revision.
pub(super) fn push(client: &Client, trial: Option<Duration>, run: impl FnOnce()) -> String {
    let master = master(client);
    let lock = PushLock::acquire(&master, "test", &mut |_| true).unwrap();
    let mut staging = Staging::open(&master, &lock).unwrap().unwrap();
    let frozen = staging.freeze().unwrap();
    let log = master.push_log().unwrap();
    let revision = log
        .revision(log.record(lock.entry(), &frozen).unwrap(), &frozen)
        .unwrap();
    drop(log);
    let plan = staging.plan_push((&revision, &frozen), revision.number, None).unwrap();
    match trial {
        Some(timeout) => {
            staging.begin_rollout(&plan).unwrap();
            staging.try_out(&plan, &[&HostFacts::detect().full], timeout).unwrap()
        }
        None => staging.commit(&plan).unwrap(),
    }
    run();
    revision.number.to_string()
}

pub(super) fn is_pending(client: &Client) -> bool {
    dsau::agent::trial::is_pending(&client.work().join("state"))
}

#[test]
fn rejected_removal_of_dropped_files_is_held() {
    let client = staged(r#"services: any:: app watch=W/etc settle=0 validate="/bin/ls W/etc/dir/key""#);
    let script = SCRIPT.replace("cat etc/* >loaded &&", "");
    support::write_program(client.root().join("etc/init.d/app"), &script);
    golden(&client, "master_files/all/dir/key", Some("x\n"));
    push(&client, None, || assert_ran(&run(&client), 0, "Reloaded"));
    golden(&client, "master_files/all/dir", None);
    push(&client, None, || assert_ran(&run(&client), 1, "Service app: reverted"));
    let ran = run(&client);
    assert!(ran.status == 1 && !ran.out.contains("Removing"), "{}", ran.out);
    // Another rule for the service ends the rejection.
    let rules = client.work().join("inputs/cfagent.conf");
    fs::write(
        &rules,
        fs::read_to_string(&rules).unwrap().replace("/bin/ls", "/bin/echo"),
    )
    .unwrap();
    assert_ran(&run(&client), 0, "Reloaded");
    assert!(!client.w().join("etc/dir").exists());
}

#[test]
fn dropped_files_are_removed_within_the_safeguards() {
    let client = staged("shellcommands: any:: \"/bin/true\"");
    for name in ["job", "edited", "moved", "dir/deep", "template.cftemplate"] {
        golden(&client, &format!("master_files/all/{name}"), Some("x\n"));
    }
    assert_ran(&run(&client), 0, "");
    assert!(!client.w().join("etc/job").exists(), "the working tree was read");
    push(&client, None, || assert_ran(&run(&client), 0, "all/job"));
    client.file("etc/edited", "by hand\n", 0o644);
    for name in ["a.conf", "job", "edited", "moved", "dir"] {
        golden(&client, &format!("master_files/all/{name}"), None);
    }
    golden(&client, "master_files/linux/moved", Some("x\n"));
    golden(&client, "master_files/all/template.cftemplate", Some("{{nobody}}\n"));
    let before = client.snapshot();
    push(&client, None, || assert_ran(&run(&client), 1, "nobody"));
    assert_eq!(client.snapshot(), before);

    golden(&client, "master_files/all/template.cftemplate", Some("x\n"));
    push(&client, None, || {
        assert_ran(&client.run(&["-n"]), 0, "Need to remove W/etc/job")
    });
    assert_eq!(client.snapshot(), before);
    let ran = run(&client);
    assert_ran(
        &ran,
        0,
        "W/etc/a.conf is no longer on the master, but was not removed: it existed before",
    );
    assert_ran(
        &ran,
        0,
        "W/etc/edited is no longer on the master, but was not removed: it was changed",
    );
    let left = fs::read_dir(client.w().join("etc")).unwrap();
    let mut left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
    left.sort();
    assert_eq!(left, ["a.conf", "edited", "moved", "template"]);
    assert!(!run(&client).out.contains("W/etc"));
}

#[test]
fn no_lock_skips_a_new_revision() {
    let client = staged("control: IfElapsed = ( 60 )");
    assert_ran(&client.run(&[]), 0, "");
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    push(&client, None, || assert_ran(&client.run(&[]), 0, ""));
    assert_eq!(client.read("etc/a.conf"), "new\n");
}

#[test]
fn confirmed_revision_stays() {
    let client = staged(SERVICE);
    golden(&client, "master_files/all/a.conf", Some("new\n"));
    let revision = push(&client, Some(Duration::from_secs(600)), || {
        assert_ran(&run(&client), 0, "Reloaded")
    });
    let other = client.run(&["--confirm", "99"]);
    assert!(other.status == 1 && other.err.contains(&format!("has revision {revision}, not 99")));
    assert!(is_pending(&client));
    assert_eq!(client.run(&["--confirm", &revision]).status, 0);
    assert_eq!(client.run(&["--await-confirm"]).status, 0);
    assert_eq!(client.read("loaded"), "new\n");
}

#[test]
fn unconfirmed_revision_is_reverted() {
    // Without `-Dcrash` the run ends; with it, the watchdog finds no deadline.
    for (class, reloads) in [("-Dfine", "reload reload"), ("-Dcrash", "reload")] {
        let client = staged(&format!(
            "control: UndoDays = ( 0 )\n{SERVICE}\ncopy: any:: W/etc/a.conf dest=W/seen type=checksum define=changed
             shellcommands: changed:: \"/bin/cat W/etc/a.conf >>W/triggered\" crash:: \"/bin/true; kill -9 $PPID\""
        ));
        golden(&client, "master_files/all/a.conf", Some("new\n"));
        golden(&client, "master_files/all/b.conf", Some("more\n"));
        let agent = || drop(client.command(&["-K", class]).output().unwrap());
        let revision = push(&client, Some(Duration::from_secs(1)), agent);
        support::wait_for("the watchdog", || !is_pending(&client));
        assert_eq!(
            [client.read("loaded"), client.read("triggered"), calls(&client)],
            ["old\n", "new\nold\n", reloads]
        );
        assert!(!client.w().join("seen").exists());
        let late = client.run(&["--confirm", &revision]);
        assert!(
            late.status == 1 && late.err.contains("has been reverted"),
            "{}",
            late.err
        );
    }
}

#[test]
fn candidate_needs_a_dry_run() {
    let client = staged("");
    golden(&client, "master_files/all/a.conf", Some("draft\n"));
    let master = master(&client);
    let lock = PushLock::acquire(&master, "test", &mut |_| true).unwrap();
    let mut staging = Staging::open(&master, &lock).unwrap().unwrap();
    let frozen = staging.freeze().unwrap();
    let id = frozen.id();
    let candidate = dsau::fsx::Revision {
        id: id.clone(),
        ..Default::default()
    };
    let mut plan = staging.plan_push((&candidate, &frozen), 0, None).unwrap();
    plan.candidate = Some(frozen);
    staging.offer(&plan).unwrap();
    assert_ran(&client.run(&["-n", "--diff", "--candidate", &id]), 0, "+draft");
    assert_eq!(client.run(&["-K", "--candidate", &id]).status, 1);
    assert_eq!(client.read("etc/a.conf"), "old\n");
}
