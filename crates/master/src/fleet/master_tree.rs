//! The files of a master, as far as they tell whether a client has the newest ones.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::report::file_digest;

/// Objects of the tree that are looked at.
const MAX_OBJECTS: usize = 500_000;
/// The largest policy file.
const MAX_POLICY: u64 = 16 << 20;

/// What clients should have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MasterTree {
    /// Policy files below `inputs`, with their digests.
    pub files: BTreeMap<String, String>,
    /// The other file that changed last, and when, in seconds since the epoch.
    pub newest: Option<(i64, String)>,
}

impl MasterTree {
    /// Reads the policy in `inputs`, and looks through the rest of the tree.
    pub fn read(tree: &Path, inputs: &Path) -> MasterTree {
        let mut master = MasterTree::default();
        let mut left = MAX_OBJECTS;
        walk(inputs, &mut left, &mut |path, meta| {
            if meta.len() <= MAX_POLICY
                && let (Ok(name), Ok(content)) = (path.strip_prefix(inputs), std::fs::read(path))
            {
                let name = name.to_string_lossy().into_owned();
                master.files.insert(name, file_digest(&content));
            }
        });
        walk(tree, &mut left, &mut |path, meta| {
            if !path.starts_with(inputs) && master.newest.as_ref().is_none_or(|(at, _)| *at < meta.ctime()) {
                let name = path.strip_prefix(tree).unwrap_or(path);
                master.newest = Some((meta.ctime(), name.to_string_lossy().into_owned()));
            }
        });
        master
    }

    /// A file that a client with these policy files, whose run started then, does not have.
    pub fn newer_than(&self, files: &BTreeMap<String, String>, started: i64) -> Option<&str> {
        let differs = |(name, digest): &(&String, &String)| self.files.get(*name).is_some_and(|own| own != *digest);
        let policy = files.iter().find(differs).map(|(name, _)| name.as_str());
        let golden = self.newest.as_ref().filter(|(at, _)| *at > started);
        policy
            .and_then(|name| self.files.get_key_value(name))
            .map(|(name, _)| name.as_str())
            .or(golden.map(|(_, name)| name.as_str()))
    }
}

/// Calls `each` for all files. Backups of editors and repositories of git, which no client gets, are left out.
fn walk(dir: &Path, left: &mut usize, each: &mut dyn FnMut(&Path, &std::fs::Metadata)) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.as_encoded_bytes();
        if name.ends_with(b"~") || name == b".git" || *left == 0 {
            continue;
        }
        *left -= 1;
        let path = entry.path();
        match entry.metadata() {
            Ok(meta) if meta.is_dir() => walk(&path, left, each),
            Ok(meta) => each(&path, &meta),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_files_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let (tree, inputs) = (dir.path(), dir.path().join("inputs"));
        std::fs::create_dir_all(tree.join("files/all")).unwrap();
        std::fs::create_dir_all(&inputs).unwrap();
        std::fs::write(inputs.join("cf.main"), "new").unwrap();
        std::fs::write(inputs.join("cf.main~"), "old").unwrap();
        std::fs::write(tree.join("files/all/motd"), "hello").unwrap();
        let master = MasterTree::read(tree, &inputs);
        let files = |content: &str| BTreeMap::from([("cf.main".to_string(), file_digest(content.as_bytes()))]);
        assert_eq!(master.files, files("new"));
        assert_eq!(master.newer_than(&files("new"), i64::MAX), None);
        assert_eq!(master.newer_than(&files("old"), i64::MAX), Some("cf.main"));
        assert_eq!(master.newer_than(&files("new"), 0), Some("files/all/motd"));
        // A file that the client alone has is not the master's business.
        assert_eq!(
            master.newer_than(&BTreeMap::from([("own".into(), "x".into())]), i64::MAX),
            None
        );
    }
}
