//! The server: its listening port, its configuration, and the front end that accepts connections.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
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
use dsau_transfer::keys::KeyStore;
use dsau_transfer::state::Sighting;
use dsau_transfer::tls::Identity;

/// A listening server.
pub struct Server {
    context: Arc<ServerContext>,
    frontend: Frontend,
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

/// Where connections are accepted.
enum Frontend {
    InProcess(Acceptor, ServeConnection),
    /// The limiter counts the connections that the network process has handed over.
    NetworkProcess(NetworkProcess, Arc<ConnectionLimiter>),
}

impl Server {
    /// Binds the port; port 0 picks a free one.
    pub fn bind(config: Config, identity: Identity, keys: KeyStore, port: u16, timeouts: Timeouts) -> io::Result<Self> {
        descriptors::raise_limit();
        let listener = match config.bind {
            Some(address) => TcpListener::bind((address, port))?,
            // Where the kernel has no IPv6, bind IPv4 alone.
            None => bind_both_families(port).or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))?,
        };
        // The largest backlog: a client whose SYN is dropped retries only after a second.
        listen(&listener, Backlog::MAXALLOWABLE)?;

        let context = Arc::new(ServerContext::new(config, identity, keys, timeouts));
        let serving = Arc::clone(&context);
        let serve: ServeConnection = Arc::new(move |slot, tcp, address| {
            connection::serve(&serving, slot, IncomingConnection::Direct(tcp), address);
        });
        Ok(Server {
            context,
            frontend: Frontend::InProcess(Acceptor::new(listener)?, serve),
        })
    }

    /// Starts the network process, which accepts connections from now on as `user`. Logs the parts of its
    /// sandbox that this kernel lacks. Call it before the first [`Server::accept`] and after
    /// daemon(3): the network process ends with its parent.
    pub fn separate_privileges(self, user: UnprivilegedUser) -> io::Result<Self> {
        let Frontend::InProcess(acceptor, serve) = self.frontend else {
            return Ok(self);
        };

        // The acceptor has no connections yet; only its listener is still needed.
        let listener = acceptor.listener().try_clone()?;
        drop((acceptor, serve));
        let key = self.context.identity.public().ok_or(ErrorKind::InvalidInput)?;
        let max_connections = self.context.config().max_connections;
        let (process, missing) = NetworkProcess::start(user, key, listener, max_connections)?;
        if !missing.is_empty() {
            ::log::warn!("the network process is only partly confined: {missing}");
        }

        Ok(Server {
            context: self.context,
            frontend: Frontend::NetworkProcess(process, Arc::default()),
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

    /// The address it listens on.
    pub fn address(&self) -> io::Result<SocketAddr> {
        match &self.frontend {
            Frontend::InProcess(acceptor, _) => acceptor.listener().local_addr(),
            Frontend::NetworkProcess(process, _) => process.listener().local_addr(),
        }
    }

    /// A descriptor to poll: readable when [`Server::accept`] has work.
    pub fn readiness_fd(&self) -> BorrowedFd<'_> {
        match &self.frontend {
            Frontend::InProcess(acceptor, _) => acceptor.readiness_fd(),
            Frontend::NetworkProcess(process, _) => process.readiness_fd(),
        }
    }

    /// Puts another configuration in force; requests that are being handled end with the old one.
    pub fn reconfigure(&self, config: Config) {
        descriptors::warn_if_too_few(config.max_connections);
        if let Frontend::NetworkProcess(process, _) = &self.frontend {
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
            Frontend::InProcess(acceptor, _) => acceptor.connected(),
            Frontend::NetworkProcess(_, limiter) => limiter.connected(),
        }
    }

    /// Connections that have a thread; the others have not sent a whole TLS record yet.
    #[cfg(test)]
    pub fn served(&self) -> usize {
        match &self.frontend {
            Frontend::InProcess(acceptor, _) => acceptor.served(),
            Frontend::NetworkProcess(_, limiter) => limiter.connected(),
        }
    }

    /// Accepts the waiting connections and starts serving those that are ready. Returns the time after which it must be
    /// called again even if the descriptor is not readable.
    pub fn accept(&self) -> Option<Duration> {
        match &self.frontend {
            Frontend::InProcess(acceptor, serve) => {
                let max_connections = self.context.config().max_connections;
                acceptor.accept(max_connections, &self.context.timeouts, serve)
            }
            Frontend::NetworkProcess(process, limiter) => {
                process.handle_messages(&|address, stream| self.accept_proxied(limiter, address, stream))
            }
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
