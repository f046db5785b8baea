//! The files that a service reads through links in its watched paths, as in nginx's `sites-enabled`.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::undo::Scope;
use dsau_transfer::fsx;

pub fn with_links(patterns: &[PathBuf]) -> impl Iterator<Item = PathBuf> {
    let above = patterns.iter().flat_map(|pattern| links_above(pattern));
    let links = BTreeSet::from_iter(above.chain(linked_files(patterns)));
    patterns.iter().cloned().chain(links)
}

/// The targets of links at or below these paths or patterns, also those that do not exist yet. Links to directories are left out:
/// some lead to logs or modules, such as those in `/etc/httpd`.
pub fn linked_files(patterns: &[PathBuf]) -> Vec<PathBuf> {
    let mut pending: Vec<PathBuf> = patterns.iter().flat_map(|pattern| expand(pattern)).collect();
    let mut targets: Vec<PathBuf> = pending.iter().flat_map(|path| chain_of(path)).collect();
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => pending.push(entry.path()),
                Ok(kind) if kind.is_symlink() => targets.extend(chain_of(&entry.path())),
                _ => {}
            }
        }
    }
    targets
}

/// The links to directories that lead to a path, as to `/srv/current/env`.
fn links_above(path: &Path) -> impl Iterator<Item = PathBuf> {
    let links = path.ancestors().skip(1).filter(|above| above.is_symlink());
    let chain = |link: &Path| hops(&with_real_parent(link)).filter(|hop| hop.is_symlink());
    links.flat_map(chain).map(|link| Scope::only(&link))
}

/// A path, and what each link leads to in turn.
fn hops(path: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    const MAX_LINKS: usize = 40;
    let next = |link: &PathBuf| Some(with_real_parent(&named_by(link)?));
    std::iter::successors(Some(path.into()), next).take(MAX_LINKS)
}

fn named_by(link: &Path) -> Option<PathBuf> {
    Some(link.parent()?.join(fs::read_link(link).ok()?))
}

/// The links that follow `link`, and the file at their end. Empty if that is no regular file.
fn chain_of(link: &Path) -> Vec<PathBuf> {
    if fs::metadata(link).is_ok_and(|meta| !meta.is_file()) {
        return Vec::new();
    }
    let mut chain: Vec<PathBuf> = hops(link).skip(1).collect();
    for named in hops(link).filter_map(|hop| named_by(&hop)) {
        chain.extend(links_above(&named));
    }
    chain
}

/// Resolves as many of the directories as exist.
fn with_real_parent(path: &Path) -> PathBuf {
    let real = |above: &Path| Some(fs::canonicalize(above).ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().skip(1).find_map(real).unwrap_or_else(|| path.into())
}

pub(super) fn expand(pattern: &Path) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    for part in pattern {
        let matching = |parent: PathBuf| -> Vec<PathBuf> {
            if !part.as_bytes().iter().any(|byte| b"*?[".contains(byte)) {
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
            assert_eq!(found, [at("alias"), at("new/later"), at("site")], "{pattern}");
        }
    }
}
