//! Power cuts that lose what was not synced: an ext4 on a loop device is shut down without writing its data.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use assert_cmd::assert::OutputAssertExt;
use nix::sched::{CloneFlags, unshare};

/// EXT4_IOC_SHUTDOWN. It stops the whole file system, so the directory must be the top of one on a loop device.
const SHUTDOWN: &str = "import fcntl, os, struct, sys
assert os.path.ismount(sys.argv[1]) and os.major(os.stat(sys.argv[1]).st_dev) == 7
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', int(sys.argv[2])))";

/// What a cut loses of the changes that were not synced.
#[derive(Clone, Copy)]
pub enum Loss {
    /// The journal has just been committed, so names survive without their contents.
    Contents = 1,
    Everything = 2,
}

/// Gives the calling test its own mounts, which the processes that it starts afterwards share. False if it has to skip.
pub fn isolate() -> bool {
    let can_run = testkit::has(&["root", "namespaces", "mkfs.ext4", "python3", "strace"]);
    if can_run {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        Command::new("mount").args(["--make-rprivate", "/"]).assert().success();
    }
    can_run
}

/// A file system that covers a directory, and begins with a copy of its content.
pub struct Disk {
    image: tempfile::NamedTempFile,
    dir: PathBuf,
}

impl Disk {
    pub fn over(dir: &Path) -> Disk {
        let disk = Disk {
            image: tempfile::NamedTempFile::new().unwrap(),
            dir: dir.into(),
        };
        disk.image.as_file().set_len(512 << 20).unwrap();
        Command::new("mkfs.ext4")
            .args(["-q", "-E", "lazy_journal_init", "-d"])
            .args([dir, disk.image.path()])
            .assert()
            .success();
        disk.mount();
        fs::remove_dir(dir.join("lost+found")).unwrap();
        fs::File::open(dir).unwrap().sync_all().unwrap();
        disk
    }

    /// By default ext4 writes a file that replaces another one, which hides a missing sync.
    fn mount(&self) {
        let mut mount = Command::new("mount");
        mount
            .args(["-o", "loop,noauto_da_alloc,noinit_itable"])
            .args([self.image.path(), &self.dir])
            .assert()
            .success();
    }

    fn unmount(&self) -> bool {
        Command::new("umount")
            .arg(&self.dir)
            .output()
            .is_ok_and(|output| output.status.success())
    }

    pub fn cut_power(&self, loss: Loss) {
        let mut python = Command::new("python3");
        python
            .args(["-Sc", SHUTDOWN])
            .arg(&self.dir)
            .arg((loss as u8).to_string())
            .assert()
            .success();
        crate::wait_for("the end of the users of the disk", || self.unmount());
        self.mount();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.unmount();
    }
}

/// Runs a command, and kills it before one of these system calls is made for the `number`th time. False if it has ended before.
pub fn kill_at(command: &Command, calls: &str, number: usize) -> bool {
    let mut strace = Command::new("strace");
    strace.args([
        "-f",
        "-bexecve",
        "-o/dev/null",
        "-e",
        &format!("trace={calls}"),
        "-e",
        &format!("inject={calls}:signal=KILL:when={number}"),
    ]);
    strace
        .arg(command.get_program())
        .args(command.get_args())
        .env_remove("CFINPUTS");
    strace.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = strace.output().unwrap();
    println!("kill before {calls} {number}: {output:?}");
    output.status.signal().is_some()
}

/// Cuts the power of `dir` before the first rename of a command, then before every `step`th one, and at last after its end. Each round
/// begins with the original content. `judge` looks at the result, and is told whether the command has ended.
pub fn cut_at_renames(dir: &Path, command: &Command, step: usize, mut judge: impl FnMut(bool)) {
    for number in (1..).step_by(step) {
        let disk = Disk::over(dir);
        let has_ended = !kill_at(command, "/^rename", number);
        disk.cut_power(Loss::Contents);
        judge(has_ended);
        if has_ended {
            assert!(number > 1, "no cut has hit the command");
            return;
        }
        // A watchdog of the agent may still use the disk, and the next round would then begin with its content.
        crate::agent::wait_for_watchdog(dir);
    }
}
