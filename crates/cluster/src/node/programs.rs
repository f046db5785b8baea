//! Running programs on this node, and waiting for its daemons.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use dsau_base::sys::wait;

/// How long a daemon may take to end. Pacemaker has no packages left to halt then.
pub(super) const STOP: Duration = Duration::from_secs(120);

/// Whether root runs a daemon of this name outside of containers.
pub(super) fn runs(name: &str) -> bool {
    let Ok(processes) = fs::read_dir("/proc") else {
        return false;
    };
    let namespace = |process: &Path| fs::read_link(process.join("ns/pid")).ok();
    let here = namespace(Path::new("/proc/self"));
    processes.flatten().map(|process| process.path()).any(|process| {
        let comm = fs::read_to_string(process.join("comm"));
        comm.is_ok_and(|comm| comm.trim_end() == name)
            && fs::metadata(&process).is_ok_and(|process| process.uid() == 0)
            && namespace(&process) == here
    })
}

pub(super) fn wait_until(timeout: Duration, done: impl Fn() -> bool) -> bool {
    wait::until(timeout, Duration::from_millis(50), done)
}

/// Runs a program that starts or stops a daemon, and gives its messages if it fails.
#[expect(
    clippy::disallowed_methods,
    reason = "a stop lasts as long as the halt of all packages; each request has a limit"
)]
pub(super) fn run(program: &str, args: &[&str]) -> Result<(), String> {
    let output = Command::new(program)
        .args(args)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("cannot run {program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }

    let messages = [output.stderr, output.stdout].concat();
    let messages = String::from_utf8_lossy(&messages);
    let reason = messages
        .lines()
        .map(str::trim)
        .find(|line| !line.is_empty())
        .unwrap_or("no error message");
    Err(format!("{program} {} failed: {reason}", args.join(" ")))
}
