//! Running a control script with a time limit.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use signal_hook::consts::SIGTERM;

use super::log::PackageLog;
use super::parameters::Parameters;
use super::state::ENVIRONMENT;
use dsau_base::sys::session::{self, ProcessId};
use dsau_base::sys::{Paths, child, environment};

/// The time that a script gets between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);

/// The shell that starts a script, and so interprets one without a first line `#!`. Serviceguard's scripts are for bash.
const BASH: &str = "/bin/bash";

/// Runs its arguments once a line arrives. If the agent is killed before that, the input ends and nothing runs.
const WAIT_AND_EXEC: &str = r#"read -r _ && exec "$@" </dev/null"#;

/// Variables of the agent that a script sees too; all others are set for it.
const INHERITED: [&str; 4] = ["TZ", "LANG", "SGCONFFILE", "DSAU_ROOT"];

/// How a script ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScriptEnd {
    /// By itself, with this status.
    Exited(i32),
    /// By a signal that did not come from here.
    Killed,
    /// It took longer than it may, and was killed.
    TimedOut,
    /// The cluster gave up the operation, and the script was killed.
    Cancelled,
}

/// Whether a script can be run here.
pub(super) fn check(script: &Path) -> Result<(), String> {
    match script.metadata() {
        Err(error) => Err(format!(
            "{}: {}",
            script.display(),
            dsau_base::diag::plain(&error.to_string())
        )),
        Ok(meta) if !meta.is_file() => Err(format!("{} is not a file", script.display())),
        Ok(meta) if meta.permissions().mode() & 0o111 == 0 => Err(format!("{} is not executable", script.display())),
        Ok(_) => Ok(()),
    }
}

/// Why a package is halted, as scripts see it in `SG_HALT_REASON`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HaltReason {
    /// Its start, or a service, subnet or resource of it has failed.
    Failure,
    /// A command halts it, its node or the cluster.
    User,
    /// It fails back, or a package that it depends on is halted.
    Automatic,
}

/// What a script is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Start,
    Stop(HaltReason),
}

/// Runs a script in a process group of its own. The callback `started` gets the process ID first, and the script begins only after the
/// callback has succeeded. So no script runs that the caller has not recorded.
pub(super) fn run(
    script: &Path,
    verb: Verb,
    timeout: Option<Duration>,
    parameters: &Parameters,
    log: &PackageLog,
    started: &mut dyn FnMut(ProcessId) -> io::Result<()>,
) -> io::Result<ScriptEnd> {
    let cancelled = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(SIGTERM, Arc::clone(&cancelled))?;
    let shell = if Path::new(BASH).exists() { BASH } else { "/bin/sh" };
    let mut command = Command::new(shell);
    command.args(["-c", WAIT_AND_EXEC, shell]);
    if parameters.modular {
        // A generated script lies in /run, which may be mounted noexec, so it is passed to bash instead of being executed.
        command.arg(BASH);
    }
    command
        .arg(script)
        .arg(if verb == Verb::Start { "start" } else { "stop" })
        .env_clear()
        .envs(environment(parameters, script))
        .current_dir("/")
        .process_group(0);

    if let Verb::Stop(reason) = verb {
        let word = match reason {
            HaltReason::Failure => "failure",
            HaltReason::User => "user_halt",
            HaltReason::Automatic => "automatic_halt",
        };
        command.env("SG_HALT_REASON", word);
    }

    let (input, mut permission) = io::pipe()?;
    command.stdin(input).stdout(log.output()?).stderr(log.output()?);
    let mut child = command.spawn()?;
    if let Some(id) = session::identify(child.id())
        && let Err(error) = started(id)
    {
        session::kill_group(id);
        child::kill(&mut child)?;
        return Err(error);
    }

    // The shell is waiting for this line; see `WAIT_AND_EXEC`.
    permission.write_all(b"\n")?;
    let is_cancelled = || cancelled.load(Ordering::SeqCst);
    let end = match child::wait_while(&mut child, timeout.unwrap_or(Duration::MAX), || !is_cancelled())? {
        Some(status) => return Ok(status.code().map_or(ScriptEnd::Killed, ScriptEnd::Exited)),
        None if is_cancelled() => ScriptEnd::Cancelled,
        None => ScriptEnd::TimedOut,
    };

    if let Some(id) = session::identify(child.id()) {
        let _ = killpg(Pid::from_raw(id.pid), Signal::SIGTERM);
        child::wait(&mut child, GRACE)?;
        // Children that ignored SIGTERM may be left although the script has gone.
        session::kill_group(id);
    }
    child::kill(&mut child)?;
    Ok(end)
}

/// What Serviceguard sets for a control script. The script itself sources `${SGCONFFILE:=/etc/cmcluster.conf}` and sets
/// its PATH from there.
fn environment(parameters: &Parameters, script: &Path) -> Vec<(OsString, OsString)> {
    let sbin = Paths::from_env().at("/opt/dsau/sbin");
    let mut path = sbin.into_os_string();
    path.push(":/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    let home = environment::home_of(nix::unistd::geteuid());
    let mut variables: Vec<(OsString, OsString)> = vec![("PATH".into(), path), ("HOME".into(), home)];
    for name in ["SG_PACKAGE", "PACKAGE"] {
        variables.push((name.into(), parameters.package.clone().into()));
    }
    for name in ["SG_NODE", "NODE"] {
        variables.push((name.into(), parameters.node.clone().into()));
    }
    variables.push(("SG_SCRIPT_LOG_FILE".into(), parameters.log.clone().into()));
    if parameters.modular {
        let libexec = Paths::from_env().at("/opt/dsau/libexec");
        variables.push(("SG_ENV_FILE".into(), script.with_file_name(ENVIRONMENT).into()));
        variables.push(("SG_UTILS".into(), libexec.join("package_utils.sh").into()));
    }

    let inherited = |name: &&str| std::env::var_os(name).map(|value| ((*name).into(), value));
    variables.extend(INHERITED.iter().filter_map(inherited));
    variables
}
