//! Logs that a signal ends a push. On a master with staging, it also says which hosts have which revision.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::audit::Audit;
use crate::tools::cf::host_list::folded;
use dsau_base::diag::stderr_line;
use dsau_base::hosts::CfrunHost;
use dsau_master::Master;
use dsau_master::staging::Targets;

/// Installs handlers for these signals. One that is ignored, as under nohup(1), stays ignored.
pub fn catch(signals: &[i32]) -> Option<Signals> {
    Signals::new(signals.iter().filter(|signal| !is_ignored(**signal))).ok()
}

/// Starts a thread that waits for a signal.
///
/// `finished` tells for each host whether it has run with its *target*, the revision that the master has assigned to it.
pub fn watch(master: Option<&Master>, hosts: &[&CfrunHost], finished: Arc<[AtomicBool]>, audit: Audit) {
    // If no handler can be installed, the push goes on: a signal still ends it, only without these messages.
    let Some(mut signals) = catch(&[SIGINT, SIGTERM, SIGHUP]) else {
        return;
    };

    let master = master.cloned();
    let names: Vec<String> = hosts.iter().map(|host| host.name.clone()).collect();
    std::thread::spawn(move || {
        if let Some(signal) = signals.forever().next() {
            audit.log(format_args!("interrupted by signal {signal}"));
            if let Some(master) = master {
                stderr_line("cfrun: interrupted; repeat the command to finish");
                if let Ok(Some(targets)) = Targets::read(&master) {
                    describe(&targets, &names, &finished);
                }
            }
            let _ = signal_hook::low_level::emulate_default_handler(signal);
        }
    });
}

/// Whether this process ignores the signal. The kernel shows that as a hexadecimal mask, in which bit 0 stands for signal 1.
fn is_ignored(signal: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| (mask >> (signal - 1)) & 1 == 1)
}

/// Prints which revision the hosts are left with, one line for all hosts in the same state.
fn describe(targets: &Targets, names: &[String], finished: &[AtomicBool]) {
    let mut states = BTreeMap::<String, Vec<&str>>::new();
    for (name, is_finished) in names.iter().zip(finished) {
        let revision = targets.revision_of(name);
        let state = match revision.number {
            // The revision is only on trial, and nobody is left to confirm it.
            number if revision.confirm_timeout.is_some() => {
                format!("revision {number} is withdrawn, at the latest by their next run")
            }
            number if is_finished.load(Ordering::Relaxed) => format!("revision {number}"),
            number => format!("revision {number}, at the latest after their next run"),
        };
        states.entry(state).or_default().push(name);
    }

    for (state, hosts) in states {
        stderr_line(&format!("  {}: {state}", folded(&hosts)));
    }
}
