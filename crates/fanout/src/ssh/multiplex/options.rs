//! How ssh is told to share connections, and where its sockets are.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bstr::BString;

use super::protocol;
use super::socket_dir::{make_private, socket_dir};
use crate::ssh::user_config::{self, UserConfig, environment};
use dsau_base::digest::{hex, sha256};
use dsau_base::hosts::Host;
use dsau_base::sys::Paths;

/// The longest path of a socket, in bytes: unix(7) allows 107, and ssh first binds a name that is 17 longer.
const PATH_LIMIT: usize = 107 - 17;

/// The length of a socket's name.
const NAME_LENGTH: usize = 24;

/// How connections are shared and kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MultiplexOptions {
    /// The directory of the sockets; only this user can enter it.
    pub dir: PathBuf,
    /// Idle seconds after which a master exits (`ControlPersist`).
    pub seconds: u32,
    /// `NAME=value` strings that each session gets (`SendEnv`).
    pub environment: Vec<BString>,
    /// Tells which hosts can be connected to without ssh; none: ssh makes every connection.
    pub user_config: Option<Arc<UserConfig>>,
    /// No connection of another process is used: its host name may have moved to another machine since.
    pub is_exclusive: bool,
}

/// How to run one command on one host over a shared connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MuxTarget {
    /// The socket of the master (`ControlPath`). Nobody listens there before the first command.
    pub socket: PathBuf,
    /// Options that make an ssh leave a master behind.
    pub options: Vec<OsString>,
    /// The encoded request for a session.
    pub request: Vec<u8>,
    /// How long the master may take to open a session.
    pub timeout: Duration,
    /// How to start a master on a connection of ours, where that is possible.
    pub master: Option<MasterSetup>,
}

/// How to make a connection here and have ssh log in on it. ssh gets the connection as its standard input and output
/// (`ProxyCommand=-`) and goes into the background after the login.
///
/// Why not leave it to ssh: it keeps Nagle's algorithm on until the command runs. With delayed acknowledgements that
/// costs two waits of 40 ms for each login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterSetup {
    /// The host to connect to.
    pub name: String,
    pub port: u16,
    /// How long connecting may take. After that ssh tries by itself and says what is wrong.
    pub timeout: Duration,
    /// Program and arguments, without `ControlPath`.
    pub argv: Vec<OsString>,
}

impl MasterSetup {
    /// The command line with this `ControlPath`. Nothing may be there: ssh would go into the background without a socket
    /// and stay there.
    pub fn command(&self, socket: &Path) -> Vec<OsString> {
        let mut argv = self.argv.clone();
        let mut option = OsString::from("-oControlPath=");
        option.push(socket);
        argv.insert(1, option);
        argv
    }
}

/// How ssh would be called for a host: all that makes a connection a different one.
pub(in crate::ssh) struct Login<'a> {
    pub program: &'a Path,
    pub host: &'a Host,
    pub user: Option<&'a str>,
    /// The caller's own `-o` options.
    pub options: &'a [String],
    pub connect_seconds: u32,
    pub batch: bool,
    /// Program and options, up to the name of the host.
    pub argv: &'a [OsString],
}

/// Why connections cannot be shared.
#[derive(Debug, thiserror::Error)]
pub enum NoMultiplexing {
    #[error("{0}: the ssh configuration has its own multiplexing settings")]
    Configured(String),
    #[error("this user has no runtime directory")]
    NoRuntimeDir,
    #[error("{0}: {1}")]
    Dir(PathBuf, std::io::Error),
    #[error("{0}: invalid socket path")]
    SocketPath(PathBuf),
}

