//! The generations of this host, in `revisions` of the state directory: the file `stack`, and for each generation a directory
//! with its record and its journal. Whoever changes the stack holds its lock.
//!
//! A *generation* is one revision as one push gave it to this host. A new one goes on top of the stack, and a revert takes the top ones
//! off.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::record::{Objection, Record};
use super::state::{Event, State};
use crate::changes::undo::{Journal, Scope, secrets};
use crate::services::ConfigChange;
use dsau_transfer::fsx::{Dir, Place, Revision, remove_tree};
use dsau_transfer::state::files::{GENERATION, STACK};
use dsau_transfer::state::{Durability, Store};

const DIR: &str = "revisions";
/// The name of a marker file. It is empty, so that it can be created even on a full disk. In the directory of a generation it means that
/// the journal lacks changes. Beside the stack it means that a run has changed files without being able to begin a generation.
const INCOMPLETE: &str = "incomplete";
/// An empty file in the directory of a generation. This generation and all above it have been reverted, but the stack could not be saved
/// and still lists them.
const RESTORED: &str = "restored";
/// An empty file in the directory of a generation: the run that its record shows as interrupted has ended.
const ENDED: &str = "ended";

/// Three rollbacks must be possible after a rollout was stopped. One more generation is kept without its journal, for its rules.
const MAX_JOURNALS: usize = 4;
/// The most bytes of old content in all journals. A journal on trial is kept in any case.
const MAX_BYTES: u64 = 1 << 30;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Generation {
    /// The name of its directory.
    pub slot: u64,
    /// The number by which the master knows this generation, which may differ from that of its revision.
    pub name: u64,
    /// The number and the ID of its revision.
    pub number: u64,
    pub id: String,
    pub state: State,
    /// It is too old to keep its journal, of which any part may be gone. Unlike [`INCOMPLETE`] this is synced with the stack.
    #[serde(default)]
    pub is_trimmed: bool,
    /// A shutdown has kept its run from proving the route, so the watchdog tries that until the trial ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_postponed: bool,
}

/// What is left of a generation that was reverted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leftovers {
    pub generation: u64,
    pub number: u64,
    /// One line for each thing that was not undone.
    pub remains: Vec<String>,
    /// The whole texts of the commands that `remains` names by their programs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<String>,
    /// A run that cfrun started has reported it.
    pub is_reported: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stack {
    /// The oldest first.
    pub generations: Vec<Generation>,
    pub next_slot: u64,
    /// What the last reverts have left, the oldest first.
    pub leftovers: Vec<Leftovers>,
    /// Set after a revert, until a run has gone through the whole policy.
    pub follow_up: Option<FollowUp>,
    /// The digests of withdrawn secrets that the journals may still have; see [`Generations::remove_withdrawn_secrets`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub withdrawn_secrets: BTreeSet<String>,
}

/// What the run after a revert needs, so that the rules of its own policy react to the restored files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct FollowUp {
    pub classes: BTreeSet<String>,
    /// The commands that have succeeded with the restored files already.
    pub commands: BTreeSet<Vec<u8>>,
    /// What services must load again if that run executes a further command; by their keys.
    #[serde(default)]
    pub reloads: BTreeMap<String, ConfigChange>,
    /// The digests of the files with a secret that the withdrawn revisions had installed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub secrets: BTreeSet<String>,
}

impl Generation {
    /// Its revision, as the master has served it.
    pub fn revision(&self) -> Revision {
        Revision {
            number: self.number,
            id: self.id.clone(),
            confirm_timeout: self.state.timeout(),
            generation: self.name,
            withdrawn: Vec::new(),
        }
    }

    /// Whether this is the generation of a served revision: by its name, or by the number and ID of the revision.
    pub fn is(&self, revision: &Revision) -> bool {
        self.name == revision.generation || (self.number == revision.number && self.id == revision.id)
    }

    pub fn is_reverting(&self) -> bool {
        self.state == State::Reverting
    }
}

