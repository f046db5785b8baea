//! The overview as one HTML file that needs no other, rendered from `page.html`. Anybody may read it, so it has only the public
//! summaries of changes and failures. The template escapes every value.

use handlebars::Handlebars;
use serde_json::{Value, json};

use super::overview::Fold;
use super::{Facts, HostState, HostView, Overview, PastRun, PromiseNote, RunOutcome, problems};
use crate::history::Push;
use dsau_base::hosts::HostName;
use dsau_base::text::duration_text;

const TEMPLATE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");

/// Problems that are visible at first.
const OPEN_PROBLEMS: usize = 4;
/// Runs in the strip of a host, which is a row with the outcome of each recent run.
const STRIP: usize = 20;
/// Runs with changes or failures in the details of a host.
const DETAILED_RUNS: usize = 5;

/// The template is invalid.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct PageError(#[from] handlebars::RenderError);

/// The whole page.
pub fn page(overview: &Overview, fold: Fold) -> Result<String, PageError> {
    let mut hosts: Vec<&HostView> = overview.hosts.iter().collect();
    hosts.sort_by_key(|host| host.state);
    let count = |state: &HostState| {
        let count = hosts.iter().filter(|host| host.state == *state).count();
        (count > 0).then(|| json!({"state": self::state(*state), "count": count}))
    };
    let mut problems = problems(hosts.iter().copied(), failure);
    // Problems with the state `Silent` or a worse one come first. Within each of the two parts, the number of hosts decides, because many
    // silent hosts matter more than one that fails.
    problems.sort_by_key(|problem| {
        (
            problem.state > HostState::Silent,
            std::cmp::Reverse(problem.hosts.len()),
        )
    });

    let problems: Vec<Value> = problems
        .iter()
        .map(|problem| {
            let names = fold(&problem.names());
            let count = problem.hosts.len();
            json!({"state": state(problem.state), "cause": problem.cause, "hosts": names, "count": count})
        })
        .collect();
    let (open, more) = problems.split_at(problems.len().min(OPEN_PROBLEMS));
    // The domain of the master with its leading dot, such as `.example.com`.
    let domain = overview
        .master
        .strip_prefix(HostName::new(&overview.master).short())
        .unwrap_or_default();

    let revision = |(number, hosts): &(u64, Vec<&str>)| json!({"number": number, "hosts": fold(hosts)});
    let values = json!({
        "style": STYLE,
        "script": SCRIPT,
        "master": overview.master,
        "written": time(overview.now),
        "notes": ([health_notes(overview, fold), notes(overview), overview.drain_notes(fold)].concat()),
        "upkeep": upkeep(overview, fold),
        "rollout": overview.rollout_note(),
        "revisions": overview.revisions().iter().map(revision).collect::<Vec<_>>(),
        "total": hosts.len(),
        "in_sync": hosts.iter().filter(|host| host.state == HostState::InSync).count(),
        "counts": HostState::ALL.iter().filter_map(count).collect::<Vec<_>>(),
        "problems": open,
        "more_problems": more,
        "hosts": hosts.iter().map(|view| host(view, domain)).collect::<Vec<_>>(),
        "pushes": overview.pushes.iter().map(push).collect::<Vec<_>>(),
    });
    let mut engine = Handlebars::new();
    engine.register_escape_fn(|text| handlebars::html_escape(&dsau_base::log::clean(text)));
    Ok(engine.render_template(TEMPLATE, &values)?)
}

/// The notes about the cluster and the logs. Their details may quote programs and name private files, so they are left out: a note of the
/// cluster is cut at its second colon, and a note about logs only names the hosts.
fn health_notes(overview: &Overview, fold: Fold) -> Vec<String> {
    let public = |note: &String| Vec::from_iter(note.split(": ").take(2)).join(": ");
    let mut notes: Vec<_> = overview.cluster_notes().iter().map(public).collect();
    notes.dedup();
    for (collected, what) in [(false, "are not being collected"), (true, "may be incomplete")] {
        let names: Vec<_> = overview
            .logs
            .hosts
            .iter()
            .filter(|(_, logs)| logs.collected == collected && !logs.problems.is_empty())
            .map(|(name, _)| name.as_str())
            .collect();
        if !names.is_empty() {
            notes.push(format!("logs of {} {what}; 'cfshow --fleet' says why", fold(&names)));
        }
    }
    notes
}

