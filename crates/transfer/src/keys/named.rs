//! Keys that identify a host at any address: `ppkeys/host-key@NAME.pub`.
//!
//! The first line lists the addresses under which the same key is stored as `root-ADDRESS.pub`. The key is valid only while all of
//! those files hold it, so removing or replacing one revokes it.

use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;

use bstr::ByteSlice;

use super::store::read;
use super::{KeyError, KeyStore, PublicKey};
use dsau_base::sys;
use dsau_base::text::normalized_host_name;

/// The prefix needs its hyphen: members of a cluster copy only the key files that have one in their names.
const PREFIX: &str = "host-key@";
const ADDRESSES: &str = "addresses:";

/// The key of root on a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedKey {
    /// In lower case; may be an address.
    pub name: String,
    pub key: PublicKey,
    /// Empty if its addresses have been given to other hosts.
    pub addresses: Vec<IpAddr>,
}

/// A host name or address as a file name; `None` if it is neither.
pub(crate) fn file_name(host: &str) -> Option<String> {
    let name = normalized_host_name(host);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    (!name.is_empty() && !name.starts_with('.') && name.bytes().all(is_plain)).then(|| name.into_owned())
}

impl KeyStore {
    /// `None` for an invalid name.
    pub fn named_file(&self, host: &str) -> Option<PathBuf> {
        Some(self.dir().join(format!("{PREFIX}{}.pub", file_name(host)?)))
    }

    /// The valid key of a host.
    pub fn named(&self, host: &str) -> Option<NamedKey> {
        let named = self.read_named(host)?;
        let holds_key = |address: &IpAddr| self.trusted("root", *address).is_ok_and(|key| key == Some(named.key));
        named.addresses.iter().all(holds_key).then_some(named)
    }

    fn read_named(&self, host: &str) -> Option<NamedKey> {
        let (text, _) = read(&self.named_file(host)?).ok()?;
        let first_line = text.lines().next()?.to_str().ok()?;
        let addresses = first_line
            .strip_prefix(ADDRESSES)?
            .split_whitespace()
            .map(|word| word.parse().ok());
        Some(NamedKey {
            name: file_name(host)?,
            key: PublicKey::from_pem(&text)?,
            addresses: addresses.collect::<Option<_>>()?,
        })
    }

    /// What the files hold, including keys that are no longer valid.
    pub fn all_named(&self) -> Vec<NamedKey> {
        let entries = fs::read_dir(self.dir()).into_iter().flatten().flatten();
        let named = |entry: fs::DirEntry| {
            let file = entry.file_name();
            self.read_named(file.to_str()?.strip_circumfix(PREFIX, ".pub")?)
        };
        entries.filter_map(named).collect()
    }

    /// Creates or replaces the file.
    pub fn store_named(&self, named: &NamedKey) -> Result<(), KeyError> {
        let file = self
            .named_file(&named.name)
            .ok_or_else(|| KeyError::Host(named.name.clone()))?;
        let addresses: String = named.addresses.iter().map(|address| format!(" {address}")).collect();
        let text = format!("{ADDRESSES}{addresses}\n{}", named.key.pem());
        sys::replace(&file, text.as_bytes(), 0o600).map_err(|error| KeyError::Io { file, error })
    }

    /// The key of root on a host: by its name, or else by one of its addresses.
    pub fn key_of(&self, host: &str, addresses: &[IpAddr]) -> Option<PublicKey> {
        let key_at = |address: &IpAddr| self.trusted("root", *address).ok().flatten();
        self.named(host)
            .map(|named| named.key)
            .or_else(|| addresses.iter().find_map(key_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::PrivateKey;

    #[test]
    fn key_ends_with_the_file_of_its_address() {
        let dir = tempfile::tempdir().unwrap();
        let store = KeyStore::at(dir.path());
        let address = IpAddr::from([10, 0, 0, 1]);
        let [key, other] = [(); 2].map(|()| PrivateKey::generate().unwrap().public());
        let named = NamedKey {
            name: "web-10.0.0.2".into(),
            key,
            addresses: vec![address],
        };

        let file = store.trust("root", address, &key).unwrap();
        store.store_named(&named).unwrap();
        assert_eq!(store.named("WEB-10.0.0.2."), Some(named));
        assert_eq!(store.all_trusted().unwrap().len(), 1);
        fs::remove_file(file).unwrap();
        assert_eq!(store.named("web-10.0.0.2"), None);
        store.trust("root", address, &other).unwrap();
        assert_eq!(store.named("web-10.0.0.2"), None);
        assert_eq!(store.named_file("../x"), None);
    }
}