impl Stack {
    /// Marks the generations to revert: the `withdrawn` ones, a generation on trial that is no longer served, and all above these.
    /// Returns how many are marked.
    ///
    /// Being served an older revision does not by itself mark a kept generation, because that also happens when the master fails to
    /// recognize the host.
    pub fn mark(&mut self, withdrawn: &[u64], served: Option<&Revision>) -> usize {
        let withdrawn = [withdrawn, served.map_or(&[], |served| &served.withdrawn)].concat();
        let mut is_above_marked = false;
        for generation in &mut self.generations {
            if is_above_marked || withdrawn.contains(&generation.name) {
                generation.state = generation.state.after(Event::Withdrawn);
            } else if served.is_some_and(|served| !generation.is(served)) {
                generation.state = generation.state.after(Event::Replaced);
            }
            is_above_marked = generation.is_reverting();
        }
        self.generations
            .iter()
            .filter(|generation| generation.is_reverting())
            .count()
    }

    fn last_unmarked(&self) -> Option<&Generation> {
        self.generations.iter().rfind(|generation| !generation.is_reverting())
    }

    /// Whether reverting the withdrawn generations leads to the served revision, and that needs no trial.
    pub fn returns_to(mut self, withdrawn: &[u64], served: &Revision) -> bool {
        self.mark(withdrawn, Some(served));
        self.last_unmarked()
            .is_some_and(|below| below.is(served) && below.state == State::Kept)
    }

    /// The number of the last revision that is not withdrawn, if it was pushed after the served one.
    pub fn later_than(mut self, served: &Revision) -> Option<u64> {
        self.mark(&[], Some(served));
        let kept = self.last_unmarked()?;
        (!kept.is(served) && served.precedes(kept.name)).then_some(kept.number)
    }
}

/// The directory of the generations.
#[derive(Debug)]
pub(super) struct Generations {
    pub state: PathBuf,
    /// A journal of which only the lock and the directory are used.
    lock: Journal,
}

impl Generations {
    pub fn of(state: &Path) -> Generations {
        Generations {
            state: state.to_path_buf(),
            lock: Journal::new(state.join(DIR), Scope::Below(Vec::new())),
        }
    }

    fn dir(&self) -> &Path {
        self.lock.dir()
    }

    pub fn dir_of(&self, generation: &Generation) -> PathBuf {
        self.dir().join(generation.slot.to_string())
    }

    /// The stack without the lock; empty if it is damaged.
    pub fn peek(&self) -> Stack {
        Store::load(&self.dir().join(STACK))
    }

    /// Takes the lock until this value is dropped, and reads the stack. A damaged one is set aside.
    pub fn lock(&self) -> io::Result<Stack> {
        self.lock.lock()?;
        let (stack, damage) = Store::open(self.dir())?.read(STACK)?;
        if damage.is_some() {
            self.set_incomplete(None);
        }
        Ok(stack)
    }

    /// Writes the stack, and then removes the directories that it no longer names.
    pub fn save(&self, stack: &Stack) -> io::Result<()> {
        Store::open(self.dir())?.update(STACK, |old| *old = stack.clone())?;
        let dir = Dir::open(self.dir())?;
        for name in dir.names()? {
            let slot = name.to_string().parse::<u64>();
            if slot.is_ok_and(|slot| stack.generations.iter().all(|other| other.slot != slot)) {
                remove_tree(&dir, name.as_ref(), &mut |_, _, _| ())?;
            }
        }
        Ok(())
    }

