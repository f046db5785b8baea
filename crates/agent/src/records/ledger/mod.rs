//! The ledger: what copies have put at each path of this host. A path that is in the ledger, but that no copy provides any more, no longer
//! applies. The *provider* of a path is the copy that has brought it.

mod progress;

use std::borrow::Cow;
use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice, ByteVec};
use serde::{Deserialize, Serialize};

use crate::changes::undo::{NetChange, ObjectState};
use crate::records::short_digest;
use crate::records::triggers::changed_classes;
use dsau_transfer::fsx::{self, Dir, Meta};
use dsau_transfer::state::files::LEDGER;
use dsau_transfer::state::{Durability, Store, Version, key_of};
pub use progress::{Named, Progress};

/// The directory of the ledger, in the state directory. It is saved with the changes of each revision, and a withdrawal restores it.
pub const DIR: &str = "classdirs";
/// The suffix of a provider that copies the elements of a list. Version 0.4 keeps a file for each provider, named after it.
pub const OF_ELEMENTS: &str = ".elements";
/// Versions of a file that are remembered: the newest may have failed to arrive, or have been reverted.
const MAX_DIGESTS: usize = 4;

/// The entry of one path in the ledger. "It" in the comments on the fields is the object at that path.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Copied {
    /// The copy that has last provided it: see [`provider_of`].
    #[serde(default)]
    pub provider: String,
    /// The class directory; empty for other copies.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub from: String,
    /// The path was free when a copy first wrote it.
    pub created: bool,
    /// The site or a role has adopted it, so it is removed like a created one; see `actions/adoption`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_adopted: bool,
    /// The digests of the content of a file or of the target of a link, the newest first.
    digests: Vec<String>,
    /// It is a directory now. The digests stay, because a service may revert the change of type.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dir: bool,
    /// A download has provided it, so another release may remove it even if it existed before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_member: bool,
}

impl Copied {
    /// Whether no content has been recorded for the path.
    pub fn is_blank(&self) -> bool {
        self.digests.is_empty()
    }

    /// Records that a copy has provided the path. `is_new` says that nothing was there before.
    pub fn note(&mut self, is_new: bool, digest: Option<[u8; 32]>) {
        self.created |= is_new;
        if let Some(digest) = digest.as_ref().map(short_digest) {
            self.digests.retain(|known| *known != digest);
            self.digests.insert(0, digest);
            self.digests.truncate(MAX_DIGESTS);
        }
    }

    /// For a file that passes to another rule.
    pub fn without_provider(self) -> Copied {
        Copied {
            provider: String::new(),
            from: String::new(),
            ..self
        }
    }

    /// The digest of the content that a copy has provided last.
    pub fn newest(&self) -> Option<&str> {
        self.digests.first().map(String::as_str)
    }

    /// Whether this is the digest of the content that a copy has provided last.
    pub fn is_newest(&self, digest: &[u8; 32]) -> bool {
        self.digests.first() == Some(&short_digest(digest))
    }

    /// Whether a copy has provided this content, now or recently.
    pub fn has_digest(&self, digest: &[u8; 32]) -> bool {
        self.digests.contains(&short_digest(digest))
    }

    pub fn has_target(&self, target: &[u8]) -> bool {
        self.has_digest(blake3::hash(target).as_bytes())
    }

    /// Whether the copied file was missing before a change, or had content that `is_known` does not know.
    pub(crate) fn had_drifted(&self, change: &NetChange, is_known: impl Fn(&Copied, &[u8; 32]) -> bool) -> bool {
        match change.was() {
            _ if self.is_dir || self.is_blank() => false,
            ObjectState::Nothing => true,
            ObjectState::File(_) => change.old_digest().is_some_and(|digest| !is_known(self, &digest)),
            _ => false,
        }
    }

    /// Whether a file or link is still as a copy has left it.
    pub fn is_unchanged(&self, dir: &Dir, name: &BStr, meta: &Meta) -> io::Result<bool> {
        if meta.is_link() {
            return Ok(self.has_target(&dir.read_link(name)?));
        }
        Ok(meta.is_file() && self.has_digest(&fsx::digest_of(dir.read(name)?)?))
    }
}

/// The name of a copy, from the texts that identify it.
pub fn provider_of(parts: &[&[u8]]) -> String {
    short_digest(blake3::hash(&bstr::join([0], parts)).as_bytes())
}

/// By the escaped absolute path.
type Entries = BTreeMap<String, Copied>;

fn key(path: &Path) -> String {
    key_of(path.as_os_str().as_bytes())
}

fn path_of(key: &str) -> Cow<'_, Path> {
    if key.contains('\\') {
        Vec::unescape_bytes(key).to_path_lossy().into_owned().into()
    } else {
        Path::new(key).into()
    }
}

