//! Ends the processes that keep a file system busy, also if others keep taking their place.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::log::PackageLog;
use super::mounts;
use dsau_base::sys::procfs::Stat;
use dsau_base::sys::wait;

/// How long killed processes may take to end, and the least time of a round that finds none.
const PAUSE: Duration = Duration::from_millis(300);

/// Kills the "users" of one mount point: the processes that keep it busy. Their parents may be suspended for that, and continue when this
/// value is dropped.
pub(super) struct Users<'a> {
    point: &'a str,
    log: &'a PackageLog,
    killed: BTreeSet<i32>,
    suspended: BTreeSet<i32>,
}

fn parent(pid: &i32) -> Option<i32> {
    Stat::of(*pid).map(|stat| stat.parent).filter(|parent| *parent > 1)
}

impl<'a> Users<'a> {
    pub fn new(point: &'a str, log: &'a PackageLog) -> Users<'a> {
        Users {
            point,
            log,
            killed: BTreeSet::new(),
            suspended: BTreeSet::new(),
        }
    }

    /// Kills the users, and returns as soon as they have ended. If a user has appeared since the last call, its parent is suspended
    /// so that it starts no more. The parent is not killed, because it does not use the file system itself.
    pub fn kill(&mut self) {
        let users = mounts::users(self.point);
        if users.is_empty() {
            return std::thread::sleep(PAUSE);
        }
        if !self.killed.is_empty() {
            let ancestors: Vec<i32> = std::iter::successors(Some(Pid::this().as_raw()), parent).collect();
            let new_users = users.iter().filter(|pid| !self.killed.contains(pid));
            for pid in new_users.filter_map(parent) {
                // `pid` is the parent of a new user. It is not suspended if it is about to be killed as a user itself, if it is this
                // process or one of its ancestors, or if it is suspended already.
                if users.contains(&pid) || ancestors.contains(&pid) || self.suspended.contains(&pid) {
                    continue;
                }
                self.suspended.insert(pid);
                let _ = kill(Pid::from_raw(pid), Signal::SIGSTOP);
                let process = mounts::describe(pid);
                let point = self.point;
                self.log.line(&format!(
                    "Suspending process {process} during the unmount: it starts processes that use {point}"
                ));
            }
        }

        for pid in &users {
            let process = mounts::describe(*pid);
            self.log
                .line(&format!("Killing process {process}, which uses {}", self.point));
            let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
        }
        self.killed.extend(&users);
        wait::until(PAUSE, Duration::from_millis(5), || {
            !users.iter().any(|pid| mounts::uses(*pid, self.point))
        });
    }
}

impl Drop for Users<'_> {
    fn drop(&mut self) {
        for pid in &self.suspended {
            let _ = kill(Pid::from_raw(*pid), Signal::SIGCONT);
        }
    }
}
