//! Choice 3 of the menu: remove clients.
//!
//! A client is removed from the master, and then *cleaned* over ssh: it loses its policy and its cfservd. A client with a *fault*, which
//! is a failed login or script, cannot be cleaned.

use std::net::IpAddr;

use dsau_base::diag::Exit;
use dsau_base::sys::{DeferredSignals, Paths};
use dsau_base::text::same_host;
use dsau_master::UnlistedKey;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;

use super::add::add_again;
use crate::clients::{departure, leftovers, logs, reports, retry_list};
use crate::cluster::lookup;
use crate::context::{Environment, Wizard};
use crate::dialog::prompt::Prompt;
use crate::dialog::question;
use crate::error::{ClientError, WizardError, first_failure};
use crate::names::{self, NameService, ResolvedHost, refuse_ambiguous};
use crate::remote::fleet::{Fleet, Member, addresses};
use crate::remote::{client, logins};
use crate::role;
use crate::site::answers::{Action, Answers};
use crate::site::current_config::{CurrentConfig, managed_name};
use crate::site::package_settings::package_of;
use crate::site::trust::Trust;
use crate::site::{policy, staging};
use crate::transaction::commit::transact;
use crate::transaction::journal::Journal;
use crate::transaction::journal_copy;
use crate::transaction::record::record;

/// What happens to a client that cannot be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfUnreachable {
    /// It stays a client.
    Keep,
    /// The administrator decides.
    Ask,
    /// It is removed from the master only.
    Remove,
}

/// Removes clients from the master, which revokes their keys, and then cleans them.
pub(crate) fn remove(
    wizard: &mut Wizard<'_>,
    names: &[String],
    unreachable: IfUnreachable,
) -> Result<Exit, WizardError> {
    let (site, master) = role::require_master(wizard.env())?;
    let members = leaving(wizard.paths, wizard.names, names, &site, &master)?;
    let mut fleet = Fleet::new(wizard.remote, members);
    logins::follow_moves(wizard.paths, wizard.remote, &site.clients);
    fleet.run(|member| client::probe(&member.host.name));

    // A client that has failed the probe may have to stay a client.
    let mut staying = Fleet::new(wizard.remote, Vec::new());
    for member in std::mem::take(&mut fleet.members) {
        let is_removed = may_remove(wizard.paths, wizard.remote, wizard.dialog, &member, unreachable)?;
        if is_removed {
            fleet.members.push(member);
        } else {
            staying.members.push(member);
        }
    }
    if fleet.members.is_empty() {
        return Ok(staying.exit());
    }

    let failed_in_probe: Vec<_> = fleet.failed().map(|(member, _)| member.host.name.clone()).collect();
    let deferred_signals = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
    let client_names: Vec<_> = fleet.members.iter().map(|member| member.host.name.clone()).collect();
    let known_secrets = leftovers::known_secrets(wizard.paths, &client_names);
    let run_answers = Answers {
        action: Action::Remove,
        policy_host: Some(master.name.clone()),
        clients: client_names.clone(),
        package: None,
    };
    let mut journal = Journal::new(Some(run_answers), client_names.clone(), site.running.is_some());
    journal_copy::name_members(wizard.paths, wizard.names, &mut journal)?;

    let env = wizard.env();
    let keys = addresses(&fleet);
    let stops_server = false;
    let done = transact(
        env,
        wizard.dialog,
        &wizard.options,
        &journal,
        &keys,
        stops_server,
        |dialog| {
            revoke(env, dialog, &master, &fleet)?;
            departure::unconfigure(env.paths, env.names, dialog, &master, &mut fleet)
        },
    );
    deferred_signals.release();
    if matches!(done, Err(WizardError::RolledBack(_))) {
        // The rollback has restored the master's files, but clients may have been cleaned already. So they are configured again.
        let _ = add_again(wizard, &client_names);
    }
    done?;

    departure::report_removed(wizard.env(), wizard.dialog, &fleet)?;
    for line in &known_secrets {
        wizard.dialog.line(line)?;
    }
    retry_list::drop_retries(wizard.env(), wizard.dialog, &client_names)?;
    reports::retire_reports(wizard.paths, &client_names)?;

    let log_exit = logs::follow_removal(wizard.env(), wizard.dialog, &client_names)?;
    // A client that could not be cleaned fails the command, unless that was to be expected after the probe.
    let is_expected = |member: &Member, fault: &ClientError| {
        if !failed_in_probe.contains(&member.host.name) {
            return false;
        }
        // Either the administrator has agreed to leave the client as it is, or the machine seems to be gone.
        let was_confirmed = unreachable == IfUnreachable::Ask;
        was_confirmed || !is_still_there(wizard.remote, member, fault)
    };
    let has_unexpected_fault = fleet.failed().any(|(member, fault)| !is_expected(member, fault));
    let exit = if has_unexpected_fault { Exit::Failed } else { log_exit };
    Ok(first_failure(exit, staying.exit()))
}

