//! Decides what going back does to a host. This file looks at the disk, and changes nothing.
//!
//! The input is a [`History`] for each journal: its changes of files, and what else was done. The plan has a [`Stage`] for each, the latest
//! first. A stage has the files to restore, and a [`Sequel`]: what follows from them for commands and services, and what cannot be undone.
//!
//! Two revisions may matter besides those that are withdrawn. The *earlier* one is the last that the host keeps. The *next* one is the one
//! that it must run afterwards; it is given only for a shortcut, which leaves out all that this run would do again.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};

use super::commands::Repetition;
use super::files::{Files, LaterEdits};
use super::goals::{Goal, goals, neighbours};
use super::history::{History, Sequel};
use super::loads::Loads;
use super::releases;
use super::renewal::Renewal;
use super::side_effects::{SavedCommand, SideEffects};
use crate::changes::undo::NetChange;
use crate::records::releases::ReleaseRecords;
use crate::records::remnant::{CommandLine, Remnant};
use crate::services::drain::Drains;
use crate::services::{ConfigChange, Neighbours};
use dsau_base::sys::Paths;

/// How the callers differ. The default takes everything back that nobody has changed since.
#[derive(Default)]
pub struct Parameters<'a> {
    pub later_edits: LaterEdits,
    /// Selects a part of the files. A backup goes with its original, and only the commands that this part has triggered are repeated.
    pub only: Option<&'a dyn Fn(&NetChange) -> bool>,
    /// The revision that the host returns to. Its rules say in which state the services end.
    pub earlier: Option<&'a SideEffects>,
    /// The revision that runs next. What it has a rule for is left to that run.
    pub next: Option<&'a NextRevision>,
    /// A full disk ends the attempt before the commands, and a later one continues. Otherwise the files that stay only count as failed.
    pub pauses_on_full_disk: bool,
    /// An earlier attempt has done everything, but could not record that. If nothing has to be stopped or restored, commands and
    /// restarts are not repeated.
    pub was_completed: bool,
}

/// The rules of the revision that runs after the revert, as its dry run has found them.
#[derive(Clone, Debug, Default)]
pub struct NextRevision {
    /// The host has never had this revision.
    pub is_new: bool,
    /// The keys of its services.
    pub services: BTreeSet<String>,
    pub commands: BTreeSet<CommandLine>,
    /// The directory of each of its built releases, by the link.
    pub releases: BTreeMap<PathBuf, PathBuf>,
    /// The action and the name of each other promise.
    pub promises: BTreeSet<(String, String)>,
}

/// Work that must be done before a part of the plan can be carried out. The run that follows does it, and completes that part.
#[derive(Debug)]
pub enum Preparation {
    /// The release that this link must lead to has to be built, unless it is there already.
    Build(PathBuf),
}

/// The way back through one journal.
pub struct Stage {
    pub files: Files,
    pub sequel: Sequel,
    /// Its irreversible changes lack those that the next revision makes too.
    pub effects: SideEffects,
    /// Its files have been restored, as far as that was possible.
    pub is_tried: bool,
    pub(super) commands: Vec<Repetition>,
    pub(super) renewal: Renewal,
    /// What the services that the next revision takes over will have to load. They are only drained.
    pub(super) loads_of_next: Loads,
    gaps: Vec<Remnant>,
    is_partial: bool,
}

pub struct Plan {
    /// The latest journal first.
    pub stages: Vec<Stage>,
    /// Each preparation, with the paths that wait for it. They are in no stage.
    pub waiting: Vec<(Preparation, Vec<PathBuf>)>,
    /// The state to which each service returns, by its key.
    pub(super) goals: BTreeMap<String, Goal>,
    /// The same for the services that the next revision has a rule for.
    pub taken_over: BTreeMap<String, Goal>,
    /// The earlier state of the units that systemd has changed along with the services; `None` if the next revision takes them over.
    pub(super) neighbours: Option<Neighbours>,
    next: Option<NextRevision>,
    pub(super) pauses_on_full_disk: bool,
    pub(super) was_completed: bool,
    later_edits: LaterEdits,
}

