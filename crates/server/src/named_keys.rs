//! Finds the host name under which a client's key is stored. The key directory is indexed, so a connection costs one stat(2) and
//! reads only the key files of its own host.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use dsau_transfer::keys::{KeyStore, NamedKey, PublicKey};

/// A directory that has changed this recently may change again within the same tick of the file system's clock.
const SETTLE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct NamedKeys(Mutex<Index>);

#[derive(Default)]
struct Index {
    /// The modification time that the directory had when it was read. With `None`, the next look-up reads it again.
    changed: Option<SystemTime>,
    names: HashMap<PublicKey, Vec<String>>,
}

impl NamedKeys {
    /// A key that is valid for several names identifies none of them.
    pub fn find(&self, store: &KeyStore, key: &PublicKey) -> Option<NamedKey> {
        let changed = store.dir().metadata().and_then(|meta| meta.modified()).ok()?;
        let mut index = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if index.changed != Some(changed) {
            // A time in the future counts by its distance too. The index of a directory that has just changed is used only once.
            let age = changed.elapsed().unwrap_or_else(|ahead| ahead.duration());
            index.changed = if age > SETTLE { Some(changed) } else { None };
            index.names.clear();
            for named in store.all_named() {
                index.names.entry(named.key).or_default().push(named.name);
            }
        }

        let names = index.names.get(key)?.clone();
        drop(index);
        // The index may be out of date, so the key files of these names are read again.
        let mut valid = names
            .iter()
            .filter_map(|name| store.named(name))
            .filter(|named| named.key == *key);
        let first = valid.next()?;
        let is_unique = valid.next().is_none();
        is_unique.then_some(first)
    }
}
