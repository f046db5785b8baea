//! The account rules that a run has applied. Each is applied once, unless something that it relies on changes afterwards.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::BString;

use super::sshd::Sshd;
use super::{Expected, UserError};
use crate::rules::promise::Job;
use dsau_base::digest::Digest;

/// Inode and change time of a file, and mode, owner and group of each directory above it.
type FileVersion = ((u64, i64, i64), Vec<[u32; 3]>);

/// What `users:` keeps until the end of a phase.
#[derive(Default)]
pub struct Accounts {
    /// The open promises, by [`Job::id`].
    pub applied: BTreeMap<(usize, usize), Applied>,
    /// Only the rules with changed inputs are due in this pass, whatever their locks say.
    pub is_repeated: bool,
    /// Accounts that were changed, each with the address of the rule.
    pub changed: HashSet<(BString, usize)>,
    /// The key files of the rules, and the files from which they take keys and passwords.
    pub files: BTreeSet<PathBuf>,
    /// The password of each account, in case its file is removed after its use.
    pub hashes: HashMap<BString, (PathBuf, BString)>,
    /// The lists of revoked keys that sshd's configuration has named during the run.
    pub revocations: BTreeSet<PathBuf>,
    /// With the answers that it has given so far.
    pub sshd: Option<Sshd>,
}

/// The result of the last application of a rule.
pub struct Applied {
    pub job: Job,
    /// The account differed from the rule.
    pub differs: bool,
    /// In this run it has changed at most the content of key files.
    pub is_reversible: bool,
    pub errors: Vec<UserError>,
    pub expected: Expected,
    pub inputs: Inputs,
    /// Its inputs have changed.
    pub is_outdated: bool,
}

/// What a rule relies on, as it was last seen.
#[derive(Default)]
pub struct Inputs {
    files: BTreeMap<PathBuf, Option<FileVersion>>,
    /// Its removal is no change.
    pub password_file: Option<PathBuf>,
    pub account: Option<Digest>,
    /// The digest of the settings of sshd, if the rule has used them.
    pub sshd: Option<String>,
    /// If it lacks something that any later rule may provide: how many promises had changed something or failed.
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
        update(&mut self.account, account)
            | update(&mut self.sshd, sshd.map(String::from))
            | update(&mut self.activity, Some(activity))
            | self.refresh_files()
    }

    pub fn refresh_files(&mut self) -> bool {
        let mut has_changed = false;
        for (path, seen) in &mut self.files {
            let current = version(path);
            has_changed |= *seen != current && (current.is_some() || self.password_file.as_ref() != Some(path));
            *seen = current;
        }
        has_changed
    }
}

/// A value that the rule does not rely on, or that is unknown now, has not changed.
fn update<T: PartialEq>(seen: &mut Option<T>, current: Option<T>) -> bool {
    seen.as_mut()
        .zip(current)
        .is_some_and(|(seen, current)| std::mem::replace(seen, current) != *seen)
}

/// The directories count because a rule corrects the mode of `~/.ssh`.
fn version(path: &Path) -> Option<FileVersion> {
    let path = path.canonicalize().ok()?;
    let meta = path.metadata().ok()?;
    let permissions = path
        .ancestors()
        .skip(1)
        .flat_map(Path::metadata)
        .map(|meta| [meta.mode(), meta.uid(), meta.gid()]);
    Some(((meta.ino(), meta.ctime(), meta.ctime_nsec()), permissions.collect()))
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
