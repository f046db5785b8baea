//! The digest of what a copy rule found on its server. Client and master compute it with the same function, so equal digests
//! mean that the client was served the present content.

use std::path::Path;

use bstr::BString;
use serde::{Deserialize, Serialize};

use dsau_transfer::fsx::{EntryRef, Kind, Select, is_work_file};

/// The list of hosts is copied with the policy, but means nothing to a client.
pub(super) const HOST_LIST: &[u8] = b"cfrun.hosts";

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The part of a server's files that a rule asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    pub root: String,
    #[serde(skip_serializing_if = "is_default")]
    recurse: u32,
    #[serde(skip_serializing_if = "is_default")]
    include: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    exclude: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    ignore: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    xdev: bool,
    /// Files are compared by content; otherwise by size and times.
    #[serde(skip_serializing_if = "is_default")]
    content: bool,
}

impl Selection {
    pub(super) fn select(&self) -> Select {
        let bytes = |texts: &[String]| texts.iter().map(|text| BString::from(text.as_str())).collect();
        Select {
            recurse: self.recurse,
            include: bytes(&self.include),
            exclude: bytes(&self.exclude),
            ignore: bytes(&self.ignore),
            xdev: self.xdev,
            digest: self.content,
        }
    }
}

/// A selection, and what it contained.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceDigest {
    #[serde(flatten)]
    pub selection: Selection,
    /// The top of `classdirs=true`: only the directories of the host's classes count.
    #[serde(skip_serializing_if = "is_default")]
    pub class_dirs: bool,
    pub objects: u64,
    pub digest: String,
}

impl SourceDigest {
    /// The digest of the entries that a server has listed; there are none for a missing root. With `classes`, only their directories count.
    pub fn of<'e>(
        root: &Path,
        select: &Select,
        entries: impl IntoIterator<Item = impl Into<EntryRef<'e>> + Copy>,
        classes: Option<&[String]>,
    ) -> SourceDigest {
        let texts = |patterns: &[BString]| patterns.iter().map(ToString::to_string).collect();
        let (objects, digest) = digest(entries, classes);
        SourceDigest {
            selection: Selection {
                root: root.to_string_lossy().into_owned(),
                recurse: select.recurse,
                include: texts(&select.include),
                exclude: texts(&select.exclude),
                ignore: texts(&select.ignore),
                xdev: select.xdev,
                content: select.digest,
            },
            class_dirs: classes.is_some(),
            objects,
            digest,
        }
    }
}

/// The entries whose change matters to a client.
pub(super) fn relevant<'e, E: Into<EntryRef<'e>> + Copy>(
    entries: impl IntoIterator<Item = E>,
    classes: Option<&[String]>,
) -> impl Iterator<Item = E> {
    // The last entry that was ignored. If it is a directory, its entries follow it directly, and are ignored too.
    let mut ignored: Option<&[u8]> = None;
    entries.into_iter().filter(move |entry| {
        let entry: EntryRef<'e> = (*entry).into();
        // With `classdirs=true`, only the directory `all` and those of the host's classes count.
        if let Some(classes) = classes {
            let canonical = |byte: &u8| if byte.is_ascii_alphanumeric() { *byte } else { b'_' };
            let class: Vec<u8> = entry.path.iter().map(canonical).collect();
            return entry.kind == Kind::Dir && (class == b"all" || classes.iter().any(|name| name.as_bytes() == class));
        }

        let below = ignored.and_then(|dir| entry.path.strip_prefix(dir));
        if below.is_some_and(|rest| rest.starts_with(b"/")) {
            return false;
        }

        let name = entry.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let is_ignored = name == HOST_LIST || is_work_file(name) || entry.kind == Kind::Socket;
        if is_ignored {
            ignored = Some(entry.path);
        }
        !is_ignored
    })
}

/// Bytes that are hashed at once: enough for the SIMD code of BLAKE3, and few enough for the cache of the processor.
const PIECE: usize = 64 * 1024;

/// The number of entries that count, and their digest.
pub(super) fn digest<'e>(
    entries: impl IntoIterator<Item = impl Into<EntryRef<'e>> + Copy>,
    classes: Option<&[String]>,
) -> (u64, String) {
    let mut objects = 0;
    let mut bytes = Vec::new();
    let mut hasher = blake3::Hasher::new();
    for entry in relevant(entries, classes).map(Into::<EntryRef<'e>>::into) {
        if bytes.len() >= PIECE {
            hasher.update(&bytes[..PIECE]);
            bytes.drain(..PIECE);
        }
        objects += 1;
        for text in [entry.path, entry.target] {
            bytes.extend_from_slice(text);
            bytes.push(0);
        }
        for number in [entry.mode, entry.uid, entry.gid] {
            bytes.extend(number.to_le_bytes());
        }

        match (entry.kind, entry.digest) {
            (Kind::File, Some(digest)) => {
                bytes.push(b'c');
                bytes.extend_from_slice(&digest);
            }
            (Kind::File, None) => {
                bytes.push(b't');
                for number in [entry.size.into(), entry.mtime, entry.ctime] {
                    bytes.extend(number.to_le_bytes());
                }
            }
            (Kind::Dir, _) => bytes.push(b'd'),
            _ => bytes.push(b'o'),
        }
    }
    (objects, hasher.update(&bytes).finalize().to_hex()[..24].to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_transfer::fsx::Entry;

    #[test]
    fn every_entry_of_a_long_listing_counts() {
        let entries: Vec<Entry> = (0..5000).map(|at| Entry::bare(&format!("f{at}"), Kind::File)).collect();
        let whole = digest(&entries, None);
        for at in (0..entries.len()).step_by(357).chain([entries.len() - 1]) {
            let mut changed = entries.clone();
            changed[at].mode = 0o600;
            assert_ne!(digest(&changed, None), whole, "{at}");
        }
    }
}
