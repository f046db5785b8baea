//! Connects to a server: addresses, keys, the greeting.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use bstr::BString;

use super::backoff::{backoff, jitter};
use super::credentials::{Credentials, CredentialsCache};
use super::frames::FrameStream;
use super::{MasterAddress, Remote, tcp};
use crate::fsx::{Revision, SourceError};
use crate::keys::{KeyStore, Location, NamedKey, PublicKey};
use crate::tls::{Deadline, TlsError};
use crate::wire::{self, Code, Hello, Reply, Request, RunningPolicy};
use dsau_base::sys::{Paths, clock};

/// Round trips above this mean a slow line, where compression is worth its work.
const FAR: Duration = Duration::from_millis(2);

/// A server whose round trip is below this is reconnected with short attempts.
const QUICK: Duration = Duration::from_millis(100);

/// `Compress`: whether servers compress what they send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compress {
    /// Those that are far away.
    #[default]
    Auto,
    /// All.
    On,
    /// None.
    Off,
}

impl Compress {
    /// `Compress` of a policy.
    pub fn named(word: &[u8]) -> Option<Self> {
        let words: [(&[u8], Self); 3] = [(b"auto", Self::Auto), (b"on", Self::On), (b"off", Self::Off)];
        let word = word.trim_ascii();
        let found = words.iter().find(|(name, _)| word.eq_ignore_ascii_case(name));
        found.map(|(_, value)| *value)
    }

    /// For a server with that round trip.
    fn wants(self, away: Option<Duration>) -> bool {
        match self {
            Compress::Auto => away.is_some_and(|away| away > FAR),
            Compress::On => true,
            Compress::Off => false,
        }
    }
}

/// How to connect.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where the keys are.
    pub paths: Paths,
    /// TCP port.
    pub port: u16,
    /// Accept and store the key of a server that has none stored yet. A differing key is never accepted.
    pub trustkey: bool,
    /// Time limit for the connection to each address of the server.
    pub connect: Duration,
    /// How long a connected server may be silent.
    pub timeout: Duration,
    /// How long a busy server is tried again; zero: not at all.
    pub patience: Duration,
    /// The policy that runs here; the server records it.
    pub policy: Option<RunningPolicy>,
    /// The ID of the candidate that a preview reads instead of the revision of this host.
    pub candidate: Option<String>,
    /// Whether the server is to pack what it sends.
    pub compress: Compress,
    /// The address to connect from.
    pub bind: Option<IpAddr>,
    /// Use no IPv6 address of the server.
    pub ipv4_only: bool,
    /// The name of the program, for the log of the server.
    pub program: String,
    /// For a server whose key is stored by name: the addresses to which that has just resolved. It is resolved again only if the
    /// server is at none of them.
    pub known_addresses: Vec<IpAddr>,
    pub credentials: CredentialsCache,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            paths: Paths::from_env(),
            port: port(),
            trustkey: false,
            // The default of `TimeOut`, see cfagent.conf(5).
            connect: Duration::from_secs(10),
            // While a server works on a request, it sends ALIVE every two seconds.
            timeout: Duration::from_secs(20),
            patience: Duration::ZERO,
            policy: None,
            candidate: None,
            compress: Compress::default(),
            bind: None,
            ipv4_only: false,
            program: concat!("dsau ", env!("CARGO_PKG_VERSION")).to_string(),
            known_addresses: Vec::new(),
            credentials: CredentialsCache::default(),
        }
    }
}

/// The port cfservd listens on: `cfengine` in /etc/services, or 5308.
pub fn port() -> u16 {
    crate::dns::service_port("cfengine").unwrap_or(wire::PORT)
}

/// The addresses of a server, as the C library resolves them (nsswitch.conf, /etc/hosts).
pub fn resolve(server: &str, port: u16) -> Result<Vec<SocketAddr>, SourceError> {
    let unknown = |why: &str| SourceError::Unreachable(format!("Unknown host {server}: {why}"));
    let mut found: Vec<SocketAddr> = Vec::new();
    for address in (server, port)
        .to_socket_addrs()
        .map_err(|_| unknown("the name does not resolve; try its fully qualified name"))?
    {
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        if !found.contains(&address) {
            found.push(address);
        }
    }
    if found.is_empty() {
        Err(unknown("the name does not resolve; try its fully qualified name"))
    } else {
        Ok(found)
    }
}

