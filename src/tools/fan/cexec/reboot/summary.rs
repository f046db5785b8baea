//! What `cexec --reboot` prints before and after the run: warnings, the plan, and the summary.
//! The turn of a host is all that is done to it.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use serde_json::json;

use crate::tools::fan::cannot_write;
use crate::tools::fan::cexec::reboot_options::REBOOT_TIMEOUT;
use crate::tools::fan::cexec::run::Invocation;
use crate::tools::fan::table::{Align, Table};
use dsau_base::diag::{Exit, Fail, Out, stderr_line};
use dsau_base::hosts::{self, Host};
use dsau_base::sys::Paths;
use dsau_base::text::counted;
use dsau_fanout::fan::reboot::{Access, Ending, Entry, Phase, Plan, Settings, When};
use dsau_fanout::fan::{State, history};
use dsau_fanout::ssh;

pub(super) fn reason_to_skip(ending: &Ending) -> Option<&str> {
    match ending {
        Ending::Paused(pause) => Some(pause),
        Ending::ThisMachine => Some("cexec runs on this machine"),
        Ending::Done | Ending::Failed(_) => None,
    }
}

/// Warns of hosts that are unhealthy before their turn. That concerns only the default checks of health, so there is no warning if the
/// user has given a check instead.
pub(super) fn warn(entries: &[Entry], plan: &Plan, settings: &Settings) {
    if settings.health.is_some() {
        return;
    }

    for &index in plan.batches.iter().flatten() {
        let host = &entries[index].host;
        let Some(condition) = entries[index].condition() else {
            continue;
        };
        for problem in &condition.unhealthy {
            stderr_line(&format!("cexec: warning: {} is not healthy now: {problem}", host.name));
        }
    }
}

/// The steps of a host's turn, for `--plan`.
fn steps(entry: &Entry, access: &Access<'_>) -> String {
    let Some(condition) = entry.condition() else {
        // A turn that an earlier run has begun is resumed without a new look at the host.
        return format!("continue in the phase '{}'", entry.progress.phase.name());
    };

    let halt = condition
        .running_cluster()
        .map(|cluster| match condition.packages().join(" ") {
            packages if packages.is_empty() => format!("leave {cluster}"),
            packages => format!("leave {cluster} (runs {packages})"),
        });
    let reboot = match (access.settings.when, condition.reboot_needed) {
        (When::Never, _) => None,
        (When::Needed, Some(false)) => Some("reboot if then needed"),
        _ => Some("reboot"),
    };

    let command = access
        .has_command()
        .then_some(if access.settings.upgrade { "upgrade" } else { "command" });
    // All steps in their order; `None` for one that this host does not need.
    let steps = [
        halt.as_deref(),
        condition.needs_drain().then_some("drain"),
        command,
        reboot,
        (halt.is_some() || entry.progress.is_halted).then_some("join"),
        Some("check"),
        (condition.needs_drain() || entry.progress.is_drained).then_some("undrain"),
    ];
    Vec::from_iter(steps.into_iter().flatten()).join(", ")
}

/// A host in the output of `--plan`.
struct PlanRow<'a> {
    entry: &'a Entry,
    /// The number of its batch; `None` if the host is left out.
    batch: Option<usize>,
    state: &'static str,
    /// The steps of its turn, or why it is left out.
    text: String,
}

