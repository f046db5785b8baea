//! `cfagent --confirm`, `--verify`, `--await-confirm`, `--leftovers` and `--dismiss`: what earlier runs have left open.
//!
//! A rollout gives a host a revision of the site *on trial*: the host reverts it unless the master confirms it in time. *Leftovers* are
//! things that a removed rule has left behind, or that a revert could not undo.

use nix::syslog::{Facility, Priority, Severity, syslog};

use dsau_agent::trial::{self, Fetch, Withdrawal};
use dsau_agent::{Ending, Levels, RunOptions, Servers, Setup, Sink};
use dsau_base::diag::{Exit, Fail, Out, harmless, stderr_line};
use dsau_base::sys::Paths;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_base::text::counted;
use dsau_master::fleet::{GenerationsReport, Withdrawn};
use dsau_policy::facts::{self, HostFacts, Machine};
use dsau_transfer::route::Uplink;

#[derive(clap::Args)]
#[group(multiple = false, conflicts_with_all = ["dry_run", "parse_only", "file", "json"])]
pub struct PendingOptions {
    /// Keep this revision, which is on trial, if this host still works with it, and exit; cfrun --batch passes it
    #[arg(long, value_name = "REVISION")]
    confirm: Option<u64>,
    /// Check the services that this revision has started or reloaded, and exit; cfrun --batch passes it
    #[arg(long, value_name = "REVISION")]
    verify: Option<u64>,
    /// Wait for the confirmation, and revert the revision if it does not come in time
    #[arg(long)]
    await_confirm: bool,
    /// Stop reporting failed triggered commands and what was left behind or not undone, let services retry reverted changes, and exit
    #[arg(long)]
    dismiss: bool,
    /// List what was left behind or not undone on this host, and exit
    #[arg(long)]
    leftovers: bool,
}

/// Handles these options; `None` if none of them is given.
pub fn answer(options: &PendingOptions) -> Option<Result<Exit, Fail>> {
    let paths = Paths::from_env();
    if let Some(revision) = options.confirm {
        let host = HostFacts::identified(&paths);
        let mut servers = servers_for_proof(&paths, &host);
        let confirmed = trial::confirm(&paths, revision, &mut || try_fetch(&paths, &host, &mut servers));
        Some(confirmed.map(|()| Exit::Done).map_err(failure))
    } else if let Some(revision) = options.verify {
        Some(trial::verify(&paths, revision).map(|()| Exit::Done).map_err(failure))
    } else if options.await_confirm {
        Some(await_confirmation(&paths))
    } else if options.leftovers {
        let all = dsau_agent::read_leftovers(&paths.state());
        Some(print(all.into_iter().map(|leftover| leftover.text)))
    } else {
        options.dismiss.then(|| dismiss(&paths))
    }
}

fn failure(error: impl ToString) -> Fail {
    Fail::new(Exit::Failed, error.to_string())
}

/// Waits for the end of a trial, and reports a revert. This usually runs without a terminal,
/// so the result also goes to the system log.
fn await_confirmation(paths: &Paths) -> Result<Exit, Fail> {
    let Some(lines) = await_revert(paths) else {
        return Ok(Exit::Done);
    };
    for line in lines {
        stderr_line(&format!("cfagent: {line}"));
        log_error(&line);
    }
    Ok(Exit::Failed)
}

fn log_error(line: &str) {
    let _ = syslog(Priority::new(Severity::LOG_ERR, Facility::LOG_DAEMON), line);
}

/// Waits for the end of a trial. If this process has reverted the revision, returns the lines that say so.
fn await_revert(paths: &Paths) -> Option<Vec<String>> {
    let mut fetch = || {
        let host = HostFacts::identified(paths);
        try_fetch(paths, &host, &mut servers_for_proof(paths, &host))
    };
    let lines = match trial::await_confirmation(paths, &mut fetch) {
        Ok(None) => return None,
        Ok(Some(withdrawal)) => {
            let mut lines = describe(&withdrawal);
            let argv = [super::program(), vec!["--no-splay".into()]].concat();
            // The revert needs a run of the earlier policy to be complete, so start cfagent again.
            if withdrawal.outcome.needs_run
                && let Err(error) = process::run(&Command::new(Argv::Direct(argv)), &mut |_| ())
            {
                lines.push(format!("cannot run the earlier policy: {error}"));
            }
            lines
        }
        Err(error) => vec![error.to_string()],
    };
    Some(lines)
}

fn describe(withdrawal: &Withdrawal) -> Vec<String> {
    let revision = withdrawal.revisions.first().copied().unwrap_or_default();
    let changes = counted(withdrawal.outcome.changes.len(), "change");
    let remains = withdrawal
        .outcome
        .remains
        .iter()
        .map(|line| format!("not undone: {line}"));
    let failures = withdrawal
        .outcome
        .failures
        .iter()
        .map(|(object, cause)| format!("{object}, with the previous files: {cause}"));
    let title = format!("revision {revision} was not confirmed in time: reverted it with {changes}");
    let warnings = withdrawal
        .outcome
        .warnings
        .iter()
        .map(|warning| format!("warning: {warning}"));
    [title]
        .into_iter()
        .chain(warnings)
        .chain(remains)
        .chain(failures)
        .collect()
}

