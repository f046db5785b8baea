//! Connects to a server: chooses its route, tries each of its addresses, and waits while it is busy.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use super::backoff::{backoff, jitter};
use super::options::Options;
use super::session::Way;
use super::session::{ConnectParams, unreachable};
use super::{MasterAddress, Remote, tcp};
use crate::fsx::SourceError;
use crate::keys::{KeyStore, Location, NamedKey};
use crate::route::Uplink;
use crate::wire::KEY_NOT_ACCEPTED;
use dsau_base::sys::Paths;

/// How long an address may be silent before the other addresses of its host are tried. It ends shortly before the kernel calls again.
const FIRST_ATTEMPT: Duration = Duration::from_millis(900);

/// The addresses of a server, as the C library resolves them (nsswitch.conf, /etc/hosts).
pub fn resolve(server: &str, port: u16) -> Result<Vec<SocketAddr>, SourceError> {
    let unknown = || {
        SourceError::Unreachable(format!(
            "Unknown host {server}: the name does not resolve; try its fully qualified name"
        ))
    };
    let mut found: Vec<SocketAddr> = Vec::new();
    for address in (server, port).to_socket_addrs().map_err(|_| unknown())? {
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        if !found.contains(&address) {
            found.push(address);
        }
    }

    if found.is_empty() { Err(unknown()) } else { Ok(found) }
}

/// As [`resolve`], followed by the address that this host has recorded for its master, so that it can do without DNS. That address is
/// left out if the name resolves to one for which a different key is trusted: the name then belongs to another server.
pub fn addresses_of_server(server: &str, port: u16, paths: &Paths) -> Result<Vec<SocketAddr>, SourceError> {
    let resolved = resolve(server, port);
    let Some(recorded) = MasterAddress::of(paths, server).map(|address| SocketAddr::new(address, port)) else {
        return resolved;
    };

    let store = KeyStore::at(paths.ppkeys());
    let mut found = resolved.unwrap_or_default();
    let key_at = |address: &SocketAddr| store.trusted("root", address.ip()).ok().flatten();
    let is_same_server = || {
        found
            .iter()
            .filter_map(key_at)
            .all(|key| Some(key) == key_at(&recorded))
    };
    if !found.contains(&recorded) && is_same_server() {
        found.push(recorded);
    }
    Ok(found)
}

/// Connects to a server and authenticates both sides. A busy server is tried again, for [`Options::patience`] at most.
pub fn connect(server: &str, options: &Options) -> Result<Remote, SourceError> {
    let began = Instant::now();
    let mut attempts = 0;
    loop {
        let (why, again) = match connect_once(server, options) {
            Err(SourceError::Busy(why, again)) => (why, again),
            other => return other,
        };
        let wait = backoff(attempts, again, jitter());
        if began.elapsed() + wait > options.patience {
            return Err(SourceError::Unreachable(why));
        }
        std::thread::sleep(wait);
        attempts += 1;
    }
}

