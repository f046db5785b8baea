//! Rotates and empties log files.

use std::io;

use bstr::{BStr, ByteSlice};

use dsau_transfer::fsx::{Dir, FileAttributes, Meta, Place, StagedFile};

/// Mode and owner for the copy of a file.
fn attributes_like(meta: &Meta) -> FileAttributes {
    let root = nix::unistd::geteuid().is_root();
    FileAttributes {
        mode: meta.mode(),
        uid: root.then(|| meta.uid()),
        gid: root.then(|| meta.gid()),
        ..FileAttributes::default()
    }
}

/// Empties a file in place, because programs that have it open continue to write to it.
fn empty(place: &Place, meta: &Meta) -> io::Result<()> {
    let file = place.dir.open_or_create(place.name(), meta.mode())?;
    if place.dir.may_be_planted(&dsau_base::sys::at::file_meta(&file)?)? {
        return Err(planted());
    }
    file.set_len(0)
}

/// The error for a file that another user may have put there as a hard link to any other file.
pub(super) fn planted() -> io::Error {
    io::Error::new(
        io::ErrorKind::PermissionDenied,
        "it has other hard links, and other users can write to its directory",
    )
}

/// F.N-1 → F.N, …, F → F.1, and an empty F. A count of 0 keeps no copy.
pub(super) fn rotate(place: &Place, meta: &Meta, count: u32) -> io::Result<()> {
    let numbered = |n: u32| {
        let mut name = place.name.clone();
        name.extend_from_slice(format!(".{n}").as_bytes());
        name
    };
    for n in (1..count).rev() {
        rename_if_present(&place.dir, numbered(n).as_bstr(), numbered(n + 1).as_bstr())?;
    }
    if count > 0 {
        copy(&place.dir, place.name(), numbered(1).as_bstr(), meta)?;
    }
    empty(place, meta)
}

fn rename_if_present(dir: &Dir, from: &BStr, to: &BStr) -> io::Result<()> {
    match dir.rename(from, dir, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Copies instead of renaming: a daemon that has the log open continues to write to it.
fn copy(dir: &Dir, from: &BStr, to: &BStr, meta: &Meta) -> io::Result<()> {
    let mut reader = dir.read(from)?;
    let mut fresh = StagedFile::new(dir)?;
    fresh.fill(&mut reader)?;
    fresh.commit(to, &attributes_like(meta), None).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn rotation_leaves_an_empty_file() {
        let top = tempfile::tempdir().unwrap();
        let path = top.path().join("log");
        for (name, content) in [("log", "new"), ("log.1", "1"), ("log.2", "2"), ("log.3", "3")] {
            fs::write(top.path().join(name), content).unwrap();
        }

        let place = Place::of(&path).unwrap();
        let meta = place.look().unwrap().unwrap();
        rotate(&place, &meta, 3).unwrap();
        let read = |name: &str| fs::read_to_string(top.path().join(name)).unwrap();
        assert_eq!(
            [read("log"), read("log.1"), read("log.2"), read("log.3")],
            ["", "new", "1", "2"]
        );
        assert_eq!(place.look().unwrap().unwrap().inode(), meta.inode());
    }
}
