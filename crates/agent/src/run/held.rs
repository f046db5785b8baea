//! Keeps promises from repeating a change that a service has rejected (`services/rejection`), and from removing a file that a
//! service needs to stop.

use std::path::Path;

use super::Effects;
use crate::services::Intent;

/// Promises of these actions may be open while others run, and must not run twice.
const BACKGROUND_ACTIONS: [&str; 3] = ["shellcommands", "packages", "methods"];

impl Effects<'_> {
    /// To be asked before a path is changed or a change is reported, also in a dry run. True: the action must leave the path
    /// alone, and must not count or report it. The promise of the service reports the rejection.
    pub fn is_held(&mut self, path: &Path, intent: Intent<'_>) -> bool {
        self.hold(path, Some(intent))
    }

    /// As [`Effects::is_held`], for a promise that needs an object which a held change would have created or replaced.
    pub fn awaits_held(&mut self, path: &Path) -> bool {
        self.state.services.has_rejections() && self.hold(path, None)
    }

    fn hold(&mut self, path: &Path, intent: Option<Intent<'_>>) -> bool {
        if self.state.services.by_key.is_empty() {
            return false;
        }
        let open = self
            .begun
            .iter()
            .filter(|(_, promise)| !BACKGROUND_ACTIONS.contains(&promise.action));
        let (ids, shown) = (Vec::from_iter(open.map(|(id, _)| *id)), path.display());
        if self.state.services.hold(path, intent, &ids) {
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
            // Without a lock it is due again after a release, and in the next run.
            (promise.left, promise.key) = (true, None);
        }
        true
    }
}
