//! `cfagent --confirm`, `--await-confirm` and `--dismiss`: what earlier runs have left open.

use nix::syslog::{Facility, Priority, Severity, syslog};

use dsau_agent::confirm;
use dsau_base::diag::{Exit, Fail, Out, harmless, stderr_line};
use dsau_base::sys::Paths;

#[derive(clap::Args)]
#[group(multiple = false, conflicts_with_all = ["dry_run", "parse_only", "file", "json"])]
pub struct PendingOptions {
    /// Keep this revision, which is on trial, and exit; cfrun --batch passes it
    #[arg(long, value_name = "REVISION")]
    confirm: Option<u64>,
    /// Wait for that confirmation, and revert the last run if it does not come in time
    #[arg(long)]
    await_confirm: bool,
    /// Stop reporting triggered commands that failed, let services retry reverted changes, and exit
    #[arg(long)]
    dismiss: bool,
}

/// Handles these options; `None` if none of them is given.
pub fn answer(options: &PendingOptions) -> Option<Result<Exit, Fail>> {
    let paths = Paths::from_env();
    if let Some(revision) = options.confirm {
        let confirmed = confirm::confirm(&paths.state(), revision);
        Some(confirmed.map(|()| Exit::Done).map_err(failure))
    } else if options.await_confirm {
        Some(await_confirmation(&paths))
    } else {
        options.dismiss.then(|| dismiss(&paths))
    }
}

fn failure(error: impl ToString) -> Fail {
    Fail::new(Exit::Code(1), error.to_string())
}

/// Usually runs without a terminal, so the result also goes to the system log.
fn await_confirmation(paths: &Paths) -> Result<Exit, Fail> {
    let lines = match confirm::await_confirmation(paths) {
        Ok(None) => return Ok(Exit::Done),
        Ok(Some(expired)) => [vec![expired.to_string()], expired.problems].concat(),
        Err(error) => vec![error.to_string()],
    };
    for line in lines {
        stderr_line(&format!("cfagent: {line}"));
        let _ = syslog(Priority::new(Severity::LOG_ERR, Facility::LOG_DAEMON), line.as_str());
    }
    Ok(Exit::Code(1))
}

fn dismiss(paths: &Paths) -> Result<Exit, Fail> {
    let state = paths.state();
    let cannot = |error| failure(format_args!("cannot update {}", state.display())).because(error);
    let commands = dsau_agent::dismiss_commands(&state).map_err(cannot)?;
    let services = dsau_agent::dismiss_rejections(&state).map_err(cannot)?;
    let commands = commands.iter().map(|command| format!("Dismissed command {command}"));
    let services = services
        .iter()
        .map(|name| format!("The next run will retry the reverted change to service {name}"));
    let mut out = Out::stdout();
    for line in commands.chain(services) {
        out.line(harmless(line.as_bytes()))
            .map_err(|error| failure("cannot write").because(error))?;
    }
    Ok(Exit::Done)
}
