//! Trees that are large enough to be compared on several threads, and to be reverted in batches.

use super::*;
use support::io_faults::{Lasting, sweep};

struct Tree<'s> {
    site: &'s Site,
    count: usize,
}

impl Tree<'_> {
    fn paths(&self) -> impl Iterator<Item = String> {
        (0..self.count).map(|number| format!("app/{}/{number}", number % 2))
    }

    fn copy(&self, path: &str) -> PathBuf {
        self.site.clients[0].host.root.path().join("copy").join(path)
    }

    fn push(&self, version: &str) {
        for path in self.paths() {
            self.site
                .write(&format!("master_files/all/{path}"), &format!("{path} {version}"));
        }
        self.site.cfrun(&["--exit-status"]).success();
    }

    fn with(&self, version: &str) -> usize {
        let has =
            |path: &String| fs::read_to_string(self.copy(path)).is_ok_and(|text| text == format!("{path} {version}"));
        self.paths().filter(has).count()
    }

    #[track_caller]
    fn assert_exactly(&self, version: &str) {
        let names = ["app/0", "app/1"].map(|dir| self.copy(dir).read_dir().unwrap().count());
        assert_eq!((self.with(version), names[0] + names[1]), (self.count, self.count));
    }

    /// Gives a command that runs the agent what it needs on the first client.
    fn agent(&self, mut command: std::process::Command) -> std::process::Command {
        let host = &self.site.clients[0].host;
        command.args(["--force-net-copy", "-qK"]).env_remove("CFINPUTS");
        command
            .env("DSAU_ROOT", host.root.path())
            .env("ADDRESS", host.address.to_string());
        command
    }

    fn plain_agent(&self) -> std::process::Command {
        self.agent(std::process::Command::new(assert_cmd::cargo::cargo_bin!("cfagent")))
    }

    /// Leaves the first client with a withdrawn revision, which its next run reverts.
    fn withdraw_second_push(&self) {
        self.push("one");
        self.push("two");
        self.site.hook(0, "exit 1");
        let _ = self.site.cfrun(&["--rollback"]);
        self.assert_exactly("two");
    }

    fn assert_old_or_new_and_complete(&self) {
        assert_eq!(self.with("one") + self.with("two"), self.count);
        Command::from_std(self.plain_agent()).assert().success();
        support::agent::wait_for_watchdog(self.site.clients[0].host.root.path());
        assert_eq!(self.with("one"), self.count);
    }
}

#[test]
fn drift_is_repaired_and_a_rollback_is_exact() {
    let Some((_turn, site)) = agents::site() else { return };
    let tree = Tree {
        site: &site,
        count: 600,
    };
    tree.push("one");
    let time_of = |path| tree.copy(path).metadata().unwrap().modified().unwrap();
    let time = time_of("app/1/599");
    fs::write(tree.copy("app/1/599"), "app/1/599 ONE").unwrap();
    fs::File::open(tree.copy("app/1/599"))
        .unwrap()
        .set_modified(time)
        .unwrap();
    fs::remove_dir_all(tree.copy("app/0")).unwrap();
    site.cfrun(&["--exit-status"]).success();
    tree.assert_exactly("one");

    let time = time_of("app/0/300");
    Tree { count: 620, ..tree }.push("two");
    fs::write(tree.copy("app/0/610"), "app/0/610 own").unwrap();
    let _ = site.cfrun(&["--rollback"]);
    assert_eq!(fs::read_to_string(tree.copy("app/0/610")).unwrap(), "app/0/610 own");
    fs::remove_file(tree.copy("app/0/610")).unwrap();
    tree.assert_exactly("one");
    assert_eq!(time_of("app/0/300"), time);
}

#[test]
fn old_files_of_the_working_tree_are_restored_with_little_room() {
    if !power::isolate() {
        return;
    }
    let site = Site::staged(1);
    let top = site.path("master_files/all/app");
    fs::create_dir(&top).unwrap();
    Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=1m,mode=755", "app"])
        .arg(&top)
        .assert()
        .success();
    let paths = ["a", "m/x", "z"].map(|name| format!("master_files/all/app/{name}"));
    for size in [1, 200 << 10] {
        for version in ["1", "2"] {
            for path in &paths {
                site.write(path, &version.repeat(size));
                fs::File::open(site.path(path))
                    .unwrap()
                    .set_modified(std::time::UNIX_EPOCH)
                    .unwrap();
            }
            site.cfrun(&[]).success();
        }
        site.cfrun(&["--rollback"]).success();
        assert!(
            paths
                .iter()
                .all(|path| fs::read_to_string(site.path(path)).unwrap() == "1".repeat(size))
        );
    }
    Command::new("umount").arg(&top).assert().success();
}

