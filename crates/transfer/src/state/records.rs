//! The content of the state files. Field names are part of the file format.
//!
//! A *promise* is one rule of the policy, which a run finds kept, repairs, or fails to repair.

use std::collections::BTreeMap;

use super::files;
use bstr::ByteSlice;
use dsau_base::text::counted;
use serde::{Deserialize, Serialize};

/// Escapes a name of any bytes reversibly, as a key of a JSON object.
pub fn key_of(name: &[u8]) -> String {
    let is_literal = |byte: &u8| byte.is_ascii_graphic() && *byte != b'\\';
    match name.to_str() {
        Ok(text) if name.iter().all(is_literal) => text.into(),
        _ => name.escape_bytes().to_string(),
    }
}

/// The file `promises`: when each promise was last checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promises {
    /// By promise, in seconds since the epoch.
    pub last: BTreeMap<String, i64>,
}

impl Promises {
    /// The file's name in the store.
    pub const FILE: &'static str = files::PROMISES;
    /// The cache file with the last results of promises.
    pub const RESULTS: &'static str = "results";

    /// Merges the later times of another run and removes entries older than `oldest`.
    pub fn merge(&mut self, other: &Promises, oldest: i64) {
        for (key, at) in &other.last {
            let mine = self.last.entry(key.clone()).or_insert(*at);
            *mine = (*mine).max(*at);
        }
        self.last.retain(|_, at| *at >= oldest);
    }
}

/// The file `digests`: checksums of watched files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// Path (see [`key_of`]) → algorithm → digest in hexadecimal.
    pub files: BTreeMap<String, BTreeMap<String, String>>,
}

impl Digests {
    /// The file's name in the store.
    pub const FILE: &'static str = files::DIGESTS;
}

/// The file `classes`: persistent classes (`SetState`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Classes {
    /// Class → its end, in seconds since the epoch.
    pub until: BTreeMap<String, i64>,
}

impl Classes {
    /// The file's name in the store.
    pub const FILE: &'static str = files::CLASSES;

    /// The classes that have not ended.
    pub fn holding(&self, now: i64) -> impl Iterator<Item = &str> {
        self.until
            .iter()
            .filter(move |(_, until)| **until > now)
            .map(|(class, _)| class.as_str())
    }

    /// Sets a class for some minutes. `preserve`: a class that is set keeps its end.
    pub fn set(&mut self, class: &str, now: i64, minutes: i64, preserve: bool) {
        let running = self.until.get(class).is_some_and(|until| *until > now);
        if !(preserve && running) {
            self.until.insert(class.to_string(), now + minutes * 60);
        }
        self.until.retain(|_, until| *until > now);
    }
}

/// The file `generation`: the policy that this machine runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CurrentPolicy {
    /// Its digest, hexadecimal; empty: no policy was valid yet.
    pub id: String,
    /// Its first use, in seconds since the epoch.
    pub since: i64,
    /// `cfinputs_version`; may be empty.
    pub version: String,
}

impl CurrentPolicy {
    /// The file's name in the store.
    pub const FILE: &'static str = files::CURRENT_POLICY;
    /// Digits of `id`.
    pub const ID: usize = 12;
    /// Bytes of the version that are kept.
    pub const VERSION: usize = 100;
}

/// The file `runs`: the results of the last runs, the newest last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runs {
    /// At most [`Runs::MAX`].
    pub runs: Vec<RunSummary>,
}

/// The result of one run of the agent. Each promise is counted once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSummary {
    /// In seconds since the epoch.
    pub began: i64,
    /// The duration.
    pub millis: u64,
    /// The process of the agent.
    pub pid: u32,
    /// `cfinputs_version` (see [`key_of`]).
    pub version: Option<String>,
    /// Exit status.
    pub status: u8,
    /// The policy sets `DryRun`. A run with `-n` is not recorded.
    pub dry: bool,
    /// Promises that needed no change.
    pub kept: u64,
    /// Promises that were repaired, or would have been in a dry run.
    pub repaired: u64,
    /// Promises that could not be repaired.
    pub failed: u64,
    /// Promises that were not checked: checked recently, excluded by an option, or not for this machine.
    pub skipped: u64,
}

impl Runs {
    /// The file's name in the store.
    pub const FILE: &'static str = files::RUNS;
    /// Runs in the file.
    pub const MAX: usize = 100;

    /// Adds a run and drops the oldest if there are too many.
    pub fn add(&mut self, run: RunSummary) {
        self.runs.push(run);
        let old = self.runs.len().saturating_sub(Runs::MAX);
        self.runs.drain(..old);
    }
}

impl RunSummary {
    /// The number of all promises.
    pub fn promises(&self) -> u64 {
        self.kept + self.repaired + self.failed + self.skipped
    }
}

/// `12 promises: 10 kept, 1 repaired, 1 failed, 0 skipped, in 0.123 s`
impl std::fmt::Display for RunSummary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}: {} kept, {} repaired, {} failed, {} skipped, in {}.{:03} s",
            counted(self.promises(), "promise"),
            self.kept,
            self.repaired,
            self.failed,
            self.skipped,
            self.millis / 1000,
            self.millis % 1000
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preserved_class_keeps_its_end() {
        let mut classes = Classes::default();
        classes.set("a", 0, 10, true);
        classes.set("a", 300, 10, true);
        assert_eq!(classes.until["a"], 600);
        classes.set("a", 300, 10, false);
        assert_eq!(classes.until["a"], 900);
        assert_eq!(classes.holding(899).count(), 1);
        assert_eq!(classes.holding(900).count(), 0);
    }

    #[test]
    fn keys_are_unique_for_any_bytes() {
        assert_ne!(key_of(b"\xff"), key_of(b"\\xff"));
        assert_eq!(key_of(b"/etc/hosts"), "/etc/hosts");
    }

    #[test]
    fn merge_keeps_the_later_time() {
        let mut mine = Promises::default();
        mine.last.insert("a".into(), 5);
        mine.last.insert("old".into(), 1);
        let mut other = Promises::default();
        other.last.insert("a".into(), 9);
        mine.merge(&other, 2);
        assert_eq!(mine.last, BTreeMap::from([("a".to_string(), 9)]));
    }

    #[test]
    fn last_hundred_runs_are_kept() {
        let mut runs = Runs::default();
        for began in 0..103 {
            runs.add(RunSummary {
                began,
                ..RunSummary::default()
            });
        }
        assert_eq!((runs.runs.len(), runs.runs[0].began), (Runs::MAX, 3));
        assert_eq!(runs.runs[99].began, 102);
    }

    #[test]
    fn summary_is_one_line() {
        let run = RunSummary {
            kept: 10,
            repaired: 1,
            failed: 1,
            millis: 2045,
            ..RunSummary::default()
        };
        assert_eq!(
            run.to_string(),
            "12 promises: 10 kept, 1 repaired, 1 failed, 0 skipped, in 2.045 s"
        );
    }
}
