//! `csync_wizard --enable clog`: makes the log collector follow the hosts of csync.
//!
//! There are two lists. The *site* is the master and the clients that csync manages. The *roster* has the hosts that clogd collects logs
//! from. A host of the site that the roster lacks is enrolled: the collector gets an ssh login there. A host that has left the site is
//! taken off the roster, and that login is revoked.
//!
//! Each call compares the two lists as a whole, so it also completes what an earlier call has left undone. Collected hosts that were
//! never clients of csync stay as they are.

use dsau_base::hosts::{Host, HostName};
use dsau_base::sys::names::addresses_of;

use super::{Addition, HostError, SetupError, Wizard, fold, host};
use crate::store::{Roster, SiteHost, Store};

/// Which hosts the wizard logs in to. A host that has just left the site is always visited.
#[derive(Clone, Copy, Debug)]
pub enum Visit<'a> {
    /// The named hosts, which csync has just added or removed.
    Named(&'a [String]),
    /// The hosts that clogd is not connected to, and former clients that still have the collector's login.
    Unfinished,
    All,
}

impl Visit<'_> {
    fn includes(self, name: &str, is_unfinished: impl FnOnce() -> bool) -> bool {
        match self {
            Visit::Named(names) => names.iter().any(|named| HostName::new(named).is_same_host(name)),
            Visit::Unfinished => is_unfinished(),
            Visit::All => true,
        }
    }
}

/// A host that has left the site and may still have the collector's login.
struct FormerClient {
    /// Its name in the roster.
    name: String,
    /// How the wizard logs in to it.
    login: Host,
    /// Whether it was still being collected when this call began.
    was_listed: bool,
}