/// As [`resolve`], followed by the recorded address of the master, unless its name now leads to a server with another key.
pub fn addresses_of_server(server: &str, port: u16, paths: &Paths) -> Result<Vec<SocketAddr>, SourceError> {
    let resolved = resolve(server, port);
    let Some(recorded) = MasterAddress::of(paths, server).map(|address| SocketAddr::new(address, port)) else {
        return resolved;
    };
    let (store, mut found) = (KeyStore::at(paths.ppkeys()), resolved.unwrap_or_default());
    let key_at = |address: &SocketAddr| store.trusted("root", address.ip()).ok().flatten();
    if !found.contains(&recorded)
        && found
            .iter()
            .filter_map(key_at)
            .all(|key| Some(key) == key_at(&recorded))
    {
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

/// Checks that a server answers, with authentication on both sides. One that is too busy for a session does.
pub fn ping(server: &str, options: &Options) -> Result<(), SourceError> {
    match connect_once(server, options) {
        Ok(_) | Err(SourceError::Busy(..)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The addresses of a host whose key is stored by name, followed by the one from which it has last connected.
fn locate(named: &NamedKey, options: &Options) -> Result<Vec<SocketAddr>, SourceError> {
    let resolved = resolve(&named.name, options.port);
    let mut found = resolved.as_ref().cloned().unwrap_or_default();
    let last = Location::read(&options.paths, &named.name).map(|location| location.address);
    let stored = named.addresses.iter().copied().filter(|_| resolved.is_err());
    for address in last
        .into_iter()
        .chain(stored)
        .map(|ip| SocketAddr::new(ip, options.port))
    {
        if !found.contains(&address) {
            found.push(address);
        }
    }
    if found.is_empty() { resolved } else { Ok(found) }
}

fn connect_once(server: &str, options: &Options) -> Result<Remote, SourceError> {
    let store = KeyStore::at(options.paths.ppkeys());
    let named = store.named(server);
    let known = options.known_addresses.iter().filter(|_| named.is_some());
    let known = Vec::from_iter(known.map(|address| SocketAddr::new(*address, options.port)));
    let mut unresolved = None;
    let resolved = std::iter::once_with(|| {
        let found = match &named {
            Some(named) => locate(named, options),
            None => addresses_of_server(server, options.port, &options.paths),
        };
        found.map_err(|error| unresolved = Some(error)).unwrap_or_default()
    });
    let others = resolved.flatten().filter(|address| !known.contains(address));
    let (mut last, mut stranger) = (None, None);
    for address in known.iter().copied().chain(others) {
        if options.ipv4_only && !address.is_ipv4() {
            continue;
        }
        let credentials = options.credentials.load(&options.paths)?;
        match tcp::open(address, options, false) {
            Ok(tcp) => {
                let params = ConnectParams {
                    server: server.to_string(),
                    address,
                    options: options.clone(),
                    disconnected: Cell::new(false),
                    is_near: Cell::new(false),
                    credentials: credentials.clone(),
                    store: store.clone(),
                    named: named.clone(),
                };
                match Remote::open(params, tcp) {
                    // Another host may have taken over the address.
                    Err(error @ SourceError::Authentication(_)) if named.is_some() => {
                        stranger = stranger.or(Some(error))
                    }
                    done => return done,
                }
            }
            Err(error) => last = Some(unreachable(server, address, &error)),
        }
    }
    let no_ipv4 = || SourceError::Unreachable(format!("Unknown host {server}: the name has no IPv4 address"));
    Err(stranger.or(last).or(unresolved).unwrap_or_else(no_ipv4))
}

/// A connection after the greeting.
pub(super) struct Session {
    pub stream: FrameStream,
    /// Messages for the user.
    pub notes: Vec<String>,
    /// The features of the protocol that both sides have.
    pub features: u32,
    /// The revision that the server offers.
    pub revision: Option<Revision>,
}

/// What is needed to connect, and to connect again.
pub(super) struct ConnectParams {
    pub server: String,
    pub address: SocketAddr,
    pub options: Options,
    /// Whether the last error that [`ConnectParams::lost`] translated was the end of the connection.
    pub disconnected: Cell<bool>,
    /// Whether the round trip of the last greeting was below [`QUICK`].
    is_near: Cell<bool>,
    credentials: Credentials,
    store: KeyStore,
    named: Option<NamedKey>,
}

impl ConnectParams {
    /// Connects once more.
    pub fn tcp(&self) -> Result<TcpStream, SourceError> {
        self.disconnected.set(false);
        tcp::open(self.address, &self.options, self.is_near.get())
            .map_err(|e| unreachable(&self.server, self.address, &e))
    }

    /// Authenticates both sides and greets the server.
    pub fn greet(&self, tcp: TcpStream) -> Result<Session, SourceError> {
        let known = match &self.named {
            Some(named) => Ok(Some(named.key)),
            None => self.store.trusted("root", self.address.ip()),
        };
        let known = known.map_err(|fault| SourceError::Authentication(fault.to_string()))?;
        if known.is_none() && !self.options.trustkey {
            return Err(SourceError::Authentication(format!(
                "Not authorized to trust the server={}'s public key (trustkey=false)",
                self.server
            )));
        }
        let (stream, key) = self
            .credentials
            .identity
            .connect(tcp, known, self.deadline())
            .map_err(|error| self.tls(error))?;
        let mut stream = FrameStream::new(stream);
        let mut notes = Vec::new();
        if known.is_none() {
            notes.push(format!(
                "Trusting server identity and willing to accept key from {}={}",
                self.server,
                self.address.ip()
            ));
        }
        let features = self.hello(&mut stream)?;
        let revision = self.offered_revision(&mut stream, features)?;
        self.is_near
            .set(stream.out().round_trip().is_some_and(|time| time < QUICK));
        if known.is_none() {
            self.trust(&key)?;
        }
        Ok(Session {
            stream,
            notes,
            features,
            revision,
        })
    }

    fn offered_revision(&self, stream: &mut FrameStream, features: u32) -> Result<Option<Revision>, SourceError> {
        if features & wire::REVISIONS == 0 {
            return Ok(None);
        }
        match stream.next().map_err(|e| self.lost(e))? {
            (_, Reply::Revision(revision)) => Ok(revision),
            _ => Err(SourceError::Protocol(format!(
                "{} did not send its revision",
                self.server
            ))),
        }
    }

    pub fn deadline(&self) -> Deadline {
        Deadline::after(self.options.timeout)
    }

    fn trust(&self, key: &PublicKey) -> Result<(), SourceError> {
        self.store
            .trust("root", self.address.ip(), key)
            .map(|_| ())
            .map_err(|fault| SourceError::Authentication(fault.to_string()))
    }

    /// Gives the features that both sides have.
    fn hello(&self, stream: &mut FrameStream) -> Result<u32, SourceError> {
        let time = clock::seconds();
        let offered = if self.options.compress.wants(stream.out().round_trip()) {
            wire::FEATURES
        } else {
            wire::FEATURES & !wire::PACKED
        };
        let mut program = self.options.program.clone().into_bytes();
        program.truncate(wire::MAX_NAME);
        let hello = Request::Hello(Hello {
            versions: wire::VERSIONS,
            features: offered,
            time,
            user: self.credentials.user.clone(),
            program: program.into(),
        });
        hello
            .encode(0, stream.buffer())
            .map_err(|e| SourceError::Protocol(e.to_string()))?;
        match stream.next().map_err(|e| self.lost(e))? {
            (_, Reply::Welcome { version, features, .. })
                if (wire::VERSIONS.0..=wire::VERSIONS.1).contains(&version) =>
            {
                let features = features & offered;
                if features & wire::PACKED != 0 {
                    stream.may_pack();
                }
                if let (Some(policy), true) = (&self.options.policy, features & wire::FLEET != 0) {
                    // Sent together with the first request.
                    let told = Request::Policy(policy.clone()).encode(0, stream.buffer());
                    told.map_err(|e| SourceError::Protocol(e.to_string()))?;
                }
                if let Some(machine) = self.credentials.machine.filter(|_| features & wire::MACHINES != 0) {
                    let told = Request::Machine(machine.0).encode(0, stream.buffer());
                    told.map_err(|e| SourceError::Protocol(e.to_string()))?;
                }
                Ok(features)
            }
            (_, Reply::Busy { again, text }) => {
                let why = format!("{}: {}", self.server, dsau_base::log::clean(&text.to_string()));
                Err(SourceError::Busy(why, Some(Duration::from_secs(again.into()))))
            }
            (_, Reply::Error { code, text }) => Err(self.server_error(code, &text)),
            _ => Err(SourceError::Protocol(format!(
                "{} did not respond to the greeting",
                self.server
            ))),
        }
    }

    fn tls(&self, error: TlsError) -> SourceError {
        let (server, address) = (&self.server, self.address.ip());
        let file = match &self.named {
            Some(named) if !named.addresses.contains(&address) => format!("host-key@{}.pub", named.name),
            _ => format!("root-{address}.pub"),
        };
        match error {
            TlsError::OtherKey { shown, known } => SourceError::Authentication(format!(
                "The public key of {server}={address} is not the trusted one: it presents {}, {file} holds {}",
                shown.fingerprint(),
                known.fingerprint()
            )),
            TlsError::KeyRefused => SourceError::Authentication(format!("{server} does not accept this host's key")),
            TlsError::Denied => SourceError::Refused(format!(
                "{server} refuses connections from this address, or already has a connection from it"
            )),
            TlsError::Busy => SourceError::Busy(
                format!("{server}: Server is currently too busy -- increase MaxConnections or Splaytime?"),
                None,
            ),
            TlsError::Protocol(why) => SourceError::Protocol(format!("{server}: {why}")),
            TlsError::Io(error) => self.lost(error),
        }
    }

    /// Translates an error of the connection.
    pub fn lost(&self, error: io::Error) -> SourceError {
        let server = &self.server;
        self.disconnected.set(is_disconnect(&error));
        match crate::tls::io_error(error) {
            TlsError::Io(error) if is_disconnect(&error) => {
                SourceError::Unreachable(format!("{server} closed the connection"))
            }
            TlsError::Io(error) => match error.kind() {
                ErrorKind::TimedOut => SourceError::Unreachable(format!(
                    "{server} did not respond within {} seconds",
                    self.options.timeout.as_secs_f32()
                )),
                ErrorKind::InvalidData => SourceError::Protocol(format!("{server}: {error}")),
                _ => SourceError::Unreachable(format!("{server}: {error}")),
            },
            other => self.tls(other),
        }
    }

    /// Translates an error that the server sent. Control characters in its text are escaped.
    pub fn server_error(&self, code: Code, text: &BString) -> SourceError {
        let text = format!("{}: {}", self.server, dsau_base::log::clean(&text.to_string()));
        match code {
            Code::Refused => SourceError::Refused(text),
            Code::Missing => SourceError::Missing,
            Code::Changed | Code::Failed | Code::Limit => SourceError::Io(io::Error::other(text)),
            Code::Busy => SourceError::Busy(text, None),
            Code::Protocol => SourceError::Protocol(text),
            Code::Identity => SourceError::Authentication(text),
        }
    }
}

/// Whether an error of a connection means that the other side has ended it.
pub fn is_disconnect(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
    )
}

fn unreachable(server: &str, address: SocketAddr, error: &io::Error) -> SourceError {
    let why = match error.kind() {
        ErrorKind::TimedOut | ErrorKind::WouldBlock => "timed out".to_string(),
        _ => error.to_string(),
    };
    SourceError::Unreachable(format!("cannot connect to {server} ({address}): {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_depends_on_policy_and_distance() {
        let away = |micros| Some(Duration::from_micros(micros));
        for (word, near, far, unknown) in [
            ("auto", false, true, false),
            ("ON", true, true, true),
            (" off ", false, false, false),
        ] {
            let compress = Compress::named(word.as_bytes()).unwrap();
            assert_eq!(compress.wants(away(2000)), near, "{word}");
            assert_eq!(compress.wants(away(2001)), far, "{word}");
            assert_eq!(compress.wants(None), unknown, "{word}");
        }
        for word in ["", "yes", "true", "auto on", "1"] {
            assert_eq!(Compress::named(word.as_bytes()), None, "{word}");
        }
    }
}
