//! The run of a method: `cfagent -Z DIGEST`.
//!
//! A method is a policy file that a rule of `methods:` calls. The calling agent writes the call to a spool directory, and starts a second
//! agent with the digest of that call. This file is that second agent: it runs the policy as its only phase, and writes an answer.
//! [`crate::method_call`] has the files of the exchange.

use std::fmt::Display;

use bstr::{BString, ByteSlice};

use super::{AgentRun, EarlyExit};
use crate::method_call::spool::{self, SpoolDir};
use crate::method_call::{Called, Watched};
use dsau_policy::{Phase, Program};

/// The journals of the caller's services. They record the method's changes too, so that a service can revert them.
struct BorrowedJournals {
    watched: Watched,
    /// The directory through which they are returned.
    spool: SpoolDir,
}

impl AgentRun<'_> {
    /// Carries out a call and writes its answer.
    pub(super) fn method(mut self, digest: &BString) -> (Self, Result<(), EarlyExit>) {
        let (program, journals) = match self.prepare_method(digest) {
            Ok(prepared) => prepared,
            Err(exit) => return (self, Err(exit)),
        };

        let (mut run, result) = self.phase(program, Phase::Method);

        // The caller gets its journals back even if the phase has failed.
        if let Some(BorrowedJournals { watched, spool }) = journals
            && let Err(why) = watched.give_back(&spool)
        {
            let exit = run.fail(why);
            return (run, Err(exit));
        }

        let result = result.and_then(|_| run.write_answer());
        (run, result)
    }

    /// Reads the call, changes to the user and the directories that it names, and loads its policy.
    fn prepare_method(&mut self, digest: &BString) -> Result<(Program, Option<BorrowedJournals>), EarlyExit> {
        let mut context = self.initial_context()?;
        let now = jiff::Timestamp::now().as_second();
        let called = Called::open(self.parts.paths, digest, now).map_err(|why| self.fail(why))?;

        // A method that runs as another user or in a chroot cannot reach the state directory.
        let mut journals = None;
        if !called.is_apart() {
            self.open_state();
            journals = Some(self.borrow_journals(digest).map_err(|why| self.fail(why))?);
        }

        if let Err(error) = called.enter() {
            return Err(self.fail(format_args!(
                "Cannot set the method's owner, group, root or working directory: {error}"
            )));
        }

        // The policy was read with the call, because its file may be out of reach by now.
        let (path, content) = &called.policy;
        self.parts.machine.give_policy(path.clone(), content.clone());
        called.prepare(&mut context);
        let program = self.load(&path.to_string_lossy(), Phase::Method, context)?.program;
        called.check(&program.context).map_err(|why| self.fail(why))?;

        self.called = Some(called);
        Ok((program, journals))
    }

    fn borrow_journals(&self, digest: &BString) -> Result<BorrowedJournals, String> {
        let spool = SpoolDir::open(&spool::incoming(self.parts.paths), false, None)?;
        let watched = Watched::borrow(&spool, &digest.to_str_lossy(), &self.parts.state.undo())?;
        Ok(BorrowedJournals { watched, spool })
    }

    /// Writes the answer. Only the exit status tells the caller that the logs lack a change.
    fn write_answer(&mut self) -> Result<(), EarlyExit> {
        let is_recorded = self.close_logs();
        if let Some(called) = self.called.take()
            && let Err(error) = called.finish(self.results.counts)
        {
            return Err(self.fail(format_args!("Cannot write the method's answer: {error}")));
        }

        if is_recorded {
            Ok(())
        } else {
            Err(EarlyExit(Called::UNRECORDED))
        }
    }

    /// Reports an error that ends the run.
    fn fail(&mut self, why: impl Display) -> EarlyExit {
        self.parts.report.error(why);
        EarlyExit::FAILED
    }
}
