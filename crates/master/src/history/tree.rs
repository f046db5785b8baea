//! The objects of a tree with their attributes and the digests of their contents.

use std::collections::BTreeMap;

use bstr::{BString, ByteSlice, ByteVec};
use serde::{Deserialize, Serialize};

use super::content::Contents;
use crate::shared::{Shared, dense_map};
use dsau_base::sys::clock;
use dsau_policy::data::{Layer, ValueFile, ValueNames};
use dsau_policy::download::{installed_name, served_path};
pub(crate) use dsau_policy::footprint::SECRET_SUFFIX;
use dsau_policy::role_description::RoleDescription;
use dsau_policy::role_paths::{RolePath, description_of_role, rules_of_role};
use dsau_transfer::fsx::{EntryRef, PERSON, Stamp};
use dsau_transfer::state::key_of;

/// The list of clients in a tree.
pub(crate) const CLIENTS: &str = "inputs/cfrun.hosts";

/// The public keys for which secrets are encrypted.
pub(crate) const RECIPIENTS: &str = "recipients";
/// What only the master reads, and no rollback restores. Clients are added together with their keys, and a recipient that was
/// removed must not return.
pub(crate) const MASTER_ONLY: [&str; 2] = [CLIENTS, RECIPIENTS];
/// The members of groups, which a revision has and the working tree has not.
pub(crate) const MEMBERS: &str = ".members";

/// The permissions that let every user read a file, and enter a directory.
pub(crate) const WORLD_READ: u32 = 0o004;
pub(crate) const WORLD_SEARCH: u32 = 0o001;

/// The largest policy file, in bytes.
pub(crate) const MAX_POLICY: u64 = 32 << 20;

/// A tree at one moment. Paths are escaped by [`key_of`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeState {
    #[serde(deserialize_with = "dense_map")]
    pub(crate) objects: Shared<BTreeMap<String, TreeObject>>,
    /// What `cfrun --rebuild` has asked for. It belongs to this one revision, and is no file of the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rebuild: Option<Rebuild>,
    /// The groups of the policy have ranges. In a revision without this mark, they name no host, as in the version that has made it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) expands_ranges: bool,
}

/// The order to build a release again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rebuild {
    /// The path of its rule.
    pub link: String,
    /// In nanoseconds since the epoch.
    pub at: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ObjectKind {
    #[serde(rename = "f")]
    File,
    #[serde(rename = "d")]
    Dir,
    #[serde(rename = "l")]
    Link,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TreeObject {
    pub kind: ObjectKind,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Nanoseconds since the epoch.
    pub mtime: i64,
    /// For finding unchanged files.
    pub ctime: i64,
    pub inode: u64,
    pub size: u64,
    /// BLAKE3 of a file, in hexadecimal.
    pub digest: String,
    /// Where a link leads to, escaped.
    pub target: String,
    /// Equal times do not prove that the file is unchanged: it was read within a clock tick of its last change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    recheck: bool,
    /// A secret from a command, or a directory that was made for one. Only revisions have it, and no working tree.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_from_command: bool,
}

/// What is different about one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TreeChange {
    /// It is new.
    Added,
    /// It is gone.
    Removed,
    /// Its content, type, mode or owner differ.
    Changed,
}

impl TreeChange {
    /// One letter, as git has it.
    pub fn letter(self) -> char {
        match self {
            TreeChange::Added => 'A',
            TreeChange::Removed => 'D',
            TreeChange::Changed => 'M',
        }
    }
}

impl TreeObject {
    pub(super) fn same_file(&self, entry: &EntryRef<'_>) -> bool {
        let ctime = nanos(entry.ctime);
        let mtime = nanos(entry.mtime);
        self.kind == ObjectKind::File
            && !self.recheck
            && (self.inode, self.size, self.ctime, self.mtime) == (entry.inode.1, entry.size, ctime, mtime)
    }

    /// Whether a client would see a difference. Times of directories and links do not count.
    pub fn equals(&self, other: &TreeObject) -> bool {
        self.has_content_of(other) && self.permissions() == other.permissions()
    }

