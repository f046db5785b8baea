//! `--retry`: another attempt for the clients that could not be configured.

use std::collections::BTreeMap;

use dsau_base::diag::Exit;
use dsau_base::hosts::Host;
use dsau_logs::setup::Visit;

use crate::clients::{logs, retry_list};
use crate::cluster::requirements::require_owner;
use crate::context::Wizard;
use crate::error::{WizardError, first_failure};
use crate::operations::add::add;
use crate::operations::recover::recover;
use crate::remote::installation::Package;
use crate::remote::logins;
use crate::site::{clog, local};

impl Wizard<'_> {
    /// Configures the clients that failed in earlier runs, and repairs the collection of logs.
    pub fn retry(&mut self) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let recovery_exit = recover(self)?;
        require_owner(self.env())?;

        let use_login = |client: &Host| logins::take_login(self.names, self.remote, &client.to_string());
        let clients: Vec<String> = retry_list::stored_retries(self.paths)?.iter().map(use_login).collect();
        if clients.is_empty() {
            self.dialog.say("All requested clients are configured.")?;
        }

        // Clients that were to be added with the same options are added together.
        let mut stored = retry_list::retry_options(self.paths);
        let mut groups = BTreeMap::<_, Vec<String>>::new();
        for name in clients {
            let mut options = stored.remove(&name).unwrap_or_default();
            if let Some(typed) = options.typed_name.take() {
                self.remote.set_alias(&name, &typed);
            }
            groups.entry(options).or_default().push(name);
        }

        let command_line = self.options.clone();
        let mut exit = recovery_exit;
        for (stored, clients) in groups {
            // The stored options add to those of the command line. An `--install` on the command line replaces the stored packages.
            self.options = command_line.clone();
            self.options.no_run |= stored.no_run;
            self.options.route = command_line.route.or(stored.route);
            self.options.master_address = command_line.master_address.or(stored.master_address);
            if stored.install && !command_line.install {
                self.options.packages = stored
                    .packages
                    .iter()
                    .map(|path| Package::read(path))
                    .collect::<Result<_, _>>()
                    .map_err(std::io::Error::other)
                    .map_err(WizardError::io("cannot repeat the installation"))?;
                self.options.install = true;
            }
            exit = first_failure(add(self, &clients)?, exit);
        }

        if clog::is_wanted(self.paths) {
            exit = first_failure(exit, logs::follow(self.env(), self.dialog, Visit::Unfinished)?);
        }
        Ok(exit)
    }
}
