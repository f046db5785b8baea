//! `--rename`: lists a client under another name. It keeps its key, its revisions and, as an alias, its old name.

use std::fs;
use std::net::IpAddr;

use dsau_base::diag::Exit;
use dsau_base::hosts::CfrunHostsFile;

use crate::clients::{logs, reports, resolve};
use crate::context::Wizard;
use crate::dialog::prompt::Prompt;
use crate::error::{WizardError, first_failure};
use crate::names::{NameError, is_name, refuse_ambiguous};
use crate::operations::recover::recover;
use crate::remote::logins;
use crate::role;
use crate::site::current_config::managed_name;
use crate::site::policy::{self, write_policy_file};
use crate::site::trust::Trust;
use crate::site::{local, staging};
use crate::transaction::commit::back_up;
use crate::transaction::record::record;

impl Wizard<'_> {
    /// Renames a client without contacting it. The command can be repeated: that completes an interrupted rename, or moves the key after
    /// the name in cfrun.hosts was edited by hand.
    pub fn rename(&mut self, old: &str, new: &str) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let recovery_exit = recover(self)?;
        let (site, master) = role::require_master(self.env())?;
        let mut trust = Trust::read(self.paths);
        refuse_ambiguous(old, site.hosts())?;

        // Find the client. `listed` is its old name in cfrun.hosts, if it is still there.
        //
        // An address normally means the client that has it. But if a key is stored under `old`, that is the client's name even if it is an
        // address: after an interrupted rename, a lookup would find the client under its new name.
        let listed = if trust.has_name(old) {
            managed_name(&site, old)
        } else {
            managed_name(&site, &resolve::listed_name(self.env(), &site.clients, old)?)
        };
        // If cfrun.hosts has the new name already, the old one is known only from the stored key.
        let old = listed
            .clone()
            .or_else(|| trust.name_like(old).filter(|name| !site.clients.contains(name)))
            .ok_or_else(|| WizardError::NotClient(old.into()))?;
        // The master and the members of its cluster cannot be renamed. Other errors do not matter: the old name need not resolve.
        if let Err(error @ (WizardError::MasterItself(_) | WizardError::ClusterMember(_))) =
            resolve::client_host(self.env(), &old, &master)
        {
            return Err(error);
        }

        let resolved = resolve::client_host(self.env(), new, &master);
        let is_unresolved = resolved.is_err();
        let new = match resolved {
            // Use the canonical name, unless that is the old name. That happens if the name servers have the new name only as an alias of
            // the old one.
            Ok(host) if host.name != old => host.name,
            Err(error @ (WizardError::MasterItself(_) | WizardError::ClusterMember(_))) => return Err(error),
            Err(error @ WizardError::Name(NameError::LikeMaster { .. })) => return Err(error),
            // The new name need not resolve if the key is stored by name, because the client is then found at its last address.
            Err(error) if !trust.has_name(&old) => return Err(error),
            // The new name is an alias of the old one, or does not resolve. It is listed as typed.
            _ if is_name(new) => new.to_ascii_lowercase(),
            _ => return Err(NameError::Form(new.into()).into()),
        };

        // Exactly one of the two names must be listed: the old one, or the new one if the command is repeated.
        let others: Vec<_> = site.clients.iter().filter(|client| **client != old).cloned().collect();
        let meant = resolve::listed_name(self.env(), &others, &new)?;
        let listed_as_new = site.clients.iter().find(|client| **client == meant);
        match (&listed, listed_as_new) {
            (Some(_), Some(_)) => return Err(WizardError::NameInUse(meant)),
            (None, None) => return Err(WizardError::NotClient(old)),
            _ => {}
        }

        let mut edited = None;
        if listed.is_some() {
            let file = self.paths.master().join("inputs/cfrun.hosts");
            let bytes = fs::read(&file).map_err(WizardError::io(format!("cannot read {}", file.display())))?;
            let mut hosts = CfrunHostsFile::from_bytes(&bytes);
            let keeps_alias = old.parse::<IpAddr>().is_err();
            let was_found = hosts.rename(&old, &new, keeps_alias);
            if !was_found {
                return Err(WizardError::NotClient(old));
            }
            // If ssh_config(5) knows the client by its old name, ssh goes on using that.
            self.remote
                .set_alias(&new, &self.remote.alias(&old).unwrap_or_else(|| old.clone()));
            edited = Some(match self.remote.alias(&new) {
                Some(alias) => logins::note_alias(&hosts.to_bytes(), &new, &alias),
                None => hosts.to_bytes(),
            });
        }

        // If the line has the new name already, `--undo` has no earlier name to return to, and must leave the keys alone.
        let names = if edited.is_some() {
            vec![old.clone(), new.clone()]
        } else {
            Vec::new()
        };
        let addresses: Vec<_> = names.iter().flat_map(|name| self.names.addresses(name)).collect();
        back_up(self.paths, &names, &addresses)?;

        // The key has both names while cfrun.hosts is changed, so that an interruption does not lock the client out.
        trust.copy_name(&old, &new)?;
        if let Some(text) = edited {
            write_policy_file(self.paths, "cfrun.hosts", &text)?;
        }
        trust.remove_name(&old)?;
        policy::update_domains(self.paths, &master)?;
        staging::renew_hosts(self.paths, std::slice::from_ref(&new))?;
        record(self.env(), &master)?;
        reports::retire_reports(self.paths, std::slice::from_ref(&old))?;

        self.dialog.say(&format!(
            "The client {old} is now listed as {new}. 'cfrun --preview {new}' shows what that changes."
        ))?;
        if is_unresolved && self.remote.alias(&new).is_none() {
            self.dialog.note(&format!(
                "The name {new} does not resolve. It is listed as typed, and ssh cannot reach the client by it."
            ));
        }

        let log_exit = logs::follow_rename(self.env(), self.dialog, &old, &new)?;
        Ok(first_failure(recovery_exit, log_exit))
    }
}
