//! The fixtures of all integration tests.

#![allow(clippy::new_without_default)]

pub mod agent;
pub mod agent_once;
pub mod clock;
pub mod fake_ssh;
pub mod io_faults;
pub mod lab;
pub mod lab_site;
pub mod output;
pub mod policy;
pub mod power;
pub mod remote_copy;
pub mod server;
pub mod site;
pub mod wizard;
pub mod wizard_cluster;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub use dsau::sys::samples::write_program;
pub use nix::sys::signal::Signal;
use nix::unistd::{Pid, User, geteuid};
pub use testkit::{PATIENCE, project};

/// The program in `tests/helper`, for the parts of tests that need a process of their own.
pub const HELPER: &str = env!("DSAU_TEST_HELPER");

/// The directory with the `dsau` and `cfservd` that the lab and the packages get. The long scenarios set `DSAU_TEST_PROGRAMS` to that
/// of the optimized build.
pub fn programs() -> PathBuf {
    let own = Path::new(env!("CARGO_BIN_EXE_dsau")).parent().unwrap();
    std::env::var_os("DSAU_TEST_PROGRAMS").map_or_else(|| own.into(), PathBuf::from)
}

/// The name of a user who is not the one that runs the tests. That one may be `nobody`.
pub const OTHER_USER: &str = "somebody-else";

/// The account that runs the tests.
pub fn user() -> User {
    User::from_uid(geteuid()).unwrap().unwrap()
}

/// Sends a signal to a process, whose ID may be the content of a PID file.
pub fn kill(pid: impl Display, signal: Signal) -> nix::Result<()> {
    let pid = pid.to_string().trim().parse().map_err(|_| nix::Error::ESRCH)?;
    nix::sys::signal::kill(Pid::from_raw(pid), signal)
}

/// Waits until something is true. `what` completes the sentence "timed out waiting for".
#[track_caller]
pub fn wait_for(what: &str, mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < PATIENCE, "timed out waiting for {what}");
        pause(start);
    }
}

/// The pause before a condition is checked again. It grows with the wait, so that polling does not slow down what it waits for.
pub fn pause(start: Instant) {
    std::thread::sleep((start.elapsed() / 5).clamp(Duration::from_millis(10), Duration::from_secs(1)));
}
