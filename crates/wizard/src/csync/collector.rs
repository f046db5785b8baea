//! The log collector of a highly available master. It runs beside the package's service, and its failure never moves the package.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use dsau_base::sys::{Paths, child, wait};
use dsau_logs::store::Store;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::site::clog::PACKAGE_DIR;

/// The time between two checks of whether there are hosts to collect from.
const INTERVAL: Duration = Duration::from_secs(1);
const RESTART_DELAY: Duration = Duration::from_secs(10);
/// How long clogd may take to end. It counts towards SERVICE_HALT_TIMEOUT in csync.conf, and a kill loses nothing.
const HALT_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps clogd(8) running during `serve`, whenever the package's file system has a log directory with hosts.
pub fn with_collector<T>(paths: &Paths, mount: &Path, serve: impl FnOnce() -> T) -> T {
    let store = Store::at(mount.join(PACKAGE_DIR));
    let stop = AtomicBool::new(false);
    // Waits for at most `time`, and returns whether `serve` has ended.
    let halts_within = |time| wait::until(time, Duration::from_millis(100), || stop.load(Ordering::Relaxed));
    thread::scope(|scope| {
        scope.spawn(|| {
            while !halts_within(INTERVAL) {
                if store.is_in_use()
                    && !store.is_collecting()
                    && let Err(error) = collect(paths, &store, &halts_within)
                {
                    ::log::warn!("clogd is not running: {error}");
                    halts_within(RESTART_DELAY);
                }
            }
        });
        let result = serve();
        stop.store(true, Ordering::Relaxed);
        result
    })
}

/// Runs clogd until it is no longer needed.
fn collect(paths: &Paths, store: &Store, halts_within: &dyn Fn(Duration) -> bool) -> io::Result<()> {
    let mut clogd = Command::new(paths.opt().join("sbin/clogd"))
        .arg("--directory")
        .arg(store.dir())
        .stdin(Stdio::null())
        .spawn()?;
    while !halts_within(INTERVAL) && store.is_in_use() {
        if let Some(status) = clogd.try_wait()? {
            return Err(io::Error::other(format!(
                "it has ended with status {}",
                child::code(status)
            )));
        }
    }

    if let Ok(pid) = i32::try_from(clogd.id()) {
        let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
    }
    if child::wait(&mut clogd, HALT_TIMEOUT)?.is_none() {
        child::kill(&mut clogd)?;
    }
    Ok(())
}
