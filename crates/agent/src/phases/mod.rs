//! A whole run: `cf.preconf`, the update phase, the main phase, the records at its end. See cfagent(8).

mod load;
mod lock;
mod messages;
mod method;
mod pause;
mod preconf;
mod splay;
mod unread_policy;
mod withdrawal;

use std::time::{Duration, Instant};

use bstr::{BString, ByteSlice};

use crate::action::ActionTable;
use crate::changes::undo;
use crate::method_call::Called;
use crate::objects::checksums;
use crate::options::RunOptions;
use crate::records::ledger;
use crate::records::leftovers::Leftover;
use crate::reporting::event::Event;
use crate::reporting::outcome::{Counts, Tally};
use crate::reporting::report::{Level, Levels, Report, Sink};
use crate::revisions::policy_journal;
use crate::revisions::trial::{self, RevisionOutcome, Trial};
use crate::rules::owner;
use crate::run::resources::Resources;
use crate::run::state::RunState;
use crate::run::{Run, RunParts, StopReason, settings, statistics};
use crate::schedule::Schedule;
use crate::sources::Sources;
use dsau_base::sys::{Paths, clock};
use dsau_policy::facts::{self, HostFacts, Identity, Machine};
use dsau_policy::{self as policy, Context, Phase, PolicyError, Pos, Program, Section};
use dsau_transfer::state::{AgentLock, Classes, Pause, RunSummary, Store, key_of};
use messages::{say_classes, say_outcome};

/// Bytes of the policy's version that are recorded.
const MAX_VERSION: usize = 100;

const UPDATE: &str = "update.conf";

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
    pub env: std::collections::HashMap<BString, BString>,
}

/// How a run ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ending {
    /// Exit status: 1 for errors in the policy or a fatal failure, 2 if cf.preconf ended the run, 3 if a new policy was
    /// broken and the last good one ran. With `--exit-status`, 1 also for a promise that could not be kept.
    pub status: u8,
    /// The promises of both phases.
    pub counts: Counts,
    /// None of the classes of [`RunOptions::if_class`] holds.
    pub not_concerned: bool,
    /// A class of `AbortClasses` has ended the run.
    pub is_aborted: bool,
    /// The number of the revision that the run copied from; none without staging.
    pub revision: Option<u64>,
    /// What the master should know about the revisions of this host.
    pub outcome: Option<RevisionOutcome>,
    /// What is left behind or not undone on this host.
    pub leftovers: Vec<Leftover>,
    /// The policy has `StrictSite` on.
    pub is_strict: bool,
    /// The host is paused, so only a dry run has evaluated the policy.
    pub pause: Option<Pause>,
    /// With [`RunOptions::checks_health`]: a line for each service that is not healthy.
    pub unhealthy: Vec<String>,
}

/// Ends the run with this exit status.
struct EarlyExit(u8);

/// Runs the agent with these actions. Also gives the policies that were read, for [`RunOptions::keep_text`].
pub(super) fn run(setup: Setup<'_>, actions: &'static ActionTable) -> (Ending, Vec<Program>, Trial) {
    let (began, options, paths) = (Instant::now(), setup.options, setup.paths);
    let mut whole = AgentRun::new(setup, actions);
    let status = match whole.execute() {
        Ok(()) if whole.outdated => 3,
        Ok(()) => whole.status,
        Err(EarlyExit(status)) => status,
    };
    let status = match status {
        0 if options.exit_status && whole.counts.failed > 0 => 1,
        status => status,
    };
    if !options.keep_text {
        whole.conclude(status, began);
    }
    let kept = whole.parts.map(|parts| (parts.state.trial, parts.state.leftovers));
    let (mut trial, leftovers) = kept.unwrap_or_default();
    let ending = Ending {
        status,
        counts: whole.counts,
        not_concerned: whole.not_concerned,
        is_aborted: whole.is_aborted,
        revision: trial.revision().map(|revision| revision.number),
        outcome: (!options.dry_run)
            .then(|| trial.outcome(&paths.state(), &options.withdraw, options.pushed))
            .flatten(),
        leftovers: leftovers.unwrap_or_else(|| ledger::read_leftovers(&paths.state())),
        is_strict: whole.is_strict,
        pause: whole.pause,
        unhealthy: whole.unhealthy,
    };
    (ending, whole.looked_at, trial)
}