/// Checks that a server answers. Each refusal is an answer, whether its cause is an access rule, a limit of connections or the key of
/// this host. A server that presents another key than the trusted one fails the check.
pub fn ping(server: &str, options: &Options) -> Result<(), SourceError> {
    match connect_once(server, options) {
        Ok(_) | Err(SourceError::Busy(..) | SourceError::Refused(_)) => Ok(()),
        Err(SourceError::Authentication(why)) if why.ends_with(KEY_NOT_ACCEPTED) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The addresses of a host whose key is stored by name, followed by the one at which it was last seen. If its name does not
/// resolve, the addresses that are stored with its key come last.
fn locate(named: &NamedKey, options: &Options) -> Result<Vec<SocketAddr>, SourceError> {
    let resolved = resolve(&named.name, options.port);
    let mut found = resolved.as_ref().cloned().unwrap_or_default();
    let last = MasterAddress::of(&options.paths, &named.name)
        .or_else(|| Location::read(&options.paths, &named.name).map(|location| location.address));
    let stored = if resolved.is_err() {
        named.addresses.as_slice()
    } else {
        &[]
    };
    for ip in last.iter().chain(stored) {
        let address = SocketAddr::new(*ip, options.port);
        if !found.contains(&address) {
            found.push(address);
        }
    }
    if found.is_empty() { resolved } else { Ok(found) }
}

/// Connects to a server by its route.
fn connect_once(server: &str, options: &Options) -> Result<Remote, SourceError> {
    let store = KeyStore::at(options.paths.ppkeys());
    // A host with a link always has its key stored by name.
    let named = store.named(server);
    let link = match &named {
        Some(_) => store
            .link(server)
            .map_err(|error| SourceError::Unreachable(format!("cannot connect to {server} (route ssh): {error}")))?,
        None => None,
    };
    let (way, name, address) = match (link, Uplink::to(&options.paths, server)) {
        (Some(link), _) => (Way::LinkToHost, server.to_string(), link.address),
        (None, Some(uplink)) => (Way::LinkToMaster, uplink.name, uplink.addresses.first().copied()),
        (None, None) => return connect_directly(server, store, named, options),
    };

    // Over a link, no key is accepted by an address or on trust.
    let named = store.named(&name).ok_or_else(|| {
        SourceError::Authentication(format!(
            "{server} (route ssh): there is no valid key host-key@{name}.pub"
        ))
    })?;
    let params = ConnectParams {
        server: server.to_string(),
        way,
        address: SocketAddr::new(address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), options.port),
        options: options.clone(),
        disconnected: Cell::new(false),
        is_near: Cell::new(false),
        credentials: options.credentials.load(&options.paths)?.clone(),
        store,
        named: Some(named),
    };
    let socket = params.open()?;
    Remote::open(params, socket)
}

/// Tries each address of the server. If its key is stored by name, its name may still lead to an address that it has left. So each address
/// first gets [`FIRST_ATTEMPT`], and the silent ones get the rest of their time afterwards.
fn connect_directly(
    server: &str,
    store: KeyStore,
    named: Option<NamedKey>,
    options: &Options,
) -> Result<Remote, SourceError> {
    // A key that is stored by the name of the server is valid at any address, so addresses that the caller knows can be tried first.
    let known_ips = if named.is_some() {
        options.known_addresses.as_slice()
    } else {
        &[]
    };
    let known: Vec<_> = known_ips.iter().map(|ip| SocketAddr::new(*ip, options.port)).collect();

    // The name is resolved only after all known addresses have failed.
    let mut resolve_error = None;
    let resolved = std::iter::once_with(|| {
        let found = match &named {
            Some(named) => locate(named, options),
            None => addresses_of_server(server, options.port, &options.paths),
        };
        found.unwrap_or_else(|error| {
            resolve_error = Some(error);
            Vec::new()
        })
    });
    let others = resolved.flatten().filter(|address| !known.contains(address));

    let mut connect_error = None;
    let mut authentication_error = None;
    let first_limit = if named.is_some() {
        FIRST_ATTEMPT.min(options.connect)
    } else {
        options.connect
    };
    let mut untried = known
        .iter()
        .copied()
        .chain(others)
        .map(|address| (address, first_limit, true))
        .fuse();
    let mut silent = VecDeque::new();
    while let Some((address, limit, is_first)) = untried.next().or_else(|| silent.pop_front()) {
        if options.ipv4_only && !address.is_ipv4() {
            continue;
        }

        let credentials = options.credentials.load(&options.paths)?;
        // The round trip to this address has not been measured yet.
        let is_near = false;
        match tcp::open(
            address,
            &Options {
                connect: limit,
                ..options.clone()
            },
            is_near,
        ) {
            Ok(tcp) => {
                let params = ConnectParams {
                    server: server.to_string(),
                    way: Way::Direct,
                    address,
                    options: options.clone(),
                    disconnected: Cell::new(false),
                    is_near: Cell::new(is_near),
                    credentials: credentials.clone(),
                    store: store.clone(),
                    named: named.clone(),
                };
                match Remote::open(params, tcp.into()) {
                    // The key is stored by name, and another host may have taken over this address. So the next address is tried.
                    Err(error @ SourceError::Authentication(_)) if named.is_some() => {
                        authentication_error = authentication_error.or(Some(error))
                    }
                    done => return done,
                }
            }
            Err(error) if error.kind() == ErrorKind::TimedOut && is_first && limit < options.connect => {
                silent.push_back((address, options.connect - limit, false));
            }
            Err(error) => connect_error = Some(unreachable(server, address, &error)),
        }
    }

    // Report the error of the attempt that got furthest. Without any error, all addresses were skipped.
    let no_ipv4 = || SourceError::Unreachable(format!("Unknown host {server}: the name has no IPv4 address"));
    Err(authentication_error
        .or(connect_error)
        .or(resolve_error)
        .unwrap_or_else(no_ipv4))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use nix::sys::socket::{Backlog, listen};

    use super::*;

    #[test]
    fn silent_address_does_not_hold_up_the_next() {
        // The queue of the old address is full, so the kernel drops further calls.
        let old = TcpListener::bind("127.0.0.2:0").unwrap();
        listen(&old, Backlog::new(0).unwrap()).unwrap();
        let _filler = TcpStream::connect(old.local_addr().unwrap()).unwrap();
        let port = old.local_addr().unwrap().port();
        let new = TcpListener::bind(("127.0.0.3", port)).unwrap();

        let top = tempfile::tempdir().unwrap();
        let options = Options {
            paths: Paths::under(top.path()),
            port,
            connect: Duration::from_secs(30),
            known_addresses: vec![old.local_addr().unwrap().ip()],
            ..Options::default()
        };
        let store = KeyStore::at(options.paths.ppkeys());
        store.prepare().unwrap();
        let named = NamedKey {
            name: "127.0.0.3".into(),
            key: KeyStore::create(&store.local()).unwrap().public(),
            addresses: Vec::new(),
        };
        store.store_named(&named).unwrap();

        let began = Instant::now();
        std::thread::scope(|scope| {
            scope.spawn(|| connect(&named.name, &options).is_ok());
            new.accept().unwrap();
            drop(old);
            assert!(began.elapsed() < options.connect);
        });
    }
}
