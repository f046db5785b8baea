//! A step of the migration: converts what release 0.3 kept, the revision of the last run and the journal of a trial, into generations.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;

use super::record::Record;
use super::stack::{Generation, Generations, Stack};
use super::state::State;
use crate::changes::undo::{Journal, Scope};
use crate::going_back::{SavedCommand, Service, SideEffects};
use crate::services::Spec;
use dsau_transfer::fsx::Dir;
use dsau_transfer::state::Store;

const OLD_APPLIED: &str = "revision";
const OLD_PENDING: &str = "confirm/state";

/// The old record of the revision that the last run applied.
#[derive(Deserialize)]
struct Applied {
    number: u64,
    id: String,
    is_reverted: bool,
}

/// The old record of a trial that awaits its confirmation.
#[derive(Deserialize)]
struct Pending {
    number: u64,
    id: String,
    timeout: Duration,
    deadline: Option<i64>,
    /// For each service: its rule, and its status before the trial in the form of [`Service::before`].
    services: BTreeMap<String, (Spec, Option<(bool, Option<bool>)>)>,
    commands: Vec<SavedCommand>,
}

/// Replaces the generations by the old state, if there is any. An interrupted import is repeated.
pub(crate) fn import(state: &Path) -> io::Result<()> {
    let has_old_state = || state.join(OLD_APPLIED).exists() || state.join(OLD_PENDING).exists();
    if !has_old_state() {
        return Ok(());
    }
    let generations = Generations::of(state);
    let stack = generations.lock()?;
    // Another process may have imported it while this one waited for the lock.
    if has_old_state() {
        generations.import(stack)
    } else {
        Ok(())
    }
}

impl Generations {
    fn import(&self, mut stack: Stack) -> io::Result<()> {
        // The watchdog of that release may still run. It ends when it finds no state under this lock.
        let old = Journal::new(self.state.join("confirm"), Scope::Everything);
        old.lock()?;
        let pending: Option<Pending> = Store::load(&self.state.join(OLD_PENDING));
        let applied: Option<Applied> = Store::load(&self.state.join(OLD_APPLIED));
        let new_generation = |number: u64, id: &str, state| Generation {
            name: number,
            number,
            id: id.to_string(),
            state,
            ..Generation::default()
        };

        if let Some(pending) = pending {
            let timeout = pending.timeout;
            let waiting = |deadline| State::Waiting { timeout, deadline };
            let state = pending.deadline.map_or(State::Running { timeout }, waiting);
            let generation = new_generation(pending.number, &pending.id, state);
            self.import_trial(&mut stack, generation, pending, &old)?;
        } else {
            stack.generations.clear();
            self.set_incomplete(None);
            if let Some(applied) = applied.filter(|applied| !applied.is_reverted) {
                let generation = self.push(&mut stack, new_generation(applied.number, &applied.id, State::Kept))?;
                self.set_incomplete(Some(&generation));
            }
            self.save(&stack)?;
        }

        let state = Store::open(&self.state)?;
        state.remove(OLD_APPLIED)?;
        state.remove(OLD_PENDING)
    }

    fn import_trial(
        &self,
        stack: &mut Stack,
        generation: Generation,
        pending: Pending,
        old: &Journal,
    ) -> io::Result<()> {
        // An interrupted import may have put the generation on the stack already.
        let is_begun = |top: &&Generation| top.id == generation.id && top.state.is_on_trial();
        let generation = match stack.generations.last().filter(is_begun) {
            Some(begun) => begun.clone(),
            None => {
                stack.generations.clear();
                self.push(stack, generation)?
            }
        };

        let mut services = BTreeMap::new();
        for (key, (spec, before)) in pending.services {
            let service = Service {
                applies: true,
                before,
                ..Service::of(spec)
            };
            services.insert(key, service);
        }
        let record = Record {
            effects: SideEffects {
                services,
                commands: pending.commands,
                ..SideEffects::default()
            },
            has_effect: true,
            ..Record::default()
        };
        self.save_record(&generation, &record)?;
        self.save(stack)?;
        if !old.is_empty() {
            let to = Dir::open(&self.dir_of(&generation))?;
            Dir::open(old.dir())?.rename("undo".into(), &to, "undo".into())?;
            to.sync()?;
        }
        Ok(())
    }
}
