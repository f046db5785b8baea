//! Finds the private files that a push would make readable. Git keeps no modes, so any checkout can do that.
//!
//! A file is *closed* if it is a secret, or if the modes that the hosts take over from the master make it private. It has *opened* if it
//! was closed and no longer is. It is *ruled* if it is not closed, but a rule of the policy keeps it private on the hosts.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;

use bstr::{BString, ByteSlice};
use serde::{Deserialize, Serialize};

use super::{Review, Warning, directory};
use crate::Master;
use crate::history::{ObjectKind, RECIPIENTS, SECRET_SUFFIX, TreeObject, TreeState, WORLD_READ, WORLD_SEARCH, path_of};
use dsau_policy::download::installed_name;
use dsau_transfer::state::{Store, key_of};

/// The file of [`PrivateFiles`] in the records of the master.
const FILE: &str = "private-files";

/// The files that were private in any push, by their escaped paths, until one is pushed as readable with consent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PrivateFiles(BTreeMap<String, PrivateFile>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct PrivateFile {
    digest: String,
    /// Only a rule keeps the file private, and a push has warned of that.
    is_readable_on_master: bool,
    /// The file was never private on the master. A change of its rule may open it, but a rename must not.
    #[serde(default)]
    is_only_ruled: bool,
}

impl PrivateFiles {
    pub fn read(master: &Master) -> io::Result<PrivateFiles> {
        let path = master.records().join(FILE);
        Store::peek(&path)
            .map(Option::unwrap_or_default)
            .map_err(|error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display())))
    }

    /// Records the private files of a tree that is about to be pushed. Call it after [`Review::opened`].
    ///
    /// `ruled` comes from the check of the site: the ruled files. It is `None` if the site was not checked.
    pub fn remember(
        master: &Master,
        tree: &TreeState,
        review: &Review,
        ruled: Option<BTreeSet<BString>>,
    ) -> io::Result<()> {
        let old = PrivateFiles::read(master)?;
        let mut new = old.clone();
        // A check of the site says anew which files are ruled, so forget what the earlier checks have said.
        if ruled.is_some() {
            new.0.retain(|_, file| !file.is_only_ruled);
        }

        let ruled = ruled.unwrap_or_default();
        // Nearly all files of a large tree are plainly readable, and nothing is recorded of them. So look only at those that are closed
        // by their mode, secret, recorded already, or at or below a path in `restricted`: a ruled file or a closed directory.
        let is_closed_directory =
            |object: &TreeObject| object.kind == ObjectKind::Dir && object.mode & WORLD_SEARCH == 0;
        let mut restricted: HashSet<_> = ruled
            .iter()
            .chain(&review.private_by_rule)
            .map(|path| key_of(path))
            .collect();
        restricted.extend(
            tree.objects
                .iter()
                .filter(|(_, object)| is_closed_directory(object))
                .map(|(key, _)| key.clone()),
        );

        let may_matter = |key: &str, object: &TreeObject| {
            // `key[..end]` is each directory above the file, and at last the file itself.
            let mut ends = key.match_indices('/').map(|(end, _)| end).chain([key.len()]);
            object.mode & WORLD_READ == 0
                || key.ends_with(SECRET_SUFFIX)
                || old.0.contains_key(key)
                || (!restricted.is_empty() && ends.any(|end| restricted.contains(&key[..end])))
        };
        for (path, digest) in sources(tree, may_matter) {
            let key = key_of(&path);
            let is_readable_on_master = !is_closed(tree, &path);
            // The file was closed once, and a rule has kept it private since it opened.
            let was_closed_before_rule = review.private_by_rule.contains(&path) && !review.only_ruled.contains(&path);
            let is_or_was_closed = !is_readable_on_master || was_closed_before_rule;
            // Record such a file, and any other that is ruled. Forget one that is being pushed as readable with consent.
            if is_or_was_closed || ruled.contains(&path) {
                let file = PrivateFile {
                    digest: digest.into(),
                    is_readable_on_master,
                    is_only_ruled: !is_or_was_closed,
                };
                new.0.insert(key, file);
            } else if review.warnings.contains(&Warning::Readable(path)) {
                new.0.remove(&key);
            }
        }

        if new != old {
            Store::open(master.records())?.update(FILE, |stored| *stored = new)?;
        }
        Ok(())
    }

    /// Has later pushes guard these ruled files like those that were closed once: no host may get them readable without consent.
    pub fn guard(master: &Master, paths: &[BString]) -> io::Result<()> {
        Store::open(master.records())?.update(FILE, |stored: &mut PrivateFiles| {
            for path in paths {
                if let Some(file) = stored.0.get_mut(&key_of(path)) {
                    file.is_only_ruled = false;
                }
            }
        })
    }

    pub(super) fn has(&self, path: &[u8]) -> bool {
        self.get(path).is_some()
    }

    fn get(&self, path: &[u8]) -> Option<&PrivateFile> {
        self.0.get(&key_of(path))
    }
}

