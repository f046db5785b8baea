//! The server: its listening port, its configuration, and the front end that accepts connections.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, bind, listen, setsockopt, socket, sockopt,
};

use super::acceptor::{Acceptor, ServeConnection};
use super::admission::{Admission, ConnectionLimiter};
use super::config::Config;
use super::connection::{self, IncomingConnection};
use super::context::ServerContext;
use super::descriptors;
use super::exec;
use super::privsep::{self, NetworkProcess, UnprivilegedUser};
use super::threads;
use super::timeouts::Timeouts;
use crate::acceptor::{ACCEPT_RETRY, SLOT_RETRY};
use crate::links::{LinkEnd, LinkListener, LinkPeer};
use crate::rules::NO_ADDRESS;
use crate::timeouts::REJECT;
use dsau_base::sys::{Paths, wait};
use dsau_transfer::keys::KeyStore;
use dsau_transfer::state::Sighting;
use dsau_transfer::tls::Identity;
use dsau_transfer::tls::{Socket, refuse};

/// Connections of links that are accepted in one call, so that the caller has time for its other work during a flood too.
const LINK_BATCH: usize = 64;

/// A listening server.
pub struct Server {
    context: Arc<ServerContext>,
    frontend: Frontend,
    links: OnceLock<LinkListener>,
    /// Counts the connections that do not come from an [`Acceptor`] of this process.
    limiter: Arc<ConnectionLimiter>,
}

/// Binds the port for IPv6 and IPv4, whatever the sysctl net.ipv6.bindv6only says.
fn bind_both_families(port: u16) -> io::Result<TcpListener> {
    let fd = socket(AddressFamily::Inet6, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    setsockopt(&fd, sockopt::ReuseAddr, &true)?;
    setsockopt(&fd, sockopt::Ipv6V6Only, &false)?;
    bind(
        fd.as_raw_fd(),
        &SockaddrStorage::from(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))),
    )?;
    listen(&fd, Backlog::MAXALLOWABLE)?;
    Ok(TcpListener::from(fd))
}

fn bind_port(address: Option<IpAddr>, port: u16) -> io::Result<TcpListener> {
    let listener = match address {
        Some(address) => TcpListener::bind((address, port))?,
        // Where the kernel has no IPv6, bind IPv4 alone.
        None => bind_both_families(port).or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))?,
    };
    // The largest backlog: a client whose SYN is dropped retries only after a second.
    listen(&listener, Backlog::MAXALLOWABLE)?;
    Ok(listener)
}

/// Where connections are accepted.
enum Frontend {
    /// There is no acceptor without a port.
    InProcess(Option<Acceptor>, ServeConnection),
    NetworkProcess(Arc<NetworkProcess>),
}

impl Server {
    /// Binds the port, if there is one; port 0 picks a free one.
    pub fn bind(
        config: Config,
        identity: Identity,
        keys: KeyStore,
        port: Option<u16>,
        timeouts: Timeouts,
    ) -> io::Result<Self> {
        descriptors::raise_limit();
        let listener = port.map(|port| bind_port(config.bind, port)).transpose()?;
        let acceptor = listener.map(Acceptor::new).transpose()?;

        let context = Arc::new(ServerContext::new(config, identity, keys, timeouts));
        let serving = Arc::clone(&context);
        let serve: ServeConnection = Arc::new(move |slot, tcp, address| {
            connection::serve(&serving, slot, IncomingConnection::Direct(tcp.into()), address);
        });
        Ok(Server {
            context,
            links: OnceLock::new(),
            limiter: acceptor.as_ref().map_or_default(Acceptor::limiter),
            frontend: Frontend::InProcess(acceptor, serve),
        })
    }

    /// Accepts the connections of links from now on. Further calls do nothing.
    pub fn listen_for_links(&self, paths: &Paths, end: LinkEnd) -> io::Result<()> {
        if self.links.get().is_none() {
            let _ = self.links.set(LinkListener::bind(paths, end)?);
        }
        Ok(())
    }

    /// Starts the network process, which accepts connections from now on as `user`. Logs the parts of its
    /// sandbox that this kernel lacks. Call it before the first [`Server::accept`] and after
    /// daemon(3): the network process ends with its parent.
    pub fn separate_privileges(self, user: UnprivilegedUser) -> io::Result<Self> {
        let Frontend::InProcess(acceptor, serve) = self.frontend else {
            return Ok(self);
        };

        // The acceptor has no connections yet; only its listener is still needed.
        let listener = acceptor
            .as_ref()
            .map(|acceptor| acceptor.listener().try_clone())
            .transpose()?;
        drop((acceptor, serve));
        let key = self.context.identity.public().ok_or(ErrorKind::InvalidInput)?;
        let max_connections = self.context.config().max_connections;
        let (process, missing) = NetworkProcess::start(user, key, listener, max_connections)?;
        if !missing.is_empty() {
            ::log::warn!("the network process is only partly confined: {missing}");
        }

        Ok(Server {
            frontend: Frontend::NetworkProcess(Arc::new(process)),
            ..self
        })
    }

    /// Starts the agent with an option, as for cfrun(8), and does not wait for it.
    pub fn start_agent(&self, option: &str) -> io::Result<()> {
        let config = self.context.config();
        if config.command.is_empty() {
            return Err(io::Error::other("cfrunCommand is not set"));
        }
        let argv = exec::command_line(&config.command, &[option.into()]);
        exec::start(exec::with_launcher(&config.launcher, &config.env, argv), &config.env).map(drop)
    }

    /// Warns in the log when the limit of open files is too low for MaxConnections.
    pub fn warn_about_limits(&self) {
        descriptors::warn_if_too_few(self.context.config().max_connections);
    }

