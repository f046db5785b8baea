//! Atomic replacement of small configuration files in directories that only their owner can write. For all others there is
//! `fsx`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Writes a new file beside `path`, syncs it and renames it over the old one. An existing file keeps its mode and owner; a
/// new one gets `mode`. A symbolic link at `path` is followed, so it stays a link.
///
/// # Errors
/// The file is then unchanged, and no temporary one is left.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let path = match fs::canonicalize(path) {
        Ok(real) => real,
        Err(e) if e.kind() == io::ErrorKind::NotFound => path.to_path_buf(),
        Err(e) => return Err(e),
    };
    let old = match fs::symlink_metadata(&path) {
        Ok(meta) if meta.is_file() => Some(meta),
        Ok(_) => return Err(io::Error::other("not a plain file")),
        Err(e) if e.kind() == io::ErrorKind::NotFound => None,
        Err(e) => return Err(e),
    };

    // Unlike `tempfile_in`, this leaves the error of the system as it is.
    let create = |temp: &Path| OpenOptions::new().write(true).create_new(true).mode(0o600).open(temp);
    let mut temp = tempfile::Builder::new()
        .prefix(".dsau.")
        .suffix(".new")
        .make_in(parent_dir(&path), create)?;
    let file = temp.as_file_mut();
    file.write_all(bytes)?;
    if let Some(old) = &old {
        let new = file.metadata()?;
        if (new.uid(), new.gid()) != (old.uid(), old.gid()) {
            std::os::unix::fs::fchown(&file, Some(old.uid()), Some(old.gid()))?;
        }
    }
    let mode = old.map_or(mode, |old| old.mode() & 0o7777);
    file.set_permissions(fs::Permissions::from_mode(mode))?;
    file.sync_all()?;

    temp.persist(&path)?;
    File::open(parent_dir(&path))?.sync_all()
}

/// Puts a symbolic link at `path`, in the place of a link or file that is there.
///
/// # Errors
/// What was there is then unchanged.
pub fn replace_link(path: &Path, target: &Path) -> io::Result<()> {
    let temp = path.with_extension(format!("{}.new", std::process::id()));
    let _ = fs::remove_file(&temp);
    std::os::unix::fs::symlink(target, &temp)?;
    fs::rename(&temp, path).inspect_err(|_| {
        let _ = fs::remove_file(&temp);
    })
}

/// The directory that holds `path`.
fn parent_dir(path: &Path) -> PathBuf {
    match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir.to_path_buf(),
        _ => PathBuf::from("."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_file_keeps_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("rc");
        replace(&file, b"A=1\n", 0o640).unwrap();
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o7777, 0o640);
        replace(&file, b"A=2\n", 0o600).unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"A=2\n");
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o7777, 0o640);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn link_stays_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("rc");
        let link = dir.path().join("link");
        fs::write(&file, "old").unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        replace(&link, b"new", 0o644).unwrap();
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::read(&file).unwrap(), b"new");
    }

    #[test]
    fn directory_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        assert!(replace(dir.path(), b"x", 0o644).is_err());
    }
}
