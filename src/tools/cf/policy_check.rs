//! Checks the policy of a master before it is pushed; otherwise every client would report the same errors.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;

use super::cfrun::folded;
use super::policy_reader::{PolicyReader, policy_host};
use super::policy_report::{finding_text, findings};
use super::{lock_out, site};
use dsau_agent::site_check::Site;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_master::calls::Lacks;
use dsau_master::groups::Groups;
use dsau_master::{Master, staging};
use dsau_policy::{self as policy, About, Finding, PolicyError, Severity};

/// Findings that a push prints. The rest is only counted.
const MAX_FINDINGS: usize = 10;

/// Whether this machine has a tree that it serves as a master.
pub fn is_master(paths: &Paths) -> bool {
    paths.edited_inputs() != paths.inputs()
}

/// The top of the tree that the administrator edits.
fn edited_tree(paths: &Paths) -> PathBuf {
    let inputs = paths.edited_inputs();
    inputs.parent().map_or(inputs.clone(), PathBuf::from)
}

/// Fails if the site that the administrator edits has an error for one of these hosts or would lock this master out, and prints valid
/// but probably unintended rules. Does nothing on a machine that is not a master.
pub fn check(paths: &Paths, hosts: &[&str]) -> Result<Option<Site>, Fail> {
    if !is_master(paths) {
        return Ok(None);
    }
    let (inputs, tree) = (paths.edited_inputs(), edited_tree(paths));
    let site = site::read(&tree, hosts.iter().map(ToString::to_string).collect())?;
    if let Some((place, what)) = site.needs_staging()
        && Master::find(paths).is_ok_and(|master| !staging::is_enabled(&master))
    {
        return Err(Fail::new(Exit::Policy, format!("{place}: {what} need staging"))
            .hint("'csync_wizard --enable staging' enables it"));
    }
    let excerpt = std::io::stderr().is_terminal();
    let reader = PolicyReader::new(paths);
    let read = reader.policy(&inputs);
    let read = read.and_then(|programs| reader.server(&inputs).map(|server| (programs, server)));
    // The check of the site names the hosts too.
    let is_in_values = |errors: &Vec<PolicyError>| {
        errors
            .iter()
            .any(|error| !Path::new(&*error.pos.file).starts_with(&inputs))
    };
    if read.as_ref().err().is_none_or(is_in_values) {
        site::check(&site, &tree, Exit::Policy)?;
    }
    let (programs, server) = read.map_err(|errors| {
        for error in &errors {
            stderr_line(&policy::format_error(error, excerpt));
        }
        Fail::new(Exit::Policy, format!("the policy in {} has errors", inputs.display()))
    })?;
    if Master::find(paths).is_ok_and(|master| staging::is_enabled(&master)) {
        site::warn_of_ties(&site);
    }
    lock_out::check(paths, &reader, &programs, server.as_ref())?;
    let findings = findings(&programs, paths, Some(&site)).into_iter();
    let findings: Vec<Finding> = findings.filter(|finding| finding.severity != Severity::Note).collect();
    for finding in findings.iter().take(MAX_FINDINGS) {
        stderr_line(&finding_text(finding, excerpt));
    }
    if findings.len() > MAX_FINDINGS {
        let more = findings.len() - MAX_FINDINGS;
        stderr_line(&format!("and {more} more: cfagent -p --lint shows them all"));
    }
    Ok(Some(site))
}

/// Warns of the hosts whose dsau is too old for the site.
pub fn warn_of_old_hosts(paths: &Paths, hosts: &[(String, Lacks)]) {
    let mut names = Vec::from_iter(hosts.iter().map(|(name, _)| name.as_str()));
    if Groups::read(&paths.edited_inputs()).is_strict() {
        names.sort_unstable();
        names.dedup();
        stderr_line(&format!(
            "cfrun: warning: dsau on {} is too old for StrictSite, and runs only the actionsequence as it is written",
            folded(&names)
        ));
        stderr_line("  hint: 'csync_wizard --install --no-run HOST...' upgrades it");
    }
    let without_values = hosts.iter().filter(|(_, lacks)| *lacks != Lacks::Strict);
    let without_values = Vec::from_iter(without_values.map(|(name, _)| name.as_str()));
    if !without_values.is_empty() {
        warn_of_hosts_without_values(paths, &without_values);
    }
}

/// The places of the rules that run only because the site is strict, each with its section and promiser.
pub fn rules_woken_by_strict(paths: &Paths) -> Result<Vec<String>, Fail> {
    let tree = edited_tree(paths);
    let mut hosts = site::listed_hosts(&tree)?;
    hosts.push(policy::facts::HostFacts::detect().full);
    Ok(site::read(&tree, hosts)?.rules_of_unnamed_sections())
}

fn warn_of_hosts_without_values(paths: &Paths, hosts: &[&str]) {
    let tree = edited_tree(paths);
    let Ok(site) = site::listed_hosts(&tree).and_then(|listed| site::read(&tree, listed)) else {
        return;
    };
    let mut by_place = BTreeMap::<_, Vec<&str>>::new();
    for host in hosts {
        if let Some(pos) = site.first_use_of_values(host) {
            by_place.entry((pos.file, pos.line)).or_default().push(host);
        }
    }
    for ((file, line), hosts) in &by_place {
        stderr_line(&format!(
            "cfrun: warning: dsau on {} is too old for {file}:{line}, and has not applied it as written",
            folded(hosts)
        ));
    }
    if !by_place.is_empty() {
        stderr_line(
            "  hint: upgrade it, or keep values and unless= in a file that is imported under the class dsau_values",
        );
    }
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
