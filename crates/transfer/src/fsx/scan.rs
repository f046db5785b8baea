//! Walks a tree by directory descriptors: no link is followed, no path resolved twice, names sort as bytes.

use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BStr, ByteSlice};

use super::{Entry, Kind, Manifest, Place, Select, any_matches, matches};
use dsau_base::sys::at::{Dir, Meta};

/// Version control directories, and the backup, swap and lock files of editors. No recorded tree has them.
pub const WORK_FILES: [&str; 9] = [".git", ".hg", ".svn", ".bzr", "CVS", "*~", ".*.sw[a-p]", "#*#", ".#*"];

/// Whether a name is that of a version control directory, or of an editor's backup, swap or lock file.
pub fn is_work_file(name: &[u8]) -> bool {
    // Most names are ruled out at once: clients call this for every entry of a manifest.
    matches!(name, [b'.' | b'#', ..] | [.., b'~'] | b"CVS")
        && WORK_FILES.iter().any(|pattern| matches(pattern.as_bytes(), name))
}

/// Levels of directories that are entered; each holds a descriptor.
const MAX_DEPTH: usize = 250;

/// Walks the tree at `root`: the root's own entry first, parents before children, names in byte order.
///
/// The last component of `root` is not followed when it is a link, unless the path ends in `/` or `/.`. What cannot be
/// read below the root is handed to `trouble` with its path below the root, and the walk goes on; what vanishes
/// meanwhile is left out, as are our own temporary files. Only a failure at the root itself is an error.
pub fn scan(root: &Path, select: &Select, trouble: &mut dyn FnMut(&BStr, io::Error)) -> io::Result<Vec<Entry>> {
    Ok(scan_encoded(root, select, trouble)?.to_vec())
}

/// As [`scan`], in half the memory.
pub fn scan_encoded(root: &Path, select: &Select, trouble: &mut dyn FnMut(&BStr, io::Error)) -> io::Result<Manifest> {
    scan_with(root, select, &mut digest_in, trouble)
}

/// As [`scan`], with another way to get digests: from a cache.
pub(super) fn scan_with(
    root: &Path,
    select: &Select,
    digest: &mut DigestOf<'_>,
    trouble: &mut dyn FnMut(&BStr, io::Error),
) -> io::Result<Manifest> {
    let bytes = root.as_os_str().as_bytes();
    let bounds = Bounds {
        limit: usize::MAX,
        tick: &mut || Ok(()),
    };
    // Such a path can only mean a directory, and a link at its end is followed.
    if bytes == b"/" || bytes.ends_with(b"/") || bytes.ends_with(b"/.") || bytes == b"." || bytes.ends_with(b"/..") {
        scan_in(&Dir::open(root)?, None, select, bounds, digest, trouble)
    } else {
        let place = Place::of(root)?;
        scan_in(&place.dir, Some(place.name()), select, bounds, digest, trouble)
    }
}

/// Limits of a walk.
pub struct Bounds<'a> {
    /// A tree with more objects than this is an error.
    pub limit: usize,
    /// Called for every name; its error ends the walk.
    pub tick: &'a mut dyn FnMut() -> io::Result<()>,
}

/// As [`scan`], from an open directory: the directory itself, or one object in it.
pub fn scan_in(
    dir: &Dir,
    name: Option<&BStr>,
    select: &Select,
    bounds: Bounds<'_>,
    digest: &mut DigestOf<'_>,
    trouble: &mut dyn FnMut(&BStr, io::Error),
) -> io::Result<Manifest> {
    let mut walk = Walk {
        select,
        device: 0,
        entries: Manifest::default(),
        bounds,
        fatal_error: None,
        digest,
        trouble,
    };

    // The root has the empty path and the depth 0.
    match name {
        None => {
            let meta = dir.self_meta()?;
            walk.device = meta.inode().0;
            walk.entries.push(Entry::of("".into(), &meta))?;
            walk.enter(dir, "".into(), 0);
        }
        Some(name) => {
            let meta = dir.meta(name)?;
            walk.device = meta.inode().0;
            walk.add(dir, name, "".into(), &meta, 0)?;
        }
    }

    match walk.fatal_error {
        Some(error) => Err(error),
        None => Ok(walk.entries),
    }
}

/// Gives the digest of a plain file in a directory.
pub type DigestOf<'a> = dyn FnMut(&Dir, &BStr, &Meta) -> io::Result<[u8; 32]> + 'a;

