//! The mark of a store: the file `release` in its directory names the release of dsau that has last migrated it.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use super::durability::install_with;
use crate::fsx::{Dir, Sync};
use dsau_base::version::Release;

const FILE: &str = "release";

/// Whether this release has migrated the store in `dir`. Fails only if a later release has, whose formats are unknown.
///
/// A store that this user may not read counts as migrated, because it is not theirs.
pub fn is_migrated(dir: &Path) -> io::Result<bool> {
    let release = match fs::read_to_string(dir.join(FILE)) {
        Ok(mark) => Release::of(mark.trim()),
        Err(error) => return Ok(error.kind() == io::ErrorKind::PermissionDenied),
    };
    if release > Release::ours() {
        return Err(io::Error::other(format!(
            "{} was written by dsau {release}, and this is dsau {}; install {release} again",
            dir.display(),
            Release::ours()
        )));
    }
    Ok(release.is_ours())
}

/// Writes the mark. All that the migration has changed must be synced before.
pub fn mark_migrated(dir: &Path, sync: Sync) -> io::Result<()> {
    install_with(&Dir::open(dir)?, FILE.into(), sync, |mut file| {
        file.write_all(format!("{}\n", Release::ours()).as_bytes())
    })
}
