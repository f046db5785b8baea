//! The revisions that one host has been given, as a stack: a push adds to it, and a rollback takes off it.
//!
//! Each entry of the stack is a *generation*: one revision as one push gave it to the host. The host keeps a journal for each generation,
//! and reverts that journal when the master tells it that the generation is *withdrawn*.
//!
//! The wizard can *amend* a revision: it changes only the master's own settings in it, which gives a revision with a new number. The
//! *origin* of an entry is the number of its revision before all amendments.

use serde::{Deserialize, Serialize};

use dsau_base::sys::clock;
use dsau_transfer::fsx::Revision;

/// Earlier targets that are remembered for each host.
const MAX_EARLIER: usize = 4;
/// The most entries of a stack.
const MAX_STACK: usize = 16;
/// Withdrawn generations that a host is told about.
const MAX_WITHDRAWN: usize = 16;

/// A revision as one push gave it to a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The name under which the host keeps the journal; see [`Revision::ORDERED`]. A revision can be pushed more than once, and its
    /// number is used again after the records were lost or restored.
    pub generation: u64,
    /// The number of the push, which orders the entries of all hosts.
    pub push: u64,
    pub revision: u64,
    /// The revision before any change of the master's own settings. Entries with the same origin are withdrawn together.
    pub origin: u64,
    /// The wizard has changed the master's settings since this revision was made. The host must not return to the old settings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_old_settings: bool,
    /// The revision came from a checkout, so the working tree may be older.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_checkout: bool,
    /// The revision is the empty one of a new host that waits for its first push. No rollback returns to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_placeholder: bool,
}

impl Entry {
    pub fn new(push: u64, revision: u64) -> Entry {
        // A generation is the time in microseconds, so that hosts can tell which of two is later. If the clock is so far off that the time
        // lies outside `Revision::ORDERED`, the generation is a random number above that range.
        let now = u64::try_from(clock::now() / 1000)
            .ok()
            .filter(|now| Revision::ORDERED.contains(now));
        Entry {
            generation: now.unwrap_or_else(|| (dsau_base::sys::random() >> 12) | Revision::ORDERED.end),
            push,
            revision,
            origin: revision,
            ..Entry::default()
        }
    }
}

/// The revision of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Target {
    pub revision: u64,
    /// The revisions that the host had before, withdrawn or not, the latest first. Each has the time at which it was replaced, in
    /// nanoseconds since the epoch.
    pub earlier: Vec<(u64, i64)>,
    /// While the revision is not confirmed: the seconds after which the host reverts.
    pub trial: Option<u64>,
    /// The oldest entry comes first, and the last one has `revision`. Only unmigrated targets have none.
    #[serde(default)]
    pub stack: Vec<Entry>,
    /// The generations that were taken off the stack, the latest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<u64>,
}

impl Target {
    pub fn move_to(&mut self, revision: u64) {
        if revision != self.revision {
            let now = i64::try_from(clock::now()).unwrap_or(i64::MAX);
            self.earlier.insert(0, (self.revision, now));
            self.earlier.truncate(MAX_EARLIER);
            self.revision = revision;
        }
    }

    pub fn origin(&self) -> u64 {
        self.stack.last().map_or(self.revision, |top| top.origin)
    }

    /// Whether the host is new, and waits for its first push.
    pub fn is_waiting(&self) -> bool {
        self.stack.last().is_some_and(|top| top.is_placeholder)
    }

    /// The entry to which a rollback returns.
    pub fn previous(&self) -> Option<&Entry> {
        self.stack.iter().rev().nth(1).filter(|entry| !entry.is_placeholder)
    }

    /// Whether both stacks have the same revisions in the same order, apart from amendments.
    pub fn has_history_of(&self, other: &Target) -> bool {
        let origin = |entry: &Entry| entry.origin;
        self.stack.iter().map(origin).eq(other.stack.iter().map(origin))
    }

