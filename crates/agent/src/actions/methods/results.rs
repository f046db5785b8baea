//! The state of methods between runs: their last results, calls that wait for an answer, and calls of other hosts that were
//! answered. While a call is locked, its last result counts.

use std::collections::{BTreeMap, BTreeSet};

use bstr::{BString, ByteVec};
use serde::{Deserialize, Serialize};

use super::method_rule::MethodRule;
use crate::Run;
use dsau_transfer::state::{files, key_of};

/// Seconds after which a result is dropped: 90 days.
const FORGET: i64 = 90 * 24 * 3600;
/// Only this many of the newest results are kept. Otherwise calls with changing arguments would fill the disk.
const MAX_RESULTS: usize = 10_000;
/// The most bytes of results.
const MAX_BYTES: usize = 16 << 20;

/// Variables and classes of one call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MethodResult {
    pub vars: Vec<(BString, BString)>,
    pub classes: Vec<BString>,
}

/// The file `methods`. Bytes are escaped by [`key_of`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Methods {
    /// Last results by the key of the call.
    pub given: BTreeMap<String, StoredResult>,
    /// Calls in `rpc_out` that wait for an answer, by the key of the call.
    #[serde(default)]
    pub waiting: BTreeMap<String, PendingCall>,
    /// Calls of other hosts that ran here, by digest: the time when they expire, in seconds since the epoch.
    #[serde(default)]
    pub answered: BTreeMap<String, i64>,
    /// The keys of the calls on this host that have failed the last time.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failed: BTreeSet<String>,
}

/// A call on another host without an answer so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingCall {
    pub digest: String,
    pub file: String,
    pub server: String,
    /// The directory in which the server leaves the answer.
    pub reply_to: String,
    /// Seconds since the epoch.
    pub until: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredResult {
    at: i64,
    vars: Vec<(String, String)>,
    classes: Vec<String>,
}

impl Methods {
    pub const FILE: &'static str = files::METHODS;

    /// Adds a result, and drops old and surplus ones.
    fn add(&mut self, key: &str, kept: StoredResult, now: i64) {
        self.given.insert(key.to_string(), kept);
        self.given.retain(|_, kept| kept.at > now - FORGET);

        // The time, size and key of each result, the newest first.
        let mut results: Vec<(i64, usize, &String)> = self
            .given
            .iter()
            .map(|(key, kept)| (kept.at, key.len() + kept.size(), key))
            .collect();
        results.sort_unstable_by(|a, b| b.cmp(a));

        let mut bytes = 0;
        let mut gone = Vec::new();
        for (index, (_, size, key)) in results.into_iter().enumerate() {
            bytes += size;
            if index >= MAX_RESULTS || bytes > MAX_BYTES {
                gone.push(key.clone());
            }
        }

        for key in gone {
            self.given.remove(&key);
        }
    }
}

impl StoredResult {
    fn new(given: &MethodResult, at: i64) -> StoredResult {
        StoredResult {
            at,
            vars: given
                .vars
                .iter()
                .map(|(name, value)| (key_of(name), key_of(value)))
                .collect(),
            classes: given.classes.iter().map(|class| key_of(class)).collect(),
        }
    }

    fn size(&self) -> usize {
        self.vars
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .chain(self.classes.iter().map(String::len))
            .sum()
    }

    /// The stored variables and classes that the rule still names.
    fn requested_by(&self, rule: &MethodRule) -> MethodResult {
        let bytes = |text: &String| BString::from(Vec::unescape_bytes(text));
        let vars = self.vars.iter().map(|(name, value)| (bytes(name), bytes(value)));
        MethodResult {
            vars: vars.filter(|(name, _)| rule.vars.contains(name)).collect(),
            classes: self
                .classes
                .iter()
                .map(bytes)
                .filter(|class| rule.classes.contains(class))
                .collect(),
        }
    }
}

pub fn remember(run: &mut Run<'_>, rule: &MethodRule, given: &MethodResult) {
    let now = run.query.now.timestamp().as_second();
    change(run, |methods| {
        methods.add(&rule.key, StoredResult::new(given, now), now)
    });
}

/// Sets variables and classes of the last result.
pub fn recall(run: &mut Run<'_>, rule: &MethodRule) {
    let Some(store) = run.effects.state.store().cloned() else {
        return;
    };
    if let Ok((methods, _)) = store.read::<Methods>(Methods::FILE)
        && let Some(kept) = methods.given.get(&rule.key)
    {
        super::bind(run, rule, &kept.requested_by(rule));
    }
}

pub fn has_failed(run: &Run<'_>, rule: &MethodRule) -> bool {
    let read = run
        .effects
        .state
        .store()
        .and_then(|store| store.read::<Methods>(Methods::FILE).ok());
    read.is_some_and(|(methods, _)| methods.failed.contains(&rule.key))
}

/// Records whether the last call has failed. The file is written only if that changes.
pub fn note_outcome(run: &mut Run<'_>, rule: &MethodRule, is_failure: bool) {
    if has_failed(run, rule) != is_failure {
        change(run, |methods| {
            // The stored outcome is the opposite one, so toggle it.
            let had_failed = methods.failed.remove(&rule.key);
            if !had_failed && methods.failed.len() < MAX_RESULTS {
                methods.failed.insert(rule.key.clone());
            }
        });
    }
}

pub fn waiting(run: &Run<'_>, key: &str) -> Option<PendingCall> {
    let (methods, _) = run.effects.state.store()?.read::<Methods>(Methods::FILE).ok()?;
    methods.waiting.get(key).cloned()
}

pub(crate) fn answered(run: &Run<'_>) -> Result<BTreeMap<String, i64>, String> {
    let store = run.effects.state.store().ok_or("no state directory is available")?;
    let (methods, _) = store
        .read::<Methods>(Methods::FILE)
        .map_err(|error| error.to_string())?;
    Ok(methods.answered)
}

/// As [`try_change`]; an error is only reported.
fn change(run: &mut Run<'_>, change: impl FnOnce(&mut Methods)) {
    if run.effects.state.writable_store().is_none() {
        return;
    }
    if let Err(why) = try_change(run, change) {
        run.effects
            .report
            .error(format_args!("Cannot record the results of methods: {why}"));
    }
}

/// Changes the file. After an error the call must not run.
pub(crate) fn try_change(run: &mut Run<'_>, change: impl FnOnce(&mut Methods)) -> Result<(), String> {
    let store = run
        .effects
        .state
        .writable_store()
        .cloned()
        .ok_or("no state directory is available")?;
    store.update(Methods::FILE, change).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_results_are_kept() {
        let of = |size: usize, at| StoredResult {
            at,
            vars: vec![("v".into(), "x".repeat(size))],
            classes: Vec::new(),
        };
        let mut methods = Methods::default();
        for at in 0..40 {
            methods.add(&format!("call {at}"), of(1 << 20, at), at);
        }

        let mut ages: Vec<i64> = methods.given.values().map(|kept| kept.at).collect();
        ages.sort_unstable();
        assert_eq!((ages.len(), ages.first(), ages.last()), (15, Some(&25), Some(&39)));
        methods.given = (0..MAX_RESULTS as i64 + 5)
            .map(|at| (format!("{at}"), of(1, at)))
            .collect();
        methods.add("new", of(1, FORGET), FORGET);
        assert_eq!(methods.given.len(), MAX_RESULTS);
        assert!(methods.given.contains_key("new") && !methods.given.contains_key("5"));
    }
}
