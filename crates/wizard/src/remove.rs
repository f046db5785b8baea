//! Choice 3 of the menu: remove clients.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use dsau_base::diag::Exit;
use dsau_base::hosts::HostName;
use dsau_base::sys::DeferredSignals;
use dsau_base::text::same_host;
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
use super::names::{ResolvedHost, refuse_ambiguous};
use super::question;
use super::text;
use super::transaction::addresses;
use super::trust::Trust;
use super::{local, logins, staging};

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
    /// `--remove`: removes clients, those that cannot be reached too, and cleans those that an earlier removal could not. Nothing is
    /// changed if a name is unknown.
    pub fn remove_clients(&mut self, names: &[String]) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let before = self.recover()?;
        let (site, master) = self.managed()?;
        let uncleaned = self.uncleaned();
        let waiting = self.load_retries()?;
        let names: Vec<String> = names.iter().map(|name| self.take_login(name)).collect();
        for name in &names {
            refuse_ambiguous(name, site.hosts().chain(&uncleaned).chain(&waiting))?;
        }
        let (managed, others): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| managed_name(&site, name).is_some());
        let removed = Vec::from_iter(others.iter().filter_map(|name| find_name(&uncleaned, name)));
        let find_waiting = |name: String| find_name(&waiting, &name).ok_or(WizardError::NotClient(name));
        let others = others.into_iter().filter(|name| find_name(&uncleaned, name).is_none());
        let never_added = others.map(find_waiting).collect::<Result<Vec<_>, _>>()?;
        let mut exit = before;
        if !managed.is_empty() {
            exit = worst_exit(self.remove(&managed, IfUnreachable::Remove)?, before);
        }
        if !removed.is_empty() {
            let mut fleet = self.named(&removed);
            self.unconfigure(&master, &mut fleet)?;
            self.report_removed(&fleet)?;
            exit = worst_exit(fleet.exit(), exit);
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
            if let Err(error) = refuse_ambiguous(&answer, site.hosts().chain(&self.load_retries()?)) {
                self.dialog.say(&format!("{error}."))?;
                continue;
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

    /// Removes clients: first here, which revokes their keys, and then on them.
    pub(super) fn remove(&mut self, names: &[String], unreachable: IfUnreachable) -> Result<Exit, WizardError> {
        let (site, master) = self.managed()?;
        let mut fleet = Fleet::new(self.remote, self.leaving(names, &site, &master)?);
        self.follow_moves(&site.clients);
        fleet.all(|member| client::probe(&member.host.name));
        let mut staying = Fleet::new(self.remote, Vec::new());
        for member in std::mem::take(&mut fleet.members) {
            let is_removed = self.may_remove(&member, unreachable)?;
            if is_removed { &mut fleet } else { &mut staying }.members.push(member);
        }
        if fleet.members.is_empty() {
            return Ok(staying.exit());
        }
        let faulty = Vec::from_iter(fleet.failed().map(|(member, _)| member.host.name.clone()));
        let hold = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
        let going = Vec::from_iter(fleet.members.iter().map(|member| member.host.name.clone()));
        let known_secrets = leftovers::known_secrets(self.paths, &going);
        let asked = Answers {
            action: Action::Remove,
            policy_host: Some(master.name.clone()),
            clients: going.clone(),
            package: None,
        };
        let mut journal = Journal::new(Some(asked), going.clone(), site.running.is_some());
        self.name_members(&mut journal)?;
        let done = self.transact(&journal, &addresses(&fleet), false, |wizard| {
            wizard.revoke(&master, &fleet)?;
            wizard.unconfigure(&master, &mut fleet)
        });
        hold.release();
        if matches!(done, Err(WizardError::RolledBack(_))) {
            // The rollback has restored the files; this configures the clients again.
            let _ = self.add_again(&going);
        }
        done?;
        self.report_removed(&fleet)?;
        known_secrets.iter().try_for_each(|line| self.dialog.line(line))?;
        self.drop_retries(&going)?;
        self.retire_reports(&going)?;
        // A client that was gone from the start is no error.
        let has_failed = fleet.failed().any(|(member, fault)| {
            !faulty.contains(&member.host.name) || unreachable != IfUnreachable::Ask && self.answers(member, fault)
        });
        Ok(worst_exit(
            if has_failed { Exit::Failed } else { Exit::Done },
            staying.exit(),
        ))
    }

    fn leaving(
        &self,
        names: &[String],
        site: &CurrentConfig,
        master: &ResolvedHost,
    ) -> Result<Vec<Member>, WizardError> {
        let mut members: Vec<Member> = Vec::new();
        for name in names {
            refuse_ambiguous(name, site.hosts())?;
            let name = managed_name(site, name).ok_or_else(|| WizardError::NotClient(name.clone()))?;
            if name == master.name {
                return Err(WizardError::MasterItself(name));
            }
            if self.package_of(master).is_some() && self.is_node(&name) {
                return Err(WizardError::Member(name));
            }
            let mut addresses = self.names.addresses(&name);
            if addresses.is_empty() {
                addresses = self.reported_addresses(&name, site, master);
            }
            if members.iter().all(|member| member.host.name != name) {
                members.push(Member::new(ResolvedHost { name, addresses }, true));
            }
        }
        Ok(members)
    }

    /// Whether a client that has failed is still there: user or password may be mistyped.
    fn answers(&self, member: &Member, fault: &ClientError) -> bool {
        match fault {
            ClientError::Unreachable(_) => fault.needs_login() && self.remote.user(&member.host.name).is_some(),
            _ => fault.is_sudo() || matches!(fault, ClientError::Step { .. }),
        }
    }

    /// Decides about a client that cannot be cleaned. With staging it has private files to lose, so only a mistyped user or password keeps it.
    fn may_remove(&mut self, member: &Member, unreachable: IfUnreachable) -> Result<bool, WizardError> {
        let (name, Some(fault)) = (&member.host.name, &member.fault) else {
            return Ok(true);
        };
        self.dialog.say(&format!("{name} cannot be configured: {fault}."))?;
        let (is_removed, advice) = match unreachable {
            IfUnreachable::Keep => (false, ""),
            IfUnreachable::Ask => (self.ask_yes(&question::REMOVE_HERE)?, ""),
            IfUnreachable::Remove => (
                !self.answers(member, fault)
                    || matches!(fault, ClientError::Step { .. }) && staging::staged_master(self.paths).is_some(),
                " Choice 3 of the menu can remove it from the master only.",
            ),
        };
        if !is_removed {
            self.dialog
                .say(&format!("The client {name} has not been removed.{advice}"))?;
        }
        Ok(is_removed)
    }

    /// Takes the keys and the lines of clients away.
    fn revoke(&mut self, master: &ResolvedHost, fleet: &Fleet<'_>) -> Result<(), WizardError> {
        let mut trust = Trust::read(self.paths);
        for Member { host, .. } in &fleet.members {
            if host.addresses.is_empty() && !trust.has_name(&host.name) {
                self.note(&format!(
                    "The name {} no longer resolves: remove its key from {} by hand.",
                    host.name,
                    self.paths.ppkeys().display()
                ));
            }
            trust.remove(host)?;
        }
        self.remove_from_policy(
            master,
            &Vec::from_iter(fleet.members.iter().map(|member| member.host.name.as_str())),
        )?;
        self.record(master)
    }

    /// Says what is left of each client, and remembers those that were not cleaned.
    fn report_removed(&mut self, fleet: &Fleet<'_>) -> Result<(), WizardError> {
        let site = CurrentConfig::read(self.paths)?;
        let mut uncleaned = self.uncleaned();
        for Member {
            host,
            fault,
            is_unconfigured,
            ..
        } in &fleet.members
        {
            let name = &host.name;
            uncleaned.retain(|other| other != name);
            self.dialog.say(&text::removed(name))?;
            if let Some(fault) = fault {
                uncleaned.push(name.clone());
                self.dialog.say(&format!(
                    "It could not be cleaned: {fault}. 'csync_wizard --remove {name}' tries that again."
                ))?;
            }
            for line in leftovers::report(self.paths, &site, name, *is_unconfigured) {
                self.dialog.line(&line)?;
            }
        }
        let (file, logins) = (
            self.uncleaned_file(),
            uncleaned.iter().map(|name| format!("{}\n", self.remote.login(name))),
        );
        if uncleaned.is_empty() {
            local::remove(&file)
        } else {
            local::write(&file, String::from_iter(logins).as_bytes(), 0o600)
        }
    }

    fn uncleaned_file(&self) -> PathBuf {
        self.paths.wizard_answers().with_file_name("csync_wizard_uncleaned.txt")
    }

    /// The removed clients that still have their policy. Their logins are used from now on, unless others are.
    fn uncleaned(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.uncleaned_file()).unwrap_or_default();
        let hosts = Vec::from_iter(text.lines().filter_map(logins::parse));
        hosts.iter().for_each(|host| self.use_recorded_login(host.clone()));
        hosts.into_iter().map(|host| host.name).collect()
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
        let own = reports.filter(|stored| same_host(&stored.name, name));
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
}

/// Finds a managed client by its full or short name.
pub(super) fn managed_name(site: &CurrentConfig, name: &str) -> Option<String> {
    find_name(&site.clients, name)
}

fn find_name(clients: &[String], name: &str) -> Option<String> {
    let exact = clients.iter().find(|client| same_host(client, name));
    let mut short = clients
        .iter()
        .filter(|client| same_host(HostName::new(client).short(), name));
    // An ambiguous short name matches nothing.
    match (exact, short.next(), short.next()) {
        (Some(found), _, _) | (None, Some(found), None) => Some(found.clone()),
        _ => None,
    }
}