/// The files whose modes a copy may take over, with their digests.
fn sources(tree: &TreeState, is_wanted: impl Fn(&str, &TreeObject) -> bool) -> BTreeMap<BString, &str> {
    let is_source = |key: &str| {
        key != "recipients"
            && !key.starts_with('.')
            && !key.starts_with("inputs/")
            && !key.starts_with("values/")
            && tree.role_path(key.as_bytes()).is_none_or(|path| !path.is_policy())
    };
    tree.objects
        .iter()
        .filter(|(key, object)| object.kind == ObjectKind::File && is_wanted(key, object) && is_source(key))
        .map(|(key, object)| (path_of(key), object.digest.as_str()))
        .collect()
}

/// Whether hosts install a file as a private one. A secret is private whatever its mode.
fn is_closed(tree: &TreeState, path: &BString) -> bool {
    let is_secret =
        path.ends_with(SECRET_SUFFIX.as_bytes()) && directory(path).is_some() && tree.get(b"recipients").is_some();
    is_secret || tree.is_private_on_hosts(path)
}

/// The *place* of a file is its path without the directory of its class, and without its suffixes: `etc/motd` for
/// `master_files/all/etc/motd.cftemplate`.
fn place_of(path: &BString) -> &[u8] {
    if let Some(place) = crate::history::place_of(path) {
        return &place[1..];
    }
    // Below `master_files`, the first two names are dropped. Any other path stays whole.
    let parts = if directory(path).is_some() { 3 } else { 1 };
    let rest = path.splitn_str(parts, "/").last().unwrap_or_default();
    installed_name(rest)
}

fn directory_of(path: &BString) -> &[u8] {
    place_of(path).rsplit_once_str("/").unwrap_or_default().0
}

fn name_of(path: &BString) -> &[u8] {
    place_of(path).rsplit_str("/").next().unwrap_or_default()
}

