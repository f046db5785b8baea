//! The three steps of one promise in a real run. Each can be repeated after a crash, and only the last one changes what the host serves.

use std::rc::Rc;
use std::time::Duration;

use super::deployment::{Deployment, Progress, lock};
use super::goal::Goal;
use super::present::Present;
use super::{ReleaseError, recall, takeover};
use crate::actions::files::Missing;
use crate::releases::Account;
use crate::releases::activity::{self, Activity};
use crate::releases::directories::open_releases;
use crate::run::releases::Current;
use crate::{Level, Run};

pub(super) type Step = fn(&mut Deployment<'_, '_>) -> Result<(), ReleaseError>;

/// All promises of a run take one step before any takes the next.
pub(super) const STEPS: [Step; 3] = [
    |deployment| deployment.prepare(),
    |deployment| deployment.migrate_if_due(),
    |deployment| deployment.complete(),
];

/// Locks the releases of the rule.
pub(super) fn begin(run: &mut Run<'_>, goal: Goal) -> Result<Progress, ReleaseError> {
    let account = Account::of(&goal.spec)?;
    run.effects.place_with_parents(&goal.spec.link)?;
    let releases = open_releases(&goal.spec.link)?;
    let lock = lock(&releases, Duration::ZERO).or_else(|_| {
        for activity in Activity::all(&run.query.paths.state()) {
            run.effects.report.say(Level::Silent, activity.notice());
        }
        // The other agent must be able to ask the master whether its release is still wanted.
        run.hang_up();
        lock(&releases, goal.spec.timeout)
    })?;
    // The choice of a build was made without the lock.
    if Present::at(run, &goal.spec)? != goal.present {
        return Err(ReleaseError::Offer("another cfagent has switched it meanwhile"));
    }
    Ok(Progress {
        goal,
        account,
        releases,
        _lock: lock,
        has_changed: false,
        has_waited: false,
        skipped: None,
    })
}

impl Deployment<'_, '_> {
    /// Makes the wanted release complete.
    fn prepare(&mut self) -> Result<(), ReleaseError> {
        let present = &self.progress.goal.present.clone();
        let application = self.application();
        if let Some(started) = &application.started {
            for activity in Activity::all(&self.state)
                .iter()
                .filter(|activity| activity.is_migration)
            {
                self.run.effects.report.say(Level::Silent, activity.notice());
            }
            activity::end_interrupted(started, self.spec.timeout)?;
            self.update(|application| application.started = None)?;
        }

        self.note_reachable(present)?;
        self.adopt_saved()?;
        self.adopt_shared(present)?;
        if !self.progress.goal.is_built {
            takeover::name_extras(self.run, self.spec, self.offer, present);
            self.build(present)?;
        } else if !application.releases.contains_key(&self.spec.id) {
            self.note_built()?;
        }
        self.repair_shared()?;
        self.update_golden(present)?;
        Ok(self.note_settings()?)
    }

    /// Switches the link, unless the master has withdrawn the release meanwhile.
    fn complete(&mut self) -> Result<(), ReleaseError> {
        let present = &self.progress.goal.present.clone();
        self.apply_file_rules(Missing::Fails)?;
        if *present != Present::Wanted {
            if self.progress.has_waited {
                // A trial that the master cannot confirm would be reverted anyway.
                let needs_answer = self.run.effects.state.trial.is_on_trial();
                recall::before_step(self.run, &mut self.progress.goal, needs_answer)?;
            }
            // The application has gone on writing during the build.
            self.adopt_shared(present)?;
            self.switch(present)?;
        }

        let spec = self.spec;
        let current = Current {
            id: spec.id.clone(),
            layout: spec.layout(&spec.dir()),
            offer: Rc::clone(&self.progress.goal.offer),
            skipped: self.progress.skipped.clone(),
        };
        self.run
            .effects
            .state
            .releases
            .current
            .insert(spec.link.clone(), current);
        Ok(())
    }
}