    /// A generation that follows all that the host knows, even if the clock has gone back.
    fn next_generation(&self, proposed: u64) -> u64 {
        let last = self
            .stack
            .iter()
            .map(|entry| &entry.generation)
            .chain(&self.withdrawn)
            .filter(|generation| Revision::ORDERED.contains(generation))
            .max();
        last.map_or(proposed, |last| proposed.max(last + 1))
    }

    /// As [`Target::push`], for an entry that the host is not served yet.
    pub fn stack_up(&mut self, entry: Entry) {
        let generation = self.next_generation(entry.generation);
        self.stack.push(Entry { generation, ..entry });
        self.stack.drain(..self.stack.len().saturating_sub(MAX_STACK));
    }

    pub fn push(&mut self, entry: Entry) {
        self.stack_up(entry);
        self.move_to(entry.revision);
    }

    /// Withdraws the entries above the first `depth`, but never the bottom one. Returns their origins.
    pub fn truncate(&mut self, depth: usize) -> Vec<u64> {
        let above = self.stack.split_off(depth.max(1).min(self.stack.len()));
        self.withdrawn.extend(above.iter().rev().map(|entry| entry.generation));
        self.withdrawn
            .drain(..self.withdrawn.len().saturating_sub(MAX_WITHDRAWN));
        self.move_to(self.stack.last().map_or(self.revision, |top| top.revision));
        above.iter().map(|entry| entry.origin).collect()
    }

    /// Gives the top entry a revision that differs only in the master's own settings.
    pub fn amend(&mut self, revision: u64) {
        if let Some(top) = self.stack.last_mut() {
            top.revision = revision;
            top.has_old_settings = false;
        }
        self.move_to(revision);
    }

    /// Takes the stack of a planned target.
    pub fn adopt(&mut self, planned: &Target) {
        self.stack = planned.stack.clone();
        self.withdrawn = planned.withdrawn.clone();
        self.trial = None;
        self.move_to(planned.revision);
    }

    /// Returns to the earlier stack `before`. The entries that were added since are withdrawn. An entry of `before` that was withdrawn
    /// meanwhile comes back as a new generation, because the host may have reverted the old one.
    pub fn return_to(&mut self, before: &Target) {
        let was_there = |entry: &Entry| before.stack.iter().any(|old| old.generation == entry.generation);
        self.truncate(self.stack.iter().take_while(|entry| was_there(entry)).count());

        // The new entry serves only to get a generation for the present time.
        let mut next = self.next_generation(Entry::new(0, 0).generation);
        self.stack = before.stack.clone();
        for entry in &mut self.stack {
            if self.withdrawn.contains(&entry.generation) {
                entry.generation = next;
                next += 1;
            }
        }
        self.trial = None;
        self.move_to(before.revision);
    }

    /// Ends a trial that was not confirmed.
    pub fn expire(&mut self) {
        if self.trial.take().is_some() {
            self.truncate(self.stack.len().saturating_sub(1));
        }
    }

    /// A target with the revisions that all of these have had; `None` if there is none.
    pub fn common(targets: &[&Target]) -> Option<Target> {
        let is_common = |entry: &&Entry| {
            let has = |target: &&Target| target.stack.iter().any(|other| other.origin == entry.origin);
            !entry.is_placeholder && targets.iter().all(has)
        };
        let stack: Vec<Entry> = targets.first()?.stack.iter().filter(is_common).copied().collect();
        Some(Target {
            revision: stack.last()?.revision,
            stack,
            ..Target::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_trial_is_withdrawn() {
        let mut target = Target::default();
        let entries = [Entry::new(1, 1), Entry::new(2, 2)];
        entries.into_iter().for_each(|entry| target.push(entry));
        let tried = target.stack[1].generation;
        target.trial = Some(60);
        target.expire();
        assert_eq!((target.revision, target.withdrawn), (1, vec![tried]));
    }

    #[test]
    fn generations_rise_although_the_clock_goes_back() {
        let mut target = Target::default();
        let mut entries = [Entry::new(1, 1), Entry::new(2, 2)];
        entries[0].generation += 1_000_000_000;
        entries.into_iter().for_each(|entry| target.push(entry));
        assert!(target.stack[0].generation < target.stack[1].generation);
    }
}