    /// Puts a generation on top, with an empty directory, and drops the oldest beyond the limit. The caller saves the stack.
    pub fn push(&self, stack: &mut Stack, mut generation: Generation) -> io::Result<Generation> {
        generation.slot = stack.next_slot;
        stack.next_slot += 1;
        let dir = Dir::open(self.dir())?;
        remove_tree(&dir, generation.slot.to_string().as_str().into(), &mut |_, _, _| ())?;
        Store::open(&self.dir_of(&generation))?;
        // A run has changed files without a generation. The marker moves into this one, whose revert cannot take those changes back.
        if self.dir().join(INCOMPLETE).exists() {
            dir.rename(
                INCOMPLETE.into(),
                &Dir::open(&self.dir_of(&generation))?,
                INCOMPLETE.into(),
            )?;
        }

        stack.generations.push(generation.clone());
        let surplus = stack.generations.len().saturating_sub(MAX_JOURNALS + 1);
        stack.generations.drain(..surplus);
        for old in stack.generations.iter_mut().rev().skip(MAX_JOURNALS) {
            old.is_trimmed |= old.state == State::Kept;
        }
        Ok(generation)
    }

    pub fn journal(&self, generation: &Generation) -> Journal {
        Journal::new(self.dir_of(generation), Scope::Everything)
    }

    /// Reads the record of a generation. A damaged record counts as an empty one, and marks the generation as incomplete. A missing one
    /// is derived from the journal and from the generation below.
    pub fn record(&self, generation: &Generation) -> Record {
        let stored = Store::load_or(&self.dir_of(generation).join(GENERATION), || {
            self.set_incomplete(Some(generation));
            Some(Record::default())
        });
        let from_below = || {
            let below = self
                .peek()
                .generations
                .into_iter()
                .rfind(|other| other.slot < generation.slot)?;
            let journaled = self.journal(generation).earlier_paths().unwrap_or_default();
            Some(self.record(&below).implied_successor(&journaled))
        };
        let mut record = stored.or_else(from_below).unwrap_or_default();
        if record.is_interrupted() && self.dir_of(generation).join(ENDED).exists() {
            record.objection = Some(Objection::Unwritten);
        }
        record
    }

    pub fn save_record(&self, generation: &Generation, record: &Record) -> io::Result<()> {
        self.save_record_as(generation, record, Durability::Synced)
    }

    pub fn save_record_as(&self, generation: &Generation, record: &Record, durability: Durability) -> io::Result<()> {
        let store = Store::open(&self.dir_of(generation))?;
        store.update_as(GENERATION, durability, |old| *old = record.clone())
    }

    /// Notes that the revert of a generation does not take back all that it has done. `None` stands for the next generation that begins.
    pub fn set_incomplete(&self, generation: Option<&Generation>) {
        create_marker(&self.incomplete_marker(generation));
    }

    /// See [`ENDED`].
    pub fn set_ended(&self, generation: &Generation) {
        create_marker(&self.dir_of(generation).join(ENDED));
    }

    /// See [`RESTORED`].
    pub fn set_restored(&self, generation: &Generation) {
        create_marker(&self.dir_of(generation).join(RESTORED));
    }

    pub fn is_restored(&self, generation: &Generation) -> bool {
        self.dir_of(generation).join(RESTORED).exists()
    }

    /// The file that [`Generations::set_incomplete`] creates.
    pub fn incomplete_marker(&self, generation: Option<&Generation>) -> PathBuf {
        generation
            .map_or(self.dir().into(), |generation| self.dir_of(generation))
            .join(INCOMPLETE)
    }

    pub fn is_incomplete(&self, generation: &Generation) -> bool {
        generation.is_trimmed || self.dir_of(generation).join(INCOMPLETE).exists()
    }

    /// Removes the copies of withdrawn secrets from the journals that a shortcut has handed over to the next revision. Those journals share
    /// its name, so a withdrawal reverts them together. An expired trial reverts only the top one, so they wait for the confirmation.
    pub fn remove_withdrawn_secrets(&self) -> io::Result<()> {
        let mut stack = self.lock()?;
        if stack.withdrawn_secrets.is_empty() {
            return Ok(());
        }

        let mut is_complete = true;
        for generations in stack.generations.chunk_by(|one, next| one.name == next.name) {
            if generations.len() > 1 && generations.iter().any(|generation| generation.state != State::Kept) {
                is_complete = false;
                continue;
            }
            let journals = Vec::from_iter(generations.iter().map(|generation| self.journal(generation)));
            secrets::remove_intermediate_contents(&journals, &stack.withdrawn_secrets)?;
        }
        if is_complete {
            stack.withdrawn_secrets.clear();
            self.save(&stack)?;
        }
        Ok(())
    }

