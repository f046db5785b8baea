//! The life of one connection: access rules, handshake, requests and replies, end.
//!
//! Whatever the client sends, the memory of a connection is bounded. It holds one request at a time, which is at most one frame
//! long, one manifest, and one buffer of content.

mod agent;
mod chunks;
mod revision;
mod transfer;

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bstr::BString;
use nix::unistd::{Gid, Group, Uid, User};

use super::admission::ConnectionSlot;
use super::config::{Config, ConnectionRefusal};
use super::context::ServerContext;
use super::files::TreeReader;
use super::identity::{identify, identify_named};
use super::privsep::{self, ClientChannel, ProxiedClient};
use super::reject::log_failed_handshake;
use super::rules::{Peer, grants};
use super::session::{RequestRefusal, Session, SessionAction, is_agent_user};
use super::timeouts::{LINGER, REJECT};
use crate::identity::identify_linked;
use crate::links::LinkPeer;
use dsau_base::sys::{Paths, clock};
use dsau_master::fleet::{Archive, RunReport};
use dsau_transfer::keys::{NamedKey, PublicKey};
use dsau_transfer::route::Route;
use dsau_transfer::tls::Socket;
use dsau_transfer::tls::{Deadline, TlsError, refuse};
use dsau_transfer::wire::{self, Code, Reply, Request};

/// How often ALIVE is sent while a request is worked on. With the shortest `TimeOut` of cfagent.conf(5) a
/// client gives up after three seconds of silence.
const ALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// What BUSY tells a client: try again after this many seconds.
const RETRY_AFTER: u16 = 5;

/// A connection before the handshake.
pub(super) enum IncomingConnection {
    Direct(Socket),
    /// The stream of messages with the network process.
    Proxied(UnixStream),
}

impl IncomingConnection {
    /// Rejects the client because of its address.
    fn reject(self) {
        let is_full = false;
        match self {
            IncomingConnection::Direct(socket) => refuse(socket, is_full, REJECT),
            IncomingConnection::Proxied(stream) => privsep::reject(&stream, is_full),
        }
    }

    /// Returns the channel and the key that the client has proved to hold.
    fn handshake(self, context: &ServerContext) -> Result<(ClientChannel, PublicKey), TlsError> {
        match self {
            IncomingConnection::Direct(socket) => {
                let deadline = Deadline::after(context.timeouts.handshake);
                let (stream, key) = context.identity.accept(socket, deadline)?;
                Ok((ClientChannel::Direct(Box::new(stream)), key))
            }
            IncomingConnection::Proxied(stream) => {
                let mut client = ProxiedClient::new(stream, &context.timeouts)?;
                let key = client.handshake(&context.identity)?;
                Ok((ClientChannel::Proxied(client), key))
            }
        }
    }
}

/// Serves a connection from the access rules to its end, on its own thread.
pub(super) fn serve(context: &ServerContext, mut slot: ConnectionSlot, incoming: IncomingConnection, address: IpAddr) {
    let config = context.config();
    let mut peer = Peer::new(address, Vec::new());
    // A stranger causes a DNS look-up only where the rules for connections contain names.
    let is_looked_up = config.names_needed_to_connect();
    if is_looked_up {
        peer.names = context.names.of(address, context.timeouts.dns);
    }
    if let Some(why) = config.refuses_connection(&peer) {
        ::log::warn!("{address}: refused: {why}");
        record_refusal(context, address, "root", &why.to_string(), clock::seconds());
        return incoming.reject();
    }

    let (channel, key) = match incoming.handshake(context) {
        Ok(connected) => connected,
        Err(error) => return log_failed_handshake(address, &error),
    };
    let named = context.named_keys.find(&context.keys, &key);

    // Settle the names that the access rules see. `named` is set if the client's key is stored under a host name.
    if named.as_ref().is_some_and(|named| !named.addresses.contains(&address)) {
        // The key is stored under a host name, but this address is new for it. DNS may still give the address the names of another host, so
        // those names are not used.
        peer.names.clear();
    } else if !is_looked_up && config.names_needed() {
        let names = Arc::clone(&context.names);
        let timeout = context.timeouts.dns;
        let lookup = move || names.of(address, timeout);
        match named {
            // The name of the key usually satisfies the rules, so the look-up waits until a rule needs it.
            Some(_) => peer.set_aliases(lookup),
            None => peer.names = lookup(),
        }
    }

    if let Some(named) = &named {
        // The name of the key comes first.
        peer.names.retain(|name| *name != named.name);
        peer.names.insert(0, named.name.clone());
    } else if context.identity.public() == Some(key) && !config.own_name.is_empty() && is_own_address(address) {
        // The client is this machine: it has our key and one of our addresses. DNS may know it by another name than its own.
        peer.names.push(config.own_name.clone());
    }

    Connection::new(context, &mut slot, channel, peer, key, named).run();
}

