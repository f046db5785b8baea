//! The files that decide who can log in. The revert of a service leaves them alone: it could bring back a revoked key.
//!
//! For example, the service sshd watches `/etc/ssh`, and one run both breaks `sshd_config` and removes a key from `/etc/ssh/keys/anna`.
//! The service then reverts the changes in its *journal*, but the key must stay removed. The links and renamed directories on the way to
//! the key file must stay as they are too, if reverting them would make the path lead to other content.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use super::key_lists::KeyLists;
use crate::accounts::Inputs;
use crate::changes::undo::{Journal, NetChange, Scope, resolve_parent};
use crate::services::links::Route;
use crate::{BytesPath, Job, Query, Run};
use dsau_base::sys::at;
use dsau_policy::Section;
use dsau_transfer::fsx::digest_of;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::{KEY_FILES, REVOCATIONS};

/// To be called for each key file of a rule, before it is changed.
pub(super) fn note_key_file(run: &mut Run<'_>, path: &Path) {
    record(run, KEY_FILES, path);
}

pub(super) fn note_revocations(run: &mut Run<'_>, lists: Vec<PathBuf>) {
    for path in lists {
        record(run, REVOCATIONS, &path);
        run.effects.accounts.revocations.insert(path);
    }
}

/// Adds a path to a list in the state directory, if a service of this or another agent may watch it.
fn record(run: &mut Run<'_>, list: &str, path: &Path) {
    if !run.has_other_agents() && !run.effects.state.undo().is_watched(path) {
        return;
    }
    if let Some(store) = run.effects.state.writable_store()
        && !recorded(store, list).contains(path)
    {
        // A full disk must not prevent a revocation.
        let _ = store.update(list, |files: &mut BTreeSet<PathBuf>| files.extend([path.into()]));
    }
}

/// Records the files that a rule is about to read.
pub(super) fn note_sources(run: &mut Run<'_>, job: &Job, inputs: &mut Inputs) {
    inputs.password_file = named_files(&run.query, job, "passwordfile").pop();
    for path in sources(&run.query, job) {
        if run.has_other_agents() {
            record(run, KEY_FILES, &path);
        }
        inputs.note_file(&path);
    }
}

/// The files from which a rule takes keys and a password.
fn sources(query: &Query<'_>, job: &Job) -> Vec<PathBuf> {
    ["sshkeyfile", "passwordfile"]
        .map(|attribute| named_files(query, job, attribute))
        .concat()
}

fn named_files(query: &Query<'_>, job: &Job, attribute: &str) -> Vec<PathBuf> {
    let path_of = |value: &BString| BString::from(value.replace("%u", &job.object)).as_path().to_path_buf();
    query.values(job, attribute).iter().map(path_of).collect()
}

fn recorded(store: &Store, list: &str) -> BTreeSet<PathBuf> {
    Store::load(&store.dir().join(list))
}

/// What a revert of `journal` must leave alone: the key files of accounts, sshd's lists of revoked keys, the files from which rules take
/// keys and passwords, and any other file whose ssh keys have changed.
pub fn managed_files(run: &Run<'_>, journal: &Journal) -> Scope {
    let query = &run.query;
    let mut files = recorded_key_files(run);
    let accounts = &run.effects.accounts;
    files.extend(accounts.files.iter().cloned());
    // A list of revoked keys is protected only if it exists. A missing one must come back, because without it sshd refuses all keys.
    files.extend(revocations(run).into_iter().filter(|path| path.exists()));
    files.extend(sources_of_all_rules(query));
    let changes = journal.net_changes(&Default::default()).unwrap_or_default();
    files.extend(KeyLists::of(&changes).kept(&changes, &Scope::below(accounts.principals.clone())));
    files.retain(|path| path.is_absolute() && !path.is_dir());

    // If `disable:` renames a file to one of the protected files, the old name is protected too. Otherwise a revert would restore the file
    // under its old name, and the rule would rename it again, which brings its old keys back.
    for rule in query.rules(Section::Disable) {
        let destination = rule.destination().map(|text| query.expand(text));
        for origin in query.iterate(rule.promiser.as_bstr()) {
            if let Some(destination) = &destination
                && files.contains(&origin.as_path().with_file_name(destination.as_path()))
            {
                files.insert(origin.as_path().into());
            }
        }
    }

    let old_links = journal.old_links();
    let moves = journal.moves();
    let paths_for = |file: &PathBuf| [protected(file, &old_links), protected_moves(file, &moves)].concat();
    Scope::below(files.iter().flat_map(paths_for))
}

