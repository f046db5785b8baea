//! Finds the stored key of a client. The key is the identity; the address in the name of its file says where the client
//! is expected. See cfservd(8).

use std::net::IpAddr;
use std::path::PathBuf;

use super::config::Config;
use super::rules::{Peer, grants};
use dsau_transfer::keys::{KeyError, KeyStore, PublicKey};

/// Keys of one address that TrustKeysFrom may store, one for each user name. A client that invents names must not fill
/// the disk.
const MAX_KEYS_PER_ADDRESS: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecognizedClient {
    /// The key file.
    pub file: PathBuf,
    /// The address in its name.
    pub address: IpAddr,
    /// For the log: the key is new, or the address has changed.
    pub note: Option<String>,
}

/// Checks that a client's key belongs to this user at this address. The error is for the log only.
pub fn identify(
    config: &Config,
    store: &KeyStore,
    peer: &Peer,
    user: &str,
    key: &PublicKey,
) -> Result<RecognizedClient, String> {
    let file = store.trusted_file(user, peer.address).map_err(|e| e.to_string())?;
    let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let stored = store.trusted(user, peer.address).map_err(|e| e.to_string())?;
    if stored == Some(*key) {
        return Ok(RecognizedClient {
            file,
            address: peer.address,
            note: None,
        });
    }
    let all = store.all_trusted().map_err(|e| e.to_string())?;
    let here = all.iter().filter(|trusted| trusted.address == peer.address).count();
    let elsewhere = all
        .into_iter()
        .find(|trusted| trusted.user == user && trusted.key == *key);
    if let Some(trusted) = &elsewhere
        && grants(&config.dynamic, peer)
    {
        return Ok(RecognizedClient {
            file: store.trusted_file(user, trusted.address).map_err(|e| e.to_string())?,
            address: trusted.address,
            note: Some(format!(
                "dynamic address (DynamicAddresses), key of {}",
                trusted.address
            )),
        });
    }
    match (stored, elsewhere) {
        (Some(_), _) => Err(format!(
            "its key {} is not the one in {name}; a stored key is never replaced, remove the file if the host has new keys",
            key.fingerprint()
        )),
        (None, Some(trusted)) => Err(format!(
            "its key is known as {user}-{}.pub, but it comes from {} and DynamicAddresses does not name that address",
            trusted.address, peer.address
        )),
        (None, None) if grants(&config.trust, peer) && here >= MAX_KEYS_PER_ADDRESS => Err(format!(
            "its key is unknown, and {here} keys are stored for that address already: no more are accepted on trust"
        )),
        (None, None) if grants(&config.trust, peer) => match store.trust(user, peer.address, key) {
            Ok(file) => Ok(RecognizedClient {
                file,
                address: peer.address,
                note: Some(format!(
                    "new key {} accepted on trust (TrustKeysFrom)",
                    key.fingerprint()
                )),
            }),
            // Another connection has stored a key since we looked.
            Err(KeyError::Exists(_)) => Err(format!("its key is not the one in {name}")),
            Err(fault) => Err(format!("its key cannot be stored: {fault}")),
        },
        (None, None) => Err(format!(
            "its key {} is unknown: there is no {name} and TrustKeysFrom does not name that address",
            key.fingerprint()
        )),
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
        Peer {
            address: address.parse().unwrap(),
            names: Vec::new(),
        }
    }

    fn range(text: &str) -> Vec<HostPattern> {
        HostPattern::parse(text.into(), b':', None).unwrap()
    }

    #[test]
    fn key_is_valid_for_its_address_only() {
        let dir = tempfile::tempdir().unwrap();
        let store = KeyStore::at(dir.path());
        let (config, mine) = (Config::default(), key());
        let (here, there) = (peer("10.0.0.1"), peer("10.0.0.2"));
        let why = identify(&config, &store, &here, "root", &mine).unwrap_err();
        assert!(why.contains("is unknown"), "{why}");
        store.trust("root", here.address, &mine).unwrap();
        assert!(identify(&config, &store, &here, "root", &mine).is_ok());
        assert!(identify(&config, &store, &here, "mark", &mine).is_err());
        let why = identify(&config, &store, &there, "root", &mine).unwrap_err();
        assert!(why.contains("known as root-10.0.0.1.pub"), "{why}");
        let why = identify(&config, &store, &here, "root", &key()).unwrap_err();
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
        let (first, second) = (key(), key());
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
