//! Starts, stops and reloads services, and holds back the changes of files that would harm them.
//!
//! Before a service is acted on, its status is recorded, and afterwards that of related units. If the master withdraws the revision,
//! the agent restores them from that record.
//!
//! Two kinds of change are *held back*, that is, not made. One is a change that a service has *rejected*: it was reverted earlier,
//! because the service failed with it. The other is the removal of a file that a service needs in order to stop, if that stop has failed.

use std::path::Path;

use super::Effects;
use crate::changes::undo::Scope;
use crate::services::Intent;
use crate::services::links::with_links;
use crate::services::{self, Activated, ConfigChange, Failure, Files, Retiring, Spec, Status, Step};
use dsau_base::sys::Paths;

/// A promise of these actions may stay open while other promises run. A change that is held back then belongs to one of the other
/// promises, so the promises of these actions are neither marked as skipped nor repeated for it.
const BACKGROUND_ACTIONS: [&str; 3] = ["shellcommands", "packages", "methods"];

impl Effects<'_> {
    /// Whether a change must be held back, because a service has rejected it. If so, the action must leave the path alone, and must not
    /// count or report it: the promise of the service reports the rejection.
    ///
    /// [`Effects::change`] asks this itself. An action asks ahead only for a change of several steps, which is held as a whole.
    pub fn is_held(&mut self, path: &Path, intent: Intent<'_>) -> bool {
        self.hold(path, Some(intent))
    }

    /// As [`Effects::is_held`], for a promise that needs an object which a held change would have created or replaced.
    pub fn awaits_held(&mut self, path: &Path) -> bool {
        self.state.services.has_rejections() && self.hold(path, None)
    }

    /// Returns whether the change is held back. If so, the promises that are making the change count as skipped. `intent` is the change,
    /// or `None` if the promise only needs the object at `path`.
    fn hold(&mut self, path: &Path, intent: Option<Intent<'_>>) -> bool {
        if self.state.services.by_key.is_empty() {
            return false;
        }

        let ids: Vec<_> = self
            .begun
            .iter()
            .filter(|(_, promise)| !BACKGROUND_ACTIONS.contains(&promise.action))
            .map(|(id, _)| *id)
            .collect();
        let shown = path.display();
        let is_rejected = self.state.services.hold(path, intent, &ids);
        if is_rejected {
            self.report.verbose(format_args!(
                "{shown} was not changed: a service has rejected this change"
            ));
        } else if let Some(Intent::Remove) = intent
            && let Some(name) = self.stop_users_of(path)
        {
            self.report.error(format_args!(
                "{shown} was not removed: the stop of service {name} has failed"
            ));
        } else {
            return false;
        }

        for (_, promise) in self.begun.iter_mut().filter(|(id, _)| ids.contains(id)) {
            // Without a lock the promise is due again after a release, and in the next run.
            promise.left = true;
            promise.key = None;
        }
        true
    }

    /// Brings a service to the state of its rule, and has it load a change. In a dry run, returns what would happen.
    pub(crate) fn activate(
        &mut self,
        spec: &Spec,
        paths: &Paths,
        change: Option<ConfigChange>,
        files: Files,
    ) -> Activated {
        if let Err(failure) = self.drain_before_steps(spec, paths, change, files) {
            return Activated {
                failure: Some(failure),
                ..Activated::default()
            };
        }

        let mut manager = services::manager_of(spec, paths);
        if self.dry {
            return services::forecast(spec, manager.as_mut(), change, files);
        }

        // Before a service loads a change, it is claimed: while the claim is held, no cluster package reacts if the service is down.
        let claims = &mut self.state.services.claims;
        if change.is_some()
            && !claims.contains_key(spec.key())
            && let Some(lock) = services::cluster::claim(manager.as_mut(), paths)
        {
            claims.insert(spec.key().into(), lock);
        }

        let spec = &Spec {
            is_claimed: claims.contains_key(spec.key()),
            ..spec.clone()
        };
        let mut result = services::activate(spec, manager.as_mut(), change, files, &mut |status| {
            self.before_steps(spec, status, paths)
        });
        self.after_steps(spec, paths);

        let has_loaded = result.failure.is_none() && result.steps.iter().any(|step| step.loads());
        if spec.is_claimed && has_loaded {
            result.failure = services::cluster::await_health(paths, manager.as_ref())
                .err()
                .map(Failure::Health);
        }
        result
    }

    fn before_steps(&mut self, spec: &Spec, status: Status, paths: &Paths) {
        self.state.services.note_action();
        if let Err(error) = self.state.trial.note_status(spec, status, paths) {
            self.report.error(error);
        }
    }

    fn after_steps(&mut self, spec: &Spec, paths: &Paths) {
        if let Err(error) = self.state.trial.note_neighbours(spec, paths) {
            self.report.error(error);
        }
    }

    /// To be called before a path is removed. Services are normally stopped after all files have changed, but a service may need
    /// the path in order to stop, for example its init script. So if the policy stops such a service, it is stopped here. To keep the
    /// order of the rules, the services that the policy stops before it are stopped too.
    ///
    /// Returns a service that still needs the path, because its stop has failed.
    fn stop_users_of(&mut self, path: &Path) -> Option<String> {
        let mut all = std::mem::take(&mut self.state.services.retiring);
        // The services are in the order of their rules. Stop them up to and including the last service that needs the path.
        let count = all
            .iter_mut()
            .rposition(|service| needs(service, path))
            .map_or(0, |last| last + 1);
        let mut user = None;
        for service in &mut all[..count] {
            let key = service.spec.key().to_string();
            if !self.state.services.early_stops.contains_key(&key) {
                let mut result = Activated::default();
                let failure = self.stop(service, &mut result.steps).err();
                // Only a failure of the first step holds the removal back. If a later step fails, the promise of the service repeats that
                // step.
                if result.steps.is_empty() {
                    result.failure = failure;
                }
                self.state.services.early_stops.insert(key.clone(), result);
            }
            if self.state.services.early_stops[&key].failure.is_some() && needs(service, path) {
                user = Some(service.spec.name.clone());
            }
        }
        self.state.services.retiring = all;
        user
    }

    /// Stops a service, and adds the completed steps to `done`. Unlike an activation, this does not reload the unit files, so the
    /// service ends with the stop command that it has had.
    fn stop(&mut self, Retiring { spec, paths, .. }: &Retiring, done: &mut Vec<Step>) -> Result<(), Failure> {
        let failure = |failed| Failure::Step(Step::Stop, failed);
        let mut manager = services::manager_of(spec, paths);
        let status = manager.status().map_err(failure)?;
        let steps = services::plan(spec, status, None);
        if !steps.contains(&Step::Stop) || manager.obstacle(Step::Stop).is_some() {
            return Ok(());
        }
        self.drain_before_steps(spec, paths, None, Files::Unchanged)?;
        self.before_steps(spec, status, paths);

        let result = steps
            .into_iter()
            .try_for_each(|step| manager.perform(step).map(|()| done.push(step)));
        self.after_steps(spec, paths);
        result.map_err(failure)
    }
}

/// Whether a service needs a path in order to stop. Its files are determined at the first call.
fn needs(Retiring { spec, paths, needs }: &mut Retiring, path: &Path) -> bool {
    let scope = needs.get_or_insert_with(|| {
        let mut manager = services::manager_of(spec, paths);
        if !manager.status().is_ok_and(|status| !status.stopped) {
            // The service is stopped already, or its status is unknown, so it needs no file.
            return Scope::Below(Vec::new());
        }
        // The stop command may name files and directories. The links of the files are needed too. A directory may be large, so it is not
        // searched for links.
        let (directories, files): (Vec<_>, Vec<_>) = manager.stop_files().into_iter().partition(|path| path.is_dir());
        let named = [files, spec.watch.clone()].concat();
        Scope::below(
            with_links(&named)
                .chain(spec.environment(paths))
                .chain(directories.into_iter().map(Into::into)),
        )
    });
    // The path may be one of the needed files, or a directory that has one.
    scope.contains(path) || scope.is_inside(path)
}
