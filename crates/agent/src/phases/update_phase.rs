//! The update phase: `update.conf` fetches the policy.

use super::load::UPDATE;
use super::{AgentRun, EarlyExit};
use dsau_policy::{Context, Phase};

impl AgentRun<'_> {
    /// Runs `update.conf`, if there is one. Returns the context for the main phase.
    pub(super) fn update(mut self, context: Context) -> (Self, Result<Context, EarlyExit>) {
        let before = context.clone();
        let loaded = match self.load(UPDATE, Phase::Update, context) {
            Ok(loaded) => loaded,
            Err(exit) => return (self, Err(exit)),
        };
        if loaded.program.files.is_empty() {
            return (self, Ok(before));
        }
        if self.parts.options.looks_only() {
            let after = loaded.program.context.clone();
            self.keep_program(loaded.program);
            return (self, Ok(main_context(after, &before)));
        }

        // The preview of a push shows the effects of the new policy, not its transfer.
        let levels = self.parts.report.levels;
        self.parts.report.levels.silent |= self.duties.previews_push;
        let (mut run, result) = self.phase(loaded.program, Phase::Update);
        if result.is_ok() {
            run.parts.report.levels = levels;
            run.check_fetched(&loaded.snapshot, &loaded.errors, before.clone());
        }
        (run, result.map(|after| main_context(after, &before)))
    }
}

/// The main phase inherits the variables of the update phase, but neither its classes nor its action sequence.
fn main_context(mut after_update: Context, before_update: &Context) -> Context {
    for class in after_update.classes() {
        if !before_update.has(&class) {
            after_update.undefine(class);
        }
    }
    after_update.clear_list("actionsequence");
    after_update
}
