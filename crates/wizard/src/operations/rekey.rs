//! Choice 4 of the menu: new keys for the master and all clients.
//!
//! All systems first create their next key pair, beside the current one. Only if every system succeeds do they all switch to it, each
//! client in one step. A client that becomes unreachable meanwhile is reported and left to `--retry`, which exchanges keys over ssh.

use std::collections::HashMap;
use std::fs;
use std::io;

use dsau_base::diag::Exit;
use dsau_base::sys::{DeferredSignals, Paths};
use dsau_base::text::counted;
use dsau_setup::backup::Backups;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;
use dsau_transfer::keys::{KeyStore, PrivateKey, PublicKey};

use crate::clients::{links, logs, managed_jumps};
use crate::clients::{resolve, retry_list};
use crate::cluster::requirements::require_members;
use crate::cluster::shared_files;
use crate::context::Environment;
use crate::csync::TrustedKeys;
use crate::dialog::prompt::Prompt;
use crate::dialog::text;
use crate::error::WizardError;
use crate::names::{NameService, ResolvedHost};
use crate::remote::fleet::{self, Fleet};
use crate::remote::route_steps;
use crate::remote::{client, logins};
use crate::role;
use crate::site::answers::{Action, Answers};
use crate::site::package_settings::package_of;
use crate::site::trust::Trust;
use crate::site::{local, staging};
use crate::transaction::commit::log_change;
use crate::transaction::journal::{Journal, OpenRun};
use crate::transaction::journal_copy;
use dsau_logs::setup::Visit;

pub(crate) fn new_keys(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<Exit, WizardError> {
    let (site, master) = role::require_master(env)?;
    let list = env.paths.master().join("inputs/cfrun.hosts");
    if !list.exists() {
        return Err(WizardError::NoClientList(list));
    }
    if package_of(env.paths, &master).is_some() {
        // All members share the master's key, so all of them must be up.
        require_members(env)?;
    }

    let (members, unusable) = resolve::resolve_all(env, dialog, &site.clients, &master, &site.clients)?;
    let mut fleet = Fleet::new(env.remote, members);
    logins::follow_moves(env.paths, env.remote, &site.clients);
    fleet.run(|member| client::probe(&member.host.name));
    all_or_none(env.names, env.remote, dialog, &fleet, unusable.len())?;

    let deferred_signals = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
    dialog.note(&format!("\n{}", text::KEYS_MADE));
    let run_answers = Answers {
        action: Action::Keys,
        policy_host: Some(master.name.clone()),
        clients: Vec::new(),
        package: None,
    };
    let mut journal = Journal::new(Some(run_answers), fleet.succeeded_names(), site.running.is_some());
    journal_copy::name_members(env.paths, env.names, &mut journal)?;
    journal.store(env.paths)?;
    fleet.run(|member| client::stage_key(&member.host.name));

    let store = KeyStore::at(env.paths.ppkeys());
    let own_key = discard_next_key(env.paths).and_then(|()| Ok(KeyStore::create(&store.dir().join("next"))?));
    journal.switching = true;
    // The point of no return: if all clients and the master have a next key, the journal records that the switch has begun.
    let ready = all_or_none(env.names, env.remote, dialog, &fleet, 0)
        .and(own_key)
        .and_then(|_| journal.store(env.paths))
        // After a failover, the next master must be able to finish the switch.
        .and_then(|()| journal_copy::copy_next_keys(env.paths, env.remote, &journal));
    if let Err(error) = ready {
        drop_next_keys(env.paths, env.remote, &journal.touched)?;
        return Err(error);
    }
    log_change(&journal);
    dialog.note(text::KEYS_SENT);

    let run = OpenRun {
        journal,
        backups: Backups::at(env.paths.backups()),
        is_copy: false,
    };
    let exit = switch(env, dialog, &run, &master, &mut fleet);
    deferred_signals.release();
    exit
}

/// Continues a run that was interrupted while systems switched to new keys.
pub(super) fn finish_keys(env: Environment<'_>, dialog: &mut dyn Dialog, run: &OpenRun) -> Result<Exit, WizardError> {
    let (site, master) = role::require_master(env)?;
    let (members, unusable) = resolve::resolve_all(env, dialog, &run.journal.touched, &master, &site.clients)?;
    let mut fleet = Fleet::new(env.remote, members);
    logins::follow_moves(env.paths, env.remote, &site.clients);
    let deferred_signals = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
    if run.is_copy {
        journal_copy::take_next_keys(env.paths)?;
    }

    let exit = switch(env, dialog, run, &master, &mut fleet);
    deferred_signals.release();
    match exit {
        Ok(Exit::Done) if !unusable.is_empty() => Ok(Exit::Failed),
        other => other,
    }
}

/// Fails if any client cannot take part, and reports each failure. `unresolved`: the number of clients that are not even in `fleet`.
fn all_or_none(
    names: &dyn NameService,
    remote: &dyn ScriptRunner,
    dialog: &mut dyn Dialog,
    fleet: &Fleet<'_>,
    unresolved: usize,
) -> Result<(), WizardError> {
    let not_ready = fleet.failed().count() + unresolved;
    if not_ready == 0 {
        return Ok(());
    }
    for (member, fault) in fleet.failed() {
        let name = &member.host.name;
        dialog.note(&format!("{name} cannot be updated: {fault}."));
        if let Some(hint) = fault.hint(&logins::with_login(names, remote, name)) {
            dialog.note(&hint);
        }
    }
    Err(WizardError::ClientsNotReady(not_ready))
}

/// Switches all systems that have not switched yet. If the master fails, the journal stays and the next run continues.
fn switch(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    run: &OpenRun,
    master: &ResolvedHost,
    fleet: &mut Fleet<'_>,
) -> Result<Exit, WizardError> {
    use_next_keys(env, dialog, master, fleet).map_err(|cause| WizardError::PartialRekey(Box::new(cause)))?;
    journal_copy::end_run(env, run)?;

    let mut failed = Vec::new();
    for (member, fault) in fleet.failed() {
        failed.push(member.host.name.clone());
        let name = &member.host.name;
        dialog.note(&format!(
            "The client {name} became unreachable while its key was being changed: {fault}."
        ));
    }

    if !failed.is_empty() {
        let no_run = false;
        retry_list::add_retries(env.paths, env.remote, &failed, no_run)?;
        dialog.say(text::KEYS_RETRY)?;
    }

    let done = fleet.succeeded().count();
    dialog.say(&format!(
        "New keys are in use on the master server and on {}.",
        counted(done, "managed client")
    ))?;
    Ok(fleet.exit())
}

/// Switches the clients and then the master to their next keys, and has the master trust the new keys of the clients.
fn use_next_keys(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    master: &ResolvedHost,
    fleet: &mut Fleet<'_>,
) -> Result<(), WizardError> {
    let store = KeyStore::at(env.paths.ppkeys());
    let key = next_key(&store)?;
    fleet.run_and_store(
        |member| Ok(client::switch_key(&member.host.name, master, &key)),
        |member, key| member.key = Some(key),
    );

    let next = store.dir().join("next.priv");
    // If the next key is missing, an interrupted run has activated it already.
    match fs::rename(&next, store.dir().join("localhost.priv")) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            return Err(WizardError::io(format!("cannot activate {}", next.display()))(e));
        }
        _ => {}
    }
    discard_next_key(env.paths)?;
    local::ensure_own_key(&store, &master.addresses)?;

    let mut trust = Trust::read(env.paths);
    for member in &fleet.members {
        if let Some(key) = &member.key {
            trust.add(&member.host, key)?;
        }
    }
    staging::publish_settings(env.paths)?;
    replace_link_keys(env, dialog, master, fleet)?;
    if let Some(package) = package_of(env.paths, master) {
        // A member that takes over compares its key with the one in the copy on the package's file system. So that copy gets the new key
        // before the members do.
        let mut keys = TrustedKeys::on_package(env.paths, &env.paths.at(&package.mount_point));
        keys.publish()
            .map_err(WizardError::io("cannot copy the trusted keys for the next master"))?;
        shared_files::renew_member_keys(env, dialog)?;
    }
    local::service(env.paths, "restart")
}

