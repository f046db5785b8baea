//! `--master`, with stand-ins for ssh and sudo. tests/scenarios/team has the real ones.

use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use predicates::prelude::PredicateBooleanExt;

use super::checkouts::{commit, repository, sh};
use super::*;

/// As with a real connection, the remote side is in a session of its own, and outlives this program.
const SSH: &str = r#"#!/bin/bash
while [ "$1" != -- ]; do [ "$1" != -G ] || exit 0; shift; done
here=${0%/*}
[ "$2" = master ] || { echo "ssh: connect to host $2 port 22: Connection refused" >&2; exit 255; }
echo 'Welcome'
exec 3<&0
tee "$here/sent" <&3 | DSAU_ROOT=${here%/*} PATH=$here:$PATH setsid env -u DSAU_MASTER sh -c "$3" 2>>"$here/errors" | {
    sh -c 'echo $$ >"$0/carrier"; exec cat' "$here"
    kill -KILL $$
} &
exec >/dev/null 3<&- </dev/null
wait
"#;

/// A machine that has a clone of the site, and no state of dsau.
struct Laptop {
    bin: PathBuf,
    clone: PathBuf,
}

impl Laptop {
    fn of(site: &Site) -> Laptop {
        let root = site.server.host.root.path();
        let bin = root.join("laptop");
        fs::create_dir_all(&bin).unwrap();
        fs::create_dir_all(root.join("opt/dsau/sbin")).unwrap();
        for tool in ["cfrun", "cfshow"] {
            symlink(
                assert_cmd::cargo::cargo_bin(tool),
                root.join("opt/dsau/sbin").join(tool),
            )
            .unwrap();
        }
        support::write_program(bin.join("ssh"), SSH);
        support::write_program(bin.join("sudo"), "#!/bin/sh\nshift 4; exec \"$@\"\n");
        Laptop {
            bin,
            clone: repository(site),
        }
    }

    fn command(&self, tool: &str, args: &[&str]) -> std::process::Command {
        let mut command = std::process::Command::new(assert_cmd::cargo::cargo_bin(tool));
        command
            .args(args)
            .current_dir(self.clone.join("inputs"))
            .env("DSAU_ROOT", &self.bin)
            .env("DSAU_SSH", self.bin.join("ssh"))
            .env("DSAU_MASTER", "master");
        command
    }

    fn run(&self, tool: &str, args: &[&str]) -> Assert {
        Command::from_std(self.command(tool, args)).assert()
    }

    /// Starts a rollout, and returns while the first host waits.
    fn hold(&self, site: &Site) -> std::process::Child {
        site.hook(0, "touch held; while [ -e hook ]; do sleep 0.05; done");
        let mut command = self.command("cfrun", &["--batch", "1"]);
        let child = command
            .process_group(0)
            .stderr(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        support::wait_for("the agent", || {
            site.clients[0].host.root.path().join("bin/held").exists()
        });
        child
    }

    fn has_sent(&self, text: &str) -> bool {
        String::from_utf8_lossy(&fs::read(self.bin.join("sent")).unwrap()).contains(text)
    }
}

fn transcripts(site: &Site) -> Vec<PathBuf> {
    let dir = fs::read_dir(site.server.host.work("calls")).unwrap();
    dir.map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn clone_is_pushed_promoted_and_taken_back() {
    testkit::needs!("git");
    let site = Site::strict(2, "");
    let laptop = Laptop::of(&site);
    sh(
        &laptop.clone,
        "echo 'classes: test = ( IPRange(127.0.0.2) )' >>inputs/cfagent.conf; echo '*.key' >.gitignore
        echo decrypted >master_files/all/a.key; echo unchanged-content >'master_files/all/a b'; ln -s motd master_files/all/link",
    );
    commit(&laptop.clone, "two");
    laptop.run("cfrun", &["--preview"]).success();
    assert_eq!(site.motds(), ["one", "one"]);
    laptop
        .run("cfrun", &["@test"])
        .success()
        .stderr(contains("git ignores").and(contains("Say two")));
    assert_eq!(site.state(), "two one / one");
    assert!(laptop.has_sent("unchanged-content") && !laptop.has_sent("decrypted"));
    assert!(site.get(0, "master_files/all/a.key").is_err());

    laptop
        .run("cexec", &["-q", "-w", "@test"])
        .success()
        .stdout("127.0.0.2\n");
    laptop
        .run("cfshow", &["--fleet", "--master", "master"])
        .success()
        .stdout(contains("127.0.0"));
    laptop.run("cfrun", &["--revision", "2", "127.0.0.3"]).success();
    assert_eq!(site.motds(), ["two", "two"]);

    commit(&laptop.clone, "three");
    laptop.run("cfrun", &[]).success().stderr(contains("lacks").not());
    assert!(!laptop.has_sent("unchanged-content"), "a stored content was sent again");
    laptop.run("cfrun", &["--rollback"]).success();
    assert_eq!(site.state(), "two two / one");
    laptop
        .run("cfrun", &["--history", MOTD])
        .success()
        .stdout(contains("Say three, by Alice"));

    sh(&laptop.clone, "git checkout -q HEAD~2");
    commit(&laptop.clone, "other");
    laptop
        .run("cfrun", &["127.0.0.2"])
        .success()
        .stderr(contains("lacks the commit of revision 2"));
    assert_eq!(transcripts(&site), [] as [&Path; 0]);
}

#[test]
fn same_commit_is_the_same_revision_from_anywhere() {
    testkit::needs!("git");
    let site = Site::strict(1, "");
    let laptop = Laptop::of(&site);
    commit(&laptop.clone, "two");
    site.deploy(&laptop.clone, &[]).success();
    laptop
        .run("cfrun", &[])
        .success()
        .stderr(contains("pushing revision 2 "));
}

#[test]
fn refusals_change_nothing() {
    testkit::needs!("git");
    let site = Site::strict(1, "");
    let laptop = Laptop::of(&site);
    commit(&laptop.clone, "two");
    laptop.run("cfrun", &[]).success();

    commit(&laptop.clone, "three");
    laptop
        .run("cfrun", &["--master", "other"])
        .code(4)
        .stderr(contains("cannot log in to other"));
    laptop.run("cfrun", &["^/etc/hosts"]).code(2).stderr(contains("chosts"));
    laptop.run("cfrun", &["-o", "out"]).code(2);
    laptop.run("cfrun", &["-v", "--server"]).code(2);
    let mut outside = laptop.command("cfrun", &[]);
    outside.current_dir("/");
    Command::from_std(outside).assert().code(2).stderr(contains("--from"));
    sh(
        &laptop.clone,
        &format!("git update-index --skip-worktree {MOTD}; rm {MOTD}"),
    );
    laptop
        .run("cfrun", &[])
        .code(1)
        .stderr(contains("sparse-checkout disable"));

    // The master knows of the refusal, so the first rollback takes nothing from the host.
    laptop.run("cfrun", &["--rollback"]).code(1);
    assert_eq!(site.motds(), ["two"]);
}

#[test]
fn rollout_outlives_its_connection() {
    testkit::needs!("git");
    let site = Site::staged(2);
    let laptop = Laptop::of(&site);
    commit(&laptop.clone, "two");
    let client = laptop.hold(&site);
    let carrier = fs::read_to_string(laptop.bin.join("carrier")).unwrap();
    kill(Pid::from_raw(carrier.trim().parse().unwrap()), Signal::SIGKILL).unwrap();
    let output = client.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    assert!(site.history(&[]).contains("; running"));

    site.release(0);
    support::wait_for("the end of the rollout", || site.history(&[]).contains("2 done"));
    assert_eq!(site.motds(), ["two", "two"]);
    let transcript = transcripts(&site).pop().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains(transcript.to_str().unwrap()));
    support::wait_for("the transcript", || {
        fs::read_to_string(&transcript).unwrap().contains("2 done")
    });
}

#[test]
fn signal_stops_the_rollout() {
    testkit::needs!("git");
    let site = Site::staged(2);
    let laptop = Laptop::of(&site);
    commit(&laptop.clone, "two");
    let client = laptop.hold(&site);
    // Tests may start with SIGINT ignored.
    kill(Pid::from_raw(client.id().cast_signed()), Signal::SIGTERM).unwrap();
    let group = Pid::from_raw(client.id().cast_signed());
    let output = client.wait_with_output().unwrap();
    let _ = killpg(group, Signal::SIGKILL);
    assert_eq!(output.status.signal(), Some(Signal::SIGTERM as i32), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("interrupted"));
    site.release(0);
    assert_eq!(site.motds(), ["one", "one"]);
}

#[test]
fn clone_has_groups_without_a_master() {
    testkit::needs!("git");
    let site = Site::staged(2);
    let laptop = Laptop::of(&site);
    let mut command = laptop.command("cexec", &["-q", "-w", "@web"]);
    command.env_remove("DSAU_MASTER");
    Command::from_std(command)
        .assert()
        .success()
        .stdout("127.0.0.2\n")
        .stderr(contains("set DSAU_MASTER"));
}
