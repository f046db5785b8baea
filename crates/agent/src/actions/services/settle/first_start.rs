//! A service that no rule has run yet stays off if it rejects its first files. Its previous files are often the defaults of its
//! package, which nobody has meant to load: Debian's `nftables.conf` flushes the tables of all other programs.

use std::io;

use super::{Progress, Promise};
use crate::services::{self, AcceptedChecks, Inherited, Spec, Status};

impl Promise<'_, '_> {
    fn status(&self) -> Option<Status> {
        services::manager_of(self.spec, self.run.query.paths).status().ok()
    }

    /// Records whether the service is off, before new files are tried. After a first attempt or an interrupted run the record is kept,
    /// because the present status may be the result of that attempt.
    pub(super) fn note_first_start(&mut self) -> io::Result<()> {
        let has_tried = std::mem::replace(&mut self.watch.has_tried, true);
        let is_known = self.watch.record.was_off && (has_tried || self.watch.inherited == Inherited::Journal);
        if self.run.effects.dry || is_known {
            return Ok(());
        }

        let has_run = AcceptedChecks::read(self.watch.journal.dir()).is_some_and(|checks| !checks.is_stopped);
        let is_off = |status: Status| status.stopped && status.enabled == Some(false) && !status.is_clustered;
        let was_off = self.spec.running && !has_run && self.status().is_some_and(is_off);
        self.watch.update(|record| record.was_off = was_off)
    }

    /// Changes the spec so that a service that was off is not started with its previous files. If somebody has started it since the
    /// rejection, it is left running.
    pub(super) fn keep_off(&self, spec: &mut Spec) {
        if !self.watch.record.was_off || self.progress == Progress::Loading {
            return;
        }

        // If the service has failed in this very turn, it was this run that started it, so it is stopped and disabled again. If an
        // earlier run has rejected the files, the service stays off only if it is stopped now.
        if self.progress == Progress::Rejected {
            spec.running = false;
            spec.enabled = false;
        } else if let Some(status) = self.status().filter(|status| status.stopped) {
            spec.running = false;
            spec.enabled = status.enabled == Some(true);
        }
    }
}