/// Prints the result of `--plan`. The exit status is that of the worst host that would fail at once.
pub(super) fn print_plan(entries: &[Entry], plan: &Plan, access: &Access<'_>, as_json: bool) -> Result<Exit, Fail> {
    let mut rows = Vec::new();
    for (batch, number) in plan.batches.iter().zip(1usize..) {
        for &index in batch {
            let entry = &entries[index];
            rows.push(PlanRow {
                entry,
                batch: Some(number),
                state: "planned",
                text: steps(entry, access),
            });
        }
    }

    let mut status = 0;
    for (index, ending) in &plan.excluded {
        let left_out = |state, text| PlanRow {
            entry: &entries[*index],
            batch: None,
            state,
            text,
        };
        if let Some(reason) = reason_to_skip(ending) {
            rows.push(left_out("skipped", reason.into()));
        }
        if let Ending::Failed(state) = ending {
            rows.push(left_out("failed", state.to_string()));
            status = status.max(state.code());
        }
    }

    let mut table = Table::new(&[("BATCH", Align::Left), ("HOST", Align::Left), ("STEPS", Align::Left)]);
    let mut out = Out::stdout();
    let mut upgrades = BTreeMap::<&str, Vec<_>>::new();
    for PlanRow {
        entry,
        batch,
        state,
        text,
    } in rows
    {
        let host = &entry.host.name;
        let upgrade = match entry.condition() {
            Some(condition) if access.settings.upgrade && batch.is_some() => condition.upgrade.as_deref(),
            _ => None,
        };
        if let Some(command) = upgrade {
            upgrades.entry(command).or_default().push(&entry.host);
        }

        if as_json {
            let steps = batch.is_some().then_some(&text);
            let cause = batch.is_none().then_some(&text);
            let mut object = json!({"host": host, "state": state, "batch": batch, "steps": steps, "cause": cause});
            if let Some(command) = upgrade {
                object["command"] = json!(command);
            }
            out.line(object.to_string()).map_err(cannot_write)?;
        } else {
            table.add_row(vec![
                batch.map_or(state.into(), |number| number.to_string()),
                host.clone(),
                text,
            ]);
        }
    }

    if !as_json {
        table.print(&mut out).map_err(cannot_write)?;
        for (command, hosts) in upgrades {
            out.line(format!("\nupgrade on {}:\n  {command}", hosts::fold(hosts)))
                .map_err(cannot_write)?;
        }
    }
    Ok(Exit::Code(status))
}

/// Says what has become of the hosts, and what is left to do.
pub(super) fn print_end(
    invocation: &Invocation<'_>,
    access: &Access<'_>,
    entries: &[Entry],
    endings: &[Option<Ending>],
    report: &Path,
) {
    let mut done = 0;
    let mut rebooted = 0;
    let mut failed = Vec::new();
    let mut untouched = Vec::new();
    let mut notes = Vec::new();
    let mut this_machine = None;
    for (entry @ Entry { host, progress, .. }, ending) in entries.iter().zip(endings) {
        if progress.rebooted {
            rebooted += 1;
        }
        match ending {
            Some(Ending::Done) => {
                done += 1;
                warn_of_leftovers(entry);
            }
            Some(Ending::ThisMachine) => this_machine = Some(host),
            Some(Ending::Paused(pause)) => notes.push(format!("skipped {}: {pause}", host.name)),
            // The turn has not begun, or was interrupted.
            None | Some(Ending::Failed(State::Cancelled)) => match progress.phase {
                Phase::Waiting => untouched.push(host),
                Phase::Command => notes.push(format!("the command continues on {}", host.name)),
                phase => notes.push(format!("{} is in the phase '{}'", host.name, phase.name())),
            },
            Some(Ending::Failed(_)) => failed.push(host),
        }

        if progress.is_halted {
            notes.push(format!(
                "{} is out of its cluster until the run continues, or until 'cmrunnode'",
                host.name
            ));
        }
    }

    let is_stopped = !failed.is_empty() || !untouched.is_empty() || invocation.stop.signal().is_some();
    let prefix = if is_stopped { "stopped: " } else { "" };
    stderr_line(&format!(
        "cexec: {prefix}{} done, {rebooted} rebooted",
        counted(done, "host")
    ));
    for (title, hosts) in [("failed", &failed), ("not touched", &untouched)] {
        if !hosts.is_empty() {
            stderr_line(&format!("cexec: {title}: {}", hosts::fold(hosts.iter().copied())));
        }
    }
    for note in &notes {
        stderr_line(&format!("cexec: {note}"));
    }

    if is_stopped || !notes.is_empty() {
        // `--retry` chooses the newest report with reboots. The hint must name any other.
        let newest = history::list(&invocation.reports_dir, invocation.prog).unwrap_or_default();
        let is_newest = newest
            .iter()
            .find(|path| history::has_reboots(path))
            .is_some_and(|path| path == report);
        let choice = if is_newest {
            String::new()
        } else {
            format!(" --report {}", quoted(report))
        };

        let exclude = if failed.is_empty() {
            ""
        } else {
            "; add '-x HOST' to go on without a host"
        };
        let option = if access.settings.when == When::Never {
            "--upgrade"
        } else {
            "--reboot"
        };
        stderr_line(&format!(
            "  hint: 'cexec {option} --retry unfinished{choice}' continues the run{exclude}"
        ));
    }

    if let Some(host) = this_machine
        && !is_stopped
    {
        print_manual_turn(invocation, access, host);
    }
}

