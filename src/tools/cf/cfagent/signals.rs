//! What the agent does on a signal.

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;

use super::terminal::Terminal;
use dsau_agent::RunOptions;
use dsau_base::diag::{Exit, Fail};

/// On SIGTERM, SIGINT or SIGHUP, prints the current action and exits. The next run removes unfinished files.
///
/// The status is 0, as in cfengine 2, unless the caller relies on it to learn whether the host has its policy.
pub(super) fn watch(terminal: Terminal, prefix: String, options: &RunOptions) -> Result<(), Fail> {
    let cannot = |error| Fail::new(Exit::Internal, "cannot handle signals").because(error);
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGHUP, SIGUSR1, SIGUSR2]).map_err(cannot)?;
    let began = dsau_policy::facts::now();
    let exit = if options.pushed || options.exit_status {
        Exit::Failed
    } else {
        Exit::Done
    };

    std::thread::spawn(move || {
        for signal in signals.forever() {
            let name = match signal {
                SIGUSR1 | SIGUSR2 => {
                    terminal.set_debugging(signal);
                    continue;
                }
                SIGINT => "SIGINT",
                SIGHUP => "SIGHUP",
                _ => "SIGTERM",
            };
            let began = began.strftime("%a %b %e %H:%M:%S %Y");
            terminal.exit(name, exit.code(), |what| {
                vec![
                    format!("{prefix}: Received signal {signal} ({name}) while doing [{what}]"),
                    format!("{prefix}: Logical start time {began}"),
                    format!("{prefix}: This sub-task started really at {began}"),
                ]
            });
        }
    });
    Ok(())
}
