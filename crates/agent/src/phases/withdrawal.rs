//! Reverts withdrawn revisions, outside of both phases, and reports it.

use super::{AgentRun, EarlyExit};
use crate::event::{Change, Finding, What};
use crate::report::{Level, Report};
use crate::trial;
use dsau_policy::Context;

fn found(report: &mut Report<'_>, object: &str, what: What, is_shown: bool) {
    let finding = Finding {
        in_update_phase: false,
        action: "",
        rule: None,
        object: object.to_string(),
        what,
    };
    report.finding(&finding, is_shown);
}

impl AgentRun<'_> {
    /// Reverts what the command line or the server of this run has withdrawn, and what an interrupted revert has left.
    pub(super) fn withdraw(&mut self, context: &Context) -> Result<(), EarlyExit> {
        self.only_one(context)?;
        let parts = self.parts()?;
        let served = std::mem::take(&mut parts.state.trial);
        let (report, options) = (&mut parts.report, parts.options);
        let failure = |cause: &dyn std::fmt::Display| What::Failure {
            cause: cause.to_string(),
            output: Vec::new(),
        };
        let withdrawal = match trial::withdraw(parts.paths, &parts.state.undo(), &options.withdraw, served.revision()) {
            Ok(withdrawal) => withdrawal,
            Err(error) => {
                report.error(format_args!(
                    "Cannot revert the withdrawn revision: {error}; the next run tries again"
                ));
                found(report, "withdrawn revision", failure(&error), false);
                self.counts.failed += 1;
                return Err(EarlyExit(1));
            }
        };
        for number in &withdrawal.revisions {
            report.say(Level::Inform, format_args!("Reverting revision {number}"));
        }
        for (object, kind) in &withdrawal.changes {
            report.inform(format_args!("{object}: {}", kind.name()));
            let change = Change {
                kind: *kind,
                detail: String::new(),
                may_follow: false,
                diff: Vec::new(),
                private: false,
            };
            found(report, object, What::Change(change), options.diff);
        }
        // cfrun lists them at the end of a push.
        for line in withdrawal.remains.iter().filter(|_| !options.pushed) {
            report.error(format_args!("Not undone: {line}"));
        }
        for (object, cause) in &withdrawal.failures {
            report.error(format_args!("{object}, with the previous files: {cause}"));
        }
        self.counts.repaired += u64::from(!withdrawal.changes.is_empty());
        Ok(())
    }
}
