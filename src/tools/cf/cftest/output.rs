//! Prints the report of a test, as text or as JSON.

use serde_json::json;

use super::Options;
use dsau_base::diag::{Out, harmless};
use dsau_base::hosts::HostName;
use dsau_base::text::{Align, columns, counted};
use dsau_site_test::{Count, Failure, HostReport, Outcome, Step, TestReport, Tried};

/// A role has only one host, so its case is the better name. A host has its short name unless another one has it too.
pub(super) fn label(report: &TestReport, row: &HostReport) -> String {
    let short = HostName::new(&row.host).short();
    let is_ambiguous = report
        .hosts
        .iter()
        .filter(|other| HostName::new(&other.host).short() == short)
        .count()
        > 1;
    match &report.case {
        Some(case) => case.clone(),
        None if is_ambiguous => row.host.clone(),
        None => short.into(),
    }
}

/// The lines below the title of a failure.
pub(super) fn details(failure: &Failure) -> Vec<String> {
    let hint = failure.hint.iter().map(|hint| format!("hint: {hint}"));
    failure.output.iter().cloned().chain(hint).collect()
}

/// Each distinct failure with its step, and the hosts that have it.
fn distinct_failures(report: &TestReport) -> Vec<(Step, &Failure, Vec<String>)> {
    let mut all: Vec<(Step, &Failure, Vec<String>)> = Vec::new();
    for row in &report.hosts {
        for step in &row.steps {
            let Outcome::Failed(failures) = &step.outcome else {
                continue;
            };
            for failure in failures {
                match all
                    .iter_mut()
                    .find(|(known_step, known, _)| *known_step == step.step && known.title() == failure.title())
                {
                    Some((.., hosts)) => hosts.push(label(report, row)),
                    None => all.push((step.step, failure, vec![label(report, row)])),
                }
            }
        }
    }
    all
}

fn counts(tried: &Tried) -> [(&'static str, Count); 4] {
    [
        ("host", tried.hosts),
        ("rule", tried.rules),
        ("file", tried.files),
        ("script", tried.scripts),
    ]
}

fn extent(tried: &Tried) -> String {
    let counts: Vec<_> = counts(tried)
        .iter()
        .filter(|(_, count)| count.total > 0)
        .map(|(noun, count)| format!("{} of {}", count.tried, counted(count.total, noun)))
        .collect();
    format!("{} on {}", counts.join(", "), tried.systems.join(" and "))
}

fn text_lines(report: &TestReport) -> Vec<String> {
    let cells = |row: &HostReport| {
        let steps = row.steps.iter().map(|step| {
            let outcome = match step.outcome {
                Outcome::Held => "ok",
                Outcome::Failed(_) => "FAILED",
                Outcome::Skipped(_) => "-",
            };
            format!("{} {outcome} ", step.step.name())
        });
        [label(report, row)].into_iter().chain(steps).collect::<Vec<_>>()
    };
    let rows: Vec<_> = report.hosts.iter().map(cells).collect();
    let width = rows.iter().map(Vec::len).max().unwrap_or_default();
    let mut lines: Vec<_> = columns(&rows, &vec![Align::Left; width])
        .iter()
        .map(|line| line.trim_end().to_string())
        .collect();

    for (step, failure, hosts) in distinct_failures(report) {
        lines.push(String::new());
        lines.push(format!("{}: {}: {}", hosts.join(", "), step.name(), failure.title()));
        lines.extend(details(failure).iter().map(|line| format!("    {line}")));
    }

    let remarks = [
        ("warning", &report.warnings),
        ("failed unit", &report.failed_units),
        ("network", &report.refused),
        ("rollback", &report.not_undone),
        ("not tested", &report.untested),
        ("tried", &Vec::from_iter(report.tried.iter().map(extent))),
    ];
    let has_remarks = remarks.iter().any(|(_, texts)| !texts.is_empty());
    if has_remarks && lines.len() > rows.len() {
        lines.push(String::new());
    }
    for (kind, texts) in remarks {
        lines.extend(texts.iter().map(|text| format!("{kind}: {text}")));
    }
    lines
}

/// A failed write is noted by [`Out`], and fails the tool at its end.
pub(super) fn print_text(report: &TestReport) {
    let mut out = Out::stdout();
    for line in text_lines(report) {
        let _ = out.line(harmless(line.as_bytes()));
    }
}

pub(super) fn print_json(report: &TestReport) {
    let case = &report.case;
    let mut objects = Vec::new();
    for row in &report.hosts {
        for step in &row.steps {
            let (outcome, failures, reason) = match &step.outcome {
                Outcome::Held => ("ok", &[][..], None),
                Outcome::Failed(failures) => ("failed", &failures[..], None),
                Outcome::Skipped(reason) => ("skipped", &[][..], Some(reason)),
            };
            let failures: Vec<_> = failures
                .iter()
                .map(
                    |Failure {
                         file,
                         line,
                         message,
                         output,
                         hint,
                     }| {
                        json!({"file": file, "line": line, "message": message, "output": output, "hint": hint})
                    },
                )
                .collect();
            objects.push(json!({
                "event": "step",
                "case": case,
                "host": row.host,
                "step": step.step.name(),
                "outcome": outcome,
                "seconds": step.duration.as_millis() as f64 / 1000.0,
                "failures": failures,
                "reason": reason,
            }));
        }
    }
    for (event, texts) in [
        ("warning", &report.warnings),
        ("unit", &report.failed_units),
        ("network", &report.refused),
        ("rollback", &report.not_undone),
        ("untested", &report.untested),
    ] {
        objects.extend(
            texts
                .iter()
                .map(|text| json!({"event": event, "case": case, "text": text})),
        );
    }
    if let Some(tried) = &report.tried {
        let mut object = json!({"event": "tried", "case": case, "text": extent(tried), "systems": tried.systems});
        for (noun, count) in counts(tried) {
            object[format!("{noun}s")] = json!({"tried": count.tried, "total": count.total});
        }
        objects.push(object);
    }

    let mut out = Out::stdout();
    for object in objects {
        let _ = out.line(object.to_string());
    }
}

/// How to look at a host, if it was kept or has failed.
pub(super) fn next_command(report: &TestReport, options: &Options) -> Option<String> {
    if !options.keep {
        return report
            .has_failed()
            .then(|| "with --keep the hosts stay, so that you can look at them".into());
    }

    let row = report
        .hosts
        .iter()
        .find(|row| row.has_failed())
        .or(report.hosts.first())?;
    let mut command = String::from("cftest");
    if let Some(dir) = &options.directory {
        command += &format!(" -C {}", dir.display());
    }
    if let Some(role) = &options.role {
        command += &format!(" --role {role}");
    }

    let mut shell = command.clone();
    if let Some((_, case)) = report.case.as_ref().and_then(|label| label.split_once('/')) {
        shell += &format!(" --case {case}");
    }
    let first_failed = row.steps.iter().find(|step| matches!(step.outcome, Outcome::Failed(_)));
    if let Some(commit) = &options.since
        && first_failed.is_some_and(|step| matches!(step.step, Step::Upgrade | Step::Rollback))
    {
        shell += &format!(" --since {commit}");
    }
    let host = HostName::new(&row.host).short();
    Some(format!(
        "the hosts stay; '{shell} --shell {host}' enters one, and '{command} --remove' removes them"
    ))
}
