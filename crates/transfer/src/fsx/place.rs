//! A path resolved once: the open directory that holds an object, and the object's name in it.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use bstr::{BStr, BString};

use dsau_base::sys::at::{Dir, Meta};

/// An object, by its name in an open directory.
#[derive(Clone, Debug)]
pub struct Place {
    /// The directory. Shared, because many objects of a tree have the same one.
    pub dir: Arc<Dir>,
    /// The object's name in it.
    pub name: BString,
    /// As it was given, for messages.
    pub path: PathBuf,
}

impl Place {
    /// Opens the directory that holds `path`. Links to it are followed, the last component is not. `InvalidInput` for `/` and
    /// for a path that ends in `..`, which have no name.
    pub fn of(path: &Path) -> io::Result<Place> {
        let (parent, name) = split(path)?;
        Ok(Place {
            dir: Arc::new(Dir::open(&parent)?),
            name,
            path: path.to_path_buf(),
        })
    }

    /// As [`Place::of`], making missing directories as mkdir -p does. Gives the paths that were made.
    pub fn with_parents(path: &Path, mode: u32) -> io::Result<(Place, Vec<PathBuf>)> {
        let (parent, name) = split(path)?;
        let mut made = Vec::new();
        let dir = open_or_make(&parent, mode, &mut made)?;
        let place = Place {
            dir: Arc::new(dir),
            name,
            path: path.to_path_buf(),
        };
        Ok((place, made))
    }

    /// The object's name.
    pub fn name(&self) -> &BStr {
        self.name.as_ref()
    }

    /// What is there now; `None` for nothing.
    pub fn look(&self) -> io::Result<Option<Meta>> {
        self.dir.look(self.name())
    }
}

/// The path of the directory, and the last component.
fn split(path: &Path) -> io::Result<(PathBuf, BString)> {
    let name = match path.components().next_back() {
        Some(Component::Normal(name)) => BString::from(name.as_bytes()),
        _ => {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the path has no file name"));
        }
    };
    let parent = match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => PathBuf::from("."),
        Some(parent) => parent.to_path_buf(),
        None => PathBuf::from("/"),
    };
    Ok((parent, name))
}

/// Existing directories are opened by path, as the administrator wrote it; new ones by name in their parent.
fn open_or_make(path: &Path, mode: u32, made: &mut Vec<PathBuf>) -> io::Result<Dir> {
    match Dir::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let (parent, name) = split(path)?;
            let dir = open_or_make(&parent, mode, made)?;
            match super::make_dir(&dir, name.as_ref(), mode) {
                Ok(()) => made.push(path.to_path_buf()),
                // Another process made it.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            dir.dir(name.as_ref())
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_parents_are_made() {
        let top = tempfile::tempdir().unwrap();
        let (place, made) = Place::with_parents(&top.path().join("a/b/c"), 0o750).unwrap();
        assert_eq!(made, [top.path().join("a"), top.path().join("a/b")]);
        assert_eq!(place.name(), "c");
        assert!(place.look().unwrap().is_none());
        let parent = Place::of(&top.path().join("a/b")).unwrap().look().unwrap().unwrap();
        assert!(parent.is_dir() && parent.mode() == 0o750);
    }

    #[test]
    fn root_has_no_name() {
        assert!(Place::of(Path::new("/")).is_err());
        assert!(Place::of(Path::new("/a/..")).is_err());
    }
}