    /// The address it listens on; `None` without a port.
    pub fn address(&self) -> Option<SocketAddr> {
        let listener = match &self.frontend {
            Frontend::InProcess(acceptor, _) => acceptor.as_ref().map(Acceptor::listener),
            Frontend::NetworkProcess(process) => process.listener(),
        };
        listener?.local_addr().ok()
    }

    /// The descriptors to poll: one is readable when [`Server::accept`] has work.
    pub fn readiness_fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let frontend = match &self.frontend {
            Frontend::InProcess(acceptor, _) => acceptor.as_ref().map(Acceptor::readiness_fd),
            Frontend::NetworkProcess(process) => Some(process.readiness_fd()),
        };
        frontend
            .into_iter()
            .chain(self.links.get().map(LinkListener::readiness_fd))
    }

    /// Puts another configuration in force; requests that are being handled end with the old one.
    pub fn reconfigure(&self, config: Config) {
        descriptors::warn_if_too_few(config.max_connections);
        if let Frontend::NetworkProcess(process) = &self.frontend {
            process.set_max_connections(config.max_connections);
        }
        self.context.set_config(config);
    }

    /// Clients that were authenticated since the last call.
    pub fn take_sightings(&self) -> Vec<Sighting> {
        self.context.sightings.take()
    }

    /// Open connections, as far as this process knows them.
    #[cfg(test)]
    pub fn connected(&self) -> usize {
        match &self.frontend {
            Frontend::InProcess(Some(acceptor), _) => acceptor.connected(),
            _ => self.limiter.connected(),
        }
    }

    /// Connections that have a thread; the others have not sent a whole TLS record yet.
    #[cfg(test)]
    pub fn served(&self) -> usize {
        self.limiter.connected()
    }

    /// Accepts the waiting connections and starts serving those that are ready. Returns the time after which it must be
    /// called again even if the descriptor is not readable.
    pub fn accept(&self) -> Option<Duration> {
        self.accept_links();
        match &self.frontend {
            Frontend::InProcess(acceptor, serve) => {
                let max_connections = self.context.config().max_connections;
                acceptor
                    .as_ref()?
                    .accept(max_connections, &self.context.timeouts, serve)
            }
            Frontend::NetworkProcess(process) => {
                process.handle_messages(&|address, stream| self.accept_proxied(&self.limiter, address, stream))
            }
        }
    }

    /// Serves the connections that links have carried. `cflink` limits their number for each link.
    fn accept_links(&self) {
        let Some(links) = self.links.get() else { return };
        for _ in 0..LINK_BATCH {
            let stream = match links.accept() {
                Ok(Some(stream)) => stream,
                Ok(None) => return,
                Err(error) => {
                    ::log::warn!("cannot accept a connection of a link: {error}");
                    return std::thread::sleep(ACCEPT_RETRY);
                }
            };

            let context = Arc::clone(&self.context);
            let limiter = Arc::clone(&self.limiter);
            let process = match &self.frontend {
                Frontend::InProcess(..) => None,
                Frontend::NetworkProcess(process) => Some(Arc::clone(process)),
            };
            let end = links.end;
            threads::spawn(NO_ADDRESS, move || {
                if let Err(why) = serve_link(&context, &limiter, process.as_deref(), end, stream) {
                    ::log::warn!("route ssh: refused: {why}");
                }
            });
        }
    }

    /// Serves a connection that the network process has accepted. The limits are applied here again, because that
    /// process is not trusted.
    pub(super) fn accept_proxied(&self, limiter: &Arc<ConnectionLimiter>, address: IpAddr, stream: UnixStream) {
        let max_connections = self.context.config().max_connections;
        let Admission::Granted(slot) = limiter.request_slot(max_connections, address, None, Instant::now()) else {
            let is_full = true;
            return privsep::reject(&stream, is_full);
        };
        let context = Arc::clone(&self.context);
        threads::spawn(address, move || {
            connection::serve(&context, slot, IncomingConnection::Proxied(stream), address);
        });
    }
}

/// Takes a connection of a link through the limits, and serves it. The error is for the log.
fn serve_link(
    context: &ServerContext,
    limiter: &Arc<ConnectionLimiter>,
    process: Option<&NetworkProcess>,
    end: LinkEnd,
    mut stream: UnixStream,
) -> Result<(), String> {
    let peer = LinkPeer::of(context, end, &mut stream)?;
    let max_connections = context.config().max_connections;
    let request_slot = || limiter.request_slot(max_connections, peer.address, None, Instant::now());
    let is_final = |admission: &Admission| !matches!(admission, Admission::Retry);
    let Admission::Granted(slot) = wait::poll(context.timeouts.slot, SLOT_RETRY, request_slot, is_final) else {
        let is_full = true;
        refuse(Socket::Link(stream), is_full, REJECT);
        return Err(format!("{}: the server is full (MaxConnections)", peer.key.name));
    };

    let incoming = match process {
        Some(process) => process
            .hand_over(stream)
            .map(IncomingConnection::Proxied)
            .map_err(|error| format!("cannot pass the connection to the network process: {error}"))?,
        None => IncomingConnection::Direct(Socket::Link(stream)),
    };
    connection::serve_link(context, slot, incoming, peer);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv4_is_served_where_bindv6only_is_set() {
        testkit::needs!("root", "namespaces");
        let connect = || {
            // The setting belongs to the network of this thread.
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            let up = std::process::Command::new("ip")
                .args(["link", "set", "lo", "up"])
                .status();
            assert!(up.unwrap().success());
            std::fs::write("/proc/sys/net/ipv6/bindv6only", "1").unwrap();
            let listener = bind_both_families(0).unwrap();
            let port = listener.local_addr().unwrap().port();
            std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
        };
        assert!(std::thread::spawn(connect).join().unwrap());
    }
}
