//! Where copies come from: this machine, or a server behind [`Sources`].

pub(crate) mod servers;

use std::time::Duration;

use bstr::BStr;

use dsau_transfer::fsx::{Source, SourceError};
use dsau_transfer::state::{CurrentPolicy, Sighting, Store};
use dsau_transfer::sync::Compress;

/// How to connect to a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenOptions {
    /// The policy of this host comes from this server.
    pub is_master: bool,
    /// `trustkey=true`: accept the key of an unknown server.
    pub trust: bool,
    /// `encrypt=true`; the protocol always encrypts.
    pub encrypt: bool,
    /// `forceipv4=true`
    pub ipv4_only: bool,
    /// `stealth=true`: restore the access times of files.
    pub stealth: bool,
    /// `TimeOut`: the limit for connecting and for each answer; `None`: the default.
    pub timeout: Option<Duration>,
    /// `Compress`
    pub compress: Compress,
    /// `BindToInterface`
    pub bind: Option<std::net::IpAddr>,
    /// The state directory, for cached manifests.
    pub manifest_store: Option<Store>,
}

/// Connects to servers. Rules with the same server share a connection.
pub trait Sources {
    /// An error tells whether the server did not answer, or one side refused the key of the other.
    fn open(&mut self, server: &BStr, options: &OpenOptions) -> Result<Box<dyn Source + '_>, SourceError>;

    /// Messages for the user since the last call: keys that were accepted on trust.
    fn take_notes(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// Closes the connections until they are needed again, so that another run of this host can use the servers.
    fn hang_up(&mut self) {}

    /// Tells the servers which policy runs here.
    fn runs(&mut self, _policy: &CurrentPolicy) {}

    /// The servers that answered since the last call.
    fn take_sightings(&mut self) -> Vec<Sighting> {
        Vec::new()
    }
}

/// Stands in for the connections of a run while a copy uses them.
pub(crate) struct Unavailable;

impl Sources for Unavailable {
    fn open(&mut self, _server: &BStr, _options: &OpenOptions) -> Result<Box<dyn Source + '_>, SourceError> {
        Err(SourceError::Unreachable("no server connection is available".into()))
    }
}

/// Whether a name refers to this machine, as far as that is clear without a look-up. An empty name does.
pub fn is_local(server: &BStr) -> bool {
    server.is_empty() || server == "localhost" || server == "127.0.0.1" || server == "::1"
}
