//! The paths whose changes a journal records: all paths for a revision, and the watched paths for a service.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use dsau_transfer::fsx;

#[derive(Clone, Debug)]
pub enum Scope {
    /// All paths: the journal of a revision. It keeps the files that `tidy:` removes only within the limits of an undo log.
    Everything,
    Below(Vec<Pattern>),
}

/// A part of a scope. Its path may have wildcards.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pattern {
    /// The path and everything below it.
    Tree(PathBuf),
    /// A link, without what is behind it.
    Link(PathBuf),
    /// A missing directory at `path`, on the way to the watched path `path/rest`. Its change counts only if it brings that watched path
    /// along: when it appears as a link, or by a rename.
    FutureLink { path: PathBuf, rest: PathBuf },
}

impl From<PathBuf> for Pattern {
    fn from(path: PathBuf) -> Pattern {
        Pattern::Tree(path)
    }
}

impl Pattern {
    fn path(&self) -> &Path {
        let (Pattern::Tree(path) | Pattern::Link(path) | Pattern::FutureLink { path, .. }) = self;
        path
    }

    pub fn tree(&self) -> Option<&Path> {
        matches!(self, Pattern::Tree(_)).then(|| self.path())
    }

    /// Whether the path matches this pattern, name by name. Only a tree also covers the paths below it.
    fn covers(&self, path: &Path) -> bool {
        let mut names = path.iter();
        let matches = |wanted: &OsStr| {
            names
                .next()
                .is_some_and(|name| name == wanted || fsx::matches(wanted.as_bytes(), name.as_bytes()))
        };
        self.path().iter().all(matches) && (self.tree().is_some() || names.next().is_none())
    }
}

impl Scope {
    /// The scope of these patterns. A tree whose path leads through links is added a second time, with the links resolved.
    pub fn below(patterns: impl IntoIterator<Item = impl Into<Pattern>>) -> Scope {
        let mut all = BTreeSet::new();
        for mut pattern in patterns.into_iter().map(Into::into) {
            if let Pattern::Tree(path) = &mut pattern {
                if let Some(resolved) = fs::canonicalize(&path).ok().or_else(|| resolve_parent(path)) {
                    all.insert(Pattern::Tree(resolved));
                }
                *path = path.components().collect();
            }
            all.insert(pattern);
        }
        Scope::Below(all.into_iter().collect())
    }

    /// For a path that is in the scope only as a [`Pattern::FutureLink`]: the watched paths below it. With `/etc/app/web.conf` watched
    /// and `/etc/app` missing, `/etc/app` yields that file. `None` for a path that is watched itself, or is not in the scope.
    pub fn awaited_below(&self, path: &Path) -> Option<Vec<PathBuf>> {
        let Scope::Below(tops) = self else { return None };
        let paths = [
            Some(path.into()),
            resolve_parent(path).filter(|resolved| resolved != path),
        ];
        let covering = tops
            .iter()
            .filter(|top| paths.iter().flatten().any(|path| top.covers(path)));
        let awaited = |top: &Pattern| match top {
            Pattern::FutureLink { rest, .. } => Some(path.join(rest)),
            Pattern::Tree(_) | Pattern::Link(_) => None,
        };
        // Collecting into an `Option` gives `None` as soon as one covering pattern is no `FutureLink`: the path is then watched itself.
        let rests: Option<Vec<PathBuf>> = covering.map(awaited).collect();
        rests.filter(|rests| !rests.is_empty())
    }

    /// The watched trees at or below the target of `link`. Empty if `link` is no symbolic link.
    pub fn behind(&self, link: &Path) -> Vec<PathBuf> {
        let is_link = link.is_symlink();
        let (Scope::Below(tops), Ok(target)) = (self, link.canonicalize()) else {
            return Vec::new();
        };
        if !is_link {
            return Vec::new();
        }
        tops.iter()
            .filter_map(Pattern::tree)
            .filter(|top| top.starts_with(&target))
            .map(Into::into)
            .collect()
    }

    /// For a directory that was renamed into the scope: the paths and patterns of the scope as they were below its old name.
    pub fn before_move(&self, from: &Path, to: &Path) -> Vec<PathBuf> {
        let Scope::Below(tops) = self else { return Vec::new() };
        if tops.iter().any(|top| top.tree().is_some() && top.covers(to)) {
            return vec![from.into()];
        }
        tops.iter()
            .filter_map(|top| Some(from.join(top.tree()?.strip_prefix(to).ok()?)))
            .collect()
    }

    pub fn contains(&self, path: &Path) -> bool {
        let Scope::Below(tops) = self else { return true };
        let is_below = |path: &Path| tops.iter().any(|top| top.covers(path));
        is_below(path) || resolve_parent(path).is_some_and(|path| is_below(&path))
    }

    /// Whether a part of the scope is at or inside `path`, as `/etc/app/web.conf` is inside `/etc`.
    pub fn is_inside(&self, path: &Path) -> bool {
        let Scope::Below(tops) = self else { return false };
        let is_above = |path: &Path| tops.iter().any(|top| top.path().starts_with(path));
        is_above(path) || resolve_parent(path).is_some_and(|path| is_above(&path))
    }
}

/// The path with all links resolved, except in its last component. `None` if its directory does not exist.
pub fn resolve_parent(path: &Path) -> Option<PathBuf> {
    Some(fs::canonicalize(path.parent()?).ok()?.join(path.file_name()?))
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
            fs::read_dir(parent)
                .into_iter()
                .flatten()
                .flatten()
                .filter(|entry| fsx::matches(part.as_bytes(), entry.file_name().as_bytes()))
                .map(|entry| entry.path())
                .collect()
        };
        paths = paths.into_iter().flat_map(matching).collect();
    }
    paths
}
