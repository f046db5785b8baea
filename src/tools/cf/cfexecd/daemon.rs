//! The daemon: follows the schedule and reports to the service manager. Each run is a separate process, so a hanging
//! agent does not stop the daemon; the next run ends it after its time limit.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use jiff::ZonedDateTime;
use log::{error, info, warn};
use sd_notify::NotifyState;

use super::{Scheduler, log_errors};
use crate::sched::Settings;
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::pid_file::PidFile;

/// Longest sleep between two checks of the clock.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// The main loop: starts a run in each minute of the schedule.
pub(super) fn run(scheduler: &Scheduler, pid_file: &PidFile, foreground: bool) -> Result<Exit, Fail> {
    let stop = Arc::new(AtomicBool::new(false));
    let reread = Arc::new(AtomicBool::new(false));
    for (signal, flag) in [
        (signal_hook::consts::SIGTERM, &stop),
        (signal_hook::consts::SIGINT, &stop),
        (signal_hook::consts::SIGHUP, &reread),
    ] {
        signal_hook::flag::register(signal, Arc::clone(flag))
            .map_err(|e| Fail::new(Exit::Internal, "cannot handle signals").because(e))?;
    }

    pid_file.note();
    let mut policy = Policy::default();
    let mut manager = ServiceManager::new();
    let mut runs: Vec<Child> = Vec::new();
    let mut minute = None;
    info!("running on schedule");
    while !stop.load(Ordering::Relaxed) {
        if reread.swap(false, Ordering::Relaxed) {
            policy.forget();
        }

        let now = ZonedDateTime::now();
        // The loop runs about every second, but the schedule is consulted only when a new minute has begun.
        let current_minute = |settings: &Settings| settings.clock(&scheduler.host, &now).timestamp().as_second() / 60;
        if minute != Some(current_minute(&policy.settings)) {
            let settings = policy.settings(scheduler, &now);
            minute = Some(current_minute(settings));
            if settings.due(&scheduler.host, &settings.clock(&scheduler.host, &now)) {
                match start(scheduler, foreground) {
                    Ok(child) => runs.push(child),
                    Err(failed) => error!("cannot start a run: {failed}"),
                }
            }
        }

        // Reap the runs that have ended.
        let started_runs = runs.len();
        runs.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        if runs.len() < started_runs {
            // The agent may have fetched a new policy.
            policy.forget();
        }
        manager.report(!runs.is_empty(), &now);
        pause(manager.sleep_time());
    }

    // A run in progress is left running. It does not need the daemon, because it stores its output itself.
    let _ = sd_notify::notify(&[NotifyState::Stopping]);
    info!("ends");
    let _ = fs::remove_file(pid_file.path());
    Ok(Exit::Done)
}

/// Starts this program again, in its own process group.
fn start(scheduler: &Scheduler, foreground: bool) -> std::io::Result<Child> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("cfexecd");
    // There is no standard error in the background; `-1` logs to syslog.
    command.arg(if foreground { "-F" } else { "-1" });
    command
        .args(["--scheduled", "--keep", &scheduler.keep.to_string()])
        .args(&scheduler.verbosity);
    if scheduler.no_splay {
        command.arg("-q");
    }
    if scheduler.no_lock {
        command.arg("-K");
    }
    if let Some(path) = &scheduler.library_path {
        command.arg("-L").arg(path);
    }

    // Only the daemon talks to the service manager.
    for name in ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"] {
        command.env_remove(name);
    }
    command.stdin(Stdio::null()).process_group(0).spawn()
}

/// sd_notify(3): readiness, status and watchdog. The main loop sends the pings, so the service manager restarts a
/// daemon whose loop hangs.
struct ServiceManager {
    watchdog: Option<Duration>,
    pinged: Option<Instant>,
    /// The status that was sent last.
    sent_status: Option<String>,
    /// When the last run began, as text.
    last_start: Option<String>,
    running: bool,
}

impl ServiceManager {
    fn new() -> ServiceManager {
        let _ = sd_notify::notify(&[NotifyState::Ready]);
        ServiceManager {
            watchdog: sd_notify::watchdog_enabled(),
            pinged: None,
            sent_status: None,
            last_start: None,
            running: false,
        }
    }