fn revocations(run: &Run<'_>) -> BTreeSet<PathBuf> {
    let store = run.effects.state.store();
    &store.map_or_default(|store| recorded(store, REVOCATIONS)) | &run.effects.accounts.revocations
}

/// Has the revert of these changes restore the files of ssh keys without the keys that are revoked.
pub fn drop_revoked_keys(run: &Run<'_>, changes: &mut [NetChange]) {
    KeyLists::of(changes).filter(changes, &Scope::below(revocations(run)));
}

fn sources_of_all_rules(query: &Query<'_>) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for rule in query.rules(Section::Users) {
        for object in query.iterate(rule.promiser.as_bstr()) {
            let job = Job {
                rule: rule.clone(),
                id: (0, 0),
                object,
                other: BString::default(),
            };
            files.extend(sources(query, &job));
        }
    }
    files
}

/// To be called before a method runs. Records the files from which all rules of this policy take keys and passwords, so that the services
/// of the method do not revert a file that a later rule needs.
pub fn announce_sources(run: &mut Run<'_>) {
    for path in sources_of_all_rules(&run.query) {
        record(run, KEY_FILES, &path);
    }
}

/// The key files that any agent of this host has recorded.
pub fn recorded_key_files(run: &Run<'_>) -> BTreeSet<PathBuf> {
    run.effects
        .state
        .store()
        .map_or_default(|store| recorded(store, KEY_FILES))
}

/// The mode, owner and digest of a file.
fn state(path: &Path) -> Option<(u32, u32, [u8; 32])> {
    let meta = path.metadata().ok()?;
    Some((meta.mode(), meta.uid(), at::open_plain(path).and_then(digest_of).ok()?))
}

/// The renamed directories that a revert must not rename back, because the path `file` would then lead to another content, mode or
/// owner. `moves` are the renames in the journal, each with the old and the new path.
fn protected_moves(file: &Path, moves: &[(PathBuf, PathBuf)]) -> Vec<PathBuf> {
    let resolved = |path: &PathBuf| resolve_parent(path).unwrap_or_else(|| path.clone());
    let moves: Vec<_> = moves.iter().map(|(from, to)| (resolved(from), resolved(to))).collect();
    let route = Route::of(file);
    let is_above = |dir: &Path| route.links.iter().chain([&route.end]).any(|path| path.starts_with(dir));
    // What was at an old path is at the new one now. So the former file is found by treating each rename as a link.
    let as_links: BTreeMap<_, _> = moves
        .iter()
        .rev()
        .filter(|(from, _)| is_above(from))
        .map(|(from, to)| (from.clone(), Some(to.clone())))
        .collect();
    if as_links.is_empty() || state(&Route::with(file, &as_links).end) == state(&route.end) {
        return Vec::new();
    }

    // Renames may form a chain, as in a rotation: `keys` to `keys.old`, then `keys.new` to `keys`. If one end of a rename stays,
    // the other must stay too.
    let mut staying = BTreeSet::from_iter(as_links.into_keys());
    while let Some((from, to)) = moves
        .iter()
        .find(|(from, to)| staying.contains(from) != staying.contains(to))
    {
        staying.extend([from.clone(), to.clone()]);
    }
    Vec::from_iter(staying)
}

/// The files and links that a revert must leave alone, so that `path` keeps its content. `old_links` are those that it would restore.
fn protected(path: &Path, old_links: &BTreeMap<PathBuf, Option<PathBuf>>) -> Vec<PathBuf> {
    // A route has the links on the way to a file, and the file at its end.
    let now = Route::of(path);
    let before = Route::with(path, old_links);
    // Where a link has replaced a directory, the old file is no longer at its path.
    let is_old_file_in_place = Route::of(&before.end).links.is_empty();
    let old = if is_old_file_in_place { state(&before.end) } else { None };
    let is_same_file = now.end == before.end;
    let has_same_state = || old.is_some() && old == state(&now.end);
    if is_same_file || has_same_state() {
        // The old links lead to the same keys, so they may be restored. The files stay, and so do the unchanged links to files.
        let is_to_file = |link: &PathBuf| !link.is_dir() && !old_links.contains_key(link);
        return now
            .links
            .into_iter()
            .filter(is_to_file)
            .chain([now.end, before.end])
            .collect();
    }

    // The old links lead to other keys, so the changed links on both routes stay, and so does the file. A link to a directory is protected
    // together with all files behind it, because those files belong together: one of them may name the list of revoked keys.
    now.links
        .iter()
        .chain(&before.links)
        .filter(|link| old_links.contains_key(*link))
        .cloned()
        .chain([now.end.clone()])
        .collect()
}
