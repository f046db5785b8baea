//! The overview and the history of one host, as text.

use std::collections::BTreeMap;

use crate::tools::cf::host_list::folded;
use dsau_master::fleet::{HostState, HostView, LastChange, Overview, PastRun, PromiseNote, RunOutcome, problems};

/// The summary lists at most this many groups of hosts with the same last changes, and this many changes for each group.
const MAX_CHANGES: usize = 5;
/// The summary lists at most this many leftovers: things that a removed rule has left behind, or that were not undone.
const MAX_LEFTOVERS: usize = 20;

pub(super) fn age(seconds: i64) -> String {
    match seconds {
        ..60 => "just now".into(),
        60..7200 => format!("{} min ago", seconds / 60),
        7200..172_800 => format!("{} h ago", seconds / 3600),
        _ => format!("{} days ago", seconds / 86_400),
    }
}

fn names(hosts: &[&HostView]) -> String {
    folded(&hosts.iter().map(|host| host.name.as_str()).collect::<Vec<_>>())
}

/// A failure with its rule: `cf.main:12: sshd: validation failed: line 13: Bad configuration option`.
fn failure(note: &PromiseNote) -> String {
    match &*note.rule {
        "" => note.summary(),
        rule => format!("{rule}: {}", note.summary()),
    }
}

/// Hosts by state, each cause once, the versions of dsau, the revisions if they differ, an unfinished rollout, and the last changes.
pub(super) fn summary(overview: &Overview) -> Vec<String> {
    let hosts = &overview.hosts;
    let now = overview.now;
    let mut lines = Vec::new();
    for state in HostState::ALL {
        let all: Vec<&HostView> = hosts.iter().filter(|host| host.state == state).collect();
        if all.is_empty() {
            continue;
        }
        lines.push(format!("{:>4} {:8} {}", all.len(), state.name(), names(&all)));
        for problem in problems(all, failure) {
            let seen = match problem.hosts.iter().map(|host| host.seen).max() {
                Some(at) if state == HostState::Silent && at > 0 => format!("; last seen {}", age(now - at)),
                _ => String::new(),
            };
            lines.push(format!("       {}: {}{seen}", names(&problem.hosts), problem.cause));
        }
    }

    for (version, hosts) in overview.versions() {
        lines.push(format!("dsau {version}: {}", folded(&hosts)));
    }
    let revisions = overview.revisions();
    for (number, hosts) in &revisions {
        lines.push(format!("revision {number}: {}", folded(hosts)));
    }
    lines.extend(overview.rollout_note());
    lines.extend(overview.drain_notes(folded));
    for (problem, hosts) in overview.logs.problems() {
        lines.push(format!("logs of {}: {problem}", folded(&hosts)));
    }
    lines.extend(overview.cluster_notes());

    let leftovers = overview.leftovers();
    lines.extend(
        leftovers
            .iter()
            .take(MAX_LEFTOVERS)
            .map(|(line, hosts)| format!("{line} (on {})", folded(hosts))),
    );
    if leftovers.len() > MAX_LEFTOVERS {
        lines.push(format!(
            "and {} more; 'cfshow --fleet HOST' lists them",
            leftovers.len() - MAX_LEFTOVERS
        ));
    }

    if !leftovers.is_empty() {
        lines.push(
            "  hint: a service, package or account may belong to the system, so remove only what nothing else uses"
                .into(),
        );
        lines.push("  hint: 'cfagent --dismiss' on the host accepts the rest".into());
    }
    lines.extend(last_changes(hosts, !revisions.is_empty(), now));
    lines
}

