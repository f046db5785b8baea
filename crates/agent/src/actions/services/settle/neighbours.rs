//! The units that a service stops when it tries its new files, as by `Conflicts=`. If it rejects the files, they are started again.

use super::Promise;
use crate::Level;
use crate::going_back::{History, Parameters, Plan, SideEffects};
use crate::services::{ConfigChange, Neighbours, Survey};

impl Promise<'_, '_> {
    /// To be called before the service tries new files. Only a first start or a changed unit can stop a unit that has run beside it.
    pub(super) fn survey_neighbours(&mut self, change: Option<ConfigChange>) {
        let may_stop_others = change == Some(ConfigChange::Unit) || self.watch.record.was_off;
        if may_stop_others && !self.run.effects.dry && self.watch.survey.is_none() {
            // If systemd does not answer, the step that follows reports that.
            self.watch.survey = Survey::take(self.run.query.paths).ok();
        }
    }

    /// To be called before the revert, while systemd still knows the dependencies of the rejected unit.
    pub(super) fn note_lost_neighbours(&mut self) {
        let Some(survey) = self.watch.survey.take() else { return };
        match survey.losses(self.spec, self.run.query.paths) {
            Ok(lost) => self.neighbours = lost,
            Err(failed) => self.report_unknown(failed),
        }
        // A unit with a rule of its own follows that rule.
        let watches = &self.run.effects.state.services.by_key;
        self.neighbours.forget(|key| watches.contains_key(key));
    }

    /// To be called when the service has its previous files and unit again.
    pub(super) fn restore_neighbours(&mut self) {
        let mut neighbours = std::mem::take(&mut self.neighbours);
        if neighbours == Neighbours::default() {
            return;
        }
        if let Err(failed) = neighbours.forget_conflicting() {
            return self.report_unknown(failed);
        }

        let history = History {
            effects: SideEffects {
                neighbours,
                ..SideEffects::default()
            },
            ..History::default()
        };
        let paths = self.run.query.paths;
        let effects = &mut self.run.effects;
        let outcome =
            Plan::new(paths, vec![history], &Parameters::default()).execute(paths, &effects.undo(), &mut |_, _| Ok(()));

        let name = &self.spec.name;
        for (unit, kind) in outcome.changes {
            effects.report.say(
                Level::Inform,
                format_args!("Service {name}: {unit} is {} again", kind.name()),
            );
            effects.changed(unit, kind, "");
        }
        for (unit, cause) in outcome.failures {
            effects
                .report
                .error(format_args!("Service {name}: {unit}, with the previous files: {cause}"));
        }
        for remnant in outcome.remains {
            effects.report.error(format_args!("Not undone: {remnant}"));
        }
    }

    fn report_unknown(&mut self, failed: impl std::fmt::Display) {
        let text = format_args!(
            "Service {}: cannot get the state of other units {failed}",
            self.spec.name
        );
        self.run.effects.report.error(text);
    }
}
