//! Reads a tree for its manifest. Digests that are not cached are computed on several threads.
//!
//! A digest is *settled* if its file had not changed within the last clock tick when it was read. Only then does an unchanged stamp (the
//! times and the size) prove later that the digest is still right, so only then may it be cached.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bstr::{BStr, BString, ByteSlice};

use super::{OpenedPath, failed, missing, split};
use crate::session::RequestRefusal;
use crate::trees::{TreeCache, TreeSnapshot};
use dsau_base::sys::clock::Moment;
use dsau_base::sys::threads::{Tick, for_each};
use dsau_transfer::fsx::{Bounds, Digests, Dir, Entry, EntryRef, Kind, Manifest, Select, Stamp, scan_in};

/// The most entries of one manifest; cfservd(8) gives the number.
const MAX_ENTRIES: usize = 1_000_000;
/// Files of one directory that a thread reads at a time.
const GROUP: usize = 64;
/// Reserves the place of a digest in an entry, from the walk until [`OpenedPath::add_digests`].
const PLACEHOLDER: [u8; 32] = [0; 32];

/// The files that have changed since they were listed, by their index in the manifest. Each has its new entry, or why it cannot be read.
type Corrections = BTreeMap<usize, io::Result<Entry>>;

impl OpenedPath {
    /// The tree as it is now, from the cache if nothing has changed.
    pub(super) fn current(
        &self,
        asked: &BStr,
        select: &Select,
        (trees, digests): (&TreeCache, &Digests),
        tick: &mut dyn FnMut() -> io::Result<()>,
    ) -> Result<Arc<TreeSnapshot>, RequestRefusal> {
        let name = self.name.as_ref().map(|name| name.as_bstr());
        // The key for the cache ends with a slash if the request did, because `dir/` asks for the target of a link and `dir` for the link.
        let mut key = self.real.clone();
        if name.is_none() {
            key.push(b'/');
        }

        // The wait for another client's scan and our own scan both call `tick`.
        let tick = RefCell::new(tick);
        trees.current(
            key.as_ref(),
            select,
            |tree| tree.is_current(&self.dir, name),
            || self.scan(asked, select, digests, &mut || (tick.borrow_mut())()),
            &mut || (tick.borrow_mut())(),
        )
    }

