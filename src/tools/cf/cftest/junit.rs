//! Writes the reports as XML of JUnit, which most CI systems show: a suite for each host, and a test case for each step.

use std::fmt::Write;
use std::io;
use std::path::Path;

use super::output::{details, label};
use dsau_site_test::{Outcome, TestReport};

/// XML has no way to write most control characters, which the output of a program may have.
fn escaped(text: &str) -> String {
    let is_valid = |character: char| matches!(character, '\t' | '\n' | ' '..='\u{fffd}' | '\u{10000}'..);
    let valid: String = text
        .chars()
        .map(|character| if is_valid(character) { character } else { '\u{fffd}' })
        .collect();
    quick_xml::escape::escape(&valid).into_owned()
}

/// A test case, with the element that says why it has not passed.
struct Case {
    name: String,
    seconds: f64,
    verdict: Option<(&'static str, String, String)>,
}

fn suite(name: &str, cases: &[Case]) -> String {
    let name = escaped(name);
    let count = |element: &str| {
        cases
            .iter()
            .filter(|case| case.verdict.as_ref().is_some_and(|(kind, ..)| *kind == element))
            .count()
    };
    let mut xml = format!(
        "  <testsuite name=\"{name}\" tests=\"{}\" failures=\"{}\" errors=\"{}\" skipped=\"{}\">\n",
        cases.len(),
        count("failure"),
        count("error"),
        count("skipped")
    );
    for case in cases {
        let _ = write!(
            xml,
            "    <testcase classname=\"{name}\" name=\"{}\" time=\"{:.3}\">",
            escaped(&case.name),
            case.seconds
        );
        if let Some((element, message, text)) = &case.verdict {
            let _ = write!(
                xml,
                "<{element} message=\"{}\">{}</{element}>",
                escaped(message),
                escaped(text)
            );
        }
        xml += "</testcase>\n";
    }
    xml + "  </testsuite>\n"
}

fn verdict(outcome: &Outcome) -> Option<(&'static str, String, String)> {
    match outcome {
        Outcome::Held => None,
        Outcome::Skipped(reason) => Some(("skipped", reason.clone(), String::new())),
        Outcome::Failed(failures) => {
            let lines: Vec<_> = failures
                .iter()
                .flat_map(|failure| [failure.title()].into_iter().chain(details(failure)))
                .collect();
            Some(("failure", lines.first().cloned().unwrap_or_default(), lines.join("\n")))
        }
    }
}

/// `error` says why the test has not run to its end.
pub(super) fn write(path: &Path, reports: &[TestReport], error: Option<&str>) -> io::Result<()> {
    let mut xml = String::from("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites name=\"cftest\">\n");
    for report in reports {
        for row in &report.hosts {
            let cases = row.steps.iter().map(|step| Case {
                name: step.step.name().into(),
                seconds: step.duration.as_secs_f64(),
                verdict: verdict(&step.outcome),
            });
            xml += &suite(&label(report, row), &cases.collect::<Vec<_>>());
        }
    }

    let remark = |text: &str, element| Case {
        name: text.into(),
        seconds: 0.0,
        verdict: Some((element, text.into(), String::new())),
    };
    let skipped = |texts: fn(&TestReport) -> &Vec<String>| -> Vec<_> {
        reports
            .iter()
            .flat_map(texts)
            .map(|text| remark(text, "skipped"))
            .collect()
    };
    for (name, cases) in [
        ("warnings", skipped(|report| &report.warnings)),
        ("not tested", skipped(|report| &report.untested)),
    ] {
        if !cases.is_empty() {
            xml += &suite(name, &cases);
        }
    }
    if let Some(error) = error {
        xml += &suite("cftest", &[remark(error, "error")]);
    } else if reports.iter().all(|report| report.hosts.is_empty()) {
        // Jenkins fails a build whose report has no test case.
        xml += &suite("cftest", &[remark("no host was tried", "skipped")]);
    }
    std::fs::write(path, xml + "</testsuites>\n")
}
