//! Checks the policy of a master before it is pushed; otherwise every client would report the same errors.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;

use super::host_list::folded;
use super::policy_reader::{PolicyReader, policy_host};
use super::{lock_out, site};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_master::calls::Lacks;
use dsau_master::groups::Groups;
use dsau_master::{Master, staging};
use dsau_policy::{self as policy, About, Severity};
use dsau_site_check::{Purpose, Site};

/// A push prints at most this many findings. The rest is only counted.
const MAX_FINDINGS: usize = 20;

/// A site without errors.
pub struct Checked {
    pub site: Site,
    /// Warnings were printed.
    pub has_findings: bool,
}

/// Whether this machine has a tree that it serves as a master.
pub fn is_master(paths: &Paths) -> bool {
    paths.edited_inputs() != paths.inputs()
}

/// The top of the tree that the administrator edits.
fn edited_tree(paths: &Paths) -> PathBuf {
    let inputs = paths.edited_inputs();
    inputs.parent().map_or(inputs.clone(), PathBuf::from)
}

/// Prints the findings about a site, and fails if the site has an error for one of these hosts or would lock this master out. `source` is
/// the directory of the site and its name in messages; by default the working tree is checked. Does nothing except on a master.
pub fn check(
    paths: &Paths,
    source: Option<(&Path, &str)>,
    hosts: &[&str],
    purpose: Purpose<'_>,
    has_json: bool,
) -> Result<Option<Checked>, Fail> {
    if !is_master(paths) {
        return Ok(None);
    }

    let tree = source.map_or_else(|| edited_tree(paths), |(dir, _)| dir.into());
    let inputs = tree.join("inputs");
    let name = source.map_or(tree.as_path(), |(_, name)| Path::new(name));
    // A site that refuses likely mistakes is checked for all its hosts. With only some, a file for another host would seem unused.
    let hosts = match purpose {
        Purpose::Check if Groups::read(&inputs).site_rules().refuses_likely_mistakes => site::listed_hosts(&tree)?,
        _ => hosts.iter().map(ToString::to_string).collect(),
    };
    let site = site::read(&tree, hosts)?;
    if let Some((place, what)) = site.needs_staging()
        && Master::find(paths).is_ok_and(|master| !staging::is_enabled(&master))
    {
        return Err(Fail::new(Exit::Policy, format!("{place}: {what} need staging"))
            .hint("'csync_wizard --enable staging' enables it"));
    }

    let mut problems = site.findings(purpose);
    problems.retain(|problem| problem.finding.severity != Severity::Note);
    site::print(&problems[..problems.len().min(MAX_FINDINGS)]);
    if problems.len() > MAX_FINDINGS {
        let more = problems.len() - MAX_FINDINGS;
        stderr_line(&format!(
            "and {more} more: 'cfrun --check {}' shows them all",
            name.display()
        ));
    }

    if has_json && !problems.is_empty() {
        // Each object of a push names the host that it comes from.
        let master = policy::facts::HostFacts::detect().full;
        site::print_json(problems.iter().map(site::json).map(|mut object| {
            object["host"] = master.as_str().into();
            object
        }))?;
    }

    site::conclude(&problems, name, Exit::Policy)?;
    // `check_access` evaluates the policy on this machine, which runs the commands in its function calls. So it must come after the
    // findings, which include the check of the names of those commands.
    check_access(paths, &tree, name)?;

    let has_findings = !problems.is_empty();
    Ok(Some(Checked { site, has_findings }))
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

/// Warns of the hosts whose dsau is too old for the site in `tree`.
pub fn warn_of_old_hosts(tree: &Path, hosts: &[(String, Lacks)]) {
    let mut names: Vec<_> = hosts.iter().map(|(name, _)| name.as_str()).collect();
    if Groups::read(&tree.join("inputs")).site_rules().is_strict() {
        names.sort_unstable();
        names.dedup();
        stderr_line(&format!(
            "cfrun: warning: dsau on {} is too old for StrictSite, and runs only the actionsequence as it is written",
            folded(&names)
        ));
        stderr_line("  hint: 'csync_wizard --install --no-run HOST...' upgrades it");
    }
    warn_of_unsupported_values(tree, hosts);
}

/// The places of the rules that run only because the site sets `StrictSite`, each with its section and promiser.
pub fn rules_woken_by_strict(paths: &Paths) -> Result<Vec<String>, Fail> {
    let tree = edited_tree(paths);
    let mut hosts = site::listed_hosts(&tree)?;
    hosts.push(policy::facts::HostFacts::detect().full);
    Ok(site::read(&tree, hosts)?.rules_of_unnamed_sections())
}

fn warn_of_unsupported_values(tree: &Path, hosts: &[(String, Lacks)]) {
    let Ok(site) = site::listed_hosts(tree).and_then(|listed| site::read(tree, listed)) else {
        return;
    };

    let mut by_place = BTreeMap::<_, Vec<&str>>::new();
    for (host, lacks) in hosts {
        let unsupported = match lacks {
            Lacks::Strict => site.first_unset(host),
            Lacks::Services | Lacks::Values => site.first_use_of_values(host),
        };
        if let Some(pos) = unsupported {
            by_place.entry((pos.file, pos.line)).or_default().push(host);
        }
    }

    for ((file, line), hosts) in &by_place {
        stderr_line(&format!(
            "cfrun: warning: dsau on {} is too old for {file}:{line}, and has not applied it as written",
            folded(hosts)
        ));
    }

    if by_place.keys().any(|(file, _)| !file.starts_with("values/")) {
        stderr_line(
            "  hint: upgrade it, or keep values and unless= in a file that is imported under the class dsau_values",
        );
    }
}

/// The place of the first rule in the policy of `tree` that agents of earlier versions refuse.
pub fn rule_for_new_agents(paths: &Paths, tree: &Path) -> Option<String> {
    let pos = PolicyReader::new(paths).rule_for_new_agents(&tree.join("inputs"))?;
    Some(format!(
        "{}:{}",
        pos.file.rsplit('/').next().unwrap_or_default(),
        pos.line
    ))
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
