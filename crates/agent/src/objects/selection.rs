//! The paths that a rule means: wildcards, `home`, and what `ignore:` excludes.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::rules::path_text::is_pattern;
use crate::rules::promise::BytesPath;
use crate::run::{Planned, Query};
use dsau_base::sys::mount_table::{Mount, Mounts};
use dsau_policy::Section;
use dsau_transfer::fsx::{Dir, any_matches, matches};

/// The patterns of `ignore:` and `ignore=`.
#[derive(Clone, Debug, Default)]
pub struct Ignore {
    patterns: Vec<BString>,
}

impl Ignore {
    /// A pattern with a slash is compared with the whole path, others with the name.
    pub fn covers(&self, path: &Path) -> bool {
        let whole = path.as_os_str().as_bytes();
        let name = path.file_name().map_or_default(OsStrExt::as_bytes);
        self.patterns.iter().any(|pattern| {
            let against = if pattern.contains(&b'/') { whole } else { name };
            matches(pattern, against)
        })
    }

    /// The patterns for paths below `root`, made relative to it.
    pub fn below(&self, root: &Path) -> Vec<BString> {
        let root = root.as_os_str().as_bytes();
        self.patterns
            .iter()
            .filter_map(|pattern| {
                if !pattern.starts_with(b"/") {
                    return Some(pattern.clone());
                }
                let rest = pattern.strip_prefix(root)?.strip_prefix(b"/")?;
                Some(BString::from(rest))
            })
            .collect()
    }
}

impl Query<'_> {
    /// The `ignore:` rules that hold, and the patterns of one rule. `cache/` is `cache`, as a slash at the end means a directory.
    pub fn ignored(&self, of_rule: &[BString]) -> Ignore {
        let mut patterns = of_rule.to_vec();
        for rule in self.rules(Section::Ignore) {
            if self.holds(&rule.class) {
                patterns.extend(self.iterate(rule.promiser.as_bstr()));
            }
        }
        for pattern in &mut patterns {
            while pattern.len() > 1 && pattern.ends_with(b"/") {
                pattern.pop();
            }
        }
        Ignore { patterns }
    }

    /// File systems with home directories: what `HomePattern` matches in the directories of `MountPattern`. Without those of
    /// other machines that are mounted here.
    pub fn home_disks(&self) -> Vec<PathBuf> {
        let patterns = self.list("HomePattern");
        let mounts = Mounts::read().unwrap_or_default();
        let local = |path: &Path| !mounts.holding(path).is_some_and(Mount::is_remote);
        let mut disks: Vec<PathBuf> = self
            .list("MountPattern")
            .into_iter()
            .flat_map(|place| expand(&Planned::default(), self.expand(place.as_bstr()).as_bstr()))
            .filter(|place| place.is_absolute() && local(place))
            .flat_map(|place| subdirectories(&place))
            .filter(|disk| local(disk))
            .filter(|disk| any_matches(&patterns, disk.file_name().unwrap_or_default().as_bytes().as_bstr()))
            .collect();
        disks.sort();
        disks.dedup();
        disks
    }

    /// The home directories: those on the home disks if `HomePattern` and `MountPattern` are set, otherwise
    /// [`home_directories`].
    pub fn homes(&self) -> Vec<PathBuf> {
        if self.list("HomePattern").is_empty() || self.list("MountPattern").is_empty() {
            return home_directories();
        }
        self.home_disks().iter().flat_map(|disk| subdirectories(disk)).collect()
    }
}

/// The directories in a directory, without links and `lost+found`.
fn subdirectories(path: &Path) -> Vec<PathBuf> {
    let Ok(dir) = Dir::open(path) else {
        return Vec::new();
    };
    dir.names()
        .unwrap_or_default()
        .into_iter()
        .filter(|name| name != "lost+found")
        .filter(|name| matches!(dir.look(name.as_bstr()), Ok(Some(meta)) if meta.is_dir()))
        .map(|name| path.join(name.as_path()))
        .collect()
}

/// The existing paths that a pattern matches, sorted as bytes. A path without wildcards is given as it is. A name that begins
/// with a dot needs a pattern that does.
pub fn expand(files: &Planned, path: &BStr) -> Vec<PathBuf> {
    if !is_pattern(path) {
        return vec![path.as_path().to_path_buf()];
    }

    let mut found = vec![PathBuf::from(if path.starts_with(b"/") { "/" } else { "." })];
    for part in path.split(|byte| *byte == b'/').filter(|part| !part.is_empty()) {
        let part = part.as_bstr();
        let mut next = Vec::new();
        for base in found {
            if !is_pattern(part) {
                let path = base.join(part.as_path());
                if files.node(&path).is_ok_and(|node| node.is_some()) {
                    next.push(path);
                }
                continue;
            }

            let Ok(names) = files.open(&base).and_then(|dir| files.names(&dir, &base)) else {
                continue;
            };

            for name in names {
                let is_hidden = name.starts_with(b".") && !part.starts_with(b".");
                if matches(part, &name) && !is_hidden {
                    next.push(base.join(name.as_path()));
                }
            }
        }
        found = next;
    }
    found
}

/// The last component as an argument for a program that is started in its directory. With `./` it cannot be taken for an
/// option.
pub fn name_argument(path: &Path) -> BString {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    [b"./", name].concat().into()
}

/// Whether a name ends like that of a compressed file.
pub fn is_compressed(name: &[u8]) -> bool {
    [".gz", ".Z", ".bz2", ".xz", ".zst"]
        .iter()
        .any(|suffix| name.ends_with_str(suffix))
}

/// The existing home directories of root and of users with IDs from 1000 on.
pub fn home_directories() -> Vec<PathBuf> {
    let content = std::fs::read("/etc/passwd").unwrap_or_default();
    let mut homes: Vec<PathBuf> = content
        .lines()
        .filter_map(|line| {
            // A line is `name:password:uid:gid:comment:home:shell`. The ID 65534 is that of `nobody`.
            let fields: Vec<&[u8]> = line.split(|byte| *byte == b':').collect();
            let uid: u32 = std::str::from_utf8(fields.get(2)?).ok()?.parse().ok()?;
            let is_person = uid == 0 || (1000..65534).contains(&uid);
            let home = fields.get(5)?.as_bstr().as_path();
            (is_person && home.is_absolute() && home.is_dir()).then(|| home.to_path_buf())
        })
        .collect();
    homes.sort();
    homes.dedup();
    homes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_in_any_component() {
        let top = tempfile::tempdir().unwrap();
        for name in ["d1/f", "d2/f", "e/f", "d3/g", ".d/f"] {
            let path = top.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let pattern = format!("{}/d*/f", top.path().display());
        let found = expand(&Planned::default(), pattern.as_bytes().as_bstr());
        assert_eq!(found, [top.path().join("d1/f"), top.path().join("d2/f")]);
        assert_eq!(
            expand(&Planned::default(), "/no/such".into()),
            [PathBuf::from("/no/such")]
        );
    }

    #[test]
    fn ignore_matches_names_and_paths() {
        let ignore = Ignore {
            patterns: vec!["tmp".into(), "*.lock".into(), "/a/priv".into()],
        };
        for (path, wanted) in [
            ("/a/tmp", true),
            ("/a/x.lock", true),
            ("/a/priv", true),
            ("/a/s/priv", false),
        ] {
            assert_eq!(ignore.covers(Path::new(path)), wanted, "{path}");
        }
        assert_eq!(ignore.below(Path::new("/a")), ["tmp", "*.lock", "priv"]);
    }
}
