//! Messages about a policy or a run as a whole.

use bstr::{BString, ByteSlice};

use crate::reporting::event::{Event, SummaryEvent};
use crate::reporting::report::{Level, Report};
use crate::run::{Run, RunParts};
use dsau_base::text::DiagnosticKind;
use dsau_policy::{self as policy, Context, PolicyError};
use dsau_transfer::state::{RunSummary, Runs};

/// Prints the errors in a policy: first the message of cfengine 2, which tools look for, then the position and a hint on lines of their
/// own.
pub(super) fn say_errors(report: &mut Report<'_>, errors: &[PolicyError]) {
    for error in errors {
        report.fault(error, Event::Error);
        let pos = &error.pos;
        let (words, detail) = policy::wording(error);
        let line = format!("cf:{}:{}:{}: {words}", report.prefix(), pos.file, pos.line);
        report.complain(&line);
        if let Some(line) = policy::aside(error) {
            report.complain(&line);
        }
        point_at(report, error, detail);
    }
}

pub(super) fn say_warnings(report: &mut Report<'_>, warnings: &[PolicyError]) {
    for warning in warnings {
        let pos = &warning.pos;
        let (words, detail) = policy::wording(warning);
        if !report.levels.no_warnings {
            report.fault(warning, Event::Warning);
        }
        if warning.kind.as_deref() == Some(&DiagnosticKind::UnreadableFile) {
            // This concerns the machine, not the policy, so it is printed on all levels. cfengine 2 prints these two lines.
            report.error(words);
            report.error(detail.unwrap_or_default());
            point_at(report, warning, None);
        } else if !report.levels.no_warnings {
            let message = &warning.message;
            let line = format!("{}:{}:{}: Warning: {message}", report.prefix(), pos.file, pos.line);
            report.complain(&line);
            point_at(report, warning, None);
        }
    }
}

/// Prints the position of an error and its hint. On a terminal, also prints the line with a caret.
fn point_at(report: &mut Report<'_>, error: &PolicyError, detail: Option<&str>) {
    let detail = detail.map_or_default(|text| format!(": {text}"));
    report.complain(&format!("  --> {}{detail}", error.pos));
    let rendered = policy::format_error(error, report.levels.excerpts);
    for line in rendered.lines().skip(1) {
        report.complain(line);
    }
}

pub(super) fn say_classes(report: &mut Report<'_>, context: &Context) {
    let list = |names: Vec<BString>| bstr::join(" ", names).to_str_lossy().into_owned();
    let defined = list(context.classes());
    let negated = list(context.negated());
    let installable = list(context.installable());
    report.bare(Level::Verbose, format!("Defined Classes = ( {defined} )").as_bytes());
    report.bare(Level::Verbose, format!("Negated Classes = ( {negated} )").as_bytes());
    report.bare(
        Level::Verbose,
        format!("Installable classes = ( {installable} )").as_bytes(),
    );
}

/// Prints the shares of kept, repaired and failed objects at the end of a phase.
pub(super) fn say_outcome(run: &mut Run<'_>) {
    let tally = run.effects.report.tally;
    let all = (tally.kept + tally.repaired + tally.failed).max(1);
    let percent = |part: u64| part * 100 / all;
    let version: BString = run
        .query
        .get("cfinputs_version")
        .unwrap_or_else(|| BString::from("(not specified)"));
    let text = format!(
        "Outcome of version {version}: Promises observed to be kept {}%, Promises repaired {}%, Promises not repaired {}%",
        percent(tally.kept),
        percent(tally.repaired),
        percent(tally.failed)
    );
    run.effects.report.verbose(text);
}

/// Reports the end of a run. With `is_recorded`, also adds it to the runs of this host.
pub(super) fn conclude(parts: &mut RunParts<'_>, run: RunSummary, is_recorded: bool) {
    parts.report.verbose(format_args!("Summary: {run}"));
    let errors = parts.report.errors;
    parts.report.event(|| Event::Summary(SummaryEvent::of(&run, errors)));

    if !is_recorded {
        return;
    }
    let Some(store) = parts.state.store() else {
        return;
    };

    if let Err(error) = store.update(Runs::FILE, |runs: &mut Runs| runs.add(run)) {
        parts.report.error(format_args!(
            "Cannot record the result of this run in {}: {error}",
            store.dir().display()
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reporting::report::Levels;
    use crate::reporting::report::testing::Lines;
    use dsau_policy::Pos;

    #[test]
    fn policy_error_has_position_and_hint() {
        let error = PolicyError {
            pos: Pos {
                file: "/i/cf.main".into(),
                line: 4,
                col: 9,
            },
            message: "Illegal switch value: preview=y (true/false or on/off)".into(),
            hint: Some("write on".into()),
            excerpt: Some("  \"/x\"  preview=y".into()),
            kind: Some(Box::new(DiagnosticKind::InvalidSwitch("preview"))),
        };

        let first = [
            "! cf:p:/i/cf.main:4: Illegal switch value",
            "! Switch preview=(true/false)|(on/off)",
            "!   --> /i/cf.main:4:9: preview=y (true/false or on/off)",
        ];
        let excerpt = ["!  4 |   \"/x\"  preview=y", "!    |         ^"];
        for excerpts in [false, true] {
            let levels = Levels {
                excerpts,
                ..Levels::default()
            };
            let mut lines = Lines::default();
            say_errors(&mut Report::new(&mut lines, "p", levels), std::slice::from_ref(&error));
            let mut wanted = first.to_vec();
            wanted.extend(excerpt.iter().filter(|_| excerpts));
            wanted.push("!   hint: write on");
            assert_eq!(lines.0, wanted);
        }
    }
}
