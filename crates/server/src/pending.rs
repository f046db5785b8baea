//! Connections whose first TLS record is incomplete. Each costs a descriptor but no thread.
//!
//! When there are too many, the oldest incomplete one is closed. A client that works sends its ClientHello right after
//! it has connected, so its record is complete before its connection becomes the oldest.
//!
//! A connection is *ready* once that record is complete. It then stays here until it gets a slot (see `admission`).

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Instant;

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};

use super::admission::client_network;

/// The listener's number in epoll; connections have higher ones.
const LISTENER: u64 = 0;
/// Bytes that are peeked at. A longer record counts as complete: the thread can read the rest.
const MAX_PEEK: usize = 4096;
/// The record type "handshake" (RFC 8446, 5.1).
const HANDSHAKE: u8 = 0x16;
/// Bytes of a TLS record header: type, version, length.
const RECORD_HEADER: usize = 5;
/// After this many networks got no slot, the remaining ready connections are not tried in this pass.
const MAX_FULL_NETWORKS: usize = 8;

pub(super) struct PendingConnection {
    pub tcp: TcpStream,
    pub address: IpAddr,
    accepted: Instant,
    /// When its first record was complete; from then on it waits for a slot.
    ready: Option<Instant>,
}

impl PendingConnection {
    /// Since when it waits for a slot.
    pub fn ready_since(&self) -> Instant {
        self.ready.unwrap_or(self.accepted)
    }
}

pub(super) struct PendingConnections {
    epoll: Arc<Epoll>,
    /// By number, so the oldest comes first.
    connections: BTreeMap<u64, PendingConnection>,
    /// The numbers of those whose first record is complete.
    ready: Vec<u64>,
    per_network: HashMap<IpAddr, usize>,
    next_number: u64,
    max: usize,
}

impl PendingConnections {
    /// An empty queue for at most `max` connections. Its epoll watches the listener too.
    pub fn new(listener: &TcpListener, max: usize) -> io::Result<Self> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        epoll.add(listener, EpollEvent::new(EpollFlags::EPOLLIN, LISTENER))?;
        Ok(PendingConnections {
            epoll: Arc::new(epoll),
            connections: BTreeMap::new(),
            ready: Vec::new(),
            per_network: HashMap::new(),
            next_number: LISTENER + 1,
            max: max.max(4),
        })
    }

    /// Readable when a client has connected, sent something or hung up.
    pub fn epoll(&self) -> Arc<Epoll> {
        Arc::clone(&self.epoll)
    }

    pub fn len(&self) -> usize {
        self.connections.len()
    }

    /// Whether a connection waits for a slot.
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Adds a connection, and makes room first if necessary. If the network of the client holds a quarter of the queue, one of its
    /// connections is closed; otherwise, if the queue is full, one of any network. The oldest connection that was accepted before `now` and
    /// is not ready is chosen, or else the oldest.
    pub fn add(&mut self, tcp: TcpStream, address: IpAddr, now: Instant) -> io::Result<()> {
        let network = client_network(address);
        let is_network_crowded = self.per_network.get(&network).copied().unwrap_or(0) >= self.max / 4;
        if is_network_crowded || self.connections.len() >= self.max {
            let mut candidates = self
                .connections
                .iter()
                .filter(|(_, pending)| !is_network_crowded || client_network(pending.address) == network);
            // A connection that was accepted at `now` has not been polled yet: its data may be there already.
            let is_silent = |pending: &PendingConnection| pending.ready.is_none() && pending.accepted < now;
            let oldest_silent = candidates.clone().find(|(_, pending)| is_silent(pending));
            if let Some((&number, _)) = oldest_silent.or_else(|| candidates.next()) {
                drop(self.remove(number));
            }
        }

        tcp.set_nonblocking(true)?;
        let number = self.next_number;
        let events = EpollFlags::EPOLLIN | EpollFlags::EPOLLRDHUP | EpollFlags::EPOLLET;
        self.epoll.add(&tcp, EpollEvent::new(events, number))?;
        self.next_number += 1;
        *self.per_network.entry(network).or_default() += 1;

        let pending = PendingConnection {
            tcp,
            address,
            accepted: now,
            ready: None,
        };
        self.connections.insert(number, pending);
        Ok(())
    }

    fn remove(&mut self, number: u64) -> Option<PendingConnection> {
        let pending = self.connections.remove(&number)?;
        let network = client_network(pending.address);
        if let Some(count) = self.per_network.get_mut(&network) {
            *count -= 1;
            if *count == 0 {
                self.per_network.remove(&network);
            }
        }

        if pending.ready.is_some() {
            self.ready.retain(|ready| *ready != number);
        }

        // Closing would do, but a duplicate of the descriptor may exist.
        let _ = self.epoll.delete(&pending.tcp);
        Some(pending)
    }

    /// Finds out which connections are ready and which were closed by the client.
    pub fn poll(&mut self, now: Instant) -> io::Result<()> {
        let mut events = [EpollEvent::empty(); 256];
        loop {
            let count = match self.epoll.wait(&mut events, EpollTimeout::ZERO) {
                Ok(count) => count,
                Err(nix::errno::Errno::EINTR) => continue,
                Err(errno) => return Err(errno.into()),
            };
            for event in events.iter().take(count).filter(|event| event.data() != LISTENER) {
                self.handle_event(event.data(), event.events(), now);
            }
            if count < events.len() {
                return Ok(());
            }
        }
    }

    fn handle_event(&mut self, number: u64, events: EpollFlags, now: Instant) {
        let Some(pending) = self.connections.get_mut(&number) else {
            return;
        };

        let closed = events.intersects(EpollFlags::EPOLLRDHUP | EpollFlags::EPOLLHUP | EpollFlags::EPOLLERR);
        let mut start = [0; MAX_PEEK];
        let peeked = loop {
            match pending.tcp.peek(&mut start) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                peeked => break peeked,
            }
        };

        match peeked {
            Ok(count) if count > 0 && is_complete(start.get(..count).unwrap_or_default()) => {
                if pending.ready.is_none() {
                    pending.ready = Some(now);
                    self.ready.push(number);
                }
            }
            // The record, or the rest of it, may still arrive.
            Ok(1..) if !closed => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && !closed => {}
            // The client has hung up before the record was complete, or the connection has failed.
            _ => drop(self.remove(number)),
        }
    }

    /// Removes the ready connections for which `ask` has an answer, the oldest first. Once `ask` returns `None` for a
    /// connection, the other connections of the same client network are skipped.
    pub fn take_ready<T>(
        &mut self,
        ask: &mut dyn FnMut(&PendingConnection) -> Option<T>,
    ) -> Vec<(PendingConnection, T)> {
        let mut taken = Vec::new();
        let mut full_networks = Vec::new();
        for number in self.ready.clone() {
            let Some(pending) = self.connections.get(&number) else {
                continue;
            };

            let network = client_network(pending.address);
            if full_networks.contains(&network) {
                continue;
            }
            match ask(pending) {
                Some(answer) => {
                    if let Some(pending) = self.remove(number) {
                        taken.push((pending, answer));
                    }
                }
                None => full_networks.push(network),
            }

            if full_networks.len() >= MAX_FULL_NETWORKS {
                break;
            }
        }
        taken
    }

    /// Closes the incomplete connections that were accepted before `cutoff`. Returns their number and the last one's
    /// address.
    pub fn expire(&mut self, cutoff: Instant) -> Option<(usize, IpAddr)> {
        let late: Vec<u64> = self
            .connections
            .iter()
            .take_while(|(_, pending)| pending.accepted < cutoff)
            .filter(|(_, pending)| pending.ready.is_none())
            .map(|(number, _)| *number)
            .collect();
        let mut last = None;
        for number in &late {
            last = self.remove(*number).map(|pending| pending.address);
        }
        last.map(|address| (late.len(), address))
    }
}

