//! The paths whose changes a journal records.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use dsau_transfer::fsx;

/// Components that no file can have. They mark the patterns of [`Scope::only`] and [`Scope::future_link`].
const NOTHING_BELOW: &str = "\0";
const FUTURE_LINK: &str = "\0link";

#[derive(Clone, Debug)]
pub enum Scope {
    /// All paths: the journal of a revision. It keeps the files that `tidy:` removes only within the limits of an undo log.
    Everything,
    /// These paths or wildcard patterns, and everything below them.
    Below(Vec<PathBuf>),
}

impl Scope {
    /// [`Scope::Below`] these paths, and below what they resolve to.
    pub fn below(paths: impl IntoIterator<Item = PathBuf>) -> Scope {
        let mut all = BTreeSet::new();
        for path in paths {
            if !path.as_os_str().as_bytes().contains(&0) {
                all.extend(fs::canonicalize(&path).ok().or_else(|| resolve_parent(&path)));
            }
            all.insert(path.components().collect());
        }
        Scope::Below(all.into_iter().collect())
    }

    /// The pattern for a link to a directory, without what is behind it.
    pub fn only(link: &Path) -> PathBuf {
        link.join(NOTHING_BELOW)
    }

    /// The pattern for directories on the way to `rest`. One counts only if it appears with that, as a link or by a rename.
    pub fn future_link(pattern: &Path, rest: &Path) -> PathBuf {
        pattern.join(FUTURE_LINK).join(rest)
    }

    /// If a path is in the scope only as a [`Scope::future_link`]: the patterns that it is on the way to.
    pub fn awaited_below(&self, path: &Path) -> Option<Vec<PathBuf>> {
        let Scope::Below(tops) = self else { return None };
        let paths = [
            Some(path.into()),
            resolve_parent(path).filter(|resolved| resolved != path),
        ];
        let rests = tops
            .iter()
            .flat_map(|top| paths.iter().flatten().filter_map(|path| covers(top, path)));
        let rests: Option<Vec<PathBuf>> = rests.map(|rest| rest.map(|rest| path.join(rest))).collect();
        rests.filter(|rests| !rests.is_empty())
    }

    /// The paths and patterns that lie behind a link.
    pub fn behind(&self, link: &Path) -> Vec<PathBuf> {
        let (Scope::Below(tops), true, Ok(target)) = (self, link.is_symlink(), link.canonicalize()) else {
            return Vec::new();
        };
        tops.iter().filter(|top| top.starts_with(&target)).cloned().collect()
    }

    /// Where the paths and patterns that a renamed directory has brought were before.
    pub fn before_move(&self, from: &Path, to: &Path) -> Vec<PathBuf> {
        let Scope::Below(tops) = self else { return Vec::new() };
        if tops
            .iter()
            .any(|top| covers(top, to) == Some(None) && !top.ends_with(NOTHING_BELOW))
        {
            return vec![from.into()];
        }
        tops.iter()
            .filter_map(|top| Some(from.join(top.strip_prefix(to).ok()?)))
            .collect()
    }

    pub fn contains(&self, path: &Path) -> bool {
        let Scope::Below(tops) = self else { return true };
        let is_below = |path: &Path| tops.iter().any(|top| covers(top, path).is_some());
        is_below(path) || resolve_parent(path).is_some_and(|path| is_below(&path))
    }

    /// Whether a path is a directory above a part of the scope.
    pub fn is_inside(&self, path: &Path) -> bool {
        let Scope::Below(tops) = self else { return false };
        let is_above = |path: &Path| tops.iter().any(|top| top.starts_with(path));
        is_above(path) || resolve_parent(path).is_some_and(|path| is_above(&path))
    }
}

pub fn resolve_parent(path: &Path) -> Option<PathBuf> {
    Some(fs::canonicalize(path.parent()?).ok()?.join(path.file_name()?))
}

/// `Some` if the pattern has the path; for a future link, with the rest of the pattern.
fn covers<'p>(pattern: &'p Path, path: &Path) -> Option<Option<&'p Path>> {
    let (mut wanted, mut names) = (pattern.iter(), path.iter());
    while let Some(wanted_name) = wanted.next() {
        match names.next() {
            None if wanted_name == NOTHING_BELOW => return Some(None),
            None if wanted_name == FUTURE_LINK => return Some(Some(wanted.as_path())),
            Some(name) if name == wanted_name || fsx::matches(wanted_name.as_bytes(), name.as_bytes()) => {}
            _ => return None,
        }
    }
    Some(None)
}

pub fn is_wildcard(name: &[u8]) -> bool {
    name.iter().any(|byte| b"*?[".contains(byte))
}

/// The paths that a pattern matches. Those after its last wildcard need not exist.
pub fn expand(pattern: &Path) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    for part in pattern {
        let matching = |parent: PathBuf| -> Vec<PathBuf> {
            if !is_wildcard(part.as_bytes()) {
                return vec![parent.join(part)];
            }
            let entries = fs::read_dir(parent).into_iter().flatten().flatten();
            let entries = entries.filter(|entry| fsx::matches(part.as_bytes(), entry.file_name().as_bytes()));
            entries.map(|entry| entry.path()).collect()
        };
        paths = paths.into_iter().flat_map(matching).collect();
    }
    paths
}
