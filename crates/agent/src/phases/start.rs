//! What a run needs before it reads a policy: its first context, and the state directory.

use super::{AgentRun, EarlyExit};
use crate::revisions::policy_journal;
use crate::revisions::trial;
use crate::run::state::RunState;
use dsau_policy::facts;
use dsau_policy::{self as policy, Context};
use dsau_transfer::state::{AgentLock, Store};

impl AgentRun<'_> {
    /// The context before any policy is read: hard classes, time, `-D`, `-N`.
    pub(super) fn initial_context(&mut self) -> Result<Context, EarlyExit> {
        let hard_class = self.host.hard_class();
        let parts = &mut self.parts;
        let mut context = facts::initial_context(self.host, &parts.now);
        if dsau_base::sys::pid_file::is_running(&parts.paths.pid_file("cfexecd"), "cfexecd") {
            context.define(facts::SCHEDULER_CLASS);
        }
        if parts.paths.is_test_host() {
            context.define(policy::test_host::TEST_CLASS);
        }
        if parts.options.no_hard_classes {
            for class in context.classes() {
                context.undefine(class);
            }
        }
        if parts.options.underscore_classes {
            context.underscore_classes();
        }
        context.set_env(self.env.clone());
        for class in &parts.options.define {
            context.define_list(class);
        }

        for list in &parts.options.negate {
            for class in policy::class_list(list) {
                if class == hard_class.as_bytes() {
                    parts.report.complain("cf:::1: Illegal exception");
                    parts
                        .report
                        .complain(&format!("::Cannot negate the reserved class [{class}]"));
                    return Err(EarlyExit::FAILED);
                }
                context.negate(class);
            }
        }

        if parts.options.dry_run {
            context.define("opt_dry_run");
        }
        Ok(context)
    }

    /// Opens the state directory, and completes an interrupted update of the policy.
    pub(super) fn open_state(&mut self) {
        let parts = &mut self.parts;
        let dir = parts.paths.state();
        if parts.options.dry_run {
            if dir.is_dir() {
                parts.state = RunState::open(Store::reading(&dir));
            }
            return;
        }

        match Store::open(&dir) {
            Ok(store) => {
                let now = parts.now.timestamp().as_second();
                // An agent that holds the lock completes its own update.
                let is_locked_by_other = matches!(AgentLock::take(&dir, now), Ok(Err(_)));
                if !is_locked_by_other {
                    policy_journal::recover(&store, &mut parts.report);
                }

                parts.state = RunState::open(store);
                parts.state.note_changes(now);
                if let Err(error) = trial::resume(&dir, parts.options) {
                    let text = format_args!("Cannot start the watchdog of the revision on trial: {error}");
                    parts.report.error(text);
                }
            }
            Err(error) => {
                parts.state.undo().set_unavailable();
                let text = format_args!("Cannot open the state directory {}: {error}", dir.display());
                parts.report.error(text);
            }
        }
    }
}
