//! Connections that a link has carried; see cflink(8). They come from a Unix socket, whose directory keeps other users out.
//!
//! Such a connection has no address of its own. So it is accepted only with the key of the machine at the other end of the link, and
//! the access rules see the recorded name and address of that machine.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};

use crate::context::ServerContext;
use crate::rules::{NO_ADDRESS, Peer};
use dsau_base::sys::Paths;
use dsau_transfer::keys::NamedKey;
use dsau_transfer::route::{Uplink, sockets};

/// The end of a link at which this machine is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEnd {
    Master,
    Host,
}

pub(super) struct LinkListener {
    listener: UnixListener,
    pub end: LinkEnd,
}

impl LinkListener {
    pub fn bind(paths: &Paths, end: LinkEnd) -> io::Result<Self> {
        let path = match end {
            LinkEnd::Master => sockets::master_server(paths),
            LinkEnd::Host => sockets::host_server(paths),
        };
        let listener = sockets::listen(&path)?;
        Ok(LinkListener { listener, end })
    }

    pub fn readiness_fd(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }

    /// `None` if no connection waits.
    pub fn accept(&self) -> io::Result<Option<UnixStream>> {
        match self.listener.accept() {
            Ok((stream, _)) => Ok(Some(stream)),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The machine at the other end of a link.
pub(super) struct LinkPeer {
    pub key: NamedKey,
    pub address: IpAddr,
}

impl LinkPeer {
    /// Finds out whose link has carried a connection. The error is for the log.
    pub(super) fn of(context: &ServerContext, end: LinkEnd, stream: &mut UnixStream) -> Result<LinkPeer, String> {
        let (name, addresses) = match end {
            LinkEnd::Master => {
                let name = stream
                    .set_read_timeout(Some(context.timeouts.handshake))
                    .and_then(|()| sockets::read_line(stream))
                    .map_err(|error| format!("cannot read the name of the host: {error}"))?;
                let record = context.keys.link(&name).map_err(|error| error.to_string())?;
                let record = record.ok_or_else(|| format!("{name} has the route direct"))?;
                (name, Vec::from_iter(record.address))
            }
            LinkEnd::Host => {
                let uplink = Uplink::read(&Paths::from_env()).ok_or("this host has the route direct")?;
                (uplink.name, uplink.addresses)
            }
        };
        let key = context
            .keys
            .named(&name)
            .ok_or_else(|| format!("there is no valid key host-key@{name}.pub"))?;

        // A master may have several addresses, of which the rules name only those that it connects from.
        let config = context.config();
        let may_connect = |address: &&IpAddr| {
            let peer = Peer::new(**address, vec![key.name.clone()]);
            config.refuses_connection(&peer).is_none()
        };
        let address = addresses.iter().find(may_connect).or(addresses.first());
        Ok(LinkPeer {
            address: address.copied().unwrap_or(NO_ADDRESS),
            key,
        })
    }
}
