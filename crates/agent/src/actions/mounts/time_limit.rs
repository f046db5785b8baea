//! Access to file systems whose server may be dead: such a call hangs in the kernel.

use std::io;
use std::path::Path;
use std::time::Duration;

use dsau_base::sys::time_limit::DetachedCall;

/// Time limit for one path.
pub const LOOK: Duration = Duration::from_secs(10);

/// The result of `work`; none after the time limit.
pub fn within<T: Send + 'static>(limit: Duration, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    DetachedCall::start("mounts", work)?.wait(limit)
}

/// As `std::fs::metadata`; `TimedOut` if the file system does not answer.
pub fn look(path: &Path) -> io::Result<std::fs::Metadata> {
    let path = path.to_path_buf();
    within(LOOK, move || std::fs::metadata(path)).unwrap_or_else(|| Err(no_answer()))
}

pub fn no_answer() -> io::Error {
    let text = format!("its file system did not respond within {} s", LOOK.as_secs());
    io::Error::new(io::ErrorKind::TimedOut, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reachable_directory_is_read() {
        assert!(look(Path::new("/")).unwrap().is_dir());
    }
}
