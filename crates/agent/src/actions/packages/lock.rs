//! Waits for another package manager, such as unattended-upgrades.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bstr::ByteSlice;

use super::error::{Output, PackageError};
use crate::Run;

/// How long all commands of the action wait in total.
const LIMIT: Duration = Duration::from_secs(600);
const RETRY: Duration = Duration::from_secs(2);
/// What apt, dpkg and zypper print if they are locked out. dnf and yum wait by themselves.
const MESSAGES: [&str; 3] = [
    "Could not get lock",
    "locked by another process",
    "System management is locked",
];

/// The time that has been spent waiting.
#[derive(Default)]
pub(super) struct LockWait(Cell<Duration>);

impl LockWait {
    /// Repeats a command while another process holds a lock. A dry run does not wait.
    pub fn retry(
        &self,
        run: &mut Run<'_>,
        mut attempt: impl FnMut(&mut Run<'_>) -> Result<Output, PackageError>,
    ) -> Result<Output, PackageError> {
        loop {
            let start = Instant::now();
            let waited = self.0.get();
            let output = attempt(run)?;
            if output.status == 0 || !MESSAGES.iter().any(|text| output.contains(text)) {
                return Ok(output);
            }
            if run.effects.dry || waited >= LIMIT {
                return Err(PackageError::Locked(output));
            }
            if waited.is_zero() {
                run.effects.report.inform("Waiting for another package manager");
            }
            std::thread::sleep(RETRY);
            self.0.set(waited + start.elapsed());
        }
    }

    /// Whether a line of output only repeats that the lock is taken.
    pub fn is_repetition(&self, line: &[u8]) -> bool {
        let after = ["Unable to acquire", "Unable to lock", "removing the lock file"];
        !self.0.get().is_zero() && MESSAGES.iter().chain(&after).any(|text| line.contains_str(text))
    }
}
