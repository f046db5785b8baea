//! Choice 3 of the menu: remove clients.

use std::collections::BTreeSet;
use std::net::IpAddr;

use dsau_base::diag::Exit;
use dsau_base::sys::DeferredSignals;
use dsau_master::Master;
use dsau_master::fleet::Archive;

use super::answers::{Action, Answers};
use super::client::{self, ClientError};
use super::context::{Wizard, worst_exit};
use super::current_config::CurrentConfig;
use super::error::WizardError;
use super::fleet::{Fleet, Member};
use super::journal::Journal;
use super::leftovers;
use super::local;
use super::names::ResolvedHost;
use super::question;
use super::text;
use super::transaction::addresses;
use super::trust::Trust;

/// What happens to a client that cannot be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfUnreachable {
    /// It stays a client.
    Keep,
    /// The administrator decides.
    Ask,
    /// It is removed from the master only.
    Remove,
}

impl Wizard<'_> {
    /// `--remove`: removes clients, those that cannot be reached too. Nothing is changed if a name is unknown.
    pub fn remove_clients(&mut self, names: &[String]) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let before = self.recover()?;
        let (site, master) = self.managed()?;
        let names = names.iter().map(|name| self.take_login(name));
        let (managed, others): (Vec<_>, Vec<_>) = names.partition(|name| managed_name(&site, name).is_some());
        let waiting = self.load_retries()?;
        let find_waiting = |name: String| find_name(&waiting, &name).ok_or(WizardError::NotClient(name));
        let never_added = others.into_iter().map(find_waiting).collect::<Result<Vec<_>, _>>()?;
        let mut exit = before;
        if !managed.is_empty() {
            exit = worst_exit(self.remove(&managed, IfUnreachable::Remove)?, before);
        }
        if self.drop_retries(&never_added)? {
            for name in &never_added {
                self.dialog.say(&text::not_retried(name))?;
            }
            self.record(&master)?;
        }
        Ok(exit)
    }

    pub(super) fn ask_remove(&mut self) -> Result<Exit, WizardError> {
        let (site, master) = self.managed()?;
        self.dialog.say(&format!("\n{}\n", text::REMOVE))?;
        loop {
            let answer = self.dialog.ask(&question::REMOVE)?;
            if answer.is_empty() {
                return Ok(Exit::Done);
            }
            match managed_name(&site, &answer) {
                Some(name) => return self.remove(&[name], IfUnreachable::Ask),
                None if self.drop_retries(std::slice::from_ref(&answer))? => {
                    self.dialog.say(&text::not_retried(&answer))?;
                    return self.record(&master).map(|()| Exit::Done);
                }
                None => self.dialog.say(&format!("{answer} is not a managed client."))?,
            }
        }
    }

    /// Removes clients, on them and here.
    pub(super) fn remove(&mut self, names: &[String], unreachable: IfUnreachable) -> Result<Exit, WizardError> {
        let (site, master) = self.managed()?;
        let mut members = Vec::new();
        for name in names {
            let name = managed_name(&site, name).ok_or_else(|| WizardError::NotClient(name.clone()))?;
            if name == master.name {
                return Err(WizardError::MasterItself(name));
            }
            if self.package_of(&master).is_some() && self.is_node(&name) {
                return Err(WizardError::Member(name));
            }
            let mut addresses = self.names.addresses(&name);
            if addresses.is_empty() {
                addresses = self.reported_addresses(&name, &site, &master);
            }
            if members.iter().any(|member: &Member| member.host.name == name) {
                continue;
            }
            members.push(Member::new(ResolvedHost { name, addresses }, true));
        }
        let mut fleet = Fleet::new(self.remote, members);
        self.follow_moves(&site.clients);
        fleet.all(|member| client::probe(&member.host.name));
        let mut alone = Vec::new();
        // It answers, and user or password may be mistyped.
        let answers = |name: &str, fault: &ClientError| match fault {
            ClientError::Unreachable(_) => fault.needs_login() && self.remote.user(name).is_some(),
            _ => fault.is_sudo() || matches!(fault, ClientError::Step { .. }),
        };
        let told: Vec<(String, String, bool)> = fleet
            .failed()
            .map(|(member, fault)| {
                (
                    member.host.name.clone(),
                    fault.to_string(),
                    answers(&member.host.name, fault),
                )
            })
            .collect();
        for (name, fault, answers) in told {
            self.dialog.say(&format!("{name} cannot be configured: {fault}."))?;
            if unreachable == IfUnreachable::Remove && answers {
                self.dialog.say(&format!(
                    "The client {name} has not been removed. Choice 3 of the menu can remove it from the master only."
                ))?;
            } else if unreachable == IfUnreachable::Remove
                || (unreachable == IfUnreachable::Ask && self.ask_yes(&question::REMOVE_HERE)?)
            {
                alone.push(name)
            } else {
                self.dialog.say(&format!("The client {name} has not been removed."))?
            }
        }
        if alone.is_empty() && fleet.succeeded().next().is_none() {
            return Ok(fleet.exit());
        }
        let hold = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
        let going: Vec<String> = fleet
            .succeeded_names()
            .into_iter()
            .chain(alone.iter().cloned())
            .collect();
        let asked = Answers {
            action: Action::Remove,
            policy_host: Some(master.name.clone()),
            clients: going.clone(),
            package: None,
        };
        let mut journal = Journal::new(Some(asked), going.clone(), site.running.is_some());
        self.name_members(&mut journal)?;
        let keys = addresses(&fleet);
        let gone = self.transact(&journal, &keys, false, |wizard| {
            wizard.commit_removed(&master, &alone, &mut fleet)
        });
        hold.release();
        let gone = match gone {
            Ok(gone) => gone,
            Err(error) => {
                // The rollback has restored the files; this configures the clients again.
                if matches!(error, WizardError::RolledBack(_)) {
                    let _ = self.add_again(&going);
                }
                return Err(error);
            }
        };
        let mut exit = Exit::Done;
        let late: Vec<(String, String)> = fleet
            .failed()
            .filter(|(member, _)| going.contains(&member.host.name) && !gone.contains(&member.host.name))
            .map(|(member, fault)| (member.host.name.clone(), fault.to_string()))
            .collect();
        for (name, fault) in late {
            self.dialog
                .say(&format!("The client {name} has not been removed: {fault}."))?;
            exit = Exit::Failed;
        }
        for name in &gone {
            self.dialog.say(&text::removed(name))?;
            let is_unconfigured = |member: &Member| member.host.name == *name && member.is_unconfigured;
            for line in leftovers::report(self.paths, name, fleet.members.iter().any(is_unconfigured)) {
                self.dialog.line(&line)?;
            }
        }
        self.drop_retries(&gone)?;
        self.retire_reports(&gone)?;
        let left: Vec<&Member> = fleet.members.iter().filter(|m| !gone.contains(&m.host.name)).collect();
        Ok(if left.is_empty() {
            Exit::Done
        } else {
            worst_exit(exit, fleet.exit())
        })
    }

    fn archives(&self) -> Vec<Archive> {
        let records = Master::find(self.paths).map(|master| master.records().to_path_buf());
        let dirs = records.into_iter().chain([self.paths.state()]);
        dirs.filter(|dir| dir.exists())
            .map(|dir| Archive::below(&dir))
            .collect()
    }

    /// For a client whose name no longer resolves: the addresses that it has reported from, unless another host has them now.
    fn reported_addresses(&self, name: &str, site: &CurrentConfig, master: &ResolvedHost) -> Vec<IpAddr> {
        let reports = self
            .archives()
            .into_iter()
            .flat_map(|archive| archive.all().unwrap_or_default());
        let own = reports.filter(|stored| stored.name.eq_ignore_ascii_case(name));
        let mut addresses: BTreeSet<IpAddr> = own.filter_map(|stored| stored.address.parse().ok()).collect();
        let clients = site.clients.iter().flat_map(|client| self.names.addresses(client));
        for used in clients.chain(master.addresses.iter().copied()) {
            addresses.remove(&used);
        }
        addresses.into_iter().collect()
    }

    /// Takes removed clients out of the overview and the metrics.
    pub(super) fn retire_reports(&self, names: &[String]) -> Result<(), WizardError> {
        for archive in self.archives() {
            for name in names {
                let retired = archive.retire(name);
                retired.map_err(WizardError::io(format!("cannot remove the reports of {name}")))?;
            }
        }
        Ok(())
    }

    /// Returns the names of the removed clients.
    fn commit_removed(
        &mut self,
        master: &ResolvedHost,
        alone: &[String],
        fleet: &mut Fleet<'_>,
    ) -> Result<Vec<String>, WizardError> {
        self.unconfigure(master, fleet)?;
        let gone: Vec<String> = fleet
            .members
            .iter()
            .filter(|member| member.fault.is_none() || alone.contains(&member.host.name))
            .map(|member| member.host.name.clone())
            .collect();
        let mut trust = Trust::read(self.paths);
        for member in fleet.members.iter().filter(|member| gone.contains(&member.host.name)) {
            if member.host.addresses.is_empty() && !trust.has_name(&member.host.name) {
                self.note(&format!(
                    "The name {} no longer resolves: remove its key from {} by hand.",
                    member.host.name,
                    self.paths.ppkeys().display()
                ));
            }
            trust.remove(&member.host)?;
        }
        let names: Vec<&str> = gone.iter().map(String::as_str).collect();
        self.remove_from_policy(master, &names)?;
        self.record(master)?;
        Ok(gone)
    }
}

/// Finds a managed client by its full or short name.
fn managed_name(site: &CurrentConfig, name: &str) -> Option<String> {
    find_name(&site.clients, name)
}

fn find_name(clients: &[String], name: &str) -> Option<String> {
    let wanted = name.trim_end_matches('.').to_ascii_lowercase();
    let exact = clients.iter().find(|client| client.eq_ignore_ascii_case(&wanted));
    let mut short = clients
        .iter()
        .filter(|client| dsau_base::hosts::short_name(client) == wanted);
    // An ambiguous short name matches nothing.
    match (exact, short.next(), short.next()) {
        (Some(found), _, _) | (None, Some(found), None) => Some(found.clone()),
        _ => None,
    }
}