impl Wizard<'_> {
    /// Enrolls the hosts of `site` that `visit` selects, and removes the hosts that have left the site.
    pub fn follow(&mut self, store: &Store, site: &[SiteHost], visit: Visit<'_>) -> Result<(), SetupError> {
        let _lock = self.begin()?;
        let mut roster = store.roster()?;
        let stored_names = self.match_clients(&mut roster, site)?;

        let mut to_enroll = Vec::new();
        for (client, stored_name) in site.iter().zip(stored_names) {
            let is_unfinished = || stored_name.is_none_or(|name| !roster.is_connected(&name));
            if !roster.records.excluded.contains(&client.name) && visit.includes(&client.name, is_unfinished) {
                to_enroll.push(Host {
                    user: None,
                    ..self.remote.login(&client.name)
                });
            }
        }

        let added = self.enroll_clients(store, site, to_enroll)?;

        // Enrolling has changed the roster on disk.
        let mut roster = store.roster()?;
        for failure in &self.failures {
            if let SetupError::Host { host, source } = failure {
                roster.records.failures.insert(host.clone(), source.to_string());
            }
        }
        let stored_names = self.match_clients(&mut roster, site)?;
        self.follow_jumps(store, &roster, site, &stored_names)?;
        self.remove_former_clients(&mut roster, site, visit)?;
        self.await_connections(store, added)
    }

    /// The keys for jump hosts can change in a run that does not visit the hosts behind them.
    fn follow_jumps(
        &self,
        store: &Store,
        roster: &Roster,
        site: &[SiteHost],
        stored_names: &[Option<String>],
    ) -> Result<(), SetupError> {
        let mut has_jumps = false;
        for (client, name) in site.iter().zip(stored_names) {
            if let Some(link) = self
                .link(&self.remote.login(&client.name))
                .filter(|link| !link.jumps.is_empty())
                && let Some(entry) = name.as_ref().and_then(|name| roster.entry(name))
            {
                store.save_jumps(entry, Some(&link))?;
                has_jumps = true;
            }
        }
        if has_jumps {
            store.prepare_for(&roster.hosts)?;
        }
        Ok(())
    }

    /// Enrolls hosts of the site, and returns the names of those that have not failed. If the log directory moves between the members
    /// of a cluster, these members are enrolled as relays and are told where the directory is.
    fn enroll_clients(
        &mut self,
        store: &Store,
        site: &[SiteHost],
        hosts: Vec<Host>,
    ) -> Result<Vec<String>, SetupError> {
        let nodes = if self.is_shared(store)? {
            self.members()?
        } else {
            Vec::new()
        };
        let is_member = |host: &Host| {
            nodes
                .iter()
                .any(|node| HostName::new(&node.name).is_same_host(&host.name))
        };
        let (members, clients): (Vec<_>, Vec<_>) = hosts.into_iter().partition(is_member);

        let mut addition = Addition {
            site: Some(site.iter().map(|client| client.name.clone()).collect()),
            ..Addition::default()
        };
        let mut added = self.enroll(store, &clients, &addition)?;

        addition.relay = true;
        addition.member_dir = Some(store.dir().to_string_lossy().into_owned());
        added.extend(self.enroll(store, &members, &addition)?);
        Ok(added)
    }

    /// Finds each host of the site in the roster, marks it there as a client, and renames it if csync calls it differently. Returns
    /// the roster's name for each host of `site`, or `None` if the host is not listed. No host is contacted.
    fn match_clients(&mut self, roster: &mut Roster, site: &[SiteHost]) -> Result<Vec<Option<String>>, SetupError> {
        let mut stored_names: Vec<_> = roster
            .entries_of(site)
            .into_iter()
            .map(|entry| Some(entry?.name.clone()))
            .collect();

        // Exclusions and failures are kept only for hosts that are in the site but not in the roster.
        let excluded = std::mem::take(&mut roster.records.excluded);
        let mut failures = std::mem::take(&mut roster.records.failures);
        for (client, stored_name) in site.iter().zip(&stored_names) {
            if stored_name.is_some() {
                continue;
            }
            if excluded.iter().any(|name| client.is_called(name)) {
                roster.records.excluded.insert(client.name.clone());
            }
            if let Some(failure) = failures.remove(&client.name) {
                roster.records.failures.insert(client.name.clone(), failure);
            }
        }

        for (client, stored_name) in site.iter().zip(&mut stored_names) {
            let Some(name) = stored_name else { continue };
            if !HostName::new(name).is_same_host(&client.name) {
                let new_name = host::stored_name(&client.name);
                // The old name may disappear from DNS, so clogd connects to the new one if that resolves.
                if let Some(entry) = roster.hosts.iter_mut().find(|entry| entry.name == *name)
                    && HostName::new(&entry.address).is_alike(name)
                    && !addresses_of(&new_name).is_empty()
                {
                    entry.address = new_name.clone();
                }
                self.rename(roster, name, &new_name)?;
                *name = new_name;
            }
            roster.machine(name).client = Some(self.remote.login(&client.name).to_string());
        }
        roster.save()?;
        Ok(stored_names)
    }

    /// Stops collecting from the hosts that have left the site, and revokes the collector's login there. As in csync, a host that
    /// cannot be reached is not a failure: it stays marked as a client, so that a later call tries again.
    fn remove_former_clients(
        &mut self,
        roster: &mut Roster,
        site: &[SiteHost],
        visit: Visit<'_>,
    ) -> Result<(), SetupError> {
        let former = self.unlist_former_clients(roster, site, visit);
        if former.is_empty() {
            return Ok(());
        }
        roster.save()?;

        let stopped: Vec<String> = former
            .iter()
            .filter(|client| client.was_listed)
            .map(|client| client.name.clone())
            .collect();
        if !stopped.is_empty() {
            let names = fold(&stopped);
            let dir = roster.store.dir().display();
            self.say(&format!("Stopped collecting from {names}. The logs remain in {dir}."))?;
        }

        let logins: Vec<Host> = former.iter().map(|client| client.login.clone()).collect();
        let failed = self.revoke_logins(roster, &logins)?;
        for FormerClient { name, login, .. } in &former {
            match failed.iter().find(|(host, _)| host == login) {
                None | Some((_, HostError::NotInstalled)) => roster.machine(name).client = None,
                Some((_, error)) => self.say(&format!(
                    "The collector's login on {} could not be ended: {error}. 'csync_wizard --retry' tries that again, \
                     and 'clog_wizard --remove {name}' gives up.",
                    login.name
                ))?,
            }
        }
        Ok(roster.save()?)
    }

    /// Takes the clients that have left the site off the roster. Returns them, and the earlier ones that `visit` selects.
    fn unlist_former_clients(&self, roster: &mut Roster, site: &[SiteHost], visit: Visit<'_>) -> Vec<FormerClient> {
        let mut former = Vec::new();
        for (name, machine) in roster.records.machines.clone() {
            let Some(mut login) = machine.client.and_then(|login| Host::parse(&login).ok()) else {
                continue;
            };
            if site.iter().any(|client| client.name == login.name) {
                continue;
            }

            // A former client that is still marked as a client is always unfinished.
            let was_listed = roster.unlist(&name).is_some();
            if !was_listed && !visit.includes(&login.name, || true) {
                continue;
            }

            // The recorded user and port apply unless this run has others for the host.
            if let Some(user) = login.user.take()
                && self.remote.user(&login.name).is_none()
            {
                self.remote.set_user(&login.name, &user);
            }
            login.port = self.remote.port(&login.name).or(login.port);
            former.push(FormerClient {
                name,
                login,
                was_listed,
            });
        }
        former
    }

    /// Revokes the collector's keys on hosts, except on one that is still collected under another name. Returns the hosts that failed.
    fn revoke_logins(&mut self, roster: &Roster, hosts: &[Host]) -> Result<Vec<(Host, HostError)>, SetupError> {
        let mut reached = Vec::new();
        let mut failed = Vec::new();
        for (host, probe) in hosts.iter().cloned().zip(self.probe(hosts)) {
            match probe {
                Ok(probe) => reached.push((host, probe.identity)),
                Err(error) => failed.push((host, error)),
            }
        }

        let to_revoke = self.without_listed(roster, reached)?;
        let outputs = self.revoke_keys(&roster.store, &to_revoke)?;
        for (host, output) in to_revoke.into_iter().zip(outputs) {
            if let Err(error) = output {
                failed.push((host, error));
            }
        }
        Ok(failed)
    }
}
