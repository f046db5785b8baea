//! The paths of a built release: a download that a rule of `releases:` installs beside the running one. See cfreleases(5).
//!
//! For the rule `/opt/shop`, that path is a link to `/opt/shop.releases/ID`, and `/opt/shop.shared` has what all releases have in common.

use std::path::{Path, PathBuf};

use bstr::ByteSlice;

/// The suffix of the directory that has the releases.
pub const RELEASES_SUFFIX: &str = ".releases";
/// The suffix of the directory that has the shared paths.
pub const SHARED_SUFFIX: &str = ".shared";

/// The value of `database=` for hosts that each have their own.
pub const OWN_DATABASE: &str = "own";
const MAX_DATABASE_NAME: usize = 64;

/// The path of a directory beside the link.
pub fn with_suffix(link: &Path, suffix: &str) -> PathBuf {
    let mut path = link.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// Whether a path can be that of a rule: absolute, with a name, and without `.` or `..`.
pub fn is_valid_path(path: &[u8]) -> bool {
    path.strip_prefix(b"/").is_some_and(is_valid_shared_path)
}

/// Whether a path names one object inside a release.
pub fn is_valid_shared_path(path: &[u8]) -> bool {
    let path = path.trim_suffix(b"/");
    let has_wildcard = path.find_byteset("*?[").is_some();
    !has_wildcard && path.split_str("/").all(|name| !matches!(name, b"" | b"." | b".."))
}

pub fn is_valid_database(name: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    (1..=MAX_DATABASE_NAME).contains(&name.len()) && name.iter().all(is_allowed)
}

/// Whether a value of `buildinput=` names a file or an environment variable.
pub fn is_valid_build_input(input: &[u8]) -> bool {
    let is_of_name = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    is_valid_path(input) || (!input.is_empty() && input.iter().all(is_of_name))
}

/// The path by which the site names a file of a release: `/opt/shop/config` for `/opt/shop.releases/ID/config`.
pub fn named_path(path: &str) -> Option<String> {
    let (link, rest) = path.split_once(&format!("{RELEASES_SUFFIX}/"))?;
    let (_, rest) = rest.split_once('/')?;
    Some(format!("{link}/{rest}"))
}
