//! `cfagent --facts`, `--activity` and `--health`: the condition of this host.

use dsau_agent::drain::{self, DrainState};
use dsau_agent::{Activity, Ending, exit_status};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::{Paths, clock};
use dsau_base::text::duration_text;
use dsau_master::fleet::Facts;
use dsau_transfer::state::{Pause, key_of};

use super::pending::print;

pub fn facts(paths: &Paths) -> Result<Exit, Fail> {
    if let Err(error) = Facts::refresh(paths) {
        stderr_line(&format!("cfagent: warning: cannot ask the package manager: {error}"));
    }
    let facts = Facts::read(paths);
    let mut lines = vec![
        format!("system: {}", facts.system),
        format!("kernel: {}", facts.kernel),
        format!("uptime: {}", duration_text(facts.uptime)),
        format!("reboot needed: {}", facts.reboot_word()),
        format!("pending updates: {}", facts.updates_text()),
    ];
    if !facts.reboot_reason.is_empty() {
        lines.push(format!("reason for the reboot: {}", facts.reboot_reason));
    }
    print(lines.into_iter())
}

/// cfrun(8) reads these lines.
pub fn activity(paths: &Paths) -> Result<Exit, Fail> {
    let lines = |activity: Activity| {
        let verb = if activity.is_migration { "migrating" } else { "building" };
        let link = key_of(activity.link.as_os_str().as_encoded_bytes());
        [
            format!("{verb}: {link}"),
            format!("  'kill -- -{}' ends it", activity.group),
        ]
    };
    print(Activity::all(&paths.state()).into_iter().flat_map(lines))
}

/// Prints the result of a run with [`dsau_agent::RunOptions::checks_health`]. cexec(1) and cfrun(8) read these lines.
pub fn health(paths: &Paths, ending: &Ending) -> Result<Exit, Fail> {
    let pause = Pause::current(&paths.state(), clock::seconds()).map(|pause| pause.to_string());
    let drains = drain::states(&paths.state())
        .into_iter()
        .map(|(service, state)| match state {
            DrainState::InService => format!("in service: {service}"),
            DrainState::Drained => format!("drained: {service}"),
            DrainState::Retired => format!("stopped and drained: {service}"),
            DrainState::Held => format!("drained until --undrain: {service}"),
        });
    print(pause.into_iter().chain(drains).chain(ending.unhealthy.iter().cloned()))?;

    let is_healthy = ending.status == exit_status::COMPLETE && ending.unhealthy.is_empty();
    Ok(if is_healthy { Exit::Done } else { Exit::Failed })
}
