//! The account rules that a run has applied. Each is applied once, unless something that it relies on changes afterwards.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::BString;

use super::sshd::Sshd;
use super::{Expected, UserError};
use crate::rules::promise::Job;
use dsau_base::digest::Digest;

/// The metadata by which a change of a file is noticed.
#[derive(PartialEq)]
struct FileVersion {
    inode: u64,
    /// Seconds and nanoseconds.
    change_time: (i64, i64),
    /// The mode, owner and group of each directory above the file.
    directories: Vec<[u32; 3]>,
}

/// What `users:` keeps until the end of a phase.
#[derive(Default)]
pub struct Accounts {
    /// The open promises, by [`Job::id`].
    pub applied: BTreeMap<(usize, usize), Applied>,
    /// This pass is a repetition: exactly the rules whose inputs have changed are due, whatever their locks say.
    pub is_repeated: bool,
    /// Accounts that were changed, each with the rule that did it. A rule is identified by its address in memory.
    pub changed: HashSet<(BString, usize)>,
    /// The key files of the rules, and the files from which they take keys and passwords.
    pub files: BTreeSet<PathBuf>,
    /// The password of each account, in case its file is removed after its use.
    pub hashes: HashMap<BString, (PathBuf, BString)>,
    /// The lists of revoked keys that sshd's configuration has named during the run.
    pub revocations: BTreeSet<PathBuf>,
    /// Patterns for the files of principals that it has named at the beginning.
    pub principals: Vec<PathBuf>,
    /// The sshd of this host, with the answers that it has given so far.
    pub sshd: Option<Sshd>,
}

/// The result of the last application of a rule.
pub struct Applied {
    pub job: Job,
    /// The account differed from the rule.
    pub differs: bool,
    /// In this run, the rule has changed at most the content of key files.
    pub is_reversible: bool,
    pub errors: Vec<UserError>,
    pub expected: Expected,
    pub inputs: Inputs,
    /// The inputs have changed since the rule was applied.
    pub is_outdated: bool,
}

/// What a rule relies on, as it was last seen.
#[derive(Default)]
pub struct Inputs {
    files: BTreeMap<PathBuf, Option<FileVersion>>,
    /// The file of `passwordfile=`. It may be removed after its use, so its removal does not count as a change.
    pub password_file: Option<PathBuf>,
    /// See [`super::database::Database::version_of`].
    pub account: Option<Digest>,
    /// The digest of the settings of sshd, if the rule has used them.
    pub sshd: Option<String>,
    /// Set if the rule lacks something that any later rule may provide. The value is the number of changes and failures of the run so far.
    /// When that number rises, the rule becomes due again.
    pub activity: Option<u64>,
}

impl Inputs {
    pub fn note_file(&mut self, path: &Path) {
        self.files.insert(path.into(), version(path));
    }

    pub fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.files.keys()
    }

    /// Records the present versions, and returns whether one has changed.
    pub fn refresh(&mut self, account: Option<Digest>, sshd: Option<&str>, activity: u64) -> bool {
        // With `|` instead of `||`, all four are recorded.
        update(&mut self.account, account)
            | update(&mut self.sshd, sshd.map(String::from))
            | update(&mut self.activity, Some(activity))
            | self.refresh_files()
    }

    pub fn refresh_files(&mut self) -> bool {
        let mut has_changed = false;
        for (path, seen) in &mut self.files {
            let current = version(path);
            let is_removed_password = current.is_none() && self.password_file.as_ref() == Some(path);
            has_changed |= *seen != current && !is_removed_password;
            *seen = current;
        }
        has_changed
    }
}

/// Stores `current` in `seen`, and returns whether that is a change. A value that the rule does not rely on, or that is unknown at
/// present, has not changed.
fn update<T: PartialEq>(seen: &mut Option<T>, current: Option<T>) -> bool {
    let (Some(seen), Some(current)) = (seen, current) else {
        return false;
    };
    let has_changed = *seen != current;
    *seen = current;
    has_changed
}

/// The version includes the permissions of the directories above the file, because a rule also corrects the mode of `~/.ssh`.
fn version(path: &Path) -> Option<FileVersion> {
    let path = path.canonicalize().ok()?;
    let meta = path.metadata().ok()?;
    let permissions = path
        .ancestors()
        .skip(1)
        .flat_map(Path::metadata)
        .map(|meta| [meta.mode(), meta.uid(), meta.gid()]);
    Some(FileVersion {
        inode: meta.ino(),
        change_time: (meta.ctime(), meta.ctime_nsec()),
        directories: permissions.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn each_change_of_a_file_counts_once() {
        let top = tempfile::tempdir().unwrap();
        let file = top.path().join("keys");
        let other = top.path().join("other");
        let mut inputs = Inputs::default();
        inputs.note_file(&file);

        let mut changes = || [(); 2].map(|()| inputs.refresh(None, None, 0));
        fs::write(&other, "").unwrap();
        assert_eq!(changes(), [false; 2]);
        fs::write(&file, "").unwrap();
        assert_eq!(changes(), [true, false]);
        fs::rename(&other, &file).unwrap();
        assert_eq!(changes(), [true, false]);
        fs::set_permissions(top.path(), Permissions::from_mode(0o777)).unwrap();
        assert_eq!(changes(), [true, false]);
        fs::remove_file(&file).unwrap();
        assert_eq!(changes(), [true, false]);
    }

    #[test]
    fn password_file_may_be_removed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut inputs = Inputs {
            password_file: Some(file.path().into()),
            ..Inputs::default()
        };
        inputs.note_file(file.path());
        drop(file);
        assert!(!inputs.refresh(None, None, 0));
    }

    #[test]
    fn only_what_a_rule_relies_on_counts() {
        let mut inputs = Inputs::default();
        assert!(!inputs.refresh(None, Some("a"), 1) && !inputs.refresh(None, Some("b"), 2));
        (inputs.sshd, inputs.activity) = (Some("b".into()), Some(2));
        assert!(inputs.refresh(None, Some("c"), 2) && inputs.refresh(None, Some("c"), 3));
        assert!(!inputs.refresh(None, None, 3));
    }
}
