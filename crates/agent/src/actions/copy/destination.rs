//! Where a copy goes. Each directory is opened once, by its name in the one above: no path is resolved twice, and only the
//! links of [`super::host_links`] are followed.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use dsau_transfer::fsx::{Dir, Entry, Kind, Meta, Place};

/// The destination of a copy.
pub(super) enum Destination {
    /// A single object.
    Object(Place),
    /// A tree and its path.
    Tree(OpenDirs, PathBuf),
    /// A tree whose top does not exist yet, in a dry run.
    Missing(PathBuf),
}

impl Destination {
    /// A tree with its top directory.
    pub fn tree(top: Dir, path: PathBuf, followed: Vec<BString>) -> Destination {
        Destination::Tree(OpenDirs::following(top, followed), path)
    }

    /// Closes all directories but the top. To be called when a name in the tree may mean another directory than before.
    pub fn close(&self) {
        if let Destination::Tree(dirs, _) = self {
            dirs.open.borrow_mut().clear();
        }
    }

    pub fn path(&self) -> &Path {
        match self {
            Destination::Object(place) => &place.path,
            Destination::Tree(_, path) | Destination::Missing(path) => path,
        }
    }
}

/// The open directories from the top of a tree down to the current one.
pub(super) struct OpenDirs {
    top: Arc<Dir>,
    /// The links that stand for directories.
    followed: Vec<BString>,
    /// Paths below the top, each one component longer than the one before.
    open: RefCell<Vec<(BString, Arc<Dir>)>>,
}

/// The directory that was swept last. The files of one directory come together, so one is enough to remember.
#[derive(Default)]
pub(super) struct LastSwept(RefCell<Option<Arc<Dir>>>);

impl LastSwept {
    /// Remembers a directory; false if it is the same one as before.
    pub fn insert(&self, dir: &Arc<Dir>) -> bool {
        let last = self.0.replace(Some(Arc::clone(dir)));
        !last.is_some_and(|last| Arc::ptr_eq(&last, dir))
    }
}

impl OpenDirs {
    pub fn new(top: Dir) -> OpenDirs {
        OpenDirs::following(top, Vec::new())
    }

    pub fn following(top: Dir, followed: Vec<BString>) -> OpenDirs {
        OpenDirs {
            followed,
            top: Arc::new(top),
            open: RefCell::default(),
        }
    }

    pub fn top(&self) -> &Dir {
        &self.top
    }

    /// The directory that holds an object of the tree, and the object's name in it.
    pub fn parent_of<'r>(&self, rel: &'r BStr) -> io::Result<(Arc<Dir>, &'r BStr)> {
        let Some(end) = rel.rfind_byte(b'/') else {
            return Ok((Arc::clone(&self.top), rel));
        };
        let (parent, name) = (&rel[..end], rel[end + 1..].as_bstr());
        let mut open = self.open.borrow_mut();
        let leads = |path: &BString| {
            parent
                .strip_prefix(path.as_slice())
                .is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
        };
        while open.last().is_some_and(|(path, _)| !leads(path)) {
            open.pop();
        }
        loop {
            let (done, dir) = match open.last() {
                Some((path, dir)) => (path.len() + 1, dir),
                None => (0, &self.top),
            };
            if done > parent.len() {
                return Ok((Arc::clone(dir), name));
            }
            let rest = &parent[done..];
            let end = done + rest.find_byte(b'/').unwrap_or(rest.len());
            let is_followed = self.followed.iter().any(|link| *link == parent[..end]);
            let enter = if is_followed { Dir::dir_following } else { Dir::dir };
            let inner = enter(dir, parent[done..end].as_bstr())?;
            open.push((parent[..end].into(), Arc::new(inner)));
        }
    }
}

/// The top of a tree, opened while the source still checks whether its own tree has changed.
pub(super) struct EarlyTop {
    pub place: Place,
    pub dir: Dir,
}

