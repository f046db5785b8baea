//! What the checks need to know of one golden file.

use bstr::{BStr, BString, ByteSlice};

use crate::download::{DOWNLOAD_SUFFIX, installed_name};
use crate::lint::tokens;
use crate::{Flaw, canonify, changed_classes, has_private_key};

/// Bytes at the beginning of a golden file that the checks look at.
pub const LINTED_BYTES: u64 = 64 * 1024;

/// Whether any check could find something in the beginning of a golden file, on any site. If not, the checks never see the
/// text of the file, and a push relies on that to skip them.
pub fn may_have_finding(text: &[u8]) -> bool {
    may_have_stray_text(text) || Flaw::of(b"", text).is_some() || has_private_key(text)
}

/// As [`may_have_finding`], for the checks of tags, tokens and conflicts alone.
pub fn may_have_stray_text(text: &[u8]) -> bool {
    let has_mark = text.contains_str("{{") || text.contains_str("<<<<<<< ");
    !text.contains(&0) && (has_mark || text.lines().any(|line| tokens::token(line.as_bstr()).is_some()))
}

/// A file or directory of the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GoldenFile {
    /// Below the top: `web/etc/motd`.
    pub path: BString,
    /// For a file of a role, whose `path` begins with the role: its path below the top of the site.
    pub in_role: Option<BString>,
    pub is_dir: bool,
    pub is_link: bool,
    pub mode: u32,
    /// The beginning of a file that [`may_have_stray_text`]; otherwise empty.
    pub text: BString,
}

impl GoldenFile {
    /// The classes that a copy defines when it has changed the file.
    pub fn changed_classes(&self) -> Vec<BString> {
        let (_, host_path) = self.parts();
        changed_classes(&host_path).collect()
    }

    /// Whether this file is a download, and a change of one of the files that it unpacks to may define `class`.
    pub fn may_have_member(&self, class: &[u8]) -> bool {
        if !self.path.ends_with(DOWNLOAD_SUFFIX.as_bytes()) {
            return false;
        }
        // The classes of the members of `/opt/app` begin with `opt_app_`.
        let (_, host_path) = self.parts();
        class.starts_with(&canonify([&host_path[1..], b"/"].concat()))
    }

    /// The class directory, and the path on the machines.
    pub fn parts(&self) -> (&BStr, BString) {
        match self.path.split_once_str("/") {
            Some((class, rest)) => (class.as_bstr(), [b"/", installed_name(rest)].concat().into()),
            None => (self.path.as_bstr(), "/".into()),
        }
    }
}
