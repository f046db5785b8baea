//! The files that a service reads through links in its watched paths, as in nginx's `sites-enabled`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use crate::changes::undo::{Pattern, Scope, expand, is_wildcard};

/// As in Linux.
const MAX_LINKS: usize = 40;

/// Where a path leads (`end`), and through which `links`. The directories in all these paths are resolved, so only a last component can
/// be a link.
#[derive(Default)]
pub struct Route {
    pub links: Vec<PathBuf>,
    /// The directories that do not exist yet. Each may become a link.
    pub missing: Vec<PathBuf>,
    pub end: PathBuf,
}

#[derive(Clone)]
struct Missing;

/// `Ok(None)` for anything but a link.
type LinkTarget = Result<Option<PathBuf>, Missing>;

fn target_of(path: &Path) -> LinkTarget {
    match fs::read_link(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(Missing),
        read => Ok(read.ok()),
    }
}

impl Route {
    pub fn of(path: &Path) -> Route {
        Route::follow(path, target_of)
    }

    /// As if these links had other targets; `None` stands for no link.
    pub fn with(path: &Path, targets: &BTreeMap<PathBuf, Option<PathBuf>>) -> Route {
        Route::follow(path, |link| {
            targets.get(link).cloned().map_or_else(|| target_of(link), Ok)
        })
    }

    fn follow(path: &Path, mut target_of: impl FnMut(&Path) -> LinkTarget) -> Route {
        let mut route = Route::default();
        let mut rest = path.to_path_buf();
        'path: loop {
            let mut components = rest.components();
            while let Some(component) = components.next() {
                if component == Component::ParentDir {
                    route.end.pop();
                    continue;
                }
                route.end.push(component);

                let target = target_of(&route.end).unwrap_or_else(|Missing| {
                    let is_last = components.clone().next().is_none();
                    if !is_last {
                        route.missing.push(route.end.clone());
                    }
                    None
                });
                // At a link, begin again with its target and the remaining components. An absolute target replaces `route.end` when it is
                // pushed.
                if let Some(target) = target
                    && route.links.len() < MAX_LINKS
                {
                    route.links.push(route.end.clone());
                    route.end.pop();
                    rest = target.join(components.as_path());
                    continue 'path;
                }
            }
            return route;
        }
    }
}

/// The patterns themselves, the links on the way to their matches, and the files that these links lead to.
pub fn with_links(patterns: &[PathBuf]) -> impl Iterator<Item = Pattern> + use<> {
    scope_of(patterns, false)
}

/// As [`with_links`], and also the missing directories on the way, each of which may appear as a link.
pub fn with_future_links(patterns: &[PathBuf]) -> impl Iterator<Item = Pattern> + use<> {
    scope_of(patterns, true)
}

fn scope_of(patterns: &[PathBuf], has_future_links: bool) -> impl Iterator<Item = Pattern> + use<> {
    let mut all: BTreeSet<_> = patterns.iter().cloned().map(Pattern::Tree).collect();
    let mut routes = routes(patterns);
    for pattern in patterns {
        let Some(first_wildcard) = pattern.iter().position(|part| is_wildcard(part.as_bytes())) else {
            continue;
        };
        // For `/srv/*/conf/app.ini`, the links among `/srv/*` and `/srv/*/conf` count even while no `app.ini` exists below them. The
        // pattern is split at each such directory into `prefix` and `rest`.
        for length in first_wildcard..pattern.iter().count() {
            let prefix: PathBuf = pattern.iter().take(length).collect();
            let rest: PathBuf = pattern.iter().skip(length).collect();
            let is_end_watched = false;
            routes.extend(
                expand(&prefix)
                    .iter()
                    .map(|dir| (Route::of(&dir.join(&rest)), is_end_watched)),
            );
            if has_future_links && length != first_wildcard {
                all.insert(Pattern::FutureLink { path: prefix, rest });
            }
        }
    }

    for (route, is_end_watched) in routes {
        all.extend(route.links.into_iter().map(Pattern::Link));
        if has_future_links {
            for path in route.missing {
                if let Ok(rest) = route.end.strip_prefix(&path) {
                    all.insert(Pattern::FutureLink {
                        path,
                        rest: rest.into(),
                    });
                }
            }
        }
        if is_end_watched {
            all.insert(Pattern::Tree(route.end));
        }
    }
    all.into_iter()
}

/// The targets of links at or below these paths or patterns, also those that do not exist yet.
pub fn linked_files(patterns: &[PathBuf]) -> Vec<PathBuf> {
    routes(patterns)
        .into_iter()
        .map(|(route, _)| route)
        .filter(|route| !route.links.is_empty() && leads_to_file(route))
        .map(|route| route.end)
        .collect()
}