pub(super) fn digest_in(dir: &Dir, name: &BStr, meta: &Meta) -> io::Result<[u8; 32]> {
    digest_sized(dir.read(name)?, meta.size())
}

/// blake3 of everything a reader gives.
pub fn digest_of(reader: impl Read) -> io::Result<[u8; 32]> {
    // Most files are small, and the buffer is cleared for each.
    digest_sized(reader, 16 * 1024 - 1)
}

/// As [`digest_of`], with a buffer that grows if there are more than `size` bytes.
pub(super) fn digest_sized(mut reader: impl Read, size: u64) -> io::Result<[u8; 32]> {
    const MIN_BUFFER: usize = 512;
    const MAX_BUFFER: usize = 128 * 1024;
    let mut hasher = blake3::Hasher::new();
    // One more than the size, so that the first read sees the end.
    let size = usize::try_from(size).unwrap_or(MAX_BUFFER).saturating_add(1);
    let mut buffer = vec![0; size.clamp(MIN_BUFFER, MAX_BUFFER)];
    loop {
        match reader.read(&mut buffer) {
            Ok(0) => return Ok(*hasher.finalize().as_bytes()),
            Ok(read) => {
                hasher.update(&buffer[..read]);
                if read == buffer.len() {
                    buffer.resize(MAX_BUFFER, 0);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

struct Walk<'a, 'd, 't> {
    select: &'a Select,
    /// The file system of the root.
    device: u64,
    entries: Manifest,
    bounds: Bounds<'t>,
    /// Why the walk ended early.
    fatal_error: Option<io::Error>,
    digest: &'a mut DigestOf<'d>,
    trouble: &'a mut dyn FnMut(&BStr, io::Error),
}

impl Walk<'_, '_, '_> {
    /// Adds an object, and what is in it.
    fn add(&mut self, dir: &Dir, name: &BStr, path: &BStr, meta: &Meta, depth: usize) -> io::Result<()> {
        if self.entries.len() >= self.bounds.limit {
            let text = format!("more than {} files and directories", self.bounds.limit);
            self.fatal_error = Some(io::Error::other(text));
            return Ok(());
        }

        let mut found = Entry::of(path, meta);
        let target;
        match found.kind {
            Kind::Link => {
                target = dir.read_link(name)?;
                found.target = target.as_bstr();
            }
            Kind::File if self.select.digest => {
                found.digest = match (self.digest)(dir, name, meta) {
                    Ok(digest) => Some(digest),
                    Err(error) => {
                        (self.trouble)(path, error);
                        None
                    }
                }
            }
            _ => {}
        }

        let (device, _) = meta.inode();
        let is_foreign = self.select.xdev && device != self.device;
        let may_enter = found.kind == Kind::Dir && !is_foreign;
        self.entries.push(found)?;
        if may_enter && u32::try_from(depth).is_ok_and(|depth| depth < self.select.recurse) {
            match dir.dir(name) {
                Ok(inner) => self.enter(&inner, path, depth),
                // The error is reported even if the directory has vanished, because it is listed already and would look empty.
                Err(error) => (self.trouble)(path, error),
            }
        }
        Ok(())
    }

    /// Adds the objects in a directory. `path` and `depth` are those of the directory itself.
    fn enter(&mut self, dir: &Dir, path: &BStr, depth: usize) {
        if self.select.recurse == 0 {
            return;
        }
        if depth >= MAX_DEPTH {
            let error = io::Error::other(format!("more than {MAX_DEPTH} levels of directories"));
            return (self.trouble)(path, error);
        }

        let names = match dir.names() {
            Ok(names) => names,
            Err(error) => return (self.trouble)(path, error),
        };
        // One buffer holds the path of each object in turn: the `prefix` stays, and the name after it is replaced.
        let mut below = path.to_vec();
        if !below.is_empty() {
            below.push(b'/');
        }

        let prefix = below.len();
        for name in names {
            if self.fatal_error.is_some() {
                return;
            }
            if let Err(error) = (self.bounds.tick)() {
                self.fatal_error = Some(error);
                return;
            }
            below.truncate(prefix);
            below.extend_from_slice(&name);

            let below = below.as_bstr();
            if any_matches(&self.select.ignore, below) || super::is_temporary(name.as_ref()) {
                continue;
            }

            let result = dir.look(name.as_ref()).and_then(|meta| match meta {
                Some(meta) if self.is_selected(below, &meta) => self.add(dir, name.as_ref(), below, &meta, depth + 1),
                _ => Ok(()),
            });
            if let Err(error) = result {
                self.report_unreadable(below, error);
            }
        }
    }

    /// Directories are always listed and entered; the patterns choose among everything else.
    fn is_selected(&self, path: &BStr, meta: &Meta) -> bool {
        if meta.is_dir() {
            return true;
        }
        // `include` applies only to plain files, and `exclude` to links and special files too.
        let included = !meta.is_file() || self.select.include.is_empty() || any_matches(&self.select.include, path);
        included && !any_matches(&self.select.exclude, path)
    }

    /// Reports an object that cannot be read, unless it has vanished.
    fn report_unreadable(&mut self, path: &BStr, error: io::Error) {
        if error.kind() != io::ErrorKind::NotFound {
            (self.trouble)(path, error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bstr::BString;
    use std::ffi::OsStr;
    use std::fs;

    fn names(root: &Path, select: &Select) -> Vec<BString> {
        let mut trouble = |path: &BStr, error: io::Error| panic!("{path}: {error}");
        let entries = scan(root, select, &mut trouble).unwrap();
        entries.into_iter().map(|entry| entry.path).collect()
    }

    #[test]
    fn names_sort_as_bytes() {
        let top = tempfile::tempdir().unwrap();
        let odd = OsStr::from_bytes(b"b \n\xff");
        fs::create_dir(top.path().join("d")).unwrap();
        fs::write(top.path().join("d").join("x"), "x").unwrap();
        fs::write(top.path().join(odd), "y").unwrap();
        std::os::unix::fs::symlink("d", top.path().join("a")).unwrap();

        let all = Select {
            recurse: u32::MAX,
            ..Select::default()
        };
        let wanted: Vec<BString> = vec![
            "".into(),
            "a".into(),
            BString::from(b"b \n\xff".to_vec()),
            "d".into(),
            "d/x".into(),
        ];
        assert_eq!(names(top.path(), &all), wanted);
        assert_eq!(names(&top.path().join("a"), &all), [BString::default()]);
        assert_eq!(names(&top.path().join("a/."), &all).len(), 2);

        let flat = Select {
            recurse: 1,
            ..Select::default()
        };
        assert_eq!(names(top.path(), &flat).len(), 4);
        assert_eq!(names(top.path(), &Select::default()).len(), 1);
    }

    #[test]
    fn include_exclude_and_ignore() {
        let top = tempfile::tempdir().unwrap();
        for path in ["a.c", "b.o", "skip/x.c", "keep/y.c", "keep/z.o"] {
            let path = top.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }

        let select = Select {
            recurse: u32::MAX,
            include: vec!["*.c".into()],
            exclude: vec!["a.*".into()],
            ignore: vec!["skip".into()],
            ..Select::default()
        };
        assert_eq!(names(top.path(), &select), ["", "keep", "keep/y.c"]);
    }

    #[test]
    fn digest_of_the_content() {
        let top = tempfile::tempdir().unwrap();
        fs::write(top.path().join("f"), "hello").unwrap();
        let select = Select {
            digest: true,
            ..Select::default()
        };
        let mut trouble = |_: &BStr, _: io::Error| ();
        let entries = scan(&top.path().join("f"), &select, &mut trouble).unwrap();
        assert_eq!(entries[0].digest, Some(*blake3::hash(b"hello").as_bytes()));
    }

    #[test]
    fn removed_directory_is_not_an_empty_one() {
        let top = tempfile::tempdir().unwrap();
        fs::create_dir(top.path().join("t")).unwrap();
        let dir = Dir::open(&top.path().join("t")).unwrap();
        fs::remove_dir(top.path().join("t")).unwrap();
        let all = Select {
            recurse: u32::MAX,
            ..Select::default()
        };

        let mut unread = 0;
        let bounds = Bounds {
            limit: 9,
            tick: &mut || Ok(()),
        };
        let entries = scan_in(&dir, None, &all, bounds, &mut digest_in, &mut |_, _| unread += 1);
        assert!(entries.is_err() || unread == 1);
    }

    #[test]
    fn missing_root_is_an_error() {
        let top = tempfile::tempdir().unwrap();
        let error = scan(&top.path().join("none"), &Select::default(), &mut |_, _| ()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
}
