//! Keeps the files of earlier versions out of the directories that users copy whole: the example site and each role of the library.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::layout::{EXAMPLE_SITE, Entry, ROLE_LIBRARY};
use dsau_base::sys::Paths;

/// Those directories that contain something which this version does not install.
pub(super) fn directories(paths: &Paths, entries: &[Entry]) -> Vec<PathBuf> {
    let site = paths.at(EXAMPLE_SITE);
    let library = paths.at(ROLE_LIBRARY);
    let files: Vec<_> = entries.iter().map(|entry| paths.at(&entry.path)).collect();
    let expected: BTreeSet<_> = files.iter().flat_map(|file| file.ancestors()).collect();
    expected
        .iter()
        .filter(|path| **path == site || path.parent() == Some(&library))
        .filter(|path| has_other_files(path, &expected))
        .map(PathBuf::from)
        .collect()
}

fn has_other_files(directory: &Path, expected: &BTreeSet<&Path>) -> bool {
    let Ok(children) = fs::read_dir(directory) else {
        return false;
    };
    children
        .flatten()
        .map(|child| child.path())
        .any(|path| !expected.contains(path.as_path()) || has_other_files(&path, expected))
}

/// Renames a directory, and returns its new path. Nothing is deleted, because an administrator may have added the files.
pub(super) fn move_aside(directory: &Path) -> io::Result<PathBuf> {
    let mut number = 1;
    loop {
        let saved = directory.with_extension(format!("old{number}"));
        if fs::symlink_metadata(&saved).is_err() {
            return fs::rename(directory, &saved).map(|()| saved);
        }
        number += 1;
    }
}
