//! Accepts the changes of services that share files in one step.
//!
//! Their journals are cleared one after the other. If only some were, a later revert would take a shared file back to a version
//! that no longer fits the files of the others. So the services are listed first, and a listed journal counts as cleared.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use super::DIR;
use crate::changes::undo::{Journal, Scope};
use dsau_transfer::state::Store;
use dsau_transfer::state::files::ACCEPTED_SERVICES;

type Keys = BTreeSet<String>;

/// Lists the services as accepted, before their journals are cleared.
pub fn begin(state: &Path, keys: &Keys) -> io::Result<()> {
    Store::open(state)?.update(ACCEPTED_SERVICES, |listed: &mut Keys| {
        listed.extend(keys.iter().cloned())
    })
}

/// Takes the services off the list, after their journals are cleared.
pub fn end(state: &Path, keys: &Keys) -> io::Result<()> {
    Store::open(state)?.update(ACCEPTED_SERVICES, |listed: &mut Keys| {
        listed.retain(|key| !keys.contains(key))
    })
}

/// Completes an interrupted commit for one service. To be called before its journal records anything new.
pub fn resume(state: &Path, key: &str) -> io::Result<()> {
    let is_listed = || Store::load::<Keys>(&state.join(ACCEPTED_SERVICES)).contains(key);
    if !is_listed() {
        return Ok(());
    }
    let journal = Journal::new(state.join(DIR).join(key), Scope::Below(Vec::new()));
    journal.lock()?;
    // The agent that held the lock may have completed it.
    if is_listed() {
        journal.clear()?;
    }
    end(state, &[key.into()].into())
}
