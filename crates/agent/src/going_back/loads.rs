//! What the revert of one generation asks of its services and commands. A *generation* is one revision as one push gave it to this host.
//!
//! A service may have rejected the generation before it is withdrawn. The agent has then restored the files of that service, repeated the
//! commands that they trigger, and reloaded the service, which has thus *recovered*. None of that is done a second time.

use std::collections::{BTreeMap, BTreeSet};

use super::goals::Goal;
use super::side_effects::{SavedCommand, SideEffects};
use crate::changes::undo::{NetChange, Scope, Verdict};
use crate::services::{ConfigChange, Watch};
use dsau_base::sys::Paths;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Loads {
    /// What each service has to load, by its key.
    pub services: BTreeMap<String, ConfigChange>,
    /// The recovered services, each with what it has loaded already. It must load that again if a command of the earlier policy changes
    /// something that it depends on.
    pub recovered: BTreeMap<String, ConfigChange>,
    /// The lines of the commands that have run with the restored files.
    pub repeated: BTreeSet<Vec<u8>>,
}

/// Whether a service works with the files that it has restored.
fn has_recovered(paths: &Paths, key: &str) -> bool {
    let watch = Watch::open(&paths.state(), key, Scope::Below(Vec::new()));
    let rejection = watch.record.rejection.as_ref();
    rejection.is_some_and(|rejection| !rejection.is_doubtful) && !watch.has_changes()
}

/// What a service has to load when these changes are reverted.
fn change_for(paths: &Paths, goal: &Goal, changes: &[&NetChange]) -> Option<ConfigChange> {
    let service = &goal.service;
    let all = changes.iter().map(|change| change.path()).collect();
    if service.spec.has_unit_file(paths, &all) {
        return Some(ConfigChange::Unit);
    }

    let scope = service.spec.scope(paths);
    // A file that is already as before needs no reload, unless the generation has acted on the service: that may have loaded any version.
    let may_be_loaded =
        |change: &&NetChange| service.was_acted_on() || !matches!(change.verdict(), Ok(Verdict::Already));
    changes
        .iter()
        .filter(|change| scope.contains(&change.path()))
        .any(may_be_loaded)
        .then_some(ConfigChange::Files)
}

fn classes_defined_by(effects: &SideEffects, changes: &[&NetChange]) -> BTreeSet<String> {
    effects.classes_defined_by(&changes.iter().map(|change| change.path()).collect())
}

impl Loads {
    pub(super) fn of(
        paths: &Paths,
        goals: &BTreeMap<String, Goal>,
        effects: &SideEffects,
        changes: &[NetChange],
    ) -> Loads {
        let all = Vec::from_iter(changes);
        let mut loads = Loads::default();
        for (key, goal) in goals {
            if let Some(change) = change_for(paths, goal, &all) {
                loads.services.insert(key.clone(), change);
            }
        }

        let recovered: Vec<_> = goals.iter().filter(|(key, _)| has_recovered(paths, key)).collect();
        if recovered.is_empty() {
            return loads;
        }

        // A change is void if the journal ends as it began, which is so for the files that a service has restored.
        let (void, effective): (Vec<_>, Vec<_>) = all.into_iter().partition(|change| change.is_void());
        if !loads.find_repeated(effects, &void, &effective) {
            return loads;
        }
        // A service that has recovered has nothing to load, unless the revert changes further files of it.
        for (key, goal) in recovered {
            if change_for(paths, goal, &effective).is_none() {
                loads.recovered.extend(loads.services.remove_entry(key));
            }
        }
        loads
    }

    /// Fills `self.repeated` with the commands that need not run again. `void` are the changes that a service has reverted already, and
    /// `effective` those that are still in place.
    ///
    /// Returns false if a command must still run for a void change, because the service then has to load its result.
    fn find_repeated(&mut self, effects: &SideEffects, void: &[&NetChange], effective: &[&NetChange]) -> bool {
        let void_classes = classes_defined_by(effects, void);
        let effective_classes = classes_defined_by(effects, effective);
        let mut is_complete = true;
        let mut has_earlier_due_command = false;

        for command in effects.commands.iter().map(SavedCommand::repetition) {
            // A command that no restored file triggers may depend on an earlier command, and then has to run again if that one does.
            let follows_due = has_earlier_due_command && !command.is_triggered(&void_classes);
            // A command is done if the revert of a service has repeated it, and neither a further file nor an earlier command calls for
            // it.
            if effects.repeated.contains(command.line.as_slice())
                && !command.is_triggered(&effective_classes)
                && !follows_due
            {
                self.repeated.insert(command.line.into());
            } else {
                has_earlier_due_command = true;
                is_complete &= !command.is_triggered(&void_classes);
            }
        }
        is_complete
    }
}