/// Gives the logins of the clients on the route ssh new keys too.
fn replace_link_keys(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    master: &ResolvedHost,
    fleet: &mut Fleet<'_>,
) -> Result<(), WizardError> {
    let earlier = links::records(env.paths, &fleet.succeeded_names());
    let mut surveys = HashMap::new();
    fleet.run_optional(
        |member| {
            Ok(earlier
                .contains_key(&member.host.name)
                .then(|| route_steps::survey(&member.host.name)))
        },
        |member, survey| drop(surveys.insert(member.host.name.clone(), survey)),
    );
    links::establish(env, master, fleet, &surveys, links::Keys::Replaced)?;
    let clients = fleet.succeeded_names();
    managed_jumps::move_keys(env, &clients, &clients, &surveys)?;

    // The log collector has a copy of the keys for jump hosts. It reports its failures, which `--retry` repairs.
    if earlier.values().any(|link| !link.jumps.is_empty()) {
        logs::follow(env, dialog, Visit::Named(&[]))?;
    }
    managed_jumps::revoke_unused(env, dialog, &earlier);
    Ok(())
}

/// The next key of the master, or the current one if it has switched already.
fn next_key(store: &KeyStore) -> Result<PublicKey, WizardError> {
    let file = store.dir().join("next.priv");
    let failed = |e| WizardError::io(format!("cannot read {}", file.display()))(e);
    match fs::read(&file) {
        Ok(pem) => {
            let key = PrivateKey::from_pem(&pem);
            Ok(key.ok_or_else(|| failed(io::ErrorKind::InvalidData.into()))?.public())
        }
        // Already switched.
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(store.load_local()?.public()),
        Err(e) => Err(failed(e)),
    }
}

/// Removes the next key pair of the master.
pub(super) fn discard_next_key(paths: &Paths) -> Result<(), WizardError> {
    for end in ["priv", "pub"] {
        local::remove(&paths.ppkeys().join(format!("next.{end}")))?;
    }
    Ok(())
}

/// Removes next key pairs that are not in use.
pub(super) fn drop_next_keys(paths: &Paths, remote: &dyn ScriptRunner, clients: &[String]) -> Result<(), WizardError> {
    // A pair left on an unreachable client is harmless; the next change of keys replaces it.
    fleet::named(remote, clients).run(|member| client::unstage_key(&member.host.name));
    discard_next_key(paths)?;
    Journal::remove(paths).map_err(WizardError::io("cannot remove the journal"))
}
