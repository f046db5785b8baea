//! The findings of `--lint`. They have two sources. The *own* findings come from the policy as this machine reads it. If the policy is
//! a part of a *site* (a tree with `inputs` and `master_files`), that site is checked too, for all its hosts.

use std::path::{Path, PathBuf};

use bstr::ByteSlice;

use super::site;
use dsau_base::sys::Paths;
use dsau_policy::{self as policy, Finding, NoSite, Pos, Program, Severity, SiteNames};
use dsau_site_check::{Purpose, Site, SiteFinding, check_golden_files, check_uncopied_golden_files};

/// Returns the findings, and whether they are a failure: an error of the site, or a warning about what this machine reads.
pub fn findings(programs: &[Program], hosts: &[String]) -> (Vec<SiteFinding>, bool) {
    let without_hosts = |finding| SiteFinding {
        finding,
        hosts: Vec::new(),
    };
    let Some((tree, site)) = site_of(programs) else {
        let findings = own_findings(programs, hosts, &NoSite);
        let has_failed = findings.iter().any(|finding| !finding.is_advisory());
        return (findings.into_iter().map(without_hosts).collect(), has_failed);
    };

    // Start with the findings of the site, and merge those of this machine into them. The site names files relative to its tree.
    let mut all = site.findings(Purpose::Check);
    let mut has_failed = all.iter().any(|known| known.finding.severity == Severity::Error);
    for finding in own_findings(programs, hosts, &site) {
        let path = std::path::absolute(&*finding.what.pos.file).unwrap_or_default();
        let path = path.trim_prefix(&tree);
        let pos = Pos {
            file: path.to_string_lossy().into(),
            ..finding.what.pos
        };
        // A comment in the policy may declare the finding to be intended.
        if site.allows(finding.check, &pos) {
            continue;
        }
        has_failed |= !finding.is_advisory();

        // A finding that the site has too is printed once, with the path by which this machine reads the file.
        // Two findings are the same if they have the same place and check. A finding of the site that cannot be allowed is an error
        // that the agent would report too. Such an error stands for all findings at its place, whatever their check.
        let is_same = |known: &&mut SiteFinding| {
            known.finding.what.pos == pos && (known.finding.check == finding.check || !known.can_be_allowed())
        };
        if let Some(same) = all.iter_mut().find(is_same) {
            same.finding.what.pos = finding.what.pos;
        } else if finding.severity != Severity::Note || !site.has_policy_file(path) {
            // The finding is new, so it is added. Only a note about a file of the site is dropped: the check of the site sees all hosts,
            // and so knows better what is unused.
            all.push(without_hosts(finding));
        }
    }
    (all, has_failed)
}

/// The site that a policy is a part of, if this machine has its golden files.
fn site_of(programs: &[Program]) -> Option<(PathBuf, Site)> {
    let paths = Paths::from_env();
    let file = std::path::absolute(programs.last()?.files.first()?).ok()?;
    // The installed policy is only a copy, so for it the site is the tree that the administrator edits.
    let inputs = file
        .parent()
        .filter(|inputs| *inputs != paths.inputs())
        .map_or_else(|| paths.edited_inputs(), Path::to_path_buf);
    let tree = inputs
        .parent()
        .filter(|tree| inputs.ends_with("inputs") && tree.join("master_files").is_dir())?;
    let hosts = site::listed_hosts(tree).unwrap_or_default();
    Some((tree.into(), site::read(tree, hosts).ok()?))
}

/// The findings of the policy as this machine reads it.
fn own_findings(programs: &[Program], hosts: &[String], site: &dyn SiteNames) -> Vec<Finding> {
    let mut findings: Vec<_> = programs
        .iter()
        .flat_map(|program| policy::lint_in_site(program, hosts, site))
        .collect();
    for program in programs {
        findings.extend(check_uncopied_golden_files(program));
        // Check the golden files of each copy with `classdirs=` that installs below `/`, if its source is on this machine.
        for (_, from, to) in policy::class_dirs(program) {
            let dir = from.to_path_lossy();
            if to == "/" && dir.is_dir() {
                findings.extend(check_golden_files(&dir, program, hosts, site).unwrap_or_default());
            }
        }
    }
    findings
}