/// Whether the route ends at a regular file, or at a path that may become one.
fn leads_to_file(route: &Route) -> bool {
    !fs::metadata(&route.end).is_ok_and(|meta| !meta.is_file())
}

/// The routes of the paths that match the patterns, and of the links to files below these paths. The flag says whether the end of the
/// route is watched too. The target of a link to a directory is not watched, because some such links lead to logs or modules, as in
/// `/etc/httpd`.
fn routes(patterns: &[PathBuf]) -> Vec<(Route, bool)> {
    let mut pending: Vec<PathBuf> = patterns.iter().flat_map(|pattern| expand(pattern)).collect();
    // First the matches themselves. Their links are cached, because the possible unit files of a service are dozens of paths in the same
    // few directories.
    let mut link_cache = BTreeMap::new();
    let route_of_match = |path: &PathBuf| {
        let route = Route::follow(path, |link| {
            link_cache
                .entry(link.as_os_str().to_owned())
                .or_insert_with(|| target_of(link))
                .clone()
        });
        let is_end_watched = leads_to_file(&route) || !path.is_symlink();
        (route, is_end_watched)
    };
    let mut routes: Vec<(Route, bool)> = pending.iter().map(route_of_match).collect();

    // Then the links to files in the trees below them.
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => pending.push(entry.path()),
                Ok(kind) if kind.is_symlink() => {
                    let route = Route::of(&entry.path());
                    if leads_to_file(&route) {
                        routes.push((route, true));
                    }
                }
                _ => {}
            }
        }
    }
    routes
}

/// Whether a changed path concerns one of the patterns.
pub(super) fn has_any(tops: impl IntoIterator<Item = Pattern>, changed: &BTreeSet<PathBuf>) -> bool {
    let scope = Scope::below(tops);
    // A changed path above a pattern counts too, unless it is a link: a directory may have been renamed with the watched files in it.
    changed
        .iter()
        .any(|path| scope.contains(path) || (scope.is_inside(path) && !path.is_symlink()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn link_to_a_directory_on_the_way_counts_alone() {
        let top = tempfile::tempdir().unwrap();
        let at = |path: &str| top.path().canonicalize().unwrap().join(path);
        fs::create_dir(at("release")).unwrap();
        symlink("release", at("current")).unwrap();
        symlink("current/env", at("env")).unwrap();
        for named in ["env", "current/env"] {
            let scope = Scope::below(with_links(&[at(named)]));
            assert!(scope.contains(&at("current")) && scope.contains(&at("release/env")));
            assert!(!scope.contains(&at("current/other")) && !scope.contains(&at("release")));
        }
    }

    #[test]
    fn every_link_on_the_way_is_watched() {
        let top = tempfile::tempdir().unwrap();
        let at = |path: &str| top.path().canonicalize().unwrap().join(path);
        fs::create_dir_all(at("app/r1/conf")).unwrap();
        symlink("r1", at("app/current")).unwrap();
        symlink("app/current/conf", at("enabled")).unwrap();
        for pattern in [
            "enabled",
            "enabled/*",
            "enabled/site",
            "a*/current/conf",
            "app/r1/../current/x",
        ] {
            let scope = Scope::below(with_links(&[at(pattern)]));
            assert!(
                scope.contains(&at("app/current")) && !scope.contains(&at("app/r2")),
                "{pattern}"
            );
        }

        let scope = Scope::below(with_future_links(&[at("new/current/env")]));
        assert!(scope.contains(&at("new/current")) && !scope.contains(&at("new/other")));
        assert_eq!(scope.awaited_below(&at("new")), Some(vec![at("new/current/env")]));
        assert_eq!(scope.awaited_below(&at("new/current/env")), None);
        let scope = Scope::below(with_future_links(&[at("*/current/*.conf")]));
        assert_eq!(scope.awaited_below(&at("app/current")), None);
        assert!(scope.awaited_below(&at("new/current")).is_some());
    }

    #[test]
    fn links_to_files_are_followed() {
        let top = tempfile::tempdir().unwrap();
        let at = |path: &str| top.path().canonicalize().unwrap().join(path);
        for directory in ["conf/enabled", "logs"] {
            fs::create_dir_all(at(directory)).unwrap();
        }
        fs::write(at("site"), "").unwrap();
        symlink("site", at("alias")).unwrap();
        symlink("../../alias", at("conf/enabled/site")).unwrap();
        symlink("../../new/later", at("conf/enabled/later")).unwrap();
        symlink(at("logs"), at("conf/logs")).unwrap();
        symlink("/dev/null", at("conf/masked")).unwrap();
        for pattern in ["conf", "conf/enabled/*", "c*/e*"] {
            let mut found = linked_files(&[at(pattern)]);
            found.sort();
            assert_eq!(found, [at("new/later"), at("site")], "{pattern}");
        }
    }
}
