//! Tells the collector on this machine about the hosts and groups of csync, after anything that can change them.
//!
//! The collector is clogd, and the store is its log directory. A text log is a plain file that clog_tail follows on a host.

use std::io;

use super::logins::Logins;
use crate::tools::fan::targets::{SystemSources, policy_groups};
use dsau_base::diag::stderr_line;
use dsau_base::hosts;
use dsau_base::sys::Paths;
use dsau_logs::setup::{SetupError, Wizard};
use dsau_logs::store::Store;
use dsau_setup::dialog::ReplayDialog;
use dsau_setup::remote::{ScriptRunner, SshRemote};
use dsau_wizard::{log_site, log_store, package_log_dir};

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
}

/// Stores the copy of the hosts and groups.
pub(super) fn publish(paths: &Paths, store: &Store) -> Result<(), dsau_logs::Error> {
    let mut site = match log_site(paths) {
        // cfrun.hosts is invalid. The tools of csync report that, and the store keeps its last valid copy.
        Err(_) if paths.cfrun_hosts().exists() => return Ok(()),
        site => site.unwrap_or_default(),
    };
    site.groups = policy_groups(paths);
    store.save_site(&site)
}