impl MultiplexOptions {
    /// Makes the directory of the sockets. `forced` ignores the multiplexing settings of the user's ssh configuration.
    pub fn prepare(paths: &Paths, seconds: u32, forced: bool) -> Result<Self, NoMultiplexing> {
        let config = user_config::read();
        if !forced && let Some(setting) = &config.custom_multiplexing {
            return Err(NoMultiplexing::Configured(setting.to_string()));
        }

        let dir = socket_dir(paths).ok_or(NoMultiplexing::NoRuntimeDir)?;
        make_private(&dir).map_err(|e| NoMultiplexing::Dir(dir.clone(), e))?;
        // ssh expands `%` and `~` in a ControlPath.
        let plain = |b: &u8| b.is_ascii_alphanumeric() || b"/._-".contains(b);
        let bytes = dir.as_os_str().as_bytes();
        if bytes.len() + 1 + NAME_LENGTH > PATH_LIMIT || !bytes.iter().all(plain) {
            return Err(NoMultiplexing::SocketPath(dir));
        }

        Ok(MultiplexOptions {
            dir,
            seconds: seconds.max(1),
            is_exclusive: false,
            environment: environment(&config.send),
            user_config: config.custom_multiplexing.is_none().then(|| Arc::new(config)),
        })
    }

    /// None for a login without a command, and for a command that is too long for one request.
    pub(in crate::ssh) fn target(&self, login: &Login<'_>, command: &[OsString]) -> Option<MuxTarget> {
        let text = command.join(OsStr::new(" "));
        let mut request = protocol::hello();
        request.extend(protocol::new_session(1, text.as_bytes(), &self.environment));
        if text.is_empty() || request.len() > protocol::REQUEST_LIMIT {
            return None;
        }

        let socket = self.dir.join(socket_name(login, self.is_exclusive));
        let mut options = Vec::new();
        let mut option = |key: &str, value: &OsStr| {
            let mut text = OsString::from(key);
            text.push(value);
            options.extend([OsString::from("-o"), text]);
        };
        option("ControlMaster=", "auto".as_ref());
        option("ControlPersist=", self.seconds.to_string().as_ref());
        option("ControlPath=", socket.as_os_str());

        Some(MuxTarget {
            socket,
            options,
            request,
            timeout: Duration::from_secs(u64::from(login.connect_seconds.max(1))),
            master: self.master_setup(login),
        })
    }

    /// None where only ssh knows how to reach the host: another program than the system's ssh, options of the caller, a
    /// `ProxyJump` and the like in the user's configuration.
    fn master_setup(&self, login: &Login<'_>) -> Option<MasterSetup> {
        let config = self.user_config.as_ref()?;
        let host = login.host;
        if login.program != Path::new("ssh")
            || !login.batch
            || !login.options.is_empty()
            || !config.connects_directly(&host.name)
        {
            return None;
        }

        let mut argv = login.argv.to_vec();
        argv.extend(["-f", "-N", "-M", "-oProxyCommand=-"].map(OsString::from));
        argv.push(format!("-oControlPersist={}", self.seconds).into());
        argv.extend(["--", host.name.as_str()].map(OsString::from));
        Some(MasterSetup {
            name: host.name.clone(),
            port: host.port.unwrap_or(22),
            // A quarter of the connect time-out, and at most half a second.
            timeout: Duration::from_millis((u64::from(login.connect_seconds.max(1)) * 250).min(500)),
            argv,
        })
    }
}

/// A digest of what makes a connection a different one: program, host, port, user, agent and options.
fn socket_name(login: &Login<'_>, is_exclusive: bool) -> String {
    let mut text = Vec::new();
    let mut add = |bytes: &[u8]| {
        text.extend_from_slice(&bytes.len().to_be_bytes());
        text.extend_from_slice(bytes);
    };
    let host = login.host;
    add(login.program.as_os_str().as_bytes());
    add(host.name.as_bytes());
    add(host.port.map_or_default(|port| port.to_string()).as_bytes());
    add(host.user.as_deref().or(login.user).unwrap_or_default().as_bytes());
    add(std::env::var_os("SSH_AUTH_SOCK").unwrap_or_default().as_bytes());
    for option in login.options {
        add(option.as_bytes());
    }
    if is_exclusive {
        add(&std::process::id().to_be_bytes());
    }

    let mut name = hex(&sha256(&text));
    name.truncate(NAME_LENGTH);
    name
}