    /// Whether hosts see a difference between two objects at this path. The caller must know that the objects are unequal.
    ///
    /// Another content always counts. Modes and owners do not count for the policy and for `master_files` itself, because hosts do not get
    /// them. Elsewhere another mode counts. If the mode is equal too, the owners must be what differs. That counts only if both objects
    /// have real owners: a file from a checkout may have the placeholder [`PERSON`].
    pub fn differs_on_hosts(&self, other: &TreeObject, path: &[u8]) -> bool {
        let has_owners = self.uid != PERSON && other.uid != PERSON;
        let keeps_permissions = !path.starts_with(b"inputs") && path != b"master_files";
        !self.has_content_of(other) || (keeps_permissions && (self.mode != other.mode || has_owners))
    }

    pub fn has_content_of(&self, other: &TreeObject) -> bool {
        (self.kind, &self.digest, &self.target) == (other.kind, &other.digest, &other.target)
    }

    fn permissions(&self) -> Option<[u32; 3]> {
        (self.kind != ObjectKind::Link).then_some([self.mode, self.uid, self.gid])
    }
}

fn nanos(time: i128) -> i64 {
    i64::try_from(time).unwrap_or_default()
}

/// The path for a key of a tree; the inverse of [`key_of`].
pub(crate) fn path_of(key: &str) -> BString {
    if key.contains('\\') {
        Vec::unescape_bytes(key).into()
    } else {
        key.into()
    }
}

/// The path on a host of a file in a class directory: `/etc/motd` for `master_files/all/etc/motd.cftemplate`, and for
/// `roles/base/files/etc/motd`.
pub(crate) fn place_of(path: &[u8]) -> Option<&[u8]> {
    if let Some(in_role) = RolePath::of(path) {
        return in_role.place().map(installed_name);
    }
    let rest = path.strip_prefix(b"master_files/")?;
    Some(installed_name(&rest[rest.find_byte(b'/')?..]))
}

impl TreeObject {
    pub(super) fn of(entry: &EntryRef<'_>, kind: ObjectKind, began: i128) -> TreeObject {
        TreeObject {
            kind,
            mode: entry.mode,
            uid: entry.uid,
            gid: entry.gid,
            mtime: nanos(entry.mtime),
            ctime: nanos(entry.ctime),
            inode: entry.inode.1,
            size: entry.size,
            digest: String::new(),
            target: key_of(entry.target),
            recheck: kind == ObjectKind::File && !Stamp::of_entry(entry).settled(began),
            is_from_command: false,
        }
    }

    /// This file with another content, which the working tree does not have.
    pub fn with_content(&self, (digest, size): (String, u64)) -> TreeObject {
        let now = nanos(clock::now());
        TreeObject {
            digest,
            size,
            mtime: now,
            ctime: now,
            inode: 0,
            recheck: true,
            ..self.clone()
        }
    }
}

impl TreeState {
    pub(crate) fn get(&self, path: &[u8]) -> Option<&TreeObject> {
        self.objects.get(&key_of(path))
    }