/// The general notes, and one about the things that hosts have left behind. Those are only counted, because their lines may name private
/// files.
fn notes(overview: &Overview) -> Vec<String> {
    let hosts: Vec<_> = overview
        .hosts
        .iter()
        .filter(|host| host.leftover_count > 0)
        .map(|host| format!("{} ({})", host.name, host.leftover_count))
        .collect();
    let mut notes = overview.notes.clone();
    if !hosts.is_empty() {
        notes.push(format!(
            "left behind or not undone on {}; 'cfshow --fleet' lists it",
            hosts.join(", ")
        ));
    }
    notes
}

/// The hosts that need a reboot, and those with pending updates.
fn upkeep(overview: &Overview, fold: Fold) -> Vec<String> {
    let line = |title: &str, holds: fn(&Facts) -> bool| {
        let names: Vec<_> = overview
            .hosts
            .iter()
            .filter(|host| host.facts.as_ref().is_some_and(holds))
            .map(|host| host.name.as_str())
            .collect();
        (!names.is_empty()).then(|| format!("{title}: {}", fold(&names)))
    };
    let reboots = line("reboot needed", |facts| facts.reboot_needed == Some(true));
    let updates = line("updates pending", |facts| {
        facts.updates.is_some_and(|updates| updates.count > 0)
    });
    reboots.into_iter().chain(updates).collect()
}

fn failure(note: &PromiseNote) -> String {
    note.public_summary("failed")
}

fn state(state: HostState) -> Value {
    json!({"name": state.name(), "class": state.name().replace(' ', ""), "order": state as u8})
}

/// Null for 0, which means never.
fn time(at: i64) -> Value {
    match jiff::Timestamp::from_second(at) {
        Ok(time) if at > 0 => json!({"iso": time.to_string(), "text": time.strftime("%F %R UTC").to_string()}),
        _ => Value::Null,
    }
}

/// The values of one host for the template. Its short name lacks the suffix `domain`.
fn host(host: &HostView, domain: &str) -> Value {
    let failures: Vec<String> = host.failures.iter().map(failure).collect();
    let last_change = host.last_change.iter().flat_map(|last| last.changes.first());
    // A host that is in sync shows its last change. Any other host shows the reason for its state, or else its first failure.
    let summary = match host.state {
        HostState::InSync => last_change.map(|note| note.public_summary("changed")).next(),
        _ if host.why.is_empty() => failures.first().cloned(),
        _ => Some(host.why.clone()),
    };
    let recent = &host.runs[host.runs.len().saturating_sub(STRIP)..];
    let tally = |outcome| recent.iter().filter(|run| run.outcome == outcome).count();
    let eventful = host
        .runs
        .iter()
        .rev()
        .filter(|run| run.outcome != RunOutcome::Unchanged);
    json!({
        "name": host.name,
        "short": host.name.trim_suffix(domain),
        "role": host.role,
        "address": host.address,
        "state": state(host.state),
        "why": host.why,
        "summary": summary,
        "failures": failures,
        "failing_since": time(host.failing_since),
        "seen": time(host.seen),
        "seen_at": host.seen,
        "revision": host.revision.map_or_else(|| host.policy.chars().take(7).collect(), |number| number.to_string()),
        "policy": host.policy,
        "version": host.version,
        "facts": host.facts.as_ref().map(|facts| json!({
            "system": facts.system,
            "kernel": facts.kernel,
            "uptime": duration_text(facts.uptime),
            "reboot": facts.reboot_word(),
            "updates": facts.updates_text(),
        })),
        "strip": recent.iter().map(|run| run.outcome.name()).collect::<Vec<_>>(),
        "changed": tally(RunOutcome::Changed),
        "failed": tally(RunOutcome::Failed),
        "runs": eventful.take(DETAILED_RUNS).map(run).collect::<Vec<_>>(),
    })
}

fn run(run: &PastRun) -> Value {
    let changes = run.changes.iter().map(|note| note.public_summary("changed"));
    json!({
        "at": time(run.at),
        "revision": run.revision,
        "failures": run.failures.iter().map(failure).collect::<Vec<_>>(),
        "changes": changes.collect::<Vec<_>>(),
        "left_out": run.left_out,
    })
}

