//! A run on a paused host. It only ends a trial that the master has withdrawn; see "Pausing" in cfagent(8).

use super::{AgentRun, EarlyExit};
use crate::reporting::report::Level;
use crate::revisions::trial;
use dsau_base::sys::clock;
use dsau_policy::Context;
use dsau_transfer::state::Pause;

impl AgentRun<'_> {
    /// Takes the lock before the first change. The host may have been paused while this run slept or waited for the lock.
    pub(super) fn begin(&mut self, context: &Context) -> Result<(), EarlyExit> {
        self.only_one(context)?;
        if !std::mem::replace(&mut self.admission.has_begun, true) {
            self.end_if_paused(context)?;
        }
        Ok(())
    }

    /// A dry run goes on, and shows what resuming would change. A method belongs to a run that began before the pause.
    pub(super) fn end_if_paused(&mut self, context: &Context) -> Result<(), EarlyExit> {
        let is_known = self.results.pause.is_some();
        let parts = self.parts()?;
        let options = parts.options;
        let paths = parts.paths;
        if is_known || options.looks_only() || options.method.is_some() {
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

        let on_trial = trial::withdrawn_trials(&paths.state(), &options.withdraw);
        if !on_trial.is_empty() {
            self.only_one(context)?;
            let undo = self.parts()?.state.undo();
            self.report_withdrawal(trial::withdraw(paths, &undo, &on_trial, None))?;
        }
        Err(EarlyExit(u8::from(options.exit_status && !options.pushed)))
    }
}
