//! `csync_wizard --remove`.
//!
//! A name can mean a client whose key is trusted, one that was removed before but could not be cleaned, or one that waits for `--retry`.

use dsau_base::diag::Exit;
use dsau_logs::setup::Visit;

use crate::clients::{departure, logs, resolve, retry_list};
use crate::context::Wizard;
use crate::dialog::text;
use crate::error::{WizardError, first_failure};
use crate::names::refuse_ambiguous;
use crate::operations::recover::recover;
use crate::operations::remove::{self, IfUnreachable};
use crate::remote::{fleet, logins};
use crate::role;
use crate::site::current_config::find_name;
use crate::site::local;
use crate::transaction::record::record;

impl Wizard<'_> {
    /// `--remove`: removes clients, those that cannot be reached too, and cleans those that an earlier removal could not. Nothing is
    /// changed if a name is unknown.
    pub fn remove_clients(&mut self, names: &[String]) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let recovery_exit = recover(self)?;
        let (site, master) = role::require_master(self.env())?;

        let uncleaned = departure::uncleaned(self.env());
        let waiting = retry_list::load_retries(self.paths)?;
        // An address is replaced by the name of its client, unless one of the two lists has that very address.
        let names: Vec<String> = names
            .iter()
            .map(|name| logins::take_login(self.names, self.remote, name))
            .map(|name| {
                if uncleaned.contains(&name) || waiting.contains(&name) {
                    Ok(name)
                } else {
                    resolve::listed_name(self.env(), &site.clients, &name)
                }
            })
            .collect::<Result<_, _>>()?;
        for name in &names {
            refuse_ambiguous(name, site.hosts().chain(&uncleaned).chain(&waiting))?;
        }

        // Sort the names into the three kinds. A name of no kind is an error.
        let mut managed = Vec::new();
        let mut others = Vec::new();
        for name in names {
            match remove::removable_name(self.paths, self.names, &name, &site, &master)? {
                Some(name) => managed.push(name),
                None => others.push(name),
            }
        }
        let to_clean: Vec<_> = others.iter().filter_map(|name| find_name(&uncleaned, name)).collect();
        let find_waiting = |name: String| find_name(&waiting, &name).ok_or(WizardError::NotClient(name));
        let never_added = others
            .into_iter()
            .filter(|name| find_name(&uncleaned, name).is_none())
            .map(find_waiting)
            .collect::<Result<Vec<_>, _>>()?;

        let mut exit = recovery_exit;
        if !managed.is_empty() {
            exit = first_failure(remove::remove(self, &managed, IfUnreachable::Remove)?, recovery_exit);
        }
        if !to_clean.is_empty() {
            let mut fleet = fleet::named(self.remote, &to_clean);
            departure::unconfigure(self.paths, self.names, self.dialog, &master, &mut fleet)?;
            departure::report_removed(self.env(), self.dialog, &fleet)?;
            exit = first_failure(fleet.exit(), exit);
            let log_exit = logs::follow(self.env(), self.dialog, Visit::Named(&fleet.succeeded_names()))?;
            exit = first_failure(exit, log_exit);
        }

        let was_waiting = retry_list::drop_retries(self.env(), self.dialog, &never_added)?;
        if was_waiting {
            for name in &never_added {
                self.dialog.say(&text::not_retried(name))?;
            }
            record(self.env(), &master)?;
        }
        Ok(exit)
    }
}
