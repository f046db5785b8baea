//! The journal of a policy update. New policy files are installed together or not at all: each is complete under a temporary name
//! before the first is renamed into place, and the renames are written down here. If a run is killed between two of them, the next run
//! completes them before it reads any policy.

use std::io;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice, ByteVec};
use serde::{Deserialize, Serialize};

use crate::reporting::report::Report;
use crate::rules::promise::BytesPath;
use dsau_transfer::fsx::Dir;
use dsau_transfer::state::files::POLICY_JOURNAL;
use dsau_transfer::state::{Store, key_of};

/// A rename within one directory. Bytes are escaped by [`key_of`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rename {
    dir: String,
    temp: String,
    name: String,
}

/// The content of the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Journal {
    steps: Vec<Rename>,
}

impl Rename {
    pub fn new(dir: &Path, temp: &BStr, name: &BStr) -> Rename {
        Rename {
            dir: key_of(dir.as_os_str().as_encoded_bytes()),
            temp: key_of(temp),
            name: key_of(name),
        }
    }

    /// Makes the rename, unless the killed run did.
    fn complete(&self) -> io::Result<()> {
        let bytes = |text: &str| BString::from(Vec::unescape_bytes(text));
        let dir = Dir::open(bytes(&self.dir).as_path())?;
        let temp = bytes(&self.temp);
        let name = bytes(&self.name);
        if dir.look(temp.as_bstr())?.is_some() {
            dir.rename(temp.as_bstr(), &dir, name.as_bstr())?;
            dir.sync()?;
        }
        Ok(())
    }
}

/// The journal in the state directory.
#[derive(Debug)]
pub struct PolicyJournal(Store);

impl PolicyJournal {
    pub fn new(store: Store) -> PolicyJournal {
        PolicyJournal(store)
    }

    /// Writes down the renames that are about to be made. From here on a killed update is completed.
    pub fn begin(&self, renames: Vec<Rename>) -> io::Result<()> {
        let pending = Journal { steps: renames };
        self.0
            .update(POLICY_JOURNAL, |old: &mut Journal| *old = pending)
            .map(|_| ())
    }

    /// Clears the journal, because all renames are done, or because those that were done are about to be rolled back.
    pub fn clear(&self) -> io::Result<()> {
        self.0.remove(POLICY_JOURNAL)
    }
}

/// Completes the update that a killed run left in the journal. Must come before any policy is read.
pub fn recover(store: &Store, report: &mut Report<'_>) {
    let (pending, _) = match store.read::<Journal>(POLICY_JOURNAL) {
        Ok(read) => read,
        Err(error) => {
            return report.error(format_args!(
                "Cannot read {}: {error}",
                store.dir().join(POLICY_JOURNAL).display()
            ));
        }
    };

    if pending.steps.is_empty() {
        return;
    }
    report.verbose("The last update of the policy was interrupted; completing it");

    for rename in &pending.steps {
        if let Err(error) = rename.complete() {
            report.error(format_args!(
                "Cannot complete the update of {} in {}: {error}",
                rename.name, rename.dir
            ));
        }
    }

    if let Err(error) = store.remove(POLICY_JOURNAL) {
        report.error(format_args!(
            "Cannot remove {}: {error}",
            store.dir().join(POLICY_JOURNAL).display()
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::reporting::report::Levels;
    use crate::reporting::report::testing::Lines;
    use dsau_transfer::fsx::{FileAttributes, StagedFile};

    #[test]
    fn interrupted_update_is_completed() {
        let top = tempfile::tempdir().unwrap();
        let inputs = top.path().join("inputs");
        std::fs::create_dir(&inputs).unwrap();
        let dir = Dir::open(&inputs).unwrap();
        let mut renames = Vec::new();
        for name in ["a", "b"] {
            std::fs::write(inputs.join(name), "old").unwrap();
            let mut staged = StagedFile::new(&dir).unwrap();
            staged.write_all(b"new").unwrap();
            let temp = staged.stage(name.into(), &FileAttributes::default()).unwrap();
            renames.push(Rename::new(&inputs, temp.as_bstr(), name.into()));
        }

        let store = Store::open(&top.path().join("state")).unwrap();
        PolicyJournal::new(store.clone()).begin(renames.clone()).unwrap();
        // Killed after the first rename.
        renames[0].complete().unwrap();
        let mut lines = Lines::default();
        recover(&store, &mut Report::new(&mut lines, "p", Levels::default()));
        for name in ["a", "b"] {
            assert_eq!(std::fs::read(inputs.join(name)).unwrap(), b"new");
        }
        assert_eq!(dir.names().unwrap(), ["a", "b"]);
        assert_eq!(
            store.read::<Journal>(POLICY_JOURNAL).unwrap(),
            (Journal::default(), None)
        );
    }
}
