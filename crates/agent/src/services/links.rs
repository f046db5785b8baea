//! The files that a service reads through links in its watched paths, as in nginx's `sites-enabled`.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use dsau_transfer::fsx;

pub fn with_links(patterns: &[PathBuf]) -> impl Iterator<Item = PathBuf> {
    patterns.iter().cloned().chain(linked_files(patterns))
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

/// The links that follow `link`, and the file at their end. Empty if that is no regular file.
fn chain_of(link: &Path) -> Vec<PathBuf> {
    const MAX_LINKS: usize = 40;
    if fs::metadata(link).is_ok_and(|meta| !meta.is_file()) {
        return Vec::new();
    }
    let next = |link: &PathBuf| Some(with_real_parent(&link.parent()?.join(fs::read_link(link).ok()?)));
    std::iter::successors(next(&link.into()), next)
        .take(MAX_LINKS)
        .collect()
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