/// What the copies of this phase have shown. Only runs that compare with the ledger fill in the paths.
#[derive(Default)]
pub struct Observed {
    pub jobs: HashSet<(usize, usize)>,
    /// The rules with a copy that has failed, by their numbers.
    pub failed: HashSet<usize>,
    pub providers: HashSet<String>,
    pub provided: HashSet<PathBuf>,
    /// The paths for which this phase provides other content than the last one.
    pub updated: HashSet<PathBuf>,
    /// The provided paths that were free before.
    pub created: Vec<PathBuf>,
    /// The files that the host had before any copy provided them.
    pub first_provided: HashSet<PathBuf>,
    /// The paths that came from the directory of a class which the host has left.
    pub of_left_classes: BTreeSet<PathBuf>,
}

impl Observed {
    pub fn note_job(&mut self, id: (usize, usize), provider: String) {
        self.jobs.insert(id);
        self.providers.insert(provider);
    }
}

#[derive(Default)]
struct Loaded {
    entries: Entries,
    /// The version of the stored file, as long as that differs from `entries` only in `changed`.
    version: Option<Version>,
    /// The keys that this phase has changed. Only these are written, because a method or an agent with `-K` may change others
    /// meanwhile.
    changed: BTreeSet<String>,
    /// The files of version 0.4 that were merged.
    imported: Vec<String>,
}

/// The ledger during one phase. It is read when first needed; a damaged file reads as empty. A dry run changes it only in memory.
pub struct Ledger {
    store: Store,
    loaded: RefCell<Option<Loaded>>,
    /// The progress as it was read, and as it is now.
    progress: RefCell<Option<(Progress, Progress)>>,
    pub observed: RefCell<Observed>,
}

impl Ledger {
    pub fn of(state: &Path) -> Ledger {
        Ledger {
            store: Store::reading(&state.join(DIR)),
            loaded: RefCell::default(),
            progress: RefCell::default(),
            observed: RefCell::default(),
        }
    }

    pub fn dir(&self) -> &Path {
        self.store.dir()
    }

