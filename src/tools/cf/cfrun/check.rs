//! `--check` and `--explain`: a site in any directory, without calling a host.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::secret_commands;
use crate::tools::cf::{cfrole, site};
use dsau_base::diag::{Exit, Fail, Out, harmless, stderr_line};
use dsau_base::text::{counted, did_you_mean};
use dsau_master::checkout::check_complete;
use dsau_master::names::find_listed;
use dsau_policy::Severity;
use dsau_site_check::{Purpose, Site};

#[derive(clap::Args)]
pub struct CheckOptions {
    /// Check the policy, values and templates in DIR for each of its hosts; with -o, write their files. Needs no master
    #[arg(long, value_name = "DIR", conflicts_with_all = ["preview", "retry", "batch", "history", "rollback", "no_check", "no_freeze", "file"])]
    pub check: Option<PathBuf>,
    /// With --check: print this value, or the golden file of this absolute path, for each host, and what it overrides
    #[arg(long, value_name = "NAME", requires = "check", conflicts_with_all = ["output_dir", "json"])]
    explain: Option<String>,
    /// With --check: fail on all that would stop a push which introduces it, and on an incomplete checkout
    #[arg(long, requires = "check", conflicts_with = "explain")]
    as_push: bool,
}

/// Checks the site in `dir` for all hosts of its `cfrun.hosts`. Hosts on the command line do not narrow the check: they only select
/// whose files `-o` writes, and whose values `--explain` prints.
pub(super) fn run(dir: &Path, options: &super::Options) -> Result<Exit, Fail> {
    let named = &options.hosts;
    if !dir.join("inputs/cfagent.conf").exists() {
        let fail = Fail::new(Exit::Failed, format!("{} has no inputs/cfagent.conf", dir.display()));
        return Err(fail.hint("name the directory that has inputs and master_files"));
    }

    let listed = site::listed_hosts(dir)?;
    let hosts = if named.is_empty() {
        listed.clone()
    } else {
        named.iter().map(|name| find(name, &listed)).collect::<Result<_, _>>()?
    };
    if hosts.is_empty() {
        let fail = Fail::new(
            Exit::Failed,
            format!("{} lists no host", dir.join("inputs/cfrun.hosts").display()),
        );
        return Err(fail.hint("a site is checked for the hosts in that file"));
    }

    let count = listed.len();
    let site = site::read(dir, listed)?;
    if let Some(name) = &options.site.explain {
        return explain(&site, name, &hosts);
    }

    let purpose = if options.site.as_push {
        let canonical = dir.canonicalize().unwrap_or(dir.into());
        check_complete(&canonical).map_err(|refusal| Fail::new(Exit::Failed, &refusal).hint(refusal.remedy()))?;
        secret_commands::check_recipients(dir)?;
        Purpose::FirstPush
    } else {
        Purpose::Check
    };
    let mut problems = site.findings(purpose);
    problems.retain(|problem| options.verbose || options.debug || problem.finding.severity != Severity::Note);
    if options.json {
        site::print_json(problems.iter().map(site::json))?;
    } else {
        site::print(&problems);
    }
    cfrole::mention_updates(super::TOOL.name, dir);
    site::conclude(&problems, dir, Exit::Failed)?;

    if let Some(output) = &options.output_dir {
        write_files(&site, &hosts, output)
            .map_err(|error| Fail::new(Exit::Failed, format!("cannot write to {}", output.display())).because(error))?;
    }
    stderr_line(&format!("cfrun: no errors for {}", counted(count, "host")));
    Ok(Exit::Done)
}

/// The listed host with this full or short name.
fn find(name: &str, listed: &[String]) -> Result<String, Fail> {
    find_listed(name, listed).cloned().ok_or_else(|| {
        let fail = Fail::usage(format!("{name} is not the name of one host in cfrun.hosts"));
        match did_you_mean(name.as_bytes(), listed.iter().map(String::as_str)) {
            Some(hint) => fail.hint(hint),
            None => fail,
        }
    })
}

fn write_files(site: &Site, hosts: &[String], output: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(output)?;
    // Files of an earlier run would pass for those of this site.
    if fs::read_dir(output)?.next().is_some() {
        return Err(io::ErrorKind::DirectoryNotEmpty.into());
    }
    hosts.iter().try_for_each(|host| site.write_files(host, output))
}

/// `--explain`: prints the value or golden file `name` for each host. A line names its host only if there are several hosts, and its
/// path only if that differs from `name`.
fn explain(site: &Site, name: &str, hosts: &[String]) -> Result<Exit, Fail> {
    let mut out = Out::stdout();
    let mut is_found = false;
    for host in hosts {
        let values = site.explain(name, host).map_err(|errors| {
            site::print_errors(&errors);
            Fail::new(Exit::Failed, format!("the values of {host} have errors"))
        })?;
        for (path, text, source) in values {
            let host = if hosts.len() > 1 {
                format!("{host}: ")
            } else {
                String::new()
            };
            let path = if path == name {
                String::new()
            } else {
                format!("{path} = ")
            };
            out.line(harmless(format!("{host}{path}{text}   {source}").as_bytes()))
                .map_err(|error| Fail::new(Exit::Failed, "cannot write").because(error))?;
            is_found = true;
        }
    }

    if is_found {
        return Ok(Exit::Done);
    }
    if name.starts_with('/') {
        return Err(Fail::new(Exit::Failed, format!("no golden file for {name}")));
    }

    let fail = Fail::new(Exit::Failed, format!("no value named {name}"));
    Err(fail
        .hint("'cfagent --explain' on a host knows its variables, and the values of classes that only it can evaluate"))
}
