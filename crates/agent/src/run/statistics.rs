//! Records what cfshow(8) and the averages need of a run: classes, durations of promises, hosts that were contacted, the
//! audit log. Collected during the run and written once at its end.

use std::time::Duration;

use bstr::{BString, ByteSlice};

use super::measurements::FRIEND_DAYS;
use super::state::RunState;
use super::{Query, Run, RunParts};
use crate::reporting::level::Level;
use crate::reporting::outcome::PromiseOutcome;
use crate::rules::promise::{Job, boolean};
use dsau_policy::facts::{MEASURES, Measure, measure};
use dsau_policy::{Context, Phase, Section};
use dsau_transfer::state::{Audit, AuditEntry, Durability, History, Hosts, RunningAverage, Store, key_of};

/// The duration of a promise is recorded if it is at least this long, or if the promise has a recorded duration from an earlier run.
const SLOW: Duration = Duration::from_millis(10);
/// The durations of these actions are always recorded, because they wait for other programs.
const ALWAYS_TIMED: &[&str] = &["shellcommands", "packages", "processes", "methods"];

/// Measures the machine and sets the classes and variables of cfenvd: `Users_normal`, `value_users`, `average_users`,
/// `stddev_users`.
pub(crate) fn look_at_machine(state: &mut RunState, context: &mut Context) {
    let history: History = state
        .store()
        .and_then(|store| Store::load(&store.dir().join(History::FILE)))
        .unwrap_or_default();
    let values = measure();
    for (measure, value) in MEASURES.iter().zip(values) {
        let past = history.measures.get(measure.name).copied().unwrap_or_default();
        let (average, deviation) = match past.count {
            0 => (value, 0.0),
            _ => (past.average, past.deviation()),
        };
        for class in measure.classes(value, past.count, average, deviation) {
            context.define(class);
        }
        for (kind, number) in [("value", value), ("average", average), ("stddev", deviation)] {
            context.set(format!("global.{kind}_{}", measure.name), format!("{number:.2}"));
        }
    }
    state.history.measures = Some(values);
    state.history.timed = history.promises.into_keys().collect();
}

/// Prints a measured value for `ShowState`.
pub(crate) fn show_measure(run: &mut Run<'_>, measure: &Measure, past: RunningAverage) {
    let at = MEASURES.iter().position(|known| known.name == measure.name);
    let now = at
        .and_then(|at| Some(run.effects.state.history.measures?[at]))
        .unwrap_or_default();
    let name = measure.name;
    let text = format!(
        "{name} = {now:.2}, average {:.2} +/- {:.2}",
        past.average,
        past.deviation()
    );
    run.effects.report.say(Level::Silent, text);
}

/// Records a finished promise.
pub(crate) fn note_promise(run: &mut Run<'_>, job: &Job, action: &str, outcome: PromiseOutcome, took: Duration) {
    let record = &run.effects.state.history;
    let slow = took >= SLOW || ALWAYS_TIMED.contains(&action);
    // `timed` has the names of the promises with a recorded duration. If it is empty, the name of a fast promise need not be built.
    if outcome != PromiseOutcome::Skipped && (slow || !record.timed.is_empty()) {
        let name = key_of(&timed_name(&run.query, job, action));
        let record = &mut run.effects.state.history;
        if slow || record.timed.contains(&name) {
            record.times.push((name, took.as_secs_f64()));
        }
    }

    let done = matches!(outcome, PromiseOutcome::Repaired | PromiseOutcome::Failed);
    let record = &run.effects.state.history;
    if done && !run.effects.dry && run.query.flag(job, "audit", record.audits) {
        let version = run.query.get("cfinputs_version").unwrap_or_default();
        let pos = &job.rule.pos;
        let entry = AuditEntry {
            at: run.query.now.timestamp().as_second(),
            version: version.to_str_lossy().chars().take(100).collect(),
            place: format!("{}:{}", pos.file, pos.line),
            promise: format!("{action}.{}", job.object),
            outcome: outcome.name().into(),
        };
        run.effects.state.history.audit.push(entry);
    }
}

/// The key of a duration: `Copy(srv:/a > /b)`, `Exec(/bin/x)`, `files(/etc/motd)`.
fn timed_name(query: &Query<'_>, job: &Job, action: &str) -> BString {
    let mut name = BString::default();
    match action {
        "copy" => {
            let server = query.value(job, "server").unwrap_or_else(|| "localhost".into());
            for part in [b"Copy(", server.as_slice(), b":", &job.object, b" > ", &job.other] {
                name.extend_from_slice(part);
            }
        }
        _ => {
            let word = if action == "shellcommands" { "Exec" } else { action };
            for part in [word.as_bytes(), b"(", &job.object] {
                name.extend_from_slice(part);
            }
        }
    }
    name.push(b')');
    name
}

/// Takes `LastSeen`, `LastSeenExpireAfter` and the classes from a finished phase.
pub(crate) fn note_phase(run: &mut Run<'_>) {
    if run.query.phase != Phase::Main {
        return;
    }

    let days = run
        .query
        .get("LastSeenExpireAfter")
        .and_then(|days| days.to_str().ok()?.trim().parse().ok());
    let records_hosts = run.query.get("LastSeen").and_then(|value| boolean(&value)) != Some(false);
    let classes = run.query.classes();

    // If a power cut brought back an older time of a contact, `FriendStatus` would raise a false alert. So with such an alert in the
    // policy, the file of hosts is synced.
    let alerts = run.query.rules(Section::Alerts);
    let has_friend_alert = alerts.iter().any(|rule| rule.promiser.contains_str("FriendStatus"));
    let record = &mut run.effects.state.history;
    if has_friend_alert {
        record.hosts_durability = Durability::Synced;
    }
    record.friends = records_hosts.then(|| days.unwrap_or(FRIEND_DAYS));
    record.classes = classes.iter().map(|class| key_of(class)).collect();
}

/// Writes everything at the end of a run. The files of hosts and of the audit log are only written if there is something new.
pub(crate) fn keep(parts: &mut RunParts<'_>) {
    let record = std::mem::take(&mut parts.state.history);
    let sightings = parts.sources.take_sightings();
    let Some(store) = parts.state.store().cloned() else {
        return;
    };

    let now = parts.now.timestamp().as_second();
    let mut failure = None;

    if let Some(values) = record.measures {
        let result = store.update(History::FILE, |history: &mut History| {
            history.add_classes(record.classes, now);
            for (promise, seconds) in &record.times {
                history.add_time(promise, *seconds, now);
            }
            history.forget_times(now);
            for (measure, value) in MEASURES.iter().zip(values) {
                history.measures.entry(measure.name.to_string()).or_default().add(value);
            }
        });
        failure = result.err().or(failure);
    }

    if let Some(days) = record.friends
        && !sightings.is_empty()
    {
        let result = store.update_as(Hosts::FILE, record.hosts_durability, |hosts: &mut Hosts| {
            for sighting in &sightings {
                hosts.add(sighting);
            }
            hosts.forget(now.saturating_sub(days.saturating_mul(24 * 3600)));
        });
        failure = result.err().or(failure);
    }

    if !record.audit.is_empty() {
        failure = store
            .update(Audit::FILE, |audit: &mut Audit| audit.add(record.audit))
            .err()
            .or(failure);
    }
    if let Some(error) = failure {
        parts.report.error(format_args!(
            "Cannot record the statistics of this run in {}: {error}",
            store.dir().display()
        ));
    }
}
