//! Reads a tree for its manifest. Digests that are not cached are computed on several threads.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::{OpenedPath, failed, missing, split};
use crate::session::Refusal;
use crate::trees::{TreeCache, TreeSnapshot};
use dsau_base::sys::clock::Moment;
use dsau_base::sys::threads::{Tick, for_each};
use dsau_transfer::fsx::{Bounds, Digested, Digests, Dir, Entry, Kind, Meta, Select, Stamp, scan_in};

/// The most entries of one manifest; cfservd(8) gives the number.
const MAX_ENTRIES: usize = 1_000_000;
/// Files of one directory that a thread reads at a time.
const GROUP: usize = 64;

impl OpenedPath {
    /// The tree as it is now, from the cache if nothing has changed.
    pub(super) fn current(
        &self,
        asked: &BStr,
        select: &Select,
        (trees, digests): (&TreeCache, &Digests),
        tick: &mut dyn FnMut() -> io::Result<()>,
    ) -> Result<Arc<TreeSnapshot>, Refusal> {
        let name = self.name.as_ref().map(|name| name.as_bstr());
        // With a trailing slash the target of a link was asked for, without one the link itself.
        let mut key = self.real.clone();
        if name.is_none() {
            key.push(b'/');
        }
        // The wait for another client's scan and our own scan both need it.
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
    ) -> Result<TreeSnapshot, Refusal> {
        digests.invalidate_if_clock_stepped_back();
        let clock = Moment::now();
        let mut unread: Vec<(BString, String)> = Vec::new();
        let mut trouble = |path: &BStr, error: io::Error| unread.push((path.to_owned(), error.to_string()));
        let without_digests = Select {
            digest: false,
            ..select.clone()
        };
        let scanned = scan_in(
            &self.dir,
            self.name.as_ref().map(|name| name.as_bstr()),
            &without_digests,
            Bounds {
                limit: MAX_ENTRIES,
                tick,
            },
            // Never called.
            &mut |_, _, _| Err(io::ErrorKind::Unsupported.into()),
            &mut trouble,
        );
        let with_digests = scanned.and_then(|mut entries| {
            let stable = !select.digest || self.add_digests(&mut entries, digests, tick, &mut trouble)?;
            Ok((entries, stable))
        });
        match with_digests {
            Ok((entries, stable)) => Ok(TreeSnapshot::new(entries, unread, select, clock, stable)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(missing(asked)),
            Err(error) => Err(failed(asked, &error)),
        }
    }

    /// Adds the digests of plain files. The metadata of files that have changed since they were listed is read again, because
    /// the mode decides who may see the digest. False: the entries are valid only for this request.
    fn add_digests(
        &self,
        entries: &mut Vec<Entry>,
        digests: &Digests,
        tick: &mut Tick<'_>,
        trouble: &mut dyn FnMut(&BStr, io::Error),
    ) -> io::Result<bool> {
        let mut unknown = Vec::new();
        for (number, entry) in entries.iter_mut().enumerate() {
            if entry.kind == Kind::File {
                entry.digest = digests.known_entry(entry);
                if entry.digest.is_none() {
                    unknown.push(number);
                }
            }
        }
        let path = |number: &usize| entries.get(*number).map_or(b"".as_bstr(), |entry| entry.path.as_bstr());
        let groups: Vec<&[usize]> = unknown
            .chunk_by(|one, next| split(path(one)).0 == split(path(next)).0)
            .flat_map(|files| files.chunks(GROUP))
            .collect();
        let read = |group: usize, tick: &mut Tick<'_>| {
            let group = groups.get(group).copied().unwrap_or_default();
            let dir = self.parent_of(group.first().map(path).unwrap_or_default());
            let mut found = Vec::with_capacity(group.len());
            for number in group {
                tick()?;
                found.push(dir.as_ref().map_err(copy_of).and_then(|dir| {
                    let name = match (path(number), &self.name) {
                        (path, Some(name)) if path.is_empty() => name.as_bstr(),
                        (path, _) => split(path).1,
                    };
                    let meta = dir.meta(name)?;
                    let digested = digests.of(dir, name, &meta, tick)?;
                    let listed = entries.get(*number);
                    let same = listed
                        .is_some_and(|entry| (meta.inode(), Stamp::of(&meta)) == (entry.inode, Stamp::of_entry(entry)));
                    // Boxed: with 100,000 files the metadata of all would take 15 MB.
                    Ok((digested, (!same).then(|| Box::new(meta))))
                }));
            }
            Ok(found)
        };
        let found: Vec<io::Result<(Digested, Option<Box<Meta>>)>> =
            for_each(groups.len(), &read, tick)?.into_iter().flatten().collect();
        let (mut stable, mut vanished) = (true, Vec::new());
        for (number, found) in unknown.into_iter().zip(found) {
            let Some(entry) = entries.get_mut(number) else { continue };
            match found {
                Ok((found, changed)) => {
                    if let Some(meta) = changed {
                        *entry = Entry::of(std::mem::take(&mut entry.path), &meta);
                        stable = false;
                    }
                    stable &= found.settled;
                    entry.digest = Some(found.digest);
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => vanished.push(number),
                Err(error) => trouble(entry.path.as_bstr(), error),
            }
        }
        let mut number = 0..;
        entries.retain(|_| {
            number
                .next()
                .is_none_or(|number| vanished.binary_search(&number).is_err())
        });
        Ok(stable && vanished.is_empty())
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

    fn select(digest: bool) -> Select {
        Select {
            recurse: u32::MAX,
            digest,
            ..Select::default()
        }
    }

    fn scanned(root: &OpenedPath, digest: bool) -> TreeSnapshot {
        let scanned = root.scan("/x".into(), &select(digest), &Digests::default(), &mut || Ok(()));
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
            let found = scanned(&root(dir, name), true);
            assert!(found.unread.is_empty());
            let files: Vec<&Entry> = found.entries.iter().filter(|entry| entry.kind == Kind::File).collect();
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
        let mut entries = scanned(&root, false).entries;
        let secret = top.path().join("new");
        std::fs::write(&secret, "secret").unwrap();
        std::fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
        std::fs::rename(&secret, top.path().join("changed")).unwrap();
        std::fs::remove_file(top.path().join("gone")).unwrap();
        let mut trouble = |path: &BStr, error: io::Error| panic!("{path}: {error}");
        let stable = root.add_digests(&mut entries, &Digests::default(), &mut || Ok(()), &mut trouble);
        assert!(!stable.unwrap(), "the entries are not cached");
        let found: Vec<_> = entries[1..]
            .iter()
            .map(|entry| (entry.path.to_string(), entry.size, entry.mode & 0o777))
            .collect();
        assert_eq!(found.len(), 2);
        assert_eq!(found[0], ("changed".into(), 6, 0o600));
        assert_eq!(entries[1].digest, Some(dsau_base::digest::blake3(b"secret")));
        assert_eq!(found[1].0, "kept");
    }
}
