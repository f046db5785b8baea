//! Runs the program of one phase, and takes over its results.

use super::ending::End;
use super::messages::say_outcome;
use super::{AgentRun, EarlyExit, withdrawal};
use crate::objects::checksums;
use crate::reporting::outcome::Tally;
use crate::run::{Run, StopReason, statistics};
use crate::schedule::Schedule;
use dsau_policy::{Context, Phase, Program};

impl AgentRun<'_> {
    /// Runs a program; gives its context afterwards.
    pub(super) fn phase(&mut self, program: Program, phase: Phase) -> Result<Context, EarlyExit> {
        self.splay(&program.context)?;
        self.begin(&program.context)?;
        let Some(parts) = self.parts.take() else {
            return Err(EarlyExit(5));
        };

        let before = parts.report.levels;
        let prefix = parts.report.prefix().to_string();
        let mut schedule = Schedule::new(self.actions, program.sequence.clone());
        let mut run = Run::new(parts, phase, program);
        run.effects.called = self.called.take();
        schedule.execute(&mut run, if phase == Phase::Update { 2 } else { 3 });
        if run.effects.stop.is_none() {
            checksums::purge(&mut run);
        }
        self.called = run.effects.called.take();
        if let Some(promised) = &mut run.effects.state.trial.promised {
            withdrawal::add_policy(promised, &run.query, &run.effects.ledger);
        }
        statistics::note_phase(&mut run);

        let stop = run.effects.stop.clone();
        let broken = run.effects.broken;
        self.results.counts.add(run.effects.counts);
        self.results.dry = run.effects.dry;
        self.results.version = run.query.get("cfinputs_version").or(self.results.version.take());
        say_outcome(&mut run);

        let Some((mut parts, context)) = run.into_parts() else {
            return Err(EarlyExit(5));
        };

        parts.report.flush_change_log();
        parts.report.tally = Tally::default();
        if phase == Phase::Update {
            // `update.conf` sets these for itself only.
            parts.report.levels = before;
            parts.report.set_prefix(&prefix);
        }
        self.parts = Some(parts);
        if broken && self.results.status == 0 {
            self.results.status = 1;
        }
        self.results.end = match stop {
            Some(StopReason::Withdrawal) => End::Withdrawn,
            Some(StopReason::Abort(_)) => End::Aborted,
            _ => End::Partial,
        };
        match stop {
            Some(_) => Err(EarlyExit(1)),
            None => Ok(context),
        }
    }
}
