//! Reverts the changes of a service that has failed with its new files.
//!
//! Several services may watch the same file, such as a certificate of both nginx and postfix. Each is then a *sharer* of that file. If
//! nginx rejects the new certificate, the file is reverted for both, and the other changes of postfix may be *aborted*: reverted too,
//! without a try.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use super::{Progress, Promise};
use crate::actions::services::{report, sharing};
use crate::actions::{shellcommands, users};
use crate::changes::undo::{NetChange, ObjectState, Scope};
use crate::commands::owed;
use crate::going_back::{History, LaterEdits, Parameters, Plan, Repeated, SideEffects, Stage};
use crate::records::ledger::Copied;
use crate::records::rewrites::digest_now;
use crate::reporting::event::ChangeKind;
use crate::services::machine::{Assessment, Reverted};
use crate::services::{self, Failure, Inherited, PromiseId, Step, Watch};
use crate::{Job, Level, Query};
use dsau_transfer::fsx::Digests;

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

/// Whether the service `sharer` must give up its own changes because another service has rejected the shared file `path`. If not, it
/// tries them with the old version of that file.
fn joins_revert(query: &Query<'_>, sharer: &Watch, path: &Path) -> bool {
    // A strict site always reverts the sharers together. Other sites do so only if the file has no old version: the changes of the sharer
    // may refer to it, and some daemons notice that it is missing only at their next start.
    let reverts_together = query.site_rules().reverts_sharers_together || !path.exists();
    if !reverts_together {
        return false;
    }

    // A journal also records a new directory above a watched path, such as `/etc/app` for `/etc/app/web.conf`. That is no shared file.
    let is_only_above_watched = sharer.journal.scope().awaited_below(path).is_some();
    !is_only_above_watched
}

impl Promise<'_, '_> {
    /// Finds out what a revert would achieve. Files that decide logins and repairs of drift stay, so they are taken out of the changed
    /// paths.
    pub(super) fn assess(&mut self) -> Assessment {
        let spared = users::managed_files(self.run, &self.watch.journal);
        let mut staying: BTreeSet<_>;
        (staying, self.changed) = self.changed.iter().cloned().partition(|path| spared.contains(path));
        // A spared path that leads to a directory is a link. The link stays, and so does everything behind it, so the administrator must
        // be told.
        for link in staying.iter().filter(|path| path.is_dir()) {
            let name = &self.spec.name;
            let link = link.display();
            let text = format_args!(
                "Service {name}: {link} and the files behind it are not reverted: they have other login keys than before"
            );
            self.run.effects.report.error(text);
        }

        if !staying.is_empty() && !self.changed.is_empty() {
            let text = format_args!(
                "Service {}: keeps {}, on which logins depend",
                self.spec.name,
                list(&staying)
            );
            self.run.effects.report.inform(text);
        }

        // If the run has only repaired files, the service has failed with these.
        self.repairs = self.find_repairs();
        if self.repairs == self.changed {
            self.repairs.clear();
        }
        self.changed = &self.changed - &self.repairs;
        staying.extend(self.repairs.iter().cloned());

        let can_revert = !self.changed.is_empty();
        Assessment {
            can_revert,
            staying: self.change_of(&staying),
            // The new files may be in effect without a reload by this agent: systemd may have read them, or the service has loaded them
            // by itself.
            is_exposed: can_revert && (self.has_read_unit() || self.has_changed_state()),
        }
    }

    /// Whether a unit file has changed, and systemd may have read it.
    fn has_read_unit(&self) -> bool {
        let paths = self.run.query.paths;
        let status = || services::manager_of(self.spec, paths).status();
        self.spec.needs_daemon_reload(paths, &self.changed) && !status().is_ok_and(|status| status.is_stale)
    }

