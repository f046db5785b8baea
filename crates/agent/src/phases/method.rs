//! `-Z DIGEST`: the run is a method that another run called.

use bstr::{BString, ByteSlice};

use super::{AgentRun, EarlyExit};
use crate::method_call::spool::{self, SpoolDir};
use crate::method_call::{Called, Watched};
use dsau_policy::Phase;

impl AgentRun<'_> {
    /// Carries out a call and writes its answer.
    pub(super) fn method(&mut self, digest: &BString) -> Result<(), EarlyExit> {
        let mut context = self.context()?;
        let parts = self.parts()?;
        let now = jiff::Timestamp::now().as_second();
        let called = match Called::open(parts.paths, digest, now) {
            Ok(called) => called,
            Err(why) => {
                parts.report.error(why);
                return Err(EarlyExit(1));
            }
        };
        let file = called.policy.0.to_string_lossy().into_owned();
        let mut loan = None;
        if !called.is_apart() {
            self.open_state()?;
            let parts = self.parts()?;
            let borrowed = SpoolDir::open(&spool::incoming(parts.paths), false, None)
                .and_then(|dir| Ok((Watched::borrow(&dir, &digest.to_str_lossy(), &parts.state.undo())?, dir)));
            loan = Some(borrowed.map_err(|why| self.fail_method(&why))?);
        }

        let parts = self.parts()?;
        if let Err(error) = called.enter() {
            parts.report.error(format_args!(
                "Cannot set the method's owner, group, root or working directory: {error}"
            ));
            return Err(EarlyExit(1));
        }
        parts
            .machine
            .give_policy(called.policy.0.clone(), called.policy.1.clone());
        called.prepare(&mut context);

        let program = self.load(&file, Phase::Method, context)?.program;
        let parts = self.parts()?;
        if let Err(why) = called.check(&program.context) {
            parts.report.error(why);
            return Err(EarlyExit(1));
        }
        self.called = Some(called);

        let result = self.phase(program, Phase::Method);
        if let Some((watched, dir)) = loan {
            watched.give_back(&dir).map_err(|why| self.fail_method(&why))?;
        }
        result?;

        let is_recorded = self.close_logs();
        let counts = self.results.counts;
        if let Some(Err(error)) = self.called.take().map(|called| called.finish(counts)) {
            let report = &mut self.parts()?.report;
            report.error(format_args!("Cannot write the method's answer: {error}"));
            return Err(EarlyExit(1));
        }

        if is_recorded {
            Ok(())
        } else {
            Err(EarlyExit(Called::UNRECORDED))
        }
    }

    fn fail_method(&mut self, why: &str) -> EarlyExit {
        if let Ok(parts) = self.parts() {
            parts.report.error(why);
        }
        EarlyExit(1)
    }
}