    /// Called once per loop.
    fn report(&mut self, running: bool, now: &ZonedDateTime) {
        if running && !self.running {
            self.last_start = Some(now.strftime("%Y-%m-%d %H:%M:%S").to_string());
        }
        self.running = running;
        let status = match (&self.last_start, running) {
            (Some(last_start), true) => format!("running the agent since {last_start}"),
            (Some(last_start), false) => format!("waiting; the last run began {last_start}"),
            (None, _) => "waiting; no run yet".to_string(),
        };
        if self.sent_status.as_ref() != Some(&status) {
            let _ = sd_notify::notify(&[NotifyState::Status(&status)]);
            self.sent_status = Some(status);
        }

        // Ping three times in each interval of the watchdog.
        if let Some(interval) = self.watchdog
            && self.pinged.is_none_or(|last_ping| last_ping.elapsed() * 3 >= interval)
        {
            let _ = sd_notify::notify(&[NotifyState::Watchdog]);
            self.pinged = Some(Instant::now());
        }
    }

    /// Longest sleep that keeps the watchdog satisfied.
    fn sleep_time(&self) -> Duration {
        self.watchdog.map_or(MAX_SLEEP, |interval| MAX_SLEEP.min(interval / 4))
    }
}

/// Sleeps; a signal ends it early.
fn pause(time: Duration) {
    let mut none: [nix::poll::PollFd<'_>; 0] = [];
    let time = nix::poll::PollTimeout::try_from(time).unwrap_or(nix::poll::PollTimeout::ZERO);
    let _ = nix::poll::poll(&mut none, time);
}

/// The settings of the policy, which are read again when one of its files changes. If the policy has errors, the previous settings stay.
#[derive(Default)]
struct Policy {
    settings: Settings,
    /// The files of the policy, with their modification times when it was read.
    seen: Vec<(PathBuf, Option<SystemTime>)>,
}

impl Policy {
    fn settings(&mut self, scheduler: &Scheduler, now: &ZonedDateTime) -> &Settings {
        // `seen` is empty before the first reading, and after `forget`.
        let changed = self.seen.is_empty() || self.seen.iter().any(|(path, time)| stamp(path) != *time);
        if changed {
            let mut files = vec![scheduler.paths.inputs().join("cfagent.conf")];
            match Settings::read(&scheduler.paths, &scheduler.host, now) {
                Ok(settings) => {
                    for fault in &settings.faults {
                        warn!("{fault}");
                    }
                    self.settings = settings;
                }
                Err(errors) => {
                    log_errors(&errors);
                    // Also watch a file that is imported for the first time, to notice its repair.
                    files.extend(errors.iter().map(|error| PathBuf::from(error.pos.file.as_ref())));
                }
            }

            files.extend(self.settings.files.iter().cloned());
            self.seen = files
                .into_iter()
                .map(|path| {
                    let time = stamp(&path);
                    (path, time)
                })
                .collect();
        }
        &self.settings
    }

    /// Makes the next call of [`Policy::settings`] read the policy again.
    fn forget(&mut self) {
        self.seen.clear();
    }
}

fn stamp(path: &PathBuf) -> Option<SystemTime> {
    fs::metadata(path).and_then(|meta| meta.modified()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_base::sys::Paths;
    use dsau_policy::facts::HostFacts;

    #[test]
    fn repaired_import_is_noticed() {
        let root = tempfile::tempdir().unwrap();
        let scheduler = Scheduler {
            paths: Paths::under(root.path()),
            host: HostFacts::default(),
            no_splay: true,
            no_lock: true,
            scheduled: false,
            keep: 0,
            library_path: None,
            verbosity: Vec::new(),
        };
        let inputs = scheduler.paths.inputs();
        fs::create_dir_all(&inputs).unwrap();
        fs::write(inputs.join("cfagent.conf"), "import:\n cf.main\n").unwrap();
        fs::write(inputs.join("cf.main"), "control:\n schedule = ( Min30\n").unwrap();

        let mut policy = Policy::default();
        let now = ZonedDateTime::now();
        let mut schedule = || -> Vec<String> {
            let settings = policy.settings(&scheduler, &now);
            settings.schedule.iter().map(|class| class.text().to_string()).collect()
        };
        assert_eq!(schedule(), ["Min00_05"]);
        fs::write(inputs.join("cf.main"), "control:\n schedule = ( Min30 )\n").unwrap();
        fs::File::options()
            .write(true)
            .open(inputs.join("cf.main"))
            .and_then(|file| file.set_modified(SystemTime::now() + Duration::from_secs(5)))
            .unwrap();
        assert_eq!(schedule(), ["Min30"]);
        // A later error keeps these settings.
        fs::write(inputs.join("cf.main"), "control:\n schedule = ( Min40\n").unwrap();
        assert_eq!(schedule(), ["Min30"]);
    }
}
