//! The objects of a tree with their attributes and the digests of their contents.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice, ByteVec};
use serde::{Deserialize, Serialize};

use dsau_transfer::fsx::{self, Dir, Entry, Kind, Select};
use dsau_transfer::state::key_of;

/// Backups of editors and repositories, which no client gets.
const IGNORED: [&str; 2] = ["*~", ".git"];

/// A tree at one moment. Paths are escaped by [`key_of`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeState {
    pub(super) objects: BTreeMap<String, TreeObject>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TreeObject {
    /// `f`, `d` or `l`.
    pub kind: String,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Nanoseconds since the epoch.
    pub mtime: i64,
    /// For finding unchanged files.
    ctime: i64,
    inode: u64,
    pub size: u64,
    /// BLAKE3 of a file, in hexadecimal.
    pub digest: String,
    /// Where a link leads to, escaped.
    pub target: String,
}

/// What is different about one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It is new.
    Added,
    /// It is gone.
    Removed,
    /// Its content, type, mode or owner differ.
    Changed,
}

impl Change {
    /// One letter, as git has it.
    pub fn letter(self) -> char {
        match self {
            Change::Added => 'A',
            Change::Removed => 'D',
            Change::Changed => 'M',
        }
    }
}

impl TreeObject {
    fn same_file(&self, entry: &Entry) -> bool {
        let (ctime, mtime) = (nanos(entry.ctime), nanos(entry.mtime));
        self.kind == "f" && (self.inode, self.size, self.ctime, self.mtime) == (entry.inode.1, entry.size, ctime, mtime)
    }

    /// Whether a client would see a difference. Times of directories and links do not count.
    pub fn equals(&self, other: &TreeObject) -> bool {
        let content = |object: &TreeObject| (object.kind.clone(), object.digest.clone(), object.target.clone());
        let rights = |object: &TreeObject| (object.kind != "l").then_some((object.mode, object.uid, object.gid));
        content(self) == content(other) && rights(self) == rights(other)
    }
}

fn nanos(time: i128) -> i64 {
    i64::try_from(time).unwrap_or_default()
}

pub(super) fn path_of(key: &str) -> BString {
    Vec::unescape_bytes(key).into()
}

impl TreeState {
    /// Looks at the tree. Files that have not changed since `before` are not read again.
    pub fn read(tree: &Path, before: &TreeState) -> io::Result<TreeState> {
        let select = Select {
            recurse: u32::MAX,
            include: Vec::new(),
            exclude: Vec::new(),
            ignore: IGNORED.map(BString::from).to_vec(),
            xdev: false,
            digest: false,
        };
        let mut trouble = None;
        let entries = fsx::scan(tree, &select, &mut |path, error| {
            trouble.get_or_insert_with(|| io::Error::new(error.kind(), format!("{path}: {error}")));
        })?;
        if let Some(error) = trouble {
            return Err(error);
        }
        let dir = Dir::open(tree)?;
        let mut state = TreeState::default();
        for entry in entries.into_iter().filter(|entry| !entry.path.is_empty()) {
            let key = key_of(&entry.path);
            let known = before.objects.get(&key).filter(|known| known.same_file(&entry));
            let (kind, digest) = match (entry.kind, known) {
                (Kind::File, Some(known)) => ("f", known.digest.clone()),
                (Kind::File, None) => match digest(&dir, entry.path.as_bstr()) {
                    Ok(digest) => ("f", digest),
                    // Gone meanwhile.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    Err(error) => return Err(error),
                },
                (Kind::Dir, _) => ("d", String::new()),
                (Kind::Link, _) => ("l", String::new()),
                _ => continue,
            };
            let object = TreeObject {
                kind: kind.into(),
                mode: entry.mode,
                uid: entry.uid,
                gid: entry.gid,
                mtime: nanos(entry.mtime),
                ctime: nanos(entry.ctime),
                inode: entry.inode.1,
                size: entry.size,
                digest,
                target: key_of(&entry.target),
            };
            state.objects.insert(key, object);
        }
        Ok(state)
    }

    /// The paths that differ, and how `newer` differs there.
    pub fn changes(&self, newer: &TreeState) -> Vec<(BString, Change)> {
        let mut all = Vec::new();
        for (key, object) in &newer.objects {
            match self.objects.get(key) {
                None => all.push((path_of(key), Change::Added)),
                Some(old) if !old.equals(object) => all.push((path_of(key), Change::Changed)),
                Some(_) => {}
            }
        }
        let gone = self.objects.keys().filter(|key| !newer.objects.contains_key(*key));
        all.extend(gone.map(|key| (path_of(key), Change::Removed)));
        all.sort_by(|(a, _), (b, _)| a.cmp(b));
        all
    }
}

fn digest(tree: &Dir, path: &BStr) -> io::Result<String> {
    let (dir, name) = tree.parent_of(path)?;
    let digest = fsx::digest_of(dir.read(name)?)?;
    Ok(blake3::Hash::from_bytes(digest).to_hex().to_string())
}
