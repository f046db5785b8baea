//! The copies of secrets in the journals of revisions. Each function takes journals that follow each other, the oldest first.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io;

use super::{Journal, OldContent, Undo, UndoStore, hex};
use dsau_transfer::state::key_of;

/// The digests of the contents that the journals have brought to these escaped paths. What the host had before them, or what somebody has
/// written between two runs, is left out, even if a revert has written it again.
/// A delivered content that somebody has put back still counts.
pub fn delivered_contents(journals: &[Journal], paths: &BTreeSet<String>) -> BTreeSet<String> {
    if paths.is_empty() {
        return BTreeSet::new();
    }

    let mut written = BTreeSet::new();
    let mut found = BTreeSet::new();
    let mut last_written = HashMap::new();
    for log in journals
        .iter()
        .flat_map(|journal| journal.logs(&Undo::default()).unwrap_or_default())
    {
        for change in log
            .changes()
            .filter(|change| !change.rights && paths.contains(&key_of(&change.path)))
        {
            let old = log.old_digest(change).map(|digest| hex(&digest));
            let new = change.after.digest().map(String::from);
            let expected = last_written.insert(change.path.clone(), new.clone()).flatten();
            if old != expected {
                found.extend(old.filter(|digest| !written.contains(digest)));
            }
            written.extend(new);
        }
    }
    &written - &found
}

/// Removes the saved contents with one of these digests from journals that are reverted together. The content before the first change of
/// each file stays, because that revert restores it.
pub fn remove_intermediate_contents(journals: &[Journal], digests: &BTreeSet<String>) -> io::Result<()> {
    let mut changed = HashSet::new();
    for journal in journals {
        let Some(store) = UndoStore::open(journal.dir())? else {
            continue;
        };
        for run in store.runs()? {
            // Nothing can be restored from a damaged log.
            let record = match store.record(run) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
                record => record?,
            };
            let mut originals = HashSet::new();
            for change in record.unwrap_or_default().changes {
                let is_first = !change.rights && changed.insert(change.location().clone());
                if is_first && let OldContent::Content(number) = change.keep {
                    originals.insert(number);
                }
            }
            store.remove_contents_of(run, digests, &originals)?;
        }
    }
    Ok(())
}