/// Metadata of the destination, read while the source still checks its own tree.
#[derive(Default)]
pub(super) struct PrefetchedMetadata {
    /// For each object: its path, and its packed metadata if it exists.
    bytes: Vec<u8>,
    /// Where each of these begins and ends.
    found: Vec<[u32; 3]>,
    top: Option<Meta>,
    at: Cell<usize>,
}

impl EarlyTop {
    /// `None` if the directory cannot be opened: the copy itself reports the reason later.
    pub fn open(to: &Path) -> Option<EarlyTop> {
        let place = Place::of(to).ok()?;
        let dir = place.dir.dir_following(place.name()).ok()?;
        Some(EarlyTop { place, dir })
    }

    /// Reads the metadata of everything that the source had the last time.
    pub fn prefetch(&self, entries: &[Entry]) -> PrefetchedMetadata {
        let Ok(top) = self.dir.try_clone() else {
            return PrefetchedMetadata::default();
        };
        let dirs = OpenDirs::new(top);
        let (mut bytes, mut found) = (Vec::new(), Vec::with_capacity(entries.len()));
        let mut missing: Option<&BString> = None;
        for entry in entries {
            let path = &entry.path;
            let below = |top: &BString| {
                path.strip_prefix(top.as_slice())
                    .is_some_and(|rest| rest.starts_with(b"/"))
            };
            if path.is_empty() || missing.is_some_and(below) {
                continue;
            }
            let meta = dirs.parent_of(path.as_bstr()).and_then(|(dir, name)| dir.look(name));
            let Ok(meta) = meta else { continue };
            if entry.kind == Kind::Dir && !meta.is_some_and(|meta| meta.is_dir()) {
                missing = Some(path);
            }
            let start = bytes.len();
            bytes.extend_from_slice(path);
            meta.inspect(|meta| meta.pack(&mut bytes));
            let Ok(end) = u32::try_from(bytes.len()) else { break };
            found.push([start as u32, (start + path.len()) as u32, end]);
        }
        PrefetchedMetadata {
            bytes,
            found,
            top: self.dir.self_meta().ok(),
            at: Cell::new(0),
        }
    }
}

impl PrefetchedMetadata {
    /// The metadata of an object. Objects must be asked for in the order of the manifest. `None`: it was not read.
    pub fn of(&self, rel: &BStr) -> Option<Option<Meta>> {
        /// The manifest may have changed meanwhile, so a few objects are skipped to find one.
        const MAX_SKIPPED: usize = 256;
        let at = self.at.get();
        let next = self.found.get(at..)?.iter().take(MAX_SKIPPED);
        let part = |from: u32, to: u32| &self.bytes[from as usize..to as usize];
        let (skip, [_, start, end]) = next
            .enumerate()
            .find(|(_, [start, end, _])| part(*start, *end) == rel)?;
        self.at.set(at + skip + 1);
        let top = self.top?;
        Some((start < end).then(|| top.unpacked(part(*start, *end))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn open_dirs_follow_no_link() {
        let top = tempfile::tempdir().unwrap();
        fs::create_dir_all(top.path().join("a/b/c")).unwrap();
        fs::create_dir_all(top.path().join("ab")).unwrap();
        for path in ["a/b/c/x", "a/y", "ab/z", "w"] {
            fs::write(top.path().join(path), path).unwrap();
        }
        std::os::unix::fs::symlink("a", top.path().join("l")).unwrap();
        let dirs = OpenDirs::new(Dir::open(top.path()).unwrap());
        for path in ["a/b/c/x", "a/y", "ab/z", "w", "ab/z", "a/b/c/x"] {
            let (dir, name) = dirs.parent_of(path.into()).unwrap();
            let size = dir.meta(name).unwrap().size();
            assert_eq!(size, path.len() as u64, "{path}");
        }
        assert!(dirs.parent_of("l/y".into()).is_err());
        assert!(dirs.parent_of("none/y".into()).is_err());
        assert!(dirs.parent_of("a/y".into()).is_ok());
    }
}
