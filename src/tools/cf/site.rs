//! Reads a site for `cfrun --check`, a push and `--lint`, and prints its findings.

use std::io::IsTerminal;
use std::path::Path;

use super::host_list::folded_strings;
use dsau_base::diag::{Exit, Fail, Out, harmless, stderr_line};
use dsau_base::hosts::CfrunHosts;
use dsau_base::text::counted;
use dsau_policy::{PolicyError, Severity, format_error};
use dsau_site_check::{Site, SiteFinding};

/// The hosts of the `cfrun.hosts` of a site; none without that file.
pub fn listed_hosts(dir: &Path) -> Result<Vec<String>, Fail> {
    let file = dir.join("inputs/cfrun.hosts");
    if !file.exists() {
        return Ok(Vec::new());
    }
    let list = CfrunHosts::read(&file).map_err(|error| Fail::new(Exit::Failed, error))?;
    Ok(list.hosts.into_iter().map(|host| host.name).collect())
}

/// Reads the site in `dir` for these hosts. Messages name its files by their paths below `dir`.
pub fn read(dir: &Path, hosts: Vec<String>) -> Result<Site, Fail> {
    Site::read(dir, hosts)
        .map_err(|error| Fail::new(Exit::Failed, format!("cannot read {}", dir.display())).because(error))
}

/// `FILE:LINE:COL: MESSAGE [CHECK]`, and with `has_excerpt` the source line and the hint. `warning_label` is put before the message
/// of a warning: `"warning: "`, or `""` for no label.
pub fn text(problem: &SiteFinding, warning_label: &str, has_excerpt: bool) -> String {
    let finding = &problem.finding;
    let label = match finding.severity {
        Severity::Error => "",
        Severity::Warning => warning_label,
        Severity::Note => "note: ",
    };
    let what = PolicyError {
        message: format!("{label}{} [{}]", message(problem), finding.check),
        hint: if finding.severity == Severity::Note {
            finding.what.hint.clone()
        } else {
            Some(finding.hint().into())
        },
        ..finding.what.clone()
    };
    format_error(&what, has_excerpt)
}

fn message(SiteFinding { finding, hosts }: &SiteFinding) -> String {
    if hosts.is_empty() {
        return finding.what.message.clone();
    }
    format!("{} (on {})", finding.what.message, folded_strings(hosts))
}

pub fn json(problem: &SiteFinding) -> serde_json::Value {
    let finding = &problem.finding;
    let pos = &problem.finding.what.pos;
    let (severity, tone) = match finding.severity {
        Severity::Error => ("error", "warning"),
        Severity::Warning => ("warning", "warning"),
        Severity::Note => ("note", "note"),
    };
    serde_json::json!({
        "event": "finding",
        "file": &*pos.file,
        "line": pos.line,
        "col": pos.col,
        "check": finding.check,
        "severity": severity,
        "tone": tone,
        "message": message(problem),
        "hint": finding.hint(),
        "hosts": problem.hosts,
    })
}

/// Prints findings to standard error.
pub fn print(problems: &[SiteFinding]) {
    for problem in problems {
        for line in text(problem, "warning: ", std::io::stderr().is_terminal()).lines() {
            stderr_line(&String::from_utf8_lossy(&harmless(line.as_bytes())));
        }
    }
}

pub fn print_errors(errors: &[PolicyError]) {
    for error in errors {
        stderr_line(&format_error(error, std::io::stderr().is_terminal()));
    }
}

pub fn print_json(mut objects: impl Iterator<Item = serde_json::Value>) -> Result<(), Fail> {
    let mut out = Out::stdout();
    objects
        .try_for_each(|object| out.line(object.to_string()))
        .map_err(|error| Fail::new(Exit::Failed, "cannot write").because(error))
}

/// Fails with this status if there are errors.
pub fn conclude(problems: &[SiteFinding], dir: &Path, exit: Exit) -> Result<(), Fail> {
    let errors: Vec<_> = problems
        .iter()
        .filter(|problem| problem.finding.severity == Severity::Error)
        .collect();
    if errors.is_empty() {
        return Ok(());
    }

    let fail = Fail::new(
        exit,
        format!("the site in {} has {}", dir.display(), counted(errors.len(), "error")),
    );
    // The hint shows how a comment in the policy allows a finding, with one of the errors as its example. An unset variable is no use
    // as the example, because an agent refuses it whatever the comments say.
    let allowable = errors
        .iter()
        .find(|problem| problem.can_be_allowed() && problem.finding.check != "unset-variable");
    let Some(SiteFinding { finding, .. }) = allowable else {
        return Err(fail);
    };
    let check = finding.check;
    let file = &finding.what.pos.file;
    Err(fail.hint(format!(
        "if a finding is intended, a comment in the policy allows it, such as '# dsau: allow {check} in {file}'; see cfcheck(7)"
    )))
}