    /// Reads the whole tree, with digests where `select` asks for them.
    fn scan(
        &self,
        asked: &BStr,
        select: &Select,
        digests: &Digests,
        tick: &mut dyn FnMut() -> io::Result<()>,
    ) -> Result<TreeSnapshot, RequestRefusal> {
        digests.invalidate_if_clock_stepped_back();
        let clock = Moment::now();
        let mut unread: Vec<(BString, String)> = Vec::new();
        let mut record_unread = |path: &BStr, error: io::Error| unread.push((path.to_owned(), error.to_string()));
        let scanned = scan_in(
            &self.dir,
            self.name.as_ref().map(|name| name.as_bstr()),
            select,
            Bounds {
                limit: MAX_ENTRIES,
                tick,
            },
            &mut |_, _, _| Ok(PLACEHOLDER),
            &mut record_unread,
        );
        let with_digests = scanned.and_then(|mut entries| {
            let stable = if select.digest {
                self.add_digests(&mut entries, digests, tick, &mut record_unread)?
            } else {
                true
            };
            Ok((entries, stable))
        });
        match with_digests {
            Ok((entries, stable)) => Ok(TreeSnapshot::new(entries, unread, select, clock, stable)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(missing(asked)),
            Err(error) => Err(failed(asked, &error)),
        }
    }

    /// Replaces the placeholder of each plain file. The metadata of files that have changed since they were listed is read again,
    /// because the mode decides who may see the digest. Returns whether the entries may be cached for later requests.
    fn add_digests(
        &self,
        entries: &mut Manifest,
        digests: &Digests,
        tick: &mut Tick<'_>,
        record_unread: &mut dyn FnMut(&BStr, io::Error),
    ) -> io::Result<bool> {
        // Take the digests that are cached.
        let mut unknown = Vec::new();
        for number in 0..entries.len() {
            let Some(file) = entries.get(number).filter(|entry| entry.kind == Kind::File) else {
                continue;
            };
            match digests.known_entry(&file) {
                Some(digest) => entries.replace_digest(number, &digest),
                None => unknown.push(number),
            }
        }

        // Compute the others on several threads.
        let dir_of = |number: &usize| entries.get(*number).map(|entry| split(entry.path).0);
        let groups: Vec<&[usize]> = unknown
            .chunk_by(|one, next| dir_of(one) == dir_of(next))
            .flat_map(|files| files.chunks(GROUP))
            .collect();
        let shared = Mutex::new(&mut *entries);
        let read = |group: usize, tick: &mut Tick<'_>| self.read_group(&shared, groups[group], digests, tick);
        let mut settled = true;
        let mut corrections = Corrections::new();
        for (is_settled, more) in for_each(groups.len(), &read, tick)? {
            settled &= is_settled;
            corrections.extend(more);
        }
        if corrections.is_empty() {
            return Ok(settled);
        }

        // Rebuild the manifest with the files that have changed meanwhile.
        let listed = std::mem::take(entries);
        for (number, entry) in listed.iter().enumerate() {
            match corrections.remove(&number) {
                None => entries.push(entry)?,
                Some(Ok(changed)) => entries.push(changed.as_ref())?,
                // The file has been removed, so it is left out.
                Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => {}
                Some(Err(error)) => {
                    record_unread(entry.path, error);
                    entries.push(Entry { digest: None, ..entry })?;
                }
            }
        }
        // A tree that changed during the scan is not cached.
        Ok(false)
    }

    /// Reads files of one directory, and gives the unchanged ones their digests. Returns whether all those digests are settled,
    /// and the corrections for the other files.
    fn read_group(
        &self,
        entries: &Mutex<&mut Manifest>,
        numbers: &[usize],
        digests: &Digests,
        tick: &mut Tick<'_>,
    ) -> io::Result<(bool, Corrections)> {
        let entries = || entries.lock().unwrap_or_else(PoisonError::into_inner);
        let mut dir = None;
        let mut settled = true;
        let mut corrections = Corrections::new();
        for &number in numbers {
            tick()?;
            let Some(listed) = entries().get(number).map(EntryRef::to_entry) else {
                continue;
            };

            // An empty path is the root itself, which is a file then.
            let name = match &self.name {
                Some(name) if listed.path.is_empty() => name.as_bstr(),
                _ => split(listed.path.as_bstr()).1,
            };
            let dir = dir.get_or_insert_with(|| self.parent_of(listed.path.as_bstr()));
            let read = dir.as_ref().map_err(copy_of).and_then(|dir| {
                let meta = dir.meta(name)?;
                Ok((meta, digests.of(dir, name, &meta, tick)?))
            });

            match read {
                // The file is still the one that was listed.
                Ok((meta, found)) if (meta.inode(), Stamp::of(&meta)) == (listed.inode, Stamp::of_entry(&listed)) => {
                    entries().replace_digest(number, &found.digest);
                    settled &= found.settled;
                }
                // The file has changed, or cannot be read.
                outcome => {
                    let changed = outcome.map(|(meta, found)| Entry {
                        digest: Some(found.digest),
                        ..Entry::of(listed.path, &meta)
                    });
                    corrections.insert(number, changed);
                }
            }
        }
        Ok((settled, corrections))
    }

    /// The directory that holds an entry of the tree.
    fn parent_of(&self, path: &BStr) -> io::Result<Dir> {
        match &self.name {
            // The root is a file.
            Some(_) if path.is_empty() => self.dir.try_clone(),
            Some(name) => self.dir.dir(name.as_bstr())?.dir_beneath(split(path).0),
            None => self.dir.dir_beneath(split(path).0),
        }
    }
}

/// An `io::Error` cannot be cloned, but each file of a directory that cannot be opened needs the error.
fn copy_of(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn root(dir: &Path, name: Option<&str>) -> OpenedPath {
        OpenedPath {
            dir: Dir::open(dir).unwrap(),
            name: name.map(BString::from),
            real: BString::default(),
        }
    }

    fn select() -> Select {
        Select {
            recurse: u32::MAX,
            digest: true,
            ..Select::default()
        }
    }

    fn scanned(root: &OpenedPath) -> TreeSnapshot {
        let scanned = root.scan("/x".into(), &select(), &Digests::default(), &mut || Ok(()));
        scanned.unwrap()
    }

    #[test]
    fn digests_are_those_of_the_files() {
        let top = tempfile::tempdir().unwrap();
        let tree = top.path().join("tree");
        for dir in ["", "a", "a/b", "c"] {
            std::fs::create_dir_all(tree.join(dir)).unwrap();
            for number in 0..150 {
                std::fs::write(tree.join(dir).join(format!("f{number}")), format!("{dir} {number}")).unwrap();
            }
        }

        for (dir, name, count) in [
            (&*tree, None, 600),
            (top.path(), Some("tree"), 600),
            (&*tree, Some("f7"), 1),
        ] {
            let found = scanned(&root(dir, name));
            assert!(found.unread.is_empty());
            let files: Vec<EntryRef<'_>> = found.entries.iter().filter(|entry| entry.kind == Kind::File).collect();
            assert_eq!(files.len(), count);
            for file in files {
                let path = if file.path.is_empty() {
                    tree.join("f7")
                } else {
                    tree.join(file.path.to_str().unwrap())
                };
                let content = std::fs::read(path).unwrap();
                assert_eq!(file.digest, Some(dsau_base::digest::blake3(&content)), "{}", file.path);
            }
        }
    }

    #[test]
    fn file_that_changes_after_the_walk_is_listed_anew() {
        let top = tempfile::tempdir().unwrap();
        for name in ["changed", "gone", "kept"] {
            std::fs::write(top.path().join(name), name).unwrap();
        }

        let root = root(top.path(), None);
        let mut entries = scanned(&root).entries;
        let secret = top.path().join("new");
        std::fs::write(&secret, "secret").unwrap();
        std::fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
        std::fs::rename(&secret, top.path().join("changed")).unwrap();
        std::fs::remove_file(top.path().join("gone")).unwrap();

        let mut record_unread = |path: &BStr, error: io::Error| panic!("{path}: {error}");
        let stable = root.add_digests(&mut entries, &Digests::default(), &mut || Ok(()), &mut record_unread);
        assert!(!stable.unwrap(), "the entries are not cached");
        let entries = entries.to_vec();
        let found: Vec<_> = entries[1..]
            .iter()
            .map(|entry| (entry.path.to_string(), entry.size, entry.mode & 0o777))
            .collect();
        assert_eq!(found.len(), 2);
        assert_eq!(found[0], ("changed".into(), 6, 0o600));
        assert_eq!(entries[1].digest, Some(dsau_base::digest::blake3(b"secret")));
        assert_eq!(found[1].0, "kept");
    }

    #[test]
    fn unreadable_file_has_no_digest() {
        let top = tempfile::tempdir().unwrap();
        std::fs::write(top.path().join("f"), "x").unwrap();
        let root = root(top.path(), None);
        let mut entries = scanned(&root).entries;
        std::fs::remove_file(top.path().join("f")).unwrap();
        std::fs::create_dir(top.path().join("f")).unwrap();
        let mut unread = Vec::new();
        let mut record_unread = |path: &BStr, _| unread.push(path.to_string());
        let stable = root.add_digests(&mut entries, &Digests::default(), &mut || Ok(()), &mut record_unread);
        assert!(!stable.unwrap());
        assert_eq!(unread, ["f"]);
        assert_eq!(entries.get(1).map(|entry| entry.digest), Some(None));
    }
}
