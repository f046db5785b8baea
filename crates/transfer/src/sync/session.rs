//! One connection to a server: authentication, the greeting, and the translation of its errors.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use bstr::BString;

use super::credentials::Credentials;
use super::frames::FrameStream;
use super::options::Options;
use super::tcp;
use crate::fsx::{Revision, SourceError};
use crate::keys::{KeyStore, NamedKey, PublicKey};
use crate::route;
use crate::tls::Socket;
use crate::tls::{Deadline, TlsError};
use crate::wire::{self, Code, Hello, Reply, Request};
use dsau_base::sys::clock;
use dsau_base::version::{Release, VERSION};

/// A server whose round trip is below this is reconnected with short attempts.
const QUICK: Duration = Duration::from_millis(100);

/// A connection after the greeting.
pub(super) struct Session {
    pub stream: FrameStream,
    /// Messages for the user.
    pub notes: Vec<String>,
    /// The server's version of dsau.
    pub version: String,
    /// The revision that the server offers.
    pub revision: Option<Revision>,
}

/// The way to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// TCP to its address.
    Direct,
    /// This machine is the master, and has a link to the server.
    LinkToHost,
    /// The server is the master, and has a link to this machine.
    LinkToMaster,
}

/// What is needed to connect, and to connect again.
pub(super) struct ConnectParams {
    pub server: String,
    pub way: Way,
    /// Over a link, this is the recorded address of the server, or else the unspecified one.
    pub address: SocketAddr,
    pub options: Options,
    /// Whether the last error that [`ConnectParams::lost`] translated was the end of the connection.
    pub disconnected: Cell<bool>,
    /// Whether the round trip of the last greeting was below [`QUICK`].
    pub is_near: Cell<bool>,
    pub credentials: Credentials,
    pub store: KeyStore,
    /// The key of the server, if it is stored by its name and thus valid at any address.
    pub named: Option<NamedKey>,
}

impl ConnectParams {
    /// Opens a new connection.
    pub fn open(&self) -> Result<Socket, SourceError> {
        self.disconnected.set(false);
        let Options { paths, connect, .. } = &self.options;
        let linked = match self.way {
            Way::Direct => {
                return tcp::open(self.address, &self.options, self.is_near.get())
                    .map(Socket::Tcp)
                    .map_err(|e| unreachable(&self.server, self.address, &e));
            }
            Way::LinkToHost => route::call(paths, &self.server, *connect),
            Way::LinkToMaster => route::connect_to_master(paths, *connect),
        };
        linked
            .map(Socket::Link)
            .map_err(|why| SourceError::Unreachable(format!("cannot connect to {}: {why}", self.peer())))
    }

    /// The server in a message.
    fn peer(&self) -> String {
        match self.way {
            Way::Direct => self.server.clone(),
            Way::LinkToHost | Way::LinkToMaster => format!("{} (route ssh)", self.server),
        }
    }

    /// Authenticates both sides and greets the server.
    pub fn greet(&self, socket: Socket) -> Result<Session, SourceError> {
        let trusted_key = match &self.named {
            Some(named) => Some(named.key),
            None => self
                .store
                .trusted("root", self.address.ip())
                .map_err(|fault| SourceError::Authentication(fault.to_string()))?,
        };

        if trusted_key.is_none() && !self.options.trustkey {
            return Err(SourceError::Authentication(format!(
                "Not authorized to trust the server={}'s public key (trustkey=false)",
                self.server
            )));
        }

        let (stream, key) = self
            .credentials
            .identity
            .connect(socket, trusted_key, self.deadline())
            .map_err(|error| self.tls_error(error))?;
        let mut stream = FrameStream::new(stream);
        let mut notes = Vec::new();
        if trusted_key.is_none() {
            notes.push(format!(
                "Trusting server identity and willing to accept key from {}={}",
                self.server,
                self.address.ip()
            ));
        }

        let version = self.hello(&mut stream)?;
        let revision = if Release::of(&version).is_ours() {
            self.introduce(&mut stream)?
        } else {
            None
        };
        self.is_near
            .set(stream.out().round_trip().is_some_and(|time| time < QUICK));
        // A new key is stored only after the server has accepted the greeting.
        if trusted_key.is_none() {
            self.trust(&key)?;
        }

        Ok(Session {
            stream,
            notes,
            version,
            revision,
        })
    }

    /// Reads the revision that the server offers, and names the policy and the machine of this host. Those two requests have no reply, so
    /// they are sent together with the first that has one.
    fn introduce(&self, stream: &mut FrameStream) -> Result<Option<Revision>, SourceError> {
        let revision = match stream.next().map_err(|e| self.lost(e))? {
            (_, Reply::Revision(revision)) => revision,
            _ => {
                return Err(SourceError::Protocol(format!(
                    "{} did not send its revision",
                    self.server
                )));
            }
        };
        if let Some(policy) = &self.options.policy {
            stream.queue(0, &Request::Policy(policy.clone()))?;
        }
        if let Some(machine) = self.credentials.machine {
            stream.queue(0, &Request::Machine(machine.0))?;
        }
        Ok(revision)
    }

    /// The error for a server with this version of another release. For the agent, such a master is as good as a dead one.
    pub fn other_release(&self, version: &str) -> SourceError {
        SourceError::Unreachable(format!(
            "{} runs dsau {version}, and this machine {VERSION}",
            self.server
        ))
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

    /// Sends the greeting and reads the answer. Returns the server's version of dsau.
    fn hello(&self, stream: &mut FrameStream) -> Result<String, SourceError> {
        let time = clock::seconds();
        // The round trip of a link is not known, and counts as long.
        let round_trip = if self.way == Way::Direct {
            stream.out().round_trip()
        } else {
            Some(Duration::MAX)
        };
        let packed = if self.options.compress.wants(round_trip) {
            wire::PACKED
        } else {
            0
        };
        let hello = Request::Hello(Hello {
            versions: wire::VERSIONS,
            features: wire::REPORTS | packed,
            time,
            user: self.credentials.user.clone(),
            program: wire::program(&self.options.program),
        });
        stream.queue(0, &hello)?;

        match stream.next().map_err(|e| self.lost(e))? {
            (
                _,
                Reply::Welcome {
                    version,
                    features,
                    program,
                    ..
                },
            ) if (wire::VERSIONS.0..=wire::VERSIONS.1).contains(&version) => {
                if features & packed != 0 {
                    stream.allow_packed();
                }
                Ok(wire::split_program(&program).1)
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

    /// Translates an error of TLS.
    fn tls_error(&self, error: TlsError) -> SourceError {
        let server = self.peer();
        let address = self.address.ip();
        // The file with the trusted key, for the message about a wrong key.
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
        let server = self.peer();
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
            other => self.tls_error(other),
        }
    }

    /// Translates an error that the server sent. Control characters in its text are escaped.
    pub fn server_error(&self, code: Code, text: &BString) -> SourceError {
        let text = format!("{}: {}", self.peer(), dsau_base::log::clean(&text.to_string()));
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

pub(super) fn unreachable(server: &str, address: SocketAddr, error: &io::Error) -> SourceError {
    let why = match error.kind() {
        ErrorKind::TimedOut | ErrorKind::WouldBlock => "timed out".to_string(),
        _ => error.to_string(),
    };
    SourceError::Unreachable(format!("cannot connect to {server} ({address}): {why}"))
}