    fn loaded(&self) -> io::Result<RefMut<'_, Loaded>> {
        let mut loaded = self.loaded.borrow_mut();
        if loaded.is_none() {
            let version = self.store.version(LEDGER);
            let (entries, damage) = self.store.read(LEDGER)?;
            let mut new = Loaded {
                entries,
                version: if damage.is_none() { version } else { None },
                ..Loaded::default()
            };

            // The files of version 0.4 for lists have absolute paths, so they can be merged without their rule.
            let names = self
                .dir()
                .read_dir()
                .into_iter()
                .flatten()
                .flatten()
                .filter_map(|file| file.file_name().into_string().ok());
            for name in names.filter(|name| name.ends_with(OF_ELEMENTS)) {
                new.import(&self.store, name, Path::new("/"))?;
            }
            *loaded = Some(new);
        }
        Ok(RefMut::map(loaded, Option::get_or_insert_default))
    }

    /// Merges the file that version 0.4 has kept for a copy of class directories. Its paths are relative to the destination, which only
    /// the rule knows, so the copy has to call this itself.
    pub fn import(&self, provider: &str, destination: &Path) -> io::Result<()> {
        if !self.dir().join(provider).exists() {
            return Ok(());
        }
        self.loaded()?.import(&self.store, provider.into(), destination)
    }

    pub fn get(&self, path: &Path) -> io::Result<Option<Copied>> {
        Ok(self.loaded()?.entries.get(&key(path)).cloned())
    }

    /// Whether a path has an entry that passes a test. Unlike [`Ledger::get`], it copies nothing.
    pub fn has(&self, path: &Path, test: impl FnOnce(&Copied) -> bool) -> io::Result<bool> {
        Ok(self.loaded()?.entries.get(&key(path)).is_some_and(test))
    }

    /// Sets or removes the entry of a path. Returns whether that is a change.
    pub fn set(&self, path: &Path, entry: Option<Copied>) -> io::Result<bool> {
        Ok(self.loaded()?.set(key(path), entry))
    }

    /// The entries that pass a test. Files come before their directories.
    pub fn select(&self, mut is_wanted: impl FnMut(&Path, &Copied) -> bool) -> io::Result<Vec<(PathBuf, Copied)>> {
        let loaded = self.loaded()?;
        let all = loaded.entries.iter().rev().map(|(key, entry)| (path_of(key), entry));
        Ok(all
            .filter(|(path, entry)| is_wanted(path, entry))
            .map(|(path, entry)| (path.into_owned(), entry.clone()))
            .collect())
    }

    /// The files whose changes define one of these classes.
    pub fn sources_of(&self, classes: &BTreeSet<BString>) -> Vec<PathBuf> {
        if classes.is_empty() {
            return Vec::new();
        }
        let sources =
            self.select(|path, entry| !entry.is_dir && changed_classes(path).any(|class| classes.contains(&class)));
        sources.into_iter().flatten().map(|(path, _)| path).collect()
    }

    pub fn progress(&self) -> RefMut<'_, Progress> {
        RefMut::map(self.progress.borrow_mut(), |progress| {
            let (_, current) = progress.get_or_insert_with(|| {
                let stored: Progress = Store::load(&self.dir().join(Progress::FILE));
                (stored.clone(), stored)
            });
            current
        })
    }

    pub fn save_entries(&self) -> io::Result<()> {
        let mut loaded = self.loaded.borrow_mut();
        let Some(loaded) = loaded
            .as_mut()
            .filter(|loaded| !loaded.changed.is_empty() || !loaded.imported.is_empty())
        else {
            return Ok(());
        };

        let store = Store::open(self.dir())?;
        // If nobody else has written the file since it was read, `put_over` replaces it as a whole and returns the new version. Otherwise
        // the version is `None`, and only the changed keys are merged into the stored entries.
        if let Some(version) = loaded.version {
            loaded.version = store.put_over(LEDGER, version, &loaded.entries)?;
        }
        if loaded.version.is_none() {
            store.update(LEDGER, |stored: &mut Entries| {
                for key in &loaded.changed {
                    match loaded.entries.get(key) {
                        Some(entry) => stored.insert(key.clone(), entry.clone()),
                        None => stored.remove(key),
                    };
                }
            })?;
        }
        loaded.changed.clear();
        loaded.imported.drain(..).try_for_each(|name| store.remove(&name))
    }

    /// Whether copies have created files whose entries are not saved. No later run can tell that their paths were free.
    pub fn lacks_created_files(&self) -> bool {
        let loaded = self.loaded.borrow();
        let observed = self.observed.borrow();
        let is_unsaved = |path: &Path| {
            loaded
                .as_ref()
                .is_some_and(|loaded| loaded.changed.contains(&key(path)))
        };
        observed
            .created
            .iter()
            .any(|path| is_unsaved(path) && path.symlink_metadata().is_ok())
    }

    /// Saves the entries and the progress at the end of a phase.
    pub fn save(&self) -> io::Result<()> {
        self.save_entries()?;
        if let Some((old, new)) = self.progress.borrow().as_ref().filter(|(old, new)| old != new) {
            let store = Store::open(self.dir())?;
            // The lasting fields, such as the leftovers, must survive a power cut, so a change of them is first written alone, and synced.
            // The other fields only save work, so the write that adds them is not synced.
            let lasting = new.without_revision();
            if lasting != old.without_revision() {
                store.update(Progress::FILE, |stored| *stored = lasting)?;
            }
            store.update_as(Progress::FILE, Durability::Unsynced, |stored| *stored = new.clone())?;
        }
        Ok(())
    }
}

impl Loaded {
    fn set(&mut self, key: String, entry: Option<Copied>) -> bool {
        if self.entries.get(&key) == entry.as_ref() {
            return false;
        }
        match entry {
            Some(entry) => self.entries.insert(key.clone(), entry),
            None => self.entries.remove(&key),
        };
        self.changed.insert(key);
        true
    }

    /// Merges the file that version 0.4 has kept for one provider. Its paths are relative to `top`.
    fn import(&mut self, store: &Store, provider: String, top: &Path) -> io::Result<()> {
        if self.imported.contains(&provider) {
            return Ok(());
        }
        for (old_key, mut entry) in store.read::<Entries>(&provider)?.0 {
            let key = key(&top.join(path_of(&old_key)));
            entry.created |= self.entries.get(&key).is_some_and(|other| other.created);
            entry.provider.clone_from(&provider);
            self.set(key, Some(entry));
        }
        self.imported.push(provider);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_another_agent_are_kept() {
        let state = tempfile::tempdir().unwrap();
        let add = |ledger: &Ledger, path: &str| {
            ledger.set(Path::new(path), Some(Copied::default())).unwrap();
            ledger.save().unwrap();
        };
        let ledger = Ledger::of(state.path());
        add(&Ledger::of(state.path()), "/a");
        add(&ledger, "/b");
        add(&Ledger::of(state.path()), "/c");
        add(&ledger, "/d");
        add(&ledger, "/e");
        assert_eq!(Ledger::of(state.path()).select(|_, _| true).unwrap().len(), 5);
    }
}
