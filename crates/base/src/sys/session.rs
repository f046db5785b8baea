//! Starts programs in sessions of their own, and finds or kills all processes that belong to a session or a process group.

#![allow(unsafe_code)] // `pre_exec`

use std::collections::BTreeSet;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::{Pid, getpid, getppid, setsid};
use serde::{Deserialize, Serialize};

use super::procfs::{Stat, processes};

/// How long processes that were killed may take to go: one that waits for a disk does not go at once.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A process, told apart from a later one with the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId {
    /// Its number.
    pub pid: i32,
    /// When it started, in clock ticks since boot.
    pub start: u64,
}

/// Starts a program in a session of its own, without a terminal.
pub fn new_session(command: &mut Command) {
    // SAFETY: between fork and exec only one system call is made; nothing allocates or locks.
    unsafe {
        command.pre_exec(|| setsid().map(drop).map_err(io::Error::from));
    }
}

/// Has the kernel send a program this signal when the thread that starts it ends, even by a kill.
pub fn signal_on_parent_exit(command: &mut Command, signal: Signal) {
    let parent = getpid();
    // SAFETY: between fork and exec only two system calls are made, on numbers; nothing allocates or locks.
    unsafe {
        command.pre_exec(move || {
            set_pdeathsig(signal)?;
            // The parent may have ended before the call.
            if getppid() == parent {
                Ok(())
            } else {
                Err(io::Error::from(Errno::ESRCH))
            }
        });
    }
}

/// Starts a program without the blocked signals of this thread.
pub fn unblock_signals(command: &mut Command) {
    // SAFETY: between fork and exec only one system call is made; nothing allocates or locks.
    unsafe {
        command.pre_exec(|| Ok(SigSet::empty().thread_set_mask()?));
    }
}

/// The identity of a process that runs now.
pub fn identify(pid: u32) -> Option<ProcessId> {
    Stat::of(pid.try_into().ok()?).map(|Stat { pid, start, .. }| ProcessId { pid, start })
}

/// Kills every process of a session and what these started, this process excepted. False: some did not go in time.
/// Nothing is done when the number of the session's leader belongs to a later process by now.
pub fn kill_session(leader: ProcessId) -> bool {
    kill_members(leader, |process| process.session == leader.pid)
}

/// Kills every process of a process group, its founder, and what these started, as [`kill_session`] does it.
pub fn kill_group(leader: ProcessId) -> bool {
    kill_members(leader, |process| [process.group, process.pid].contains(&leader.pid))
}

fn kill_members(leader: ProcessId, is_member: impl Fn(&Stat) -> bool) -> bool {
    // If a later process has got the leader's number, the session or group with that number is a different one, and is left alone.
    let is_reused = |process: &Stat| process.pid == leader.pid && process.start != leader.start;
    kill_all(|table| {
        if table.iter().any(is_reused) {
            return BTreeSet::new();
        }
        with_descendants(table, &is_member, getpid().as_raw())
    })
}

/// The children of this process, which has one thread.
pub fn children() -> Vec<Pid> {
    let own_pid = getpid().as_raw();
    let pids = match std::fs::read_to_string(format!("/proc/self/task/{own_pid}/children")) {
        Ok(list) => list.split_whitespace().filter_map(|pid| pid.parse().ok()).collect(),
        // The kernel may lack that file.
        Err(_) => Vec::from_iter(
            processes()
                .filter(|process| process.parent == own_pid)
                .map(|process| process.pid),
        ),
    };
    pids.into_iter().map(Pid::from_raw).collect()
}

/// The living descendants of this process, without the `spared` children and their descendants.
pub fn descendants(spared: &BTreeSet<Pid>) -> Vec<Stat> {
    let own_pid = getpid().as_raw();
    let mut table = Vec::from_iter(processes());
    let is_root = |process: &Stat| process.parent == own_pid && !spared.contains(&Pid::from_raw(process.pid));
    let chosen = with_descendants(&table, is_root, own_pid);
    table.retain(|process| chosen.contains(&process.pid));
    table
}

pub fn is_alive(id: ProcessId) -> bool {
    Stat::of(id.pid).is_some_and(|process| process.start == id.start && !process.zombie)
}

/// Whether a process group has a member that has not ended.
pub fn is_group_alive(leader: ProcessId) -> bool {
    processes()
        .filter(|process| process.group == leader.pid)
        .any(|process| !process.zombie)
}

/// Kills the chosen processes again and again until none is left, because one may fork between the listing and the signal.
fn kill_all(choose: impl Fn(&[Stat]) -> BTreeSet<i32>) -> bool {
    super::wait::until(KILL_TIMEOUT, Duration::from_millis(5), || {
        let chosen = choose(&processes().collect::<Vec<_>>());
        for pid in &chosen {
            let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
        }
        chosen.is_empty()
    })
}

/// The living processes for which `is_root` holds, and all their descendants, without the process `except`. Descendants are included
/// because they may have left the session or group: `su -c` gives its child a session of its own.
fn with_descendants(table: &[Stat], is_root: impl Fn(&Stat) -> bool, except: i32) -> BTreeSet<i32> {
    let alive = || table.iter().filter(|process| !process.zombie && process.pid != except);
    let mut chosen: BTreeSet<i32> = alive()
        .filter(|process| is_root(process))
        .map(|process| process.pid)
        .collect();
    loop {
        // Each round adds one generation of children, until a round adds none.
        let before = chosen.len();
        let children: Vec<i32> = alive()
            .filter(|process| chosen.contains(&process.parent))
            .map(|process| process.pid)
            .collect();
        chosen.extend(children);
        if chosen.len() == before {
            return chosen;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::process::{Child, Stdio};
    use std::time::Instant;

    fn session(line: &str) -> (Child, ProcessId) {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", line]).stdin(Stdio::null());
        new_session(&mut command);
        let child = command.spawn().unwrap();
        let id = identify(child.id()).unwrap();
        (child, id)
    }

    #[test]
    fn whole_session_is_killed_with_children_that_left_it() {
        let dir = tempfile::tempdir().unwrap();
        let mark = dir.path().join("pids");
        let line = format!(
            "setsid -w sh -c 'echo $$ >{0}; sleep 60; :' & sleep 60 & wait",
            mark.display()
        );
        let (mut child, id) = session(&line);
        let deadline = Instant::now() + Duration::from_secs(10);
        let escaped = loop {
            match fs::read_to_string(&mark).unwrap_or_default().trim().parse::<u32>() {
                Ok(pid) => break identify(pid).unwrap(),
                Err(_) => assert!(Instant::now() < deadline),
            }
            std::thread::sleep(Duration::from_millis(10));
        };
        assert!(kill_session(id));
        assert!(!child.wait().unwrap().success());
        assert!(!processes().any(|p| (p.pid, p.start) == (escaped.pid, escaped.start) && !p.zombie));
    }

    #[test]
    fn later_process_with_the_same_number_is_spared() {
        let (mut child, id) = session("sleep 60");
        let earlier = ProcessId {
            start: id.start - 1,
            ..id
        };
        assert!(kill_session(earlier) && kill_group(earlier));
        assert!(child.try_wait().unwrap().is_none());
        assert!(kill_group(id));
        child.wait().unwrap();
    }
}
