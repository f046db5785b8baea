//! The directories and values of a tree that are named after a class.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use bstr::{BStr, BString, ByteSlice};

use super::content::Contents;
use super::tree::{MAX_POLICY, ObjectKind, TreeState, WORLD_READ, WORLD_SEARCH, path_of};
use dsau_policy::canonify;
use dsau_policy::data::{DERIVE, Layer, MEMBERS_FILE};
use dsau_policy::role_paths::{ROLES, RolePart, RolePath};

/// The directory of the golden files in the tree. Its subdirectories may be private.
pub(crate) const GOLDEN: &str = "master_files";

/// The directory of the values in the tree. Its files and subdirectories may be private.
pub(crate) const VALUES: &str = "values";

/// A directory or host as a class name in lower case.
pub(crate) fn class_name(name: &[u8]) -> String {
    canonify(name).to_str_lossy().to_ascii_lowercase()
}

/// The names in `master_files`.
pub(crate) fn top_names(tree: &TreeState) -> impl Iterator<Item = BString> {
    tree.objects
        .keys()
        .filter_map(|key| key.strip_prefix("master_files/"))
        .filter(|name| !name.contains('/'))
        .map(path_of)
}

/// The class that decides who gets a path: `web` for both `master_files/web/etc/motd` and `values/web.toml`.
pub(crate) fn class_of(path: &BStr) -> Option<&BStr> {
    let mut names = path.split(|byte| *byte == b'/');
    let top = names.next()?;
    let name = names.next().filter(|name| !name.is_empty())?;
    if top == VALUES.as_bytes() && name != MEMBERS_FILE.as_bytes() {
        return Some(name.trim_suffix(b".toml").as_bstr());
    }
    (top == GOLDEN.as_bytes()).then_some(name.as_bstr())
}

impl TreeState {
    /// The directories in `roles` that have rules.
    pub(crate) fn roles(&self) -> BTreeSet<String> {
        self.objects
            .range(format!("{ROLES}/")..)
            .map(|(key, _)| key)
            .map_while(|key| RolePath::of(key.as_bytes()))
            .filter(|path| path.part == RolePart::Rules)
            .map(|path| path.role.into())
            .collect()
    }

    /// The values in a file of TOML, which may be the defaults of a role. `None` if it has an error.
    pub(crate) fn values_in(&self, key: &str, contents: &Contents) -> Option<Layer> {
        let text = contents.text(&self.objects.get(key)?.digest, MAX_POLICY)?;
        match self.role_path(key.as_bytes()) {
            Some(path) => Layer::defaults(path.role, key, &text).ok(),
            None => Layer::parse(key, &text).ok(),
        }
    }

    /// As [`TreeState::values_in`], but `None` unless the file has a derived value. Most files are ruled out without being parsed.
    pub(crate) fn derived_values_in(&self, key: &str, contents: &Contents) -> Option<Layer> {
        let text = contents.text(&self.objects.get(key)?.digest, MAX_POLICY)?;
        if !dsau_base::text::read(&text).ok()?.contains_str(DERIVE) {
            return None;
        }
        self.values_in(key, contents).filter(Layer::has_derived_values)
    }

    /// As [`class_of`]; a role is a class too.
    pub(crate) fn class_of<'p>(&self, path: &'p [u8]) -> Option<&'p BStr> {
        class_of(path.as_bstr()).or_else(|| Some(self.role_path(path)?.role.into()))
    }
}

pub(crate) fn value_classes(tree: &TreeState) -> BTreeSet<BString> {
    tree.objects
        .keys()
        .filter(|key| key.starts_with("values/"))
        .map(|key| path_of(key))
        .filter_map(|path| class_of(path.as_bstr()).map(BString::from))
        .collect()
}

/// For each directory of `master_files` that has any, the files that not every user may read, by their paths below the tree.
pub(crate) fn private_files(tree: &TreeState) -> BTreeMap<BString, Vec<BString>> {
    let mut files = BTreeMap::<BString, Vec<BString>>::new();
    let mut closed_directories = HashSet::new();
    for (key, object) in &tree.objects {
        let Some(rest) = key.strip_prefix("master_files/") else {
            continue;
        };

        // Whether a directory above the object is closed to other users. The keys are sorted, so those directories have been seen.
        let is_enclosed = || {
            rest.match_indices('/')
                .any(|(end, _)| closed_directories.contains(&rest[..end]))
        };
        match (object.kind, rest.split_once('/')) {
            (ObjectKind::Dir, _) if object.mode & WORLD_SEARCH == 0 => {
                closed_directories.insert(rest);
            }
            (ObjectKind::File, Some((top, _))) if object.mode & WORLD_READ == 0 || is_enclosed() => {
                files.entry(path_of(top)).or_default().push(path_of(key));
            }
            _ => {}
        }
    }
    files
}
