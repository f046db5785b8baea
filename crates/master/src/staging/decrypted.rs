//! The secrets of a revision: which files they are, their text, and whether the master knows who may get them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use bstr::{BStr, BString, ByteSlice};

use crate::Master;
use crate::history::{GOLDEN, ObjectKind, RECIPIENTS, SECRET_SUFFIX, TreeState, VALUES, class_of, path_of};
use crate::secrets::{self, in_memory};
use dsau_base::text::error_text;
use dsau_transfer::fsx::Manifest;
use dsau_transfer::wire::manifest_order;

/// The secrets of one revision, by their paths without [`SECRET_SUFFIX`]. Each has its plain content, or the reason why decryption failed.
#[derive(Default)]
pub(super) struct Decrypted(pub BTreeMap<BString, Result<Vec<u8>, String>>);

impl std::fmt::Debug for Decrypted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Decrypted {
    /// Decrypts the secrets of a tree. Unless secrets are enabled, a golden file with the suffix is an ordinary file.
    pub fn of(master: &Master, tree: &TreeState) -> Decrypted {
        let is_enabled = secrets::is_enabled(master) || tree.get(RECIPIENTS.as_bytes()).is_some();
        let contents = master.contents();
        let secret = |(key, object): (&String, &crate::history::TreeObject)| {
            let path = path_of(key.strip_suffix(SECRET_SUFFIX)?);
            let top = path.split_str("/").next()?;
            let may_have_secrets = top == VALUES.as_bytes() || (top == GOLDEN.as_bytes() && is_enabled);
            if object.kind != ObjectKind::File || !may_have_secrets || class_of(path.as_bstr()).is_none() {
                return None;
            }

            let content = File::open(contents.path(&object.digest)).and_then(|file| secrets::decrypt(master, file));
            Some((path, content.map_err(|error| error_text(&error))))
        };
        Decrypted(tree.objects.iter().filter_map(secret).collect())
    }

    pub fn has_failures(&self) -> bool {
        self.0.values().any(Result::is_err)
    }

    /// Gives the entries of secrets the names, sizes and digests of their contents.
    pub fn apply(&self, entries: &mut Manifest) -> io::Result<()> {
        // A secret loses its suffix, which can change its place in the sorted manifest. So its entry is taken out, and merged in again.
        let mut decrypted = Vec::new();
        entries.retain(|mut entry| {
            // A secret replaces a plain file of the same name.
            if self.0.contains_key(entry.path) {
                return false;
            }

            let Some(path) = entry.path.strip_suffix(SECRET_SUFFIX.as_bytes()).map(BStr::new) else {
                return true;
            };
            let Some(content) = self.0.get(path) else {
                return true;
            };

            let content = content.as_deref().ok();
            entry.path = path;
            entry.size = content.map_or(0, |content| content.len() as u64);
            entry.digest = content.map(dsau_base::digest::blake3);
            entry.mark_secret();
            if path.split_str("/").next() == Some(VALUES.as_bytes()) {
                entry.keep_to_self();
            }
            decrypted.push(entry.to_entry());
            false
        });
        decrypted.sort_by(|one, other| manifest_order(&one.path, &other.path));
        entries.merge(&Manifest::of(&decrypted)?)
    }

    /// Why a secret cannot be served.
    pub fn failure(&self, path: &BStr) -> Option<String> {
        let cause = self.0.get(path)?.as_ref().err()?;
        Some(format!("the master cannot decrypt it: {cause}"))
    }

    /// The content as a file that is on no disk. `None` if the path is not that of a secret.
    pub fn open(&self, path: &BStr) -> Option<io::Result<File>> {
        Some(match self.0.get(path)? {
            Ok(content) => in_memory(content),
            Err(_) => Err(io::Error::other(self.failure(path).unwrap_or_default())),
        })
    }
}
