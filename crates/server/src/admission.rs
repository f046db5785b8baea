//! Connection limits: how many clients may be connected, before and after authentication.
//!
//! Connections that are not authenticated yet have slots of their own, as with MaxStartups of sshd_config(5), so
//! strangers cannot use up MaxConnections. One client network gets at most half of these slots. When they run out, the
//! oldest connections are closed.

use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, Ipv6Addr, Shutdown, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Threads that reject clients as "too busy" at the same time. A flood must not cost more threads than that: further
/// connections are closed without an alert.
const MAX_REJECTING: usize = 32;
/// Slots before authentication, or MaxConnections where that is more. A handshake takes milliseconds, so many clients
/// that start together pass through these slots even when MaxConnections is small.
const MIN_UNAUTHENTICATED: usize = 128;
/// A connection that is not authenticated after this time may be closed to free its slot. A client that works needs
/// less.
const EVICTION_AGE: Duration = Duration::from_secs(1);
/// Connections closed for one newcomer. More than one, so that a flood of silent clients is cleared faster than it
/// grows.
const EVICTION_BATCH: usize = 8;

/// The network that counts as one client: an IPv4 address or an IPv6 /64, of which one host can use every address.
pub(super) fn client_network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(v6) => Ipv6Addr::from(u128::from(v6) & !u128::from(u64::MAX)).into(),
    }
}

/// An address and the fingerprint of the key that was proved from it. Hosts behind NAT share the address, members of a cluster the key.
pub(super) type ClientId = (IpAddr, String);

#[derive(Default)]
pub(super) struct ConnectionLimiter {
    slots: Mutex<Slots>,
    released: Condvar,
}

/// The slots in use.
#[derive(Default)]
struct Slots {
    authenticated: usize,
    /// By the serial number of the connection, so the oldest comes first.
    unauthenticated: BTreeMap<u64, Unauthenticated>,
    next_number: u64,
    rejecting: usize,
    /// The connected clients that are limited to one connection; see [`ConnectionSlot::claim`].
    exclusive: HashSet<ClientId>,
}

struct Unauthenticated {
    network: IpAddr,
    since: Instant,
    /// The handle through which the connection is evicted. `None` if it cannot be evicted, or has been already.
    tcp: Option<TcpStream>,
}

impl Slots {
    /// Closes the oldest connections, of one network or of all, that are older than [`EVICTION_AGE`].
    fn evict(&mut self, network: Option<IpAddr>, now: Instant) {
        let overdue = self
            .unauthenticated
            .values_mut()
            .take_while(|waiting| now.saturating_duration_since(waiting.since) >= EVICTION_AGE)
            .filter(|waiting| waiting.tcp.is_some() && network.is_none_or(|network| network == waiting.network));
        for waiting in overdue.take(EVICTION_BATCH) {
            if let Some(tcp) = waiting.tcp.take() {
                // Its thread wakes up and releases the slot.
                let _ = tcp.shutdown(Shutdown::Both);
            }
        }
    }
}

/// The answer to a request for a slot.
pub(super) enum Admission {
    Granted(ConnectionSlot),
    /// No slot is free now, but one may be in a moment.
    Retry,
    /// MaxConnections is reached.
    Full,
}

enum SlotKind {
    Rejecting,
    Unauthenticated(u64),
    Authenticated,
}

/// The right to be connected. Dropping it releases the slot, also after a panic.
pub(super) struct ConnectionSlot {
    limiter: Arc<ConnectionLimiter>,
    kind: SlotKind,
    /// The client of which this is the only connection.
    exclusive: Option<ClientId>,
}

impl ConnectionLimiter {
    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn slot(self: &Arc<Self>, kind: SlotKind) -> ConnectionSlot {
        ConnectionSlot {
            limiter: Arc::clone(self),
            kind,
            exclusive: None,
        }
    }

    /// A slot for a connection that is not authenticated. Without `tcp` the connection cannot be evicted.
    pub fn request_slot(
        self: &Arc<Self>,
        max_connections: usize,
        address: IpAddr,
        tcp: Option<&TcpStream>,
        now: Instant,
    ) -> Admission {
        let mut slots = self.slots();
        if slots.authenticated >= max_connections {
            return Admission::Full;
        }

        let max_unauthenticated = MIN_UNAUTHENTICATED.max(max_connections);
        let network = client_network(address);
        let from_same_network = slots
            .unauthenticated
            .values()
            .filter(|waiting| waiting.network == network)
            .count();
        // If this network has used up its half of the slots, only its own connections are evicted. If all slots are taken, those of any
        // network are. The evicted connections release their slots a moment later, so the caller must retry.
        if from_same_network >= max_unauthenticated / 2 {
            slots.evict(Some(network), now);
            return Admission::Retry;
        }
        if slots.unauthenticated.len() >= max_unauthenticated {
            slots.evict(None, now);
            return Admission::Retry;
        }

        let number = slots.next_number;
        slots.next_number += 1;
        let waiting = Unauthenticated {
            network,
            since: now,
            tcp: tcp.and_then(|tcp| tcp.try_clone().ok()),
        };
        slots.unauthenticated.insert(number, waiting);
        Admission::Granted(self.slot(SlotKind::Unauthenticated(number)))
    }

    /// A slot for rejecting a client because the server is full; `None` when too many are being rejected already.
    pub fn request_rejecting_slot(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let mut slots = self.slots();
        if slots.rejecting >= MAX_REJECTING {
            return None;
        }
        slots.rejecting += 1;
        Some(self.slot(SlotKind::Rejecting))
    }