fn push(push: &Push) -> Value {
    json!({
        "number": push.number,
        "at": time(push.at),
        "user": push.user,
        "restores": push.restores,
        "path": push.changes.first().map(|(_, path)| path),
        "more": (push.changes.len() + push.left_out).saturating_sub(1),
        "outcome": push.outcome.to_string().replace(", 0 failed", "").replace(", 0 unreachable", ""),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A page with this text in every place.
    fn page_with(text: &str, note: &PromiseNote) -> String {
        let run = PastRun {
            outcome: RunOutcome::Failed,
            changes: vec![note.clone()],
            failures: vec![note.clone()],
            ..PastRun::default()
        };
        let host = HostView {
            name: text.into(),
            address: text.into(),
            role: crate::fleet::HostRole::Master,
            state: HostState::Failing,
            why: text.into(),
            failures: vec![note.clone()],
            policy: text.into(),
            version: text.into(),
            runs: vec![run],
            ..HostView::default()
        };

        let push = Push {
            user: text.into(),
            changes: vec![('M', text.into())],
            outcome: text.to_string().into(),
            ..Push::default()
        };
        let overview = Overview {
            master: text.into(),
            now: 10,
            hosts: vec![host],
            pushes: vec![push],
            notes: vec![text.into()],
            ..Overview::default()
        };
        page(&overview, |names| names.join(",")).unwrap()
    }

    #[test]
    fn text_of_hosts_stays_text() {
        let with = |text: &str| page_with(text, &PromiseNote::new(text, text, text).about(text, text, Vec::new()));
        let plain = with("x");
        let page = with("<b>x</b>\"'><script>alert(1)</script>&lt;\u{1b}[2J{{master}}");
        for sign in ["<", ">", "\"", "'"] {
            assert_eq!(page.matches(sign).count(), plain.matches(sign).count(), "{sign}");
        }
        assert!(page.contains("&lt;b&gt;x&lt;/b&gt;"));
        assert!(!page.contains('\u{1b}'));
    }

    #[test]
    fn arguments_and_output_stay_off_the_page() {
        let note = PromiseNote::new("f:1", "shellcommands /bin/x secret", "/bin/x secret failed");
        let structured = note
            .clone()
            .about("/bin/x", "exited with status 1", vec!["secret".into()]);
        for note in [note, structured] {
            let page = page_with("x", &note);
            assert!(page.contains("/bin/x") && !page.contains("secret"), "{page}");
        }
    }

    #[test]
    fn page_needs_nothing_else() {
        let page = page(&Overview::default(), |_| String::new()).unwrap();
        for word in ["http:", "https:", "src=", "@import", "url("] {
            assert!(!page.contains(word), "{word}");
        }
    }

    /// The contrast of WCAG 2 between two colours such as `#1b1d1f`.
    fn contrast(one: &str, other: &str) -> f64 {
        let luminance = |colour: &str| {
            let digits = colour.trim_start_matches('#');
            let width = digits.len() / 3;
            let part = |at: usize| {
                let part = &digits[at * width..(at + 1) * width];
                let value = f64::from(u8::from_str_radix(&part.repeat(2 / width), 16).unwrap()) / 255.0;
                if value <= 0.03928 {
                    value / 12.92
                } else {
                    ((value + 0.055) / 1.055).powf(2.4)
                }
            };
            0.2126 * part(0) + 0.7152 * part(1) + 0.0722 * part(2) + 0.05
        };
        let one = luminance(one);
        let other = luminance(other);
        (one / other).max(other / one)
    }

    #[test]
    fn text_can_be_read_in_both_colour_schemes() {
        for scheme in STYLE.split(":root {").skip(1) {
            let colour = |name: &str| {
                let value = scheme.split_once(&format!("--{name}: ")).unwrap().1;
                value.split(';').next().unwrap()
            };
            for (text, ground) in [
                ("text", "ground"),
                ("dim", "ground"),
                ("text", "raised"),
                ("dim", "raised"),
            ] {
                assert!(contrast(colour(text), colour(ground)) >= 4.5, "{text} on {ground}");
            }
        }

        for state in HostState::ALL {
            let rule = format!(".{} {{ background: ", state.name().replace(' ', ""));
            let ground = STYLE.split_once(&rule).unwrap().1.split(';').next().unwrap();
            assert!(contrast("#fff", ground) >= 4.5, "{}", state.name());
        }
    }
}
