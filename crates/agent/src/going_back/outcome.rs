//! What going back has done, or would do.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::commands::Repeated;
use crate::records::remnant::Remnant;
use crate::reporting::event::ChangeKind;
use crate::services::drain::{Drains, needs_drain};
use crate::services::{ConfigChange, Spec, Step};
use dsau_base::sys::Paths;

#[derive(Default)]
pub struct Outcome {
    /// Paths outside the inputs directory, commands, and steps on services.
    pub changes: Vec<(String, ChangeKind)>,
    /// What could not be undone about neighbours. A withdrawal adds what its stages have left.
    pub remains: Vec<Remnant>,
    /// Commands and services that fail with the restored files, each with the cause.
    pub failures: Vec<(String, String)>,
    /// Drain commands that have failed.
    pub warnings: Vec<String>,
    /// A run of the earlier policy must follow.
    pub needs_run: bool,
    /// Why the plan was not carried out to its end.
    pub(crate) unfinished: Option<io::Error>,
    pub(crate) drains: Drains,
    /// The result of each repeated command, by its number.
    pub(crate) commands: Vec<(usize, Repeated)>,
    /// The lines of the commands that have succeeded with the restored files, now or earlier. The next run need not repeat them.
    pub(crate) repeated: BTreeSet<Vec<u8>>,
    /// What services must load again if the next run executes a command; by their keys.
    pub(crate) reloads: BTreeMap<String, ConfigChange>,
}

impl Outcome {
    pub(super) fn add_steps(&mut self, steps: impl IntoIterator<Item = (String, Step)>) {
        self.changes
            .extend(steps.into_iter().map(|(name, step)| (name, step.change_kind())));
    }

    /// Drains a service if this change interrupts it. A failure does not hold up the way back.
    pub(super) fn drain(&mut self, spec: &Spec, paths: &Paths, change: Option<ConfigChange>, is_dry: bool) {
        if !needs_drain(spec, paths, change) {
            return;
        }
        match self.drains.drain_once(spec, paths, is_dry) {
            Some(Ok(())) => self.changes.push((spec.name.clone(), ChangeKind::Drained)),
            Some(Err(failure)) => self.warnings.push(format!("service {}: {failure}", spec.name)),
            None => {}
        }
    }
}
