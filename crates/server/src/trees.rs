//! A cache of directory trees. Asking for a tree that did not change costs one stat(2) for each entry; its manifest is
//! neither built, digested nor encoded again.
//!
//! A reply is never older than its request. The cache trusts neither notifications nor ages: each time, after the
//! request has arrived, every entry is compared with its stored stamp. A created or removed name changes the ctime of
//! its directory; a change of content, mode, owner or target changes the ctime of the object; and nobody can set a
//! ctime. Two changes within one clock tick have the same stamp, so a snapshot is reused only if all its stamps were
//! older than a tick when they were read, and if the clock was not set back since.
//!
//! Requests that arrive before a scan begins share that scan.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bstr::{BStr, BString, ByteSlice};

use super::session::RequestRefusal;
use super::single_flight::{Capacity, Lookup, SingleFlightCache};
use dsau_base::sys::clock::Moment;
use dsau_transfer::fsx::{Dir, EntryRef, Kind, Manifest, Meta, Select, Stamp};
use dsau_transfer::wire::{self, Reply};

/// Entries of all cached trees: about 40 MB.
const MAX_ENTRIES: usize = 250_000;
const MAX_TREES: usize = 256;
/// The mode bit that lets everybody read a file.
pub const WORLD_READABLE: u32 = 0o004;
/// How long a request waits for another client's scan before it makes its own.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// The result of one scan.
pub struct TreeSnapshot {
    /// All entries, whoever may see them.
    pub entries: Manifest,
    /// What could not be read: path below the root and cause.
    pub unread: Vec<(BString, String)>,
    /// The owners of files that have a digest and are not world-readable. Whoever may read their files may see all entries.
    pub private_owners: BTreeSet<u32>,
    select: Select,
    /// Whether unchanged stamps prove that the tree is unchanged. Only then is the snapshot reused.
    stable: bool,
    clock: Moment,
    digest: OnceLock<Result<[u8; 32], wire::WireError>>,
}

/// Whether an entry reveals something about content that not everybody may read.
pub fn is_private(entry: &EntryRef<'_>) -> bool {
    entry.digest.is_some() && entry.kind == Kind::File && entry.mode & WORLD_READABLE == 0
}

impl TreeSnapshot {
    /// The result of a scan that began at `clock`. `stable` says that every digest stays valid while the stamp of its file is unchanged.
    pub fn new(
        mut entries: Manifest,
        unread: Vec<(BString, String)>,
        select: &Select,
        clock: Moment,
        stable: bool,
    ) -> Self {
        entries.shrink_to_fit();
        let began = clock.real();
        // The argument `stable` speaks only for the files. For the snapshot to be reused, directories and links must not have changed
        // within the last clock tick either.
        let settled = |entry: EntryRef<'_>| {
            !matches!(entry.kind, Kind::Dir | Kind::Link) || Stamp::of_entry(&entry).settled(began)
        };
        TreeSnapshot {
            private_owners: entries.iter().filter(is_private).map(|entry| entry.uid).collect(),
            stable: stable && unread.is_empty() && entries.iter().all(settled),
            entries,
            unread,
            select: select.clone(),
            clock,
            digest: OnceLock::new(),
        }
    }

    /// The digest of the manifest for clients that may see the whole tree.
    pub fn digest(&self) -> Result<[u8; 32], wire::WireError> {
        *self.digest.get_or_init(|| digest(&self.entries, &self.unread))
    }

    /// Compares the whole tree with this snapshot. The root is the entry `name` in `dir`, or `dir` itself without a name.
    pub fn is_current(&self, dir: &Dir, name: Option<&BStr>) -> bool {
        self.stable && Moment::now().follows(&self.clock) && self.matches(dir, name).unwrap_or(false)
    }

    fn matches(&self, dir: &Dir, name: Option<&BStr>) -> std::io::Result<bool> {
        let mut rest = self.entries.iter().peekable();
        let Some(root) = &rest.next() else {
            return Ok(false);
        };

        let meta = match name {
            None => dir.self_meta()?,
            Some(name) => dir.meta(name)?,
        };
        if !is_same(root, &meta) {
            return Ok(false);
        }
        // The root is all there is to compare, unless it is a directory whose content was asked for.
        if rest.peek().is_none() && (root.kind != Kind::Dir || self.select.recurse == 0) {
            return Ok(true);
        }

        // Stat the opened directory, not its name: the stamp then belongs to the names that are read from it.
        let top = match name {
            None => dir.try_clone()?,
            Some(name) => dir.dir(name)?,
        };
        if !is_same(root, &top.self_meta()?) {
            return Ok(false);
        }

        // The open directories from the root down to the current entry, each with its path.
        let mut dirs: Vec<(&[u8], Dir)> = vec![(b"", top)];
        while let Some(entry) = &rest.next() {
            let path = entry.path.as_bytes();
            let (parent, name) = match path.rfind_byte(b'/') {
                Some(at) => (&path[..at], &path[at + 1..]),
                None => (&b""[..], path),
            };
            // Entries are in depth-first order, so close directories until the parent of this entry is on top.
            while dirs.last().is_some_and(|(dir, _)| *dir != parent) {
                dirs.pop();
            }

            let Some((_, dir)) = dirs.last() else { return Ok(false) };
            if !is_same(entry, &dir.meta(name.as_bstr())?) {
                return Ok(false);
            }

            // A directory that was empty need not be opened: a new name would have changed its stamp.
            let has_children = rest
                .peek()
                .and_then(|next| next.path.strip_prefix(path))
                .is_some_and(|below| below.starts_with(b"/"));
            if entry.kind == Kind::Dir && has_children {
                let inner = dir.dir(name.as_bstr())?;
                if !is_same(entry, &inner.self_meta()?) {
                    return Ok(false);
                }
                dirs.push((path, inner));
            }
        }
        Ok(true)
    }
}

