//! Opens the TCP connection to a server, whose address may be moving to another node of a cluster.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrStorage, bind, connect as connect_socket, setsockopt, socket, sockopt,
};
use nix::sys::time::TimeVal;

use super::Options;

/// The kernel needs longer than this to give up on an address in the local network: it sends three probes, one per second.
const NEIGHBOUR_SEARCH: Duration = Duration::from_secs(1);

/// How long one attempt to reach a near server lasts. The kernel sends its first packet again after a second, and then at growing
/// intervals. Short attempts avoid those long intervals, so the server is called about every second. An attempt ends shortly before the
/// kernel's next packet, so that it does not succeed while it is being closed.
const NEAR_ATTEMPT: Duration = Duration::from_millis(1800);

/// Connects to an address. While the address moves between the nodes of a cluster, no host has it, so attempts that fail for this reason
/// are repeated until the time limit. Any other error is returned at once. `is_near`: the server has answered quickly before.
pub fn open(address: SocketAddr, options: &Options, is_near: bool) -> io::Result<TcpStream> {
    let began = Instant::now();
    let mut previous = None;
    loop {
        let attempt_began = Instant::now();
        let timeout = attempt_timeout(options.connect, began.elapsed(), is_near);
        match attempt(address, options.bind, timeout) {
            Err(error)
                if is_absent(error.kind(), attempt_began.elapsed(), previous) && began.elapsed() < options.connect =>
            {
                previous = Some(error.kind());
            }
            result => return result,
        }
    }
}

/// The time for the next attempt. A distant server gets all that is left. For a near one, the first attempt gets half of the limit, since
/// the line may have become congested; later attempts get [`NEAR_ATTEMPT`] each.
fn attempt_timeout(limit: Duration, elapsed: Duration, is_near: bool) -> Duration {
    let left = limit.saturating_sub(elapsed).max(Duration::from_millis(1));
    if is_near {
        (limit / 2).saturating_sub(elapsed).max(NEAR_ATTEMPT).min(left)
    } else {
        left
    }
}

/// Whether an attempt, which failed `after` this time, did so because no host has the address. A timeout counts as that.
///
/// "Host unreachable" has two causes. A router or a firewall reports it at once, and that is final. The kernel reports it when its search
/// for the host has failed, which takes longer than [`NEIGHBOUR_SEARCH`]. If the `previous` attempt timed out, that search may have begun
/// earlier, so a quick error counts too.
fn is_absent(error: ErrorKind, after: Duration, previous: Option<ErrorKind>) -> bool {
    match error {
        ErrorKind::HostUnreachable => after > NEIGHBOUR_SEARCH || previous == Some(ErrorKind::TimedOut),
        other => other == ErrorKind::TimedOut,
    }
}

fn attempt(address: SocketAddr, from: Option<IpAddr>, timeout: Duration) -> io::Result<TcpStream> {
    let Some(from) = from else {
        return TcpStream::connect_timeout(&address, timeout);
    };

    let family = match address {
        SocketAddr::V4(_) => AddressFamily::Inet,
        SocketAddr::V6(_) => AddressFamily::Inet6,
    };
    let fd = socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    bind(fd.as_raw_fd(), &SockaddrStorage::from(SocketAddr::new(from, 0)))?;

    // On Linux the send timeout also limits connect(2).
    let seconds = i64::try_from(timeout.as_secs()).unwrap_or(i64::MAX);
    let limit = TimeVal::new(seconds, i64::from(timeout.subsec_micros()));
    setsockopt(&fd, sockopt::SendTimeout, &limit)?;
    loop {
        match connect_socket(fd.as_raw_fd(), &SockaddrStorage::from(address)) {
            Ok(()) => return Ok(TcpStream::from(fd)),
            // connect(2) continues when it is called again.
            Err(Errno::EINTR) => {}
            Err(Errno::EINPROGRESS | Errno::EALREADY) => return Err(ErrorKind::TimedOut.into()),
            Err(errno) => return Err(errno.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use nix::sys::socket::{Backlog, listen};

    use super::*;

    /// A server whose queue is full, so that the kernel drops further calls, and the connection that fills it.
    fn silent_server() -> (TcpListener, TcpStream) {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        listen(&server, Backlog::new(0).unwrap()).unwrap();
        let first = TcpStream::connect(server.local_addr().unwrap()).unwrap();
        (server, first)
    }

    fn options(millis: u64, bind: Option<IpAddr>) -> Options {
        Options {
            connect: Duration::from_millis(millis),
            bind,
            ..Options::default()
        }
    }

    #[test]
    fn near_server_is_reached_if_it_returns_before_the_limit() {
        std::thread::scope(|scope| {
            for bind in [None, Some(IpAddr::from([127, 0, 0, 1]))] {
                scope.spawn(move || {
                    let (server, _first) = silent_server();
                    let address = server.local_addr().unwrap();
                    // The kernel alone calls after 7 s, and then not before 11 s.
                    let client = scope.spawn(move || open(address, &options(10_900, bind), true));
                    std::thread::sleep(Duration::from_millis(7_700));
                    server.accept().unwrap();
                    let tcp = client.join().unwrap().unwrap();
                    assert_eq!(server.accept().unwrap().1, tcp.local_addr().unwrap());
                });
            }
        });
    }

    #[test]
    fn silence_ends_at_the_limit_and_refusal_is_final() {
        let (server, _first) = silent_server();
        let address = server.local_addr().unwrap();
        let began = Instant::now();
        let error = open(address, &options(2_500, None), true).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert!(began.elapsed() >= Duration::from_millis(2_500));
        drop(server);
        let error = open(address, &options(3_600_000, None), true).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    }

    #[test]
    fn slow_lines_get_half_of_the_limit_or_all() {
        let millis = Duration::from_millis;
        for (limit, elapsed, near, far) in [
            (10_000, 0, 5_000, 10_000),
            (60_000, 3_000, 27_000, 57_000),
            (10_000, 5_000, 1_800, 5_000),
            (10_000, 9_000, 1_000, 1_000),
            (10_000, 11_000, 1, 1),
        ] {
            let timeouts = [true, false].map(|is_near| attempt_timeout(millis(limit), millis(elapsed), is_near));
            assert_eq!(timeouts, [millis(near), millis(far)], "{elapsed} of {limit}");
        }
    }

    #[test]
    fn repeated_rejection_is_final() {
        use ErrorKind::{HostUnreachable, TimedOut};
        assert!(!is_absent(HostUnreachable, Duration::ZERO, None));
        assert!(!is_absent(HostUnreachable, Duration::ZERO, Some(HostUnreachable)));
        assert!(is_absent(HostUnreachable, Duration::ZERO, Some(TimedOut)));
        assert!(is_absent(HostUnreachable, 3 * NEIGHBOUR_SEARCH, Some(HostUnreachable)));
    }
}
