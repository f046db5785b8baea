//! Advisory locks on open files, see flock(2). A lock ends when its file is closed, and so with its process.

#![expect(clippy::disallowed_methods, reason = "this is the one implementation")]

use std::fs::{File, TryLockError};
use std::io;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(50);

/// Takes an exclusive lock, however long that takes.
pub fn exclusive(file: &File) -> io::Result<()> {
    file.lock()
}

/// Takes a shared lock, however long that takes.
pub fn shared(file: &File) -> io::Result<()> {
    file.lock_shared()
}

/// Takes an exclusive lock without waiting. False: somebody else has a lock.
pub fn try_exclusive(file: &File) -> io::Result<bool> {
    was_taken(file.try_lock())
}

/// As [`try_exclusive`], but waits up to this long.
pub fn exclusive_within(file: &File, limit: Duration) -> io::Result<bool> {
    super::wait::try_until(limit, INTERVAL, || try_exclusive(file))
}

/// Whether somebody has an exclusive lock. To find out, it holds a shared one for a moment.
pub fn is_held(file: File) -> io::Result<bool> {
    Ok(!was_taken(file.try_lock_shared())?)
}

fn was_taken(result: Result<(), TryLockError>) -> io::Result<bool> {
    match result {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Unlocks its file when it is dropped. Closing is not always enough: a forked child shares the lock until it calls exec.
#[derive(Debug)]
pub struct LockGuard(pub File);

impl Drop for LockGuard {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}