/// As [`serve`], for a connection that a link has carried.
pub(super) fn serve_link(
    context: &ServerContext,
    mut slot: ConnectionSlot,
    incoming: IncomingConnection,
    link: LinkPeer,
) {
    let client = format!("{} (route ssh)", link.key.name);
    let peer = Peer::new(link.address, vec![link.key.name.clone()]);
    if let Some(why) = context.config().refuses_connection(&peer) {
        ::log::warn!("{client}: refused: {why}");
        return incoming.reject();
    }

    let (channel, key) = match incoming.handshake(context) {
        Ok(connected) => connected,
        Err(error) => return ::log::warn!("{client}: refused: {error}"),
    };
    let connection = Connection {
        route: Route::Ssh,
        client,
        ..Connection::new(context, &mut slot, channel, peer, key, Some(link.key))
    };
    connection.run();
}

/// Only an address of this machine can be bound.
fn is_own_address(address: IpAddr) -> bool {
    std::net::UdpSocket::bind((address, 0)).is_ok()
}

/// Records for `cfshow --fleet` why the agent of a known client was refused.
fn record_refusal(context: &ServerContext, address: IpAddr, user: &str, reason: &str, now: i64) {
    let is_known = || matches!(context.keys.trusted(user, address), Ok(Some(_)));
    if context.config().last_seen && is_agent_user(user) && is_known() {
        context.sightings.add_refusal(address, reason.to_string(), now);
    }
}

/// What becomes of a connection after a request.
enum Next {
    KeepOpen,
    Close,
}

/// A connection after the handshake.
struct Connection<'a> {
    context: &'a ServerContext,
    slot: &'a mut ConnectionSlot,
    channel: ClientChannel,
    peer: Peer,
    key: PublicKey,
    route: Route,
    /// Set if the client's key is stored under a host name. On the route ssh, this is the key that the client must have.
    named: Option<NamedKey>,
    /// The address under which the key is trusted.
    key_address: IpAddr,
    served: revision::Served,
    session: Session,
    /// The tree of the FETCH that is under way.
    fetched_tree: Option<TreeReader>,
    /// The client's address and key file, for the log.
    client: String,
}

impl<'a> Connection<'a> {
    /// A connection on the route direct.
    fn new(
        context: &'a ServerContext,
        slot: &'a mut ConnectionSlot,
        channel: ClientChannel,
        peer: Peer,
        key: PublicKey,
        named: Option<NamedKey>,
    ) -> Self {
        Connection {
            context,
            slot,
            channel,
            client: peer.address.to_string(),
            key_address: peer.address,
            peer,
            key,
            route: Route::Direct,
            named,
            served: revision::Served::default(),
            session: Session::default(),
            fetched_tree: None,
        }
    }

