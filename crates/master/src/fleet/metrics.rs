//! The overview as OpenMetrics text, which the text format of Prometheus and its textfile collector accept too: gauges only.

use std::fmt::Write;

use super::{HostState, HostView, Overview};
use crate::staging::RolloutState;

/// One sample of each gauge for each host, the number of hosts by state, and an unfinished rollout.
pub fn openmetrics(overview: &Overview) -> String {
    let hosts = &overview.hosts;
    let mut out = String::new();
    // Writes one gauge. Each sample is its labels and its value.
    let mut family = |name: &str, help: &str, samples: &mut dyn Iterator<Item = (String, i64)>| {
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} gauge");
        for (labels, value) in samples {
            let _ = writeln!(out, "{name}{{{labels}}} {value}");
        }
    };

    let count = |state| hosts.iter().filter(|host| host.state == state).count() as i64;
    let mut states = HostState::ALL
        .iter()
        .map(|state| (format!("state=\"{}\"", state.name()), count(*state)));
    family("dsau_hosts", "Hosts by state.", &mut states);

    let mut rollout = overview.rollout.iter().filter_map(|rollout| {
        let state = match rollout.state {
            RolloutState::Running => "running",
            RolloutState::Interrupted => "interrupted",
            RolloutState::Stopped => "stopped",
        };
        Some((format!("state=\"{state}\""), i64::try_from(rollout.revision).ok()?))
    });
    family(
        "dsau_unfinished_rollout_revision",
        "The revision of a rollout that has not succeeded.",
        &mut rollout,
    );

    let mut per_host = |name: &str, help: &str, value: fn(&HostView) -> Option<i64>| {
        let sample = |host: &HostView| Some((format!("host=\"{}\"", escaped(&host.name)), value(host)?));
        family(name, help, &mut hosts.iter().filter_map(sample));
    };
    per_host("dsau_host_in_sync", "1 if the host is in sync.", |host| {
        Some(i64::from(host.state == HostState::InSync))
    });
    per_host(
        "dsau_host_failed_promises",
        "Promises that the last run could not keep.",
        |host| i64::try_from(host.failed).ok(),
    );
    per_host(
        "dsau_host_leftovers",
        "Things that are left behind or not undone.",
        |host| i64::try_from(host.leftover_count).ok(),
    );
    per_host(
        "dsau_host_revision",
        "The revision of the last run, if staging is enabled.",
        |host| i64::try_from(host.revision?).ok(),
    );
    per_host(
        "dsau_host_target_revision",
        "The revision that the host should have, if staging is enabled.",
        |host| i64::try_from(host.target?).ok(),
    );
    per_host(
        "dsau_host_seen_timestamp_seconds",
        "Time of the last contact.",
        |host| (host.seen > 0).then_some(host.seen),
    );
    per_host(
        "dsau_host_changed_timestamp_seconds",
        "The last run that changed something.",
        |host| host.last_change.as_ref().map(|last| last.at),
    );
    per_host("dsau_host_paused", "1 if the host is paused.", |host| {
        Some(i64::from(host.pause.is_some()))
    });
    per_host(
        "dsau_host_uptime_seconds",
        "Time since the boot, by the last report.",
        |host| i64::try_from(host.facts.as_ref()?.uptime).ok(),
    );
    per_host(
        "dsau_host_reboot_needed",
        "1 if the host needs a reboot; absent if that is unknown.",
        |host| host.facts.as_ref()?.reboot_needed.map(i64::from),
    );
    per_host("dsau_host_pending_updates", "Packages with a newer version.", |host| {
        i64::try_from(host.facts.as_ref()?.updates?.count).ok()
    });
    per_host(
        "dsau_host_pending_updates_age_seconds",
        "The age of the package lists that were counted.",
        |host| i64::try_from(host.facts.as_ref()?.updates?.age).ok(),
    );

    let mut systems = hosts.iter().filter_map(|host| {
        let facts = host.facts.as_ref()?;
        let [host, system, kernel] = [&host.name, &facts.system, &facts.kernel].map(|text| escaped(text));
        Some((format!("host=\"{host}\",system=\"{system}\",kernel=\"{kernel}\""), 1))
    });
    family(
        "dsau_host_system",
        "The operating system and the kernel, as labels.",
        &mut systems,
    );

    let mut logs = overview
        .logs
        .hosts
        .iter()
        .map(|(name, logs)| (format!("host=\"{}\"", escaped(name)), i64::from(logs.collected)));
    family(
        "dsau_host_logs_collected",
        "1 if new log entries of the host arrive.",
        &mut logs,
    );

    // cmviewcl has this metric too. A collector that reads both files needs the same help, and labels that differ.
    let mut cluster = overview.cluster.iter().map(|cluster| {
        let [name, master] = [&cluster.name, &overview.master].map(|text| escaped(text));
        (
            format!("cluster=\"{name}\",master=\"{master}\""),
            i64::from(cluster.reasons.is_empty()),
        )
    });
    family(
        "dsau_cluster_ok",
        "Whether everything runs that should, and could fail over.",
        &mut cluster,
    );
    out.push_str("# EOF\n");
    out
}

/// The value of a label.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