/// Keeps the messages of a run, without the name of the host before each.
#[derive(Default)]
struct Messages(Vec<String>);

impl Sink for Messages {
    fn out(&mut self, line: &[u8]) {
        let line = String::from_utf8_lossy(line);
        let message = line.strip_prefix("cfengine:").and_then(|rest| rest.split_once(": "));
        self.0.push(message.map_or(&*line, |(_, text)| text).to_string());
    }

    fn err(&mut self, line: &[u8]) {
        self.out(line);
    }

    fn syslog(&mut self, _priority: &str, _line: &str) {}
}

/// Ends the trial that a run on the route ssh has begun, if it has. Returns why the revision was reverted. `servers` is replaced, so that
/// the proof and the report use the new login.
pub fn settle_own_trial(paths: &Paths, host: &HostFacts, servers: &mut Servers, sink: &mut dyn Sink) -> Option<String> {
    let revision = servers.own_trial()?;
    *servers = servers_for_proof(paths, host);
    let cause = trial::settle(paths, revision, &mut || try_fetch(paths, host, servers)).err()?;
    if matches!(cause, trial::ConfirmError::ShuttingDown) {
        let line = format!("revision {revision} stays on trial until after the shutdown: {cause}");
        sink.err(format!("cfengine:{}: {line}", host.short).as_bytes());
        return None;
    }

    // The master accepts one connection, which the run after the revert needs.
    *servers = servers_for_proof(paths, host);
    let failure = format!("revision {revision} was reverted: {cause}");
    for line in [failure.clone()]
        .into_iter()
        .chain(await_revert(paths).unwrap_or_default())
    {
        sink.err(format!("cfengine:{}: {line}", host.short).as_bytes());
        log_error(&line);
    }
    Some(failure)
}

/// On the route ssh, the end of the last connection travels over the replaced login, and may reach the master after the next one.
fn servers_for_proof(paths: &Paths, host: &HostFacts) -> Servers {
    super::servers(paths, host, &fetch_options(), None).with_waiting(Uplink::read(paths).is_some())
}

fn fetch_options() -> RunOptions {
    RunOptions {
        dry_run: true,
        update_only: true,
        no_locks: true,
        no_preconf: true,
        ..RunOptions::default()
    }
}

/// Tests whether this host can still fetch from its master, by a dry run of update.conf. `servers` must have no connection yet.
fn try_fetch(paths: &Paths, host: &HostFacts, servers: &mut Servers) -> Fetch {
    let options = fetch_options();
    let mut messages = Messages::default();
    let mut fetch = dsau_agent::try_fetch(Setup {
        options: &options,
        paths,
        host,
        machine: &mut Machine::new(paths, host.clone()),
        sources: servers,
        sink: &mut messages,
        levels: Levels::default(),
        now: facts::now(),
        env: super::environment(),
    });
    fetch.errors = messages.0;
    // A dry run announces each change with "Need to". All other messages are errors.
    fetch.errors.retain(|line| !line.starts_with("Need to "));
    fetch
}

/// The part of a run's report about *generations*, the numbers of the pushes that gave this host a revision.
pub fn report_of(ending: &Ending) -> GenerationsReport {
    let outcome = ending.outcome.clone().unwrap_or_default();
    let withdrawn = outcome.leftovers.into_iter().map(|left| Withdrawn {
        generation: left.generation,
        revision: left.number,
        remains: left.remains,
        commands: left.commands,
        is_new: !left.is_reported,
    });
    let mut report = GenerationsReport {
        has_effect: outcome.has_effect,
        has_services: outcome.has_services,
        knows_earlier_failures: outcome.knows_earlier_failures,
        withdrawn: withdrawn.collect(),
        ahead_with: outcome.ahead_with,
    };
    report.shorten();
    report
}

fn dismiss(paths: &Paths) -> Result<Exit, Fail> {
    let state = paths.state();
    let cannot = |error| failure(format_args!("cannot update {}", state.display())).because(error);
    let commands = dsau_agent::dismiss_commands(&state).map_err(cannot)?;
    let services = dsau_agent::dismiss_rejections(&state).map_err(cannot)?;
    let leftovers = dsau_agent::dismiss_leftovers(&state).map_err(cannot)?;
    let drained = dsau_agent::drain::dismiss(&state).map_err(cannot)?;

    let commands = commands.iter().map(|command| format!("Dismissed command {command}"));
    let services = services
        .iter()
        .map(|name| format!("The next run will retry the reverted change to service {name}"));
    let drained = drained
        .iter()
        .map(|name| format!("Dismissed the undrain of service {name}"));
    let leftovers = leftovers.iter().map(|leftover| format!("Dismissed: {}", leftover.text));
    print(commands.chain(services).chain(drained).chain(leftovers))
}

pub fn print(lines: impl Iterator<Item = String>) -> Result<Exit, Fail> {
    let mut out = Out::stdout();
    for line in lines {
        out.line(harmless(line.as_bytes()))
            .map_err(|error| failure("cannot write").because(error))?;
    }
    Ok(Exit::Done)
}
