//! Converts between the name of a class directory and its path at the source. The name is usually the class. For a class directory of
//! a role, it is the path below the top of the site.

use std::path::{Path, PathBuf};

use bstr::BString;

use crate::BytesPath;
use dsau_policy::role_paths::RolePath;

/// The path of the class directory `name`. `from` is the source of the rule.
pub fn directory(from: &Path, name: &BString) -> PathBuf {
    match RolePath::of(name) {
        Some(_) => from.with_file_name(name.as_path()),
        None => from.join(name.as_path()),
    }
}

/// The reverse of [`directory`].
pub fn name<'p>(from: &Path, directory: &'p Path) -> &'p [u8] {
    directory
        .strip_prefix(from)
        .or_else(|_| directory.strip_prefix(from.with_file_name("")))
        .unwrap_or(directory)
        .as_os_str()
        .as_encoded_bytes()
}
