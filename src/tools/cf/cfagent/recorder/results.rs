//! The stored results of promises. A *promise* is a rule applied to one object, and its *lock* makes runs skip it for a while after it
//! was checked. A skipped promise keeps its results: if it had failed, it has not recovered, and if it copies, it has no newer files.
//!
//! So a result must last as long as the lock: only a run that checks the promise replaces it. A run *meets* a promise if it checks the
//! promise, or skips it because of its lock. A *whole* run is one of the entire policy.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use serde::{Deserialize, Serialize};

use dsau_master::fleet::{MAX_NOTES, PromiseNote, ReportedRevision, SourceDigest};
use dsau_transfer::state::Durability;

/// At most this many promises keep their results while no run meets them. Most such promises have been removed from the policy.
const MAX_UNMET: usize = 500;

/// The keys of all maps are the names of promises.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Results {
    pub failures: BTreeMap<String, PromiseNote>,
    /// The rule of each failure.
    pub rules: BTreeMap<String, String>,
    /// The failures after the first of a promise.
    pub further_failures: Vec<(String, PromiseNote)>,
    pub sources: BTreeMap<String, Vec<SourceDigest>>,
    pub revisions: BTreeMap<String, ReportedRevision>,
    /// See [`dsau_master::fleet::RunReport::classes`].
    pub classes: Vec<String>,
    /// The promises that the last whole run did not meet, those that were met most recently first.
    unmet: Vec<String>,
    /// Failed promises that need not run again: they run only if another promise defines a class, and at its last check it did not.
    pub unneeded: BTreeSet<String>,
}

/// The stored form. Releases 0.4 to 0.8 have stored the results in `by_lock`.
#[derive(Deserialize)]
struct Stored {
    #[serde(flatten)]
    results: Results,
    by_lock: Option<Results>,
}

impl Results {
    pub fn decode(json: &[u8]) -> Option<Results> {
        let stored: Stored = serde_json::from_slice(json).ok()?;
        Some(stored.by_lock.unwrap_or(stored.results))
    }

    pub fn encode(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(self)
    }

    /// Whether these results must be synced to disk when they replace `earlier`, so that a crash leaves no lock without its result. That
    /// is not needed if only the revisions differ, because a lock never skips a copy from a revision.
    pub fn durability_after(&self, earlier: &Results) -> Durability {
        let with_earlier_revisions = Results {
            revisions: earlier.revisions.clone(),
            ..self.clone()
        };
        if *earlier == with_earlier_revisions {
            Durability::Unsynced
        } else {
            Durability::Synced
        }
    }

    pub fn has(&self, name: &str) -> bool {
        self.failures.contains_key(name) || self.sources.contains_key(name) || self.revisions.contains_key(name)
    }

    /// The names of the stored failures that belong to the promise `name` and are not [`Results::unneeded`].
    ///
    /// The name of a promise changes with the values of its variables. So the failures of the same `rule` belong to it too, if the last
    /// whole run has met them.
    pub fn failures_of(&self, name: &str, rule: &str) -> Vec<String> {
        let has_same_rule = |failed: &String| self.rules.get(failed).is_some_and(|its_rule| its_rule == rule);
        let belongs = |failed: &&String| *failed == name || (has_same_rule(failed) && !self.unmet.contains(failed));
        self.failures
            .keys()
            .filter(belongs)
            .filter(|failed| !self.unneeded.contains(*failed))
            .cloned()
            .collect()
    }

    /// The promises of these actions that the last whole run met.
    pub fn of_actions(&self, actions: &[&str]) -> Vec<String> {
        // A name begins with the phase and the action.
        let is_wanted = |name: &&String| name.split(' ').nth(1).is_some_and(|action| actions.contains(&action));
        self.failures
            .keys()
            .chain(self.sources.keys())
            .filter(is_wanted)
            .filter(|name| !self.unmet.contains(name))
            .cloned()
            .collect()
    }

    /// Whether both say the same about the failure and the sources of a promise.
    pub fn agrees(&self, other: &Results, name: &str) -> bool {
        self.failures.contains_key(name) == other.failures.contains_key(name)
            && self.sources.get(name) == other.sources.get(name)
    }

    /// Adds a failure unless it is known or the list is full, and returns whether it did.
    /// Several promises may have one name, and each of them brings the same notes.
    pub fn add_further_failure(&mut self, name: &str, note: &PromiseNote) -> bool {
        let all = &mut self.further_failures;
        let is_new = all.len() < MAX_NOTES && all.iter().all(|(_, known)| known != note);
        if is_new {
            all.push((name.to_string(), note.clone()));
        }
        is_new
    }

    /// Lays the results of this run (`self`) over the `earlier` ones, and returns what to store: the new results of the promises in
    /// `met`, and the earlier results of all other promises.
    pub fn over(&self, earlier: &Results, met: &HashSet<String>, is_whole_run: bool) -> Results {
        // List the promises that have earlier results and were not met. Those that were already unmet before this run come last, so
        // that the limit drops them first.
        let mut names: BTreeSet<_> = earlier.failures.keys().chain(earlier.sources.keys()).collect();
        let mut older = Vec::new();
        for name in &earlier.unmet {
            if names.remove(name) {
                older.push(name);
            }
        }
        let unmet: Vec<_> = names
            .into_iter()
            .chain(older)
            .filter(|name| !met.contains(*name))
            .take(if is_whole_run { MAX_UNMET } else { usize::MAX })
            .cloned()
            .collect();

        // Take the new results of the met promises, and the earlier results of the unmet ones.
        let mut all = self.clone();
        all.failures.retain(|name, _| met.contains(name));
        all.further_failures.retain(|(name, _)| met.contains(name));
        all.sources.retain(|name, _| met.contains(name));
        for name in &unmet {
            if let Some(note) = earlier.failures.get(name) {
                all.failures.insert(name.clone(), note.clone());
            }
            if let Some(sources) = earlier.sources.get(name) {
                all.sources.insert(name.clone(), sources.clone());
            }
        }

        for (name, note) in earlier.further_failures.iter().filter(|(name, _)| unmet.contains(name)) {
            all.add_further_failure(name, note);
        }

        // Keep only the rules, marks and classes that those results refer to.
        all.rules = earlier.rules.clone().into_iter().chain(all.rules).collect();
        all.rules.retain(|name, _| all.failures.contains_key(name));
        all.unneeded.extend(earlier.unneeded.iter().cloned());
        all.unneeded.retain(|name| unmet.contains(name));
        if all.classes.is_empty() && all.sources.values().flatten().any(|source| source.class_dirs) {
            all.classes.clone_from(&earlier.classes);
        }

        // Only a run of the whole policy shows which promises are unmet, and which revisions the host has.
        if is_whole_run {
            all.unmet = unmet;
        } else {
            all.revisions.clone_from(&earlier.revisions);
            all.unmet.clone_from(&earlier.unmet);
            all.unmet.retain(|name| !met.contains(name));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_0_8_are_read_by_their_locks() {
        let json = br#"{"failures":{"main files /f ":{}},"by_lock":{"failures":{"main files /f  lock=1":{}}}}"#;
        let results = Results::decode(json).unwrap();
        assert_eq!(Vec::from_iter(results.failures.keys()), ["main files /f  lock=1"]);
        assert_eq!(Results::decode(&results.encode().unwrap()), Some(results));
    }
}
