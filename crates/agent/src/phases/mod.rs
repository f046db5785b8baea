//! A whole run: `cf.preconf`, the update phase, the main phase, the records at its end. See cfagent(8).
//!
//! | file | owns |
//! |---|---|
//! | `start`, `preconf` | the first context and the state directory; `cf.preconf` |
//! | `splay`, `lock`, `pause` | whether and when the run may change something |
//! | `withdrawal` | reverting revisions before the phases |
//! | `update_phase`, `main_phase`, `method` | what is particular to each phase |
//! | `load`, `phase` | reading the policy of any phase; running it |
//! | `messages`, `unread_policy` | what is printed about a policy |
//! | `ending` | the result, and its record |

mod ending;
mod load;
mod lock;
mod main_phase;
mod messages;
mod method;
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
use crate::records::ledger;
use crate::records::rewrites::Rewrites;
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
    pub now: jiff::Zoned,
    /// Environment variables; a policy can use them like its own.
    pub env: HashMap<BString, BString>,
}

/// Ends the run with this exit status.
struct EarlyExit(u8);

/// Runs the agent with these actions. Also gives the policies that were read, for [`RunOptions::keep_text`].
pub(super) fn run(setup: Setup<'_>, actions: &'static ActionTable) -> (Ending, Vec<Program>, Trial) {
    let began = Instant::now();
    let options = setup.options;
    let paths = setup.paths;
    let mut whole = AgentRun::new(setup, actions);
    let status = match whole.execute(None) {
        Ok(()) if whole.results.outdated => 3,
        Ok(()) => whole.results.status,
        Err(EarlyExit(status)) => status,
    };

    if !options.keep_text && !whole.close_logs() {
        whole.results.counts.failed = whole.results.counts.failed.max(1);
    }

    let status = match status {
        0 if options.exit_status && whole.results.counts.failed > 0 => 1,
        status => status,
    };
    if !options.keep_text {
        whole.conclude(status, began);
    }

    let kept = whole
        .parts
        .map(|parts| (parts.state.trial, parts.state.leftovers, parts.state.rewrites.new));
    let (mut trial, remains, rewritten) = kept.unwrap_or_default();
    let mut leftovers = remains.unwrap_or_else(|| ledger::read_remains(&paths.state()));
    leftovers.extend(Rewrites::read(&paths.state()).leftovers(&rewritten));

    let ending = Ending {
        status,
        counts: whole.results.counts,
        not_concerned: whole.results.end == End::NotConcerned,
        is_aborted: whole.results.end == End::Aborted,
        revision: trial.revision().map(|revision| revision.number),
        outcome: (!options.dry_run)
            .then(|| trial.outcome(&paths.state(), &options.withdraw, options.pushed))
            .flatten(),
        leftovers,
        site_rules: whole.results.site_rules,
        pause: whole.results.pause,
        unhealthy: whole.results.unhealthy,
    };
    (ending, whole.results.looked_at, trial)
}

struct AgentRun<'a> {
    /// None while a phase has it.
    parts: Option<RunParts<'a>>,
    host: &'a HostFacts,
    env: HashMap<BString, BString>,
    actions: &'static ActionTable,
    duties: Duties,
    admission: Admission,
    /// The method call of `-Z`; none while a phase has it.
    called: Option<Called>,
    results: Results,
}

/// What a run does around its phases.
#[derive(Default)]
struct Duties {
    /// It has yet to sleep for `SplayTime`.
    splays: bool,
    /// A valid policy becomes the last good one. That of `-f` neither replaces it nor falls back to it.
    keeps_policy: bool,
    /// It is recorded among the runs of this host.
    keeps_summary: bool,
    /// It shows the effects of a new policy instead of its transfer, and then the changes that have none in the main phase.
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
            parts: Some(RunParts {
                options: setup.options,
                paths: setup.paths,
                report,
                machine: setup.machine,
                sources: setup.sources,
                state: RunState::none(),
                resources: Resources::default(),
                files: Default::default(),
                now: setup.now,
            }),
            host: setup.host,
            env: setup.env,
            actions,
            duties: Duties::of(setup.options),
            admission: Admission::default(),
            called: None,
            results: Results::default(),
        }
    }

    fn parts(&mut self) -> Result<&mut RunParts<'a>, EarlyExit> {
        self.parts.as_mut().ok_or(EarlyExit(5))
    }

    /// `promised` is given for the dry run that precedes a shortcut.
    fn execute(&mut self, promised: Option<Promised>) -> Result<(), EarlyExit> {
        let options = self.parts()?.options;
        if let Some(digest) = &options.method {
            return self.method(digest);
        }

        let context = self.context()?;
        let looks_only = options.looks_only();
        if !looks_only {
            self.open_state()?;
        }
        self.end_if_paused(&context)?;

        let hard_class = self.host.hard_class();
        let parts = self.parts()?;
        parts.state.trial.promised = promised;
        let skip = options.no_preconf || options.parse_only;
        if !skip && !preconf::run(parts.paths, &hard_class, &mut parts.report) {
            return Err(EarlyExit(2));
        }
        if !looks_only {
            parts.resources = Resources::load(parts.paths, &hard_class, &mut parts.report);
        }

        if !looks_only && options.applies_revision() && trial::is_due(&parts.paths.state(), &options.withdraw) {
            if options.dry_run {
                self.plan_shortcut()?;
            } else {
                self.withdraw(&context)?;
            }
        }

        let result = self.phases(context.clone(), looks_only);
        if self.results.end != End::Withdrawn {
            return result;
        }

        // The policy that has run so far is that of the withdrawn revision.
        self.results.end = End::Partial;
        self.results.status = 0;
        self.results.outdated = false;
        self.withdraw(&context)?;
        self.phases(context, looks_only)
    }

    fn phases(&mut self, mut context: Context, looks_only: bool) -> Result<(), EarlyExit> {
        let options = self.parts()?.options;
        let failed_before = self.results.counts.failed;
        if options.file.is_none() && !options.print_schedule && privileged(self.parts()?.paths) {
            context = self.update(context, looks_only)?;
        }
        let has_fetched = self.parts()?.state.trial.revision().is_some() && self.results.counts.failed == failed_before;
        if options.update_only || self.results.may_have_withdrawn_policy && !has_fetched {
            return Ok(());
        }
        self.main(context, looks_only)
    }

    /// Keeps the program for [`RunOptions::keep_text`].
    fn keep(&mut self, program: Program) -> Result<(), EarlyExit> {
        if self.parts()?.options.keep_text && !program.files.is_empty() {
            self.results.looked_at.push(program);
        }
        Ok(())
    }
}

/// Only root updates the policy of a machine. With `DSAU_ROOT` its owner does.
fn privileged(paths: &Paths) -> bool {
    nix::unistd::geteuid().is_root() || paths.at("/") != std::path::Path::new("/")
}