/// The addresses of a name, or else those from which its host has reported.
fn addresses_of(
    paths: &Paths,
    resolver: &dyn NameService,
    name: &str,
    site: &CurrentConfig,
    master: &ResolvedHost,
) -> Vec<IpAddr> {
    let addresses = resolver.addresses(name);
    if addresses.is_empty() {
        return reports::reported_addresses(paths, resolver, name, site, master);
    }
    addresses
}

/// The full name of a managed client, or of a host whose line was deleted by hand and whose key is still trusted. Fails if revoking that
/// key would lock a listed client out.
pub(crate) fn removable_name(
    paths: &Paths,
    resolver: &dyn NameService,
    typed: &str,
    site: &CurrentConfig,
    master: &ResolvedHost,
) -> Result<Option<String>, WizardError> {
    if let Some(name) = managed_name(site, typed) {
        return Ok(Some(name));
    }
    if same_host(typed, &master.name) {
        return Ok(None);
    }

    let name = Trust::read(paths)
        .name_like(typed)
        .or_else(|| Some(names::find(resolver, typed, false).ok()?.name))
        .unwrap_or_else(|| typed.to_ascii_lowercase());
    let addresses = |name: &str| addresses_of(paths, resolver, name, site, master);
    let Some(UnlistedKey { name, new_name }) = UnlistedKey::find(paths, &name, &site.clients, &addresses) else {
        return Ok(None);
    };
    match new_name {
        Some(new) => Err(WizardError::KeyInUse { old: name, new }),
        None => Ok(Some(name)),
    }
}

/// Resolves the clients that are to be removed. Fails if a name has no [`removable_name`].
fn leaving(
    paths: &Paths,
    resolver: &dyn NameService,
    names: &[String],
    site: &CurrentConfig,
    master: &ResolvedHost,
) -> Result<Vec<Member>, WizardError> {
    let mut members: Vec<Member> = Vec::new();
    for typed in names {
        refuse_ambiguous(typed, site.hosts())?;
        let name = removable_name(paths, resolver, typed, site, master)?;
        let name = name.ok_or_else(|| WizardError::NotClient(typed.clone()))?;
        if name == master.name {
            return Err(WizardError::MasterItself(name));
        }
        if package_of(paths, master).is_some() && lookup::is_node(paths, resolver, &name) {
            return Err(WizardError::ClusterMember(name));
        }

        let addresses = addresses_of(paths, resolver, &name, site, master);
        if members.iter().all(|member| member.host.name != name) {
            members.push(Member::new(ResolvedHost { name, addresses }, true));
        }
    }
    Ok(members)
}

/// Whether the fault of a client shows that the machine still exists: a script has failed there, or the user or password was refused.
fn is_still_there(remote: &dyn ScriptRunner, member: &Member, fault: &ClientError) -> bool {
    match fault {
        // A refused login counts only if a user was named for the client, because that name may be mistyped.
        ClientError::Unreachable(_) => fault.needs_login() && remote.user(&member.host.name).is_some(),
        _ => fault.is_sudo() || matches!(fault, ClientError::Step { .. }),
    }
}

/// Decides whether a client is removed from the master. One without a fault always is. For the others, `unreachable` decides, and the
/// administrator is told about the fault.
fn may_remove(
    paths: &Paths,
    remote: &dyn ScriptRunner,
    dialog: &mut dyn Dialog,
    member: &Member,
    unreachable: IfUnreachable,
) -> Result<bool, WizardError> {
    let Some(fault) = &member.fault else {
        return Ok(true);
    };
    let name = &member.host.name;

    dialog.say(&format!("{name} cannot be configured: {fault}."))?;
    let is_removed = match unreachable {
        IfUnreachable::Keep => false,
        IfUnreachable::Ask => dialog.ask_yes(&question::REMOVE_HERE)?,
        IfUnreachable::Remove if !is_still_there(remote, member, fault) => true,
        // The machine exists and should be cleaned, so it stays a client. The exception is a failed script on a site with staging, because
        // there the removal cuts the client off from its private files.
        IfUnreachable::Remove => matches!(fault, ClientError::Step { .. }) && staging::staged_master(paths).is_some(),
    };
    if !is_removed {
        let advice = match unreachable {
            IfUnreachable::Remove => " Choice 3 of the menu can remove it from the master only.",
            IfUnreachable::Keep | IfUnreachable::Ask => "",
        };
        dialog.say(&format!("The client {name} has not been removed.{advice}"))?;
    }
    Ok(is_removed)
}

/// Removes the clients from the master: their trusted keys, and their lines in the policy files.
fn revoke(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    master: &ResolvedHost,
    fleet: &Fleet<'_>,
) -> Result<(), WizardError> {
    let mut trust = Trust::read(env.paths);
    for Member { host, .. } in &fleet.members {
        if host.addresses.is_empty() && !trust.has_name(&host.name) {
            dialog.note(&format!(
                "The name {} no longer resolves: remove its key from {} by hand.",
                host.name,
                env.paths.ppkeys().display()
            ));
        }
        trust.remove(host)?;
    }

    let names: Vec<&str> = fleet.members.iter().map(|member| member.host.name.as_str()).collect();
    policy::remove_from_policy(env.paths, master, &names)?;
    record(env, master)
}
