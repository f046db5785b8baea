//! Host keys: show, confirm and pin them, and keep them in group files.
//!
//! To *pin* a key is to record it in a known_hosts file. A *group file* is a small known_hosts file for one group of hosts, which ssh
//! reads faster than a large one. Hosts are given by their indices.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use super::names::PinnedKeys;
use super::{Setup, SetupOutcome};
use crate::fan::trust::files::{KeyLocation, Verb};
use crate::ssh::known_hosts::{HostConfig, PublicKey};

impl Setup<'_> {
    /// Shows the keys of unknown hosts and pins the confirmed ones. Returns the hosts with pinned keys.
    pub(super) fn pin(&mut self, which: &[usize]) -> io::Result<Vec<usize>> {
        let mut scanned = self.scan(which)?;
        // Hosts that have shown no key are scanned again. `missing` has positions in `which`, not indices of hosts.
        let missing: Vec<usize> = (0..which.len()).filter(|&n| scanned[n].is_empty()).collect();
        if !missing.is_empty() {
            let hosts: Vec<usize> = missing.iter().map(|&n| which[n]).collect();
            // A scan connects without logging in, and a host may then refuse connections for a while. `check` retries until the host
            // accepts one, so that the second scan has a chance.
            self.check(&hosts)?;
            for (n, keys) in missing.into_iter().zip(self.scan(&hosts)?) {
                scanned[n] = keys;
            }
        }

        let pinned = self.pinned_keys();
        // The options decide about the keys of a host, or else the user does, with one question for all hosts.
        let mut trusted = Vec::new();
        let mut to_confirm = Vec::new();
        for (&index, keys) in which.iter().zip(scanned) {
            let matching: Vec<PublicKey> = keys
                .iter()
                .filter(|key| self.options.fingerprints.contains(&key.fingerprint()))
                .cloned()
                .collect();
            if keys.is_empty() {
                self.give_up(index, "cannot fetch its host key with ssh-keyscan or ssh");
            } else if !matching.is_empty() {
                self.print_keys(index, &matching, &pinned)?;
                trusted.push((index, matching));
            } else if self.options.accept_any_key {
                self.print_keys(index, &keys, &pinned)?;
                trusted.push((index, keys));
            } else if !self.options.fingerprints.is_empty() {
                self.print_keys(index, &keys, &pinned)?;
                self.give_up(index, "none of its host keys matches the given fingerprints");
            } else {
                self.print_keys(index, &keys, &pinned)?;
                to_confirm.push((index, keys));
            }
        }

        // `None` if there is nothing to ask or the user has confirmed; otherwise why the keys are not trusted.
        let refusal = if to_confirm.is_empty() {
            None
        } else {
            self.dialog.confirm_host_keys(self.trust.stop)?
        };
        for (index, keys) in to_confirm {
            match &refusal {
                None => trusted.push((index, keys)),
                Some(why) => self.give_up(index, why),
            }
        }
        self.write_keys(trusted)
    }

    fn scan(&self, which: &[usize]) -> io::Result<Vec<Vec<PublicKey>>> {
        let effective: Vec<HostConfig> = which.iter().map(|&index| self.effective[index].clone()).collect();
        self.trust.scan(&self.hosts_at(which), &effective)
    }

    fn print_keys(&mut self, index: usize, keys: &[PublicKey], pinned: &PinnedKeys) -> io::Result<()> {
        let status = if pinned.by_name.contains_key(&self.effective[index].known_as) {
            "has changed"
        } else {
            "is not known here"
        };
        self.say(index, &format!("its host key {status}; it presents"))?;
        for key in keys {
            let line = format!("  {:<8} {}", key.short_kind(), key.fingerprint());
            self.dialog.say(None, &line)?;
        }
        Ok(())
    }

    /// Writes confirmed keys. Returns the hosts for which that succeeded.
    pub(super) fn write_keys(&mut self, trusted: Vec<(usize, Vec<PublicKey>)>) -> io::Result<Vec<usize>> {
        if self.options.replace_keys {
            self.unpin(trusted.iter().map(|(index, _)| *index))?;
            self.replaced
                .extend(trusted.iter().map(|(index, _)| self.hosts[*index].name.clone()));
        }

        // Build the input of files.sh for each group. A host that is already in a group file stays in that group.
        let mut texts: BTreeMap<String, String> = BTreeMap::new();
        // The group of each host, in the order of `trusted`.
        let mut groups = Vec::new();
        for (index, keys) in &trusted {
            let name = &self.hosts[*index].name;
            let known = &self.effective[*index].known_as;
            let location = self.key_location_of(*index);
            let group = match &location {
                KeyLocation::GroupFile(group) => group.clone(),
                _ => self.trust.group.clone(),
            };
            let text = texts.entry(group.clone()).or_default();
            for key in keys {
                text.push_str(&match &location {
                    KeyLocation::Default | KeyLocation::GroupFile(_) => format!("host {name} {known} {key}\n"),
                    KeyLocation::Configured(file) => format!("line {name} {} {known} {key}\n", file.display()),
                });
            }
            groups.push(group);
        }

        let mut reports = BTreeMap::new();
        for (group, text) in texts {
            let answer = self.trust.here(Verb::Add, &group, &text)?;
            reports.insert(group, answer);
        }

        let mut pinned = Vec::new();
        for ((index, _), group) in trusted.into_iter().zip(groups) {
            match &reports[&group] {
                Ok(report) if report.changed.contains(&self.hosts[index].name) => {
                    self.give_up(
                        index,
                        format!(
                            "a different host key is pinned for it in ~/.ssh/known_hosts; nothing was changed. {}",
                            self.replace_hint(index)
                        ),
                    );
                }
                Ok(_) => pinned.push(index),
                Err(why) => self.give_up(index, format!("cannot pin its host key: {why}")),
            }
        }
        Ok(pinned)
    }

    /// The message for a host whose key is not the pinned one.
    pub(super) fn key_changed_message(&self, index: usize) -> String {
        let hint = self.replace_hint(index);
        format!("its host key is not the one pinned here; nothing was changed. {hint}")
    }

    fn replace_hint(&self, index: usize) -> String {
        format!(
            "Find out why; if the host was reinstalled, replace the old key with: csshsetup --new-host-key {}",
            self.hosts[index]
        )
    }

    /// Removes the keys that are pinned for these hosts, under their names with and without the domain.
    fn unpin(&mut self, which: impl Iterator<Item = usize>) -> io::Result<()> {
        let pinned = self.pinned_keys();
        let text: String = which.map(|index| self.all_names(index, &pinned)).collect();
        for group in self.groups() {
            if let Err(why) = self.trust.here(Verb::Undo, &group, &text)? {
                let text = format!("cannot remove old host keys of the group {group}: {why}");
                self.dialog.warn(None, &text)?;
            }
        }

        // Each line is `host NAME KNOWN`, where KNOWN is the name in known_hosts.
        let names: BTreeSet<&str> = text.lines().filter_map(|line| line.split(' ').nth(2)).collect();
        let usual = ["known_hosts", "known_hosts2"].map(|name| self.trust.home.join(".ssh").join(name));
        let configured = self.effective.iter().flat_map(|effective| &effective.known_files);
        let files: BTreeSet<&Path> = usual.iter().chain(configured).map(PathBuf::as_path).collect();
        for file in files.into_iter().filter(|file| file.exists()) {
            for name in &names {
                self.trust.remove_key(name, file)?;
            }
        }
        Ok(())
    }

    /// Moves the keys of known hosts from known_hosts to the group file, and back if a connection fails with it.
    pub(super) fn move_keys(&mut self) -> io::Result<()> {
        let mut in_known_hosts = self.good_hosts();
        in_known_hosts.retain(|&index| self.key_location_of(index) == KeyLocation::Default);
        // The input of files.sh: the `host …` line of each host, with `move` as its first word.
        let mut text = String::new();
        for &index in &in_known_hosts {
            text.push_str("move");
            text.push_str(self.host_line(index).trim_start_matches("host"));
        }
        if text.is_empty() {
            return Ok(());
        }

        let group = self.trust.group.clone();
        let report = match self.trust.here(Verb::Add, &group, &text)? {
            Ok(report) => report,
            Err(why) => {
                self.dialog.warn(None, &format!("host keys were not moved: {why}"))?;
                return Ok(());
            }
        };
        let moved: Vec<usize> = in_known_hosts
            .into_iter()
            .filter(|&index| report.took.contains(&self.hosts[index].name))
            .collect();
        let states = self.check(&moved)?;
        if self.stopped() {
            // An interrupted test proves nothing, and the group file is complete, so the keys stay there.
            return Ok(());
        }

        let mut to_undo = String::new();
        for (&index, state) in moved.iter().zip(states) {
            if !state.is_ok() {
                to_undo.push_str(&self.host_line(index));
                let text = format!(
                    "its host key stays in known_hosts: logging in with a separate known_hosts file fails: {state}"
                );
                self.warn(index, &text)?;
            } else if self.results[index] == Some(SetupOutcome::Already) {
                self.results[index] = Some(SetupOutcome::Moved);
            }
        }

        if !to_undo.is_empty()
            && let Err(why) = self.trust.here(Verb::Undo, &group, &to_undo)?
        {
            self.dialog
                .warn(None, &format!("cannot remove host keys from the group file: {why}"))?;
        }
        Ok(())
    }
}
