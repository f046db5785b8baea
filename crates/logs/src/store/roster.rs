//! The roster: the host list of clogd, together with what is known about each machine. A host is *listed* while clogd collects from it.
//! Only the roster decides which stored host a name or a machine is, so that one machine has one directory.
//!
//! What the host list cannot hold is in `.clog/machines`. That also covers removed hosts: one
//! that returns continues where it stopped, under any name.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::net::IpAddr;
use std::time::Duration;

use dsau_base::hosts::{Host, HostName};
use dsau_base::sys::names::addresses_of;
use dsau_base::sys::{self, lock};
use dsau_base::text::same_host;
use dsau_fanout::ssh::known_hosts::PublicKey;
use serde::{Deserialize, Serialize};

use super::{HostEntry, SSH_PORT, Site, State, Store, sync_dir};
use crate::Error;
use crate::error::optional;
use crate::settings::TextLogSetting;

const FILE: &str = "machines";
/// How long clogd may take to let go of a host that is no longer listed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

/// What is known of a host besides its line in the host list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Machine {
    /// Its machine-id(5) and host key when it was last added.
    pub id: Option<String>,
    pub key: Option<String>,
    /// Its former names, and others by which it was added.
    pub aliases: BTreeSet<String>,
    /// The client of csync that it is collected for, as `[USER@]HOST[:PORT]`. It stays until the collector's login there has ended.
    pub client: Option<String>,
    /// The cursor at which the logs of its previous installation end.
    pub final_cursor: Option<String>,
    /// The text logs in its settings, and those that it has yet to get.
    pub text_logs: Vec<TextLogSetting>,
    pub pending_logs: Vec<TextLogSetting>,
    /// The text logs that it got as a member of a group. Each is given once, so that it can be removed from a single member.
    pub group_logs: Vec<TextLogSetting>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Records {
    /// By the name of the directory.
    pub machines: BTreeMap<String, Machine>,
    /// Why clients of csync could not be added.
    pub failures: BTreeMap<String, String>,
    /// The clients that an administrator has taken out of the collection.
    pub excluded: BTreeSet<String>,
    /// Text logs, by the host list with groups that they were named for.
    pub group_logs: BTreeMap<String, Vec<TextLogSetting>>,
}

/// What a host says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    pub keys: Vec<PublicKey>,
    pub machine_id: Option<String>,
    /// Without hyphens, as in a cursor.
    pub boot_id: Option<String>,
    /// The boots that its journal has entries of.
    pub logged_boots: BTreeSet<String>,
    pub name: Option<String>,
}

/// The hosts of a store. Changes count once they are saved.
#[derive(Debug)]
pub struct Roster {
    pub(crate) store: Store,
    pub(crate) hosts: Vec<HostEntry>,
    pub(crate) records: Records,
    pub(crate) site: Site,
    addresses: RefCell<HashMap<String, Vec<IpAddr>>>,
}

impl Store {
    pub fn roster(&self) -> Result<Roster, Error> {
        Ok(Roster {
            store: self.clone(),
            hosts: self.hosts()?,
            records: self.records()?,
            site: self.site(),
            addresses: RefCell::default(),
        })
    }

    fn records(&self) -> Result<Records, Error> {
        let path = self.config(FILE);
        match optional(fs::read(&path)).map_err(Error::io("read", &path))? {
            Some(bytes) => serde_json::from_slice(&bytes).map_err(Error::io("read", &path)),
            None => Ok(Records::default()),
        }
    }

    /// For clogd: keeps the directory of a host from being renamed while the file is open.
    pub(crate) fn hold_host(&self, name: &str) -> Option<File> {
        let dir = File::open(self.host_dir(name)).ok()?;
        lock::shared(&dir).ok().map(|()| dir)
    }

    /// Whether the state still belongs to an installation that the wizard has found replaced.
    pub(crate) fn is_reinstalled(&self, name: &str, state: &State) -> bool {
        let machine = self
            .records()
            .ok()
            .and_then(|mut records| records.machines.remove(name));
        state.cursor.is_some() && machine.is_some_and(|machine| machine.final_cursor == state.cursor)
    }
}

impl Roster {
    /// Writes what has changed. The records are written before the host list, because a listed host must not lack them.
    pub(crate) fn save(&self) -> Result<(), Error> {
        let path = self.store.config(FILE);
        if self.store.records()? != self.records {
            let bytes = serde_json::to_vec_pretty(&self.records).map_err(Error::io("write", &path))?;
            sys::replace(&path, &bytes, 0o644).map_err(Error::io("write", &path))?;
        }
        if self.store.hosts()? != self.hosts {
            self.store.save_hosts(&self.hosts)?;
        }
        Ok(())
    }

