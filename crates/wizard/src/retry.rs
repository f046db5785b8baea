//! `--retry`: the list of clients that could not be configured, and another attempt for them.

use std::path::{Path, PathBuf};

use dsau_base::diag::Exit;

use super::answers::{Action, Answers};
use super::cluster::PackageSettings;
use super::error::WizardError;
use super::fleet::Fleet;
use super::local;
use super::menu::{Wizard, worst_exit};
use super::names::ResolvedHost;
use super::ssh_ports;
use super::text;

/// The list, an answer file.
const FILE: &str = "csync_wizard_retry.txt";

impl Wizard<'_> {
    /// The list of a single master, and that on the package's file system if the package runs here. Only the last is written.
    fn retry_files(&self) -> Vec<PathBuf> {
        let mut files = vec![self.paths.wizard_answers().with_file_name(FILE)];
        if self.paths.master().is_symlink()
            && PackageSettings::installed(self.paths).is_some()
            && let Ok(tree) = self.paths.master().canonicalize()
        {
            files.push(tree.with_file_name(FILE));
        }
        files
    }

    pub(super) fn load_retries(&self) -> Result<Vec<String>, WizardError> {
        let mut clients = Vec::new();
        for file in self.retry_files().iter().filter(|file| file.exists()) {
            for client in Answers::load(file)?.clients {
                let (name, _) = ssh_ports::split(&client);
                // A port on the command line replaces that of the failed attempt.
                if self.remote.port(name).is_none() {
                    self.take_ssh_port(&client);
                }
                if !clients.iter().any(|known| known == name) {
                    clients.push(name.to_string());
                }
            }
        }
        Ok(clients)
    }

    fn store_retries(&self, clients: Vec<String>) -> Result<(), WizardError> {
        let mut files = self.retry_files();
        if !clients.is_empty()
            && let Some(file) = files.pop()
        {
            let answers = Answers {
                action: Action::Add,
                clients,
                ..Answers::NONE
            };
            self.store_answers(answers, &file)?;
        }
        files.iter().try_for_each(|file| local::remove(file))
    }

    /// Adds the list that a deleted package has left beside its tree.
    pub(super) fn take_over_retries(&mut self, tree: &Path) -> Result<(), WizardError> {
        let file = tree.with_file_name(FILE);
        if !file.exists() {
            return Ok(());
        }
        let clients = Answers::load(&file)?.clients;
        self.add_retries(&clients.iter().map(|name| self.take_ssh_port(name)).collect::<Vec<_>>())?;
        local::remove(&file)
    }

    /// Configures the clients that failed in earlier runs.
    pub fn retry(&mut self) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let before = self.recover()?;
        self.require_owner()?;
        let clients = self.load_retries()?;
        if clients.is_empty() {
            self.dialog.say("All requested clients are configured.")?;
            return Ok(before);
        }
        Ok(worst_exit(self.add(&clients)?, before))
    }

    /// Updates the list after a run. `lost`: names that could not be resolved.
    pub(super) fn record_failed(
        &mut self,
        master: &ResolvedHost,
        fleet: &Fleet<'_>,
        lost: &[String],
    ) -> Result<(), WizardError> {
        let done = fleet.succeeded_names();
        let failed: Vec<String> = fleet
            .failed()
            .map(|(member, _)| member.host.name.clone())
            .chain(lost.iter().cloned())
            .collect();
        let mut clients = self.load_retries()?;
        // A name that did not resolve before may be listed without its domain.
        let is = |full: &String, name: &String| full == name || full.split('.').next() == Some(name.as_str());
        clients.retain(|name| !done.iter().any(|full| is(full, name)) && *name != master.name);
        for name in &failed {
            if !clients.contains(name) {
                clients.push(name.clone());
            }
        }
        self.store_retries(clients)?;
        if !failed.is_empty() {
            self.dialog
                .say(&format!("\n{}", text::remaining(done.len(), done.len() + failed.len())))?;
        }
        if !lost.is_empty() {
            self.dialog.say(text::MISSPELLED)?;
        }
        Ok(())
    }

    /// Removes clients from the list. Returns whether one was there.
    pub(super) fn drop_retries(&mut self, names: &[String]) -> Result<bool, WizardError> {
        let mut clients = self.load_retries()?;
        let before = clients.len();
        clients.retain(|name| !names.contains(name));
        let dropped = clients.len() != before;
        if dropped {
            self.store_retries(clients)?;
        }
        Ok(dropped)
    }

    /// Adds clients to the list.
    pub(super) fn add_retries(&mut self, names: &[String]) -> Result<(), WizardError> {
        let mut clients = self.load_retries()?;
        for name in names {
            if !clients.contains(name) {
                clients.push(name.clone());
            }
        }
        self.store_retries(clients)
    }
}
