//! Adds hosts, or repairs them: finds out which host of the store each one is, authorizes the server there, and lists it.
//!
//! The *store* is the log directory, which has a subdirectory for each host. Its *roster* knows these hosts and their machines. A host is
//! *listed* while clogd collects from it.

use std::net::IpAddr;
use std::time::Duration;

use dsau_base::hosts::{Host, HostName};
use dsau_base::sys::wait;
use dsau_fanout::ssh::known_hosts::PublicKey;
use jiff::Timestamp;

use super::probe::Probe;
use super::{HostError, SetupError, Wizard, fold, host};
use crate::query::check;
use crate::store::{HostEntry, Roster, SSH_PORT, State, Store, is_valid_name};

/// How long clogd may take to log in to the new hosts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// How hosts are added.
#[derive(Debug, Default)]
pub struct Addition {
    /// The host has authorized the server itself, and has this key.
    pub host_key: Option<PublicKey>,
    pub relay: bool,
    /// Set if the hosts are members of the cluster: the log directory of its package.
    pub member_dir: Option<String>,
    /// Set if the hosts are hosts of csync, which are stored under the names that they have there. It lists the names of all hosts of
    /// csync; no two of these are one machine.
    pub site: Option<Vec<String>>,
}

/// A host that has answered.
struct Candidate {
    host: Host,
    /// The name as it was typed, in lower case.
    name: String,
    address: String,
    port: u16,
    probe: Probe,
}

impl Candidate {
    /// The hosts of the store that are this machine.
    fn known_as(&self, roster: &Roster, addition: &Addition) -> Result<Vec<String>, SetupError> {
        let mut names = roster.identify(&self.name, &self.address, self.port, &self.probe.identity)?;
        names.retain(|name| *name == self.name || !self.is_other_client(name, addition));
        Ok(names)
    }

    /// Whether `name` belongs to another host of csync than this one.
    fn is_other_client(&self, name: &str, addition: &Addition) -> bool {
        addition
            .site
            .iter()
            .flatten()
            .any(|other| *other != self.host.name && HostName::new(other).is_same_host(name))
    }

    /// For a client of csync that is not listed yet, finds another client that is collected from the same address and port, as when
    /// `web1` is added and `192.0.2.7` is listed already. Such a pair counts only if one of the two is named by an IP address.
    fn same_address_as<'r>(&self, roster: &'r Roster, addition: &Addition) -> Option<&'r HostEntry> {
        if addition.site.is_none() || roster.entry(&self.name).is_some() {
            return None;
        }
        let is_address = |name: &str| name.parse::<IpAddr>().is_ok();
        roster.hosts.iter().find(|entry| {
            (is_address(&self.name) || is_address(&entry.name))
                && roster.leads_to(&self.address, self.port, entry)
                && self.is_other_client(&entry.name, addition)
        })
    }
}

