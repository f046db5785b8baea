//! What earlier runs have seen of the units of a service. It is kept below /run, because a boot makes all of it void.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::unit::Unit;
use crate::services::decisions::status::Restarts;
use dsau_base::sys::Paths;
use dsau_transfer::state::{Durability, Store};

const DIR: &str = "/run/dsau-services";

/// The history of one service, which is the "it" of the comments below.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// The restart counters, by the names of the units.
    pub counters: BTreeMap<String, Counter>,
    /// A run has started or reloaded it, and no later run has found it still running.
    pub is_unproven: bool,
    /// Whether a oneshot has run with the current files; `None` if only systemd knows.
    pub has_run: Option<bool>,
    /// The invocation ID of a process that needs a restart: it runs with old files because it could not be restarted, or it still has the
    /// descriptors of a stopped socket. After any restart the ID no longer matches.
    pub outdated: Option<String>,
    /// The parts of a group that ran before a step which has not succeeded.
    pub parts: BTreeSet<String>,
    /// The units that need it, and that ran before a restart which has not succeeded.
    #[serde(default)]
    pub dependents: BTreeSet<String>,
    /// The changed sockets of a restart which has not succeeded.
    #[serde(default)]
    pub sockets: BTreeSet<String>,
    /// See [`Unit::has_forked_daemon`].
    #[serde(default)]
    pub has_forked_daemon: bool,
}

/// The restart counter of a unit when it was last started or found stable.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Counter {
    restarts: u64,
    invocation: String,
    /// On the monotonic clock.
    at: Duration,
}

/// The clock of systemd's timestamps.
pub fn monotonic_now() -> Duration {
    clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(Duration::ZERO, Duration::from)
}

impl Counter {
    pub fn of(unit: &Unit, now: Duration) -> Counter {
        Counter {
            restarts: unit.restarts(),
            invocation: unit.invocation().into(),
            at: now,
        }
    }
}

impl History {
    pub fn dir(paths: &Paths) -> PathBuf {
        paths.at(DIR)
    }

    /// A missing or damaged file is an empty history.
    pub fn read(dir: &Path, key: &str) -> History {
        Store::load(&dir.join(key))
    }

    pub fn write(&self, dir: &Path, key: &str) -> io::Result<()> {
        let replace = |history: &mut History| history.clone_from(self);
        Store::open(dir)?.update_as(key, Durability::Unsynced, replace)
    }

    /// The automatic restarts of a unit since its counter was recorded; `None` if there were none.
    pub fn restarts_of(&self, unit: &Unit, now: Duration) -> Option<Restarts> {
        let counter = self.counters.get(unit.id());
        let since = unit.active_since()?;
        let count = match counter {
            // systemd gives each start of a unit a new invocation ID, so this is still the same process.
            Some(old) if old.invocation == unit.invocation() => 0,
            Some(old) if old.restarts < unit.restarts() => unit.restarts() - old.restarts,
            // A start by a command has reset the counter.
            _ => unit.restarts(),
        };
        let divisor = u32::try_from(count).unwrap_or(u32::MAX);
        (count > 0).then(|| Restarts {
            count,
            uptime: now.saturating_sub(since),
            interval: counter.map(|old| since.saturating_sub(old.at) / divisor),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::managers::unit::example;

    #[test]
    fn only_recent_repeated_restarts_are_a_loop() {
        let unit = |restarts: u64, since: u64| {
            example(&format!(
                "Id=a.service,NRestarts={restarts},InvocationID={since},ActiveEnterTimestampMonotonic={since}000000"
            ))
        };
        let counter = Counter::of(&unit(5, 50), Duration::from_secs(100));
        let history = History {
            counters: [("a.service".into(), counter)].into(),
            ..History::default()
        };

        for (restarts, since, now, expected) in [
            (5, 50, 200, None),
            (0, 150, 200, None),
            (6, 190, 200, Some((1, false))),
            (9, 190, 200, Some((4, true))),
            (3, 190, 200, Some((3, true))),
            (9, 120, 200, Some((4, false))),
            (7, 3600, 3700, Some((2, false))),
        ] {
            let found = history.restarts_of(&unit(restarts, since), Duration::from_secs(now));
            assert_eq!(
                found.map(|found| (found.count, found.is_loop())),
                expected,
                "{restarts} {since}"
            );
        }
    }
}
