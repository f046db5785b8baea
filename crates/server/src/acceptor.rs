//! The accept loop. A connection gets a thread when its first TLS record is complete and a slot is free.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::epoll::Epoll;
use nix::sys::resource::{Resource, getrlimit};

use super::admission::{Admission, ConnectionLimiter, ConnectionSlot};
use super::pending::PendingConnections;
use super::reject::log_server_full;
use super::threads;
use super::timeouts::{REJECT, Timeouts};
use dsau_transfer::tls::refuse;

/// Pending connections may use a quarter of the descriptors, but no more than this many.
const MAX_PENDING: u64 = 4096;
/// Connections accepted before readiness is polled again, so that none is evicted whose data has already arrived.
const ACCEPT_BATCH: usize = 64;
/// Batches in one call of [`Acceptor::accept`]: the caller has other work during a flood too.
const MAX_BATCHES: usize = 64;
/// How often silent connections are looked for.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);
/// How soon connections that wait for a slot are tried again.
pub(super) const SLOT_RETRY: Duration = Duration::from_millis(20);
/// How long to wait after accept(2) has failed, perhaps for want of descriptors.
pub(super) const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Serves one connection on its own thread.
pub(super) type ServeConnection = Arc<dyn Fn(ConnectionSlot, TcpStream, IpAddr) + Send + Sync>;

pub(super) struct Acceptor {
    listener: TcpListener,
    limiter: Arc<ConnectionLimiter>,
    pending: Mutex<PendingQueue>,
    epoll: Arc<Epoll>,
}

struct PendingQueue {
    connections: PendingConnections,
    last_expiry: Instant,
}

impl Acceptor {
    pub fn new(listener: TcpListener) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let (descriptors, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
        let max_pending = usize::try_from((descriptors / 4).min(MAX_PENDING)).unwrap_or_default();
        Self::with_max_pending(listener, max_pending)
    }

    fn with_max_pending(listener: TcpListener, max_pending: usize) -> io::Result<Self> {
        let connections = PendingConnections::new(&listener, max_pending)?;
        Ok(Acceptor {
            epoll: connections.epoll(),
            pending: Mutex::new(PendingQueue {
                connections,
                last_expiry: Instant::now(),
            }),
            limiter: Arc::default(),
            listener,
        })
    }

    pub fn listener(&self) -> &TcpListener {
        &self.listener
    }

    pub fn limiter(&self) -> Arc<ConnectionLimiter> {
        Arc::clone(&self.limiter)
    }

