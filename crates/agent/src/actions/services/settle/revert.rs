//! The way back of a service that has failed with its new files.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::{Promise, fail};
use crate::actions::services::{digest_of_causes, other_rules, sharing};
use crate::actions::users;
use crate::event::ChangeKind;
use crate::services::{self, Change, Failure, PromiseId, Spec, Step};
use crate::undo::ObjectState;
use crate::{Outcome, owed_commands};

/// Changed paths that a message names.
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

impl Promise<'_, '_> {
    /// Reports a failure for which the files may be to blame, and reverts those that have changed.
    pub(super) fn reject(
        &mut self,
        failure: Failure,
        changed: &BTreeSet<PathBuf>,
        (change, owed): (Option<Change>, Option<Change>),
    ) -> io::Result<Option<Outcome>> {
        let outcome = fail(self.run, self.spec, &failure);
        let spared = users::managed_files(self.run, &self.watch.journal);
        let (staying, changed): (BTreeSet<_>, BTreeSet<_>) =
            changed.iter().cloned().partition(|path| spared.contains(path));
        for link in staying.iter().filter(|path| path.is_dir()) {
            let (name, link) = (&self.spec.name, link.display());
            let text = format_args!(
                "Service {name}: {link} and the files behind it are not reverted: they have other login keys than before"
            );
            self.run.effects.report.error(text);
        }
        let (changed, owed) = (&changed, owed.max(self.change_of(&staying)));
        if changed.is_empty() {
            let owed = owed.filter(|_| failure.leaves_reload());
            self.owe(owed)?;
            self.watch.update(|record| record.rejection = None)?;
            self.watch.journal.clear()?;
            self.report_owed();
            return Ok(outcome);
        }
        // After a failed validation the service still runs with its old files, unless something else has restarted it.
        let is_untouched = matches!(failure, Failure::Validate(_))
            && owed != Some(Change::Unit)
            && !self.spec.needs_daemon_reload(self.run.query.paths, changed)
            && !self.has_stirred();
        let leaves_reload = failure.leaves_reload();
        // On a full disk the files are still reverted; the journal then stays, and stands for the owed reload.
        let _ = self
            .watch
            .reject(failure, changed, (self.spec, self.run.query.paths), &spared);
        self.note_intents();
        self.stop_if_new(changed);
        self.recover(if is_untouched { owed } else { change })?;
        self.watch.spare_directories(changed, &spared)?;
        // Nothing was reverted, so the failure stands.
        if self.watch.record.rejection.is_none() && leaves_reload {
            self.owe(change)?;
            self.report_owed();
        }
        Ok(outcome)
    }

    /// The revert of a new unit file would take its stop command along.
    fn stop_if_new(&mut self, changed: &BTreeSet<PathBuf>) {
        let mut manager = services::manager_of(self.spec, self.run.query.paths);
        let is_stoppable = manager
            .status()
            .is_ok_and(|status| !status.stopped && !status.is_clustered);
        let Some(file) = manager
            .unit_file()
            .filter(|file| is_stoppable && changed.contains(file))
        else {
            return;
        };
        let changes = self.watch.journal.net_changes(&Default::default()).unwrap_or_default();
        let is_new = |file: &Path| {
            let mut changes = changes.iter();
            changes.any(|change| change.path() == file && *change.was() == ObjectState::Nothing)
                && !self.spec.has_other_unit_file(self.run.query.paths, file)
        };
        // After a failure, the step that follows the revert tries again.
        if is_new(&file)
            && manager
                .perform(Step::Stop)
                .and(manager.stop_companions(&is_new))
                .is_ok()
        {
            self.report_steps(&[Step::Stop]);
        }
    }

    /// Whether the service has started or reloaded during this run, as it does with a unit that it requires.
    fn has_stirred(&self) -> bool {
        let status = services::manager_of(self.spec, self.run.query.paths).status();
        status.is_ok_and(|status| status.changed_at > Some(self.watch.since))
    }

    /// Goes back to the old files. If they had failed too and work now, the cause lay elsewhere, and the change gets another try.
    pub(super) fn recover_again(&mut self, owed: Option<Change>) -> io::Result<()> {
        let was_failing = self.is_doubtful();
        self.recover(owed)?;
        if was_failing && !self.is_doubtful() {
            self.watch.retry_once()?;
        }
        Ok(())
    }

    /// Whether the service has failed with its old files too. Version 0.3.0 records only the owed reload.
    pub(super) fn is_doubtful(&self) -> bool {
        let record = &self.watch.record;
        record.owed.is_some() || record.rejection.as_ref().is_some_and(|rejection| rejection.is_doubtful)
    }

    pub(super) fn note_intents(&mut self) {
        let run = &*self.run;
        let is_triggered = |(rule, _): PromiseId| {
            let rule = run.query.all_rules().get(rule);
            rule.is_some_and(|rule| owed_commands::is_triggered(run, rule))
        };
        // An error must not prevent the revert. The next run then makes the changes once more.
        let _ = self.watch.note_intents(&run.effects.state.services, &is_triggered);
    }

    /// Reverts the journal, and has the service run with the old files.
    fn recover(&mut self, owed: Option<Change>) -> io::Result<()> {
        let name = &self.spec.name;
        let spared = users::managed_files(self.run, &self.watch.journal);
        let undo = self.run.effects.undo();
        undo.set_secrets(self.run.effects.report.redaction.files().clone());
        let reverted = self.watch.journal.revert(&undo, &spared);
        undo.set_secrets(BTreeSet::new());
        let reverted = reverted?;
        let effects = &mut self.run.effects;
        if !reverted.restored.is_empty() {
            effects
                .report
                .error(format_args!("Service {name}: reverted {}", list(&reverted.restored)));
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
        let recorded = self
            .owe(owed)
            .and(sharing::owe_reverted(self.run, self.watch, &reverted.restored));
        let spec = Spec {
            changed: reverted.restored.clone(),
            ..self.old_spec()
        };
        let result = self.activate(&spec, owed, false);
        if let Err(failure) = &result {
            let text = format_args!("Service {name} also fails with its previous files: {failure}");
            self.run.effects.report.error(text);
            if *failure != Failure::NotInstalled {
                let cause = format_args!("also with its previous files: {}", failure.cause());
                self.run.effects.failed(name, cause, failure.output());
            }
        }
        self.watch.journal.take_touched();
        recorded?;
        if reverted.failed.is_empty() {
            self.watch.journal.clear()?;
            if !reverted.restored.is_empty() {
                let rules = digest_of_causes(self.run, self.watched, &other_rules(self.run, self.watch));
                self.watch.note_baseline(self.watched, &rules)?;
            }
        }
        let failure = result.err();
        self.owe(owed.filter(|_| failure.as_ref().is_some_and(Failure::leaves_reload)))?;
        self.watch.update(|record| {
            if let Some(rejection) = &mut record.rejection {
                rejection.is_doubtful = owed.is_some() || rejection.is_doubtful;
                rejection.is_doubtful &= failure.as_ref().is_some_and(Failure::blames_files);
            }
        })?;
        self.report_owed();
        Ok(())
    }

    fn report_owed(&mut self) {
        if self.watch.record.owed.is_some() {
            self.run.effects.owes(&self.spec.name, "reload is pending");
        }
    }
}