    /// The changed files that have got the content which they were last given, after somebody had edited or removed them.
    fn find_repairs(&self) -> BTreeSet<PathBuf> {
        // A change that an earlier run has made or rejected is in the ledger already, and would look like a repair.
        if self.watch.inherited == Inherited::Journal {
            return BTreeSet::new();
        }
        let is_rejected = |path: &Path| {
            self.watch
                .record
                .rejection
                .as_ref()
                .is_some_and(|rejection| rejection.has_path(path))
        };

        let effects = &self.run.effects;
        let observed = effects.ledger.observed.borrow();
        let digests = Digests::default();
        let mut repairs = BTreeSet::new();
        for change in self.watch.journal.net_changes(&Default::default()).unwrap_or_default() {
            let path = change.path();
            // The ledger that a rollback restores has the files of a rejected change, but the rejection is gone.
            let may_be_rejected = *change.was() == ObjectState::Nothing && effects.state.trial.follows_revert();
            let is_rewritten = effects.state.rewrites.known.get(&path).is_some();
            let is_explained =
                observed.updated.contains(&path) || is_rejected(&path) || may_be_rejected || is_rewritten;
            let is_repaired = |entry: &Copied| {
                entry.had_drifted(&change, Copied::has_digest)
                    && entry.newest() == digest_now(&path, &digests).as_deref()
            };
            if !is_explained && effects.ledger.has(&path, is_repaired).unwrap_or(false) {
                repairs.insert(path);
            }
        }
        &repairs & &self.changed
    }

    /// Makes the repairs the changes to revert.
    pub(super) fn reject_repairs(&mut self) {
        self.changed = std::mem::take(&mut self.repairs);
        // As in `reject`, the files must be reverted even if this cannot be recorded.
        let _ = self.watch.reject_too(&self.changed);
    }

