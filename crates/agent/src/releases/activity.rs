//! The processes of a build or a migration. They outlive an agent that is killed. So they carry a mark in their environment, and the
//! record of the release has that mark while they may run.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::ByteSlice;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgrp};

use crate::records::releases::{ReleaseRecords, Started};
use dsau_base::sys::procfs::{self, Stat};
use dsau_base::sys::wait;
use dsau_transfer::wire::HOST_IS_BUSY;

/// The variable that has the mark.
pub(super) const MARK: &str = "DSAU_RELEASE_STEP";
/// How long the processes of a build may take to end after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);

/// A build or a migration that is running.
pub struct Activity {
    /// The path of its rule.
    pub link: PathBuf,
    pub is_migration: bool,
    /// The process group of its command.
    pub group: i32,
}

impl Activity {
    pub fn all(state: &Path) -> Vec<Activity> {
        let mut all = Vec::new();
        for (link, application) in ReleaseRecords::read(state).by_link() {
            if let Some(started) = &application.started
                && let Some(first) = marked(started).into_iter().min_by_key(|process| process.start)
            {
                all.push(Activity {
                    link,
                    is_migration: started.is_migration,
                    group: first.group,
                });
            }
        }
        all
    }

    /// For a run that has to wait for it: what it is, and how to end it.
    pub fn notice(&self) -> String {
        let link = self.link.display();
        let kill = format!("'kill -- -{}' on this host", self.group);
        if self.is_migration {
            format!(
                "{HOST_IS_BUSY}running the migration of {link}, which should be left to finish; {kill} would end it"
            )
        } else {
            format!(
                "{HOST_IS_BUSY}building {link}; a rollback or a push of another release ends that, and so does {kill}"
            )
        }
    }
}

fn marked(started: &Started) -> Vec<Stat> {
    let variable = format!("{MARK}={}", started.mark);
    let is_marked = |process: &Stat| {
        fs::read(format!("/proc/{}/environ", process.pid))
            .is_ok_and(|all| all.split_str("\0").any(|one| one == variable.as_bytes()))
    };
    procfs::processes().filter(is_marked).collect()
}

/// Kills the processes of a command, with those of their groups that have cleared their environment. Returns one that it has found.
pub(super) fn kill_all(started: &Started) -> Option<i32> {
    let processes = marked(started);
    for process in &processes {
        // The process may have ended by itself.
        let group = Pid::from_raw(process.group);
        if process.group > 1 && group != getpgrp() {
            let _ = killpg(group, Signal::SIGKILL);
        }
        let _ = kill(Pid::from_raw(process.pid), Signal::SIGKILL);
    }
    processes.first().map(|process| process.pid)
}

/// Ends the build that a killed agent has left running. A migration is not interrupted, so this waits for it, up to `timeout`.
pub fn end_interrupted(started: &Started, timeout: Duration) -> io::Result<()> {
    let left = if started.is_migration {
        let find = || marked(started).first().map(|process| process.pid);
        wait::poll(timeout, POLL, find, Option::is_none)
    } else {
        wait::poll(KILL_TIMEOUT, POLL, || kill_all(started), Option::is_none)
    };
    match left {
        Some(pid) => Err(io::Error::other(format!(
            "process {pid} of an interrupted run has not ended"
        ))),
        None => Ok(()),
    }
}
