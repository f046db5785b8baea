//! A whole run: `cf.preconf`, the update phase, the main phase, the records at its end. See cfagent(8).
//!
//! The update phase runs `update.conf`, which fetches the policy; the main phase runs that policy. [`AgentRun::execute`] has the steps
//! in their order.
//!
//! Both phases work with the same [`RunParts`]: the report, the state and the connections. A phase owns them while it runs, so each
//! function that runs a phase takes the [`AgentRun`] by value, and returns it beside its result.
//!
//! | file | owns |
//! |---|---|
//! | `start`, `preconf` | the first context and the state directory; `cf.preconf` |
//! | `splay`, `lock`, `pause` | whether and when the run may change something |
//! | `withdrawal` | reverting revisions before the phases |
//! | `update_phase`, `main_phase`, `method` | what is particular to each phase |
//! | `new_roles` | whether a role may come to this host |
//! | `load`, `phase` | reading the policy of any phase; running it |
//! | `messages`, `unread_policy` | what is printed about a policy |
//! | `ending`, `exit_status` | the result of the run, and its record |

mod ending;
pub mod exit_status;
mod load;
mod lock;
mod main_phase;
mod messages;
mod method;
mod new_roles;
mod pause;
mod phase;
mod preconf;
mod splay;
mod start;
mod unread_policy;
mod update_phase;
mod withdrawal;

use std::collections::HashMap;
use std::time::Instant;

use bstr::BString;

use crate::action::ActionTable;
use crate::method_call::Called;
use crate::options::RunOptions;
use crate::records::listed;
use crate::reporting::downloads::Downloads;
use crate::reporting::report::{Levels, Report, Sink};
use crate::revisions::trial::{self, Promised, Trial};
use crate::run::RunParts;
use crate::run::resources::Resources;
use crate::run::state::RunState;
use crate::sources::Sources;
use dsau_base::sys::Paths;
use dsau_policy::facts::{HostFacts, Machine};
use dsau_policy::{Context, Program};
use ending::{End, Results};
use lock::Admission;

pub use ending::Ending;

/// What the caller of a run provides.
pub struct Setup<'a> {
    pub options: &'a RunOptions,
    pub paths: &'a Paths,
    /// Facts about this machine.
    pub host: &'a HostFacts,
    /// Functions of the policy language that ask this machine.
    pub machine: &'a mut Machine,
    /// Connections to servers.
    pub sources: &'a mut dyn Sources,
    /// Receives messages and events.
    pub sink: &'a mut dyn Sink,
    /// What is printed.
    pub levels: Levels,
    pub now: jiff::ZonedDateTime,
    /// Environment variables; a policy can use them like its own.
    pub env: HashMap<BString, BString>,
}

/// Ends the run with this [`exit_status`].
struct EarlyExit(u8);

impl EarlyExit {
    const FAILED: EarlyExit = EarlyExit(exit_status::FAILED);
}

/// What a run leaves to its caller.
pub(super) struct FinishedRun {
    pub ending: Ending,
    /// The policies that were read, for [`RunOptions::keep_text`].
    pub programs: Vec<Program>,
    pub trial: Trial,
}

/// Runs the agent with these actions.
pub(super) fn run(setup: Setup<'_>, actions: &'static ActionTable) -> FinishedRun {
    let began = Instant::now();
    let options = setup.options;
    let paths = setup.paths;
    let (mut run, result) = AgentRun::new(setup, actions).execute(None);
    let mut status = match result {
        Ok(()) if run.results.outdated => exit_status::OUTDATED_POLICY,
        Ok(()) => run.results.status,
        Err(EarlyExit(status)) => status,
    };

    // With `keep_text`, the caller only wants the parsed policy, so nothing is recorded.
    if !options.keep_text {
        let is_recorded = run.close_logs();
        if !is_recorded {
            run.results.counts.failed = run.results.counts.failed.max(1);
        }
    }
    if status == exit_status::COMPLETE && options.exit_status && run.results.counts.failed > 0 {
        status = exit_status::FAILED;
    }
    if !options.keep_text {
        run.conclude(status, began);
    }

    // Collect the result for the caller.
    let mut trial = std::mem::take(&mut run.parts.state.trial);
    let mut found = std::mem::take(&mut run.parts.state.found);
    drop(run.parts);
    // Only the host's own policy has releases.
    if !options.applies_revision() {
        found.of_releases.get_or_insert_default();
    }
    let leftovers = listed::list(&paths.state(), found);

    let ending = Ending {
        status,
        counts: run.results.counts,
        not_concerned: run.results.end == End::NotConcerned,
        is_aborted: run.results.end == End::Aborted,
        revision: trial.revision().map(|revision| revision.number),
        outcome: if options.dry_run {
            None
        } else {
            trial.outcome(&paths.state(), &options.withdraw, options.pushed)
        },
        leftovers,
        site_rules: run.results.site_rules,
        pause: run.results.pause,
        unhealthy: run.results.unhealthy,
    };
    FinishedRun {
        ending,
        programs: run.results.programs,
        trial,
    }
}

