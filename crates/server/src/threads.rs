//! One thread for each connection that is served.

use std::net::IpAddr;
use std::thread;

/// Bytes of stack. A directory walk recurses once for each level.
pub(super) const STACK_SIZE: usize = 1024 * 1024;

/// Runs `work` on a thread for a client; without one the connection is dropped, and the log says so.
pub(super) fn spawn(address: IpAddr, work: impl FnOnce() + Send + 'static) {
    let thread = thread::Builder::new()
        .name("client".to_string())
        .stack_size(STACK_SIZE)
        .spawn(work);
    if let Err(error) = thread {
        ::log::error!("{address}: refused: cannot start a thread: {error}");
    }
}
