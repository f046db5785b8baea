//! Tells the collector on this machine about the hosts and groups of csync, after anything that can change them.
//!
//! The collector is clogd, and the store is its log directory. A text log is a plain file that clog_tail follows on a host. A drop-in
//! file adds text logs to the settings of clog_tail; the master can distribute one like any other file.

use std::collections::BTreeSet;
use std::{fs, io};

use super::logins::Logins;
use crate::tools::fan::targets::{SystemSources, policy_groups};
use dsau_base::diag::stderr_line;
use dsau_base::hosts::{self, HostName};
use dsau_base::sys::Paths;
use dsau_logs::query::check::{LogProblem, host_status};
use dsau_logs::settings::DROP_INS;
use dsau_logs::setup::{SetupError, Wizard};
use dsau_logs::store::{Site, Store};
use dsau_master::Master;
use dsau_setup::dialog::ReplayDialog;
use dsau_setup::remote::{ScriptRunner, SshRemote};
use dsau_wizard::{log_coverage, log_site, log_store, package_log_dir};

/// As [`refresh_with`], for a tool that has no ssh logins of its own.
pub(in crate::tools) fn refresh(program: &str, paths: &Paths) {
    if log_store(paths).is_some() {
        refresh_with(program, paths, &Logins::read(paths, SshRemote::new(None, None)));
    }
}

/// Copies the groups into the store, where users other than root can read them. If a text log is collected from a group, such as
/// `@web`, also sets it up on hosts that have joined the group. Failures are only warnings: the next call tries again.
pub(in crate::tools) fn refresh_with(program: &str, paths: &Paths, remote: &dyn ScriptRunner) {
    let is_writable = |store: &Store| nix::unistd::access(&store.config(""), nix::unistd::AccessFlags::W_OK).is_ok();
    let Some(store) = log_store(paths).filter(is_writable) else {
        return;
    };

    let mut messages = io::stderr();
    let mut wizard = Wizard {
        paths,
        remote,
        dialog: &mut ReplayDialog::new(&mut messages),
        master_dir: package_log_dir(paths),
        failures: Vec::new(),
    };

    let expand = |list: &str| {
        let mut sources = SystemSources {
            // Standard input is marked as used, so that no stored list reads from it.
            stdin_used: true,
            ..SystemSources::default()
        };
        Ok(hosts::expand_with(list, &mut sources)?.into_iter().collect())
    };
    let result = publish(paths, &store)
        .map_err(SetupError::from)
        .and_then(|()| wizard.extend_group_logs(&store, &expand));
    for error in wizard.failures.into_iter().chain(result.err()) {
        stderr_line(&format!("{program}: warning: {error}"));
    }

    // Warn of hosts whose dsau is too old for the drop-in files of clog_tail that they get.
    for name in store.site().with_drop_ins {
        let is_collecting = true;
        let problems = host_status(&store, &name, is_collecting, jiff::Timestamp::now()).problems;
        if let Some(problem) = problems
            .iter()
            .find(|problem| matches!(problem, LogProblem::DropInsIgnored))
        {
            stderr_line(&format!("{program}: warning: {name}: {problem}"));
        }
    }
}

/// Stores the copy of the hosts and groups.
pub(super) fn publish(paths: &Paths, store: &Store) -> Result<(), dsau_logs::Error> {
    let mut site = match log_site(paths) {
        // cfrun.hosts is invalid. The tools of csync report that, and the store keeps its last valid copy.
        Err(_) if paths.cfrun_hosts().exists() => return Ok(()),
        site => site.unwrap_or_default(),
    };
    site.groups = policy_groups(paths);
    site.with_drop_ins = hosts_with_drop_ins(paths, &site).unwrap_or_default();
    store.save_site(&site)
}

/// The collected hosts that get a drop-in file of clog_tail from `master_files`. An old dsau ignores such files without saying so. The
/// hosts therefore cannot be asked, and the master works the list out from their names and groups.
fn hosts_with_drop_ins(paths: &Paths, site: &Site) -> Option<BTreeSet<String>> {
    let master = Master::find(paths).ok()?;
    let has_drop_in = |dir: &fs::DirEntry| {
        let files = fs::read_dir(dir.path().join(DROP_INS.trim_start_matches('/')));
        files.is_ok_and(|mut files| files.next().is_some())
    };

    // `master_files/CLASS` has the files for the hosts of that class. Find the classes that have a drop-in file.
    let dirs = fs::read_dir(master.tree().join("master_files")).ok()?.flatten();
    let class_of = |name: &str| name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    let classes: Vec<String> = dirs
        .filter(has_drop_in)
        .map(|dir| class_of(&dir.file_name().to_string_lossy()))
        .collect();
    if classes.is_empty() {
        return None;
    }

    // A host has such a class as a member of that group, by its own name, or because the class is `all`.
    let members: BTreeSet<_> = classes
        .iter()
        .filter_map(|class| site.groups.get(class)?.as_ref().ok())
        .flatten()
        .collect();
    // This maps the name of each client in cfrun.hosts to its name in the store.
    let mut hosts = log_coverage(paths).listed;
    hosts.retain(|client, _| {
        let own_classes = ["all", client.as_str(), HostName::new(client).short()];
        members.contains(client) || own_classes.iter().any(|name| classes.contains(&class_of(name)))
    });
    Some(hosts.into_values().collect())
}