    /// Connections with a slot, authenticated or not.
    #[cfg(test)]
    pub fn connected(&self) -> usize {
        let slots = self.slots();
        slots.authenticated + slots.unauthenticated.len()
    }
}

impl ConnectionSlot {
    /// Counts the connection against MaxConnections from now on. `false` when that is reached.
    pub fn authenticate(&mut self, max_connections: usize) -> bool {
        let mut slots = self.limiter.slots();
        if slots.authenticated >= max_connections {
            return false;
        }
        slots.authenticated += 1;
        if let SlotKind::Unauthenticated(number) = self.kind {
            slots.unauthenticated.remove(&number);
        }
        self.kind = SlotKind::Authenticated;
        true
    }

    /// Makes this the only connection of a client. `false` when another one does not end within `timeout`.
    pub fn claim(&mut self, client: ClientId, timeout: Duration) -> bool {
        let slots = self.limiter.slots();
        // When a client reconnects, its earlier connection may still be ending here.
        let (mut slots, waited) = self
            .limiter
            .released
            .wait_timeout_while(slots, timeout, |slots| slots.exclusive.contains(&client))
            .unwrap_or_else(PoisonError::into_inner);
        if waited.timed_out() {
            return false;
        }
        slots.exclusive.insert(client.clone());
        self.exclusive = Some(client);
        true
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut slots = self.limiter.slots();
        match self.kind {
            SlotKind::Rejecting => slots.rejecting -= 1,
            SlotKind::Unauthenticated(number) => {
                slots.unauthenticated.remove(&number);
            }
            SlotKind::Authenticated => slots.authenticated -= 1,
        }
        if let Some(client) = &self.exclusive {
            slots.exclusive.remove(client);
        }
        drop(slots);
        self.limiter.released.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::net::TcpListener;

    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (near, listener.accept().unwrap().0)
    }

    fn request(
        limiter: &Arc<ConnectionLimiter>,
        from: IpAddr,
        tcp: &TcpStream,
        now: Instant,
    ) -> Option<ConnectionSlot> {
        match limiter.request_slot(10, from, Some(tcp), now) {
            Admission::Granted(slot) => Some(slot),
            _ => None,
        }
    }

    #[test]
    fn one_network_gets_half_of_slots() {
        let limiter = Arc::new(ConnectionLimiter::default());
        let (_near, far) = pair();
        let now = Instant::now();
        let from = |n: u32| IpAddr::from(Ipv6Addr::from((0x2001_0db8_u128 << 96) + u128::from(n)));
        let held: Vec<ConnectionSlot> = (0..100).filter_map(|n| request(&limiter, from(n), &far, now)).collect();
        assert_eq!(held.len(), MIN_UNAUTHENTICATED / 2);
        assert!(request(&limiter, "2001:db8:0:1::1".parse().unwrap(), &far, now).is_some());
        drop(held);
        assert!(request(&limiter, from(1), &far, now).is_some());
        assert_eq!(limiter.connected(), 0);
    }

    #[test]
    fn oldest_is_evicted_after_minimum_age() {
        let limiter = Arc::new(ConnectionLimiter::default());
        let (mut near, far) = pair();
        near.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        let (_other, others) = pair();
        let now = Instant::now();
        let from = |n: u32| IpAddr::from((0x0a00_0000 + n).to_be_bytes());
        let first = request(&limiter, from(0), &far, now);
        let held: Vec<ConnectionSlot> = (1..200)
            .filter_map(|n| request(&limiter, from(n), &others, now))
            .collect();
        assert_eq!(held.len() + 1, MIN_UNAUTHENTICATED);
        assert!(near.read(&mut [0]).is_err(), "nobody was hung up");
        assert!(request(&limiter, from(500), &far, now + EVICTION_AGE).is_none());
        assert_eq!(near.read(&mut [0]).unwrap(), 0);
        drop(first);
        assert!(request(&limiter, from(500), &far, now + EVICTION_AGE).is_some());
    }

    #[test]
    fn authentication_counts_against_max_connections() {
        let limiter = Arc::new(ConnectionLimiter::default());
        let (_near, far) = pair();
        let now = Instant::now();
        let mut first = request(&limiter, [10, 0, 0, 1].into(), &far, now).unwrap();
        let mut second = request(&limiter, [10, 0, 0, 2].into(), &far, now).unwrap();
        assert!(first.authenticate(1) && !second.authenticate(1));
        assert!(matches!(
            limiter.request_slot(1, [10, 0, 0, 3].into(), Some(&far), now),
            Admission::Full
        ));
        drop(first);
        assert!(second.authenticate(1));
    }

    #[test]
    fn each_key_at_an_address_has_one_connection() {
        let limiter = Arc::new(ConnectionLimiter::default());
        let (_near, far) = pair();
        let address = [10, 0, 0, 1].into();
        let mut first = request(&limiter, address, &far, Instant::now()).unwrap();
        let mut second = request(&limiter, address, &far, Instant::now()).unwrap();
        let timeout = Duration::from_millis(20);
        let client = |key: &str| (address, key.to_string());
        assert!(first.claim(client("a"), timeout) && !second.claim(client("a"), timeout));
        let mut neighbour = request(&limiter, address, &far, Instant::now()).unwrap();
        assert!(neighbour.claim(client("b"), timeout));
        drop(first);
        assert!(second.claim(client("a"), timeout));
    }
}
