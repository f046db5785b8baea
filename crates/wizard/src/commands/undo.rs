//! `--undo`: restores the files of a backup and starts or stops cfservd accordingly.
//!
//! The current files are saved first, so that the next `--undo` reverts this one.

use dsau_base::diag::Exit;
use dsau_base::hosts::CfrunHosts;
use dsau_base::sys::{DeferredSignals, Paths};
use dsau_base::text::read_file;
use dsau_setup::backup::{Backups, SavedFile, is_version};
use dsau_setup::dialog::Dialog;
use dsau_transfer::keys::{KeyStore, PublicKey};

use crate::clients::{departure, logs, reports, retry_list};
use crate::cluster::requirements::{refuse_beside_package, require_owner};
use crate::context::{Environment, Wizard};
use crate::dialog::prompt::Prompt;
use crate::dialog::question;
use crate::error::{WizardError, first_failure};
use crate::names::{NameService, own_name};
use crate::operations::add::add_again;
use crate::operations::recover::recover;
use crate::remote::fleet::{self, Fleet, addresses};
use crate::remote::{client, logins};
use crate::role;
use crate::site::current_config::{CurrentConfig, value};
use crate::site::trust::{self, KEY_PREFIX, Trust};
use crate::site::{examples, local, roaming, staging};
use crate::this_node::{THIS_HOST, ThisNode};
use crate::transaction::commit::transact;
use crate::transaction::journal::Journal;

/// The name of the newest backup on the command line.
const NEWEST: &str = "newest";

/// A client that has another name in the backup. It stays a client.
struct Rename {
    from: String,
    to: String,
}

impl Wizard<'_> {
    /// Lists the backups, the newest first.
    pub fn backups(&mut self) -> Result<Exit, WizardError> {
        require_owner(self.env())?;
        let backups = Backups::at(self.paths.backups());
        let failed = || WizardError::io(format!("cannot read {}", backups.dir().display()));
        for version in backups.versions().map_err(failed())? {
            let created = local_time(backups.created(version.as_deref()).map_err(failed())?);
            let files = match backups.read(version.as_deref()) {
                Ok(saved) => format!("{} files", saved.iter().filter(|saved| saved.content.is_some()).count()),
                Err(error) => format!("unusable: {error}"),
            };
            let name = version.as_deref().unwrap_or(NEWEST);
            self.dialog.line(&format!("{name:<20} {created}  {files}"))?;
        }
        Ok(Exit::Done)
    }

    /// Restores a backup; `None`: the newest. After an error everything is as before.
    pub fn undo(&mut self, version: Option<&str>) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let recovery_exit = recover(self)?;
        require_owner(self.env())?;
        refuse_beside_package(self.paths, self.names, "restoring a backup")?;

        let version = version.filter(|name| *name != NEWEST);
        let backups = Backups::at(self.paths.backups());
        let known = backups
            .versions()
            .map_err(WizardError::io(format!("cannot read {}", backups.dir().display())))?;
        let wanted = version.map(str::to_string);
        if version.is_some_and(|name| !is_version(name)) || !known.contains(&wanted) {
            return Err(wanted.map_or(WizardError::NoBackup, WizardError::UnknownBackup));
        }

        let saved = backups
            .read(version)
            .map_err(WizardError::io("the backup cannot be used"))?;
        let site = CurrentConfig::read(self.paths)?;
        let saved_clients = clients_in_backup(&saved)?;
        // The clients that the restored list of hosts drops and brings back.
        let without = |all: &[String], some: &[String]| -> Vec<String> {
            all.iter().filter(|name| !some.contains(name)).cloned().collect()
        };
        let mut leaving = without(&site.clients, &saved_clients);
        let mut returning = without(&saved_clients, &site.clients);
        let renames = take_renames(self.env(), &saved, &mut leaving, &mut returning);
        refuse_other_master(self.paths, self.names, &saved)?;

        let created = backups
            .created(version)
            .map_err(WizardError::io("the backup cannot be used"))?;
        for line in consequences(&local_time(created), &saved, &leaving, &returning, &renames) {
            self.dialog.say(&line)?;
        }

        // Without a terminal there is nobody to ask, and the option itself is the confirmation.
        if self.dialog.is_answered() && !self.dialog.ask_yes(&question::UNDO)? {
            self.dialog.say("Nothing was changed.")?;
            return Ok(recovery_exit);
        }

        logins::follow_moves(self.paths, self.remote, &leaving);
        if !self.confirm_sudo(&leaving)? {
            return Ok(Exit::Failed);
        }

        let deferred_signals = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
        let mut touched = leaving.clone();
        touched.extend(
            renames
                .iter()
                .flat_map(|rename| [rename.from.clone(), rename.to.clone()]),
        );
        let journal = Journal::new(None, touched, site.running.is_some());
        // The addresses whose key files may change, and are therefore saved first: those in the backup, and those of leaving clients.
        let mut keys: Vec<_> = saved
            .iter()
            .filter_map(|saved| saved.name.strip_prefix(KEY_PREFIX)?.parse().ok())
            .collect();
        let mut fleet = fleet::named(self.remote, &leaving);
        for member in &mut fleet.members {
            member.host.addresses = self.names.addresses(&member.host.name);
        }
        keys.extend(addresses(&fleet));

        let env = self.env();
        let stops_server = true;
        let done = transact(
            env,
            self.dialog,
            &self.options,
            &journal,
            &keys,
            stops_server,
            |dialog| put_back(env, dialog, &saved, &site, &renames, &mut fleet),
        );
        deferred_signals.release();
        if let Err(error) = done {
            if matches!(error, WizardError::RolledBack(_)) && !leaving.is_empty() {
                // The rollback has restored the files; this configures the dropped clients again.
                let _ = add_again(self, &leaving);
            }
            return Err(error);
        }

        retry_list::drop_retries(self.env(), self.dialog, &leaving)?;
        // The returning clients may never have had the policy, so their retry does not apply it.
        let no_run = true;
        retry_list::add_retries(self.paths, self.remote, &returning, no_run)?;
        reports::retire_reports(self.paths, &leaving)?;
        for line in report(&fleet, &returning) {
            self.dialog.say(&line)?;
        }
        if staging::staged_master(self.paths).is_some() {
            self.dialog
                .say("With staging enabled, clients keep their policy until the next push: run cfrun.")?;
        }

        let mut log_exit = Exit::Done;
        for Rename { from, to } in &renames {
            reports::retire_reports(self.paths, std::slice::from_ref(from))?;
            log_exit = first_failure(log_exit, logs::follow_rename(self.env(), self.dialog, from, to)?);
        }
        if renames.is_empty() {
            log_exit = logs::follow_restore(self.env(), self.dialog)?;
        }
        Ok(first_failure(first_failure(fleet.exit(), log_exit), recovery_exit))
    }

    /// Tries sudo on those clients that need it, so that its password is asked for while Control-C still works. Reports the first client
    /// on which sudo fails, and returns whether it has failed on none.
    fn confirm_sudo(&mut self, clients: &[String]) -> Result<bool, WizardError> {
        let mut with_sudo = clients.to_vec();
        with_sudo.retain(|name| self.remote.login(name).user.is_some());
        let mut fleet = fleet::named(self.remote, &with_sudo);
        fleet.run(|member| client::probe(&member.host.name));
        if let Some((member, fault)) = fleet.failed().find(|(_, fault)| fault.is_sudo()) {
            let name = &member.host.name;
            self.dialog
                .say(&format!("{name} cannot be configured: {fault}. Nothing was changed."))?;
            return Ok(false);
        }
        Ok(true)
    }
}

