//! Whether the daemons of Corosync and Pacemaker work on this node. Pacemaker counts a node as online while its controller is a member,
//! whatever has become of the others.

use std::path::Path;
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use nix::time::{ClockId, clock_gettime};

use crate::engine::run_program;
use crate::plan::attributes;
use dsau_base::sys::procfs::{self, Stat};

/// The children of pacemakerd(8).
const DAEMONS: [&str; 6] = [
    "pacemaker-based",
    "pacemaker-fenced",
    "pacemaker-execd",
    "pacemaker-attrd",
    "pacemaker-schedulerd",
    "pacemaker-controld",
];
const PARENT: &str = "pacemakerd";
/// The kernel keeps this many bytes of the name of a process.
const NAME_LENGTH: usize = 15;
/// The unit of [`Stat::start`], which is the same on all processors that Linux supports.
const TICKS_PER_SECOND: u64 = 100;

/// How long a daemon has for an answer. It usually takes milliseconds.
pub(super) const ANSWER: Duration = Duration::from_secs(10);
/// pacemakerd starts all its children at once. One that is this many seconds younger than the oldest was started again.
const STARTUP: u64 = 5;
/// For this many seconds after a restart, a daemon is not trusted. pacemakerd takes about 40 to kill one that hangs after each start.
const PROBATION: u64 = 60;

/// Each connection to a daemon has its buffers there.
const SHARED_MEMORY: &str = "/dev/shm";
/// A connection to Corosync takes up to 6 MiB, and one to Pacemaker less.
const MIN_SHARED_MEMORY: u64 = 16 << 20;

/// What is wrong, a sentence for each thing. The sentences have no times or sizes, so that they stay the same while the fault lasts.
pub(super) fn problems(node: &str) -> Vec<String> {
    let mut processes: Vec<_> = procfs::processes().collect();
    processes.retain(|process| {
        process.name.starts_with("pacemaker") && !process.zombie && !procfs::is_in_container(process.pid)
    });
    let uptime = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(0, |time| Duration::from(time).as_secs());

    // The node is halted.
    if processes.is_empty() {
        return Vec::new();
    }

    // Where a process is missing, or no connection can be made, the questions would only repeat that.
    let mut problems = Vec::from_iter(lack_of_shared_memory());
    problems.extend(absent(&processes));
    if problems.is_empty() {
        problems.extend(unanswered(node));
    }
    problems.extend(restarted(&processes, uptime));
    problems
}

fn lack_of_shared_memory() -> Option<String> {
    let stat = statvfs(SHARED_MEMORY).ok()?;
    // A tmpfs without a limit has no blocks at all.
    let is_full = stat.blocks() > 0 && stat.blocks_available() * stat.fragment_size() < MIN_SHARED_MEMORY;
    is_full.then(|| {
        format!(
            "{SHARED_MEMORY} is almost full; free at least {} MiB there",
            MIN_SHARED_MEMORY >> 20
        )
    })
}

/// The process of a daemon. Younger ones of its name are children that it has forked.
fn find<'a>(processes: &'a [Stat], daemon: &str) -> Option<&'a Stat> {
    let name = daemon.get(..NAME_LENGTH).unwrap_or(daemon);
    processes
        .iter()
        .filter(|process| process.name == name)
        .min_by_key(|process| process.start)
}

fn absent(processes: &[Stat]) -> Vec<String> {
    let problem = |daemon| match find(processes, daemon) {
        None => Some(format!("{daemon} is not running")),
        Some(process) if process.stopped => Some(format!("{daemon} was stopped by a signal")),
        Some(_) => None,
    };
    [PARENT].into_iter().chain(DAEMONS).filter_map(problem).collect()
}

fn restarted(processes: &[Stat], uptime: u64) -> Vec<String> {
    let started = |daemon: &str| Some(find(processes, daemon)?.start / TICKS_PER_SECOND);
    let first = DAEMONS.into_iter().filter_map(started).min().unwrap_or_default();
    DAEMONS
        .into_iter()
        .filter(|daemon| started(daemon).is_some_and(|start| start > first + STARTUP && uptime < start + PROBATION))
        .map(|daemon| format!("{daemon} was restarted within the last minute"))
        .collect()
}

/// Asks each daemon for which Pacemaker has a tool. From version 2.1.3 on, pacemakerd asks the other two, and restarts them.
fn unanswered(node: &str) -> Vec<String> {
    let questions: [(&str, &[&str]); 5] = [
        ("corosync", &["corosync-cmapctl", "-g", "totem.cluster_name"]),
        ("pacemaker-based", &["cibadmin", "--query", "--no-children"]),
        ("pacemaker-fenced", &["stonith_admin", "--list-registered"]),
        (
            "pacemaker-attrd",
            &["attrd_updater", "--query", "--all", "--name", attributes::HALTED_NODES],
        ),
        ("pacemaker-controld", &["crmadmin", "--status", node]),
    ];
    std::thread::scope(|scope| {
        let asked = questions.map(|(daemon, command)| (daemon, scope.spawn(move || is_answered(command))));
        let mut problems = Vec::new();
        for (daemon, thread) in asked {
            if !thread.join().unwrap_or(false) {
                problems.push(format!("{daemon} does not answer"));
            }
        }
        problems
    })
}

fn is_answered(command: &[&str]) -> bool {
    /// `CRM_EX_NOSUCH`: the daemon does not have what it was asked for.
    const NO_SUCH: i32 = 105;
    let output = run_program(Path::new(command[0]), &command[1..], "", ANSWER);
    matches!(output, Ok(Some(output)) if [0, NO_SUCH].contains(&output.status))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(name: &str, second: u64) -> Stat {
        Stat {
            name: name.chars().take(NAME_LENGTH).collect(),
            start: second * TICKS_PER_SECOND,
            stopped: false,
            ..Stat::of(1).unwrap()
        }
    }

    fn healthy() -> Vec<Stat> {
        [PARENT]
            .into_iter()
            .chain(DAEMONS)
            .map(|name| process(name, 100))
            .collect()
    }

    #[test]
    fn restart_counts_for_a_minute() {
        let mut processes = healthy();
        processes.push(process("pacemaker-based", 200));
        processes[0] = process(PARENT, 200);
        assert_eq!(
            restarted(&processes, 201),
            [""; 0],
            "a fork and a new parent are harmless"
        );

        processes[2] = process("pacemaker-fenced", 200);
        assert_eq!(
            restarted(&processes, 259),
            ["pacemaker-fenced was restarted within the last minute"]
        );
        assert_eq!(restarted(&processes, 260), [""; 0]);
    }

    #[test]
    fn each_process_must_run() {
        let mut processes = healthy();
        assert_eq!(absent(&processes), [""; 0]);
        processes[0].stopped = true;
        processes.pop();
        assert_eq!(
            absent(&processes),
            [
                "pacemakerd was stopped by a signal",
                "pacemaker-controld is not running"
            ]
        );
    }
}
