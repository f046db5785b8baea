//! Acts on a service, so that a withdrawal of the revision can restore it and the units around it.

use super::Effects;
use crate::services::{self, Activated, Change, Files, Spec};
use dsau_base::sys::Paths;

impl Effects<'_> {
    /// In a dry run, returns what would happen.
    pub(crate) fn activate(&mut self, spec: &Spec, paths: &Paths, change: Option<Change>, files: Files) -> Activated {
        let mut manager = services::manager_of(spec, paths);
        if self.dry {
            return services::forecast(spec, manager.as_mut(), change, files);
        }
        let result = services::activate(spec, manager.as_mut(), change, files, &mut |status| {
            self.state.services.note_action();
            if let Err(error) = self.state.trial.note_status(spec, status, paths) {
                self.report.error(error);
            }
        });
        if let Err(error) = self.state.trial.note_neighbours(spec, paths) {
            self.report.error(error);
        }
        result
    }
}