    /// Handles requests until the client closes the connection, is refused, or exceeds a timeout.
    fn run(mut self) {
        loop {
            let timeouts = &self.context.timeouts;
            let timeout = if self.session.awaits_hello() {
                timeouts.handshake
            } else {
                timeouts.idle
            };
            self.channel.set_timeout(timeout);

            let (id, request) = match self.read_request() {
                Ok(Some(read)) => read,
                Ok(None) => {
                    ::log::debug!("{}: connection closed", self.client);
                    return self.channel.close();
                }
                Err(error) => return self.fail(&error),
            };

            let config = self.context.config();
            match self.handle(&config, id, request) {
                Ok(Next::KeepOpen) => {}
                Ok(Next::Close) => return self.channel.close_and_linger(LINGER),
                Err(error) => return self.fail(&error),
            }
        }
    }

    fn read_request(&mut self) -> io::Result<Option<(u32, Request)>> {
        let Some((header, payload)) = self.channel.read_frame()? else {
            return Ok(None);
        };
        let request =
            Request::decode(header, &payload).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        Ok(Some((header.id, request)))
    }

    /// Ends the connection after an error.
    fn fail(mut self, error: &io::Error) {
        match error.kind() {
            ErrorKind::TimedOut => ::log::info!("{}: time-out, connection closed", self.client),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                ::log::debug!("{}: connection lost", self.client);
            }
            ErrorKind::InvalidData => {
                ::log::warn!("{}: refused: protocol error: {error}", self.client);
                let reply = Reply::Error {
                    code: Code::Protocol,
                    text: format!("protocol error: {error}").into(),
                };
                let _ = self.reply(0, &reply);
                return self.channel.close_and_linger(LINGER);
            }
            _ => ::log::warn!("{}: {error}", self.client),
        }
        self.channel.close();
    }

    /// Asks the session what a request leads to, and does that.
    fn handle(&mut self, config: &Config, id: u32, request: Request) -> io::Result<Next> {
        let now = clock::seconds();
        let context = self.context;
        let peer = &self.peer;
        let key = &self.key;
        // The session calls the closure only for a HELLO.
        let mut claimed_user = None;
        let mut recognized = None;
        let action = self.session.handle(config, now, id, request, &mut |user| {
            claimed_user = Some(user.to_string());
            let client = match &self.named {
                Some(named) if self.route == Route::Ssh => identify_linked(&context.keys, named, user, key),
                Some(named) if user == "root" => identify_named(config, &context.keys, peer, named, now),
                _ => identify(config, &context.keys, peer, user, key),
            };
            recognized = Some(client.map_err(|error| RequestRefusal::identity(error.to_string()))?);
            Ok(())
        });

        if let Some(recognized) = recognized {
            let file = recognized.file.file_name().unwrap_or_default().to_string_lossy();
            self.key_address = recognized.address;
            if self.route == Route::Direct {
                self.client = format!("{} ({file})", self.peer.address);
            }
            if let Some(note) = recognized.note {
                ::log::warn!("{}: {note}", self.client);
            }
        }

        match action {
            SessionAction::Welcome { version, features } => return self.welcome(config, now, id, version, features),
            SessionAction::Policy(policy) => {
                if config.last_seen {
                    self.context.sightings.add_policy(&self.peer, policy, now);
                }
            }
            SessionAction::Report(report) => self.file_report(&report, now),
            SessionAction::Pin(id) => self.pin_revision(id.as_ref()),
            SessionAction::Machine(machine) => self.check_machine(machine, now),
            SessionAction::Wait => self.fetched_tree = None,
            SessionAction::Manifest { root, known, select } => {
                self.send_manifest(config, id, root.as_ref(), known, &select)?;
            }
            SessionAction::Guess { root, known, select } => {
                self.answer_guess(config, id, root.as_ref(), known, &select)?;
            }
            SessionAction::Files { root, files, last } => self.send_files(config, id, root.as_ref(), &files, last)?,
            SessionAction::Owners { users, groups } => self.reply(id, &owner_names(&users, &groups))?,
            SessionAction::Cut { root, file } => self.send_chunk_list(config, id, root.as_ref(), &file)?,
            SessionAction::Ranges { root, file, ranges } => {
                self.send_ranges(config, id, root.as_ref(), &file, &ranges)?;
            }
            SessionAction::Exec { argv, announce, run } => self.run_agent(config, id, argv, announce, run)?,
            SessionAction::Irrelevant => self.send_nothing_to_do(id)?,
            SessionAction::Refuse(refusal) => {
                if let Some(user) = claimed_user
                    && self.route == Route::Direct
                {
                    record_refusal(context, self.peer.address, &user, &refusal.log, now);
                }
                let close = refusal.close;
                self.refuse(id, refusal)?;
                if close {
                    return Ok(Next::Close);
                }
            }
        }
        Ok(Next::KeepOpen)
    }

    /// Answers a cfrun(8) that asked only for classes that are not defined on this host.
    fn send_nothing_to_do(&mut self, id: u32) -> io::Result<()> {
        let address = self.peer.address.to_string();
        let name = self.peer.names.first().unwrap_or(&address);
        let line = format!("Hello {name} ({address}), nothing relevant to do here...");
        self.reply(id, &Reply::Line(line.into()))?;
        self.reply(id, &Reply::Exit { status: 0 })
    }

    /// Files the report of a run under the client's key.
    fn file_report(&self, report: &[u8], now: i64) {
        let user = self.session.user();
        if !is_agent_user(user) {
            return ::log::debug!("{}: ignoring the report of user {user}", self.client);
        }
        if matches!(self.served, revision::Served::Clone) {
            return ::log::debug!("{}: ignoring the report of a clone", self.client);
        }

        let Some(report) = RunReport::decode(report) else {
            return ::log::warn!("{}: sent an invalid report", self.client);
        };

        let name = self.peer.names.first().map_or_default(String::as_str);
        let archive = Archive::of_node(&Paths::from_env());
        let address = self.peer.address.to_string();
        if let Err(error) = archive.file(&self.key.spki(), &address, name, report, now) {
            ::log::warn!("{}: cannot store its report: {error}", self.client);
        }
    }

    /// Applies the connection limits to a client that was recognized. Returns `false` if the client has been refused.
    fn admit(&mut self, config: &Config, id: u32) -> io::Result<bool> {
        let client = (self.peer.address, self.key.fingerprint());
        // In a master cluster, csync_mon(8) connects from the same address as a push to this node. Neither may shut out the other.
        let is_exempt = grants(&config.multiple, &self.peer) || (self.session.is_monitor() && self.has_own_key());
        if !is_exempt && !self.slot.claim(client, self.context.timeouts.slot) {
            let why = ConnectionRefusal::Repeated.to_string();
            self.refuse(
                id,
                RequestRefusal::request(Code::Refused, wire::REPEATED_CONNECTION, why),
            )?;
            return Ok(false);
        }

        if !self.slot.authenticate(config.max_connections) {
            let text = "Server is currently too busy -- increase MaxConnections or Splaytime?";
            self.log_refusal(&RequestRefusal::request(Code::Busy, text, text));
            let busy = Reply::Busy {
                again: RETRY_AFTER,
                text: text.into(),
            };
            self.reply(id, &busy)?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Answers the HELLO of a client that was recognized.
    fn welcome(&mut self, config: &Config, now: i64, id: u32, version: u16, features: u32) -> io::Result<Next> {
        if !self.admit(config, id)? {
            return Ok(Next::Close);
        }

        self.channel.set_authenticated()?;
        if config.last_seen {
            self.context
                .sightings
                .add(self.peer.address, self.peer.names.first(), now);
        }
        let level = if config.log_all {
            ::log::Level::Info
        } else {
            ::log::Level::Debug
        };
        ::log::log!(level, "{}: connected as {}", self.client, self.session.user());

        let welcome = Reply::Welcome {
            version,
            features,
            time: now,
            program: wire::program("cfservd"),
        };
        self.reply(id, &welcome)?;
        if self.session.has_our_release() {
            self.assign_revision();
            self.reply(id, &Reply::Revision(self.served.revision().cloned()))?;
        }

        if features & wire::PACKED != 0 {
            self.channel.start_packing()?;
        }
        Ok(Next::KeepOpen)
    }

    fn reply(&mut self, id: u32, reply: &Reply) -> io::Result<()> {
        reply
            .encode(id, self.channel.buffer())
            .map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?;
        self.flush_when_large()
    }

    /// The timeout starts anew for each piece, so it limits how slowly a client may read, not how much.
    fn flush_when_large(&mut self) -> io::Result<()> {
        self.channel.set_timeout(self.context.timeouts.write);
        self.channel.flush_when_large()
    }

    fn flush(&mut self) -> io::Result<()> {
        self.channel.set_timeout(self.context.timeouts.write);
        self.channel.flush()
    }

    /// Refuses a request: the client gets the short text, the log the full reason.
    fn refuse(&mut self, id: u32, refusal: RequestRefusal) -> io::Result<()> {
        self.log_refusal(&refusal);
        let reply = Reply::Error {
            code: refusal.code,
            text: truncate(refusal.text),
        };
        self.reply(id, &reply)
    }

    fn log_refusal(&self, refusal: &RequestRefusal) {
        match refusal.code {
            Code::Missing | Code::Changed => ::log::debug!("{}: {}", self.client, refusal.log),
            _ => ::log::warn!("{}: refused: {}", self.client, refusal.log),
        }
    }

    /// Refuses one file of a request.
    fn refuse_file(&mut self, id: u32, refusal: &RequestRefusal) -> io::Result<()> {
        self.log_refusal(refusal);
        self.send_file_error(id, refusal)
    }

    fn send_file_error(&mut self, id: u32, refusal: &RequestRefusal) -> io::Result<()> {
        let reply = Reply::FileError {
            code: refusal.code,
            text: truncate(refusal.text.clone()),
        };
        self.reply(id, &reply)
    }
}

/// Sends ALIVE every [`ALIVE_INTERVAL`] while files are read, so that the client does not time out.
struct KeepAlive {
    last: Instant,
    /// The error that ended the connection.
    failed: Option<ErrorKind>,
}

impl Default for KeepAlive {
    fn default() -> Self {
        KeepAlive {
            last: Instant::now(),
            failed: None,
        }
    }
}

impl KeepAlive {
    fn tick(&mut self, connection: &mut Connection<'_>, id: u32) -> io::Result<()> {
        if let Some(kind) = self.failed {
            return Err(kind.into());
        }
        if self.last.elapsed() < ALIVE_INTERVAL {
            return Ok(());
        }

        self.last = Instant::now();
        let sent = connection
            .reply(id, &Reply::Alive)
            .and_then(|()| connection.channel.flush());
        if let Err(error) = &sent {
            self.failed = Some(error.kind());
        }
        sent
    }
}

/// Cuts a text to what fits in a frame.
fn truncate(text: String) -> BString {
    let mut text = text.into_bytes();
    text.truncate(wire::MAX_TEXT);
    text.into()
}

/// The names that this machine has for the owners of files; empty where there is none.
fn owner_names(users: &[u32], groups: &[u32]) -> Reply {
    let sendable = |name: Option<String>| match name {
        Some(name) if name.len() <= wire::MAX_NAME => BString::from(name),
        _ => BString::default(),
    };
    let user_name = |uid| Some(User::from_uid(Uid::from_raw(uid)).ok()??.name);
    let group_name = |gid| Some(Group::from_gid(Gid::from_raw(gid)).ok()??.name);
    Reply::Owners {
        users: users.iter().map(|&uid| sendable(user_name(uid))).collect(),
        groups: groups.iter().map(|&gid| sendable(group_name(gid))).collect(),
    }
}