/// A run, outside of its phases.
struct AgentRun<'a> {
    parts: RunParts<'a>,
    host: &'a HostFacts,
    env: HashMap<BString, BString>,
    actions: &'static ActionTable,
    duties: Duties,
    admission: Admission,
    /// The method call that this run carries out, with `-Z`.
    called: Option<Called>,
    results: Results,
}

/// What a run does around its phases.
#[derive(Default)]
struct Duties {
    /// The run has yet to sleep for `SplayTime`.
    splays: bool,
    /// A valid policy becomes the last good one. A policy named with `-f` neither replaces that nor falls back to it.
    keeps_policy: bool,
    /// The run is recorded among the runs of this host.
    keeps_summary: bool,
    /// The run is the preview of a push. It shows the effects of the new policy instead of its transfer; see also [`unread_policy`].
    previews_push: bool,
}

impl Duties {
    fn of(options: &RunOptions) -> Duties {
        if options.dry_run {
            return Duties {
                previews_push: options.pushed,
                ..Duties::default()
            };
        }
        Duties {
            splays: !options.no_splay,
            keeps_policy: !options.is_named(),
            keeps_summary: options.method.is_none() && !options.looks_only(),
            previews_push: false,
        }
    }
}

impl<'a> AgentRun<'a> {
    fn new(setup: Setup<'a>, actions: &'static ActionTable) -> Self {
        let mut report = Report::new(setup.sink, format!("cfengine:{}", setup.host.short), setup.levels);
        report.downloads = Downloads::read(&setup.paths.state());
        AgentRun {
            parts: RunParts {
                options: setup.options,
                paths: setup.paths,
                report,
                machine: setup.machine,
                sources: setup.sources,
                state: RunState::none(),
                resources: Resources::default(),
                files: Default::default(),
                now: setup.now,
            },
            host: setup.host,
            env: setup.env,
            actions,
            duties: Duties::of(setup.options),
            admission: Admission::default(),
            called: None,
            results: Results::default(),
        }
    }

    /// Carries out the whole run. `promised` is given for the dry run that precedes a shortcut; see [`withdrawal`].
    fn execute(mut self, promised: Option<Promised>) -> (Self, Result<(), EarlyExit>) {
        if let Some(digest) = &self.parts.options.method {
            return self.method(digest);
        }

        let context = match self.prepare(promised) {
            Ok(context) => context,
            Err(exit) => return (self, Err(exit)),
        };
        let (mut run, result) = self.phases(context.clone());
        if run.results.end != End::Withdrawn {
            return (run, result);
        }

        // The policy that has run so far is that of a withdrawn revision. Revert it, and begin again.
        run.results.end = End::Partial;
        run.results.status = exit_status::COMPLETE;
        run.results.outdated = false;
        match run.withdraw(&context) {
            Ok(()) => run.phases(context),
            Err(exit) => (run, Err(exit)),
        }
    }

    /// Takes the steps before the first phase. Returns the context with which that phase begins.
    fn prepare(&mut self, promised: Option<Promised>) -> Result<Context, EarlyExit> {
        let options = self.parts.options;
        let paths = self.parts.paths;
        let context = self.initial_context()?;
        if !options.looks_only() {
            self.open_state();
        }
        self.end_if_paused(&context)?;
        self.parts.state.trial.promised = promised;

        let hard_class = self.host.hard_class();
        if !options.no_preconf && !options.parse_only {
            preconf::run(paths, &hard_class, &mut self.parts.report)?;
        }
        if options.looks_only() {
            return Ok(context);
        }
        self.parts.resources = Resources::load(paths, &hard_class, &mut self.parts.report);

        if options.applies_revision() && trial::is_due(&paths.state(), &options.withdraw) {
            if options.dry_run {
                self.plan_shortcut();
            } else {
                self.withdraw(&context)?;
            }
        }
        Ok(context)
    }

    /// Runs the update phase and then the main phase, as far as the options ask for them.
    fn phases(mut self, mut context: Context) -> (Self, Result<(), EarlyExit>) {
        let options = self.parts.options;
        let failed_before = self.results.counts.failed;
        if options.file.is_none() && !options.print_schedule && may_update_policy(self.parts.paths) {
            match self.update(context) {
                (run, Ok(updated)) => {
                    self = run;
                    context = updated;
                }
                (run, Err(exit)) => return (run, Err(exit)),
            }
        }

        // After an unfinished revert, the policy on the disk may still be that of the withdrawn revision, which must not run again.
        // The main phase then runs only if the update phase has fetched a revision without a failure.
        let has_fetched = self.parts.state.trial.revision().is_some() && self.results.counts.failed == failed_before;
        if options.update_only || (self.results.may_have_withdrawn_policy && !has_fetched) {
            return (self, Ok(()));
        }
        self.main(context)
    }

    /// Keeps the program for [`RunOptions::keep_text`].
    fn keep_program(&mut self, program: Program) {
        if self.parts.options.keep_text && !program.files.is_empty() {
            self.results.programs.push(program);
        }
    }
}

/// Only root updates the policy of a machine. With `DSAU_ROOT`, the user who has set that variable does.
fn may_update_policy(paths: &Paths) -> bool {
    nix::unistd::geteuid().is_root() || paths.at("/") != std::path::Path::new("/")
}