#[test]
fn revert_survives_a_power_cut() {
    if !power::isolate() {
        return;
    }
    let Some((_turn, site)) = agents::site() else { return };
    let tree = Tree { site: &site, count: 12 };
    tree.withdraw_second_push();
    let work = site.clients[0].host.work("");
    for (number, loss) in [(4, Loss::Contents), (10, Loss::Contents), (1000, Loss::Everything)] {
        // The state is on another disk, so that its syncs cannot save these files.
        let (disk, _state) = (Disk::over(&tree.copy("")), ScratchCopy::over(&work));
        let has_ended = !power::kill_at(&tree.plain_agent(), "/^rename", number);
        disk.cut_power(loss);
        assert_eq!(has_ended, number == 1000);
        assert_eq!(tree.with("one") == tree.count, has_ended);
        tree.assert_old_or_new_and_complete();
        tree.assert_exactly("one");
    }
}

#[test]
fn new_directories_are_taken_back_after_a_power_cut() {
    if !power::isolate() {
        return;
    }
    let Some((_turn, site)) = agents::site() else { return };
    let tree = Tree { site: &site, count: 2 };
    tree.push("one");
    for number in 100..200 {
        site.write(&format!("master_files/all/new/{number}/below/file"), "new");
    }
    site.hook(0, "exit 1");
    let _ = site.cfrun(&[]);

    // Only the journal loses what was not synced. All directories that were made stay.
    let state = Disk::over(&site.clients[0].host.work(""));
    assert!(power::kill_at(&tree.plain_agent(), "/^mkdir", 80));
    state.cut_power(Loss::Everything);
    assert!(tree.copy("new/110/below").exists() && !tree.copy("new/199").exists());
    fs::write(tree.copy("new/199"), "own").unwrap();

    let _ = site.cfrun(&["--rollback"]);
    println!("{:?}", tree.plain_agent().output().unwrap());
    let left: Vec<_> = tree
        .copy("new")
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(left, ["199"]);
    assert_eq!(fs::read_to_string(tree.copy("new/199")).unwrap(), "own");
}

#[test]
fn agent_that_is_terminated_fails_the_push_and_reports_its_files() {
    testkit::needs!("strace");
    let Some((_turn, site)) = agents::site() else { return };
    let tree = Tree {
        site: &site,
        count: 600,
    };
    tree.push("one");
    for path in tree.paths() {
        site.write(&format!("master_files/all/{path}"), &format!("{path} two"));
    }

    let hook = site.clients[0].host.root.path().join("bin/hook");
    let strace = "exec strace -f -o /dev/null -e trace=/^rename -e inject=/^rename:signal=TERM:when=100";
    site.hook(0, &fs::read_to_string(hook).unwrap().replace("exec", strace));
    let pushed = site.cfrun(&["--exit-status", "127.0.0.2"]).code(1);
    let output = String::from_utf8_lossy(&pushed.get_output().stdout);
    assert!(output.contains("Received signal 15"), "{output}");
    let reported = output.lines().filter(|line| line.contains("/copy/app/")).count();
    assert!(reported > 0 && reported == tree.with("two"), "{output}");
}

#[test]
fn revert_survives_a_sample_of_faults() {
    testkit::needs!("strace");
    let Some((_turn, site)) = agents::site() else { return };
    let tree = Tree { site: &site, count: 12 };
    tree.withdraw_second_push();
    sweep(Lasting::Onwards, 7, |fault| {
        let _saved = [tree.copy(""), site.clients[0].host.work("")].map(|dir| ScratchCopy::over(&dir));
        println!(
            "{:?}",
            tree.agent(fault.command(assert_cmd::cargo::cargo_bin!("cfagent")))
                .output()
                .unwrap()
        );
        println!("{fault}");
        tree.assert_old_or_new_and_complete();
    });
}

/// A copy that takes the place of a directory until it is dropped.
struct ScratchCopy(PathBuf, PathBuf);

impl ScratchCopy {
    fn over(dir: &std::path::Path) -> ScratchCopy {
        let dir = PathBuf::from_iter(dir);
        let original = dir.with_extension("original");
        fs::rename(&dir, &original).unwrap();
        Command::new("cp").arg("-a").args([&original, &dir]).assert().success();
        ScratchCopy(dir, original)
    }
}

impl Drop for ScratchCopy {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0).and_then(|()| fs::rename(&self.1, &self.0));
    }
}