    /// Removes the oldest journals beyond the limits.
    pub fn trim(&self, stack: &Stack) -> io::Result<()> {
        let mut bytes = 0;
        for (depth, generation) in stack.generations.iter().rev().enumerate() {
            let journal = self.journal(generation);
            let (_, journal_bytes) = journal.size()?;
            bytes += journal_bytes;
            if (depth >= MAX_JOURNALS || bytes > MAX_BYTES) && generation.state == State::Kept {
                self.set_incomplete(Some(generation));
                // The stack already says that this journal is not to be trusted, so its removal needs no sync.
                if generation.is_trimmed {
                    journal.clear_as(Durability::Unsynced)?;
                } else {
                    journal.clear()?;
                }
            }
        }
        Ok(())
    }
}

fn create_marker(path: &Path) {
    let _ = Place::of(path).and_then(|place| place.dir.open_or_create(place.name(), 0o600));
}

/// The slots of the generations that can be reverted, the present one last.
pub fn reachable(state: &Path) -> Vec<u64> {
    let stack = Generations::of(state).peek();
    let first = stack.generations.len().saturating_sub(MAX_JOURNALS);
    stack.generations[first..]
        .iter()
        .map(|generation| generation.slot)
        .collect()
}

/// Whether this host has been served a revision.
pub fn has_revision(state: &Path) -> bool {
    state.join(DIR).join(STACK).exists()
}

/// Whether a revision is on trial or being reverted, so that a watchdog must run.
pub fn is_pending(state: &Path) -> bool {
    has_pending(state, |state| state != State::Kept)
}

pub(super) fn has_trial(state: &Path) -> bool {
    has_pending(state, State::is_on_trial)
}

fn has_pending(state: &Path, is_pending: impl Fn(State) -> bool) -> bool {
    let stack = Generations::of(state).peek();
    stack.generations.iter().any(|generation| is_pending(generation.state))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The generations 10, 20 and 30 of the revisions 1, 2 and 3.
    fn marked(top: State, withdrawn: &[u64], served: Option<(u64, u64)>) -> usize {
        let generation = |number: u64| Generation {
            name: number * 10,
            number,
            id: number.to_string(),
            state: if number == 3 { top } else { State::Kept },
            ..Generation::default()
        };
        let mut stack = Stack {
            generations: [1, 2, 3].map(generation).into(),
            ..Stack::default()
        };

        let served = served.map(|(number, generation)| Revision {
            number,
            id: number.to_string(),
            generation,
            ..Revision::default()
        });
        stack.mark(withdrawn, served.as_ref())
    }

    #[test]
    fn only_withdrawn_generations_are_marked() {
        let trial = State::first(Some(std::time::Duration::from_secs(1)));
        assert_eq!(marked(State::Kept, &[], Some((3, 30))), 0);
        assert_eq!(marked(State::Kept, &[], Some((4, 40))), 0, "a new revision");
        assert_eq!(marked(State::Kept, &[99], None), 0, "one that the host never had");
        assert_eq!(marked(State::Kept, &[20], Some((4, 40))), 2);
        assert_eq!(
            marked(State::Kept, &[30], Some((3, 31))),
            1,
            "withdrawn and pushed again"
        );
        assert_eq!(marked(State::Kept, &[], Some((1, 10))), 0, "an older revision");
        assert_eq!(marked(trial, &[], Some((4, 40))), 1, "silence means revert");
        assert_eq!(marked(trial, &[], None), 0);
    }
}
