//! The lock of cfexecd: one run at a time, and none within five minutes after the start of the last. A run that takes more
//! than ten minutes is killed by the next one, but not while a package manager works for it.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgid};

use super::SchedError;
use dsau_base::sys::lock;
use dsau_base::sys::procfs::{Stat, processes};

/// Seconds between the starts of two runs: five minutes, less a margin, so that a schedule of five minutes loses no run.
const IF_ELAPSED: i64 = 5 * 60 - 10;
/// Seconds after which the next run kills a run.
const EXPIRE_AFTER: i64 = 10 * 60;

/// Why a run may not start.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunLockError {
    /// Another run is active.
    #[error("another run (process {pid}) has been active for {seconds} s")]
    Running {
        /// Its process.
        pid: i32,
        /// Its duration so far.
        seconds: i64,
    },
    /// The last run started this many seconds ago.
    #[error("the last run began {0} s ago; runs must be at least five minutes apart")]
    TooSoon(i64),
}

/// Released when dropped.
#[derive(Debug)]
pub struct RunLock {
    _file: File,
    /// The process of an earlier run that was killed.
    pub ended: Option<i32>,
}

impl RunLock {
    /// Takes the lock. `now` is in seconds since the epoch; `force` ignores the five minutes.
    pub fn take(path: &Path, now: i64, force: bool) -> Result<RunLock, SchedError> {
        let mut file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)
            .map_err(SchedError::file(path))?;

        let mut ended = None;
        if !lock::try_exclusive(&file).map_err(SchedError::file(path))? {
            // Another run holds the lock. It is killed only if it has taken too long. A pid of 0 means that it is unknown.
            let (pid, since) = read_holder(&mut file).unwrap_or((0, now));
            let seconds = (now - since).max(0);
            let is_expired = pid > 1 && seconds >= EXPIRE_AFTER;
            let has_taken_over = is_expired && kill_expired(&mut file, pid)?;
            if !has_taken_over {
                return Err(RunLockError::Running { pid, seconds }.into());
            }
            ended = Some(pid);
        } else if let Some((_, since)) = read_holder(&mut file)
            && !force
            && (0..IF_ELAPSED).contains(&(now - since))
        {
            // No run is active, but the file shows that the last one began less than five minutes ago.
            return Err(RunLockError::TooSoon(now - since).into());
        }

        let text = format!("{} {now}\n", std::process::id());
        file.set_len(0)
            .and_then(|()| file.rewind())
            .and_then(|()| file.write_all(text.as_bytes()))
            .map_err(SchedError::file(path))?;
        Ok(RunLock { _file: file, ended })
    }
}

/// Process and start time in the lock file.
fn read_holder(file: &mut File) -> Option<(i32, i64)> {
    let mut text = String::new();
    file.rewind().ok()?;
    file.take(64).read_to_string(&mut text).ok()?;
    let (pid, since) = text.trim().split_once(' ')?;
    Some((pid.parse().ok()?, since.parse().ok()?))
}

/// Programs that leave the machine's packages half installed when they are killed.
const PACKAGE_MANAGERS: &[&str] = &[
    "apt", "apt-get", "aptitude", "dpkg", "rpm", "dnf", "dnf5", "yum", "microdnf", "zypper", "emerge",
];

/// Whether a package manager runs below the process `run`.
fn handles_packages(run: i32) -> bool {
    let is_below = |mut pid: i32| {
        while pid > 1 && pid != run {
            pid = Stat::of(pid).map_or(0, |stat| stat.parent);
        }
        pid == run
    };
    processes().any(|stat| PACKAGE_MANAGERS.contains(&&*stat.name) && is_below(stat.pid))
}

/// Kills an expired run and its agent, unless it handles packages. Returns whether this process has got the lock.
fn kill_expired(file: &mut File, pid: i32) -> Result<bool, SchedError> {
    if handles_packages(pid) {
        return Ok(false);
    }

    // A new run may have taken the lock but not yet written its pid; then the old pid must not be killed. So give that run time to write,
    // and read the file again.
    std::thread::sleep(Duration::from_millis(200));
    if read_holder(file).is_none_or(|(holder, _)| holder != pid) {
        return Ok(false);
    }
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let process = Pid::from_raw(pid);
        // A run that leads a process group is signalled with the whole group. ESRCH means that it has ended already.
        let sent = match getpgid(Some(process)) {
            Ok(group) if group == process => killpg(process, signal),
            Ok(_) => kill(process, signal),
            Err(error) => Err(error),
        };
        if !matches!(sent, Ok(()) | Err(Errno::ESRCH)) {
            return Ok(false);
        }
        if lock::exclusive_within(file, Duration::from_secs(3)).map_err(SchedError::file("the lock file"))? {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use std::fs;
    use std::os::unix::process::CommandExt;

    use super::*;
    use std::time::Instant;

    fn busy(result: Result<RunLock, SchedError>) -> RunLockError {
        match result.unwrap_err() {
            SchedError::Busy(busy) => busy,
            other => panic!("{other}"),
        }
    }

    /// Retries, because a child of a parallel test can hold the lock between fork and exec.
    fn again(path: &Path, now: i64, anyway: bool) -> Result<RunLock, SchedError> {
        for _ in 0..200 {
            match RunLock::take(path, now, anyway) {
                Err(SchedError::Busy(RunLockError::Running { .. })) => std::thread::sleep(Duration::from_millis(10)),
                other => return other,
            }
        }
        RunLock::take(path, now, anyway)
    }

    #[test]
    fn package_manager_protects_its_run() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("apt-get");
        std::os::unix::fs::symlink("/bin/sleep", &program).unwrap();
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", "\"$0\" 60 & wait"]).arg(program).process_group(0);

        let mut run = shell.spawn().unwrap();
        let pid = run.id().cast_signed();
        let start = Instant::now();
        while !handles_packages(pid) {
            assert!(start.elapsed() < Duration::from_secs(20));
            std::thread::sleep(Duration::from_millis(10));
        }
        killpg(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
        run.wait().unwrap();
        assert!(!handles_packages(pid));
    }

    #[test]
    fn second_run_must_wait_five_minutes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let guard = RunLock::take(&path, 1000, false).unwrap();
        assert_matches!(
            busy(RunLock::take(&path, 1001, true)),
            RunLockError::Running { seconds: 1, .. }
        );
        drop(guard);
        assert_eq!(busy(again(&path, 1289, false)), RunLockError::TooSoon(289));
        assert!(again(&path, 1289, true).is_ok());
        assert!(again(&path, 1599, false).is_ok());
        // A start in the future, after the clock went back, is ignored.
        assert!(again(&path, 10, false).is_ok());
    }

    #[test]
    fn expired_run_is_killed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        // flock(1) stands in for a run that hangs; -o: its child does not hold the lock.
        let mut hung = std::process::Command::new("flock")
            .arg("-o")
            .arg(&path)
            .args(["sh", "-c", "echo \"$PPID 1000\" >\"$0\"; exec sleep 100"])
            .arg(&path)
            .process_group(0)
            .spawn()
            .unwrap();

        while !fs::read_to_string(&path).is_ok_and(|text| text.ends_with('\n')) {
            std::thread::sleep(Duration::from_millis(10));
        }
        assert_matches!(busy(RunLock::take(&path, 1500, false)), RunLockError::Running { .. });

        let pid = i32::try_from(hung.id()).unwrap();
        let taker = std::thread::spawn(move || RunLock::take(&path, 1000 + EXPIRE_AFTER, false));
        assert!(!hung.wait().unwrap().success());
        assert_eq!(taker.join().unwrap().unwrap().ended, Some(pid));
    }
}
