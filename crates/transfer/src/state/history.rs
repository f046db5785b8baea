//! Statistics of past runs: classes, durations of promises, load of the machine.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::running_average::WINDOW;
use super::{RunningAverage, files};

/// Entries that were not seen for 90 days are removed; in seconds.
const MAX_AGE: i64 = 90 * 24 * 3600;
/// The file keeps at most this many classes.
const MAX_CLASSES: usize = 5_000;
/// Of these, at most this many are of changed files. A push of a large tree defines thousands, which every later run would read.
const MAX_CHANGE_CLASSES: usize = 100;
/// The file keeps at most this many promises, the rules of the policy.
const MAX_PROMISES: usize = 20_000;

/// The file `history`, written at the end of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct History {
    /// The number of runs, at most the window of the averages.
    pub runs: u32,
    /// By class (see [`super::key_of`]).
    pub classes: BTreeMap<String, ClassSeen>,
    /// By promise, as `cfshow -p` names it.
    pub promises: BTreeMap<String, Timing>,
    /// By measure: `users`, `loadavg` …
    #[serde(default)]
    pub measures: BTreeMap<String, RunningAverage>,
}

/// The frequency of a class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClassSeen {
    /// The share of runs that had it, 0 … 1; a moving average over a hundred runs.
    pub probability: f64,
    /// The last run that had it, in seconds since the epoch.
    pub at: i64,
}

/// The duration of a promise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timing {
    /// The last check, in seconds since the epoch.
    pub at: i64,
    /// Its duration in seconds.
    pub last: f64,
    /// The average duration in seconds.
    pub seconds: RunningAverage,
}

impl History {
    /// The name of the file in the store.
    pub const FILE: &'static str = files::HISTORY;

    /// Counts a run with these classes.
    pub fn add_classes(&mut self, classes: impl IntoIterator<Item = String>, now: i64) {
        self.runs = (self.runs + 1).min(WINDOW);
        // A moving average: this run counts as 1 for its classes, and as 0 for all others.
        let weight = 1.0 / f64::from(self.runs);
        for seen in self.classes.values_mut() {
            seen.probability -= weight * seen.probability;
        }
        for class in classes {
            let seen = self.classes.entry(class).or_default();
            seen.probability += weight;
            seen.at = now;
        }
        self.classes.retain(|_, seen| seen.at >= now - MAX_AGE);
        let is_of_change = |(class, _): &(String, ClassSeen)| class.ends_with("_changed");
        let mut of_changes;
        (of_changes, self.classes) = std::mem::take(&mut self.classes).into_iter().partition(is_of_change);
        keep_newest(&mut of_changes, MAX_CHANGE_CLASSES, |seen| seen.at);
        self.classes.append(&mut of_changes);
        keep_newest(&mut self.classes, MAX_CLASSES, |seen| seen.at);
    }

    /// Records the duration of a promise.
    pub fn add_time(&mut self, promise: &str, seconds: f64, now: i64) {
        // Avoids an allocation for known promises, unlike `entry`.
        if !self.promises.contains_key(promise) {
            self.promises.insert(promise.to_string(), Timing::default());
        }
        if let Some(timing) = self.promises.get_mut(promise) {
            timing.at = now;
            timing.last = seconds;
            timing.seconds.add(seconds);
        }
    }

    /// Removes promises that are too old or too many.
    pub fn forget_times(&mut self, now: i64) {
        self.promises.retain(|_, timing| timing.at >= now - MAX_AGE);
        keep_newest(&mut self.promises, MAX_PROMISES, |timing| timing.at);
    }
}

/// Keeps the `most` newest entries.
pub(super) fn keep_newest<T>(map: &mut BTreeMap<String, T>, most: usize, at: impl Fn(&T) -> i64) {
    if map.len() <= most {
        return;
    }
    let mut ages: Vec<(i64, String)> = map.iter().map(|(key, value)| (at(value), key.clone())).collect();
    ages.sort_unstable();
    let surplus = map.len() - most;
    for (_, key) in ages.into_iter().take(surplus) {
        map.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn class_probability_is_its_share_of_runs() {
        let mut history = History::default();
        for now in 0..4 {
            let class = if now == 1 { "rare" } else { "usual" };
            history.add_classes(["any".to_string(), class.to_string()], now);
        }
        let seen = |class: &str| history.classes[class];
        assert!((seen("any").probability - 1.0).abs() < 1e-9);
        assert!((seen("rare").probability - 0.25).abs() < 1e-9);
        assert_eq!((seen("rare").at, seen("usual").at), (1, 3));
        history.add_classes([], MAX_AGE + 2);
        assert!(!history.classes.contains_key("rare") && history.classes.contains_key("usual"));
    }

    #[test]
    fn large_push_leaves_few_classes() {
        let mut history = History::default();
        history.add_classes(["web".into()], 1);
        history.add_classes((0..10_000).map(|number| format!("srv_{number}_changed")), 2);
        assert_eq!(history.classes.len(), 1 + MAX_CHANGE_CLASSES);
        assert!(history.classes.contains_key("web"));
    }

    #[test]
    fn newest_entries_are_kept() {
        let mut map: BTreeMap<String, i64> = (0..10).map(|n| (format!("{n}"), 100 - n)).collect();
        keep_newest(&mut map, 2, |at| *at);
        assert_eq!(map.into_keys().collect::<Vec<_>>(), ["0", "1"]);
    }

    #[test]
    fn durations_are_averaged() {
        let mut history = History::default();
        history.add_time("Exec(/bin/x)", 1.0, 10);
        history.add_time("Exec(/bin/x)", 3.0, 20);
        let timing = history.promises["Exec(/bin/x)"];
        assert_eq!((timing.at, timing.last, timing.seconds.average), (20, 3.0, 2.0));
        history.forget_times(20 + MAX_AGE + 1);
        assert!(history.promises.is_empty());
    }
}