impl Review {
    /// Finds the files that have opened from `old` to `new`. `known` has the private files of earlier pushes, which `old` may lack.
    /// This part of a review is made with or without staging.
    pub fn of_modes(old: &TreeState, new: &TreeState, known: &PrivateFiles) -> Review {
        let changes = old.changes(new);
        // With unchanged modes, a file that both trees have is as private as it was. A secret also depends on `recipients`.
        let has_new_modes = changes.iter().any(|(path, _)| {
            let objects = old.get(path).zip(new.get(path));
            path == RECIPIENTS || objects.is_some_and(|(old, new)| old.mode != new.mode)
        });

        // If moreover no file is added, removed or of another type, only the files in `known` can have opened, and the rest is skipped.
        let has_same_files = changes
            .iter()
            .all(|(path, _)| old.get(path).map(|old| old.kind) == new.get(path).map(|new| new.kind));
        let may_matter = |key: &str, _: &TreeObject| has_new_modes || !has_same_files || known.0.contains_key(key);
        let before = sources(old, may_matter);
        let after = sources(new, may_matter);

        let is_private = |path: &BString| is_closed(old, path) || known.get(path).is_some();
        let earlier: Vec<_> = known
            .0
            .iter()
            .map(|(key, file)| (path_of(key), file.digest.as_str()))
            .collect();

        // Git also loses the mode of a file that was renamed, copied for another class, or made a template. So a new path is compared
        // with the private files by place, content, directory and name. The sets for that are built only if there is a new path.
        let private = || before.iter().filter(|(path, _)| is_private(path));
        let ever_private = || private().chain(earlier.iter().map(|(path, digest)| (path, digest)));
        let removed = || private().filter(|(path, _)| !after.contains_key(*path));
        let private_places = LazyCell::new(|| HashSet::<_>::from_iter(ever_private().map(|(path, _)| place_of(path))));
        let private_digests = LazyCell::new(|| {
            let mut digests: HashSet<_> = ever_private().map(|(_, digest)| *digest).collect();
            digests.remove(blake3::hash(b"").to_hex().as_str());
            digests
        });
        let removed_directories =
            LazyCell::new(|| HashSet::<_>::from_iter(removed().map(|(path, _)| directory_of(path))));
        let removed_names = LazyCell::new(|| HashSet::<_>::from_iter(removed().map(|(path, _)| name_of(path))));
        let public_files = LazyCell::new(|| {
            before
                .iter()
                .filter(|(path, _)| !is_private(path))
                .map(|(path, digest)| (name_of(path), *digest))
                .collect::<HashSet<_>>()
        });

        // A new file may be a removed private one if it has its directory or its name, unless it is a copy of a public file.
        let may_be_renamed = |path: &BString, digest: &str| {
            !public_files.contains(&(name_of(path), digest))
                && (removed_directories.contains(directory_of(path)) || removed_names.contains(name_of(path)))
        };
        // A path that `old` has is judged by itself, and a new path by its likeness to private files.
        let was_private = |path: &BString, digest: &str| match before.get(path) {
            Some(_) => is_closed(old, path) || known.get(path).is_some_and(|file| !file.is_only_ruled),
            None => {
                private_places.contains(place_of(path))
                    || private_digests.contains(digest)
                    || may_be_renamed(path, digest)
            }
        };

        // A file has opened if it was private before, and is not closed now. The first test only saves work.
        let may_have_opened = |path: &BString| has_new_modes || !before.contains_key(path) || known.has(path);
        let opened: Vec<_> = after
            .iter()
            .filter(|(path, digest)| {
                let has_opened_on_master = || old.is_private(path) && !new.is_private(path);
                may_have_opened(path) && (was_private(path, digest) || has_opened_on_master()) && !is_closed(new, path)
            })
            .map(|(path, _)| path.clone())
            .collect();

        // A rule has kept some of the opened files private before, and `Review::opened` must not warn of those again. They are found by
        // their path (`was_warned_of`) or, after a rename, by their content (`is_only_ruled`).
        let was_warned_of = |path: &&BString| known.get(path).is_some_and(|file| file.is_readable_on_master);
        let ruled: HashSet<&str> = known
            .0
            .values()
            .filter(|file| file.is_only_ruled)
            .map(|file| file.digest.as_str())
            .collect();
        let is_only_ruled = |path: &&BString| !before.contains_key(*path) && ruled.contains(after[*path]);
        Review {
            private_by_rule: opened
                .iter()
                .filter(|path| was_warned_of(path) || is_only_ruled(path))
                .cloned()
                .collect(),
            only_ruled: opened.iter().filter(is_only_ruled).cloned().collect(),
            warnings: opened.into_iter().map(Warning::Readable).collect(),
            ..Review::default()
        }
    }

    /// Returns the opened files that would be readable on the hosts. `stay_private` gets all opened files, and returns those that a rule
    /// keeps private. The review notes these in `private_by_rule`, and softens their warnings.
    pub fn opened(&mut self, stay_private: impl FnOnce(&[BString]) -> Vec<BString>) -> Vec<BString> {
        let path = |warning: &Warning| match warning {
            Warning::Readable(path) => Some(path.clone()),
            _ => None,
        };
        let mut opened: Vec<_> = self.warnings.iter().filter_map(path).collect();
        if opened.is_empty() {
            return opened;
        }

        let warned_of = std::mem::replace(&mut self.private_by_rule, stay_private(&opened).into_iter().collect());
        // A file that a rule keeps private gets a milder warning, and only once.
        self.warnings.retain_mut(|warning| {
            let Some(path) = path(warning).filter(|path| self.private_by_rule.contains(path)) else {
                return true;
            };
            *warning = Warning::ReadableOnMaster(path.clone());
            !warned_of.contains(&path)
        });
        opened.retain(|path| !self.private_by_rule.contains(path));
        opened
    }
}
