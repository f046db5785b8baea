//! Owners by name: a file of the user `app` belongs to `app` here, whatever the numbers are. Where this machine has no such
//! user, or the source has no name, the number counts; but a secret then belongs to root.

use std::collections::{BTreeSet, HashMap};

use bstr::{BStr, BString, ByteSlice};

use super::context::Item;
use crate::owner;
use dsau_transfer::fsx::{Entry, Source, SourceError};

/// Replaces the numbers of the source by those of this machine. 0 is root everywhere.
pub(super) fn translate(source: &mut dyn Source, items: &mut [Item]) -> Result<(), SourceError> {
    let ids = |of: fn(&Entry) -> u32| -> Vec<u32> {
        let ids: BTreeSet<u32> = items.iter().map(|item| of(&item.entry)).filter(|id| *id != 0).collect();
        ids.into_iter().collect()
    };
    let (users, groups) = (ids(|entry| entry.uid), ids(|entry| entry.gid));
    if users.is_empty() && groups.is_empty() {
        return Ok(());
    }
    let names = source.owner_names(&users, &groups)?;
    let (users, groups) = (local_ids(names.users, owner::uid), local_ids(names.groups, owner::gid));
    for item in items {
        let entry = &mut item.entry;
        let (uid, gid) = if entry.is_secret() {
            (0, 0)
        } else {
            (entry.uid, entry.gid)
        };
        entry.uid = users.get(&entry.uid).copied().unwrap_or(uid);
        entry.gid = groups.get(&entry.gid).copied().unwrap_or(gid);
    }
    Ok(())
}

/// The numbers here, by those of the source.
fn local_ids(names: Vec<(u32, BString)>, find: fn(&BStr) -> Result<u32, String>) -> HashMap<u32, u32> {
    let names = names.into_iter();
    names
        .filter_map(|(id, name)| Some((id, find(name.as_bstr()).ok()?)))
        .collect()
}
