//! Reads a site for `cfrun --check`, a push and `--lint`, and prints its errors.

use std::io::IsTerminal;
use std::path::Path;

use super::cfrun::folded;
use dsau_agent::site_check::{Problem, Site};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::hosts::CfrunHosts;
use dsau_base::text::counted;
use dsau_policy::PolicyError;

/// Errors that are printed. The rest is only counted.
const MAX_PROBLEMS: usize = 20;

/// The hosts of the `cfrun.hosts` of a site; none without that file.
pub fn listed_hosts(dir: &Path) -> Result<Vec<String>, Fail> {
    let file = dir.join("inputs/cfrun.hosts");
    if !file.exists() {
        return Ok(Vec::new());
    }
    let list = CfrunHosts::read(&file).map_err(|error| Fail::new(Exit::Failed, error))?;
    Ok(list.hosts.into_iter().map(|host| host.name).collect())
}

/// Messages name its files by their paths below `dir`.
pub fn read(dir: &Path, hosts: Vec<String>) -> Result<Site, Fail> {
    Site::read(dir, hosts)
        .map_err(|error| Fail::new(Exit::Failed, format!("cannot read {}", dir.display())).because(error))
}

/// The error, with the hosts in its message.
pub fn with_hosts(Problem { mut error, hosts }: Problem) -> PolicyError {
    if !hosts.is_empty() {
        let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
        error.message = format!("{} (on {})", error.message, folded(&hosts));
    }
    error
}

pub fn print(errors: &[PolicyError]) {
    let has_excerpt = std::io::stderr().is_terminal();
    for error in errors.iter().take(MAX_PROBLEMS) {
        let excerpt = error.excerpt.clone().filter(|_| has_excerpt);
        stderr_line(&dsau_policy::format_error(
            &PolicyError {
                excerpt,
                ..error.clone()
            },
            true,
        ));
    }
    if errors.len() > MAX_PROBLEMS {
        stderr_line(&format!("and {} more", errors.len() - MAX_PROBLEMS));
    }
}

/// Warns where the alphabet decides between the golden files of two groups.
pub fn warn_of_ties(site: &Site) {
    let ties = Vec::from_iter(site.ties().into_iter().map(with_hosts));
    for tie in ties.iter().take(MAX_PROBLEMS) {
        stderr_line(&format!("cfrun: warning: {}", tie.message));
        tie.hint.iter().for_each(|hint| stderr_line(&format!("  hint: {hint}")));
    }
}

/// Prints the errors of a site, and fails with this status if there are any.
pub fn check(site: &Site, dir: &Path, exit: Exit) -> Result<(), Fail> {
    let errors: Vec<PolicyError> = site.check().into_iter().map(with_hosts).collect();
    if errors.is_empty() {
        return Ok(());
    }
    print(&errors);
    Err(Fail::new(
        exit,
        format!("the site in {} has {}", dir.display(), counted(errors.len(), "error")),
    ))
}
