//! Prints what the check of a site has found, and asks what only an evaluation of its policy on this machine can tell.

use std::path::{Path, PathBuf};

use bstr::ByteSlice;

use super::policy_reader::{PolicyReader, policy_host};
use super::{lock_out, site};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_master::Master;
use dsau_master::groups::Groups;
use dsau_master::push::{SiteError, check_site};
use dsau_policy::{self as policy, About};
use dsau_site_check::{Purpose, SiteFinding};

/// A push prints at most this many findings. The rest is only counted.
const MAX_FINDINGS: usize = 20;

/// Whether this machine has a tree that it serves as a master.
pub fn is_master(paths: &Paths) -> bool {
    paths.edited_inputs() != paths.inputs()
}

/// The top of the tree that the administrator edits.
fn edited_tree(paths: &Paths) -> PathBuf {
    let inputs = paths.edited_inputs();
    inputs.parent().map_or(inputs.clone(), PathBuf::from)
}

/// Checks the working tree for these hosts without a push, and prints the findings. Does nothing except on a master.
pub fn check(paths: &Paths, hosts: &[&str], has_json: bool) -> Result<(), Fail> {
    if !is_master(paths) {
        return Ok(());
    }

    // A site that refuses likely mistakes is checked for all its hosts. With only some, a file for another host would seem unused.
    let tree = edited_tree(paths);
    let hosts = if Groups::read(&tree.join("inputs")).site_rules().refuses_likely_mistakes {
        site::listed_hosts(&tree)?
    } else {
        hosts.iter().map(ToString::to_string).collect()
    };
    let (_, findings) = check_site(Master::find(paths).ok().as_ref(), &tree, hosts, Purpose::Check).map_err(failed)?;
    print_findings(&findings, &tree, has_json)?;
    site::conclude(&findings, &tree, Exit::Policy)?;
    check_access(paths, &tree, &tree)
}

pub fn failed(error: SiteError) -> Fail {
    match &error {
        SiteError::Read(_, cause) => Fail::new(Exit::Failed, &error).because(cause),
        SiteError::NeedsStaging { .. } => {
            Fail::new(Exit::Policy, error).hint("'csync_wizard --enable staging' enables it")
        }
    }
}

/// Prints the first findings about the site with this name, and with `has_json` all of them as data.
pub fn print_findings(findings: &[SiteFinding], name: &Path, has_json: bool) -> Result<(), Fail> {
    site::print(&findings[..findings.len().min(MAX_FINDINGS)]);
    if findings.len() > MAX_FINDINGS {
        let more = findings.len() - MAX_FINDINGS;
        stderr_line(&format!(
            "and {more} more: 'cfrun --check {}' shows them all",
            name.display()
        ));
    }
    if !has_json || findings.is_empty() {
        return Ok(());
    }

    // Each object of a push names the host that it comes from.
    let master = policy::facts::HostFacts::detect().full;
    site::print_json(findings.iter().map(site::json).map(|mut object| {
        object["host"] = master.as_str().into();
        object
    }))
}

/// Fails if this machine cannot read the policy of the site in `tree`, or would be locked out by it.
pub fn check_access(paths: &Paths, tree: &Path, name: &Path) -> Result<(), Fail> {
    let inputs = tree.join("inputs");
    let reader = PolicyReader::new(paths);
    let (programs, server) = reader
        .policy(&inputs)
        .and_then(|programs| reader.server(&inputs).map(|server| (programs, server)))
        .map_err(|errors| {
            site::print_errors(&errors);
            Fail::new(
                Exit::Policy,
                format!("the policy in {} has errors", name.join("inputs").display()),
            )
        })?;
    lock_out::check(paths, &reader, &programs, server.as_ref())
}

/// The places of the rules that run only because the site sets `StrictSite`, each with its section and promiser.
pub fn rules_woken_by_strict(paths: &Paths) -> Result<Vec<String>, Fail> {
    let tree = edited_tree(paths);
    let mut hosts = site::listed_hosts(&tree)?;
    hosts.push(policy::facts::HostFacts::detect().full);
    Ok(site::read(&tree, hosts)?.rules_of_unnamed_sections())
}

/// Whether the policy in `inputs` sets a class with this name.
pub fn sets_class(paths: &Paths, inputs: &Path, class: &str) -> bool {
    let programs = PolicyReader::new(paths).policy(inputs).unwrap_or_default();
    programs.iter().any(|program| {
        let explained = policy::explain(program, class.as_bytes().as_bstr());
        explained.about == About::Class && explained.mentions.iter().any(|mention| mention.relation == "defines")
    })
}

/// The `policyhost` of update.conf: the master of this machine.
pub fn master_name(paths: &Paths) -> Option<String> {
    policy_host(&PolicyReader::new(paths).policy(&paths.inputs()).ok()?)
}
