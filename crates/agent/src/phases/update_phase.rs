//! The update phase: `update.conf` fetches the policy.

use super::load::UPDATE;
use super::{AgentRun, EarlyExit};
use dsau_policy::{Context, Phase};

impl AgentRun<'_> {
    /// The update phase. Its variables stay for the main phase, its classes do not.
    pub(super) fn update(&mut self, context: Context, looks_only: bool) -> Result<Context, EarlyExit> {
        let before = context.clone();
        let loaded = self.load(UPDATE, Phase::Update, context)?;
        if loaded.program.files.is_empty() {
            return Ok(before);
        }

        let mut after = if looks_only {
            let context = loaded.program.context.clone();
            self.keep(loaded.program)?;
            context
        } else {
            let is_silent = self.duties.previews_push;
            let report = &mut self.parts()?.report;
            let levels = report.levels;
            report.levels.silent |= is_silent;
            let after = self.phase(loaded.program, Phase::Update)?;
            self.parts()?.report.levels = levels;
            self.arrived(&loaded.read, &loaded.errors, before.clone())?;
            after
        };
        for class in after.classes() {
            if !before.has(&class) {
                after.undefine(class);
            }
        }
        after.clear_list("actionsequence");
        Ok(after)
    }
}
