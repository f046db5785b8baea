//! Stops a unit with all its processes.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{NODE_UNIT, SystemctlError, Unit, systemctl};

const POLL: Duration = Duration::from_millis(100);
/// How long processes that outlive their unit have for each signal.
const GRACE: Duration = Duration::from_secs(10);
/// Where systemd's hierarchy is with version 2 and version 1 of control groups.
const HIERARCHIES: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/systemd"];

/// Stops a unit, and waits until no process of it is left. Returns whether there was anything to stop.
pub(crate) fn stop(name: &str) -> Result<bool, SystemctlError> {
    let mut unit = Unit::show(name)?;
    let mut is_queued = false;
    while !unit.is_stopped() {
        if Unit::show(NODE_UNIT)?.has_job() {
            // The unit of the node has a job, as at shutdown, when it waits for the packages to halt. The drop-in of our unit makes a
            // normal stop wait for that job, which would be a deadlock. So this stop ignores the ordering.
            systemctl(&["stop", "--no-block", "--job-mode=ignore-dependencies", "--", name])?;
        } else if !is_queued || !unit.has_job() {
            // The stop is requested once, and again if its job has gone without stopping the unit.
            systemctl(&["stop", "--no-block", "--", name])?;
        }
        is_queued = true;
        std::thread::sleep(POLL);
        unit = Unit::show(name)?;
    }

    // With `KillMode=process`, which all start scripts have, systemd leaves the other processes running.
    let group = unit.get("ControlGroup");
    let left = || {
        // Only the unit's own control group is emptied. The property is empty if the group is gone.
        if !group.ends_with(unit.id()) {
            return Vec::new();
        }
        HIERARCHIES
            .iter()
            .flat_map(|top| processes(Path::new(&format!("{top}{group}"))))
            .collect::<Vec<Pid>>()
    };
    let was_running = is_queued || !left().is_empty();

    // Each signal goes once to each remaining process, also to those that appear during the grace period.
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let mut signalled = Vec::new();
        let begun = Instant::now();
        while begun.elapsed() < GRACE {
            let pids = left();
            if pids.is_empty() {
                return Ok(was_running);
            }
            for pid in pids.iter().filter(|pid| !signalled.contains(*pid)) {
                // It may have exited meanwhile.
                let _ = kill(*pid, signal);
            }
            signalled = pids;
            std::thread::sleep(POLL);
        }
    }

    Err(SystemctlError {
        verb: "stop".to_string(),
        why: format!("processes of {name} cannot be killed"),
    })
}

/// The processes in a control group and in those below it.
fn processes(group: &Path) -> Vec<Pid> {
    let text = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    // A process of another PID namespace is listed as 0.
    let pids = text.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 1);
    let below = fs::read_dir(group)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    pids.map(Pid::from_raw)
        .chain(below.flat_map(|entry| processes(&entry.path())))
        .collect()
}
