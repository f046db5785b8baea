//! The pauses of a host: while one lasts, runs change nothing. Their record stays until the first whole run after the last pause.
//!
//! There is one pause for each label or person. The record is the pause that lasts longest, with the others nested in it.

use std::fmt;
use std::io;
use std::path::Path;

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use super::files::PAUSE;
use super::store::encode;
use super::{Durability, Store};
use crate::fsx::Dir;
use dsau_base::log::clean;

/// The most characters of a reason or a label. The report to the master has room for no more.
const MAX_TEXT: usize = 200;

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("a reason has 1 to {MAX_TEXT} characters")]
pub struct PauseTextError;

/// One pause, or with `others` the record of all pauses. Times are in seconds since the epoch, by the clock of the host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pause {
    pub reason: String,
    /// Empty if it is not known; `since` is then 0.
    pub user: String,
    /// Names the work that the pause is for; empty for a person's own pause.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub label: String,
    pub since: i64,
    pub until: Option<i64>,
    /// The host was resumed, or the time is up.
    pub is_over: bool,
    /// The pauses of other persons. An expired one stays, so that the `--resume` of its owner does not end the pause of somebody else.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<Pause>,
}

impl Pause {
    /// Checks a reason or a label from a command line.
    pub fn valid_text(text: &str) -> Result<String, PauseTextError> {
        match text.trim().chars().count() {
            1..=MAX_TEXT => Ok(text.trim().into()),
            _ => Err(PauseTextError),
        }
    }

    /// The record of these pauses; `None` if there are none.
    pub fn of_all(mut pauses: Vec<Pause>) -> Option<Pause> {
        // From the shortest to the longest: pauses that are over, then those with an end by that end, and then those without one.
        pauses.sort_by_key(|pause| (!pause.is_over, pause.until.is_none(), pause.until));
        let longest = pauses.pop()?;
        Some(Pause {
            others: pauses,
            ..longest
        })
    }

    /// Each pause of this record by itself, the longest first.
    pub fn all(&self) -> Vec<Pause> {
        let alone = |pause: &Pause| Pause {
            others: Vec::new(),
            ..pause.clone()
        };
        [self].into_iter().chain(self.others.iter().rev()).map(alone).collect()
    }

    /// Ends the pauses whose time is up.
    pub fn expire(&mut self, now: i64) {
        self.is_over |= self.until.is_some_and(|until| until <= now);
        for other in &mut self.others {
            other.expire(now);
        }
    }

    /// The record in a state directory. One that cannot be read is a pause without an end.
    pub fn read(state: &Path, now: i64) -> Option<Pause> {
        let mut pause = match Store::peek::<Pause>(&state.join(PAUSE)) {
            Ok(pause) => pause?,
            // The error may concern the directory itself. The host counts as paused only if the record is known to exist.
            Err(_) if !state.join(PAUSE).exists() => return None,
            Err(_) => Pause {
                reason: "the reason was not recorded".into(),
                ..Pause::default()
            },
        };
        pause.expire(now);
        Some(pause)
    }

    /// The pause that is in effect.
    pub fn current(state: &Path, now: i64) -> Option<Pause> {
        Pause::read(state, now).filter(|pause| !pause.is_over)
    }

    /// Changes the pauses under the lock of the record, and returns the new record. If no pause is in effect, `change`
    /// starts from an empty list.
    pub fn update(state: &Path, now: i64, change: impl FnOnce(&mut Vec<Pause>)) -> io::Result<Option<Pause>> {
        let store = Store::open(state)?;
        let (dir, _lock) = store.lock(PAUSE)?;
        let mut pauses = Pause::current(state, now).map_or_default(|pause| pause.all());
        change(&mut pauses);
        let record = Pause::of_all(pauses);
        if let Some(record) = &record {
            store.write(&dir, PAUSE, &encode(record)?, Durability::Synced)?;
        }
        Ok(record)
    }

    /// Pauses the host without a reason or an end. The record is an empty file, which can be written even on a full disk.
    pub fn write_empty(state: &Path) -> io::Result<()> {
        let file = Dir::open(state)?.open_or_create(PAUSE.as_bytes().as_bstr(), 0o600)?;
        file.set_len(0)?;
        file.sync_all()
    }

    /// Removes the record if `is_obsolete` holds for it.
    pub fn remove_if(state: &Path, now: i64, is_obsolete: impl Fn(&Pause) -> bool) -> io::Result<()> {
        let store = Store::open(state)?;
        let _lock = store.lock(PAUSE)?;
        match Pause::read(state, now) {
            Some(pause) if is_obsolete(&pause) => store.remove(PAUSE),
            _ => Ok(()),
        }
    }
}

/// `paused by ann at 2026-12-01 09:30 UTC until 2026-12-01 11:30 UTC: the disk is full`, and the same for the others that
/// are in effect.
impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |at: i64| {
            let at = jiff::Timestamp::from_second(at).unwrap_or_default();
            at.to_zoned_datetime(jiff::tz::TimeZone::system())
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
        write!(f, ": {}", clean(&self.reason))?;
        self.others
            .iter()
            .rev()
            .filter(|other| !other.is_over)
            .try_for_each(|other| write!(f, "; {other}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_ends_only_at_its_time() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path();
        let until = Some(100);
        assert_eq!(Pause::read(state, 0), None);
        let pause = |until| Pause {
            until,
            ..Pause::default()
        };
        let record = Pause::update(state, 0, |pauses| {
            pauses.extend([pause(Some(50)), pause(until), pause(Some(70))])
        });
        assert_eq!(record.unwrap().unwrap().until, until);
        assert_eq!(
            Pause::current(state, 60).unwrap().to_string().matches("paused").count(),
            2
        );
        Pause::remove_if(state, 99, |pause| pause.is_over).unwrap();
        assert!(Pause::current(state, 99).is_some() && Pause::current(state, 100).is_none());
        Pause::write_empty(state).unwrap();
        assert!(Pause::current(state, i64::MAX).is_some());
    }
}