    pub(crate) fn entry(&self, name: &str) -> Option<&HostEntry> {
        self.hosts.iter().find(|entry| entry.name == name)
    }

    /// Takes a host off the host list, and remembers its key.
    pub(crate) fn unlist(&mut self, name: &str) -> Option<HostEntry> {
        let entry = self.hosts.extract_if(.., |entry| entry.name == name).next()?;
        self.machine(name).key = Some(entry.key.to_string());
        Some(entry)
    }

    pub(crate) fn machine(&mut self, name: &str) -> &mut Machine {
        self.records.machines.entry(name.to_string()).or_default()
    }

    pub(crate) fn state(&self, name: &str) -> State {
        let state = State::load(&self.store.host_dir(name));
        state.ok().flatten().unwrap_or_default()
    }

    pub(crate) fn is_connected(&self, name: &str) -> bool {
        self.entry(name).is_some() && self.state(name).connected && self.store.is_collecting()
    }

    /// The other names of a host, which need not be listed any more.
    pub(crate) fn aliases(&self, name: &str) -> impl Iterator<Item = &String> {
        let machine = self.records.machines.get(name);
        machine.into_iter().flat_map(|machine| &machine.aliases)
    }

    /// Records that `alias` means this host now, and no other listed one.
    pub(crate) fn add_alias(&mut self, name: &str, alias: &str) {
        for entry in &self.hosts {
            if let Some(machine) = self.records.machines.get_mut(&entry.name) {
                machine.aliases.retain(|old| !HostName::new(old).is_same_host(alias));
            }
        }
        if !HostName::new(name).is_alike(alias) {
            self.machine(name).aliases.insert(alias.to_string());
        }
    }

    pub(super) fn resolve(&self, name: &str) -> Vec<IpAddr> {
        let mut known = self.addresses.borrow_mut();
        known.entry(name.into()).or_insert_with(|| addresses_of(name)).clone()
    }

    /// Whether a connection to this address and port ends where clogd connects for `entry`.
    pub(crate) fn leads_to(&self, address: &str, port: u16, entry: &HostEntry) -> bool {
        let is_same_address = || {
            let these = self.resolve(address);
            !these.is_empty()
                && these
                    .iter()
                    .all(|address| self.resolve(&entry.address).contains(address))
        };
        port == entry.port && (same_host(address, &entry.address) || is_same_address())
    }

    /// The listed hosts that a name can mean: by their names, else by their addresses, else by their aliases here or in csync.
    pub fn find(&self, name: &str, port: Option<u16>) -> Vec<&HostEntry> {
        let typed = HostName::new(name);
        let is_ambiguous = self.hosts.iter().filter(|entry| typed.is_alike(&entry.name)).count() > 1;
        let client = self.site.hosts.iter().find(|client| client.is_called(name));
        // The first test that any host passes decides.
        let tests: [&dyn Fn(&HostEntry) -> bool; 6] = [
            &|entry| same_host(&entry.name, name),
            // A short name that fits several hosts finds all of them, so that the caller can refuse it.
            &|entry| is_ambiguous && typed.is_alike(&entry.name),
            &|entry| typed.is_same_host(&entry.name),
            &|entry| self.leads_to(name, port.unwrap_or(SSH_PORT), entry),
            &|entry| self.aliases(&entry.name).any(|alias| typed.is_same_host(alias)),
            &|entry| client.is_some_and(|client| client.is_called(&entry.name)),
        ];
        tests
            .iter()
            .map(|test| Vec::from_iter(self.hosts.iter().filter(|entry| test(entry))))
            .find(|entries| !entries.is_empty())
            .unwrap_or_default()
    }

