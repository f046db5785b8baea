//! The fixtures of all integration tests.

#![allow(clippy::new_without_default)]

pub mod agent;
pub mod fake_ssh;
pub mod lab;
pub mod lab_site;
pub mod output;
pub mod policy;
pub mod power;
pub mod server;
pub mod sync;
pub mod wizard;
pub mod wizard_cluster;

use std::fmt::Display;
use std::time::{Duration, Instant};

pub use dsau::sys::samples::write_program;
pub use nix::sys::signal::Signal;
use nix::unistd::{Pid, User, geteuid};
pub use testkit::{PATIENCE, project};

/// The root directory of a machine. A wholly random name could end in W, which [`agent::Client::policy`] replaces.
pub fn new_root() -> tempfile::TempDir {
    tempfile::TempDir::with_suffix(".d").unwrap()
}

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
        std::thread::sleep(Duration::from_millis(10));
    }
}