    /// `None` unless the path is in a role.
    pub(crate) fn role_path<'p>(&self, path: &'p [u8]) -> Option<RolePath<'p>> {
        RolePath::of(path).filter(|path| self.get(rules_of_role(path.role).as_bytes()).is_some())
    }

    /// The description of a role; an empty one if it has none that can be read.
    pub(crate) fn description_of(&self, role: &str, contents: &Contents) -> RoleDescription {
        let file = self.objects.get(&description_of_role(role));
        let text = file.and_then(|file| contents.text(&file.digest, MAX_POLICY));
        let description = text.and_then(|text| RoleDescription::parse("", &text).ok());
        description.unwrap_or_default()
    }

    /// Whether a path is below `master_files`, or among the golden files of a role.
    pub(crate) fn is_golden(&self, path: &[u8]) -> bool {
        path.starts_with(b"master_files/") || self.role_path(path).is_some_and(|path| path.place().is_some())
    }

    /// Whether a path is a golden file that not everybody may read. The policy is for all hosts, whatever its mode.
    pub(crate) fn is_private(&self, path: &[u8]) -> bool {
        let has_own_mode = true;
        self.is_private_below(path, 1, has_own_mode)
    }

    /// As [`TreeState::is_private`], but without the modes that no host gets: those of the class directory, and of a file that names a
    /// download.
    pub(crate) fn is_private_on_hosts(&self, path: &[u8]) -> bool {
        let has_own_mode = served_path(path).is_none();
        self.is_private_below(path, 2, has_own_mode)
    }

    /// Whether a file is private, because a directory above it is closed to others, or because its own mode is. The latter counts only
    /// with `has_own_mode`. The first `depth` directories do not count: 1 skips `master_files`, and 2 also the class directory.
    fn is_private_below(&self, path: &[u8], depth: usize, has_own_mode: bool) -> bool {
        let is_enclosed = || {
            let ends = (0..path.len()).filter(|at| path[*at] == b'/');
            // The files of a role lie one level deeper, in `roles/NAME/files`.
            let depth = depth + usize::from(self.role_path(path).is_some());
            let mut above = ends.skip(depth).filter_map(|end| self.get(&path[..end]));
            self.is_golden(path) && above.any(|directory| directory.mode & WORLD_SEARCH == 0)
        };
        let closed = |object: &TreeObject| {
            object.kind == ObjectKind::File && ((has_own_mode && object.mode & WORLD_READ == 0) || is_enclosed())
        };
        !path.starts_with(b"inputs/") && self.get(path).is_some_and(closed)
    }

    /// For a tree from another machine: whether an entry could be that of a real directory. Its path then stays within the tree, and leads
    /// through no link.
    pub(super) fn is_valid_entry(&self, key: &str, object: &TreeObject) -> bool {
        let path = path_of(key);
        let is_name = |name: &[u8]| !matches!(name, b"" | b"." | b"..");
        let is_in_directory = path
            .rsplit_once_str("/")
            .is_none_or(|(dir, _)| self.get(dir).is_some_and(|found| found.kind == ObjectKind::Dir));
        let has_digest = object.kind != ObjectKind::File || blake3::Hash::from_hex(&object.digest).is_ok();
        key_of(&path) == key && path.split_str("/").all(is_name) && is_in_directory && has_digest
    }

    pub(crate) fn add_value_names(&self, contents: &Contents, names: &mut ValueNames) {
        for (key, object) in self
            .below("values")
            .objects
            .iter()
            .filter(|(_, object)| object.kind == ObjectKind::File)
        {
            let path = path_of(key);
            let Some(file) = ValueFile::of(&path) else { continue };
            let layer = match &file {
                ValueFile::Secret { name, .. } => Layer::secret(key, name, None),
                _ => Layer::parse(key, &contents.text(&object.digest, MAX_POLICY).unwrap_or_default()),
            };
            names
                .entry(file.class().into())
                .or_default()
                .extend(layer.iter().flat_map(Layer::dotted_names));
        }
    }

    /// The files of the site alone: the tree without [`MASTER_ONLY`], [`MEMBERS`] and the secrets from commands.
    #[must_use]
    pub(crate) fn without_additions(mut self) -> TreeState {
        self.objects
            .retain(|key, _| !MASTER_ONLY.contains(&key.as_str()) && key != MEMBERS);
        self.without_command_secrets()
    }

    #[must_use]
    pub(crate) fn without_command_secrets(mut self) -> TreeState {
        if self.objects.values().any(|object| object.is_from_command) {
            self.objects.retain(|_, object| !object.is_from_command);
        }
        self
    }

    /// Gives this tree, which was read from a directory, the secrets from commands that `revision` has.
    pub(crate) fn take_command_secrets(&mut self, revision: &TreeState) {
        for (key, object) in revision.objects.iter().filter(|(_, object)| object.is_from_command) {
            self.objects.entry(key.clone()).or_insert_with(|| object.clone());
        }
    }

    pub(crate) fn differs_only_in_clients(&self, other: &TreeState) -> bool {
        let [own, other] = [self, other].map(|tree| {
            tree.objects
                .iter()
                .filter(|(key, _)| !MASTER_ONLY.contains(&key.as_str()))
        });
        own.clone().count() == other.clone().count()
            && own
                .zip(other)
                .all(|((key, object), (other_key, other))| key == other_key && object.equals(other))
    }

    /// The files in which two trees differ, whatever their modes and owners. Git has no empty directories.
    pub(crate) fn differing_files(&self, other: &TreeState) -> Vec<BString> {
        let old = self.clone().without_additions();
        let new = other.clone().without_additions();
        let is_file = |object: &&TreeObject| object.kind != ObjectKind::Dir;
        let differs = |path: &BString| match (old.get(path).filter(is_file), new.get(path).filter(is_file)) {
            (Some(before), Some(after)) => !before.has_content_of(after),
            (before, after) => before.is_some() != after.is_some(),
        };
        old.changes(&new)
            .into_iter()
            .map(|(path, _)| path)
            .filter(differs)
            .collect()
    }

    /// Whether two trees with the same files would also mean the same.
    pub(crate) fn has_marks_of(&self, other: &TreeState) -> bool {
        self.rebuild == other.rebuild && self.expands_ranges == other.expands_ranges
    }

    /// The objects below a directory, as a tree of their own.
    pub fn below(&self, dir: &str) -> TreeState {
        let prefix = format!("{dir}/");
        let inside =
            |(key, object): (&String, &TreeObject)| Some((key.strip_prefix(&prefix)?.to_string(), object.clone()));
        TreeState {
            objects: self.objects.range(prefix.clone()..).map_while(inside).collect(),
            ..TreeState::default()
        }
    }

    /// The golden files that `newer` lacks, and that no file for all hosts replaces. Without staging, a copy removes them from
    /// clients only with `purge=true`.
    pub fn left_on_clients(&self, newer: &TreeState) -> Vec<BString> {
        let is_replaced = |key: &str| {
            key.splitn(3, '/')
                .nth(2)
                .is_some_and(|file| newer.objects.contains_key(&format!("master_files/all/{file}")))
        };
        self.objects
            .keys()
            .filter(|key| key.starts_with("master_files/"))
            .filter(|key| !newer.objects.contains_key(*key) && !is_replaced(key))
            .map(|key| path_of(key))
            .collect()
    }

    /// A digest of all that a client can see of the tree except times, in hexadecimal.
    pub fn id(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        let mut buffer = Vec::new();
        for (key, object) in &self.objects {
            // Stored IDs depend on these words.
            let kind = match object.kind {
                ObjectKind::File => "File",
                ObjectKind::Dir => "Dir",
                ObjectKind::Link => "Link",
            };
            for part in [key, kind, &object.digest, &object.target] {
                buffer.extend_from_slice(part.as_bytes());
                buffer.push(0);
            }

            buffer.extend(
                object
                    .permissions()
                    .unwrap_or_default()
                    .map(u32::to_be_bytes)
                    .as_flattened(),
            );

            // BLAKE3 is several times as fast on large pieces.
            if buffer.len() >= 64 << 10 {
                hasher.update(&buffer);
                buffer.clear();
            }
        }
        if let Some(Rebuild { link, at }) = &self.rebuild {
            buffer.extend_from_slice(format!("\0{link}\0{at}").as_bytes());
        }
        if self.expands_ranges {
            buffer.extend_from_slice(b"\0ranges");
        }
        hasher.update(&buffer).finalize().to_hex()[..32].to_string()
    }

    /// The paths that differ, and how `newer` differs there.
    pub fn changes(&self, newer: &TreeState) -> Vec<(BString, TreeChange)> {
        let mut all = Vec::new();
        // Both maps are sorted by key, so they are walked side by side.
        let mut older = self.objects.iter().peekable();
        for (key, object) in &newer.objects {
            while let Some((gone, _)) = older.next_if(|(old, _)| *old < key) {
                all.push((path_of(gone), TreeChange::Removed));
            }
            match older.next_if(|(old, _)| *old == key) {
                None => all.push((path_of(key), TreeChange::Added)),
                Some((_, old)) if !old.equals(object) => all.push((path_of(key), TreeChange::Changed)),
                Some(_) => {}
            }
        }
        all.extend(older.map(|(gone, _)| (path_of(gone), TreeChange::Removed)));
        all.sort_by(|(a, _), (b, _)| a.cmp(b));
        all
    }
}
