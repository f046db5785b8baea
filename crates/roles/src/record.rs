//! The source and the digests of a version of a role, and their form in a file.
//!
//! A record is lines of `KEY VALUE`, and begins with the key `role`. A copy has one in [`RECORD`], and `released.txt` has those of all
//! releases. Keys that a later release may add are skipped.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

use bstr::{BString, ByteSlice, ByteVec};

use crate::error::RoleError;
use crate::tree::{Digest, Digests, MAX_ROLE, Object, Tree};
use dsau_base::text::versions;

/// The file in a copy that has its record. The check of each release ignores a name that begins with a dot.
pub const RECORD: &str = ".cfrole";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GitSource {
    pub address: String,
    /// A tag, a branch or the ID of a commit; `None` for the default branch.
    pub reference: Option<String>,
    /// The directory of the role in the repository; empty for its top.
    pub path: String,
    pub commit: String,
}

impl GitSource {
    /// The beginning of the commit, as git prints it.
    pub fn short_commit(&self) -> &str {
        self.commit.get(..12).unwrap_or(&self.commit)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The name under which the role was added.
    pub name: String,
    pub version: Option<String>,
    /// `None` for a role of the library.
    pub git: Option<GitSource>,
    pub(crate) digests: Digests,
    /// For each text with a CRLF line end, the digest of its exact bytes. Version 0.7 has not recorded these.
    pub(crate) crlf: BTreeMap<BString, String>,
}

impl Record {
    /// The version, or else the commit.
    pub fn label(&self) -> Option<&str> {
        self.version
            .as_deref()
            .or(self.git.as_ref().map(GitSource::short_commit))
    }

    /// The records of a file. The error is the number of an invalid line.
    pub(crate) fn parse_all(text: &[u8]) -> Result<Vec<Record>, usize> {
        let mut records: Vec<Record> = Vec::new();
        for (line, number) in text.lines().zip(1usize..) {
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }

            let (key, value) = line.to_str().ok().and_then(|line| line.split_once(' ')).ok_or(number)?;
            if key == "role" {
                records.push(Record::default());
            }
            records
                .last_mut()
                .and_then(|record| record.set(key, value))
                .ok_or(number)?;
        }
        Ok(records)
    }

    /// `None` if the line is invalid.
    fn set(&mut self, key: &str, value: &str) -> Option<()> {
        if value.contains(char::is_control) || !key.bytes().all(|byte| byte.is_ascii_lowercase()) {
            return None;
        }

        if let Some(kind) = ["file", "program", "link"].into_iter().find(|kind| *kind == key) {
            let (hex, path) = value.split_once(' ')?;
            let digest = Digest { kind, hex: hex.into() };
            self.digests.insert(Vec::unescape_bytes(path).into(), digest);
            return Some(());
        }

        match key {
            "crlf" => {
                let (hex, path) = value.split_once(' ')?;
                self.crlf.insert(Vec::unescape_bytes(path).into(), hex.into());
            }
            "role" => self.name = value.into(),
            "version" => self.version = Some(value.into()),
            "git" => self.git.get_or_insert_default().address = value.into(),
            "ref" => self.git.as_mut()?.reference = Some(value.into()),
            "path" => self.git.as_mut()?.path = value.into(),
            // The commit becomes an argument of git.
            "commit" if value.bytes().all(|byte| byte.is_ascii_hexdigit()) => self.git.as_mut()?.commit = value.into(),
            "commit" => return None,
            _ => {}
        }
        Some(())
    }
}

/// False if a version is missing or does not begin with a number.
pub(crate) fn is_older(version: Option<&String>, other: Option<&String>) -> bool {
    version
        .zip(other)
        .is_some_and(|(version, other)| versions::compare(version, other) == Some(Ordering::Less))
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "role {}", self.name)?;
        if let Some(version) = &self.version {
            writeln!(f, "version {version}")?;
        }

        if let Some(git) = &self.git {
            writeln!(f, "git {}", git.address)?;
            if let Some(reference) = &git.reference {
                writeln!(f, "ref {reference}")?;
            }
            if !git.path.is_empty() {
                writeln!(f, "path {}", git.path)?;
            }
            writeln!(f, "commit {}", git.commit)?;
        }

        for (path, digest) in &self.digests {
            writeln!(f, "{} {} {}", digest.kind, digest.hex, escaped(path))?;
        }
        for (path, hex) in &self.crlf {
            writeln!(f, "crlf {hex} {}", escaped(path))?;
        }
        Ok(())
    }
}

/// Only printable ASCII is written, so that no name can end its line.
fn escaped(path: &[u8]) -> String {
    let escape = |&byte: &u8| match byte {
        b'!'..=b'~' if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02X}"),
    };
    path.iter().map(escape).collect()
}

/// A role as its source has it now.
#[derive(Clone, Debug)]
pub struct Upstream {
    pub record: Record,
    pub tree: Tree,
    /// The commit of the copy is known not to be in the history of this one.
    pub(crate) lacks_copy_commit: bool,
}

impl Upstream {
    pub(crate) fn new(name: &str, tree: Tree, git: Option<GitSource>) -> Result<Upstream, RoleError> {
        let mut size = 0;
        for (path, object) in &tree.objects {
            match object {
                Object::File { content, .. } => size += content.len() as u64,
                Object::Link(_) => {}
                Object::Unread => {
                    return Err(RoleError::Unusable {
                        path: path.clone(),
                        why: "is a special file, or too large",
                    });
                }
            }
        }
        if size > MAX_ROLE {
            return Err(RoleError::TooLarge);
        }

        let record = Record {
            name: name.into(),
            version: tree.version(),
            git,
            digests: tree.digests(),
            crlf: tree.crlf_digests(),
        };
        Ok(Upstream {
            record,
            tree,
            lacks_copy_commit: false,
        })
    }
}
