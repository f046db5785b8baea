//! Stops collecting from hosts, and ends the collector's login there. Their logs stay until they expire.

use dsau_base::hosts::{self, Host, HostName};
use dsau_fanout::ssh::Cause;
use dsau_setup::remote::RemoteError;

use super::{HostError, SetupError, Wizard, find, host};
use crate::Error;
use crate::store::{Identity, Roster, Store};

impl Wizard<'_> {
    /// Stops collecting from hosts. If the collector follows csync, a removed client is excluded until `clog_wizard --add` names it again.
    pub fn remove(&mut self, hosts: &[Host]) -> Result<(), SetupError> {
        let _lock = self.begin()?;
        let store = self.store()?;
        let mut roster = store.roster()?;
        let clients = if roster.site.is_followed {
            roster.site.hosts.clone()
        } else {
            Vec::new()
        };

        let members = if self.is_shared(&store)? {
            self.members()?
        } else {
            Vec::new()
        };
        // `entries` gets the listed hosts that are to be removed. `names` gets the names of all hosts that end up not collected.
        let mut entries = Vec::new();
        let mut names = Vec::new();
        for host in hosts {
            let is_member = |entry| {
                members
                    .iter()
                    .any(|member| host::of_member(&roster, member) == Some(entry))
            };
            match find(&roster, host) {
                Ok(entry) if is_member(entry) => {
                    return Err(SetupError::Member(host.name.clone()));
                }
                Ok(entry) if entries.contains(entry) => {}
                Ok(entry) => entries.push(entry.clone()),
                // A client of csync that is not listed has only to be excluded.
                Err(SetupError::UnknownHost(name)) if clients.iter().any(|client| client.is_called(&name)) => {
                    names.push(name)
                }
                Err(SetupError::UnknownHost(name)) => self.forget_login(&mut roster, name)?,
                Err(error) => return Err(error),
            }
        }

        // The hosts are probed before anything changes, because the login may ask for a password.
        let logins: Vec<_> = entries.iter().map(host::of_entry).collect();
        let probes = self.probe(&logins);
        let mut removed = Vec::new();
        for (entry, probe) in entries.into_iter().zip(probes) {
            match probe {
                Err(error) if self.may_be_mistyped(&entry.name, &error) => self.fail(&entry.name, error),
                probe => {
                    let mut identity = probe.unwrap_or_default().identity;
                    identity.keys.push(entry.key.clone());
                    roster.unlist(&entry.name);
                    roster.machine(&entry.name).client = None;
                    removed.push((host::of_entry(&entry), identity));
                    names.push(entry.name);
                }
            }
        }

        // Exclude the removed clients, or csync would add them again.
        for client in clients
            .iter()
            .filter(|client| names.iter().any(|name| client.is_called(name)))
        {
            roster.records.excluded.insert(client.name.clone());
            self.say(&format!(
                "{} stays a client, and is left out until 'clog_wizard --add'.",
                client.name
            ))?;
        }
        roster.save()?;
        let hosts = self.without_listed(&roster, removed)?;
        self.revoke(&store, &hosts)
    }

    /// Gives up on a former client on which the collector's login could not be ended.
    fn forget_login(&mut self, roster: &mut Roster, name: String) -> Result<(), SetupError> {
        let Some((known, machine)) = roster
            .records
            .machines
            .iter_mut()
            .find(|(known, machine)| machine.client.is_some() && HostName::new(known).is_alike(&name))
        else {
            return Err(SetupError::UnknownHost(name));
        };
        machine.client = None;
        self.say(&format!(
            "{known} will not be tried again. If it returns, run 'clog_wizard --disable' on it."
        ))
    }

    /// Returns those of the removed hosts that are not still collected under another name.
    pub(super) fn without_listed(
        &mut self,
        roster: &Roster,
        removed: Vec<(Host, Identity)>,
    ) -> Result<Vec<Host>, SetupError> {
        let mut hosts = Vec::new();
        for (host, identity) in removed {
            match roster.sharing_login(&identity) {
                Some(other) => self.say(&format!(
                    "Removed {0}. {1} has the same host key, so the server's key stays authorized; if {0} is another system, run \
                     'clog_wizard --disable' on it.",
                    host.name, other.name
                ))?,
                None => hosts.push(host),
            }
        }
        Ok(hosts)
    }

    /// Whether a host has refused a login as a user other than root, or sudo has failed there. The user or the password may then be
    /// mistyped, so the host is not given up.
    fn may_be_mistyped(&self, name: &str, error: &HostError) -> bool {
        match error {
            HostError::Remote(RemoteError::Unreachable(failure)) => {
                failure.cause == Cause::Auth && self.remote.user(name).is_some_and(|user| user != "root")
            }
            _ => matches!(error, HostError::Remote(RemoteError::Sudo(_))),
        }
    }

    fn revoke(&mut self, store: &Store, hosts: &[Host]) -> Result<(), SetupError> {
        if hosts.is_empty() {
            return Ok(());
        }

        let outputs = self.revoke_keys(store, hosts)?;
        for (host, output) in hosts.iter().zip(outputs) {
            if let Err(error) = output {
                let message = format!(
                    "removed, but the server's key is still authorized there until 'clog_wizard --disable' is run on it: {error}"
                );
                self.fail(&host.name, HostError::Script(message));
            }
        }

        let names = hosts::fold(hosts);
        let dir = store.dir().display();
        self.say(&format!("Stopped collecting from {names}. The logs remain in {dir}."))
    }

    /// Ends all roles of this system. The collected logs stay.
    pub fn disable(&mut self) -> Result<(), SetupError> {
        let _lock = self.begin()?;
        let is_package = self.has_package()?;
        match self.store() {
            Ok(store) => {
                let list: Vec<_> = store.hosts()?.iter().map(host::of_entry).collect();
                // A mistyped user or password ends the command before anything changes.
                let answers = self.probe(&list);
                for (entry, answer) in list.iter().zip(answers) {
                    if let Some(source) = answer.err().filter(|error| self.may_be_mistyped(&entry.name, error)) {
                        let host = entry.name.clone();
                        return Err(SetupError::Host { host, source });
                    }
                }

                // The logins are revoked before the host list is emptied, so that an interrupted run can be repeated.
                self.revoke(&store, &list)?;
                let mut roster = store.roster()?;
                for host in &list {
                    roster.unlist(&host.name);
                    roster.machine(&host.name).client = None;
                }
                roster.records.excluded.clear();
                roster.save()?;
            }
            Err(SetupError::NotServer) => {}
            Err(SetupError::Store(Error::NoStore(_))) if !is_package => {}
            Err(error) => return Err(error),
        }

        if is_package {
            self.delete_package()?;
        }
        self.on_this_host(&["disable"])?;
        self.say("Log consolidation is disabled on this system.")
    }
}