fn is_same(entry: &EntryRef<'_>, meta: &Meta) -> bool {
    // A manifest has sizes for plain files only.
    let size = if entry.kind == Kind::File { meta.size() } else { 0 };
    Kind::of(meta) == entry.kind
        && meta.ctime() == entry.ctime
        && meta.mtime() == entry.mtime
        && meta.inode() == entry.inode
        && size == entry.size
        && (meta.mode(), meta.uid(), meta.gid(), meta.nlink()) == (entry.mode, entry.uid, entry.gid, entry.nlink)
}

/// The digest of a manifest: over the encoded entries, then over what could not be read. An error if it cannot be sent.
pub fn digest(entries: &Manifest, unread: &[(BString, String)]) -> Result<[u8; 32], wire::WireError> {
    entries.iter().try_for_each(|entry| wire::check_entry(&entry))?;
    let mut hasher = dsau_base::digest::Blake3::new();
    let mut piece = Vec::new();
    hasher.update(entries.as_bytes());
    for (path, why) in unread {
        piece.clear();
        unread_reply(path, why).encode(0, &mut piece)?;
        hasher.update(piece.get(wire::HEADER..).unwrap_or_default());
    }
    Ok(hasher.finish())
}

/// The reply for a part of the tree that could not be read.
pub fn unread_reply(path: &BString, why: &str) -> Reply {
    let mut text = why.as_bytes().to_vec();
    text.truncate(wire::MAX_TEXT);
    Reply::Unread {
        path: path.clone(),
        text: text.into(),
    }
}

pub struct TreeCache(SingleFlightCache<(BString, Select), CachedTree>);

/// A snapshot, and when the last comparison with the file system began.
struct CachedTree {
    began: Instant,
    tree: Arc<TreeSnapshot>,
}

impl Default for TreeCache {
    fn default() -> Self {
        TreeCache(SingleFlightCache::new(Capacity {
            max_entries: MAX_TREES,
            max_size: MAX_ENTRIES,
            size_of: |cached| cached.tree.entries.len(),
        }))
    }
}

impl TreeCache {
    /// Returns a tree that never changes, such as that of a revision. `list` makes the snapshot unless it is cached.
    pub fn fixed(
        &self,
        (key, select): (BString, &Select),
        list: impl FnOnce() -> Result<TreeSnapshot, RequestRefusal>,
        tick: &mut dyn FnMut() -> std::io::Result<()>,
    ) -> Result<Arc<TreeSnapshot>, RequestRefusal> {
        match self.0.get((key, select.clone()), MAX_WAIT, |_| true, tick) {
            Ok(Lookup::Hit(cached)) => Ok(Arc::clone(&cached.tree)),
            Ok(Lookup::Compute(guard, _)) => {
                let began = Instant::now();
                let tree = Arc::new(list()?);
                let cached = CachedTree {
                    began,
                    tree: Arc::clone(&tree),
                };
                self.0.insert(guard, Arc::new(cached));
                Ok(tree)
            }
            Ok(Lookup::TimedOut) | Err(_) => list().map(Arc::new),
        }
    }

    /// The tree at `root` as it is now. `is_current` compares an older snapshot with the file system; if it is
    /// outdated, `walk` scans the tree.
    pub fn current(
        &self,
        root: &BStr,
        select: &Select,
        is_current: impl FnOnce(&TreeSnapshot) -> bool,
        walk: impl FnOnce() -> Result<TreeSnapshot, RequestRefusal>,
        tick: &mut dyn FnMut() -> std::io::Result<()>,
    ) -> Result<Arc<TreeSnapshot>, RequestRefusal> {
        let asked = Instant::now();
        // A cached snapshot is taken unchecked only if its comparison began after this request had arrived.
        let found = self.0.get(
            (root.to_owned(), select.clone()),
            MAX_WAIT,
            |cached| cached.began >= asked,
            &mut || {
                // Not an error here: the scan notices a lost connection too.
                let _ = tick();
                Ok(())
            },
        );
        let (guard, old) = match found {
            Ok(Lookup::Hit(cached)) => return Ok(Arc::clone(&cached.tree)),
            Ok(Lookup::Compute(guard, old)) => (guard, old),
            Ok(Lookup::TimedOut) | Err(_) => return walk().map(Arc::new),
        };

        let began = Instant::now();
        // An outdated snapshot is freed before the scan, so that a large tree is not in memory twice.
        let old = old.map(|cached| Arc::clone(&cached.tree));
        let tree = match old.filter(|tree| is_current(tree)) {
            Some(tree) => tree,
            None => Arc::new(walk()?),
        };
        let cached = CachedTree {
            began,
            tree: Arc::clone(&tree),
        };
        self.0.insert(guard, Arc::new(cached));
        Ok(tree)
    }
}

#[cfg(test)]
mod tests;
