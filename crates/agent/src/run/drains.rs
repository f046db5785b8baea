//! Drains a service before the run interrupts it: its `drain=` command takes it out of use, for example out of a load balancer.
//! After an error the caller must not make its change.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::Effects;
use crate::changes::Operation;
use crate::reporting::event::ChangeKind;
use crate::reporting::report::Level;
use crate::services::drain::{Drainer, Record, needs_drain};
use crate::services::{ConfigChange, Failure, Files, Spec};
use dsau_base::sys::Paths;

impl Effects<'_> {
    pub(super) fn drain_before_operation(&mut self, operation: Operation<'_>) -> io::Result<()> {
        match operation {
            Operation::BackUp { .. } | Operation::Attribute { .. } | Operation::Touch { .. } => return Ok(()),
            Operation::Rename { to, .. } => self.drain_before_change(&to.path)?,
            _ => {}
        }
        self.drain_before_change(operation.path())
    }

    pub(super) fn drain_before_change(&mut self, path: &Path) -> io::Result<()> {
        self.drain_where(|drainer| drainer.is_interrupted_by(path))
    }

    /// Drains the services that pass the test. The cause of a failure is reported once.
    pub(crate) fn drain_where(&mut self, is_interrupted: impl Fn(&Drainer) -> bool) -> io::Result<()> {
        for drainer in Rc::clone(&self.state.drainers).iter() {
            let Drainer { spec, paths, .. } = drainer;
            if self.state.drains.has_drained(spec.key()) || !is_interrupted(drainer) {
                continue;
            }
            if let Some(watch) = self.state.services.by_key.get(spec.key())
                && !self.dry
            {
                watch.journal.lock()?;
            }

            let name = &spec.name;
            let is_reported = self.state.drains.results.contains_key(spec.key());
            if let Err(failure) = self.drain(spec, paths, false) {
                if !is_reported {
                    self.report
                        .error(format_args!("Service {name} keeps its files: {failure}"));
                    self.failed(name, failure.cause(), failure.output());
                }
                return Err(io::Error::other(format!("service {name} is not drained")));
            }
        }
        Ok(())
    }

    /// To be called before a service reverts these paths. Drains every service that the revert will interrupt.
    pub(crate) fn drain_before_revert(&mut self, reverted: &BTreeSet<PathBuf>) {
        for drainer in Rc::clone(&self.state.drainers).iter() {
            if reverted.iter().any(|path| drainer.is_interrupted_by(path)) {
                // A failure is only a warning.
                let _ = self.drain(&drainer.spec, &drainer.paths, true);
            }
        }
    }

    /// Drains a service before a restart or a stop that no changed file of this run has led to.
    pub(super) fn drain_before_steps(
        &mut self,
        spec: &Spec,
        paths: &Paths,
        change: Option<ConfigChange>,
        files: Files,
    ) -> Result<(), Failure> {
        let drainers = Rc::clone(&self.state.drainers);
        // If the service is to be stopped, and a drainer is registered for that stop, its settings are used instead of the caller's.
        let is_same_stop = |registered: &&Spec| !spec.running && !registered.running && registered.key() == spec.key();
        let spec = drainers
            .iter()
            .map(|drainer| &drainer.spec)
            .find(is_same_stop)
            .unwrap_or(spec);
        if self.state.drains.has_drained(spec.key()) || !needs_drain(spec, paths, change) {
            return Ok(());
        }
        // If a service is restarted although it has no new files, it is going back to restored ones.
        let is_way_back = spec.running && files != Files::New;
        self.drain(spec, paths, is_way_back)
    }

    /// See [`Record::note_start`].
    pub(crate) fn owe_undrain_after_start(&mut self, spec: &Spec, paths: &Paths) -> io::Result<()> {
        self.state.drains.started.insert(spec.key().into());
        if self.dry {
            Ok(())
        } else {
            Record::note_start(&paths.state(), spec)
        }
    }

    /// `is_way_back` means that earlier files are being restored. That must go on, so a failed drain is then only a warning.
    fn drain(&mut self, spec: &Spec, paths: &Paths, is_way_back: bool) -> Result<(), Failure> {
        let name = &spec.name;
        let is_way_back = is_way_back || self.state.drains.is_way_back;
        match self.state.drains.drain_once(spec, paths, self.dry) {
            Some(Ok(())) => {
                self.say_change(
                    format_args!("Drained service {name}"),
                    format_args!("drain service {name}"),
                );
                self.changed(name, ChangeKind::Drained, "");
            }
            Some(Err(failure)) if is_way_back => {
                self.report
                    .say(Level::Silent, format_args!("Warning: service {name}: {failure}"));
            }
            _ => {}
        }

        // A drain is tried once in a run, so the result may be that of an earlier call.
        if is_way_back {
            Ok(())
        } else {
            self.state.drains.results[spec.key()].clone()
        }
    }
}
