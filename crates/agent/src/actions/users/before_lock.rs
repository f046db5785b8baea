//! Locking an account (`state=locked`) overwrites its expiry date and locks its password. The old state of both is kept here, so that
//! `state=present` can restore it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::UserError;
use crate::Run;
use crate::accounts::database::Account;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::LOCKED_ACCOUNTS;

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct BeforeLock {
    /// A renamed account is found by its user ID.
    pub uid: u32,
    /// The expiry date, in days since the epoch.
    pub expiry: Option<i64>,
    pub is_password_locked: bool,
}

type ByName = BTreeMap<String, BeforeLock>;

impl BeforeLock {
    pub fn read(run: &Run<'_>, account: &Account) -> Result<BeforeLock, UserError> {
        let path = run.query.paths.state().join(LOCKED_ACCOUNTS);
        let all = Store::peek::<ByName>(&path)
            .map_err(UserError::file(&path))?
            .unwrap_or_default();
        let by_uid = || all.values().find(|before| before.uid == account.uid);
        Ok(all
            .get(&account.name.to_string())
            .or_else(by_uid)
            .copied()
            .unwrap_or_default())
    }

    /// Stores the state for an account. Saving the default removes the entry.
    pub fn save(self, run: &Run<'_>, account: &Account) -> Result<(), UserError> {
        let is_known = BeforeLock::read(run, account).is_ok_and(|known| known == self);
        if is_known {
            return Ok(());
        }
        let Some(store) = run.effects.state.store() else {
            return Ok(());
        };

        let saved = store.update(LOCKED_ACCOUNTS, |all: &mut ByName| {
            // The account may have an entry under an earlier name.
            all.retain(|_, before| before.uid != account.uid);
            all.insert(account.name.to_string(), self);
            all.retain(|_, before| *before != BeforeLock::default());
        });
        saved.map_err(UserError::file(&store.dir().join(LOCKED_ACCOUNTS)))
    }
}
