//! Reverts the changes of a service that has failed with its new files.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::{Progress, Promise};
use crate::actions::services::{report, sharing};
use crate::actions::{shellcommands, users};
use crate::changes::undo::{NetChange, ObjectState, Renewal};
use crate::commands::owed;
use crate::reporting::event::ChangeKind;
use crate::services::machine::{Assessment, Reverted};
use crate::services::{self, Failure, Inherited, PromiseId, Step, Watch};
use crate::{Level, Query};

/// The most changed paths that a message names.
const NAMED_PATHS: usize = 3;

fn list(paths: &BTreeSet<PathBuf>) -> String {
    let named: Vec<_> = paths
        .iter()
        .take(NAMED_PATHS)
        .map(|path| path.to_string_lossy())
        .collect();
    match paths.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// Whether the service `sharer` gives up its own changes if another service rejects this shared path. On a site that is not strict,
/// it tries its changes with the old version of the path instead, unless there is no old version: its changes may refer to the file,
/// and some daemons notice that it is missing only at their next start.
fn joins_revert(query: &Query<'_>, sharer: &Watch, path: &Path) -> bool {
    (query.site_rules().reverts_sharers_together || !path.exists())
        && sharer.journal.scope().awaited_below(path).is_none()
}

impl Promise<'_, '_> {
    /// Finds out what a revert would achieve. Files that decide logins are not reverted, so they are taken out of the changed paths.
    pub(super) fn assess(&mut self) -> Assessment {
        let spared = users::managed_files(self.run, &self.watch.journal);
        let staying: BTreeSet<_>;
        (staying, self.changed) = self.changed.iter().cloned().partition(|path| spared.contains(path));
        for link in staying.iter().filter(|path| path.is_dir()) {
            let name = &self.spec.name;
            let link = link.display();
            let text = format_args!(
                "Service {name}: {link} and the files behind it are not reverted: they have other login keys than before"
            );
            self.run.effects.report.error(text);
        }

        let can_revert = !self.changed.is_empty();
        Assessment {
            can_revert,
            staying: self.change_of(&staying),
            is_exposed: can_revert
                && (self.spec.needs_daemon_reload(self.run.query.paths, &self.changed) || self.has_changed_state()),
        }
    }

    pub(super) fn reject(&mut self, failure: Failure) {
        self.progress = Progress::Rejected;
        let spared = users::managed_files(self.run, &self.watch.journal);
        // The files must be reverted even if the rejection cannot be recorded.
        let _ = self
            .watch
            .reject(failure, &self.changed, self.spec, self.run.query.paths, &spared);
    }

    /// Stops the service if it was off before these files, or if the revert will remove its unit file.
    pub(super) fn stop_if_new(&mut self) {
        let mut manager = services::manager_of(self.spec, self.run.query.paths);
        let is_stoppable = manager
            .status()
            .is_ok_and(|status| !status.stopped && !status.is_clustered);
        let changed_unit = manager.unit_file().filter(|file| self.changed.contains(file));
        if !is_stoppable || (changed_unit.is_none() && !self.watch.record.was_off) {
            return;
        }

        let changes = self.watch.journal.net_changes(&Default::default()).unwrap_or_default();
        let is_new = |file: &Path| {
            changes
                .iter()
                .any(|change| change.path() == file && *change.was() == ObjectState::Nothing)
                && !self.spec.has_other_unit_file(self.run.query.paths, file)
        };
        if self.watch.record.was_off || changed_unit.as_deref().is_some_and(is_new) {
            // After a failure, the step that follows the revert tries again.
            let stopped = manager.perform(Step::Stop);
            let companions_stopped = manager.stop_companions(&is_new);
            if stopped.is_ok() && companions_stopped.is_ok() {
                report::steps(self.run, &self.spec.name, &[Step::Stop]);
            }
        }
    }

    /// Whether the service has started or reloaded during this run, as it does with a unit that it requires.
    fn has_changed_state(&self) -> bool {
        let status = services::manager_of(self.spec, self.run.query.paths).status();
        status.is_ok_and(|status| status.changed_at > Some(self.watch.since))
    }

    pub(super) fn note_intents(&mut self) {
        let run = &*self.run;
        let is_triggered = |(rule, _): PromiseId| {
            let rule = run.query.all_rules().get(rule);
            rule.is_some_and(|rule| owed::is_triggered(run, rule))
        };
        // An error must not prevent the revert. The next run then makes the changes once more.
        let _ = self.watch.note_intents(&run.effects.state.services, &is_triggered);
    }

    /// Has the services that watch a restored file revert their own changes too.
    fn abort_sharers(&mut self, restored: &BTreeSet<PathBuf>) {
        let query = &self.run.query;
        for other in self.run.effects.state.services.by_key.values_mut() {
            if restored
                .intersection(&other.journal.touched())
                .any(|path| joins_revert(query, other, path))
            {
                other.aborted_by = Some(self.spec.key().into());
            }
        }
    }

    /// The service that has rejected a shared file, in this run or an earlier one. That does not matter to a service which will
    /// not load its files.
    pub(super) fn aborted_by(&mut self) -> Option<String> {
        let query = &self.run.query;
        let watches = &self.run.effects.state.services;
        let key = self.watch.aborted_by.take().or_else(|| {
            let withholds = |other| {
                watches
                    .withheld(other, self.watch)
                    .iter()
                    .any(|path| joins_revert(query, self.watch, path))
            };
            watches
                .by_key
                .iter()
                .find_map(|(key, other)| withholds(other).then(|| key.clone()))
        })?;

        let is_missing = || {
            services::manager_of(self.spec, query.paths)
                .status()
                .is_ok_and(|status| !status.installed)
        };
        (self.spec.running && !(self.spec.optional && is_missing())).then_some(key)
    }

    pub(super) fn revert(&mut self, level: Level) -> io::Result<Reverted> {
        self.progress = self.progress.max(Progress::Reverted);
        let name = &self.spec.name;
        let is_resumed = self.watch.inherited == Inherited::Journal;
        let spared = users::managed_files(self.run, &self.watch.journal);
        self.run.effects.drain_before_revert(&self.changed);

        let undo = self.run.effects.undo();
        undo.set_secrets(self.run.effects.report.redaction.files().clone());
        let removed = || {
            let changes = self.watch.journal.net_changes(&Default::default()).unwrap_or_default();
            NetChange::new_files(&changes)
        };
        undo.set_renewal(shellcommands::renewal(self.run, &self.changed, removed, is_resumed));

        let reverted = self.watch.journal.revert(&undo, &spared);
        undo.set_renewal(Renewal::default());
        undo.set_secrets(BTreeSet::new());
        let reverted = reverted?;
        let effects = &mut self.run.effects;
        if !reverted.restored.is_empty() {
            effects.report.say(
                level,
                format_args!("Service {name}: reverted {}", list(&reverted.restored)),
            );
        }

        for path in &reverted.restored {
            effects.changed(path.display(), ChangeKind::Reverted, "");
        }
        for (path, error) in &reverted.failed {
            effects.report.error(format_args!(
                "Service {name}: cannot revert {}: {error}",
                path.display()
            ));
            effects.failed(path.display(), format_args!("cannot revert: {error}"), &[] as &[&str]);
        }

        self.abort_sharers(&reverted.restored);
        let owed = sharing::owe_reverted(self.run, self.watch, &reverted.restored);
        let recorded = self.watch.spare_directories(&self.changed, &spared);
        self.attempt(owed.and(recorded));
        shellcommands::repeat_triggered(self.run, &reverted.restored, is_resumed);
        self.to_load = reverted.restored;
        Ok(Reverted {
            is_complete: reverted.failed.is_empty(),
            has_restored: !self.to_load.is_empty(),
            has_rejection: self.watch.record.rejection.is_some(),
        })
    }
}
