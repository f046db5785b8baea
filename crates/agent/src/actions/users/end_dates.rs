//! A lock replaces the date on which an account expires. That date is kept here until the lock is lifted.

use std::collections::BTreeMap;
use std::io;

use super::database::Account;
use crate::Run;
use dsau_transfer::state::Store;

/// In the state directory.
const FILE: &str = "account-end-dates";

/// Days since the epoch, by name and user ID.
type EndDates = BTreeMap<String, i64>;

fn key(account: &Account) -> String {
    format!("{}:{}", account.name, account.uid)
}

pub(super) fn saved(run: &Run<'_>, account: &Account) -> io::Result<Option<i64>> {
    let dates = Store::peek::<EndDates>(&run.query.paths.state().join(FILE))?;
    Ok(dates.and_then(|dates| dates.get(&key(account)).copied()))
}

pub(super) fn save(run: &Run<'_>, account: &Account, date: Option<i64>) -> io::Result<()> {
    let Some(store) = run.effects.state.store() else {
        return Ok(());
    };
    if saved(run, account).ok() == Some(date) {
        return Ok(());
    }
    let change = |dates: &mut EndDates| match date {
        Some(date) => dates.insert(key(account), date),
        None => dates.remove(&key(account)),
    };
    store.update(FILE, |dates| _ = change(dates)).map(drop)
}
