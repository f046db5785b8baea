//! Choice 2 of the menu: add clients.

use std::path::Path;

use dsau_base::diag::Exit;
use dsau_base::sys::DeferredSignals;

use super::answers::{Action, Answers};
use super::context::{Wizard, worst_exit};
use super::current_config::{CurrentConfig, followed_master};
use super::error::WizardError;
use super::fleet::Fleet;
use super::journal::Journal;
use super::names::ResolvedHost;
use super::text;
use super::transaction::Run;

impl Wizard<'_> {
    pub(super) fn ask_add(&mut self) -> Result<Exit, WizardError> {
        let (_, master) = self.managed()?;
        self.dialog.say(&format!("\n{}\n", text::ADD))?;
        let hosts = self.ask_clients(&master, &[])?;
        if hosts.is_empty() {
            Ok(Exit::Done)
        } else {
            self.add_or_set_up(&hosts.into_iter().map(|host| host.name).collect::<Vec<_>>())
        }
    }

    /// Adds clients. A master whose tree was restored on a new installation is set up first, or they could not fetch anything.
    pub(super) fn add_or_set_up(&mut self, names: &[String]) -> Result<Exit, WizardError> {
        let (site, master) = self.managed()?;
        if site.at_boot || site.running.is_some() || self.package_of(&master).is_some() {
            return self.add(names);
        }
        self.set_up(&Answers {
            action: Action::Master,
            policy_host: Some(master.name),
            clients: names.to_vec(),
            package: None,
        })
    }

    /// The current configuration and the master; an error if this system is not one.
    pub(super) fn managed(&self) -> Result<(CurrentConfig, ResolvedHost), WizardError> {
        let site = CurrentConfig::read(self.paths)?;
        let policy_host = site.policy_host.clone().ok_or_else(|| self.not_master())?;
        let master = self.master(Some(&policy_host)).map_err(|error| match error {
            WizardError::OtherMaster { file, own } => WizardError::Renamed { policy: file, own },
            other => other,
        })?;
        Ok((site, master))
    }

    /// Fails if this system is a managed client of another master: as a master, it would refuse that one's cfrun. It may become a
    /// master if that one was a package of this cluster and has been deleted.
    pub(super) fn refuse_on_client(&self) -> Result<(), WizardError> {
        if CurrentConfig::read(self.paths)?.policy_host.is_some() || self.ended_package()?.is_some() {
            return Ok(());
        }
        match self.not_master() {
            WizardError::NotMaster => {}
            elsewhere => return Err(elsewhere),
        }
        match followed_master(self.paths) {
            Some(other) if self.master(Some(&other)).is_err() => Err(WizardError::ManagedElsewhere(other)),
            _ => Ok(()),
        }
    }

    /// Adds clients, or configures existing ones again. A client that fails is reported and left out.
    pub(super) fn add(&mut self, names: &[String]) -> Result<Exit, WizardError> {
        let (site, master) = self.managed()?;
        let (members, lost) = self.members(names, &master, &site.clients)?;
        let mut fleet = Fleet::new(self.remote, members);
        self.probe_clients(&mut fleet)?;
        let mut run = Run {
            journal: Journal::default(),
            master,
            site,
            clients: fleet,
            nodes: Fleet::new(self.remote, Vec::new()),
            members: Vec::new(),
            made: Vec::new(),
            agent: None,
        };
        if run.clients.succeeded().next().is_some() {
            let hold = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
            self.dialog.say("")?;
            let asked = Answers {
                action: Action::Add,
                policy_host: Some(run.master.name.clone()),
                clients: self.without_refused(names, &lost),
                package: None,
            };
            let is_running = run.site.running.is_some();
            run.journal = Journal::new(Some(asked), run.clients.succeeded_names(), is_running);
            self.name_members(&mut run.journal)?;
            self.set_up_run(&mut run)?;
            hold.release();
        }
        let fleet = &run.clients;
        for line in fleet.report() {
            self.dialog.say(&line)?;
        }
        let targets = super::staging::targets(self.paths);
        for name in fleet.succeeded_names() {
            self.dialog.say(&text::added(&name))?;
            if let Some(note) = targets
                .as_ref()
                .and_then(|targets| super::staging::revision_note(targets, &name))
            {
                self.dialog.say(&note)?;
            }
        }
        self.record_failed(&run.master, fleet, &lost)?;
        self.report_first_runs(&run)?;
        Ok(worst_exit(
            fleet.exit(),
            if lost.is_empty() { Exit::Done } else { Exit::Failed },
        ))
    }

    /// Records answers that lead to the current configuration.
    pub(super) fn record(&self, master: &ResolvedHost) -> Result<(), WizardError> {
        let mut clients = CurrentConfig::read(self.paths)?.clients;
        clients.retain(|client| *client != master.name && !self.is_node(client));
        let answers = Answers {
            action: Action::Master,
            policy_host: Some(master.name.clone()),
            clients,
            package: self.package_of(master),
        };
        self.store_answers(answers, &self.paths.wizard_answers())
    }

    /// Writes an answer file, with the login of each client.
    pub(super) fn store_answers(&self, answers: Answers, file: &Path) -> Result<(), WizardError> {
        let failed = WizardError::io(format!("cannot write {}", file.display()));
        self.with_logins(answers).store(file).map_err(failed)
    }

    pub(super) fn with_logins(&self, mut answers: Answers) -> Answers {
        for client in &mut answers.clients {
            *client = self.with_login(client);
        }
        answers
    }
}
