//! Runs mount(8) and umount(8) with a time limit, because the server may be dead.

use std::time::Duration;

use bstr::{BString, ByteSlice};

use super::fstab::FstabEntry;
use super::time_limit;
use crate::Query;
use dsau_base::sys::process::{self, Argv, Command};

/// The default of `TimeOut` for one file system.
const DEFAULT_LIMIT: Duration = Duration::from_secs(60);

/// How long a command may take to end after its time limit. It may hang in the kernel.
const GRACE: Duration = Duration::from_secs(5);

pub fn limit(query: &Query<'_>) -> Duration {
    let set = query.get("TimeOut");
    let seconds = set.and_then(|text| text.to_str().ok()?.trim().parse::<u64>().ok());
    seconds.map_or(DEFAULT_LIMIT, |seconds| Duration::from_secs(seconds.clamp(3, 600)))
}

/// The command that mounts a file system.
pub fn mounting(entry: &FstabEntry) -> Vec<BString> {
    vec![
        "/bin/mount".into(),
        "-t".into(),
        entry.kind.clone(),
        "-o".into(),
        entry.options.clone(),
        entry.source.clone(),
        entry.target.clone(),
    ]
}

/// The command that unmounts `target`: `unmountcomm` of the resource file, or umount(8). `more` is an option, or empty.
pub fn unmounting(query: &Query<'_>, target: &BString, more: &str) -> Vec<BString> {
    let mut words = match query.resources.get("unmountcomm") {
        Some(line) => process::split(line),
        None => vec!["/bin/umount".into()],
    };
    if !more.is_empty() {
        words.push(more.into());
    }
    words.push(target.clone());
    words
}

/// Each variant begins with the command line.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("{0} timed out after {limit} s", limit = .1.as_secs())]
    TimedOut(BString, Duration),
    #[error("{0} exited with status {1}: {2}")]
    Failed(BString, i32, BString),
    #[error("cannot run {0}: {1}")]
    NotStarted(BString, std::io::Error),
}

pub fn run(words: Vec<BString>, limit: Duration) -> Result<(), CommandError> {
    let shown = BString::from(bstr::join(" ", &words));
    let mut command = Command::new(Argv::Direct(words));
    command.timeout = Some(limit);
    command.env.push(("LC_ALL".into(), "C".into()));
    let result = time_limit::within(limit + GRACE, move || {
        let mut output: Vec<BString> = Vec::new();
        let outcome = process::run(&command, &mut |line| {
            if output.len() < 20 && !line.trim().is_empty() {
                output.push(line.trim().into());
            }
        });
        (outcome, BString::from(bstr::join("; ", output)))
    });
    match result {
        None => Err(CommandError::TimedOut(shown, limit)),
        Some((Ok(outcome), _)) if outcome.success() => Ok(()),
        Some((Ok(outcome), _)) if outcome.timed_out => Err(CommandError::TimedOut(shown, limit)),
        Some((Ok(outcome), output)) => Err(CommandError::Failed(shown, outcome.status, output)),
        Some((Err(error), _)) => Err(CommandError::NotStarted(shown, error)),
    }
}