/// Takes the pairs of names that are one client out of `leaving` and `returning`. The backup must show that by their key.
fn take_renames(
    env: Environment<'_>,
    saved: &[SavedFile],
    leaving: &mut Vec<String>,
    returning: &mut Vec<String>,
) -> Vec<Rename> {
    let store = KeyStore::at(env.paths.ppkeys());
    let file = |suffix: String| {
        saved
            .iter()
            .find(|file| file.name.strip_prefix(KEY_PREFIX) == Some(&suffix))
    };
    let key_in = |file: &SavedFile| PublicKey::from_pem(&file.content.as_ref()?.1);
    let had_key_of = |to: &str, from: &str| {
        // A backup has an entry for the key of each host of its run, even if there was no such file.
        let (Some(named), Some(_)) = (file(format!("@{to}")), file(format!("@{from}"))) else {
            return false;
        };
        let addresses = env.names.addresses(from);
        let by_address = || addresses.iter().find_map(|address| key_in(file(address.to_string())?));
        let old_key = key_in(named).or_else(by_address);
        old_key.is_some() && old_key == store.key_of(from, &addresses)
    };

    let mut renames = Vec::new();
    for from in std::mem::take(leaving) {
        match returning.iter().position(|to| had_key_of(to, &from)) {
            Some(index) => renames.push(Rename {
                from,
                to: returning.remove(index),
            }),
            None => leaving.push(from),
        }
    }
    renames
}

/// Refuses a backup whose policy names a master other than this system, such as a cluster package that has been deleted since. With that
/// policy, clients would ask an address that nobody has.
fn refuse_other_master(paths: &Paths, names: &dyn NameService, saved: &[SavedFile]) -> Result<(), WizardError> {
    let Some((_, text)) = saved
        .iter()
        .find(|saved| saved.name == "update.conf")
        .and_then(|saved| saved.content.as_ref())
    else {
        return Ok(());
    };
    let Some(policy) = value(text, "policyhost") else {
        return Ok(());
    };

    match role::own_master(paths, names, Some(&policy)) {
        Ok(_) => Ok(()),
        Err(_) => Err(WizardError::PolicyForOtherMaster {
            master: policy,
            this_system: own_name(names)?,
        }),
    }
}