struct AgentRun<'a> {
    /// None while a phase has it.
    parts: Option<RunParts<'a>>,
    host: &'a HostFacts,
    env: std::collections::HashMap<BString, BString>,
    actions: &'static ActionTable,
    status: u8,
    /// The new policy is broken, and the last good one runs.
    outdated: bool,
    single: Option<AgentLock>,
    slept: bool,
    /// Another agent is running, so this run did nothing.
    busy: bool,
    /// `-n`, or `DryRun` in the policy.
    dry: bool,
    /// `cfinputs_version`
    version: Option<BString>,
    counts: Counts,
    /// The method call of `-Z`; none while a phase has it.
    called: Option<Called>,
    /// For [`RunOptions::keep_text`].
    looked_at: Vec<Program>,
    not_concerned: bool,
    /// The run has gone through the whole policy.
    is_whole: bool,
    is_aborted: bool,
    is_strict: bool,
    /// A phase has ended with [`StopReason::Withdrawal`].
    must_withdraw: bool,
    /// Given for the dry run that precedes a shortcut.
    promised: Option<trial::Promised>,
    /// The run has passed the last point at which a pause stops it.
    has_begun: bool,
    pause: Option<Pause>,
    unhealthy: Vec<String>,
}

impl<'a> AgentRun<'a> {
    fn new(setup: Setup<'a>, actions: &'static ActionTable) -> Self {
        AgentRun {
            parts: Some(RunParts {
                options: setup.options,
                paths: setup.paths,
                report: Report::new(setup.sink, format!("cfengine:{}", setup.host.short), setup.levels),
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
            status: 0,
            outdated: false,
            single: None,
            slept: false,
            busy: false,
            dry: false,
            version: None,
            counts: Counts::default(),
            called: None,
            looked_at: Vec::new(),
            not_concerned: false,
            is_whole: false,
            is_aborted: false,
            is_strict: false,
            must_withdraw: false,
            promised: None,
            has_begun: false,
            pause: None,
            unhealthy: Vec::new(),
        }
    }
    fn parts(&mut self) -> Result<&mut RunParts<'a>, EarlyExit> {
        self.parts.as_mut().ok_or(EarlyExit(5))
    }

    /// Reports and records the run as a whole.
    fn conclude(&mut self, status: u8, began: Instant) {
        let Counts {
            kept,
            repaired,
            failed,
            skipped,
        } = self.counts;
        let (is_idle, dry, version) = (self.busy || self.pause.is_some(), self.dry, self.version.take());
        let is_whole = self.is_whole && !dry;
        let Ok(parts) = self.parts() else { return };
        let undo = parts.state.undo();
        if let Err(error) = parts.state.trial.finish(parts.paths, &undo, is_whole) {
            parts.report.error(format_args!(
                "Cannot record the changes of this revision, so it cannot be reverted exactly: {error}"
            ));
        }
        undo.close();
        if let Some(why) = undo.take_failure() {
            undo::tell(&mut parts.report, &why);
        }
        let keeps = !(is_idle || parts.options.method.is_some() || parts.options.dry_run || parts.options.looks_only());
        let run = RunSummary {
            began: parts.now.timestamp().as_second(),
            millis: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            pid: std::process::id(),
            version: version.map(|version| key_of(&version[..version.len().min(MAX_VERSION)])),
            status,
            dry: dry || parts.options.dry_run,
            kept,
            repaired,
            failed,
            skipped,
        };
        if keeps && !run.dry {
            statistics::keep(parts);
        }
        if is_whole && parts.state.is_resumed {
            // After an error the next run ignores the locks once more.
            let _ = Pause::remove_if(&parts.paths.state(), clock::seconds(), |pause| pause.is_over);
        }
        messages::conclude(parts, run, keeps);
        if keeps {
            parts.state.checkpoint();
        }
    }

    fn execute(&mut self) -> Result<(), EarlyExit> {
        let (options, env) = (self.parts()?.options, self.env.clone());
        if let Some(digest) = &options.method {
            return self.method(digest, env);
        }
        let context = self.context(env)?;
        let looks_only = options.looks_only();
        if !looks_only {
            self.open_state()?;
        }
        self.end_if_paused(&context)?;
        let (hard_class, promised) = (self.host.hard_class(), self.promised.take());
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
        if !std::mem::take(&mut self.must_withdraw) {
            return result;
        }
        // The policy that has run so far is that of the withdrawn revision.
        (self.status, self.outdated) = (0, false);
        self.withdraw(&context)?;
        self.phases(context, looks_only)
    }

    fn phases(&mut self, mut context: Context, looks_only: bool) -> Result<(), EarlyExit> {
        let options = self.parts()?.options;
        if options.file.is_none() && !options.print_schedule && privileged(self.parts()?.paths) {
            context = self.update(context, looks_only)?;
        }
        if options.update_only {
            return Ok(());
        }
        self.main(context, looks_only)
    }

    /// The context before any policy is read: hard classes, time, `-D`, `-N`.
    fn context(&mut self, env: std::collections::HashMap<BString, BString>) -> Result<Context, EarlyExit> {
        let (host, hard) = (self.host, self.host.hard_class());
        let parts = self.parts()?;
        let mut context = facts::initial_context(host, &parts.now);
        if dsau_base::sys::pid_file::is_running(&parts.paths.pid_file("cfexecd"), "cfexecd") {
            context.define(facts::SCHEDULER_CLASS);
        }
        if parts.options.no_hard_classes {
            for class in context.classes() {
                context.undefine(class);
            }
        }
        if parts.options.underscore_classes {
            context.underscore_classes();
        }
        context.set_env(env);
        for class in &parts.options.define {
            context.define_list(class);
        }
        for list in &parts.options.negate {
            for class in policy::class_list(list) {
                if class == hard.as_bytes() {
                    parts.report.complain("cf:::1: Illegal exception");
                    parts
                        .report
                        .complain(&format!("::Cannot negate the reserved class [{class}]"));
                    return Err(EarlyExit(1));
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
    fn open_state(&mut self) -> Result<(), EarlyExit> {
        let parts = self.parts()?;
        let dir = parts.paths.state();
        let dry = parts.options.dry_run;
        if dry && !dir.is_dir() {
            return Ok(());
        }
        let store = if dry {
            Ok(Store::reading(&dir))
        } else {
            Store::open(&dir)
        };
        match store {
            Ok(store) => {
                let now = parts.now.timestamp().as_second();
                // An agent that holds the lock completes its own update.
                let alone = !parts.options.dry_run && !matches!(AgentLock::take(&dir, now), Ok(Err(_)));
                if alone {
                    policy_journal::recover(&store, &mut parts.report);
                }
                parts.state = RunState::open(store);
                if !dry {
                    parts.state.note_changes(now);
                    if let Err(error) = trial::resume(&dir, &parts.options.program) {
                        let text = format_args!("Cannot start the watchdog of the revision on trial: {error}");
                        parts.report.error(text);
                    }
                }
            }
            Err(error) => parts.report.error(format_args!(
                "Cannot open the state directory {}: {error}",
                dir.display()
            )),
        }
        Ok(())
    }

    /// The update phase. Its variables stay for the main phase, its classes do not.
    fn update(&mut self, context: Context, looks_only: bool) -> Result<Context, EarlyExit> {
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
            let parts = self.parts()?;
            let levels = parts.report.levels;
            // The preview of a push shows its effects, and later the changes that have none in the main phase.
            parts.report.levels.silent |= parts.options.dry_run && parts.options.pushed;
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

    /// Keeps the program for [`RunOptions::keep_text`].
    fn keep(&mut self, program: Program) -> Result<(), EarlyExit> {
        if self.parts()?.options.keep_text && !program.files.is_empty() {
            self.looked_at.push(program);
        }
        Ok(())
    }

    fn main(&mut self, mut context: Context, looks_only: bool) -> Result<(), EarlyExit> {
        let parts = self.parts()?;
        let options = parts.options;
        if !looks_only {
            statistics::look_at_machine(&mut parts.state, &mut context);
        }
        if let (false, Some(store)) = (looks_only, parts.state.store()) {
            let now = parts.now.timestamp().as_second();
            if let Ok((classes, _)) = store.read::<Classes>(Classes::FILE) {
                for class in classes.holding(now) {
                    context.define(<Vec<u8> as bstr::ByteVec>::unescape_bytes(class));
                }
            }
        }
        if !looks_only {
            follow_identity(parts, &mut context);
        }
        settings::ignore_interfaces(&mut context, parts.machine);
        let entry = options.file.clone().unwrap_or_else(|| "cfagent.conf".into());
        let program = self.load(&entry.to_str_lossy(), Phase::Main, context)?.program;
        if options.file.is_some() && program.files.is_empty() {
            return Err(self.no_such_policy(&entry)?);
        }
        let parts = self.parts()?;
        if parts.report.shows(Level::Verbose) {
            say_classes(&mut parts.report, &program.context);
        }
        if options.print_sysadm {
            let sysadm = program
                .context
                .get("sysadm")
                .map(|text| program.context.expand(text.as_bstr()));
            parts.report.bare(Level::Error, &sysadm.unwrap_or_default());
            return Ok(());
        }
        if options.print_schedule {
            for class in program.context.list("schedule") {
                parts.report.bare(Level::Error, format!("[{class}]").as_bytes());
            }
            return Ok(());
        }
        if options.parse_only {
            return self.keep(program);
        }
        check_access(&mut parts.report, &program.context)?;
        if options.checks_health {
            let run = Run::new(self.parts.take().ok_or(EarlyExit(5))?, Phase::Main, program);
            self.unhealthy = (self.actions.unhealthy_services)(&run);
            self.parts = run.into_parts().map(|(parts, _)| parts);
            return Ok(());
        }
        if !options.if_class.is_empty() && !options.if_class.iter().any(|class| program.context.has(class)) {
            let classes = bstr::join(" ", &options.if_class);
            let text = format!(
                "nothing relevant to do here: none of the classes {} is defined",
                classes.as_bstr()
            );
            parts.report.say(Level::Silent, text);
            self.not_concerned = true;
            return Ok(());
        }
        if options.dry_run && options.pushed && options.diff {
            let changed = unread_policy::show_changes(parts, &program);
            self.counts.repaired += changed;
        }
        let parts = self.parts()?;
        let nothing = !program.context.has("any");
        if (program.sequence.is_empty() && program.section(Section::Services).next().is_none()) || nothing {
            let file = program
                .files
                .first()
                .map_or_else(|| entry.to_string(), |path| path.display().to_string());
            if !parts.report.levels.no_warnings {
                for text in [
                    "actionsequence is empty",
                    "perhaps cfagent.conf/update.conf have not yet been set up?",
                ] {
                    let line = format!("{}:{file}:1: Warning: {text}", parts.report.prefix());
                    parts.report.complain(&line);
                }
            }
            if options.query.is_none() {
                // With status 0, the caller would take this run for a success.
                if program.files.is_empty() && (options.pushed || options.exit_status) {
                    self.status = 1;
                }
                return Ok(());
            }
        }
        if let Some(names) = &options.query {
            for name in names {
                let value = program.context.expand(format!("$({name})").as_bytes().as_bstr());
                parts.report.bare(Level::Error, format!("{name}={value}").as_bytes());
            }
            return Ok(());
        }
        let is_current = !self.outdated && self.counts.failed == 0;
        self.parts()?.state.has_current_policy = is_current;
        self.is_strict = program.context.is_strict();
        self.phase(program, Phase::Main)?;
        self.is_whole = options.is_whole();
        Ok(())
    }

    /// Reports that the file of `-f` does not exist.
    fn no_such_policy(&mut self, entry: &BString) -> Result<EarlyExit, EarlyExit> {
        let parts = self.parts()?;
        let prefix = parts.report.prefix();
        let done = if parts.options.parse_only { "checked" } else { "done" };
        let (mut place, mut hint) = (String::new(), None);
        if !entry.starts_with(b"/") && !entry.starts_with(b".") {
            place = format!(" in {}", parts.machine.inputs().display());
            let here = std::path::Path::new(".").join(crate::BytesPath::as_path(entry));
            hint = here
                .is_file()
                .then(|| format!("to use the one in this directory, specify ./{entry}"));
        }
        let message = format!("there is no policy file {entry}{place}, so nothing was {done}");
        parts.report.complain(&format!("{prefix}: {message}"));
        if let Some(hint) = &hint {
            parts.report.complain(&format!("  hint: {hint}"));
        }
        let pos = Pos {
            file: entry.to_str_lossy().as_ref().into(),
            line: 1,
            col: 1,
        };
        let error = PolicyError {
            pos,
            message,
            hint,
            excerpt: None,
        };
        parts.report.fault(&error, Event::Error);
        Ok(EarlyExit(1))
    }

    /// Runs a program; gives its context afterwards.
    fn phase(&mut self, program: Program, phase: Phase) -> Result<Context, EarlyExit> {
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
        let (stop, broken) = (run.effects.stop.clone(), run.effects.broken);
        self.counts.add(run.effects.counts);
        self.dry = run.effects.dry;
        self.version = run.query.get("cfinputs_version").or(self.version.take());
        say_outcome(&mut run);
        let Some((mut parts, context)) = run.into_parts() else {
            return Err(EarlyExit(5));
        };
        parts.report.tally = Tally::default();
        if phase == Phase::Update {
            // `update.conf` sets these for itself only.
            parts.report.levels = before;
            parts.report.set_prefix(&prefix);
        }
        self.parts = Some(parts);
        if broken && self.status == 0 {
            self.status = 1;
        }
        self.must_withdraw = stop == Some(StopReason::Withdrawal);
        self.is_aborted = matches!(stop, Some(StopReason::Abort(_)));
        match stop {
            Some(_) => Err(EarlyExit(1)),
            None => Ok(context),
        }
    }

    /// `SplayTime`: sleeps once a run, so that clients do not all come at the same moment.
    fn splay(&mut self, context: &Context) -> Result<(), EarlyExit> {
        let host = self.host;
        let parts = self.parts.as_mut().ok_or(EarlyExit(5))?;
        let minutes = context
            .get("SplayTime")
            .and_then(|text| text.to_str().ok()?.trim().parse::<u64>().ok())
            .unwrap_or(0);
        if self.slept || parts.options.no_splay || parts.options.dry_run || minutes == 0 {
            return Ok(());
        }
        self.slept = true;
        let address = context.get("ipaddress").unwrap_or_default();
        let seed = format!("{}+{address}+{}", host.full, nix::unistd::getuid());
        let seconds = splay::seconds(&seed, minutes.min(24 * 60) * 60);
        parts
            .report
            .verbose(format_args!("Sleeping for SplayTime {seconds} seconds"));
        std::thread::sleep(Duration::from_secs(seconds));
        Ok(())
    }
}

/// Takes the identity that the update phase has fetched or removed, or would have in a dry run.
fn follow_identity(parts: &mut RunParts<'_>, context: &mut Context) {
    let read = |file: std::path::PathBuf| {
        let planned = parts.files.content(&file, policy::data::MAX_VALUE_FILE);
        Identity::parse(&planned.unwrap_or_else(|| std::fs::read(&file)).ok()?)
    };
    let identity = Identity::file(parts.machine.inputs()).and_then(read);
    parts.machine.change_host(context, |host| host.identity = identity);
}

/// Only root updates the policy of a machine. With `DSAU_ROOT` its owner does.
fn privileged(paths: &Paths) -> bool {
    nix::unistd::geteuid().is_root() || paths.at("/") != std::path::Path::new("/")
}

/// `access = ( user … )`: the users who may run this policy.
fn check_access(report: &mut Report<'_>, context: &Context) -> Result<(), EarlyExit> {
    let allowed = context.list("access");
    let me = nix::unistd::getuid().as_raw();
    let fits = |user: &BString| owner::uid(user.as_bstr()) == Ok(me);
    if allowed.is_empty() || allowed.iter().any(fits) {
        return Ok(());
    }
    report.error(format_args!(
        "Access denied: user {} is not in the access list of this policy",
        owner::user_name(me)
    ));
    Err(EarlyExit(1))
}