/// Lists the last changes of the hosts. Hosts that made the same changes are listed together, with the earliest and the latest time at
/// which one of them did. With `by_revision`, changes of different revisions stay apart, because the same description, such as "content
/// updated", may stand for different contents.
fn last_changes(hosts: &[HostView], by_revision: bool, now: i64) -> Vec<String> {
    let mut lines = Vec::new();
    // The key is what was changed and the revision. The value is the time of the latest of these changes, and the hosts.
    let mut changes: BTreeMap<_, (i64, Vec<&HostView>)> = BTreeMap::new();
    for host in hosts {
        if let Some(LastChange { at, changes: notes }) = &host.last_change {
            let run = if by_revision {
                host.runs.iter().rfind(|run| !run.changes.is_empty())
            } else {
                None
            };
            let notes: Vec<String> = notes.iter().map(PromiseNote::summary).collect();
            let (latest, group) = changes.entry((notes, run.and_then(|run| run.revision))).or_default();
            *latest = (*latest).max(*at);
            group.push(host);
        }
    }

    let mut changes = Vec::from_iter(changes);
    changes.sort_by_key(|(_, (at, _))| std::cmp::Reverse(*at));
    if !changes.is_empty() {
        lines.push("last changes:".into());
    }
    for ((notes, revision), (at, hosts)) in changes.iter().take(MAX_CHANGES) {
        let revision = revision.map_or_default(|number| format!(" (revision {number})"));
        let earliest = hosts
            .iter()
            .filter_map(|host| host.last_change.as_ref())
            .map(|last| last.at)
            .min()
            .unwrap_or(*at);
        let mut ages = vec![age(now - earliest), age(now - at)];
        ages.dedup();
        lines.push(format!("     {} {}{revision}:", ages.join(" to "), names(hosts)));
        lines.extend(notes.iter().take(MAX_CHANGES).map(|note| format!("       {note}")));
        if notes.len() > MAX_CHANGES {
            lines.push(format!("       and {} more", notes.len() - MAX_CHANGES));
        }
    }
    lines
}

/// The state of one host, then its runs with the newest first. Runs in a row that did the same share a line.
pub(super) fn history(host: &HostView, overview: &Overview) -> Vec<String> {
    let now = overview.now;
    let mut lines = vec![match (host.state, &*host.why) {
        (state, "") => format!("{}: {}", host.name, state.name()),
        (HostState::Paused, why) => format!("{}: {why}", host.name),
        (state, why) => format!("{}: {}: {why}", host.name, state.name()),
    }];
    let facts = [
        Some(host.role.to_string()),
        Some(host.address.clone()),
        host.revision.map(|number| format!("revision {number}")),
        (!host.policy.is_empty()).then(|| format!("policy {}", host.policy)),
        (!host.version.is_empty()).then(|| format!("dsau {}", host.version)),
        (host.seen > 0).then(|| format!("seen {}", age(now - host.seen))),
        (host.failing_since > 0).then(|| format!("first failure {}", local_time(host.failing_since))),
    ];
    let facts: Vec<String> = facts.into_iter().flatten().filter(|fact| !fact.is_empty()).collect();
    lines.push(format!("  {}", facts.join(", ")));
    lines.extend(
        host.drained
            .iter()
            .map(|service| format!("  service {service} is drained")),
    );
    lines.extend(host.leftovers.iter().map(|line| format!("  {line}")));
    if let Some(logs) = overview.logs.hosts.get(&host.name) {
        lines.extend(logs.problems.iter().map(|problem| format!("  logs: {problem}")));
    }

    let is_same = |one: &PastRun, other: &PastRun| {
        one.outcome == other.outcome
            && one.is_paused == other.is_paused
            && one.revision == other.revision
            && one.changes == other.changes
            && one.failures == other.failures
    };

    for runs in host.runs.chunk_by(is_same).rev() {
        let (Some(first), Some(run)) = (runs.first(), runs.last()) else {
            continue;
        };

        let mut line = format!("{}  ", local_time(run.at));
        line += match run.outcome {
            RunOutcome::Unchanged if run.is_paused => "paused",
            RunOutcome::Unchanged => "no change",
            outcome => outcome.name(),
        };
        if let Some(number) = run.revision {
            line += &format!(", revision {number}");
        }
        if runs.len() > 1 {
            line += &format!(" ({} runs since {})", runs.len(), local_time(first.at));
        }
        lines.push(line);
        lines.extend(run.failures.iter().map(|note| format!("  failed: {}", failure(note))));
        lines.extend(run.changes.iter().map(|note| format!("  {}", note.summary())));
        if run.left_out > 0 {
            lines.push(format!("  and {} more", run.left_out));
        }
    }
    lines
}

fn local_time(at: i64) -> String {
    let time = jiff::Timestamp::from_second(at).unwrap_or_default();
    time.to_zoned_datetime(jiff::tz::TimeZone::system())
        .strftime("%F %T")
        .to_string()
}
