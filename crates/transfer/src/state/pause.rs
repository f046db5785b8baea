//! The pause of a host: while it lasts, runs change nothing. Its record stays until the first whole run after it.

use std::fmt;
use std::io;
use std::path::Path;

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use super::store::encode;
use super::{Durability, Store};
use crate::fsx::Dir;
use dsau_base::log::clean;

const FILE: &str = "paused";

/// Times are in seconds since the epoch, by the clock of the host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pause {
    pub reason: String,
    /// Empty if it is not known, as is `since` with 0.
    pub user: String,
    pub since: i64,
    pub until: Option<i64>,
    /// The host was resumed, or the time is up.
    pub is_over: bool,
}

impl Pause {
    /// The record in a state directory. One that cannot be read is a pause without an end.
    pub fn read(state: &Path, now: i64) -> Option<Pause> {
        let mut pause = match Store::peek::<Pause>(&state.join(FILE)) {
            Ok(pause) => pause?,
            // The directory itself may be what cannot be read.
            Err(_) => state.join(FILE).exists().then(|| Pause {
                reason: "the reason was not recorded".into(),
                ..Pause::default()
            })?,
        };
        pause.is_over |= pause.until.is_some_and(|until| until <= now);
        Some(pause)
    }

    /// The pause that is in effect.
    pub fn current(state: &Path, now: i64) -> Option<Pause> {
        Pause::read(state, now).filter(|pause| !pause.is_over)
    }

    /// Replaces the record.
    pub fn write(&self, state: &Path) -> io::Result<()> {
        let store = Store::open(state)?;
        let (dir, _lock) = store.lock(FILE)?;
        store.write(&dir, FILE, &encode(self)?, Durability::Synced)
    }

    /// Pauses without a reason or an end, by an empty file, which even a full disk takes.
    pub fn write_empty(state: &Path) -> io::Result<()> {
        let file = Dir::open(state)?.open_or_create(FILE.as_bytes().as_bstr(), 0o600)?;
        file.set_len(0)?;
        file.sync_all()
    }

    /// Removes the record if `is_obsolete` holds for it.
    pub fn remove_if(state: &Path, now: i64, is_obsolete: impl Fn(&Pause) -> bool) -> io::Result<()> {
        let store = Store::open(state)?;
        let _lock = store.lock(FILE)?;
        match Pause::read(state, now) {
            Some(pause) if is_obsolete(&pause) => store.remove(FILE),
            _ => Ok(()),
        }
    }
}

/// `paused by ann at 2026-12-01 09:30 UTC until 2026-12-01 11:30 UTC: the disk is full`
impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |at: i64| {
            let at = jiff::Timestamp::from_second(at).unwrap_or_default();
            at.to_zoned(jiff::tz::TimeZone::system())
                .strftime("%F %R %Z")
                .to_string()
        };
        f.write_str("paused")?;
        if !self.user.is_empty() {
            write!(f, " by {} at {}", clean(&self.user), time(self.since))?;
        }
        if let Some(until) = self.until {
            write!(f, " until {}", time(until))?;
        }
        write!(f, ": {}", clean(&self.reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_ends_only_at_its_time() {
        let dir = tempfile::tempdir().unwrap();
        let (state, until) = (dir.path(), Some(100));
        assert_eq!(Pause::read(state, 0), None);
        Pause {
            until,
            ..Pause::default()
        }
        .write(state)
        .unwrap();
        Pause::remove_if(state, 99, |pause| pause.is_over).unwrap();
        assert!(Pause::current(state, 99).is_some() && Pause::current(state, 100).is_none());
        Pause::write_empty(state).unwrap();
        assert!(Pause::current(state, i64::MAX).is_some());
    }
}
