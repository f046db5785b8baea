//! A copy of the last addresses of clients on the package's file system, so that the next master can push to those that have moved.

use std::fs;
use std::io;
use std::path::Path;

use dsau_base::sys;
use dsau_setup::backup::private_dir;

/// Makes the files of `to` those of `from`. Does nothing if `from` does not exist.
pub(super) fn mirror(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return Ok(());
    }
    private_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        // It may be a temporary file, or gone by now.
        let bytes = fs::read(from.join(&name))
            .ok()
            .filter(|_| !name.as_encoded_bytes().starts_with(b"."));
        if let Some(bytes) = bytes.filter(|bytes| fs::read(to.join(&name)).ok().as_ref() != Some(bytes)) {
            sys::replace(&to.join(&name), &bytes, 0o600)?;
        }
    }
    for entry in fs::read_dir(to)? {
        let entry = entry?;
        if !from.join(entry.file_name()).exists() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
