//! Where a copy goes. Each directory is opened once, by its name in the one above: no path is resolved twice, and only the
//! links of [`host_links`] are followed.

pub(super) mod host_links;
pub(super) mod taken_paths;

use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use dsau_base::sys::threads::{FILES_PER_PART, map_parts};
use dsau_transfer::fsx::{Dir, Manifest, Meta, Place, split_name};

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

/// The directory from which stale temporary files were removed last.
/// The files of one directory come together, so one is enough to remember.
#[derive(Default)]
pub(super) struct LastSwept(RefCell<Option<Arc<Dir>>>);

impl LastSwept {
    /// Remembers a directory. Returns whether it differs from the last one, and so still has to be swept.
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

        let parent = &rel[..end];
        let name = rel[end + 1..].as_bstr();
        let mut open = self.open.borrow_mut();
        // Closes the directories that are not on the way to `parent`.
        let leads_to_parent = |path: &BString| {
            parent
                .strip_prefix(path.as_slice())
                .is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
        };
        while open.last().is_some_and(|(path, _)| !leads_to_parent(path)) {
            open.pop();
        }

        // Opens the remaining components of `parent`, one in each turn.
        loop {
            // `start` is where the next component begins in `parent`, after the slash. It is past the end when all are open.
            let (start, dir) = match open.last() {
                Some((path, dir)) => (path.len() + 1, dir),
                None => (0, &self.top),
            };
            if start > parent.len() {
                return Ok((Arc::clone(dir), name));
            }
            let rest = &parent[start..];
            let end = start + rest.find_byte(b'/').unwrap_or(rest.len());
            let is_followed = self.followed.iter().any(|link| *link == parent[..end]);
            let enter = if is_followed { Dir::dir_following } else { Dir::dir };
            let inner = enter(dir, parent[start..end].as_bstr())?;
            open.push((parent[..end].into(), Arc::new(inner)));
        }
    }
}

/// The top of a tree, opened while the source still checks whether its own tree has changed.
pub(super) struct EarlyTop {
    pub place: Place,
    pub dir: Dir,
}

/// Metadata of the destination, read ahead of the comparison; if possible while the source still checks its own tree.
#[derive(Default)]
pub(super) struct PrefetchedMetadata {
    /// For each object: the length of its path (2 bytes), the length of its metadata (1 byte), the path, and the packed metadata.
    /// The metadata of a missing object is empty.
    bytes: Vec<u8>,
    top: Option<Meta>,
    /// The offset in `bytes` of the next object.
    next: Cell<usize>,
}

impl EarlyTop {
    /// `None` if the directory cannot be opened: the copy itself reports the reason later.
    pub fn open(to: &Path) -> Option<EarlyTop> {
        let place = Place::of(to).ok()?;
        let dir = place.dir.dir_following(place.name()).ok()?;
        Some(EarlyTop { place, dir })
    }

    /// Reads the metadata of everything that the source had the last time.
    pub fn prefetch(&self, entries: &Manifest) -> PrefetchedMetadata {
        PrefetchedMetadata::read(&self.dir, entries.len(), |number| entries.at(number).path)
    }
}

/// A part of [`PrefetchedMetadata::bytes`]. It lacks the objects whose directories cannot be opened without following a link.
fn read_part<'p>(top: &Dir, paths: impl Iterator<Item = &'p BStr>) -> io::Result<Vec<u8>> {
    let dirs = OpenDirs::new(top.try_clone()?);
    let mut bytes = Vec::new();
    let mut unreadable_dir = None;
    for path in paths.filter(|path| !path.is_empty()) {
        let parent = Some(split_name(path).0);
        if parent == unreadable_dir {
            continue;
        }

        let Ok(meta) = dirs.parent_of(path).and_then(|(dir, name)| dir.look(name)) else {
            unreadable_dir = parent;
            continue;
        };

        let start = bytes.len();
        let [low, high] = (path.len() as u16).to_le_bytes();
        bytes.extend_from_slice(&[low, high, 0]);
        bytes.extend_from_slice(path);
        let packed = bytes.len();
        if let Some(meta) = meta {
            meta.pack(&mut bytes);
        }
        // The third byte of the record is the length of the metadata.
        match u8::try_from(bytes.len() - packed) {
            Ok(size) => bytes[start + 2] = size,
            Err(_) => bytes.truncate(start),
        }
    }
    bytes.shrink_to_fit();
    Ok(bytes)
}

impl PrefetchedMetadata {
    /// Reads the metadata of `count` objects below a directory, on several threads.
    pub fn read<'p>(top: &Dir, count: usize, path_of: impl Fn(usize) -> &'p BStr + Sync) -> Self {
        let parts = map_parts((0..count).step_by(FILES_PER_PART), |first| {
            read_part(top, (*first..count).take(FILES_PER_PART).map(&path_of))
        });
        PrefetchedMetadata {
            bytes: parts.unwrap_or_default().concat(),
            top: top.self_meta().ok(),
            next: Cell::new(0),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The metadata of an object. Objects must be asked for in the order of the manifest.
    /// `None` if it was not prefetched, and `Some(None)` if it does not exist.
    pub fn of(&self, rel: &BStr) -> Option<Option<Meta>> {
        /// The manifest may have changed meanwhile, so a few objects are skipped to find one.
        const MAX_SKIPPED: usize = 256;
        let mut rest = self.bytes.get(self.next.get()..)?;
        for _ in 0..MAX_SKIPPED {
            let (&[low, high, size], body) = rest.split_first_chunk()?;
            let (path, body) = body.split_at_checked(u16::from_le_bytes([low, high]).into())?;
            let (packed, following) = body.split_at_checked(size.into())?;
            rest = following;
            if path == rel {
                self.next.set(self.bytes.len() - rest.len());
                let top = self.top?;
                return Some((size > 0).then(|| top.unpacked(packed)));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_transfer::fsx::Kind;
    use std::fs;

    #[test]
    fn prefetched_objects_are_found_in_order() {
        let top = tempfile::tempdir().unwrap();
        for name in ["a", "bb", "dddd"] {
            fs::write(top.path().join(name), name).unwrap();
        }

        let entries = ["", "a", "bb", "c", "dddd"].map(|path| dsau_transfer::fsx::Entry::bare(path, Kind::File));
        let prefetched = EarlyTop::open(top.path())
            .unwrap()
            .prefetch(&Manifest::of(&entries).unwrap());
        let size = |rel: &str| prefetched.of(rel.into()).map(|meta| meta.map(|meta| meta.size()));
        assert_eq!(size("bb"), Some(Some(2)));
        assert_eq!(size("a"), None, "it was skipped");
        assert_eq!(size("c"), Some(None));
        assert_eq!(size("dddd"), Some(Some(4)));
        assert_eq!(size("e"), None);
    }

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