    /// Finds the stored hosts, listed or removed, that are the machine which answers under this name, address and port. The best match,
    /// under which its logs continue, comes first.
    pub(crate) fn identify(&self, name: &str, address: &str, port: u16, host: &Identity) -> Result<Vec<String>, Error> {
        let mut known = BTreeSet::from_iter(self.store.stored_hosts()?);
        known.extend(self.hosts.iter().map(|entry| entry.name.clone()));
        let mut found = Vec::new();
        for stored in known {
            let entry = self.entry(&stored);

            // The name is that of the stored host, here or in csync. A name that is only alike, as `web1` is to `web1.example.com`, counts
            // only if the stored host is gone; otherwise it may be a namesake at another address.
            let has_name = same_host(name, &stored)
                || self.client_name(&stored).is_some_and(|client| same_host(&client, name))
                || (HostName::new(name).is_same_host(&stored) && self.is_gone(&stored));
            let has_short_name = HostName::new(name).short() == HostName::new(&stored).short();
            let has_address = entry.is_some_and(|entry| self.leads_to(address, port, entry));

            // Machines can share a host key, so it takes a second sign to prove that this is the same machine.
            let is_machine =
                self.has_key(&stored, host) && (has_short_name || has_address || self.has_system(&stored, host));

            // The address alone is a match too, unless the machine has only inherited it. That is so if the machine calls itself by the new
            // name, while the stored host has a different name, not a mere address, and has never been known by the new one.
            let stored_has_other_name = !has_short_name && stored.parse::<IpAddr>().is_err();
            let owns_new_name = host.name.as_ref().is_some_and(|own| HostName::new(own).is_alike(name));
            let is_alias = self.aliases(&stored).any(|alias| HostName::new(alias).is_alike(name));
            let is_successor = stored_has_other_name && owns_new_name && !is_alias;

            if is_machine || has_name || (has_address && !is_successor) {
                // The criteria for the best match, the most important first.
                let rank = (is_machine, entry.is_some(), stored == name, has_name);
                found.push((rank, stored));
            }
        }
        found.sort();
        Ok(found.into_iter().rev().map(|(_, name)| name).collect())
    }

    /// Whether a host is not listed, or under an address that no longer resolves.
    pub(crate) fn is_gone(&self, name: &str) -> bool {
        self.entry(name)
            .is_none_or(|entry| self.resolve(&entry.address).is_empty())
    }

    /// The name that a host has in csync, if it is collected as a client.
    pub(super) fn client_name(&self, name: &str) -> Option<String> {
        let login = self.records.machines.get(name)?.client.as_ref()?;
        Host::parse(login).ok().map(|host| host.name)
    }

    fn has_key(&self, name: &str, host: &Identity) -> bool {
        let recorded = || PublicKey::parse(self.records.machines.get(name)?.key.as_ref()?);
        let key = self.entry(name).map(|entry| entry.key.clone()).or_else(recorded);
        key.is_some_and(|key| host.keys.contains(&key))
    }

    /// Whether `host` runs the installation whose logs are stored under `name`. Members of a cluster can share a host key, and clones
    /// share the machine ID too, so for a listed host only the boot ID proves it. For a host that is gone, the machine ID is enough
    /// if its journal has the boot that was collected last.
    fn has_system(&self, name: &str, host: &Identity) -> bool {
        let cursor = self.state(name).cursor.unwrap_or_default();
        let boot = cursor.split(';').find_map(|part| part.strip_prefix("b="));
        let id = self.records.machines.get(name).and_then(|machine| machine.id.as_ref());
        let is_same_boot = boot.is_some() && boot == host.boot_id.as_deref();
        let is_same_id = id.is_some() && id == host.machine_id.as_ref();
        is_same_boot || (is_same_id && self.is_gone(name) && boot.is_none_or(|boot| host.logged_boots.contains(boot)))
    }

    /// A listed host that may be this machine, and then needs the collector's login there.
    pub(crate) fn sharing_login(&self, host: &Identity) -> Option<&HostEntry> {
        self.hosts.iter().find(|entry| {
            let machine = self.records.machines.get(&entry.name);
            let ids = machine
                .and_then(|machine| machine.id.as_ref())
                .zip(host.machine_id.as_ref());
            host.keys.contains(&entry.key) && ids.is_none_or(|(recorded, reported)| recorded == reported)
        })
    }

    /// Gives the directory of a host another name, and saves the roster. Logs that have that name already move to `SHORT-formerN`.
    pub(crate) fn rename(&mut self, old: &str, new: &str) -> Result<(), Error> {
        // The host is unlisted during the move. After a crash it is then missing, and is found again when it is added. If it were listed
        // without its directory, its logs would be stored twice.
        let entry = self.unlist(old);
        self.unlist(new);
        self.save()?;
        if self.store.host_dir(new).exists() {
            let label = HostName::new(new).short().replace(['.', ':'], "-");
            let free = (1..u32::MAX)
                .map(|number| format!("{label}-former{number}"))
                .find(|name| !self.store.host_dir(name).exists());
            self.move_directory(new, &free.unwrap_or_default())?;
        }

        self.move_directory(old, new)?;
        let name = new.to_string();
        self.hosts.extend(entry.map(|entry| HostEntry { name, ..entry }));
        // This adds nothing, but takes the new name from any listed host that has it as an alias.
        self.add_alias(new, new);
        self.save()
    }

