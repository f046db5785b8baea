//! How often the kernel repeats what a TCP peer has not acknowledged.

use std::mem::size_of;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

use nix::libc;

/// `TCP_RTO_MAX_MS` of linux/tcp.h: Linux 6.15 and later.
const TCP_RTO_MAX_MS: libc::c_int = 44;

/// Limits the interval between two retransmissions, which otherwise doubles each time: after an interruption of ten seconds the next
/// one could be six seconds away. The limit must be at least a second. Returns false if the kernel does not accept it.
#[allow(unsafe_code)]
pub fn limit_interval(tcp: BorrowedFd<'_>, limit: Duration) -> bool {
    let Ok(limit) = libc::c_int::try_from(limit.as_millis()) else {
        return false;
    };

    // SAFETY: the kernel reads one int, which is on our stack.
    let status = unsafe {
        libc::setsockopt(
            tcp.as_raw_fd(),
            libc::IPPROTO_TCP,
            TCP_RTO_MAX_MS,
            (&raw const limit).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };
    status == 0
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn other_sockets_and_short_limits_are_refused() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let second = Duration::from_secs(1);
        let release = nix::sys::utsname::uname().unwrap();
        let release = release.release().to_string_lossy().into_owned();
        let mut numbers = release.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
        let new = (numbers.next(), numbers.next()) >= (Some(6), Some(15));
        assert_eq!(limit_interval(tcp.as_fd(), second), new);
        assert!(!limit_interval(tcp.as_fd(), second / 100));
        assert!(!limit_interval(UdpSocket::bind("127.0.0.1:0").unwrap().as_fd(), second));
    }
}
