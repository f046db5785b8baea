//! The other name of a host: `client1` and `client1.example.com`. Host keys are pinned under both, because people type short names
//! and lists such as cfrun.hosts have full ones.
//!
//! To *pin* a key is to record it in a known_hosts file.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::thread;

use super::Setup;
use crate::fan::trust::files::{KeyLocation, Verb, key_location};
use crate::ssh::known_hosts::{PublicKey, keys_by_name};
use dsau_base::hosts::{Host, HostName};
use dsau_base::sys::names::canonical_name;

/// Names that are resolved at once.
const RESOLVERS: usize = 16;

/// The keys that are pinned for this user.
#[derive(Default)]
pub(super) struct PinnedKeys {
    /// By the names in known_hosts, such as `[client1]:2222`.
    pub by_name: HashMap<String, Vec<PublicKey>>,
    /// The names in `by_name`, by the first label of their host name.
    by_label: HashMap<String, Vec<String>>,
}

impl PinnedKeys {
    fn read(files: impl Iterator<Item = String>) -> PinnedKeys {
        let mut pinned = PinnedKeys::default();
        for (name, keys) in files.flat_map(|text| keys_by_name(&text)) {
            if !pinned.by_name.contains_key(&name) {
                let label = first_label(host_and_port(&name).0);
                pinned.by_label.entry(label).or_default().push(name.clone());
            }
            pinned.by_name.entry(name).or_default().extend(keys);
        }
        pinned
    }

    /// The other names under which a key of the host `known` is pinned, for the same port: `web1.example.com` for `web1`, or the reverse.
    fn other_names(&self, known: &str) -> Vec<&String> {
        let (host, port) = host_and_port(known);
        let keys = self.by_name.get(known).map_or_default(Vec::as_slice);
        self.by_label
            .get(&first_label(host))
            .into_iter()
            .flatten()
            .filter(move |other| {
                let (other_host, other_port) = host_and_port(other);
                are_short_and_full_name(host, other_host)
                    && port == other_port
                    && self.by_name[*other].iter().any(|key| keys.contains(key))
            })
            .collect()
    }
}

/// The host and the port of a name in known_hosts. The port is empty for the default port.
fn host_and_port(known: &str) -> (&str, &str) {
    known
        .strip_prefix('[')
        .and_then(|rest| rest.split_once("]:"))
        .unwrap_or((known, ""))
}

fn first_label(name: &str) -> String {
    HostName::new(name).short().to_ascii_lowercase()
}

impl Setup<'_> {
    /// Pins the keys of hosts under their other names too, unless a key is pinned under that name already.
    pub(super) fn pin_other_names(&mut self, which: &[usize]) -> io::Result<()> {
        let pinned = self.pinned_keys();
        // Only hosts that are pinned, and not yet under a second name, need one.
        let under_one_name = |index: &usize| {
            let known = &self.effective[*index].known_as;
            pinned.by_name.contains_key(known) && pinned.other_names(known).is_empty()
        };
        let (others, indices) = self.with_other_names(which.iter().copied().filter(under_one_name).collect());
        // The input of files.sh for each group of hosts.
        let mut texts: HashMap<String, String> = HashMap::new();
        for ((other, effective), index) in others.iter().zip(self.trust.effective(&others)?).zip(indices) {
            let original = &self.effective[index];
            // ssh_config(5) may send the other name to another host or port.
            let is_same_host = effective.hostname.eq_ignore_ascii_case(&other.name) && effective.port == original.port;
            if !is_same_host || pinned.by_name.contains_key(&effective.known_as) {
                continue;
            }

            let name = &other.name;
            let known = &effective.known_as;
            let (group, head) = match self.location(&effective) {
                KeyLocation::Configured(file) => (
                    self.trust.group.clone(),
                    format!("line {name} {} {known}", file.display()),
                ),
                KeyLocation::GroupFile(group) => (group, format!("host {name} {known}")),
                KeyLocation::Default => (self.trust.group.clone(), format!("host {name} {known}")),
            };
            let text = texts.entry(group).or_default();
            for key in &pinned.by_name[&original.known_as] {
                text.push_str(&format!("{head} {key}\n"));
            }
        }

        for (group, text) in texts {
            if let Err(why) = self.trust.here(Verb::Add, &group, &text)? {
                let text = format!("host keys are pinned under one name only: {why}");
                self.dialog.warn(None, &text)?;
            }
        }
        Ok(())
    }

    /// For hosts without a pinned key, pins the keys that are pinned under their other name. ssh still checks that the host has such a
    /// key. Returns the hosts that have got one.
    pub(super) fn take_from_other_names(&mut self, which: &[usize]) -> io::Result<Vec<usize>> {
        let pinned = self.pinned_keys();
        let (others, indices) = self.with_other_names(which.to_vec());
        let mut taken = Vec::new();
        for ((effective, other), index) in self.trust.effective(&others)?.iter().zip(&others).zip(indices) {
            let is_same_host =
                effective.hostname.eq_ignore_ascii_case(&other.name) && effective.port == self.effective[index].port;
            if let Some(keys) = pinned.by_name.get(&effective.known_as)
                && is_same_host
            {
                taken.push((index, keys.clone()));
            }
        }

        if taken.is_empty() {
            Ok(Vec::new())
        } else {
            self.write_keys(taken)
        }
    }

    /// The `host` lines with which files.sh unpins a host under all its names. No resolver is asked for the other names: they are
    /// recognised by having the same pinned key.
    pub(super) fn all_names(&self, index: usize, pinned: &PinnedKeys) -> String {
        let others = self
            .aliases(index, pinned)
            .into_iter()
            .map(|(name, known)| format!("host {name} {known}\n"));
        std::iter::once(self.host_line(index)).chain(others).collect()
    }

    /// The other names of a host, each with its form in known_hosts.
    pub(super) fn aliases<'p>(&self, index: usize, pinned: &'p PinnedKeys) -> Vec<(&'p str, &'p str)> {
        let others = pinned.other_names(&self.effective[index].known_as);
        others
            .into_iter()
            .map(|known| (host_and_port(known).0, known.as_str()))
            .collect()
    }

    pub(super) fn pinned_keys(&self) -> PinnedKeys {
        let group_files = fs::read_dir(self.trust.home.join(".ssh/dsau/known_hosts.d"))
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let configured = self
            .effective
            .iter()
            .flat_map(|effective| effective.known_files.iter().cloned());
        let files: BTreeSet<PathBuf> = group_files.chain(configured).collect();
        PinnedKeys::read(
            files
                .iter()
                .map(|file| fs::read(file).unwrap_or_default())
                .map(String::from_utf8_lossy_owned),
        )
    }

    /// For each of these hosts that has another name: the host under that name and, in the second list, the index of the original.
    fn with_other_names(&self, which: Vec<usize>) -> (Vec<Host>, Vec<usize>) {
        // A resolver does not know an alias from ssh_config, so such hosts are left out.
        let mut plain = which;
        plain.retain(|&index| {
            self.effective[index]
                .hostname
                .eq_ignore_ascii_case(&self.hosts[index].name)
        });
        let hosts = self.hosts_at(&plain);
        resolve_other_names(&hosts)
            .into_iter()
            .zip(hosts)
            .zip(plain)
            .filter_map(|((other, host), index)| Some((Host { name: other?, ..host }, index)))
            .unzip()
    }

    /// As [`key_location`], but if the options rule out group files, the default is the first known_hosts file.
    pub(super) fn location(&self, effective: &crate::ssh::known_hosts::HostConfig) -> KeyLocation {
        match key_location(effective) {
            KeyLocation::Default if !self.options.small_files => KeyLocation::Configured(
                effective
                    .known_files
                    .first()
                    .cloned()
                    .unwrap_or_else(|| self.trust.home.join(".ssh/known_hosts")),
            ),
            location => location,
        }
    }
}

