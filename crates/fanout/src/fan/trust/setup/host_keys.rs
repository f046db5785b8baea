//! Host keys: show, confirm and pin them, and keep them in group files.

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
        let missing: Vec<usize> = (0..which.len()).filter(|&n| scanned[n].is_empty()).collect();
        if !missing.is_empty() {
            let hosts: Vec<usize> = missing.iter().map(|&n| which[n]).collect();
            // The host may refuse connections after earlier ones without a login: this retries until it accepts one.
            self.check(&hosts)?;
            for (n, keys) in missing.into_iter().zip(self.scan(&hosts)?) {
                scanned[n] = keys;
            }
        }

        let pinned = self.pinned_keys();
        let mut taken = Vec::new();
        let mut asked = Vec::new();
        for (&index, keys) in which.iter().zip(scanned) {
            let named: Vec<PublicKey> = keys
                .iter()
                .filter(|key| self.options.fingerprints.contains(&key.fingerprint()))
                .cloned()
                .collect();
            if keys.is_empty() {
                self.results[index] = Some(SetupOutcome::Failed(
                    "cannot fetch its host key with ssh-keyscan or ssh".into(),
                ));
            } else if !named.is_empty() {
                self.print_keys(index, &named, &pinned)?;
                taken.push((index, named));
            } else if self.options.accept_any_key {
                self.print_keys(index, &keys, &pinned)?;
                taken.push((index, keys));
            } else if !self.options.fingerprints.is_empty() {
                self.print_keys(index, &keys, &pinned)?;
                self.results[index] = Some(SetupOutcome::Failed(
                    "none of its host keys matches the given fingerprints".into(),
                ));
            } else {
                self.print_keys(index, &keys, &pinned)?;
                asked.push((index, keys));
            }
        }

        let why = if asked.is_empty() {
            None
        } else {
            self.dialog.confirm_host_keys(self.trust.stop)?
        };
        for (index, keys) in asked {
            match &why {
                None => taken.push((index, keys)),
                Some(why) => self.results[index] = Some(SetupOutcome::Failed(why.clone())),
            }
        }
        self.write_keys(taken)
    }

    fn scan(&self, which: &[usize]) -> io::Result<Vec<Vec<PublicKey>>> {
        let effective: Vec<HostConfig> = which.iter().map(|&index| self.effective[index].clone()).collect();
        self.trust.scan(&self.hosts_at(which), &effective)
    }

    fn print_keys(&mut self, index: usize, keys: &[PublicKey], pinned: &PinnedKeys) -> io::Result<()> {
        let is = if pinned.by_name.contains_key(&self.effective[index].known_as) {
            "has changed"
        } else {
            "is not known here"
        };
        self.say(index, &format!("its host key {is}; it presents"))?;
        for key in keys {
            let line = format!("  {:<8} {}", key.short_kind(), key.fingerprint());
            self.dialog.say(None, &line)?;
        }
        Ok(())
    }

    /// Writes confirmed keys. Returns the hosts for which that succeeded.
    pub(super) fn write_keys(&mut self, taken: Vec<(usize, Vec<PublicKey>)>) -> io::Result<Vec<usize>> {
        if self.options.replace_keys {
            self.unpin(taken.iter().map(|(index, _)| *index))?;
            self.replaced
                .extend(taken.iter().map(|(index, _)| self.hosts[*index].name.clone()));
        }

        // A host that is already in a group file stays there.
        let mut texts: BTreeMap<String, String> = BTreeMap::new();
        let mut groups = Vec::new();
        for (index, keys) in &taken {
            let name = &self.hosts[*index].name;
            let known = &self.effective[*index].known_as;
            let kept = self.kept(*index);
            let group = match &kept {
                KeyLocation::GroupFile(group) => group.clone(),
                _ => self.trust.group.clone(),
            };
            let text = texts.entry(group.clone()).or_default();
            for key in keys {
                text.push_str(&match &kept {
                    KeyLocation::Default | KeyLocation::GroupFile(_) => format!("host {name} {known} {key}\n"),
                    KeyLocation::Configured(file) => format!("line {name} {} {known} {key}\n", file.display()),
                });
            }
            groups.push(group);
        }

        let mut told = BTreeMap::new();
        for (group, text) in texts {
            let answer = self.trust.here(Verb::Add, &group, &text)?;
            told.insert(group, answer);
        }

        let mut pinned = Vec::new();
        for ((index, _), group) in taken.into_iter().zip(groups) {
            match &told[&group] {
                Ok(told) if told.changed.contains(&self.hosts[index].name) => {
                    self.results[index] = Some(SetupOutcome::Failed(format!(
                        "a different host key is pinned for it in ~/.ssh/known_hosts; nothing was changed. {}",
                        self.replace_hint(index)
                    )));
                }
                Ok(_) => pinned.push(index),
                Err(why) => self.results[index] = Some(SetupOutcome::Failed(format!("cannot pin its host key: {why}"))),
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

    /// Removes what is pinned for hosts, under both names of each.
    fn unpin(&mut self, which: impl Iterator<Item = usize>) -> io::Result<()> {
        let pinned = self.pinned_keys();
        let text: String = which.map(|index| self.all_names(index, &pinned)).collect();
        for group in self.groups() {
            if let Err(why) = self.trust.here(Verb::Undo, &group, &text)? {
                let text = format!("cannot remove old host keys of the group {group}: {why}");
                self.dialog.warn(None, &text)?;
            }
        }

        let names: BTreeSet<&str> = text.lines().filter_map(|line| line.split(' ').nth(2)).collect();
        let usual = ["known_hosts", "known_hosts2"].map(|name| self.trust.home.join(".ssh").join(name));
        let named = self.effective.iter().flat_map(|effective| &effective.known_files);
        let files: BTreeSet<&Path> = usual.iter().chain(named).map(PathBuf::as_path).collect();
        for file in files.into_iter().filter(|file| file.exists()) {
            for name in &names {
                self.trust.remove_key(name, file)?;
            }
        }
        Ok(())
    }

    /// Moves the keys of known hosts from known_hosts to the group file, and back if a connection fails with it.
    pub(super) fn move_keys(&mut self) -> io::Result<()> {
        let good = |outcome: &Option<SetupOutcome>| outcome.as_ref().is_some_and(SetupOutcome::is_good);
        let usual: Vec<usize> = (0..self.hosts.len())
            .filter(|&index| good(&self.results[index]) && self.kept(index) == KeyLocation::Default)
            .collect();
        let mut text = String::new();
        for &index in &usual {
            text.push_str("move");
            text.push_str(self.naming(index).trim_start_matches("host"));
        }
        if text.is_empty() {
            return Ok(());
        }

        let group = self.trust.group.clone();
        let told = match self.trust.here(Verb::Add, &group, &text)? {
            Ok(told) => told,
            Err(why) => {
                self.dialog.warn(None, &format!("host keys were not moved: {why}"))?;
                return Ok(());
            }
        };
        let moved: Vec<usize> = usual
            .into_iter()
            .filter(|&index| told.took.contains(&self.hosts[index].name))
            .collect();
        let states = self.check(&moved)?;
        if self.stopped() {
            // An interrupted test proves nothing, and the new file is complete.
            return Ok(());
        }

        let mut back = String::new();
        for (&index, state) in moved.iter().zip(states) {
            match state.is_ok() {
                true if self.results[index] == Some(SetupOutcome::Already) => {
                    self.results[index] = Some(SetupOutcome::Moved)
                }
                true => {}
                false => {
                    back.push_str(&self.naming(index));
                    self.warn(
                        index,
                        &format!("its host key stays in known_hosts: logging in with a separate known_hosts file fails: {state}"),
                    )?;
                }
            }
        }

        if !back.is_empty()
            && let Err(why) = self.trust.here(Verb::Undo, &group, &back)?
        {
            self.dialog
                .warn(None, &format!("cannot remove host keys from the group file: {why}"))?;
        }
        Ok(())
    }
}
