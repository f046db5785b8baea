//! What a master knows about a built release besides its members; see share/doc/protocol.md, "Labels".
//!
//! A client asks for the manifest of the top of a download with a selection that has no other use. The label is then the link target of
//! that entry.

use bstr::{BStr, BString, ByteSlice};
use serde::{Deserialize, Serialize};

use super::{Entry, Select};

/// The first pattern of the selection. No file can have this name.
const MARK: &str = "//label";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Label {
    /// Identifies the download.
    pub key: String,
    /// Its commit, if it comes from git.
    pub commit: Option<String>,
    /// When `cfrun --rebuild` has last named this release for the host, in nanoseconds since the epoch; otherwise 0.
    pub rebuild: i64,
    /// `None` if no push has given the release to the database that the client has named.
    pub standing: Option<Standing>,
}

/// The place of a release among those that one database has been given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Standing {
    /// When it was first given, in nanoseconds since the epoch.
    pub since: i64,
    /// Another release has come after it.
    pub has_successor: bool,
    /// A push has seen its migration complete, or that of a later release.
    pub is_migrated: bool,
    /// Its last push has brought it to a host that had a later release.
    pub has_returned: bool,
}

impl Label {
    /// The selection that asks for a label. `database` is the value of that attribute, or empty.
    pub fn select(database: &str) -> Select {
        Select {
            include: vec![MARK.into(), format!("/{database}").into()],
            ..Select::default()
        }
    }

    /// The database that a selection names, if it asks for a label.
    pub fn asked_by(select: &Select) -> Option<&str> {
        match &select.include[..] {
            [mark, database] if mark == MARK && select.recurse == 0 => database.to_str().ok()?.strip_prefix('/'),
            _ => None,
        }
    }

    pub fn encode(&self) -> BString {
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    pub fn of(top: &Entry) -> Label {
        let text: &BStr = top.target.as_ref();
        serde_json::from_slice(text).unwrap_or_default()
    }
}