/// [`other_name`] of each host, resolved in several threads.
fn resolve_other_names(hosts: &[Host]) -> Vec<Option<String>> {
    let mut found = vec![None; hosts.len()];
    let share = hosts.len().div_ceil(RESOLVERS).max(1);
    thread::scope(|scope| {
        for (hosts, found) in hosts.chunks(share).zip(found.chunks_mut(share)) {
            scope.spawn(move || {
                for (host, other) in hosts.iter().zip(found) {
                    *other = other_name(&host.name);
                }
            });
        }
    });
    found
}

/// The full name of a host that is named without its domain, and the reverse, if both lead to the same addresses.
fn other_name(name: &str) -> Option<String> {
    if name.parse::<IpAddr>().is_ok() {
        return None;
    }
    let short = first_label(name);
    let full = canonical_name(&short)?.trim_end_matches('.').to_ascii_lowercase();
    let other = if name.contains('.') { short } else { full };
    let addresses = |name: &str| -> BTreeSet<IpAddr> {
        let found = (name, 0).to_socket_addrs();
        found.into_iter().flatten().map(|address| address.ip()).collect()
    };
    (are_short_and_full_name(name, &other) && addresses(name) == addresses(&other)).then_some(other)
}

/// Whether one of the names is the other one without its domain.
fn are_short_and_full_name(a: &str, b: &str) -> bool {
    a.contains('.') != b.contains('.') && first_label(a) == first_label(b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_differ_by_their_domain_only() {
        assert!(are_short_and_full_name("n1", "N1.example.com") && are_short_and_full_name("n1.example.com", "n1"));
        for (a, b) in [
            ("n1", "n1"),
            ("n1", "n10.example.com"),
            ("n1.a", "n1.b"),
            ("n1", "n2.a"),
        ] {
            assert!(!are_short_and_full_name(a, b), "{a} {b}");
        }
        assert_eq!(other_name("10.0.0.1"), None);
    }

    #[test]
    fn pinned_names_of_one_host() {
        let key = |byte: char| format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{}", byte.to_string().repeat(43));
        let text = [
            format!("n1,n1.a.org {}\n[n1.b.org]:22 {}\n", key('A'), key('A')),
            format!("n1.c.org {}\n", key('B')),
        ];
        let pinned = PinnedKeys::read(text.into_iter());
        assert_eq!(pinned.by_name.len(), 4);
        assert_eq!(pinned.other_names("n1"), ["n1.a.org"]);
        assert!(pinned.other_names("n1.c.org").is_empty());
    }
}
