//! What a rule has put at each path, as it is stored in the state directory.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::io;

use bstr::BStr;
use serde::{Deserialize, Serialize};

use dsau_transfer::fsx::{self, Dir, Meta};
use dsau_transfer::state::{Store, key_of};

/// Versions of a file that are remembered: the newest may have failed to arrive, or have been reverted.
const MAX_DIGESTS: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Copied {
    /// The class directory.
    pub from: String,
    /// The path was free when the rule first wrote it.
    pub created: bool,
    /// Of the content of a file, or the target of a link.
    digests: Vec<String>,
    /// It is a directory now. The digests stay, because a service may revert the change of type.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dir: bool,
}

impl Copied {
    pub fn is_blank(&self) -> bool {
        self.digests.is_empty()
    }

    pub fn note(&mut self, is_new: bool, digest: Option<[u8; 32]>) {
        self.created |= is_new;
        if let Some(digest) = digest.as_ref().map(short) {
            self.digests.retain(|known| *known != digest);
            self.digests.insert(0, digest);
            self.digests.truncate(MAX_DIGESTS);
        }
    }

    pub fn has_target(&self, target: &[u8]) -> bool {
        self.digests.contains(&short(blake3::hash(target).as_bytes()))
    }

    /// Whether a file or link is still as the rule has left it.
    pub fn is_unchanged(&self, dir: &Dir, name: &BStr, meta: &Meta) -> io::Result<bool> {
        if meta.is_link() {
            return Ok(self.has_target(&dir.read_link(name)?));
        }
        Ok(meta.is_file() && self.digests.contains(&short(&fsx::digest_of(dir.read(name)?)?)))
    }
}

pub(super) fn short(digest: &[u8; 32]) -> String {
    blake3::Hash::from_bytes(*digest).to_hex()[..32].to_string()
}

/// By the escaped path below the destination.
type Entries = BTreeMap<String, Copied>;

/// The entries of one `classdirs=true` rule. They are read when first needed; a damaged file reads as empty.
pub(super) struct CopiedPaths {
    pub store: Store,
    pub name: String,
    entries: RefCell<Option<Entries>>,
}

impl CopiedPaths {
    pub fn new(store: Store, name: String) -> CopiedPaths {
        let entries = RefCell::default();
        CopiedPaths { store, name, entries }
    }

    pub fn entries(&self) -> io::Result<RefMut<'_, Entries>> {
        let mut entries = self.entries.borrow_mut();
        if entries.is_none() {
            *entries = Some(self.store.read(&self.name)?.0);
        }
        Ok(RefMut::map(entries, Option::get_or_insert_default))
    }

    pub fn get(&self, rel: &[u8]) -> io::Result<Option<Copied>> {
        Ok(self.entries()?.get(&key_of(rel)).cloned())
    }

    pub fn save(&self) -> io::Result<()> {
        let entries = self.entries()?;
        Store::open(self.store.dir())?
            .update(&self.name, |old: &mut Entries| old.clone_from(&entries))
            .map(drop)
    }
}
