//! A host of the overview as JSON.

use serde_json::{Value, json};

use dsau_base::text::iso_time;
use dsau_master::fleet::{ClusterHealth, Facts, HostView, Overview, PastRun};
use dsau_transfer::state::Pause;

/// The records have 0 for "never".
fn time(at: i64) -> Option<String> {
    (at > 0).then(|| iso_time(at))
}

pub(super) fn line(host: &HostView, overview: &Overview, with_runs: bool) -> String {
    let pause = |pause: &Pause| json!({"user": pause.user, "reason": pause.reason, "since": time(pause.since), "until": pause.until.and_then(time)});
    let mut object = json!({
        "view": "fleet",
        "host": host.name,
        "address": host.address,
        "role": host.role,
        "state": host.state.name(),
        "why": host.why,
        "failed": host.failed,
        "failures": host.failures,
        "failing_since": time(host.failing_since),
        "seen": time(host.seen),
        "policy": host.policy,
        "version": host.version,
        "revision": host.revision,
        "target": host.target,
        "rollout": overview.rollout,
        "pause": host.pause.as_ref().map(pause),
        "pauses": Vec::from_iter(host.pause.iter().flat_map(Pause::all).map(|one| pause(&one))),
        "facts": host.facts.as_ref().map(|facts| facts_json(facts, overview.now)),
        "logs": overview.logs.hosts.get(&host.name),
        "cluster": overview.cluster.as_ref().map(cluster),
        "drained": host.drained,
        "leftovers": host.leftovers,
        "changed": host.last_change.as_ref().and_then(|last| time(last.at)),
        "changes": host.last_change.as_ref().map(|last| &last.changes),
    });

    let run = |run: &PastRun| {
        json!({
            "at": time(run.at),
            "seconds": run.millis as f64 / 1000.0,
            "revision": run.revision,
            "outcome": run.outcome.name(),
            "changes": run.changes,
            "failures": run.failures,
            "left_out": run.left_out,
        })
    };
    if with_runs {
        object["runs"] = host.runs.iter().rev().map(run).collect();
    }
    object.to_string()
}

fn cluster(cluster: &ClusterHealth) -> Value {
    json!({"name": cluster.name, "ok": cluster.reasons.is_empty(), "reasons": cluster.reasons})
}

fn facts_json(facts: &Facts, now: i64) -> Value {
    json!({
        "system": facts.system,
        "kernel": facts.kernel,
        "uptime_seconds": facts.uptime,
        "reboot_needed": facts.reboot_word(),
        "reboot_reason": facts.reboot_reason,
        "pending_updates": facts.updates.map(|updates| updates.count),
        "updates_as_of": facts.updates.and_then(|updates| time(now.saturating_sub_unsigned(updates.age))),
    })
}
