//! Reads the journal and the record of a service for its turn.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::Promise;
use crate::actions::shellcommands;
use crate::services::machine::{Facts, Rejected};
use crate::services::{ConfigChange, Failure, Inherited, Watch};

impl Promise<'_, '_> {
    pub(super) fn change_of(&self, paths: &BTreeSet<PathBuf>) -> Option<ConfigChange> {
        ConfigChange::of(self.spec, self.run.query.paths, paths)
    }

    pub(super) fn inspect(&mut self) -> io::Result<Facts> {
        let aborted_by = self.aborted_by();
        let spec = self.spec;
        let watch = &*self.watch;
        let (paths, is_for_caller) = if self.run.effects.dry {
            (self.planned_paths(), false)
        } else {
            (
                watch.journal.changed()?,
                watch.belongs_to_caller() && watch.has_changes(),
            )
        };

        let mut earlier = watch.journal.earlier_paths()?;
        let owes_restart = watch.record.owed.is_some() && !watch.record.is_reload_enough;
        let restart = spec.restart && (owes_restart || watch.has_held() || spec.restarts_for(&(&paths | &earlier)));
        // Unless a run was interrupted, the earlier logs of the journal are those of methods, which record what they have loaded.
        if watch.inherited != Inherited::Journal {
            earlier.clear();
        }

        let others = &self.run.effects.state.services.by_key;
        let is_watched_by = |other: &Watch| paths.iter().any(|path| other.journal.scope().contains(path));
        let facts = Facts {
            change: self.change_of(&paths),
            owed: watch.record.owed,
            interrupted: self.change_of(&earlier),
            restart,
            rejected: self.rejected(&paths, is_for_caller),
            early_load: watch.journal.early_load(),
            is_shared: others.values().any(is_watched_by),
            aborted_by,
            is_optional: spec.optional,
            is_assigned: self.run.is_pushed() || self.run.effects.state.trial.revision().is_some(),
            paths,
        };
        self.to_load = &(&facts.paths | &watch.journal.touched()) | &earlier;
        self.changed.clone_from(&facts.paths);
        Ok(facts)
    }

    fn rejected(&self, paths: &BTreeSet<PathBuf>, is_for_caller: bool) -> Option<Rejected> {
        let watch = &*self.watch;
        let effects = &self.run.effects;
        if is_for_caller {
            return watch.is_rejected_by_caller(paths).then_some(Rejected {
                is_repeated: true,
                is_doubtful: false,
            });
        }
        watch.record.rejection.as_ref().map(|rejection| Rejected {
            is_repeated: watch.repeats_rejection(paths, &effects.state.services.unchecked),
            is_doubtful: rejection.is_doubtful,
        })
    }

    /// Why the changed files must not be loaded: some have not arrived, or a command that they need has not succeeded.
    pub(super) fn unfinished_release(&self) -> Option<Failure> {
        if let Some(member) = self.missing_member() {
            return Some(Failure::Incomplete(member));
        }
        // The first class of a path is that of the file itself. Policies without `drain=` may rely on a reload although the command for a
        // single file has failed, so that class counts only with `drain=`.
        let skipped = if self.spec.drains() { 0 } else { 1 };
        let classes = self
            .changed
            .iter()
            .flat_map(|path| self.run.query.changed_classes(path).into_iter().skip(skipped))
            .collect();
        let is_resumed = self.watch.inherited == Inherited::Journal;
        shellcommands::unfinished_step(self.run, classes, is_resumed).map(Failure::Command)
    }

    /// A member of a download that was not installed, although other members of that download are among the changed paths.
    fn missing_member(&self) -> Option<String> {
        let has_changed = |top: &Path| {
            self.changed
                .range(top.to_path_buf()..)
                .next()
                .is_some_and(|path| path.starts_with(top))
        };
        let missing = &self.run.effects.state.services.missing_members;
        let (path, _) = missing
            .iter()
            .find(|(path, depth)| path.ancestors().nth(**depth).is_some_and(has_changed))?;
        Some(path.display().to_string())
    }

    /// The watched paths that a dry run would have changed.
    fn planned_paths(&self) -> BTreeSet<PathBuf> {
        let mut changed = self.watch.journal.touched();
        let scope = self.watch.journal.scope();
        let files = &self.run.effects.files;
        // A path above the watched ones counts only if it may bring them along: as a link, or as a directory that is renamed into place.
        let may_bring =
            |path: &PathBuf| matches!(files.node(path), Ok(Some(node)) if node.meta.is_link() || node.is_on_disk());
        changed.retain(|path| scope.awaited_below(path).is_none() || (may_bring(path) && !path.exists()));
        changed
    }
}
