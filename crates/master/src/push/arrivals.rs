//! When the releases of a download have arrived, by the clock of the master. A release *arrives* with a push that has it, if the revision
//! before that push has not.
//!
//! Hosts learn these times from the entries of the members (`staging/unpacked`). Each file has the time of the push that brought its
//! content, so that it is the same on all hosts. The top tells a host whether it is behind, and so must not migrate.

use std::collections::BTreeMap;
use std::io;

use bstr::BString;

use crate::downloads::{self, DownloadStore, Index, Pinned, Tenure};
use crate::history::{TreeState, place_of};
use crate::staging::Staging;
use dsau_base::sys::clock;
use dsau_transfer::state::key_of;

/// The releases that a push has superseded: the key and the path of each, with its tenure before.
#[derive(Default)]
pub(super) struct Superseded(Vec<(String, String, Tenure)>);

fn downloads_of(staging: &Staging<'_>, tree: &TreeState) -> BTreeMap<BString, Pinned> {
    downloads::of_tree(staging.master(), tree, &staging.outline(tree))
        .into_iter()
        .filter_map(|(path, pinned)| Some((path, pinned.ok()?)))
        .collect()
}

/// Records the releases that arrive with this tree. To be called before any host can get it.
pub(super) fn record(staging: &Staging<'_>, frozen: &TreeState) -> io::Result<Superseded> {
    let mut superseded = Superseded::default();
    let pushed = downloads_of(staging, frozen);
    if pushed.is_empty() {
        return Ok(superseded);
    }

    let store = DownloadStore::of(staging.master());
    let now = i64::try_from(clock::now()).unwrap_or_default();
    let before = match staging.targets().newest_revision() {
        Some(revision) => downloads_of(staging, &staging.master().tree_or_empty(revision)),
        None => BTreeMap::new(),
    };
    for (path, Pinned { key, .. }) in &pushed {
        let place = key_of(path);
        let replaced = before.get(path).filter(|earlier| earlier.key != *key);
        let known = store.arrival(key);
        let is_new = known.is_none() || before.values().all(|earlier| earlier.key != *key);
        let has_stayed = before.get(path).is_some_and(|earlier| earlier.key == *key)
            && known.as_ref().is_some_and(|known| known.tenures.contains_key(&place));

        // No host of this push needs a download that could not be fetched.
        if !has_stayed && let Ok(Some(index)) = store.index(key) {
            let mut arrival = known.unwrap_or_default();
            if is_new {
                arrival.latest = now;
                arrival.earlier = replaced.map_or_default(|replaced| unchanged(&store, &index, &replaced.key));
            }
            arrival.tenures.entry(place.clone()).or_default().began = now;
            store.set_arrival(key, &arrival)?;
        }

        if let Some(replaced) = replaced
            && let Some(mut arrival) = store.arrival(&replaced.key)
            && let Some(tenure) = arrival.tenures.get_mut(&place)
        {
            superseded.0.push((replaced.key.clone(), place, *tenure));
            tenure.superseded = Some(now);
            store.set_arrival(&replaced.key, &arrival)?;
        }
    }
    Ok(superseded)
}

/// Records the order of `cfrun --rebuild` with its releases, if the tree of this push has one.
pub(super) fn record_rebuild(staging: &Staging<'_>, frozen: &TreeState, push: u64) -> io::Result<()> {
    let Some(rebuild) = &frozen.rebuild else { return Ok(()) };
    let store = DownloadStore::of(staging.master());
    for (path, Pinned { key, .. }) in downloads_of(staging, frozen) {
        if place_of(&path).is_some_and(|link| key_of(link) == rebuild.link)
            && let Some(mut arrival) = store.arrival(&key)
        {
            arrival.rebuilds.insert(push, rebuild.clone());
            store.set_arrival(&key, &arrival)?;
        }
    }
    Ok(())
}

/// The members of `index` that the release with the key `replaced` has too, each with its time there.
fn unchanged(store: &DownloadStore, index: &Index, replaced: &str) -> BTreeMap<String, i64> {
    let (Ok(Some(old_index)), Some(old_arrival)) = (store.index(replaced), store.arrival(replaced)) else {
        return BTreeMap::new();
    };
    index
        .iter()
        .filter(|(path, member)| old_index.get(*path) == Some(member))
        .map(|(path, _)| (path.clone(), old_arrival.time_of(path)))
        .collect()
}

impl Superseded {
    /// For a rollout that was withdrawn before any migration: the earlier releases still fit their databases.
    pub fn undo(&self, store: &DownloadStore) -> io::Result<()> {
        for (key, place, tenure) in self.0.iter().rev() {
            if let Some(mut arrival) = store.arrival(key) {
                arrival.tenures.insert(place.clone(), *tenure);
                store.set_arrival(key, &arrival)?;
            }
        }
        Ok(())
    }
}