/// Ends management of the clients that are not in the backup, then restores the files.
fn put_back(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    saved: &[SavedFile],
    site: &CurrentConfig,
    renames: &[Rename],
    fleet: &mut Fleet<'_>,
) -> Result<(), WizardError> {
    if let Some(policy_host) = site.policy_host.as_deref()
        && !fleet.members.is_empty()
    {
        let master = role::own_master(env.paths, env.names, Some(policy_host))?;
        departure::unconfigure(env.paths, env.names, dialog, &master, fleet)?;
    }

    let mut trust = Trust::read(env.paths);
    let was_roaming = trust::is_roaming(env.paths);
    let own_addresses = env.names.interfaces();
    for member in &fleet.members {
        // The master may be listed as a client too, and must keep trusting itself.
        let is_master = member
            .host
            .addresses
            .iter()
            .any(|address| own_addresses.contains(address));
        if !is_master {
            trust.remove(&member.host)?;
        }
    }

    let needed_key_files = trust.needed_files(&site.clients);
    for saved in saved {
        // A key that exists both in the backup and now is not restored, because it may have been renewed since. A key that the backup
        // lacks is removed, unless a client still needs it.
        let is_current_key = saved.name.starts_with(KEY_PREFIX) && saved.content.is_some() && saved.path.exists();
        if is_current_key || needed_key_files.contains(&saved.path) {
            continue;
        }
        saved.put_back().map_err(WizardError::io("cannot restore a file"))?;
    }

    for Rename { from, to } in renames {
        trust.copy_name(from, to)?;
        trust.remove_name(from)?;
    }

    staging::follow_restore(env.paths)?;
    // If this system was a master and still is one, roaming stays as it was before the restore.
    if site.policy_host.is_some() && env.paths.master().join("inputs/cfrun.hosts").exists() {
        roaming::set_roaming(env.paths, was_roaming)?;
    }
    if CurrentConfig::read(env.paths)?.policy_host.is_none() {
        examples::remove_prepared(env.paths)?;
        if let Err(error) = client::stop_schedule(THIS_HOST).run(&ThisNode::new(env.host, env.paths)) {
            dialog.note(&format!("On this system, {error}."));
        }
    }

    // An empty policy directory is removed, because it would make cfservd take this system for a master.
    if std::fs::remove_dir(env.paths.master().join("inputs")).is_ok() {
        dialog.note("This system is no longer a master.");
    }

    let verb = if CurrentConfig::read(env.paths)?.at_boot {
        "restart"
    } else {
        "stop"
    };
    local::service(env.paths, verb)
}

fn local_time(time: std::time::SystemTime) -> String {
    let time = jiff::Timestamp::try_from(time).map(|time| time.to_zoned_datetime(jiff::tz::TimeZone::system()));
    time.map_or_default(|time| time.strftime("%Y-%m-%d %H:%M:%S").to_string())
}

/// The lines that tell the administrator what restoring a backup will change.
fn consequences(
    created: &str,
    saved: &[SavedFile],
    leaving: &[String],
    returning: &[String],
    renames: &[Rename],
) -> Vec<String> {
    let mut lines = vec![format!("The backup was made on {created}. Once it is restored,")];
    let is_master = saved
        .iter()
        .any(|saved| saved.name == "update.conf" && saved.content.is_some());
    if !is_master {
        lines.push("  this system is no longer a master,".to_string());
    }
    for (clients, what) in [(leaving, "no longer managed"), (returning, "managed again")] {
        match clients {
            [] => {}
            [one] => lines.push(format!("  the client {one} is {what},")),
            all => lines.push(format!("  {} clients are {what}: {},", all.len(), all.join(", "))),
        }
    }
    for Rename { from, to } in renames {
        lines.push(format!("  the client {from} is listed as {to} again,"));
    }
    lines.push("  the policy will be as it was at that time.".to_string());
    lines
}

/// The clients in the cfrun.hosts of a backup.
fn clients_in_backup(saved: &[SavedFile]) -> Result<Vec<String>, WizardError> {
    let mut clients: Vec<String> = Vec::new();
    let list = saved.iter().find(|saved| saved.name == "cfrun.hosts");
    if let Some(saved) = list
        && let Some((_, bytes)) = &saved.content
    {
        for host in CfrunHosts::parse(&saved.path, bytes, &mut |name, _| read_file(name))?.hosts {
            if !clients.contains(&host.name) {
                clients.push(host.name);
            }
        }
    }
    Ok(clients)
}

/// The report: what changed, and for which clients.
fn report(fleet: &Fleet<'_>, returning: &[String]) -> Vec<String> {
    let mut lines = vec![
        "The configuration files have been restored from the backup.".to_string(),
        "The files that were replaced have been saved as the newest backup: 'csync_wizard --undo' restores them."
            .to_string(),
    ];
    for name in fleet.succeeded_names() {
        lines.push(format!("The client {name} is no longer managed."));
    }

    for (member, fault) in fleet.failed() {
        let name = &member.host.name;
        lines.push(format!(
            "The client {name} is no longer managed, but could not be unconfigured: {fault}."
        ));
    }
    for name in returning {
        lines.push(format!(
            "The client {name} is managed again; 'csync_wizard --retry' configures it."
        ));
    }
    lines
}
