//! SIGCHLD as a descriptor, for a loop that polls other things as well.

use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

use signal_hook::SigId;
use signal_hook::consts::SIGCHLD;

/// Readable when a child process has exited.
pub(super) struct ChildExitWatcher {
    receiver: UnixStream,
    id: SigId,
}

impl ChildExitWatcher {
    pub fn new() -> io::Result<Self> {
        let (receiver, sender) = UnixStream::pair()?;
        receiver.set_nonblocking(true)?;
        let id = signal_hook::low_level::pipe::register(SIGCHLD, sender)?;
        Ok(ChildExitWatcher { receiver, id })
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.receiver.as_fd()
    }

    /// Whether any child has exited since the last call.
    pub fn any_exited(&mut self) -> bool {
        let mut buffer = [0; 256];
        let mut any = false;
        while matches!(self.receiver.read(&mut buffer), Ok(1..)) {
            any = true;
        }
        any
    }
}

impl Drop for ChildExitWatcher {
    fn drop(&mut self) {
        signal_hook::low_level::unregister(self.id);
    }
}
