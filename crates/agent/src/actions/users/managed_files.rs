//! The files that decide who can log in. The revert of a service leaves them alone: it could bring back a revoked key.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use crate::undo::Scope;
use crate::{BytesPath, Job, Run};
use dsau_policy::Section;
use dsau_transfer::state::Store;

/// In the state directory: the key files that a service watches. The run that reverts may be another than the one that wrote.
const FILE: &str = "watched-key-files";

/// To be called for each key file of a rule, before it is changed.
pub(super) fn note_key_file(run: &mut Run<'_>, path: &Path) {
    if !run.effects.state.undo().is_watched(path) || !run.effects.accounts.key_files.insert(path.into()) {
        return;
    }
    if let Some(store) = run
        .effects
        .state
        .store()
        .filter(|store| !recorded(store).contains(path))
    {
        // A full disk must not prevent a revocation.
        let _ = store.update(FILE, |files: &mut BTreeSet<PathBuf>| files.insert(path.into()));
    }
}

fn recorded(store: &Store) -> BTreeSet<PathBuf> {
    Store::peek(&store.dir().join(FILE)).ok().flatten().unwrap_or_default()
}

/// The key files of accounts, and the files from which rules take keys and passwords.
pub fn managed_files(run: &Run<'_>) -> Scope {
    let query = &run.query;
    let mut files = run.effects.state.store().map(recorded).unwrap_or_default();
    files.extend(run.effects.accounts.key_files.iter().cloned());
    for rule in query.rules(Section::Users) {
        for object in query.iterate(rule.promiser.as_bstr()) {
            let job = Job {
                rule: rule.clone(),
                id: (0, 0),
                object,
                other: BString::default(),
            };
            let values = ["sshkeyfile", "passwordfile"].map(|attribute| query.values(&job, attribute));
            let names = values
                .iter()
                .flatten()
                .map(|value| BString::from(value.replace("%u", &job.object)));
            files.extend(names.map(|name| name.as_path().to_path_buf()));
        }
    }
    Scope::below(files.into_iter().filter(|path| path.is_absolute() && !path.is_dir()))
}
