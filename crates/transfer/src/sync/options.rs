//! The options of a connection to a server.

use std::net::IpAddr;
use std::time::Duration;

use super::credentials::CredentialsCache;
use crate::wire::{self, RunningPolicy};
use dsau_base::sys::Paths;

/// Round trips above this mean a slow line, where compression is worth its work.
const FAR: Duration = Duration::from_millis(2);

/// `Compress`: whether servers compress what they send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compress {
    /// Only servers with a long round trip compress.
    #[default]
    Auto,
    /// All servers compress.
    On,
    /// No server compresses.
    Off,
}

impl Compress {
    /// Parses the value of `Compress` in a policy.
    pub fn named(word: &[u8]) -> Option<Self> {
        let words: [(&[u8], Self); 3] = [(b"auto", Self::Auto), (b"on", Self::On), (b"off", Self::Off)];
        let word = word.trim_ascii();
        words
            .iter()
            .find(|(name, _)| word.eq_ignore_ascii_case(name))
            .map(|(_, value)| *value)
    }

    /// Whether a server with this round-trip time is asked to compress.
    pub(super) fn wants(self, round_trip: Option<Duration>) -> bool {
        match self {
            Compress::Auto => round_trip.is_some_and(|round_trip| round_trip > FAR),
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
    /// The name of the program in the greeting.
    pub program: String,
    /// For a server whose key is stored by name: the addresses to which that name has just resolved. The name is resolved again only
    /// if the server is at none of them.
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
            program: "dsau".into(),
            known_addresses: Vec::new(),
            credentials: CredentialsCache::default(),
        }
    }
}

/// The port cfservd listens on: `cfengine` in /etc/services, or 5308.
pub fn port() -> u16 {
    crate::dns::service_port("cfengine").unwrap_or(wire::PORT)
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
