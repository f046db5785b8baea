//! `csync_wizard --enable clog`: brings the host list in line with the hosts of csync.
//!
//! Each call compares the two lists as a whole, so it also completes what an earlier one has left undone. Hosts that were never clients
//! stay as they are.

use dsau_base::hosts::{Host, HostName};
use dsau_base::sys::names::addresses_of;

use super::{Addition, HostError, SetupError, Wizard, fold, host};
use crate::store::{Roster, SiteHost, Store};

/// The hosts to log in to, besides those that have just left.
#[derive(Clone, Copy, Debug)]
pub enum Visit<'a> {
    /// These, which have just been configured or cleaned.
    Named(&'a [String]),
    /// Those that are not connected, and those that have left and still have the collector's login.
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

impl Wizard<'_> {
    pub fn follow(&mut self, store: &Store, site: &[SiteHost], visit: Visit<'_>) -> Result<(), SetupError> {
        let _lock = self.begin()?;
        let mut roster = store.roster()?;
        let names = self.adopt(&mut roster, site)?;
        let mut due = Vec::new();
        for (client, name) in site.iter().zip(names) {
            let is_unfinished = || name.is_none_or(|name| !roster.is_connected(&name));
            if !roster.records.excluded.contains(&client.name) && visit.includes(&client.name, is_unfinished) {
                due.push(Host {
                    user: None,
                    ..self.remote.login(&client.name)
                });
            }
        }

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
        let (members, clients): (Vec<_>, Vec<_>) = due.into_iter().partition(is_member);
        let mut addition = Addition {
            site: Some(site.iter().map(|client| client.name.clone()).collect()),
            ..Addition::default()
        };
        let mut added = self.enroll(store, &clients, &addition)?;
        (addition.relay, addition.member_dir) = (true, Some(store.dir().to_string_lossy().into_owned()));
        added.extend(self.enroll(store, &members, &addition)?);

        let mut roster = store.roster()?;
        for failure in &self.failures {
            if let SetupError::Host { host, source } = failure {
                roster.records.failures.insert(host.clone(), source.to_string());
            }
        }
        self.adopt(&mut roster, site)?;
        self.release(&mut roster, site, visit)?;
        self.await_connections(store, added)
    }

    /// Marks the listed hosts of the site as clients, and gives them its names. Returns the name of each in the store. No host is contacted.
    fn adopt(&mut self, roster: &mut Roster, site: &[SiteHost]) -> Result<Vec<Option<String>>, SetupError> {
        let mut names: Vec<_> = roster
            .entries_of(site)
            .into_iter()
            .map(|entry| Some(entry?.name.clone()))
            .collect();
        let excluded = std::mem::take(&mut roster.records.excluded);
        let mut failures = std::mem::take(&mut roster.records.failures);
        for (client, _) in site.iter().zip(&names).filter(|(_, name)| name.is_none()) {
            if excluded.iter().any(|name| client.is_called(name)) {
                roster.records.excluded.insert(client.name.clone());
            }
            roster.records.failures.extend(failures.remove_entry(&client.name));
        }

        for (client, name) in site.iter().zip(&mut names) {
            let Some(name) = name else { continue };
            if !HostName::new(name).is_same_host(&client.name) {
                let old = std::mem::replace(name, host::stored_name(&client.name));
                // The old name may leave the name service.
                if let Some(entry) = roster.hosts.iter_mut().find(|entry| entry.name == old)
                    && HostName::new(&entry.address).is_alike(&old)
                    && !addresses_of(name).is_empty()
                {
                    entry.address.clone_from(name);
                }
                self.rename(roster, &old, name)?;
            }
            roster.machine(name).client = Some(self.remote.login(&client.name).to_string());
        }
        roster.save()?;
        Ok(names)
    }

    /// Removes the hosts that are no longer clients. As for csync, one that cannot be cleaned now is not a failure.
    fn release(&mut self, roster: &mut Roster, site: &[SiteHost], visit: Visit<'_>) -> Result<(), SetupError> {
        let mut names = Vec::new();
        let mut hosts = Vec::new();
        let mut stopped = Vec::new();
        for (name, machine) in roster.records.machines.clone() {
            let Some(mut host) = machine
                .client
                .and_then(|login| Host::parse(&login).ok())
                .filter(|host| site.iter().all(|client| client.name != host.name))
            else {
                continue;
            };

            if roster.unlist(&name).is_some() {
                stopped.push(name.clone());
            } else if !visit.includes(&host.name, || true) {
                continue;
            }
            if let Some(user) = host.user.take().filter(|_| self.remote.user(&host.name).is_none()) {
                self.remote.set_user(&host.name, &user);
            }
            host.port = self.remote.port(&host.name).or(host.port);
            names.push(name);
            hosts.push(host);
        }

        if hosts.is_empty() {
            return Ok(());
        }
        roster.save()?;
        if !stopped.is_empty() {
            let names = fold(&stopped);
            let dir = roster.store.dir().display();
            self.say(&format!("Stopped collecting from {names}. The logs remain in {dir}."))?;
        }

        let mut reached = Vec::new();
        let mut failed = Vec::new();
        for (host, probe) in hosts.iter().cloned().zip(self.probe(&hosts)) {
            match probe {
                Ok(probe) => reached.push((host, probe.identity)),
                Err(error) => failed.push((host, error)),
            }
        }

        let reached = self.without_listed(roster, reached)?;
        let outputs = self.revoke_keys(&roster.store, &reached)?;
        failed.extend(
            reached
                .into_iter()
                .zip(outputs)
                .filter_map(|(host, output)| Some((host, output.err()?))),
        );

        for (name, host) in names.iter().zip(&hosts) {
            match failed.iter().find(|(other, _)| other == host) {
                None | Some((_, HostError::NotInstalled)) => roster.machine(name).client = None,
                Some((_, error)) => self.say(&format!(
                    "The collector's login on {} could not be ended: {error}. 'csync_wizard --retry' tries that again, \
                     and 'clog_wizard --remove {name}' gives up.",
                    host.name
                ))?,
            }
        }
        Ok(roster.save()?)
    }
}
