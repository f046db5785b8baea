//! `--remove`.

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
use crate::site::current_config::{find_name, managed_name};
use crate::site::local;
use crate::transaction::record::record;

impl Wizard<'_> {
    /// `--remove`: removes clients, those that cannot be reached too, and cleans those that an earlier removal could not. Nothing is
    /// changed if a name is unknown.
    pub fn remove_clients(&mut self, names: &[String]) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        let before = recover(self)?;
        let (site, master) = role::managed(self.env())?;
        let uncleaned = departure::uncleaned(self.env());
        let waiting = retry_list::load_retries(self.paths)?;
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

        let (managed, others): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| managed_name(&site, name).is_some());
        let removed: Vec<_> = others.iter().filter_map(|name| find_name(&uncleaned, name)).collect();
        let find_waiting = |name: String| find_name(&waiting, &name).ok_or(WizardError::NotClient(name));
        let never_added = others
            .into_iter()
            .filter(|name| find_name(&uncleaned, name).is_none())
            .map(find_waiting)
            .collect::<Result<Vec<_>, _>>()?;

        let mut exit = before;
        if !managed.is_empty() {
            exit = first_failure(remove::remove(self, &managed, IfUnreachable::Remove)?, before);
        }
        if !removed.is_empty() {
            let mut fleet = fleet::named(self.remote, &removed);
            departure::unconfigure(self.paths, self.names, self.dialog, &master, &mut fleet)?;
            departure::report_removed(self.env(), self.dialog, &fleet)?;
            exit = first_failure(fleet.exit(), exit);
            exit = first_failure(
                exit,
                logs::follow(self.env(), self.dialog, Visit::Named(&fleet.succeeded_names()))?,
            );
        }

        if retry_list::drop_retries(self.env(), self.dialog, &never_added)? {
            for name in &never_added {
                self.dialog.say(&text::not_retried(name))?;
            }
            record(self.env(), &master)?;
        }
        Ok(exit)
    }
}