/// Whether the first TLS record is complete. Anything that is not TLS counts as complete, so that it is rejected at
/// once.
fn is_complete(start: &[u8]) -> bool {
    match start {
        [HANDSHAKE, _, _, high, low, rest @ ..] => {
            let record_len = usize::from(u16::from_be_bytes([*high, *low]));
            rest.len() >= record_len.min(MAX_PEEK - RECORD_HEADER)
        }
        [HANDSHAKE, ..] => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::time::Duration;

    struct Fixture {
        listener: TcpListener,
        pending: PendingConnections,
    }

    impl Fixture {
        fn new(max: usize) -> Fixture {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let pending = PendingConnections::new(&listener, max).unwrap();
            Fixture { listener, pending }
        }

        /// Connects, and reports `from` as the address.
        fn connect(&mut self, from: &str) -> TcpStream {
            self.connect_at(from, Instant::now())
        }

        fn connect_at(&mut self, from: &str, now: Instant) -> TcpStream {
            let near = TcpStream::connect(self.listener.local_addr().unwrap()).unwrap();
            near.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
            let (far, _) = self.listener.accept().unwrap();
            self.pending.add(far, from.parse().unwrap(), now).unwrap();
            near
        }

        /// Polls, and takes out the connections that are ready.
        fn take_ready(&mut self) -> Vec<IpAddr> {
            std::thread::sleep(Duration::from_millis(20));
            self.pending.poll(Instant::now()).unwrap();
            let admitted = self.pending.take_ready(&mut |_| Some(()));
            admitted.iter().map(|(taken, ())| taken.address).collect()
        }
    }

    fn is_closed(near: &mut TcpStream) -> bool {
        matches!(near.read(&mut [0]), Ok(0))
    }

    #[test]
    fn first_record_is_complete() {
        assert!(
            !is_complete(b"\x16") && !is_complete(b"\x16\x03\x01\x00\x02x") && is_complete(b"\x16\x03\x01\x00\x02xy")
        );
        assert!(is_complete(b"GET / HTTP/1.0\r\n") && is_complete(b"S"));
        let long = [&b"\x16\x03\x01\xff\xff"[..], &[0; MAX_PEEK]].concat();
        assert!(is_complete(&long[..MAX_PEEK]) && !is_complete(&long[..MAX_PEEK - 1]));
    }

    #[test]
    fn slow_client_waits_until_record_is_complete() {
        let mut fixture = Fixture::new(16);
        let mut slow = fixture.connect("10.0.0.1");
        let mut quick = fixture.connect("10.0.0.2");
        slow.write_all(b"\x16\x03\x01").unwrap();
        quick.write_all(b"\x16\x03\x01\x00\x02xy").unwrap();
        assert_eq!(fixture.take_ready(), ["10.0.0.2".parse::<IpAddr>().unwrap()]);
        slow.write_all(b"\x00\x01").unwrap();
        assert!(fixture.take_ready().is_empty());
        slow.write_all(b"z").unwrap();
        assert_eq!(fixture.take_ready().len(), 1);
        assert_eq!(fixture.pending.len(), 0);
    }

    #[test]
    fn full_queue_evicts_oldest_and_network_evicts_itself() {
        let mut fixture = Fixture::new(8);
        let mut other = fixture.connect("10.0.0.9");
        let mut neighbours: Vec<TcpStream> = (0..5).map(|_| fixture.connect("10.0.0.1")).collect();
        assert_eq!(fixture.pending.len(), 3);
        let stayed: Vec<bool> = neighbours.iter_mut().map(|near| !is_closed(near)).collect();
        assert_eq!(stayed, [false, false, false, true, true]);
        let _more: Vec<TcpStream> = (10..15).map(|n| fixture.connect(&format!("10.0.0.{n}"))).collect();
        assert!(!is_closed(&mut other));
        let _last = fixture.connect("10.0.0.20");
        assert!(is_closed(&mut other));
        assert_eq!(fixture.pending.len(), 8);
    }

    #[test]
    fn full_queue_evicts_silent_before_ready() {
        let mut fixture = Fixture::new(4);
        let mut first = fixture.connect("10.0.0.1");
        first.write_all(b"x").unwrap();
        std::thread::sleep(Duration::from_millis(20));
        fixture.pending.poll(Instant::now()).unwrap();
        let mut silent = fixture.connect("10.0.0.2");
        let _more: Vec<TcpStream> = (3..6).map(|n| fixture.connect(&format!("10.0.0.{n}"))).collect();
        assert!(is_closed(&mut silent) && !is_closed(&mut first));
    }

    #[test]
    fn new_connection_is_not_evicted_before_first_read() {
        let mut fixture = Fixture::new(4);
        let mut ready: Vec<TcpStream> = (1..5).map(|n| fixture.connect(&format!("10.0.0.{n}"))).collect();
        ready.iter_mut().for_each(|near| near.write_all(b"x").unwrap());
        std::thread::sleep(Duration::from_millis(20));
        fixture.pending.poll(Instant::now()).unwrap();
        let now = Instant::now();
        let mut pair = ["10.0.0.8", "10.0.0.9"].map(|from| fixture.connect_at(from, now));
        assert!(pair.iter_mut().all(|near| !is_closed(near)));
        assert_eq!(fixture.take_ready(), [[10, 0, 0, 3], [10, 0, 0, 4]].map(IpAddr::from));
    }

    #[test]
    fn closed_and_silent_connections_are_removed() {
        let mut fixture = Fixture::new(8);
        drop(fixture.connect("10.0.0.1"));
        let mut silent = fixture.connect("10.0.0.2");
        assert!(fixture.take_ready().is_empty());
        assert_eq!(fixture.pending.len(), 1);
        let address = "10.0.0.2".parse().unwrap();
        assert_eq!(fixture.pending.expire(Instant::now()), Some((1, address)));
        assert!(is_closed(&mut silent) && fixture.pending.len() == 0);
    }

    #[test]
    fn full_network_does_not_block_others() {
        let mut fixture = Fixture::new(40);
        let neighbours: Vec<TcpStream> = (0..5).map(|_| fixture.connect("10.0.0.1")).collect();
        let other = fixture.connect("10.0.0.2");
        for mut near in neighbours.iter().chain([&other]) {
            near.write_all(b"x").unwrap();
        }
        std::thread::sleep(Duration::from_millis(20));
        fixture.pending.poll(Instant::now()).unwrap();

        let full: IpAddr = "10.0.0.1".parse().unwrap();
        let mut asked = 0;
        let admitted = fixture.pending.take_ready(&mut |pending| {
            asked += 1;
            (pending.address != full).then_some(())
        });
        assert_eq!((admitted.len(), asked, fixture.pending.len()), (1, 2, 5));
        assert!(fixture.pending.has_ready());
    }
}
