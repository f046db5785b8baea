//! The promise of a method for a service whose changes belong to a caller.
//!
//! The rules that follow the method may need the service with the method's files, so it tries to load them. The caller may have
//! more to change, so a failure proves nothing: the method neither accepts nor reverts.

use std::io;

use super::{Promise, outcome_of};
use crate::Outcome;
use crate::services::{self, Failure};
use crate::undo::EarlyLoad;

impl Promise<'_, '_> {
    pub(super) fn load_early(&mut self) -> io::Result<Option<Outcome>> {
        let changed = self.watch.journal.changed()?;
        let change = self.change_of(&changed).max(self.owed()?);
        self.choose_step(&changed)?;
        let mut spec = self.new_spec();
        self.note_changes(&mut spec, &changed)?;
        let needs_step = || {
            let status = services::manager_of(&spec, self.run.query.paths).status();
            status.is_ok_and(|status| !services::plan(&spec, status, None).is_empty())
        };
        // Each attempt with a rejected change would interrupt the service.
        let is_due = !self.watch.is_rejected_by_caller(&changed) && (self.watch.journal.is_touched() || needs_step());
        self.watch.journal.set_touched_aside();
        let name = &self.spec.name;
        if !is_due {
            let text = format_args!("Service {name}: its changes are left to the caller");
            self.run.effects.report.verbose(text);
            return Ok(None);
        }
        let (is_loaded, owed) = (self.is_loaded_early(), self.watch.record.owed);
        self.owe(change)?;
        match self.activate(&spec, change.filter(|_| !is_loaded), !changed.is_empty()) {
            Ok(_) if is_loaded => Ok(Some(Outcome::Repaired)),
            Ok((steps, _)) => {
                let restart = self.restart;
                self.watch.journal.set_early_load(Some(EarlyLoad { restart }));
                Ok(Some(outcome_of(&steps)))
            }
            Err(failure) => {
                self.watch.journal.set_early_load(None);
                if matches!(failure, Failure::Validate(_)) {
                    self.owe(owed)?;
                }
                let text = format_args!(
                    "Service {name}: its changes are left to the caller: {}",
                    failure.cause()
                );
                self.run.effects.report.inform(text);
                Ok(None)
            }
        }
    }

    /// Whether a method has had the service load its present files, by the step that they need.
    pub(super) fn is_loaded_early(&self) -> bool {
        let load = self.watch.journal.early_load();
        load.is_some_and(|load| load.restart || !self.restart)
    }
}
