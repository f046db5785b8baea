//! Removes trees by descriptors. Nothing outside the tree can be reached, even if somebody swaps directories meanwhile.

use std::io;

use bstr::{BStr, BString, ByteSlice};

use dsau_base::sys::at::Dir;

const MAX_DEPTH: usize = 250;

/// Called before each removal: the directory that holds the object, its name there, and its path from the top.
type BeforeRemoval<'h> = &'h mut dyn FnMut(&Dir, &BStr, &BStr);

/// Removes an object and everything in it. No link is followed, and what is gone already is no error. `before_removal` is called for
/// children first.
pub fn remove_tree(dir: &Dir, name: &BStr, before_removal: BeforeRemoval<'_>) -> io::Result<()> {
    remove_below(dir, name, &BString::from(name.as_bytes()), before_removal, 0)
}

fn remove_below(
    dir: &Dir,
    name: &BStr,
    path: &BString,
    before_removal: BeforeRemoval<'_>,
    depth: usize,
) -> io::Result<()> {
    let Some(meta) = dir.look(name)? else { return Ok(()) };
    if !meta.is_dir() {
        before_removal(dir, name, path.as_ref());
        return ignore_missing(dir.unlink(name));
    }
    if depth >= MAX_DEPTH {
        return Err(io::Error::other(format!("more than {MAX_DEPTH} levels of directories")));
    }

    // A file system that is mounted there does not belong to the tree.
    let below = match dir.dir_of_same_mount(name) {
        Err(error) if error.raw_os_error() == Some(nix::libc::EXDEV) => {
            let text = format!("another file system is mounted on {path}");
            return Err(io::Error::new(io::ErrorKind::CrossesDevices, text));
        }
        other => other?,
    };
    for child in below.names()? {
        let mut child_path = path.clone();
        child_path.push(b'/');
        child_path.extend_from_slice(&child);
        remove_below(&below, child.as_ref(), &child_path, before_removal, depth + 1)?;
    }
    before_removal(dir, name, path.as_ref());
    ignore_missing(dir.rmdir(name))
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn link_targets_survive() {
        let top = tempfile::tempdir().unwrap();
        fs::create_dir_all(top.path().join("t/a/b")).unwrap();
        fs::write(top.path().join("t/a/b/f"), "").unwrap();
        fs::create_dir(top.path().join("safe")).unwrap();
        fs::write(top.path().join("safe/f"), "").unwrap();
        std::os::unix::fs::symlink("../safe", top.path().join("t/link")).unwrap();
        let dir = Dir::open(top.path()).unwrap();
        let mut seen = Vec::new();
        remove_tree(&dir, "t".into(), &mut |_, _, path| seen.push(path.to_string())).unwrap();
        assert_eq!(seen, ["t/a/b/f", "t/a/b", "t/a", "t/link", "t"]);
        assert!(!top.path().join("t").exists() && top.path().join("safe/f").exists());
    }
}