    /// Records the changed paths as rejected, so that later runs do not try them again.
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
        // A unit file is new if the revert removes it, and no file of that name in another unit directory takes its place.
        let is_new = |file: &Path| {
            changes
                .iter()
                .any(|change| change.path() == file && *change.was() == ObjectState::Nothing)
                && !self.spec.has_other_unit_file(self.run.query.paths, file)
        };
        if self.watch.record.was_off || changed_unit.as_deref().is_some_and(is_new) {
            // A failure to stop is not reported here, because the step that follows the revert tries again.
            let stopped = manager.perform(Step::Stop);
            let companions_stopped = manager.stop_companions(&is_new);
            if stopped.is_ok() && companions_stopped.is_ok() {
                report::steps(self.run, &self.spec.name, &[Step::Stop]);
            }
        }
    }

    /// Whether the service has started or reloaded during this run. That can happen without a step of its own: systemd restarts it
    /// together with a unit that it requires.
    fn has_changed_state(&self) -> bool {
        let status = services::manager_of(self.spec, self.run.query.paths).status();
        status.is_ok_and(|status| status.changed_at > Some(self.watch.since))
    }

    /// Adds to the rejection what each rule wanted to do to the rejected paths. By that, the next run recognizes the same changes.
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
        for sharer in self.run.effects.state.services.by_key.values_mut() {
            if restored
                .intersection(&sharer.journal.touched())
                .any(|path| joins_revert(query, sharer, path))
            {
                sharer.aborted_by = Some(self.spec.key().into());
            }
        }
    }

    /// The key of another service whose rejection of a shared file aborts the changes of this one. Clears [`Watch::aborted_by`].
    pub(super) fn take_aborting_service(&mut self) -> Option<String> {
        // `abort_sharers` has noted a rejection in this run. One of an earlier run has to be looked up.
        let key = self.watch.aborted_by.take().or_else(|| self.earlier_rejecter())?;

        // A service that is to be stopped loads no files, so it does not need the shared one.
        if !self.spec.running {
            return None;
        }
        // Nor does an optional service that is not installed, because its rule is skipped.
        let is_skipped = self.spec.optional
            && services::manager_of(self.spec, self.run.query.paths)
                .status()
                .is_ok_and(|status| !status.installed);
        if is_skipped { None } else { Some(key) }
    }

    /// The key of a service that has rejected a shared file in an earlier run, and still keeps its new version from being installed.
    fn earlier_rejecter(&self) -> Option<String> {
        let watches = &self.run.effects.state.services;
        for (key, rejecter) in &watches.by_key {
            let withheld = watches.withheld(rejecter, self.watch);
            if withheld
                .iter()
                .any(|path| joins_revert(&self.run.query, self.watch, path))
            {
                return Some(key.clone());
            }
        }
        None
    }

    /// The plan to restore the previous files, and the commands in it.
    fn plan(&mut self, spared: &Scope) -> io::Result<(Plan, Vec<Job>)> {
        let run = &mut *self.run;
        let is_resumed = self.watch.inherited == Inherited::Journal;
        let (commands, triggers) = shellcommands::triggered_by(run, &self.changed, is_resumed);
        let (jobs, commands) = commands.into_iter().unzip();

        let mut changes = self.watch.journal.net_changes(&run.effects.undo())?;
        users::drop_revoked_keys(run, &mut changes);
        let history = History {
            changes,
            effects: SideEffects {
                classes: triggers.clone(),
                triggers,
                secrets: run.effects.report.redaction.files().clone(),
                ..SideEffects::default()
            },
            commands,
            ledger: Some(&run.effects.ledger),
            built_at: run.effects.state.triggers.last_end,
            ..History::default()
        };
        let parameters = Parameters {
            // The service must get its previous files, even if something else has changed them since.
            later_edits: LaterEdits::Overwrite,
            only: Some(&|change| !spared.contains(&change.location()) && !self.repairs.contains(&change.path())),
            ..Parameters::default()
        };
        Ok((Plan::new(run.query.paths, vec![history], &parameters), jobs))
    }

    /// Restores the previous files, reports them at `level`, and passes the consequences on to other services and to commands.
    pub(super) fn revert(&mut self, level: Level) -> io::Result<Reverted> {
        self.progress = self.progress.max(Progress::Reverted);
        self.note_lost_neighbours();
        self.run.effects.drain_before_revert(&self.changed);
        let spared = users::managed_files(self.run, &self.watch.journal);
        let (mut plan, jobs) = self.plan(&spared)?;

        // The journal stays until the service has loaded the files, but must not record its own revert.
        let undo = self.run.effects.undo();
        undo.detach(&self.watch.journal);
        // The changes of a killed run may be those of an earlier revision. A withdrawal of this one must not bring them back.
        let is_resumed = self.watch.inherited == Inherited::Journal;
        self.run.effects.state.trial.limit_to_known_paths(is_resumed);
        let mut is_complete = false;
        let outcome = plan.execute(self.run.query.paths, &undo, &mut |_, stage| {
            is_complete = self.report_files(stage, level);
            self.pass_on(&spared);
            Ok(())
        });
        self.run.effects.state.trial.limit_to_known_paths(false);
        undo.attach(&self.watch.journal);

        self.run.reread_rewrites();
        for (number, result) in outcome.commands {
            if matches!(result, Repeated::Done) {
                self.run.effects.state.trial.note_repeated(&jobs[number].object);
            }
            shellcommands::conclude_repetition(self.run, &jobs[number], result);
        }

        let has_restored = !self.to_load.is_empty();
        self.to_load.extend(self.repairs.iter().cloned());
        Ok(Reverted {
            is_complete,
            has_restored,
            has_rejection: self.watch.record.rejection.is_some(),
            has_repairs: !self.repairs.is_empty(),
        })
    }

    /// Reports the restored files, and makes them the ones to load. Returns false if a file has failed.
    fn report_files(&mut self, Stage { files, .. }: &Stage, level: Level) -> bool {
        let name = &self.spec.name;
        let effects = &mut self.run.effects;
        self.to_load = files.restored().map(NetChange::path).collect();
        if !self.to_load.is_empty() {
            effects
                .report
                .say(level, format_args!("Service {name}: reverted {}", list(&self.to_load)));
        }
        for path in &self.to_load {
            effects.state.trial.note_revert(&path.display());
            effects.changed(path.display(), ChangeKind::Reverted, "");
        }

        // A list that has come back without its revoked keys must not count as edited on this host.
        for change in files.restored() {
            let Some(content) = &change.new_content else { continue };
            let path = change.path();
            effects.report.error(format_args!(
                "Service {name}: {} is restored without its revoked keys",
                path.display()
            ));
            if let Ok(Some(mut entry)) = effects.ledger.get(&path) {
                entry.note(false, Some(*blake3::hash(content).as_bytes()));
                let _ = effects.ledger.set(&path, Some(entry));
            }
        }

        let failures = files.failures();
        for (path, cause) in &failures {
            effects.report.error(format_args!(
                "Service {name}: cannot revert {}: {cause}",
                path.display()
            ));
            effects.failed(path.display(), format_args!("cannot revert: {cause}"), &[] as &[&str]);
        }
        failures.is_empty()
    }

    /// Whatever has used the rejected files must follow: the sharers, and the services of methods.
    fn pass_on(&mut self, spared: &Scope) {
        self.abort_sharers(&self.to_load.clone());
        let owed = sharing::owe_reverted(self.run, self.watch, &self.to_load);
        let recorded = self.watch.spare_directories(&self.changed, spared);
        self.attempt(owed.and(recorded));
    }
}
