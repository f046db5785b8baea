//! Paths as text. Nothing is looked up, so they may be paths of another machine, or of what is not there yet.

use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use bstr::{BStr, BString};

/// A path without `.`, doubled slashes and `x/..`.
pub fn normalize(path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => {
                out.pop();
            }
            Component::CurDir => {}
            other => out.push(other),
        }
    }
    out
}

/// `to` as seen from the directory of `from`: `./../a`. A target that is relative already stays as it is.
pub fn relative(from: &Path, to: &Path) -> BString {
    if !to.is_absolute() {
        return to.as_os_str().as_bytes().into();
    }

    let base = normalize(from.parent().unwrap_or(Path::new("/")));
    let to = normalize(to);
    let common = base
        .components()
        .zip(to.components())
        .take_while(|(a, b)| a == b)
        .count();
    let mut path = PathBuf::from(".");
    for _ in base.components().skip(common) {
        path.push("..");
    }
    path.extend(to.components().skip(common));
    path.as_os_str().as_bytes().into()
}

/// Whether a path is absolute or below `home`, which stands for all home directories.
pub fn is_absolute_or_home(path: &BStr) -> bool {
    path.starts_with(b"/") || path == "home" || path.starts_with(b"home/")
}

/// Whether a path holds a wildcard.
pub fn is_pattern(path: &BStr) -> bool {
    path.iter().any(|byte| matches!(byte, b'*' | b'?' | b'['))
}

/// The words of a command line that are absolute paths, also behind `=` or a redirection.
pub fn absolute_paths(line: &[u8]) -> impl Iterator<Item = &Path> {
    line.split(|byte| b" \t\"'=<>;|&()".contains(byte))
        .filter(|word| word.starts_with(b"/"))
        .map(|word| Path::new(std::ffi::OsStr::from_bytes(word)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_path_begins_with_a_dot() {
        for (from, to, wanted) in [
            ("/t/sub/ln5", "/t/a", "./../a"),
            ("/t/ln", "/t/a", "./a"),
            ("/a/b/c", "/x/y", "./../../x/y"),
            ("/a/b", "c/d", "c/d"),
        ] {
            assert_eq!(relative(Path::new(from), Path::new(to)), wanted);
        }
    }
}
