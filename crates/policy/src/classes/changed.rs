//! The classes that the change of a golden file defines.

use bstr::{BString, ByteSlice};

use super::expression::canonify;

/// The class of an absolute path, and then those of the directories above it: `etc_motd_changed`, `etc_changed`.
pub fn changed_classes(path: &[u8]) -> impl Iterator<Item = BString> {
    let path = path.trim_prefix(b"/");
    // Each class comes from a prefix of the path. The prefixes end at the end of the path, and at each `/` from right to left.
    [path.len()]
        .into_iter()
        .chain(path.rfind_iter("/"))
        .map(|end| [&canonify(&path[..end]), &b"_changed"[..]].concat().into())
}
