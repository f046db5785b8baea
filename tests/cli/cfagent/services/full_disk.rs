//! A full disk holds up only what needs room on it.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::revisions::{TREE, golden, push, staged};
use super::withdrawal::withdraw_last;
use super::*;

/// A small file system in the place of a directory, with its content.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn at(dir: &Path) -> SmallDisk {
        fs::create_dir_all(dir).unwrap();
        let disk = SmallDisk(dir.into());
        disk.shell("mount -t tmpfs -o size=2m,mode=755 none $0; cp -a . $0");
        disk
    }

    fn shell(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).arg(&self.0).current_dir(&self.0);
        assert!(shell.status().unwrap().success());
    }

    /// Every file gets a second name, so that only the removal of `junk` makes room.
    fn fill(&self) {
        self.shell("rm -f junk; set -- *; cp -al \"$@\" $(mktemp -d .XXXXXX); ! cat /dev/zero >>junk 2>/dev/null");
    }

    fn free(&self) {
        self.shell("rm junk");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH);
    }
}

/// Pushes a policy that the update phase fetches, and a text for a.conf. The policy tidies the work directory once W/sweep exists.
fn push_policy(client: &Client, text: &str, rules: &str) {
    let (tree, inputs, work) = (client.root().join(TREE), client.inputs(), client.work());
    let [tree, inputs, work] = [&tree, &inputs, &work].map(|path| path.display());
    let update = format!(
        "control: actionsequence = ( copy )
        copy: {tree}/inputs/cf.main dest={inputs}/cf.main type=checksum server=127.0.0.2\n"
    );
    client.policy("update.conf", &update);
    let policy = format!(
        "# {text}
        control: actionsequence = ( copy editfiles tidy shellcommands )
        classes: sweep = ( FileExists(@W/sweep) )
        copy: any:: {tree}/master_files dest=@W/etc classdirs=true server=127.0.0.2
        services: any:: app watch=@W/etc/a.conf settle=0
        tidy: sweep:: {work} pattern=junk age=0
        {rules}\n"
    );
    golden(
        client,
        "inputs/cf.main",
        Some(&policy.replace("@W", client.w().to_str().unwrap())),
    );
    golden(client, "master_files/all/a.conf", Some(&format!("{text}\n")));
    client.policy("cfagent.conf", "import: cf.main\n");
    push(client, None, || ());
}

/// A run that finds an unfinished revert starts a watchdog, which tries it once more. This waits for that too.
fn run(client: &Client) -> Ran {
    let ran = super::run(client);
    support::agent::wait_for_watchdog(client.root());
    ran
}

fn roll_back(client: &Client) {
    withdraw_last(client);
    calls(client);
}

/// A host with a small work directory, whose policy has a backup already.
fn host() -> Option<(SmallDisk, Client)> {
    if !power::isolate() {
        return None;
    }
    let client = staged("");
    let disk = SmallDisk::at(&client.work());
    for text in ["first", "old"] {
        push_policy(&client, text, "");
        assert_ran(&run(&client), 0, "");
    }
    Some((disk, client))
}

#[test]
fn rollback_goes_on_until_tidy_makes_room() {
    let Some((disk, client)) = &host() else { return };
    push_policy(client, "new", "tidy: any:: @W pattern=precious age=0");
    assert_ran(&run(client), 0, "Reloaded");
    client.file("precious", "", 0o644);
    roll_back(client);
    for steps in ["reload", ""] {
        disk.fill();
        let ran = run(client);
        assert_ran(&ran, 1, "Cannot revert the withdrawn revision");
        assert_eq!(calls(client), steps, "{}", ran.out);
        assert_eq!(client.read("loaded"), "old\n");
    }
    client.file("sweep", "", 0o644);
    assert_ran(&run(client), 1, "junk");
    assert_ran(&run(client), 0, "");
    assert_eq!(calls(client), "");
    assert!(client.w().join("precious").exists());
    assert!(!client.run(&["--leftovers"]).out.contains("not undone"));
}

#[test]
fn withdrawn_policy_never_runs() {
    let Some((_disk, client)) = &host() else { return };
    let inputs = SmallDisk::at(&client.inputs());
    push_policy(client, "new", "tidy: any:: @W pattern=precious age=0");
    assert_ran(&run(client), 0, "Reloaded");
    client.file("precious", "", 0o644);
    roll_back(client);
    inputs.fill();
    for steps in ["reload", ""] {
        assert_ran(&run(client), 1, "cannot revert I/cf.main");
        assert_eq!(calls(client), steps);
        assert_eq!(client.read("loaded"), "old\n");
    }
    inputs.free();
    // The watchdog that this run starts may be the first to revert.
    assert_ran(&run(client), 0, "");
    let policy = fs::read_to_string(client.inputs().join("cf.main")).unwrap();
    assert!(policy.starts_with("# old"), "{policy}");
    assert!(client.w().join("precious").exists());
}

#[test]
fn unwatched_copy_is_applied_and_listed() {
    let Some((disk, client)) = &host() else { return };
    let repository = format!("control: any:: Repository = ( {}/repository )", disk.0.display());
    push_policy(client, "old", &repository);
    assert_ran(&run(client), 0, "");
    client.file("etc/motd", "own\n", 0o644);
    golden(client, "master_files/all/motd", Some("new\n"));
    golden(client, "master_files/all/added", Some("new\n"));
    push(client, None, || ());
    disk.fill();
    let ran = run(client);
    assert_ran(&ran, 1, "The change of W/etc/added was not recorded");
    assert_ran(&ran, 1, "The change of W/etc/motd was not recorded");
    let files = ["etc/added", "etc/motd", "etc/.motd.cfsaved"].map(|name| client.read(name));
    assert_eq!(files, ["new\n", "new\n", "own\n"]);
    let backup = std::fs::metadata(client.w().join("etc/.motd.cfsaved")).unwrap();
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&backup) & 0o777, 0o600);
}

#[test]
fn statistics_fail_once() {
    let Some((disk, client)) = &host() else { return };
    push_policy(client, "old", "control: any:: Auditing = ( on )");
    assert_ran(&run(client), 0, "");
    disk.fill();
    let out = run(client).out;
    assert_eq!(out.matches("Cannot record the statistics").count(), 1, "{out}");
}

#[test]
fn unrecorded_failure_is_no_gap() {
    let Some((disk, client)) = &host() else { return };
    let source = client.file("source", "", 0o644);
    push_policy(client, "new", "copy: any:: @W/source dest=@W/copied");
    assert_ran(&run(client), 0, "Reloaded");
    fs::remove_file(source).unwrap();
    disk.fill();
    assert_ran(&run(client), 1, "W/source");
    disk.free();
    roll_back(client);
    let out = run(client).out;
    assert!(
        out.contains("Reverting revision") && !out.contains("Not undone"),
        "{out}"
    );
}

#[test]
fn unrecorded_end_is_no_kill() {
    let Some((disk, client)) = &host() else { return };
    let fill = format!("shellcommands: any:: \"/bin/cp /dev/zero {}/junk\"", disk.0.display());
    push_policy(client, "old", &fill);
    assert_ran(&run(client), 1, "Cannot record the changes of this revision");
    disk.free();
    roll_back(client);
    let out = run(client).out;
    assert!(out.contains("incomplete") && !out.contains("killed"), "{out}");
}
