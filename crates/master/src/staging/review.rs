//! What an administrator should know before a frozen tree is pushed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use bstr::{BStr, BString, ByteSlice};

use super::GOLDEN;
use super::frozen::below;
use super::targets::Targets;
use super::view::class_name;
use crate::pushes::{ObjectKind, TreeState, path_of};
use dsau_policy::{Membership, Outline, canonify};

/// A push that deletes more than half of the golden files needs a confirmation if they are at least this many.
const MANY_DELETIONS: usize = 10;

/// A private file that is less protected than it seems.
#[derive(Debug, PartialEq, Eq)]
pub enum Warning {
    /// Its mode now lets everybody read it.
    Readable(BString),
    /// It has moved from a private directory to one that all hosts get.
    Published { from: BString, to: BString },
    /// It lies below a class that only clients can evaluate.
    ClientClass { class: BString, file: BString },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::Readable(path) => write!(f, "{path} was private and will become readable by every user"),
            Warning::Published { from, to } => {
                write!(f, "{to} has the same content as {from}, and is served to every host")
            }
            Warning::ClientClass { class, file } => write!(
                f,
                "{file} is private, but may be served to hosts outside the class {class}, which only clients can evaluate"
            ),
        }
    }
}

/// The findings about a tree, compared with the one before it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Review {
    pub warnings: Vec<Warning>,
    /// How many golden files are deleted, and of how many, if they are all or most.
    pub mass_deletion: Option<(usize, usize)>,
}

/// The golden files of a tree with their digests.
fn golden_files(tree: &TreeState) -> BTreeMap<BString, &str> {
    let files = tree
        .objects
        .iter()
        .filter(|(_, object)| object.kind == ObjectKind::File);
    let files = files.map(|(key, object)| (path_of(key), object.digest.as_str()));
    files.filter(|(path, _)| directory(path).is_some()).collect()
}

/// The name below `master_files` in a path.
fn directory(path: &BString) -> Option<&BStr> {
    below(GOLDEN.into(), path.as_bstr())?
        .split_str("/")
        .next()
        .map(ByteSlice::as_bstr)
}

impl Review {
    /// What holds with or without staging: files whose mode has opened.
    pub fn of_modes(old: &TreeState, new: &TreeState) -> Review {
        let opened = golden_files(new)
            .into_keys()
            .filter(|path| old.is_private(path) && !new.is_private(path));
        Review {
            warnings: opened.map(Warning::Readable).collect(),
            mass_deletion: None,
        }
    }

    pub(super) fn of(old: &TreeState, new: &TreeState, outline: &Outline, targets: &Targets) -> Review {
        let mut review = Review::of_modes(old, new);
        let (before, after) = (golden_files(old), golden_files(new));
        // A file that has moved is not lost.
        let kept: BTreeSet<&str> = after.values().copied().collect();
        let is_deleted = |(path, digest): &(&BString, &&str)| !after.contains_key(*path) && !kept.contains(*digest);
        let deleted = before.iter().filter(is_deleted).count();
        if deleted > 0 && after.is_empty() || deleted >= MANY_DELETIONS && deleted * 2 > before.len() {
            review.mass_deletion = Some((deleted, before.len()));
        }
        let is_restricted =
            |path: &BString| directory(path).is_some_and(|name| targets.private.contains(&class_name(name)));
        let secrets = before
            .iter()
            .filter(|(path, _)| old.is_private(path) && is_restricted(path));
        let secrets: HashMap<&str, &BString> = secrets.map(|(path, digest)| (*digest, path)).collect();
        let mut seen = BTreeSet::new();
        for (path, digest) in &after {
            if let Some(from) = secrets.get(digest)
                && !is_restricted(path)
                && before.get(path) != Some(digest)
            {
                let (from, to) = ((*from).clone(), path.clone());
                review.warnings.push(Warning::Published { from, to });
            }
            if let Some(class) = directory(path).map(canonify)
                && new.is_private(path)
                && seen.insert(class.clone())
                && is_client_class(class.as_bstr(), outline, targets)
            {
                review.warnings.push(Warning::ClientClass {
                    class,
                    file: path.clone(),
                });
            }
        }
        review
    }
}

fn is_client_class(class: &BStr, outline: &Outline, targets: &Targets) -> bool {
    if !outline.groups().contains(&*class.to_str_lossy()) {
        return Outline::is_hard_class(class) && !targets.private.contains(&class_name(class));
    }
    let mut hosts = targets.identities.iter();
    hosts.any(|(name, identity)| outline.classes_of(name, &identity.addresses).has(class) == Membership::Unknown)
}
