//! Finds the stored key of a client. The key is the identity; the address in the name of its file says where the client
//! is expected. See cfservd(8).

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use super::config::{Config, ConnectionRefusal};
use super::rules::{Peer, denies, grants};
use dsau_base::sys::Paths;
use dsau_transfer::keys::{KeyError, KeyStore, Location, NamedKey, PublicKey};
use dsau_transfer::sync::MasterAddress;

/// Keys of one address that TrustKeysFrom may store, one for each user name. A client that invents names must not fill
/// the disk.
const MAX_KEYS_PER_ADDRESS: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecognizedClient {
    /// The key file.
    pub file: PathBuf,
    /// The address in the name of the key file; unspecified for a key that is stored by name.
    pub address: IpAddr,
    /// For the log: the key is new, or the address has changed.
    pub note: Option<String>,
}

/// Why a key is not accepted. For the log only.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(transparent)]
    Store(#[from] KeyError),
    #[error(transparent)]
    Refused(ConnectionRefusal),
    #[error(
        "its key {fingerprint} is not the one in {file}; a stored key is never replaced, so remove the file if the host has new keys"
    )]
    OtherKey { fingerprint: String, file: String },
    #[error(
        "its key is known as {user}-{known}.pub, but it comes from {address} and that address is not in DynamicAddresses"
    )]
    OtherAddress {
        user: String,
        known: IpAddr,
        address: IpAddr,
    },
    #[error("its key is unknown, and {0} keys are already stored for that address: no more are accepted on trust")]
    TooManyKeys(usize),
    #[error("its key cannot be stored: {0}")]
    NotStored(KeyError),
    #[error("its key {fingerprint} is unknown: there is no {file} and that address is not in TrustKeysFrom")]
    Unknown { fingerprint: String, file: String },
    #[error("a link accepts only root with the key of {0}")]
    NotOfLink(String),
}

/// Accepts the client of a link, which must be root with the key `expected`.
pub fn identify_linked(
    store: &KeyStore,
    expected: &NamedKey,
    user: &str,
    key: &PublicKey,
) -> Result<RecognizedClient, IdentityError> {
    if expected.key != *key || !crate::session::is_agent_user(user) {
        return Err(IdentityError::NotOfLink(expected.name.clone()));
    }
    Ok(RecognizedClient {
        file: store.named_file(&expected.name).unwrap_or_default(),
        address: Ipv4Addr::UNSPECIFIED.into(),
        note: None,
    })
}

/// Accepts root on a host whose key is stored by name, and records the address that the host has connected from.
pub fn identify_named(
    config: &Config,
    store: &KeyStore,
    peer: &Peer,
    named: &NamedKey,
    now: i64,
) -> Result<RecognizedClient, IdentityError> {
    // The check before the handshake knew only the names of the address, not the name of the key.
    if denies(&config.deny, peer) {
        return Err(IdentityError::Refused(ConnectionRefusal::Denied));
    }

    // The master has no location: it may call from any of its nodes, and from an address at which it does not answer.
    let paths = Paths::from_env();
    let moved = match MasterAddress::of(&paths, &named.name) {
        Some(_) => Ok(None),
        None => Location::update(&paths, named, peer.address, now),
    };
    let note = match moved {
        Ok(moved) => moved.map(|moved| {
            let change = || format!("its address has changed from {}", moved.previous);
            format!("{}: {}", named.name, moved.suspicion(now).unwrap_or_else(change))
        }),
        Err(error) => Some(format!("cannot record the address of {}: {error}", named.name)),
    };
    // If the key is also stored for the address of the client, that file is reported. Otherwise it is the file with the name of the host.
    let (file, address) = if named.addresses.contains(&peer.address) {
        (store.trusted_file("root", peer.address)?, peer.address)
    } else {
        (
            store.named_file(&named.name).unwrap_or_default(),
            Ipv4Addr::UNSPECIFIED.into(),
        )
    };
    Ok(RecognizedClient { file, address, note })
}

