//! The files of one version of a role, and what counts as a difference.
//!
//! Only what survives a clone counts: the paths, the contents apart from CRLF line ends, the execute bit, and the targets of links.
//! Line ends do count between two versions of a source, which no clone has converted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bstr::{BStr, BString, ByteSlice};
use serde_json::Value;

use dsau_base::digest::{blake3, hex};
use dsau_policy::PolicyError;
use dsau_policy::data::Layer;
use dsau_policy::role_description::RoleDescription;
use dsau_policy::role_paths::{ROLE_DESCRIPTION, ROLE_RULES};

/// Bytes of all files of a role that has a source.
pub(crate) const MAX_ROLE: u64 = 16 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Object {
    File {
        content: Vec<u8>,
        is_executable: bool,
    },
    Link(BString),
    /// A special file, or one that exceeds the limit of a role. No source has such an object.
    Unread,
}

impl Object {
    /// The content with LF line ends unless it is binary, or the target of a link.
    pub fn normalized(&self) -> Vec<u8> {
        match self {
            Object::File { content, .. } if content.contains(&0) => content.clone(),
            Object::File { content, .. } => content.replace("\r\n", "\n"),
            Object::Link(target) => target.to_vec(),
            Object::Unread => Vec::new(),
        }
    }

    /// `file`, `program`, `link` or `unread`.
    pub fn kind(&self) -> &'static str {
        match self {
            Object::File {
                is_executable: false, ..
            } => "file",
            Object::File {
                is_executable: true, ..
            } => "program",
            Object::Link(_) => "link",
            Object::Unread => "unread",
        }
    }
}

/// What is compared of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Digest {
    /// See [`Object::kind`].
    pub kind: &'static str,
    /// The first 128 bits of the BLAKE3 digest of [`Object::normalized`].
    pub hex: String,
}

pub(crate) type Digests = BTreeMap<BString, Digest>;

/// How a path differs between two versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Added,
    Removed,
    Changed,
    /// Only the execute bit differs.
    Mode,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Change::Added => "added",
            Change::Removed => "removed",
            Change::Changed => "changed",
            Change::Mode => "mode",
        })
    }
}

pub(crate) fn changes(old: &Digests, new: &Digests) -> BTreeMap<BString, Change> {
    let change = |path: &BString| match (old.get(path), new.get(path)) {
        (old, new) if old == new => None,
        (Some(old), Some(new)) if old.hex == new.hex && old.kind != "link" && new.kind != "link" => Some(Change::Mode),
        (Some(_), Some(_)) => Some(Change::Changed),
        (Some(_), None) => Some(Change::Removed),
        (None, _) => Some(Change::Added),
    };
    BTreeSet::from_iter(old.keys().chain(new.keys()))
        .into_iter()
        .filter_map(|path| Some((path.clone(), change(path)?)))
        .collect()
}

/// The directories above a path, from the top down.
pub(crate) fn parents(path: &[u8]) -> impl Iterator<Item = &BStr> {
    path.find_iter("/").map(|end| path[..end].as_bstr())
}

/// The files and links of a role, by their paths below its directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree {
    pub objects: BTreeMap<BString, Object>,
}

impl Tree {
    pub(crate) fn digests(&self) -> Digests {
        let digest = |object: &Object| Digest {
            kind: object.kind(),
            hex: hex(&blake3(&object.normalized())[..16]),
        };
        self.objects
            .iter()
            .map(|(path, object)| (path.clone(), digest(object)))
            .collect()
    }

    /// The digests of the exact bytes of the texts that have a CRLF line end.
    pub(crate) fn crlf_digests(&self) -> BTreeMap<BString, String> {
        let digest = |(path, object): (&BString, &Object)| match object {
            Object::File { content, .. } if *content != object.normalized() => {
                Some((path.clone(), hex(&blake3(content)[..16])))
            }
            _ => None,
        };
        self.objects.iter().filter_map(digest).collect()
    }

    pub(crate) fn content(&self, path: &str) -> Option<&[u8]> {
        match self.objects.get(path.as_bytes())? {
            Object::File { content, .. } => Some(content),
            _ => None,
        }
    }

    pub(crate) fn is_role(&self) -> bool {
        self.objects.contains_key(ROLE_RULES.as_bytes())
    }

    /// Whether an object at `path` would take the place of a directory, or lie below a file or link.
    pub(crate) fn obstructs(&self, path: &BStr) -> bool {
        parents(path).any(|parent| self.objects.contains_key(parent))
            || self
                .objects
                .keys()
                .any(|other| parents(other).any(|parent| parent == path))
    }

    /// A role without `role.toml` has an empty description.
    pub fn description(&self) -> Result<RoleDescription, PolicyError> {
        RoleDescription::parse(ROLE_DESCRIPTION, self.content(ROLE_DESCRIPTION).unwrap_or_default())
    }

    pub fn version(&self) -> Option<String> {
        self.heading("version")
    }

    pub fn summary(&self) -> Option<String> {
        self.heading("summary")
    }

    /// One text of `role.toml`. Unlike [`Tree::description`], this also reads the format of a later release, and compiles no pattern.
    fn heading(&self, key: &str) -> Option<String> {
        let table = self.table(ROLE_DESCRIPTION).ok()?;
        let text = table.get(key)?.as_str()?;
        (!text.is_empty() && !text.contains(char::is_control)).then(|| text.into())
    }

    /// A TOML file of the role; empty if it is missing.
    pub(crate) fn table(&self, path: &str) -> Result<serde_json::Map<String, Value>, PolicyError> {
        let layer = Layer::parse(path, self.content(path).unwrap_or_default())?;
        Ok(layer
            .descriptions()
            .into_iter()
            .filter_map(|(key, json)| Some((key, serde_json::from_str(&json).ok()?)))
            .collect())
    }
}
