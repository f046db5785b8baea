//! The paths that a site or a role adopts: "Adopting files" in cfagent.conf(5).

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BString, ByteSlice};

use dsau_base::text::wildcard::matches;

/// The list of the site. A role has the key `adopt` in its description.
pub const ADOPT_PATHS: &str = "AdoptPaths";

// The two reasons for which a withdrawn file stays unless it is adopted.
pub const EXISTED_BEFORE: &str = "it existed before it was first copied";
pub const CHANGED_ON_HOST: &str = "it was changed on this host";

/// The file in a line of `cfagent --leftovers`, if adopting it would have it removed. Agents of all versions word such a line alike.
pub fn adoptable_file(line: &str) -> Option<&str> {
    let detail = line.strip_prefix("left behind: ")?;
    [EXISTED_BEFORE, CHANGED_ON_HOST]
        .iter()
        .find_map(|why| detail.strip_suffix(why)?.strip_suffix(": "))
}

/// Paths with wildcards, each of which also stands for all that is below it.
#[derive(Debug, Default)]
pub struct AdoptedPaths {
    added: Vec<BString>,
    excluded: Vec<BString>,
}

/// Whether a word of [`ADOPT_PATHS`] is an absolute path, perhaps after a minus sign, that names its place directly.
pub fn is_valid(word: &[u8]) -> bool {
    let path = word.trim_prefix(b"-");
    path.starts_with(b"/") && !path.contains_str(":/") && names(path).all(|name| name != b".." && name != b".")
}

fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split_str("/").filter(|name| !name.is_empty())
}

fn covers(pattern: &[u8], path: &Path) -> bool {
    let mut path = names(path.as_os_str().as_bytes());
    names(pattern).all(|part| path.next().is_some_and(|name| matches(part, name)))
}

impl AdoptedPaths {
    /// Invalid words adopt nothing; the check of the site refuses them.
    pub fn of(words: impl IntoIterator<Item = BString>) -> AdoptedPaths {
        let mut paths = AdoptedPaths::default();
        for word in words.into_iter().filter(|word| is_valid(word)) {
            match word.strip_prefix(b"-") {
                Some(path) => paths.excluded.push(path.into()),
                None => paths.added.push(word),
            }
        }
        paths
    }

    /// Whether the file at `path` is adopted now. An earlier adoption lasts until the path is excluded.
    pub fn adopts(&self, path: &Path, was_adopted: bool) -> bool {
        let is_among = |patterns: &[BString]| patterns.iter().any(|pattern| covers(pattern, path));
        (was_adopted || is_among(&self.added)) && !is_among(&self.excluded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_names_match_and_exclusions_win() {
        let words = [
            "/etc/ssh/keys/",
            "/home/*/.ssh",
            "-/etc/ssh/keys/root",
            "etc",
            "/srv/../etc",
        ];
        let paths = AdoptedPaths::of(words.map(BString::from));
        for (path, was_adopted, is_adopted) in [
            ("/etc/ssh/keys/ann", false, true),
            ("/etc/ssh/keys", false, true),
            ("/etc/ssh/keys.old/ann", false, false),
            ("/etc/ssh", false, false),
            ("/home/ann/.ssh/authorized_keys", false, true),
            ("/home/ann/old/.ssh/config", false, false),
            ("/etc/fstab", false, false),
            ("/etc/sudoers.d/ann", true, true),
            ("/etc/ssh/keys/root", true, false),
        ] {
            assert_eq!(paths.adopts(Path::new(path), was_adopted), is_adopted, "{path}");
        }
    }
}