impl Wizard<'_> {
    pub(super) fn add_to(&mut self, store: &Store, hosts: &[Host], addition: &Addition) -> Result<(), SetupError> {
        let added = self.enroll(store, hosts, addition)?;
        self.await_connections(store, added)
    }

    /// Returns the names in the store of the hosts that have not failed.
    pub(super) fn enroll(
        &mut self,
        store: &Store,
        hosts: &[Host],
        addition: &Addition,
    ) -> Result<Vec<String>, SetupError> {
        if let Some(host) = hosts
            .iter()
            .find(|host| host.user.is_some() || !is_valid_name(&host.name))
        {
            return Err(SetupError::Invalid {
                what: "host",
                value: host.to_string(),
                expected: "expected NAME or NAME:PORT",
            });
        }

        let mut roster = store.roster()?;
        let mut candidates = Vec::new();
        for candidate in self.candidates(hosts, addition) {
            match candidate.same_address_as(&roster, addition) {
                Some(other) => self.fail(&candidate.host.name, HostError::SameAddress(other.name.clone())),
                None => candidates.push(candidate),
            }
        }

        if candidates.is_empty() {
            return Ok(Vec::new());
        }

        // Reinstallations are recorded before clogd can log in, because it would take the new journal for a loss of entries.
        for candidate in &candidates {
            if let Some(name) = candidate.known_as(&roster, addition)?.first() {
                self.note_reinstallation(&mut roster, name, &candidate.probe)?;
            }
        }
        roster.save()?;

        // Authorize the server on each host, and list the hosts that answer with their keys.
        let hosts: Vec<_> = candidates.iter().map(|candidate| candidate.host.clone()).collect();
        let outputs = match &addition.host_key {
            Some(key) => hosts.iter().map(|_| Ok(key.to_string())).collect(),
            None => self.authorize(store, &hosts, addition.member_dir.as_deref())?,
        };
        let mut added: Vec<(String, Candidate)> = Vec::new();
        let mut new_hosts = Vec::new();
        for (candidate, output) in candidates.into_iter().zip(outputs) {
            for warning in output.iter().flat_map(|output| host::warnings_in(output)) {
                self.say(&format!("Warning: {}: {warning}", candidate.host.name))?;
            }

            let identity = &candidate.probe.identity;
            // The same machine may have been named twice.
            let twin = added
                .iter()
                .find(|(_, other)| identity.boot_id.is_some() && other.probe.identity == *identity);
            match (output.and_then(|output| host::key_in(&output)), twin) {
                (Err(error), _) => self.fail(&candidate.host.name, error),
                (Ok(_), Some((name, _))) => roster.add_alias(name, &candidate.name),
                (Ok(key), None) => {
                    let listed = roster.hosts.len();
                    let name = self.list(&mut roster, &candidate, key, addition)?;
                    if let Some(entry) = roster.entry(&name) {
                        store.save_jumps(entry, self.link(&candidate.host).as_ref())?;
                    }
                    // The list has grown, so the host is new, and not a repaired one.
                    if roster.hosts.len() > listed {
                        new_hosts.push(candidate.host.clone());
                    }
                    added.push((name, candidate));
                }
            }
        }

        if addition.site.is_none() {
            roster.mark_clients();
        }

        // The directories come first: clogd starts on a host as soon as it is listed.
        let saved = store.prepare_for(&roster.hosts).and_then(|_| roster.save());
        // If the list could not be saved, the new hosts must not keep the server's login. It is revoked only where the wizard has set it
        // up, and not on a host that has authorized the server itself.
        if saved.is_err() && addition.host_key.is_none() {
            let _ = self.revoke_keys(store, &new_hosts);
        }
        saved?;

        let added: Vec<_> = added
            .into_iter()
            .map(|(name, candidate)| (name, candidate.host))
            .collect();
        if addition.host_key.is_none() {
            self.deliver_text_logs(&mut roster, &added)?;
        }
        Ok(added.into_iter().map(|(name, _)| name).collect())
    }

    /// Asks the hosts who they are. A host that does not answer is recorded as failed.
    fn candidates(&mut self, hosts: &[Host], addition: &Addition) -> Vec<Candidate> {
        let probes = match &addition.host_key {
            Some(key) => hosts.iter().map(|_| Ok(Probe::of_key(key))).collect(),
            None => self.probe(hosts),
        };
        let mut candidates = Vec::new();
        for (host, probe) in hosts.iter().cloned().zip(probes) {
            match probe {
                Ok(probe) => {
                    let (address, port) = self.endpoint(&host);
                    let name = host::stored_name(&host.name);
                    candidates.push(Candidate {
                        host,
                        name,
                        address,
                        port,
                        probe,
                    });
                }
                Err(error) => self.fail(&host.name, error),
            }
        }
        candidates
    }

    /// If the host was installed anew, records where its old logs end, and queues its text logs to be set up again.
    fn note_reinstallation(&mut self, roster: &mut Roster, name: &str, probe: &Probe) -> Result<(), SetupError> {
        let state = roster.state(name);
        let machine = roster.machine(name);
        let is_reinstalled = probe.is_reinstalled(machine, &state);
        // On a host where no log server was ever authorized, the text logs must be set up again too.
        if is_reinstalled || probe.is_unread {
            machine.pending_logs.append(&mut machine.text_logs);
        }
        if !is_reinstalled {
            return Ok(());
        }
        machine.final_cursor = state.cursor;

        let old_id = std::mem::replace(&mut machine.id, probe.identity.machine_id.clone());
        self.say(&format!(
            "{name} has been reinstalled. Its new logs follow the stored ones."
        ))?;
        // A stored host without a machine ID has no record of its settings either.
        let files = state.report.unwrap_or_default().text_logs.join(", ");
        if old_id.is_none() && !files.is_empty() {
            self.say(&format!(
                "Warning: {name}: name its text logs again with 'clog_wizard --text-log'; it had {files}"
            ))?;
        }
        Ok(())
    }

    /// Gives a machine exactly one entry in the host list, and returns the name of that entry. A listed host keeps its name as long as
    /// its address resolves, unless csync calls it differently.
    fn list(
        &mut self,
        roster: &mut Roster,
        candidate: &Candidate,
        key: PublicKey,
        addition: &Addition,
    ) -> Result<String, SetupError> {
        let typed = &candidate.name;
        let mut known = candidate.known_as(roster, addition)?.into_iter();
        let mut entry = HostEntry {
            name: known.next().unwrap_or_else(|| typed.clone()),
            key,
            address: candidate.address.clone(),
            port: candidate.port,
            relay: addition.relay || host::is_own(typed),
        };

        // The machine continues under its best match. Any further entries for it are removed.
        for other in known {
            if let Some(second) = roster.unlist(&other) {
                entry.relay |= second.relay;
                roster.add_alias(&entry.name, &other);
                self.say(&format!(
                    "{other} was a second entry for {}, and has been removed. Its logs remain.",
                    entry.name
                ))?;
            }
        }

        // The machine may be known under another name than the typed one: `web1` was typed, and its logs are stored as `www`. The stored
        // name stays, unless csync dictates the names or the stored host is gone.
        let is_other_name = !HostName::new(typed).is_same_host(&entry.name);
        let is_connected = roster.is_connected(&entry.name);
        let keeps_name = addition.site.is_none() && !roster.is_gone(&entry.name);

        // The new entry replaces the old one, and inherits from it.
        let old = roster.unlist(&entry.name);
        if let Some(old) = &old {
            entry.relay |= old.relay;
            // No port was typed or configured, so the listed port stays.
            if candidate.host.port.is_none() && entry.port == SSH_PORT {
                entry.port = old.port;
            }
            // If the stored name stays, so does its address, as long as that still leads to the machine. The typed name may be that of a
            // package, or an address that changes.
            let is_still_reachable = is_connected && old.key == entry.key;
            let old_address_works = || is_still_reachable || roster.leads_to(&entry.address, entry.port, old);
            if is_other_name && keeps_name && old_address_works() {
                entry.address.clone_from(&old.address);
                entry.port = old.port;
            }
        }

        // The name from csync always wins. Otherwise the typed name replaces that of a host that is gone, unless it is only an address.
        let takes_typed_name = addition.site.is_some() || (!keeps_name && typed.parse::<IpAddr>().is_err());
        if is_other_name && takes_typed_name {
            self.rename(roster, &entry.name, typed)?;
            entry.name.clone_from(typed);
        } else if is_other_name {
            self.say(&format!("{typed} is the host {}.", entry.name))?;
        }

        // Record what the probe has found, and list the host.
        let name = entry.name.clone();
        let machine = roster.machine(&name);
        machine.key = Some(entry.key.to_string());
        machine.id.clone_from(&candidate.probe.identity.machine_id);
        if let Some(logs) = &candidate.probe.text_logs {
            machine.text_logs.clone_from(logs);
        }
        if old.is_none() {
            machine.client = None;
        }
        roster.hosts.push(entry);
        roster.add_alias(&name, typed);
        Ok(name)
    }

    pub(super) fn rename(&mut self, roster: &mut Roster, old: &str, new: &str) -> Result<(), SetupError> {
        roster.rename(old, new)?;
        self.say(&format!(
            "The logs of {old} are now stored under {new}. clog finds them by both names."
        ))
    }

    /// Waits until clogd has logged in to the hosts, which proves that its key and the pinned host keys work. Late hosts count as failed.
    pub(super) fn await_connections(&mut self, store: &Store, mut waiting: Vec<String>) -> Result<(), SetupError> {
        let status = |name: &str| check::host_status(store, name, store.is_collecting(), Timestamp::now());
        let list = store.hosts()?;
        // A connection that was made before the entry changed proves nothing.
        let is_current = |name: &str| {
            let used = State::load(&store.host_dir(name))
                .ok()
                .flatten()
                .and_then(|state| state.endpoint);
            used.is_none_or(|used| list.iter().any(|entry| entry.name == name && entry.endpoint() == used))
        };

        let mut connected = Vec::new();
        wait::until(CONNECT_TIMEOUT, Duration::from_millis(100), || {
            connected.extend(waiting.extract_if(.., |name| is_current(name) && status(name).connected));
            waiting.is_empty()
        });
        for host in waiting {
            let problem = status(&host).problems.first().map_or_default(ToString::to_string);
            let source = HostError::Script(format!("added, but clogd cannot log in as user clog yet: {problem}"));
            self.failures.push(SetupError::Host { host, source });
        }

        if !connected.is_empty() {
            self.say(&format!(
                "Collecting the logs of {} in {}.",
                fold(&connected),
                store.dir().display()
            ))?;
        }
        Ok(())
    }
}