/// cexec cannot reboot the machine that it runs on. Prints the commands with which the user does that, or why that must wait.
fn print_manual_turn(invocation: &Invocation<'_>, access: &Access<'_>, host: &Host) {
    let is_node = dsau_cluster::here(&Paths::from_env()).is_ok_and(|cluster| !cluster.members().is_empty());
    if is_node {
        let obstacle = match access.look_here(host) {
            Ok(condition) => condition.cluster_obstacle(),
            Err(error) => Some(error.to_string()),
        };
        if let Some(obstacle) = obstacle {
            stderr_line(&format!(
                "cexec: {} is this machine, and its cluster cannot spare it now: {obstacle}",
                host.name
            ));
            return;
        }
    }

    stderr_line(&format!(
        "cexec: {} is this machine, and is left for you; type as root:",
        host.name
    ));
    stderr_line(&format!("  {}", manual_command(invocation, access, is_node)));
}

/// Warns of what a host still lacks, although its turn has ended well.
fn warn_of_leftovers(Entry { host, progress, .. }: &Entry) {
    if !progress.lost_services.is_empty() {
        stderr_line(&format!(
            "cexec: warning: no longer running on {}: {}",
            host.name,
            progress.lost_services.join(", ")
        ));
    }
    if !progress.lost_mounts.is_empty() {
        let points = progress.lost_mounts.join(", ");
        stderr_line(&format!("cexec: warning: no longer mounted on {}: {points}", host.name));
    }
    if !progress.read_only_mounts.is_empty() {
        let points = progress.read_only_mounts.join(", ");
        stderr_line(&format!(
            "cexec: warning: no longer writable on {}: {points}",
            host.name
        ));
    }

    if !progress.failed_jobs.is_empty() {
        let jobs = progress.failed_jobs.join(", ");
        stderr_line(&format!(
            "cexec: warning: the job of a timer has failed on {}: {jobs}",
            host.name
        ));
    }
    if let Some(reason) = &progress.still_needed {
        stderr_line(&format!("cexec: warning: {} still needs a reboot: {reason}", host.name));
    }

    if progress.stays_halted {
        stderr_line(&format!(
            "cexec: warning: {} was halted before the run, and stays out until 'cmrunnode'",
            host.name
        ));
    }
}

fn quoted(word: impl AsRef<OsStr>) -> String {
    String::from_utf8_lossy(&ssh::quote(word.as_ref().as_bytes())).into_owned()
}

/// The turn of this machine as a line for a shell. The values of variables may be secret, and are left out.
fn manual_command(invocation: &Invocation<'_>, access: &Access<'_>, is_node: bool) -> String {
    let mut words = vec![
        "cexec".to_string(),
        "--local".into(),
        "-N".into(),
        "-w".into(),
        "localhost".into(),
    ];
    let wrap = &invocation.wrap;
    words.extend(wrap.dir.iter().map(|dir| format!("--chdir {}", quoted(dir))));
    words.extend(wrap.env.iter().map(|(name, _)| format!("--env {}", quoted(name))));

    words.extend(
        invocation
            .script
            .iter()
            .map(|path| format!("--script {}", quoted(path))),
    );
    words.extend(access.words.iter().map(quoted));
    if access.settings.upgrade {
        words.push("--upgrade".into());
    }

    // A plain command is run by the shell. One with a directory, variables or a script needs the cexec line from above.
    let command = if wrap.dir.is_none() && wrap.env.is_empty() && access.wrapper.script.is_none() {
        format!("$SHELL -c {}", quoted(access.words.join(OsStr::new(" "))))
    } else {
        words.join(" ")
    };
    let when = access.settings.when;
    let limit = access.settings.reboot_timeout;
    let wait = if limit == REBOOT_TIMEOUT {
        "cexec --wait-idle".to_string()
    } else {
        format!("cexec --wait-idle --reboot-timeout {limit}")
    };

    let mut steps = Vec::new();
    if is_node || access.has_command() {
        steps.push(wait.clone());
    }
    if is_node {
        steps.push("cmhaltnode -f".into());
    }
    if access.has_command() {
        steps.push(command);
    }

    // Other work may have begun during the command.
    let reboot = format!("{wait} && reboot");
    let needs_no_reboot = "cfagent --facts | grep -x 'reboot needed: no'";
    match (when, is_node) {
        (When::Always, _) => steps.push(reboot),
        (When::Needed, false) => steps.push(format!("if ! {needs_no_reboot}; then {reboot}; fi")),
        (When::Needed, true) => steps.push(format!("if {needs_no_reboot}; then cmrunnode; else {reboot}; fi")),
        (When::Never, true) => steps.push("cmrunnode".into()),
        (When::Never, false) => {}
    }
    steps.join(" && ")
}
