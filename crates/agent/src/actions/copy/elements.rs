//! A copy with a destination for each element of a list of values. A file that it created is removed with its element, unless
//! somebody has changed it since.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice, ByteVec};

use super::copied::{Copied, short};
use super::ledger;
use crate::{BytesPath, Job, Outcome, Run};
use dsau_policy::{Rule, Section};
use dsau_transfer::fsx::Place;
use dsau_transfer::state::{Store, key_of};

/// By destination. An entry outlasts its file, which a rollback may bring back.
type Entries = BTreeMap<String, Copied>;

/// The record of the set of a rule.
fn record_of(run: &Run<'_>, rule: &Rule) -> Option<(Store, String)> {
    let set = rule.origin.as_ref()?.set.as_ref()?;
    let store = Store::reading(&run.effects.state.store()?.dir().join(ledger::DIR));
    Some((store, format!("{}.elements", short(blake3::hash(set).as_bytes()))))
}

fn update(store: &Store, name: &str, path: &Path, change: impl Fn(&mut Copied)) -> io::Result<()> {
    let key = key_of(path.as_os_str().as_encoded_bytes());
    let before = store.read::<Entries>(name)?.0.remove(&key).unwrap_or_default();
    let mut entry = before.clone();
    change(&mut entry);
    if entry != before {
        Store::open(store.dir())?.update(name, |entries: &mut Entries| drop(entries.insert(key, entry)))?;
    }
    Ok(())
}

/// Before the file of an element is installed, with the digest of its content.
pub(super) fn note(run: &Run<'_>, job: &Job, path: &Path, digest: Option<[u8; 32]>) -> io::Result<()> {
    let Some((store, name)) = record_of(run, &job.rule).filter(|_| !run.effects.dry) else {
        return Ok(());
    };
    let is_new = path.symlink_metadata().is_err();
    update(&store, &name, path, |entry| {
        let is_inherited = entry.is_blank() && !is_new && was_created(&store, path);
        entry.note(is_new || is_inherited, digest)
    })
}

/// Whether any set has created a file. A set gets a new record when its rule is reworded.
fn was_created(store: &Store, path: &Path) -> bool {
    let key = key_of(path.as_os_str().as_encoded_bytes());
    let files = store
        .dir()
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .map(|file| file.path());
    files
        .filter(|file| file.extension().is_some_and(|extension| extension == "elements"))
        .filter_map(|file| Store::peek::<Entries>(&file).ok().flatten())
        .any(|entries| entries.get(&key).is_some_and(|entry| entry.created))
}

/// The copy of a tree provides these paths, so no set removes them any more. Returns the keys of those that a set has created.
pub(super) fn hand_over(
    run: &mut Run<'_>,
    paths: impl Iterator<Item = PathBuf> + Clone,
) -> io::Result<HashSet<String>> {
    let mut created = HashSet::new();
    let rules = run.query.rules(Section::Copy);
    let mut seen = HashSet::new();
    let sets = rules
        .iter()
        .filter(|rule| rule.origin.as_ref().is_some_and(|origin| seen.insert(&origin.set)));
    for (store, name) in Vec::from_iter(sets.filter_map(|rule| record_of(run, rule))) {
        let entries = store.read::<Entries>(&name)?.0;
        let keys = paths.clone().map(|path| key_of(path.as_os_str().as_encoded_bytes()));
        let taken = HashSet::<String>::from_iter(keys.filter(|key| entries.contains_key(key)));
        if !taken.is_empty() && !run.effects.dry {
            Store::open(store.dir())?.update(&name, |entries: &mut Entries| {
                entries.retain(|key, _| !taken.contains(key))
            })?;
        }
        created.extend(taken.iter().filter(|key| entries[*key].created).cloned());
        run.effects.former_elements.extend(taken);
    }
    Ok(created)
}

/// A tree no longer provides a path. If it is now the file of an element, the set removes it when the time comes.
pub(super) fn take_over(run: &Run<'_>, path: &Path, entry: &Copied) -> io::Result<bool> {
    let provides = |rule: &Rule| {
        let destinations = rule
            .attrs
            .all("destination")
            .flat_map(|attr| run.query.iterate(attr.value.as_bstr()));
        run.query.could_hold(&rule.class) && Vec::from_iter(destinations).iter().any(|to| to.as_path() == path)
    };
    let rules = run.query.rules(Section::Copy);
    let Some((store, name)) = rules
        .iter()
        .filter(|rule| provides(rule))
        .find_map(|rule| record_of(run, rule))
    else {
        return Ok(false);
    };
    if !run.effects.dry {
        update(&store, &name, path, |own| own.note(entry.created, None))?;
    }
    Ok(true)
}

/// Removes the files of the set that no rule has any more.
pub(super) fn remove_dropped(run: &mut Run<'_>, job: &Job) {
    let Some((store, name)) = record_of(run, &job.rule) else {
        return;
    };
    let rules = run.query.rules(Section::Copy);
    let rules = rules.iter().filter(|rule| run.query.could_hold(&rule.class));
    let destinations = rules.filter_map(|rule| rule.attrs.get("destination"));
    let destinations = destinations.flat_map(|attr| run.query.iterate(attr.value.as_bstr()));
    let wanted: HashSet<_> = destinations.map(|path| path.as_path().to_path_buf()).collect();
    let entries = store.read::<Entries>(&name).map(|(entries, _)| entries);
    for (key, entry) in entries.unwrap_or_default() {
        let path = BString::from(Vec::unescape_bytes(&key));
        let path = path.as_path();
        if wanted.contains(path) || run.effects.former_elements.contains(&key) {
            continue;
        }
        if let Err(error) = remove(run, job, (&store, &name), path, &entry) {
            run.effects
                .report
                .error(format_args!("Cannot remove {}: {error}", path.display()));
            run.record(job, Outcome::Failed);
        }
    }
}

fn remove(run: &mut Run<'_>, job: &Job, (store, name): (&Store, &str), path: &Path, entry: &Copied) -> io::Result<()> {
    let place = match Place::of(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => return Ok(()),
        place => place?,
    };
    if place.look()?.is_none() {
        return Ok(());
    }
    let is_removed = ledger::remove(
        run,
        job,
        (&place.dir, place.name(), path),
        entry,
        "is no longer in the list of its rule",
    )?;
    // The reason has been given once.
    if !is_removed && !run.effects.dry {
        let key = key_of(path.as_os_str().as_encoded_bytes());
        Store::open(store.dir())?.update(name, |entries: &mut Entries| drop(entries.remove(&key)))?;
    }
    Ok(())
}
