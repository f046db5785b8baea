//! Finds out whether the route direct works, before `cfservd` runs on both sides. An address counts only if the expected key answers
//! there: behind a router, another machine may have the port.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, poll};

use dsau_transfer::keys::PublicKey;
use dsau_transfer::sync::{self, Options};
use dsau_transfer::tls::{Deadline, Identity};

/// The time for a connection. It allows for the loss of two packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The most handshakes of a [`Responder`] at once.
const MAX_HANDSHAKES: usize = 256;

/// Stands in for `cfservd` until it is dropped: it proves the key of this machine, and serves nothing.
pub struct Responder {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Responder {
    /// Fails if `cfservd` has the port, which then answers probes itself.
    pub fn bind(port: u16) -> io::Result<TcpListener> {
        let addresses = [IpAddr::from(Ipv6Addr::UNSPECIFIED), Ipv4Addr::UNSPECIFIED.into()];
        let listener = TcpListener::bind(&addresses.map(|address| SocketAddr::new(address, port))[..])?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    }

    pub fn start(listener: TcpListener, identity: Identity) -> Responder {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let identity = Arc::new(identity);
        let thread = thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let _ = poll(&mut [PollFd::new(listener.as_fd(), PollFlags::POLLIN)], 20u8);
                if let Ok((tcp, _)) = listener.accept()
                    && Arc::strong_count(&identity) <= MAX_HANDSHAKES
                {
                    let identity = Arc::clone(&identity);
                    let deadline = Deadline::after(HANDSHAKE_TIMEOUT);
                    let _ = thread::Builder::new().spawn(move || identity.accept(tcp, deadline).is_ok());
                }
            }
        });
        Responder {
            stop,
            thread: Some(thread),
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // The port is free once the thread has ended.
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The first of the addresses at which `key` answers. All are tried at once. `bind` is the address to connect from.
pub fn first_answer(
    identity: &Identity,
    key: PublicKey,
    addresses: &[SocketAddr],
    bind: Option<IpAddr>,
) -> Option<IpAddr> {
    let mut results = Vec::new();
    for &address in addresses {
        let (sender, result) = mpsc::channel();
        let identity = identity.clone();
        // An attempt that is no longer needed ends by its time limits.
        thread::spawn(move || sender.send(answers(&identity, key, address, bind)));
        results.push((address, result));
    }
    results
        .into_iter()
        .find(|(_, result)| result.recv() == Ok(true))
        .map(|(address, _)| address.ip())
}

fn answers(identity: &Identity, key: PublicKey, address: SocketAddr, bind: Option<IpAddr>) -> bool {
    let options = Options {
        connect: CONNECT_TIMEOUT,
        bind,
        ..Options::default()
    };
    let is_near = false;
    let Ok(tcp) = sync::open_tcp(address, &options, is_near) else {
        return false;
    };
    identity
        .connect(tcp, Some(key), Deadline::after(HANDSHAKE_TIMEOUT))
        .map(|(stream, _)| stream.close())
        .is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_transfer::keys::PrivateKey;

    #[test]
    fn only_the_expected_key_counts() {
        let [expected, other, own] = [(); 3].map(|()| PrivateKey::generate().unwrap());
        let respond = |key: &PrivateKey, address: &str| {
            let listener = TcpListener::bind((address, 0)).unwrap();
            listener.set_nonblocking(true).unwrap();
            let address = listener.local_addr().unwrap();
            (Responder::start(listener, Identity::new(key).unwrap()), address)
        };
        let (_first, wrong) = respond(&other, "127.0.0.1");
        let (_second, right) = respond(&expected, "127.0.0.2");

        let own = Identity::new(&own).unwrap();
        assert_eq!(first_answer(&own, expected.public(), &[wrong], None), None);
        assert_eq!(
            first_answer(&own, expected.public(), &[wrong, right], None),
            Some(right.ip())
        );
    }
}