    /// Readable when [`Acceptor::accept`] has work.
    pub fn readiness_fd(&self) -> BorrowedFd<'_> {
        self.epoll.0.as_fd()
    }

    fn pending(&self) -> MutexGuard<'_, PendingQueue> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(test)]
    pub fn connected(&self) -> usize {
        self.served() + self.pending().connections.len()
    }

    /// Connections that have a thread.
    #[cfg(test)]
    pub fn served(&self) -> usize {
        self.limiter.connected()
    }

    /// Accepts the waiting connections and starts a thread for each one that is ready and gets a slot. Returns the time
    /// after which it must be called again even if the descriptor is not readable.
    pub fn accept(&self, max_connections: usize, timeouts: &Timeouts, serve: &ServeConnection) -> Option<Duration> {
        let mut guard = self.pending();
        let PendingQueue {
            connections,
            last_expiry,
        } = &mut *guard;
        let now = Instant::now();
        for _ in 0..MAX_BATCHES {
            let more = self.accept_batch(connections, now);
            if let Err(error) = connections.poll(now) {
                ::log::error!("cannot wait for connections: {error}");
            }

            // Ask for a slot for each ready connection. `None` leaves it in the queue, until it has waited too long.
            let answered = connections.take_ready(&mut |pending| {
                let admission = self
                    .limiter
                    .request_slot(max_connections, pending.address, Some(&pending.tcp), now);
                match admission {
                    Admission::Retry if now.saturating_duration_since(pending.ready_since()) < timeouts.slot => None,
                    answer => Some(answer),
                }
            });
            for (pending, admission) in answered {
                let slot = match admission {
                    Admission::Granted(slot) => Some(slot),
                    Admission::Retry | Admission::Full => None,
                };
                self.start_thread(max_connections, pending.tcp, pending.address, slot, serve);
            }

            if !more {
                break;
            }
        }

        if now.saturating_duration_since(*last_expiry) >= EXPIRY_INTERVAL {
            *last_expiry = now;
            let cutoff = now.checked_sub(timeouts.handshake);
            match cutoff.and_then(|cutoff| connections.expire(cutoff)) {
                Some((1, last)) => ::log::warn!("{last}: refused: handshake timed out"),
                Some((count, last)) => {
                    ::log::warn!("{last}: refused: handshake timed out (and {} more like it)", count - 1);
                }
                None => {}
            }
        }

        match connections.len() {
            0 => None,
            _ if connections.has_ready() => Some(SLOT_RETRY),
            _ => Some(EXPIRY_INTERVAL),
        }
    }

    /// Accepts up to [`ACCEPT_BATCH`] connections. Returns whether there may be more.
    fn accept_batch(&self, connections: &mut PendingConnections, now: Instant) -> bool {
        for _ in 0..ACCEPT_BATCH {
            let accepted = match self.listener.accept() {
                Ok((tcp, from)) => connections.add(tcp, from.ip().to_canonical(), now),
                Err(e) => Err(e),
            };
            match accepted {
                Ok(()) => {}
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) if e.kind() == ErrorKind::WouldBlock => return false,
                Err(e) => {
                    ::log::warn!("cannot accept a connection: {e}");
                    thread::sleep(ACCEPT_RETRY);
                    return false;
                }
            }
        }
        true
    }

    /// Serves the connection if it has a slot. Otherwise tells the client that the server is full.
    fn start_thread(
        &self,
        max_connections: usize,
        tcp: TcpStream,
        address: IpAddr,
        slot: Option<ConnectionSlot>,
        serve: &ServeConnection,
    ) {
        if tcp.set_nonblocking(false).is_err() {
            return;
        }

        // A rejection needs a slot of its own kind. Without one, the connection is closed without an answer.
        let is_full = slot.is_none();
        let Some(slot) = slot.or_else(|| self.limiter.request_rejecting_slot()) else {
            return;
        };

        let serve = Arc::clone(serve);
        threads::spawn(address, move || {
            if is_full {
                log_server_full(address, max_connections);
                refuse(tcp, is_full, REJECT);
                drop(slot);
            } else {
                serve(slot, tcp, address);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::socket::{self, AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage};
    use std::io::Write;
    use std::net::SocketAddr;
    use std::os::fd::AsRawFd;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn ready_clients_are_served_when_pending_queue_is_small() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        socket::listen(&listener, Backlog::MAXALLOWABLE).unwrap();
        let here = SockaddrStorage::from(listener.local_addr().unwrap());
        let acceptor = Acceptor::with_max_pending(listener, 2 * ACCEPT_BATCH).unwrap();

        // Each from its own address, so that no network limit applies.
        let clients: Vec<TcpStream> = (1..=250)
            .flat_map(|n| [[127, 2, 0, n], [127, 2, 1, n], [127, 2, 2, n]])
            .map(|from| {
                let fd = socket::socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).unwrap();
                let from = SocketAddr::new(from.into(), 0);
                socket::bind(fd.as_raw_fd(), &SockaddrStorage::from(from)).unwrap();
                socket::connect(fd.as_raw_fd(), &here).unwrap();
                let mut tcp = TcpStream::from(fd);
                tcp.write_all(b"a word").unwrap();
                tcp
            })
            .collect();

        let served = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&served);
        let serve: ServeConnection = Arc::new(move |slot, _, _| {
            counted.fetch_add(1, Ordering::Relaxed);
            drop(slot);
        });
        let until = Instant::now() + Duration::from_secs(10);
        while served.load(Ordering::Relaxed) < clients.len() && Instant::now() < until {
            acceptor.accept(10_000, &Timeouts::default(), &serve);
            thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(served.load(Ordering::Relaxed), clients.len());
    }
}
