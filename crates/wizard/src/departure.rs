//! Ends management on clients that leave, and resumes it if their removal is rolled back. Neither touches a system that is now
//! managed by another master, or under another name.

use std::collections::BTreeMap;

use dsau_base::diag::Exit;
use dsau_transfer::keys::KeyStore;

use super::client::{self, Standing};
use super::context::{Wizard, worst_exit};
use super::current_config::CurrentConfig;
use super::error::WizardError;
use super::fleet::{Fleet, Member};
use super::names::ResolvedHost;
use super::trust::Trust;

impl Wizard<'_> {
    pub(super) fn unconfigure(&mut self, master: &ResolvedHost, fleet: &mut Fleet<'_>) -> Result<(), WizardError> {
        let own = self.own_clients(master, fleet)?;
        let is_own = |member: &Member| own.contains_key(&member.host.name);
        fleet.some(
            |member| Ok(is_own(member).then(|| client::forget(&member.host.name, master))),
            |member, rc| member.rc = rc,
        );
        let disable = |member: &Member| is_own(member).then(|| client::disable(&member.host.name, &member.rc));
        fleet.some(
            |member| disable(member).transpose(),
            |member, ()| member.is_unconfigured = true,
        );
        Ok(())
    }

    /// Only a client whose schedule was stopped runs the policy, which starts it again. Others may be waiting for a push.
    pub(super) fn add_again(&mut self, names: &[String]) -> Result<Exit, WizardError> {
        let (_, master) = self.managed()?;
        let mut fleet = self.named(names);
        let mut own = self.own_clients(&master, &mut fleet)?;
        // The addition reports them, and records them for a retry.
        own.extend(fleet.failed().map(|(member, _)| (member.host.name.clone(), false)));
        let (no_run, mut exit) = (self.options.no_run, Ok(Exit::Done));
        for was_scheduled in [true, false] {
            let names = own
                .iter()
                .filter(|(_, its)| **its == was_scheduled)
                .map(|(name, _)| name.clone());
            let names: Vec<String> = names.collect();
            if let (Ok(before), false) = (&exit, names.is_empty()) {
                self.options.no_run = no_run || !was_scheduled;
                exit = self.add(&names).map(|added| worst_exit(added, *before));
            }
        }
        self.options.no_run = no_run;
        exit
    }

    /// The members that are still these clients, each with whether its removal has stopped a schedule. The others are named.
    fn own_clients(
        &mut self,
        master: &ResolvedHost,
        fleet: &mut Fleet<'_>,
    ) -> Result<BTreeMap<String, bool>, WizardError> {
        let (site, trust) = (CurrentConfig::read(self.paths)?, Trust::read(self.paths));
        let mut interfaces = self.names.interfaces();
        interfaces.retain(|address| !address.is_loopback());
        let master_key = KeyStore::at(self.paths.ppkeys()).load_local().ok();
        let master_key = master_key.map(|key| key.public().pem()).unwrap_or_default();
        let leaving: Vec<String> = fleet.members.iter().map(|member| member.host.name.clone()).collect();
        let stays = |name: &&str| !leaving.iter().any(|one| one == name) && site.clients.iter().any(|one| one == name);
        let (mut own, mut notes, mut gone) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        fleet.each(
            |member| Ok(client::standing(&member.host.name, master, &interfaces, &master_key)),
            |member, (standing, key)| {
                let name = &member.host.name;
                match (
                    standing,
                    key.and_then(|key| trust.other_owner(name, &key)).filter(stays),
                ) {
                    (Standing::Follows(other, addresses), _) => {
                        gone.insert(name.clone(), ResolvedHost { addresses, ..master.clone() });
                        notes.push(format!("The system {name} is set to fetch from {other}, which is not an address of this master. Its policy, cfservd and scheduled runs are left as they are."));
                    }
                    (_, Some(other)) => {
                        notes.push(format!("The system {name} is now the client {other}, and stays one."))
                    }
                    (Standing::Own { was_scheduled }, None) => drop(own.insert(name.clone(), was_scheduled)),
                }
            },
        );
        // A client of another master stops trusting this one.
        let distrust = |member: &Member| Some(client::distrust(&member.host.name, gone.get(&member.host.name)?));
        fleet.some(|member| Ok(distrust(member)), |_, ()| {});
        notes.iter().for_each(|note| self.note(note));
        Ok(own)
    }
}
