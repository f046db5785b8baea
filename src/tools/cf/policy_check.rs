//! Checks the policy of a master before it is pushed; otherwise every client would report the same errors.

use std::io::IsTerminal;

use bstr::ByteSlice;

use super::lock_out;
use super::policy_reader::{PolicyReader, policy_host};
use super::policy_report::{finding_text, findings};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_policy::{self as policy, About, Finding, Severity};

/// Findings that a push prints. The rest is only counted.
const MAX_FINDINGS: usize = 10;

/// Whether this machine has a tree that it serves as a master.
pub fn is_master(paths: &Paths) -> bool {
    paths.edited_inputs() != paths.inputs()
}

/// Fails if the policy that the administrator edits does not parse or would lock this master out, and prints valid but probably
/// unintended rules. Does nothing on a machine that is not a master.
pub fn check(paths: &Paths) -> Result<(), Fail> {
    if !is_master(paths) {
        return Ok(());
    }
    let inputs = paths.edited_inputs();
    let excerpt = std::io::stderr().is_terminal();
    let reader = PolicyReader::new(paths);
    let read = reader.policy(&inputs);
    let read = read.and_then(|programs| reader.server(&inputs).map(|server| (programs, server)));
    let (programs, server) = read.map_err(|errors| {
        for error in &errors {
            stderr_line(&policy::format_error(error, excerpt));
        }
        Fail::new(Exit::Policy, format!("the policy in {} has errors", inputs.display()))
    })?;
    lock_out::check(paths, &reader, &programs, server.as_ref())?;
    let findings = findings(&programs, paths).into_iter();
    let findings: Vec<Finding> = findings.filter(|finding| finding.severity != Severity::Note).collect();
    for finding in findings.iter().take(MAX_FINDINGS) {
        stderr_line(&finding_text(finding, excerpt));
    }
    if findings.len() > MAX_FINDINGS {
        let more = findings.len() - MAX_FINDINGS;
        stderr_line(&format!("and {more} more: cfagent -p --lint shows them all"));
    }
    Ok(())
}

/// The place of the first rule in the policy of this master that agents of earlier versions refuse.
pub fn rule_for_new_agents(paths: &Paths) -> Option<String> {
    let pos = PolicyReader::new(paths).rule_for_new_agents(&paths.edited_inputs())?;
    Some(format!(
        "{}:{}",
        pos.file.rsplit('/').next().unwrap_or_default(),
        pos.line
    ))
}

/// Whether the policy of this machine sets a class with this name.
pub fn sets_class(paths: &Paths, class: &str) -> bool {
    let programs = PolicyReader::new(paths)
        .policy(&paths.edited_inputs())
        .unwrap_or_default();
    programs.iter().any(|program| {
        let explained = policy::explain(program, class.as_bytes().as_bstr());
        explained.about == About::Class && explained.mentions.iter().any(|mention| mention.relation == "defines")
    })
}

/// The `policyhost` of update.conf: the master of this machine.
pub fn master_name(paths: &Paths) -> Option<String> {
    policy_host(&PolicyReader::new(paths).policy(&paths.inputs()).ok()?)
}
