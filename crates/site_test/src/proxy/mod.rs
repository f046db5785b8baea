//! The only way out of a lab. The containers have no route to any network of this machine. This process holds listening sockets of their
//! network, and makes the connections that [`Rules`] permit.
//!
//! | file | owns |
//! |---|---|
//! | `rules` | which destinations may be reached |
//! | `http` | the proxy that package managers use |
//! | `upstream` | the proxy of this machine, if it has one |

mod http;
mod rules;
mod upstream;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use nix::sys::socket;

use dsau_base::text::error_text;
pub use rules::Destination;
pub(crate) use rules::Rules;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// What the threads of a proxy share.
struct Shared {
    rules: Rules,
    site_addresses: OnceLock<BTreeSet<IpAddr>>,
    refused: Mutex<BTreeSet<String>>,
}

impl Shared {
    fn note_refusal(&self, text: String) {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner).insert(text);
    }
}

/// Accepts connections until it is dropped.
pub(crate) struct Proxy {
    shared: Arc<Shared>,
    listeners: Vec<Arc<TcpListener>>,
}

impl Proxy {
    pub fn new(rules: Rules) -> Proxy {
        Proxy {
            shared: Arc::new(Shared {
                rules,
                site_addresses: OnceLock::new(),
                refused: Mutex::default(),
            }),
            listeners: Vec::new(),
        }
    }

    /// Answers the requests of package managers.
    pub fn serve_http(&mut self, listener: TcpListener) {
        self.accept(listener, |shared, client| drop(http::answer(shared, client)));
    }

    /// Joins each connection to one with a destination that the caller has allowed.
    pub fn forward(&mut self, listener: TcpListener, destination: Destination) {
        self.accept(listener, move |shared, client| {
            match resolve(&destination).and_then(|addresses| connect(&addresses)) {
                Ok(server) => relay(&client, &server),
                Err(error) => shared.note_refusal(format!("cannot connect to {destination}: {}", error_text(&error))),
            }
        });
    }

    /// A sentence for each destination that was refused, or could not be reached.
    pub fn refused(&self) -> Vec<String> {
        let refused = self.shared.refused.lock().unwrap_or_else(PoisonError::into_inner);
        refused.iter().cloned().collect()
    }

    fn accept(&mut self, listener: TcpListener, serve: impl Fn(&Shared, TcpStream) + Clone + Send + 'static) {
        let listener = Arc::new(listener);
        self.listeners.push(Arc::clone(&listener));

        let shared = Arc::clone(&self.shared);
        thread::spawn(move || {
            loop {
                match listener.accept() {
                    Ok((client, _)) => {
                        let shared = Arc::clone(&shared);
                        let serve = serve.clone();
                        // Without a thread the connection is closed, which its client reports.
                        let _ = thread::Builder::new().spawn(move || serve(&shared, client));
                    }
                    // The proxy was dropped.
                    Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
                    Err(_) => thread::sleep(Duration::from_millis(100)),
                }
            }
        });
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        for listener in &self.listeners {
            let _ = socket::shutdown(listener.as_raw_fd(), socket::Shutdown::Both);
        }
    }
}

fn resolve(destination: &Destination) -> io::Result<Vec<SocketAddr>> {
    Ok((destination.host.as_str(), destination.port)
        .to_socket_addrs()?
        .collect())
}

/// Connects to the first address that answers. Those of IPv4 come first, because a broken route of IPv6 often drops packets silently.
fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut last_error = io::Error::other("the name has no address");
    let mut addresses = addresses.to_vec();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    for address in &addresses {
        match TcpStream::connect_timeout(address, CONNECT_TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Copies in both directions until both have ended.
fn relay(client: &TcpStream, server: &TcpStream) {
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let _ = to.set_nodelay(true);
        let _ = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Write);
    };
    thread::scope(|scope| {
        scope.spawn(|| copy(client, server));
        copy(server, client);
    });
}
