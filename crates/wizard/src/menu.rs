//! The menu, the replay of an answer file, and questions that several choices share.

use std::collections::HashMap;
use std::net::IpAddr;

use dsau_base::diag::Exit;
use dsau_base::hosts;

use super::answers::{Action, Answers};
use super::client;
use super::cluster;
use super::context::{Wizard, worst_exit};
use super::current_config::CurrentConfig;
use super::error::WizardError;
use super::fleet::{Fleet, Member};
use super::local;
use super::logins;
use super::names::{self, NameError, ResolvedHost};
use super::question;
use super::remove::IfUnreachable;
use super::{text, trust};
use dsau_setup::dialog::{DialogError, Question};

impl Wizard<'_> {
    /// Runs the menu until choice 9 or the end of input, and returns the worst status. An error of one choice is reported,
    /// and the menu continues.
    pub fn menu(&mut self) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let mut worst = Exit::Done;
        match self.run_menu(&mut worst) {
            Ok(()) | Err(WizardError::DialogError(DialogError::EndOfInput)) => Ok(worst),
            Err(other) => Err(other),
        }
    }

    fn run_menu(&mut self, worst: &mut Exit) -> Result<(), WizardError> {
        let own = self.own_name()?;
        self.dialog.say(&text::querying(&own))?;
        *worst = self.recover()?;
        self.dialog.say(&format!("\n{}", text::INTRODUCTION))?;
        if let Some(cluster) = self.cluster()?
            && let Err(error) = self.refuse_over_subnets(&cluster)
        {
            self.report(&error)?;
        }
        self.dialog.pause()?;
        loop {
            self.dialog.say(text::MENU)?;
            let choice = self.dialog.ask(&question::CHOICE)?;
            let done = match choice.as_str() {
                "1" => self.ask_master().and_then(|answers| match answers {
                    Some(answers) => self.set_up(&answers),
                    None => Ok(Exit::Done),
                }),
                "2" => self.ask_add(),
                "3" => self.ask_remove(),
                "4" => self.ask_keys(),
                "5" => self.display(),
                "9" => return Ok(()),
                _ => {
                    self.dialog.say("\nPlease enter one of the menu numbers.\n")?;
                    continue;
                }
            };
            match done {
                Ok(exit) => *worst = worst_exit(*worst, exit),
                Err(WizardError::DialogError(stop)) => return Err(stop.into()),
                Err(error) => {
                    self.report(&error)?;
                    *worst = worst_exit(*worst, error.exit());
                }
            }
            self.dialog.pause()?;
        }
    }

    pub(super) fn report(&mut self, error: &WizardError) -> Result<(), WizardError> {
        self.dialog.say(&format!("\nERROR: {error}."))?;
        for hint in error.hints() {
            self.dialog.say(&format!("  hint: {hint}"))?;
        }
        Ok(())
    }

    /// Executes recorded answers without questions (`-f`). After an error the master is as before.
    pub fn replay(&mut self, answers: &Answers) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let own = self.own_name()?;
        self.dialog.say(&text::querying(&own))?;
        let before = self.recover()?;
        self.require_owner()?;
        self.dialog.say("")?;
        if answers.action == Action::Master && answers.package.is_none() {
            self.dialog.say(&text::configured_on(&own))?;
        }
        Ok(worst_exit(self.execute(answers)?, before))
    }

    pub(super) fn execute(&mut self, answers: &Answers) -> Result<Exit, WizardError> {
        self.require_owner()?;
        let answers = &Answers {
            clients: answers.clients.iter().map(|name| self.take_login(name)).collect(),
            ..answers.clone()
        };
        match answers.action {
            Action::Master => self.set_up(answers),
            Action::Add => self.add_or_set_up(&answers.clients),
            Action::Remove => self.remove(&answers.clients, IfUnreachable::Keep),
            Action::Keys => self.new_keys(),
        }
    }

    pub(super) fn own_name(&self) -> Result<String, WizardError> {
        Ok(self.names.own().ok_or(NameError::Nameless)?)
    }

    /// This system under its fully qualified name. `wanted`: the name in the answers, which must belong to this system.
    pub(super) fn master(&self, wanted: Option<&str>) -> Result<ResolvedHost, WizardError> {
        let own = names::find(self.names, &self.own_name()?, true);
        let Some(wanted) = wanted else { return Ok(own?) };
        let host = names::find(self.names, wanted, true)?;
        // The name of another interface of this system is valid too.
        let ours = self.names.interfaces();
        let same = own.as_ref().is_ok_and(|own| own.name == host.name);
        if same || host.addresses.iter().any(|address| ours.contains(address)) {
            return Ok(cluster::master_with_nodes(self.paths, self.names, host));
        }
        Err(WizardError::OtherMaster {
            file: host.name,
            own: own.map_or_else(|_| self.own_name().unwrap_or_default(), |own| own.name),
        })
    }

    /// Asks for a client, or for several as `client[1-3]`, until one is valid; none for an empty answer. `taken`: clients
    /// named before.
    pub(super) fn ask_clients(
        &mut self,
        master: &ResolvedHost,
        taken: &[ResolvedHost],
    ) -> Result<Vec<ResolvedHost>, WizardError> {
        loop {
            let answer = self.dialog.ask(&question::ADD)?;
            if answer.is_empty() {
                return Ok(Vec::new());
            }
            let names = match hosts::expand(&answer) {
                Ok(set) if answer.contains('[') => set.iter().map(ToString::to_string).collect(),
                _ => vec![answer],
            };
            let mut named: Vec<(String, ResolvedHost)> = Vec::new();
            for name in names {
                let name = self.take_login(&name);
                let others = || taken.iter().chain(named.iter().map(|(_, host)| host));
                match self.free_host(&name, master, others()) {
                    Ok(host) if others().any(|other| other.name == host.name) => {
                        self.dialog.say(&format!("{} is already listed.", host.name))?;
                    }
                    Ok(host) => named.push((name, host)),
                    Err(why) => self.dialog.say(&format!("{name} cannot be a client: {why}."))?,
                }
            }
            let found = self.reachable(named)?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
    }

    /// Resolves a client whose addresses no other system has.
    fn free_host<'a>(
        &self,
        name: &str,
        master: &ResolvedHost,
        taken: impl Iterator<Item = &'a ResolvedHost>,
    ) -> Result<ResolvedHost, WizardError> {
        let host = self.client_host(name, master)?;
        let mut addresses = AddressOwners::of(master);
        for other in taken.filter(|other| other.name != host.name) {
            let _ = addresses.take(other);
        }
        addresses.take(&host)?;
        Ok(host)
    }

    /// The hosts that can be clients. Offers csshsetup(1) for those that refuse root's login, and reports the others. Each comes
    /// with the name that was typed.
    fn reachable(&mut self, named: Vec<(String, ResolvedHost)>) -> Result<Vec<ResolvedHost>, WizardError> {
        let (names, hosts): (Vec<String>, Vec<ResolvedHost>) = named.into_iter().unzip();
        let members = hosts.into_iter().map(|host| Member::new(host, false)).collect();
        let mut fleet = Fleet::new(self.remote, members);
        fleet.all(|member| client::probe(&member.host.name));
        let locked = fleet.without_login();
        if !locked.is_empty() && self.remote.can_set_up_logins() {
            self.dialog
                .say(&format!("Root cannot log in over ssh yet: {}", locked.join(", ")))?;
            if self.ask_yes(&question::LOGIN)? {
                fleet.set_up_logins(&locked);
                fleet.all(|member| client::probe(&member.host.name));
            }
        }
        let mut found = Vec::new();
        for (name, member) in names.iter().zip(fleet.members) {
            match member.fault {
                None => found.push(member.host),
                Some(fault) => {
                    self.dialog.say(&format!("{name} cannot be a client: {fault}."))?;
                    if let Some(hint) = fault.hint(&self.with_login(name)) {
                        self.dialog.say(&hint)?;
                    }
                }
            }
        }
        Ok(found)
    }

    /// With roaming, a name that only ssh_config(5) knows is enough: cfrun finds the host by the addresses of its key.
    pub(super) fn resolve_client(&self, name: &str) -> Result<ResolvedHost, NameError> {
        if let Some(address) = logins::moved_to(self.paths, name) {
            let (name, addresses) = (name.to_string(), vec![address]);
            return Ok(ResolvedHost { name, addresses });
        }
        let found = names::find(self.names, name, false);
        if matches!(found, Err(NameError::Unknown(_)))
            && trust::is_roaming(self.paths)
            && let Some(target) = self.remote.target(name)
            && let Ok(host) = names::find(self.names, &target, false)
        {
            let name = name.trim_end_matches('.').to_ascii_lowercase();
            return Ok(ResolvedHost { name, ..host });
        }
        found
    }

    /// The names that are worth recording.
    pub(super) fn without_refused(&self, names: &[String], lost: &[String]) -> Vec<String> {
        let kept = names
            .iter()
            .filter(|name| !lost.contains(name) || self.may_resolve(name));
        kept.cloned().collect()
    }

    /// Resolves the name of a client.
    pub(super) fn client_host(&self, name: &str, master: &ResolvedHost) -> Result<ResolvedHost, WizardError> {
        let host = self.resolve_client(name)?;
        if name != host.name {
            self.remote.set_alias(&host.name, name);
        }
        // The members of the master's cluster have its key, and are configured with it.
        if host.name == master.name {
            return Err(WizardError::MasterItself(host.name));
        }
        if self.package_of(master).is_some() && self.is_node(&host.name) {
            return Err(WizardError::Member(host.name));
        }
        // One that is listed already must still get new keys.
        if host.is_mistakable_for(master) && !CurrentConfig::read(self.paths)?.clients.contains(&host.name) {
            let (client, master) = (host.name, master.name.clone());
            return Err(NameError::LikeMaster { client, master }.into());
        }
        Ok(host)
    }

    /// Resolves clients. Returns them and the names that cannot be used, which are reported here.
    pub(super) fn members(
        &mut self,
        wanted: &[String],
        master: &ResolvedHost,
        known: &[String],
    ) -> Result<(Vec<Member>, Vec<String>), WizardError> {
        let mut members: Vec<Member> = Vec::new();
        let mut lost = Vec::new();
        let mut taken = AddressOwners::of(master);
        for name in wanted {
            let found = self.client_host(name, master).and_then(|host| {
                let twice = members.iter().any(|member| member.host.name == host.name);
                if !twice {
                    taken.take(&host)?;
                }
                Ok((host, twice))
            });
            match found {
                Ok((_, true)) => {}
                Ok((host, false)) => {
                    let known = known.contains(&host.name);
                    members.push(Member::new(host, known));
                }
                // Administrators may list the master in cfrun.hosts, so that cfrun reaches it too. It is not a client.
                Err(WizardError::MasterItself(own) | WizardError::Member(own)) if known.contains(&own) => {}
                Err(error) => {
                    lost.push(name.clone());
                    self.dialog
                        .say(&format!("The client {name} could not be configured: {error}."))?;
                }
            }
        }
        Ok((members, lost))
    }

    pub(super) fn ask_yes(&mut self, question: &Question) -> Result<bool, WizardError> {
        loop {
            let answer = self.dialog.ask(question)?;
            match dsau_setup::dialog::yes(&answer) {
                Some(yes) => return Ok(yes),
                None => self.dialog.say("Please answer y or n.")?,
            }
        }
    }

    fn display(&mut self) -> Result<Exit, WizardError> {
        let site = CurrentConfig::read(self.paths)?;
        if site.policy_host.is_none()
            && let elsewhere @ WizardError::Cluster(_) = self.not_master()
        {
            return Err(elsewhere);
        }
        let text = site.display(self.paths, self.names);
        self.dialog.say(&format!("\n{text}"))?;
        Ok(Exit::Done)
    }
}

/// The owner of each address. Keys are trusted by address, so two systems cannot share one.
struct AddressOwners(HashMap<IpAddr, String>);

impl AddressOwners {
    fn of(master: &ResolvedHost) -> Self {
        let own = master.addresses.iter().map(|address| (*address, master.name.clone()));
        AddressOwners(own.collect())
    }

    fn take(&mut self, host: &ResolvedHost) -> Result<(), WizardError> {
        for address in &host.addresses {
            if let Some(by) = self.0.get(address) {
                return Err(WizardError::AddressTaken {
                    name: host.name.clone(),
                    address: *address,
                    by: by.clone(),
                });
            }
        }
        for address in &host.addresses {
            self.0.insert(*address, host.name.clone());
        }
        Ok(())
    }
}
