//! Choice 4 of the menu: new keys for the master and all clients.
//!
//! All systems create their next key pair first. Only if every one succeeds, all switch to it. Each client does that in one step. One
//! that is lost meanwhile is named and left to `--retry`, which exchanges keys over ssh.

use std::fs;
use std::io;

use dsau_base::diag::Exit;
use dsau_base::sys::{DeferredSignals, Paths};
use dsau_transfer::keys::{KeyStore, PrivateKey, PublicKey};

use super::answers::{Action, Answers};
use super::client;
use super::context::Wizard;
use super::error::WizardError;
use super::fleet::Fleet;
use super::journal::Journal;
use super::local;
use super::names::ResolvedHost;
use super::question;
use super::recover::Interrupted;
use super::text;
use super::trust::Trust;
use dsau_base::text::counted;
use dsau_setup::backup::Backups;

impl Wizard<'_> {
    /// Asks for confirmation.
    pub(super) fn ask_keys(&mut self) -> Result<Exit, WizardError> {
        self.managed()?;
        self.dialog.say(&format!("\n{}\n", text::KEYS))?;
        if self.ask_yes(&question::NEW_KEYS)? {
            self.new_keys()
        } else {
            Ok(Exit::Done)
        }
    }

    pub(super) fn new_keys(&mut self) -> Result<Exit, WizardError> {
        let (site, master) = self.managed()?;
        let list = self.paths.master().join("inputs/cfrun.hosts");
        if !list.exists() {
            return Err(WizardError::NoClientList(list));
        }
        if self.package_of(&master).is_some() {
            // All members share the master's key, so all of them must be up.
            self.require_members()?;
        }
        let (members, lost) = self.members(&site.clients, &master, &site.clients)?;
        let mut fleet = Fleet::new(self.remote, members);
        self.follow_moves(&site.clients);
        fleet.all(|member| client::probe(&member.host.name));
        self.all_or_none(&fleet, lost.len())?;

        let hold = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
        self.note(&format!("\n{}", text::KEYS_MADE));
        let asked = Answers {
            action: Action::Keys,
            policy_host: Some(master.name.clone()),
            clients: Vec::new(),
            package: None,
        };
        let mut journal = Journal::new(Some(asked), fleet.succeeded_names(), site.running.is_some());
        self.name_members(&mut journal)?;
        journal.store(self.paths)?;
        fleet.all(|member| client::stage_key(&member.host.name));
        let store = KeyStore::at(self.paths.ppkeys());
        let own = discard_next_key(self.paths).and_then(|()| Ok(KeyStore::create(&store.dir().join("next"))?));
        journal.switching = true;
        let ready = self
            .all_or_none(&fleet, 0)
            .and(own)
            .and_then(|_| journal.store(self.paths))
            // The next master must be able to finish it.
            .and_then(|()| self.copy_next_keys(&journal));
        if let Err(error) = ready {
            self.drop_next_keys(&journal.touched)?;
            return Err(error);
        }
        self.note(text::KEYS_SENT);
        let run = Interrupted {
            journal,
            backups: Backups::at(self.paths.backups()),
            is_copy: false,
        };
        let exit = self.switch(&run, &master, &mut fleet);
        hold.release();
        exit
    }

    /// Continues a run that was interrupted while systems switched to new keys.
    pub(super) fn finish_keys(&mut self, run: &Interrupted) -> Result<Exit, WizardError> {
        let (site, master) = self.managed()?;
        let (members, lost) = self.members(&run.journal.touched, &master, &site.clients)?;
        let mut fleet = Fleet::new(self.remote, members);
        self.follow_moves(&site.clients);
        let hold = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
        if run.is_copy {
            self.take_next_keys()?;
        }
        let exit = self.switch(run, &master, &mut fleet);
        hold.release();
        match exit {
            Ok(Exit::Done) if !lost.is_empty() => Ok(Exit::Failed),
            other => other,
        }
    }

    /// Fails if a client cannot take part, and reports each.
    fn all_or_none(&mut self, fleet: &Fleet<'_>, lost: usize) -> Result<(), WizardError> {
        let bad = fleet.failed().count() + lost;
        if bad == 0 {
            return Ok(());
        }
        for (member, fault) in fleet.failed() {
            let name = &member.host.name;
            self.note(&format!("{name} cannot be updated: {fault}."));
            if let Some(hint) = fault.hint(&self.with_login(name)) {
                self.note(&hint);
            }
        }
        Err(WizardError::NotAll(bad))
    }

    /// Switches all systems that have not switched yet. If the master fails, the journal stays and the next run continues.
    fn switch(&mut self, run: &Interrupted, master: &ResolvedHost, fleet: &mut Fleet<'_>) -> Result<Exit, WizardError> {
        self.use_next_keys(master, fleet)
            .map_err(|cause| WizardError::PartialRekey(Box::new(cause)))?;
        self.end_run(run)?;
        let mut lost = Vec::new();
        for (member, fault) in fleet.failed() {
            lost.push(member.host.name.clone());
            let name = &member.host.name;
            self.note(&format!(
                "The client {name} became unreachable while its key was being changed: {fault}."
            ));
        }
        if !lost.is_empty() {
            self.add_retries(&lost, false)?;
            self.dialog.say(text::KEYS_RETRY)?;
        }
        let done = fleet.succeeded().count();
        self.dialog.say(&format!(
            "New keys are in use on the master server and on {}.",
            counted(done, "managed client")
        ))?;
        Ok(fleet.exit())
    }

    fn use_next_keys(&mut self, master: &ResolvedHost, fleet: &mut Fleet<'_>) -> Result<(), WizardError> {
        let store = KeyStore::at(self.paths.ppkeys());
        let key = next_key(&store)?;
        fleet.each(
            |member| Ok(client::switch_key(&member.host.name, master, &key)),
            |member, key| member.key = Some(key),
        );
        let next = store.dir().join("next.priv");
        match fs::rename(&next, store.dir().join("localhost.priv")) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                return Err(WizardError::io(format!("cannot activate {}", next.display()))(e));
            }
            _ => {}
        }
        discard_next_key(self.paths)?;
        local::ensure_own_key(&store, &master.addresses)?;
        let mut trust = Trust::read(self.paths);
        for member in &fleet.members {
            if let Some(key) = &member.key {
                trust.add(&member.host, key)?;
            }
        }
        super::staging::publish_settings(self.paths)?;
        if let Some(package) = self.package_of(master) {
            // A member with the new key must not find the old one in the copy.
            let mut keys = super::csync::TrustedKeys::on_package(self.paths, &self.paths.at(&package.mount_point));
            keys.publish()
                .map_err(WizardError::io("cannot copy the trusted keys for the next master"))?;
            self.renew_member_keys()?;
        }
        local::service(self.paths, "restart")
    }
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
