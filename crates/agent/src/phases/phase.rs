//! Runs the program of one phase, and takes over its results.

use super::ending::End;
use super::messages::say_outcome;
use super::{AgentRun, EarlyExit, exit_status, withdrawal};
use crate::objects::checksums;
use crate::reporting::outcome::Tally;
use crate::run::{Run, StopReason, statistics};
use crate::schedule::Schedule;
use dsau_policy::{Context, Phase, Program};

/// The most passes through the action sequence. A later pass runs the rules whose classes an earlier one has defined.
const UPDATE_PASSES: u32 = 2;
const MAIN_PASSES: u32 = 3;

impl AgentRun<'_> {
    /// Runs a program. The result has its classes and variables as they are at the end.
    pub(super) fn phase(mut self, program: Program, phase: Phase) -> (Self, Result<Context, EarlyExit>) {
        self.splay(&program.context);
        if let Err(exit) = self.begin(&program.context) {
            return (self, Err(exit));
        }
        let levels = self.parts.report.levels;
        let prefix = self.parts.report.prefix().to_string();

        let mut schedule = Schedule::new(self.actions, program.sequence.clone());
        let mut run = Run::new(self.parts, phase, program);
        run.effects.called = self.called.take();
        let passes = if phase == Phase::Update {
            UPDATE_PASSES
        } else {
            MAIN_PASSES
        };
        schedule.execute(&mut run, passes);
        if run.effects.stop.is_none() {
            checksums::purge(&mut run);
        }
        self.called = run.effects.called.take();
        if let Some(promised) = &mut run.effects.state.trial.promised {
            withdrawal::add_policy(promised, &run.query, &run.effects.ledger);
        }
        statistics::note_phase(&mut run);

        let stop = run.effects.stop.clone();
        if run.effects.broken && self.results.status == exit_status::COMPLETE {
            self.results.status = exit_status::FAILED;
        }
        self.results.counts.add(run.effects.counts);
        self.results.dry = run.effects.dry;
        self.results.version = run.query.get("cfinputs_version").or(self.results.version.take());
        say_outcome(&mut run);

        let (mut parts, context) = run.into_parts();
        parts.report.flush_change_log();
        parts.report.tally = Tally::default();
        if phase == Phase::Update {
            // `update.conf` sets these for itself only.
            parts.report.levels = levels;
            parts.report.set_prefix(&prefix);
        }
        self.parts = parts;

        self.results.end = match stop {
            Some(StopReason::Withdrawal) => End::Withdrawn,
            Some(StopReason::Abort(_)) => End::Aborted,
            _ => End::Partial,
        };
        match stop {
            Some(_) => (self, Err(EarlyExit::FAILED)),
            None => (self, Ok(context)),
        }
    }
}
