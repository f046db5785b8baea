//! A run on a paused host. It only ends a trial that the master has withdrawn; see "Pausing" in cfagent(8).

use super::{AgentRun, EarlyExit, exit_status};
use crate::reporting::report::Level;
use crate::revisions::trial;
use dsau_base::sys::clock;
use dsau_policy::Context;
use dsau_transfer::state::Pause;

impl AgentRun<'_> {
    /// Takes the lock before the first change. The host may have been paused while this run slept or waited for the lock.
    pub(super) fn begin(&mut self, context: &Context) -> Result<(), EarlyExit> {
        self.lock_agent(context)?;
        if !self.admission.has_begun {
            self.admission.has_begun = true;
            self.end_if_paused(context)?;
        }
        Ok(())
    }

    /// Ends the run if the host is paused. A dry run goes on, and shows what resuming would change. A method also goes on, because
    /// it belongs to a run that began before the pause.
    pub(super) fn end_if_paused(&mut self, context: &Context) -> Result<(), EarlyExit> {
        let has_seen_pause = self.results.pause.is_some();
        let parts = &mut self.parts;
        let options = parts.options;
        let paths = parts.paths;
        if has_seen_pause || options.looks_only() || options.method.is_some() {
            return Ok(());
        }

        let pause = Pause::read(&paths.state(), clock::seconds());
        parts.state.is_resumed = pause.as_ref().is_some_and(|pause| pause.is_over);
        let Some(pause) = pause.filter(|pause| !pause.is_over) else {
            return Ok(());
        };

        parts.report.say(Level::Silent, format_args!("This host is {pause}"));
        self.results.pause = Some(pause);
        if options.dry_run {
            return Ok(());
        }

        // Even a paused host reverts a revision that it had on trial, and that the master has withdrawn.
        let on_trial = trial::withdrawn_trials(&paths.state(), &options.withdraw);
        if !on_trial.is_empty() {
            self.lock_agent(context)?;
            let undo = self.parts.state.undo();
            self.report_withdrawal(trial::withdraw(paths, &undo, &on_trial, None))?;
        }

        if options.exit_status && !options.pushed {
            Err(EarlyExit::FAILED)
        } else {
            Err(EarlyExit(exit_status::COMPLETE))
        }
    }
}