impl NextRevision {
    /// Whether its run would do this too, so that it does not count as left over.
    fn takes_over(&self, remnant: &Remnant) -> bool {
        match remnant {
            Remnant::Command { line: Some(line), .. } => self.commands.contains(line),
            Remnant::Promise { action, name, .. } => self.promises.contains(&(action.clone(), name.clone())),
            _ => false,
        }
    }
}

/// Keeps the changes that pass the test, and their backups.
fn select(changes: &mut Vec<NetChange>, is_selected: &dyn Fn(&NetChange) -> bool) {
    let selected: HashSet<_> = changes
        .iter()
        .filter(|change| is_selected(change))
        .map(NetChange::location)
        .collect();
    changes.retain(|change| {
        selected.contains(&change.location()) || (change.is_backup() && selected.contains(&change.main_path()))
    });
}

/// A file cannot go back to a withdrawn secret, which its journal no longer has. So its change takes over the one before it, and the file
/// goes straight to the earlier state. If the revert is then interrupted, the earlier journal finds the file restored already. The latest
/// history comes first.
fn merge_over_removed_contents(mut histories: &mut [History<'_>]) {
    while let [later, earlier @ ..] = histories
        && !earlier.is_empty()
    {
        for change in &mut later.changes {
            while change.is_content_removed()
                && let Some(before) = take_latest_change(earlier, &change.location())
            {
                change.prepend(before);
            }
        }
        histories = earlier;
    }
}

fn take_latest_change(histories: &mut [History<'_>], location: &Path) -> Option<NetChange> {
    histories.iter_mut().find_map(|history| {
        let index = history
            .changes
            .iter()
            .position(|change| change.location() == location)?;
        Some(history.changes.remove(index))
    })
}

impl Plan {
    /// The plan to take these histories back. The latest comes first.
    pub fn new(paths: &Paths, mut histories: Vec<History<'_>>, parameters: &Parameters<'_>) -> Plan {
        let Parameters {
            later_edits,
            only,
            earlier,
            next,
            pauses_on_full_disk,
            was_completed,
        } = *parameters;
        merge_over_removed_contents(&mut histories);
        if let Some(is_selected) = only {
            for history in &mut histories {
                select(&mut history.changes, is_selected);
            }
        }

        // Only a revision has a policy that could do a preparation.
        let has_policy = earlier.is_some() || next.is_some();
        let mut waiting = Vec::new();
        for (link, application) in ReleaseRecords::read(&paths.state()).by_link() {
            let wanted = next.map(|next| next.releases.get(&link));
            if has_policy && let Some(held) = releases::split_off_waiting(&link, application, &mut histories, wanted) {
                waiting.push((Preparation::Build(link.clone()), held));
            }
            if has_policy {
                releases::switch_once(&link, &mut histories);
            }
            releases::keep_whole(&link, &mut histories);
        }

        let effects = histories.iter().map(|history| &history.effects);
        let (taken_over, goals): (BTreeMap<_, _>, _) = goals(effects.clone(), earlier)
            .into_iter()
            .partition(|(key, _)| next.is_some_and(|next| next.services.contains(key)));
        let are_neighbours_taken_over =
            next.is_some_and(|next| next.is_new) && taken_over.values().any(|goal| goal.service.was_acted_on());

        let mut plan = Plan {
            stages: Vec::new(),
            waiting,
            goals,
            taken_over,
            neighbours: (!are_neighbours_taken_over).then(|| neighbours(effects)),
            next: next.cloned(),
            pauses_on_full_disk,
            was_completed,
            later_edits,
        };
        for history in histories {
            let stage = plan.next_stage(paths, history, parameters);
            plan.stages.push(stage);
        }
        plan
    }

    fn next_stage(&self, paths: &Paths, history: History<'_>, parameters: &Parameters<'_>) -> Stage {
        let History {
            changes,
            mut effects,
            mut commands,
            gaps,
            ledger,
            built_at,
            sequel,
        } = history;
        commands.extend(effects.commands.iter().map(SavedCommand::repetition));
        if let Some(next) = parameters.next {
            effects.irreversible.0.retain(|remnant| !next.takes_over(remnant));
        }

        let scopes: Vec<_> = self.goals.values().map(|goal| goal.service.spec.scope(paths)).collect();
        let is_watched = |path: &PathBuf| scopes.iter().any(|scope| scope.contains(path)) && path.to_str().is_some();
        let restored_above = self
            .stages
            .iter()
            .flat_map(|stage| stage.files.restored())
            .map(NetChange::path)
            .collect();

        let mut stage = Stage {
            is_tried: sequel.is_some(),
            sequel: sequel.unwrap_or_else(|| Sequel {
                loads: Loads::of(paths, &self.goals, &effects, &changes),
                watched: changes.iter().map(NetChange::path).filter(is_watched).collect(),
                ..Sequel::default()
            }),
            loads_of_next: Loads::of(paths, &self.taken_over, &effects, &changes),
            renewal: ledger.map_or_default(|ledger| Renewal::of(&changes, &effects, ledger, built_at)),
            files: Files::plan(changes, self.later_edits, &restored_above),
            is_partial: parameters.only.is_some(),
            effects,
            commands,
            gaps,
        };
        if !stage.is_tried {
            stage.derive_sequel(paths);
        }
        stage
    }

    /// What a next revision that is new to the host takes over of these side effects. Its own revert will have to take that back.
    pub fn handed_over(&self, mut effects: SideEffects) -> SideEffects {
        let Some(next) = &self.next else {
            return SideEffects::default();
        };
        effects.services.retain(|key, _| next.services.contains(key));
        effects.irreversible.0.retain(|remnant| next.takes_over(remnant));
        effects.repeated.clear();
        effects.has_triggered_processes = false;
        if self.neighbours.is_some() {
            effects.neighbours = Neighbours::default();
        }
        effects
    }

    /// Whether the run of the next revision has this command too, so that the revert need not repeat it.
    pub(super) fn is_left_to_next(&self, command: &Repetition) -> bool {
        self.next
            .as_ref()
            .is_some_and(|next| next.commands.contains(&CommandLine(command.line.to_string())))
    }

    /// Whether nothing may be restored; see [`LaterEdits::Refuse`].
    pub fn is_refused(&self) -> bool {
        self.later_edits == LaterEdits::Refuse && self.stages.iter().any(|stage| stage.files.staying().next().is_some())
    }

    /// The changed paths that services watch.
    pub(super) fn watched(&self) -> BTreeSet<PathBuf> {
        self.stages
            .iter()
            .flat_map(|stage| &stage.sequel.watched)
            .cloned()
            .collect()
    }

    /// The services that the revert must attend to, each with what it has to load. These are the services whose files were changed,
    /// and those that a revision has started, stopped or reloaded, because their earlier state must come back.
    pub(super) fn services(&self) -> impl Iterator<Item = (&Goal, Option<ConfigChange>)> {
        self.goals.iter().filter_map(|(key, goal)| {
            // The greatest change covers the others: the restart for a unit file also loads all other files.
            let change = self
                .stages
                .iter()
                .filter_map(|stage| stage.sequel.loads.services.get(key))
                .max();
            (change.is_some() || goal.service.was_acted_on()).then_some((goal, change.copied()))
        })
    }

    /// Whether a service watches a path that waits for a preparation. Its restart then waits too.
    pub(super) fn awaits_preparation(&self, paths: &Paths, goal: &Goal) -> bool {
        let has_rule = match self.next {
            Some(_) => self.taken_over.contains_key(goal.service.spec.key()),
            None => goal.has_earlier_rule(),
        };
        has_rule
            && self
                .waiting
                .iter()
                .flat_map(|(_, held)| held)
                .any(|path| goal.service.spec.scope(paths).contains(path))
    }

    /// The services that may have to load their files once more, after the earlier policy has run, each with what it has to load.
    ///
    /// A revision may have run a command, such as the checkout of a version, that only a command of the earlier policy takes back.
    /// Until then, the restored files of a service may not work.
    pub(super) fn awaiting_commands(&self) -> BTreeMap<String, ConfigChange> {
        if self.next.is_some() || !self.stages.iter().any(|stage| stage.effects.needs_earlier_commands) {
            return BTreeMap::new();
        }

        let greatest_change = |key: &String| {
            self.stages
                .iter()
                .map(|stage| &stage.sequel.loads)
                .filter_map(|loads| loads.services.get(key).or(loads.recovered.get(key)))
                .max()
        };
        self.goals
            .iter()
            .filter(|(_, goal)| goal.has_earlier_rule())
            .filter_map(|(key, _)| Some((key.clone(), *greatest_change(key)?)))
            .collect()
    }

    /// The services whose restart is left to the run that follows, each with what it has to load. One kind waits for a preparation. The
    /// other awaits commands, and takes no requests meanwhile because it is drained. Any other service is restored at once: the host may
    /// need it for that run.
    pub(super) fn deferred(&self, paths: &Paths, drains: &Drains) -> BTreeMap<String, Option<ConfigChange>> {
        self.services()
            .filter(|(goal, _)| self.awaits_preparation(paths, goal))
            .map(|(goal, change)| (goal.service.spec.key().into(), change))
            .chain(
                self.awaiting_commands()
                    .into_iter()
                    .filter(|(key, _)| drains.has_drained(key))
                    .map(|(key, change)| (key, Some(change))),
            )
            .collect()
    }

    /// After a full disk: the services that this attempt has given all their files back. That takes the last stage, because the others
    /// only lead to the files of another withdrawn revision.
    pub(super) fn complete_services(&self, paths: &Paths) -> impl Iterator<Item = (&Goal, Option<ConfigChange>)> {
        let last = self.stages.last().filter(|stage| stage.is_tried);
        self.services().filter(move |(goal, _)| {
            let scope = goal.service.spec.scope(paths);
            last.is_some_and(|Stage { files, .. }| {
                files.restored().any(|change| scope.contains(&change.path()))
                    && !files.postponed().any(|(path, _)| scope.contains(&path))
            })
        })
    }

    /// Whether the revert is complete only after a run of the earlier policy: for a preparation, its `processes` rules or its commands,
    /// or to undrain.
    pub(super) fn needs_run(&self) -> bool {
        !self.waiting.is_empty()
            || self.stages.iter().any(|stage| stage.effects.has_triggered_processes)
            || !self.awaiting_commands().is_empty()
            || self.goals.values().any(Goal::drains)
    }
}

impl Stage {
    /// Derives from the fates of the files which classes they define, and what is not undone: first from the forecast, and again from the
    /// results.
    pub(super) fn derive_sequel(&mut self, paths: &Paths) {
        let effects = &self.effects;
        let mut classes = effects.classes.clone();
        if self.is_partial {
            classes = &classes & &effects.classes_defined_by(&self.files.reverted_paths());
        } else {
            // A class is left out if all files that defined it stay: a command that has set up a new directory, which therefore stays,
            // must not run again.
            let staying: BTreeSet<_> = self.files.staying().map(|(change, _)| change.path()).collect();
            classes.retain(|class| {
                effects
                    .sources
                    .get(class)
                    .is_none_or(|files| !files.is_subset(&staying))
            });
        }

        // If no restored file triggers a command, its effect stays. After a partial revert, that is because its files stay on purpose.
        let mut lasting: Vec<_> = self
            .commands
            .iter()
            .filter(|command| !self.is_partial && !command.is_triggered(&classes))
            .map(|command| Remnant::Command {
                program: command.program(),
                line: None,
                has_failed: false,
            })
            .chain(effects.irreversible.0.iter().cloned())
            .collect();
        lasting.sort_by_cached_key(Remnant::to_string);
        lasting.dedup_by_key(|remnant| remnant.to_string());

        self.sequel.remains = [self.gaps.clone(), lasting, self.files.remains(paths)].concat();
        self.sequel.classes = classes;
    }

    /// Whether a command must run again, when these classes hold. One that the revert of a service has repeated need not.
    pub(super) fn calls_for(&self, command: &Repetition, classes: &BTreeSet<String>) -> bool {
        // A command with unknown triggers runs after any change, but not if a partial revert has restored none.
        let has_cause = !self.is_partial || !classes.is_empty();
        has_cause && command.is_triggered(classes) && !self.sequel.loads.repeated.contains(command.line.as_slice())
    }
}
