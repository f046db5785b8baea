//! Passes the keys of one member on through another, for a member that was down when `csshsetup -r` ran.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use std::{fs, io, slice};

use serde::{Deserialize, Serialize};

use super::Trust;
use super::files::{HomeReport, KeyLocation, Verb, key_location};
use crate::ssh::known_hosts::{HostConfig, PublicKey};
use dsau_base::hosts::{Host, HostName};

/// The keys of a member, each as `TYPE BLOB`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerKeys {
    /// The key of its user, if the sender admits it without restrictions.
    user_key: Option<String>,
    /// The host keys that the sender has pinned.
    host_keys: Vec<String>,
}

fn parse(text: &str) -> io::Result<PublicKey> {
    PublicKey::parse(text).ok_or_else(|| io::Error::other("invalid public key"))
}

impl Trust<'_> {
    fn config_of(&self, host: &Host) -> io::Result<HostConfig> {
        self.effective(slice::from_ref(host))?
            .pop()
            .ok_or_else(|| io::Error::other("ssh -G did not run"))
    }

    fn change_here(&self, verb: Verb, group: &str, input: &str) -> io::Result<HomeReport> {
        self.here(verb, group, input)?.map_err(io::Error::other)
    }

    /// The keys of a member as this machine has them. It logs in there first, so they are not those of a machine that was replaced.
    pub fn vouch_for(&self, host: &Host) -> io::Result<PeerKeys> {
        let member = self.collect(slice::from_ref(host), None)?.pop();
        let member = member
            .unwrap_or_else(|| Err("not attempted".into()))
            .map_err(io::Error::other)?;
        let user_key = parse(&member.key)?;
        // A line with options does not begin with a key.
        let authorized = fs::read_to_string(self.home.join(".ssh/authorized_keys")).unwrap_or_default();
        let is_admitted = authorized
            .lines()
            .filter_map(PublicKey::parse)
            .any(|key| key == user_key);

        let config = self.config_of(host)?;
        let mut host_keys = Vec::new();
        for file in &config.known_files {
            // ssh-keygen fails if the file does not have the name. Lines with a marker have no key in their second field.
            let arguments = ["-F".into(), config.known_as.as_str().into(), "-f".into(), file.into()];
            let found = self.keygen_all(&arguments).unwrap_or_default();
            let keys = found
                .lines()
                .filter_map(|line| PublicKey::parse(line.split_once(' ')?.1));
            host_keys.extend(keys.map(|key| key.to_string()));
        }
        Ok(PeerKeys {
            user_key: is_admitted.then(|| user_key.to_string()),
            host_keys,
        })
    }

    /// Installs the keys of a member where those of the member `sender` are. The former keys of one that `is_reinstalled` are removed.
    /// Returns whether anything was missing.
    pub fn admit(&self, host: &Host, keys: &PeerKeys, is_reinstalled: bool, sender: &Host) -> io::Result<bool> {
        let name = &host.name;
        let config = self.config_of(host)?;
        let known = &config.known_as;
        let group = [key_location(&config), key_location(&self.config_of(sender)?)]
            .into_iter()
            .find_map(|location| match location {
                KeyLocation::GroupFile(group) => Some(group),
                _ => None,
            });

        let mut input = String::new();
        if let Some(key) = &keys.user_key {
            let user = self.ssh.user.as_deref().unwrap_or_default();
            let _ = writeln!(input, "key {name} {} {user}@{name}", parse(key)?);
        }
        for key in &keys.host_keys {
            let key = parse(key)?;
            if group.is_some() {
                let _ = writeln!(input, "host {name} {known} {key}");
            } else if let Some(file) = config.known_files.first() {
                let _ = writeln!(input, "line {name} {} {known} {key}", file.display());
            }
        }

        if is_reinstalled && !keys.host_keys.is_empty() {
            if keys.user_key.is_some() {
                self.dismiss(name, sender)?;
            }
            let usual = ["known_hosts", "known_hosts2"].map(|file| self.home.join(".ssh").join(file));
            let files: BTreeSet<&Path> = usual.iter().chain(&config.known_files).map(AsRef::as_ref).collect();
            for file in files.into_iter().filter(|file| file.exists()) {
                self.remove_key(known, file)?;
            }
        }
        let report = self.change_here(Verb::Add, group.as_deref().unwrap_or(&self.group), &input)?;
        if report.changed.is_empty() {
            Ok(report.count > 0)
        } else {
            Err(io::Error::other("another host key is pinned for it"))
        }
    }

    /// The groups and names under which csshsetup(1) has admitted the user of a member: its short name, its full name, or both.
    pub fn entries_of(&self, short_name: &str) -> BTreeSet<(String, String)> {
        let journal = fs::read_to_string(self.home.join(".ssh/dsau/added")).unwrap_or_default();
        let entry = |line: &str| match Vec::from_iter(line.split(' '))[..] {
            ["line", group, name, ".ssh/authorized_keys", ..] if HostName::new(name).short() == short_name => {
                Some((group.to_string(), name.to_string()))
            }
            _ => None,
        };
        journal.lines().filter_map(entry).collect()
    }

    /// Removes what csshsetup(1) has installed for a member, in the groups that it shares with the member `fellow`. Returns whether there
    /// was anything.
    pub fn dismiss(&self, short_name: &str, fellow: &Host) -> io::Result<bool> {
        // The user key of `fellow` may have been admitted before, and its host key may be pinned elsewhere.
        let mut groups: BTreeSet<_> = self
            .entries_of(&fellow.name)
            .into_iter()
            .map(|(group, _)| group)
            .collect();
        if let KeyLocation::GroupFile(group) = key_location(&self.config_of(fellow)?) {
            groups.insert(group);
        }

        let mut entries = self.entries_of(short_name);
        entries.retain(|(group, _)| groups.contains(group));
        for (group, name) in &entries {
            self.change_here(Verb::Undo, group, &format!("host {name}\nformer {name} -\n"))?;
        }
        Ok(!entries.is_empty())
    }
}
