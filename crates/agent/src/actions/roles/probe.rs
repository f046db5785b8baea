//! Runs a command of `role.toml`. Such a command changes nothing, so dry runs start it too.

use std::time::Duration;

use bstr::{BString, ByteSlice};

use crate::Run;
use crate::quiet_command::{self, Exit, Failed, MAX_LINE};
use crate::records::roles::KeptProbe;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_policy::role_description::{Probe, environment};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Further lines of output are dropped.
const MAX_LINES: usize = 200;
/// The line after which [`WRAPPER`] prints the standard output.
const SEPARATOR: &[u8] = b"dsau: standard output";
/// Both streams arrive in one pipe, and a warning on standard error must not count as a finding. So the standard output is held back.
/// A run from cron(8) lacks the `sbin` directories in its path.
const WRAPPER: &str = r#"PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin; output=$(/bin/sh -c "$1") || exit; printf '\n%s\n%s\n' "$2" "$output""#;

/// The lines that the command prints, each with the reason of its entry.
pub(super) fn findings(run: &Run<'_>, role: &str, probe: &Probe) -> Result<Vec<String>, Failed> {
    let variables = environment(role, run.query.current_context().values());
    lines_of(run, &probe.command, probe.reason.as_deref(), variables)
}

/// The same for a role that the host has left, and whose values are therefore gone.
pub(super) fn findings_after_leaving(run: &Run<'_>, probe: &KeptProbe) -> Result<Vec<String>, Failed> {
    lines_of(run, &probe.command, probe.reason.as_deref(), Vec::new())
}

fn lines_of(
    run: &Run<'_>,
    script: &str,
    reason: Option<&str>,
    variables: Vec<(String, String)>,
) -> Result<Vec<String>, Failed> {
    let words = ["/bin/sh", "-c", WRAPPER, "sh", script].map(BString::from);
    let command = Command {
        timeout: Some(TIMEOUT),
        chdir: Some("/".into()),
        env: variables
            .into_iter()
            .map(|(name, text)| (name.into(), text.into()))
            .collect(),
        line_limit: MAX_LINE,
        ..Command::new(Argv::Direct(words.into_iter().chain([SEPARATOR.into()]).collect()))
    };

    let mut errors = Vec::new();
    let mut lines: Option<Vec<String>> = None;
    let outcome = process::run(&command, &mut |line| match &mut lines {
        None if line == SEPARATOR => lines = Some(Vec::new()),
        None => quiet_command::push_line(&mut errors, line),
        Some(lines) if lines.len() < MAX_LINES && !line.trim().is_empty() => {
            lines.push(dsau_base::log::clean(&line.trim().to_str_lossy()).to_string());
        }
        Some(_) => {}
    });
    let exit = match outcome {
        Ok(outcome) if outcome.success() => {
            return Ok(lines
                .into_iter()
                .flatten()
                .map(|line| run.effects.report.redaction.text(line))
                .map(|line| with_reason(line, reason))
                .collect());
        }
        Ok(outcome) if outcome.timed_out => Exit::Timeout(TIMEOUT.as_secs()),
        Ok(outcome) => Exit::Status(outcome.status),
        Err(error) => Exit::NotStarted(quiet_command::why_not_started(&command, &error)),
    };
    Err(Failed { exit, output: errors })
}

pub(super) fn with_reason(finding: String, reason: Option<&str>) -> String {
    match reason {
        Some(reason) => format!("{finding}: {reason}"),
        None => finding,
    }
}