    fn move_directory(&mut self, old: &str, new: &str) -> Result<(), Error> {
        let path = self.store.host_dir(old);
        if let Some(dir) = optional(File::open(&path)).map_err(Error::io("open", &path))? {
            // The move goes ahead even after the timeout: clogd cannot commit to a path that is gone.
            lock::exclusive_within(&dir, RELEASE_TIMEOUT).map_err(Error::io("lock", &path))?;
            fs::rename(&path, self.store.host_dir(new)).map_err(Error::io("rename", &path))?;
            sync_dir(self.store.dir())?;
        }
        let mut machine = self.records.machines.remove(old).unwrap_or_default();
        machine.aliases.insert(old.to_string());
        self.records.machines.insert(new.to_string(), machine);
        self.save()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(letter: char) -> PublicKey {
        let blob = format!("AAAAC3NzaC1lZDI1NTE5AAAAI{}{letter}", "A".repeat(42));
        PublicKey::parse(&format!("ssh-ed25519 {blob}")).unwrap()
    }

    /// The hosts `a` and `b` have the addresses 1 and 2. Host key, machine ID and boot ID are their names.
    fn roster(dir: &tempfile::TempDir) -> Roster {
        let store = Store::at(dir.path());
        fs::create_dir(store.config("")).unwrap();
        let list = format!("a {} address=192.0.2.1\nb {} address=192.0.2.2\n", key('a'), key('b'));
        fs::write(store.config("hosts"), list).unwrap();
        let mut roster = store.roster().unwrap();
        for HostEntry { name, key, .. } in roster.hosts.clone() {
            fs::create_dir(store.host_dir(&name)).unwrap();
            fs::write(
                store.host_dir(&name).join("state"),
                format!(r#"{{"cursor":"s=1;b={name}"}}"#),
            )
            .unwrap();
            let machine = roster.machine(&name);
            (machine.id, machine.key) = (Some(name.clone()), Some(key.to_string()));
        }
        roster
    }

    #[test]
    fn machine_is_found_under_any_name() {
        let dir = tempfile::tempdir().unwrap();
        let mut roster = roster(&dir);
        roster.unlist("b");
        for (case, name, address, port, [host_key, id, boot], expected) in [
            ("reinstalled", "a", 9, 22, ['x', 'x', 'x'], "a"),
            ("reinstalled, by address", "c", 1, 22, ['x', 'x', 'x'], "a"),
            ("second interface", "c", 9, 22, ['a', 'a', 'a'], "a"),
            ("removed and back", "c", 9, 22, ['b', 'b', 'x'], "b"),
            ("in the place of another", "a", 1, 22, ['b', 'b', 'b'], "b a"),
            ("behind the same router", "c", 1, 2222, ['x', 'x', 'x'], ""),
            ("namesake", "a.dc2", 9, 22, ['x', 'x', 'x'], ""),
            ("clone", "c", 9, 22, ['a', 'a', 'x'], ""),
            ("clone of a removed host", "c", 9, 22, ['b', 'b', 'y'], ""),
            ("successor at an address", "new", 1, 22, ['x', 'x', 'x'], ""),
            ("shared host key", "c", 9, 22, ['b', 'x', 'x'], ""),
            ("address of a removed host", "c", 2, 22, ['x', 'x', 'x'], ""),
        ] {
            let host = Identity {
                keys: vec![key(host_key)],
                machine_id: Some(id.into()),
                boot_id: Some(boot.into()),
                logged_boots: [if case.starts_with("clone") { boot } else { id }.into()].into(),
                name: Some("new".into()),
            };
            let found = roster.identify(name, &format!("192.0.2.{address}"), port, &host);
            assert_eq!(found.unwrap().join(" "), expected, "{case}");
        }
    }

    #[test]
    fn rename_keeps_the_logs_of_both_names() {
        let dir = tempfile::tempdir().unwrap();
        roster(&dir).rename("a", "b").unwrap();
        let roster = Store::at(dir.path()).roster().unwrap();
        assert_eq!(roster.store.stored_hosts().unwrap(), ["b", "b-former1"]);
        assert_eq!(roster.state("b").cursor.unwrap(), "s=1;b=a");
        assert_eq!(roster.find("192.0.2.1", None), roster.find("B.", None));
        assert_eq!(
            Vec::from_iter(roster.aliases("b").chain(roster.aliases("b-former1"))),
            ["a", "b"]
        );
    }
}
