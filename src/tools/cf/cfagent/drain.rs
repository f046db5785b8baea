//! `cfagent --drain` and `--undrain`. To *drain* a service is to take it out of use on this host, for example at a load balancer.

use std::io;
use std::time::Duration;

use super::pending::print;
use dsau_agent::drain;
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::process::PUSHED;
use dsau_base::sys::{Paths, clock, wait};
use dsau_transfer::state::{AgentLock, Store};

/// How long these options wait for a run that has begun.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(clap::Args)]
#[group(multiple = false, conflicts_with_all = [
    "dry_run", "parse_only", "file", "json", "health", "facts", "PendingOptions", "UndoOptions", "PauseOptions",
])]
pub struct DrainOptions {
    /// Drain the services that have drain=, keep them drained until --undrain, and exit
    #[arg(long)]
    drain: bool,
    /// Undrain the drained services that are healthy, and exit
    #[arg(long)]
    undrain: bool,
}

/// Handles these options; `None` if none of them is given.
pub fn answer(options: &DrainOptions) -> Option<Result<Exit, Fail>> {
    (options.drain || options.undrain).then(|| execute(&Paths::from_env(), options.drain))
}

fn execute(paths: &Paths, drains: bool) -> Result<Exit, Fail> {
    // Other users have a state directory of their own, which knows no services.
    if paths.work() != paths.at("/var/opt/dsau/cfengine") {
        return Err(Fail::new(Exit::Failed, "only root can drain or undrain this host"));
    }
    // `PUSHED` is set in an agent that cfrun has started.
    if std::env::var_os(PUSHED).is_some() {
        return Err(Fail::new(Exit::Failed, "cfrun cannot drain or undrain a host"));
    }

    let _lock = lock(paths)?;
    let (results, verb, done) = if drains {
        (drain::hold(paths), "drain", "Drained")
    } else {
        (drain::release(paths), "undrain", "Undrained")
    };
    let mut lines = Vec::new();
    let mut failures = Vec::new();
    for (service, result) in results.map_err(|error| cannot_update(paths, error))? {
        match result {
            Ok(()) => lines.push(format!("{done} service {service}")),
            Err(error) => failures.push(format!("cannot {verb} service {service}: {error}")),
        }
    }

    if lines.is_empty() && failures.is_empty() {
        lines.push(format!("No service to {verb}"));
    }
    print(lines.into_iter())?;
    if failures.is_empty() {
        return Ok(Exit::Done);
    }
    Err(Fail::new(Exit::Failed, failures.join("; ")).hint("the next run undrains each service that is healthy"))
}

/// Takes the lock of the agent, and waits up to [`RUN_TIMEOUT`] for a run that holds it.
fn lock(paths: &Paths) -> Result<AgentLock, Fail> {
    let take = || AgentLock::take(Store::open(&paths.state())?.dir(), clock::seconds());
    // The outer error is one of I/O, and ends the wait. The inner error names another agent that holds the lock, so `take` is repeated.
    let taken = wait::poll(RUN_TIMEOUT, Duration::from_millis(100), take, |taken| {
        !matches!(taken, Ok(Err(_)))
    });
    taken.map_err(|error| cannot_update(paths, error))?.map_err(|holder| {
        Fail::new(
            Exit::Failed,
            format!("another cfagent (process {}) is still running", holder.pid),
        )
        .hint("repeat the command to wait again")
    })
}

fn cannot_update(paths: &Paths, error: io::Error) -> Fail {
    Fail::new(Exit::Failed, format!("cannot update {}", paths.state().display())).because(error)
}
