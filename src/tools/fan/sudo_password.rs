//! The password for `--sudo`. It is asked for only if a host needs one that the script of this command has not been given yet.

use std::sync::Arc;

use super::targets::Targets;
use super::{cannot_run, password_keeper, password_prompt};
use dsau_base::diag::Fail;
use dsau_base::hosts::Host;
use dsau_fanout::fan::logins::SudoUse;
use dsau_fanout::fan::{CommandWrapper, Input, OnDisconnect, Spool, State, StopSignals};

/// The place of the password for [`password_keeper`]. Each master has a place of its own, so its password reaches no other host.
const HOSTS: &str = "hosts";

/// Empty if no host needs a password, or nobody can be asked.
pub fn for_hosts(targets: &Targets, gateways: &[Host], stop: &StopSignals) -> Result<Vec<u8>, Fail> {
    if password_prompt::terminal().is_err() {
        return Ok(Vec::new());
    }

    targets.choose_logins(gateways, stop, SudoUse::WithPassword)?;
    let known = password_keeper::recall(HOSTS);
    if is_accepted(&known, targets, gateways, stop).map_err(cannot_run)? {
        return Ok(known);
    }
    if stop.signal().is_some() {
        return Err(Fail::silent(super::INTERRUPTED));
    }

    let password = password_prompt::ask_for_sudo()?;
    if !password.is_empty() {
        password_keeper::remember(HOSTS, &password);
    }
    Ok(password)
}

/// Whether sudo runs a command with this password, which may be empty, on some host, and refuses it on none.
fn is_accepted(password: &[u8], targets: &Targets, gateways: &[Host], stop: &StopSignals) -> std::io::Result<bool> {
    let wrapper = CommandWrapper {
        sudo: Some(password.into()),
        ..CommandWrapper::default()
    };
    let mut spool = Spool::in_memory()?;
    let sizes = wrapper.payload(&["true".into()], &mut spool)?;
    let input = Input::Spool(Arc::new(spool));
    let command = wrapper.receive(&sizes, "", 0, OnDisconnect::Continue, None).into();
    let jobs: Vec<_> = targets
        .hosts
        .iter()
        .map(|host| targets.job(host, &command, input.clone()))
        .collect();

    let mut statuses = Vec::new();
    for report in targets.prober(gateways, stop, SudoUse::WithPassword).run(&jobs)? {
        if let State::Exited(status) = report.state {
            statuses.push(status);
        }
    }
    Ok(!statuses.is_empty() && statuses.iter().all(|status| *status == 0))
}