/// Checks that a client's key belongs to this user at this address.
pub fn identify(
    config: &Config,
    store: &KeyStore,
    peer: &Peer,
    user: &str,
    key: &PublicKey,
) -> Result<RecognizedClient, IdentityError> {
    let address = peer.address;
    let file = store.trusted_file(user, address)?;
    let stored = store.trusted(user, address)?;
    if stored == Some(*key) {
        return Ok(RecognizedClient {
            file,
            address,
            note: None,
        });
    }

    // The key is not stored for this address. It may be stored for another one, which DynamicAddresses allows.
    let all = store.all_trusted()?;
    let keys_here = all.iter().filter(|trusted| trusted.address == address).count();
    let elsewhere = all
        .into_iter()
        .find(|trusted| trusted.user == user && trusted.key == *key);
    if let Some(trusted) = &elsewhere
        && grants(&config.dynamic, peer)
    {
        return Ok(RecognizedClient {
            file: store.trusted_file(user, trusted.address)?,
            address: trusted.address,
            note: Some(format!(
                "dynamic address (DynamicAddresses), using the key stored for {}",
                trusted.address
            )),
        });
    }

    let fingerprint = key.fingerprint();
    let file = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    // A new key is stored on trust only if this user has no other key at this address, and the key is not known at another address.
    match (stored, elsewhere) {
        (Some(_), _) => Err(IdentityError::OtherKey { fingerprint, file }),
        (None, Some(trusted)) => Err(IdentityError::OtherAddress {
            user: user.into(),
            known: trusted.address,
            address,
        }),
        (None, None) if !grants(&config.trust, peer) => Err(IdentityError::Unknown { fingerprint, file }),
        (None, None) if keys_here >= MAX_KEYS_PER_ADDRESS => Err(IdentityError::TooManyKeys(keys_here)),
        (None, None) => match store.trust(user, address, key) {
            Ok(file) => Ok(RecognizedClient {
                file,
                address,
                note: Some(format!("new key {fingerprint} accepted on trust (TrustKeysFrom)")),
            }),
            // Another connection has stored a key since we looked.
            Err(KeyError::Exists(_)) => Err(IdentityError::OtherKey { fingerprint, file }),
            Err(error) => Err(IdentityError::NotStored(error)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HostPattern;
    use dsau_transfer::keys::PrivateKey;

    fn key() -> PublicKey {
        PrivateKey::generate().unwrap().public()
    }

    fn peer(address: &str) -> Peer {
        Peer::new(address.parse().unwrap(), Vec::new())
    }

    fn range(text: &str) -> Vec<HostPattern> {
        HostPattern::parse(text.into(), b':', None).unwrap()
    }

    #[test]
    fn key_is_valid_for_its_address_only() {
        let dir = tempfile::tempdir().unwrap();
        let store = KeyStore::at(dir.path());
        let config = Config::default();
        let mine = key();
        let here = peer("10.0.0.1");
        let there = peer("10.0.0.2");
        let why = identify(&config, &store, &here, "root", &mine).unwrap_err().to_string();
        assert!(why.contains("is unknown"), "{why}");
        store.trust("root", here.address, &mine).unwrap();
        assert!(identify(&config, &store, &here, "root", &mine).is_ok());
        assert!(identify(&config, &store, &here, "mark", &mine).is_err());

        let why = identify(&config, &store, &there, "root", &mine)
            .unwrap_err()
            .to_string();
        assert!(why.contains("known as root-10.0.0.1.pub"), "{why}");
        let why = identify(&config, &store, &here, "root", &key())
            .unwrap_err()
            .to_string();
        assert!(why.contains("never replaced"), "{why}");
    }

    #[test]
    fn dynamic_addresses_admit_known_keys_only() {
        let dir = tempfile::tempdir().unwrap();
        let store = KeyStore::at(dir.path());
        let config = Config {
            dynamic: range("10.0.0."),
            ..Config::default()
        };
        let mine = key();
        store.trust("root", "10.0.0.1".parse().unwrap(), &mine).unwrap();
        store.trust("root", "10.0.0.3".parse().unwrap(), &key()).unwrap();
        assert!(identify(&config, &store, &peer("10.0.0.2"), "root", &mine).is_ok());

        // The address also has a key of another host.
        assert!(identify(&config, &store, &peer("10.0.0.3"), "root", &mine).is_ok());
        assert!(identify(&config, &store, &peer("10.0.1.2"), "root", &mine).is_err());
        assert!(identify(&config, &store, &peer("10.0.0.2"), "root", &key()).is_err());
    }

    #[test]
    fn trusted_address_may_store_first_key_only() {
        let dir = tempfile::tempdir().unwrap();
        let store = KeyStore::at(dir.path());
        let config = Config {
            trust: range("10.0.0.2"),
            ..Config::default()
        };
        let first = key();
        let second = key();
        assert!(identify(&config, &store, &peer("10.0.0.1"), "root", &first).is_err());

        let known = identify(&config, &store, &peer("10.0.0.2"), "root", &first).unwrap();
        assert!(known.file.ends_with("root-10.0.0.2.pub") && known.note.is_some());
        assert!(identify(&config, &store, &peer("10.0.0.2"), "root", &second).is_err());
        assert_eq!(store.trusted("root", "10.0.0.2".parse().unwrap()).unwrap(), Some(first));
        assert!(identify(&config, &store, &peer("10.0.0.2"), "../x", &second).is_err());
        let users = (0..50).filter(|n| identify(&config, &store, &peer("10.0.0.2"), &format!("u{n}"), &key()).is_ok());
        assert_eq!(users.count(), MAX_KEYS_PER_ADDRESS - 1);
    }
}
