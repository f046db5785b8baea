//! `--round-robin`: trust between all hosts, which are then called *members*. Hosts are given by their indices.
//!
//! To *pin* a host key is to record it in a known_hosts file. The script files.sh changes the files: `trust.there` runs it on hosts, and
//! `trust.here` on this machine.

use std::collections::BTreeSet;
use std::io;

use super::Setup;
use crate::fan::trust;
use crate::fan::trust::files::{HomeReport, Verb};
use dsau_base::hosts::HostName;
use dsau_base::text::counted;

/// The result of the test on one member: the name of each member that it does not reach, with the reason. `Err` says why the test
/// could not be run.
type Unreached = Result<Vec<(String, String)>, String>;

/// Leaves out the full name of a host whose short name is there too.
fn one_name_per_host(names: &[String]) -> impl Iterator<Item = &String> {
    names.iter().filter(|name| {
        !names
            .iter()
            .any(|other| other != *name && other == HostName::new(name).short())
    })
}

/// The `token` of `trust.there` when no home directory is to be skipped as busy.
const NO_TOKEN: &str = "";

/// A wider table of connections does not fit a screen.
const MAX_MATRIX_HOSTS: usize = 24;

/// The keys of the members.
#[derive(Default)]
struct CollectedKeys {
    /// The hosts whose keys have been collected.
    members: Vec<usize>,
    /// The members whose user has an Ed25519 key.
    with_ed25519: Vec<usize>,
    /// The input for files.sh that installs all keys.
    input: String,
}

impl Setup<'_> {
    /// Collects the keys of all hosts, distributes them, and tests every connection.
    pub fn between_all(&mut self) -> io::Result<()> {
        let mut keys = self.collect_keys()?;
        if let Some(kex) = &self.options.key_exchange {
            keys.input.push_str(&format!("kex {kex}\n"));
        }
        let members = self.install_on_members(&keys)?;

        let rows = self.test_connections(&members, &keys.with_ed25519)?;
        for (&index, row) in members.iter().zip(&rows) {
            match row {
                Ok(failed) if failed.is_empty() => self.say(index, &format!("reaches all {} hosts", members.len()))?,
                Ok(failed) => {
                    let list: Vec<String> = failed.iter().map(|(name, why)| format!("{name}: {why}")).collect();
                    self.failure(index, &format!("does not reach {}", list.join("; ")))?;
                }
                Err(why) => self.failure(index, &format!("cannot test connections from it: {why}"))?,
            }
        }
        self.print_matrix(&members, &rows)
    }

    /// Collects the user key and the host keys of each host that is set up, and reports the hosts where that fails.
    fn collect_keys(&mut self) -> io::Result<CollectedKeys> {
        let ready = self.good_hosts();
        let answers = self.trust.collect(&self.hosts_at(&ready), None)?;
        let pinned = self.pinned_keys();

        let mut keys = CollectedKeys::default();
        let mut members = Vec::new();
        let mut alias_pins = String::new();
        for (&index, answer) in ready.iter().zip(answers) {
            let mut member = match answer {
                Ok(member) => member,
                Err(why) => {
                    self.failure(index, &format!("cannot collect its keys: {why}"))?;
                    continue;
                }
            };

            // The host has reported the keys in its usual files. With `HostKey` in sshd_config(5), those may be missing or stale. If none
            // of them is the key that is pinned here, distribute the pinned one.
            if let Some(proven) = pinned.by_name.get(&self.effective[index].known_as)
                && !member.host_keys.iter().any(|key| proven.contains(key))
            {
                member.host_keys.clone_from(proven);
            }
            if member.host_keys.is_empty() {
                self.failure(
                    index,
                    "cannot collect its keys: its host keys in /etc/ssh cannot be read",
                )?;
                continue;
            }

            for (name, known) in self.aliases(index, &pinned) {
                for key in &member.host_keys {
                    alias_pins.push_str(&format!("host {name} {known} {key}\n"));
                }
            }
            if trust::is_ed25519(&member.key) {
                keys.with_ed25519.push(index);
            }
            keys.members.push(index);
            members.push((index, member));
        }

        let rows: Vec<_> = members
            .into_iter()
            .map(|(index, member)| (self.hosts[index].clone(), &self.effective[index], member))
            .collect();
        keys.input = trust::shared(&rows) + &alias_pins;
        Ok(keys)
    }

    /// Distributes the keys and reports what the members answer. Returns the members on which the script has succeeded.
    fn install_on_members(&mut self, keys: &CollectedKeys) -> io::Result<Vec<usize>> {
        let reports = self.distribute(&keys.members, &keys.input)?;
        let mut installed = Vec::new();
        for (&index, report) in keys.members.iter().zip(reports) {
            match report {
                Ok(report) => {
                    if !report.notes.is_empty() {
                        self.warn(index, &report.notes.join("; "))?;
                    }
                    for name in one_name_per_host(&report.changed) {
                        let why = format!(
                            "rejects the host key of {name}: a different one is pinned there; if {name} was reinstalled, use --new-host-key"
                        );
                        self.failure(index, &why)?;
                    }
                    installed.push(index);
                }
                Err(why) => self.failure(index, &format!("cannot install the keys of the other hosts: {why}"))?,
            }
        }
        Ok(installed)
    }

    /// Gives the keys to the members. With `--new-host-key`, they first forget the keys that a reinstalled member had.
    fn distribute(&self, members: &[usize], keys: &str) -> io::Result<Vec<Result<HomeReport, String>>> {
        let hosts = self.hosts_at(members);
        let reports = self.trust.there(&hosts, Verb::Add, NO_TOKEN, keys)?;
        // `outdated` are the members that have another host key pinned for some names, and `changed` are those names.
        let mut outdated = Vec::new();
        let mut changed = BTreeSet::new();
        for (host, report) in hosts.iter().zip(&reports) {
            if let Ok(report) = report
                && !report.changed.is_empty()
            {
                outdated.push(host.clone());
                changed.extend(report.changed.iter().cloned());
            }
        }

        // A member counts as reinstalled if its host key has changed for another member, or has just been replaced on this machine.
        let reinstalled = &changed | &self.replaced;
        if reinstalled.is_empty() || !self.options.replace_keys {
            return Ok(reports);
        }

        // Two inputs for files.sh: one unpins the old host keys, and one removes the former user keys of the reinstalled members.
        let pins: String = changed.iter().map(|name| format!("host {name}\n")).collect();
        let former = keys
            .lines()
            .filter_map(|line| match Vec::from_iter(line.split(' '))[..] {
                ["key", name, _, blob, ..] if reinstalled.contains(name) => Some(format!("former {name} {blob}\n")),
                _ => None,
            });

        // The result is not needed: a member that keeps an old host key reports that again when the keys are added.
        self.trust.there(&outdated, Verb::Undo, NO_TOKEN, &pins)?;
        let undone = self
            .trust
            .there(&hosts, Verb::Undo, NO_TOKEN, &String::from_iter(former))?;
        let forgotten: String = changed.iter().map(|name| format!("forget {name}\n")).collect();
        let reports = self.trust.there(&hosts, Verb::Add, NO_TOKEN, &(forgotten + keys))?;
        // A member has failed if the removal of the former keys has failed there, or the second installation.
        Ok(undone
            .into_iter()
            .zip(reports)
            .map(|(undone, report)| undone.and(report))
            .collect())
    }

    /// Tests every connection. A member whose Ed25519 key is refused, as by a host in FIPS mode, gets a key of another type.
    fn test_connections(&self, members: &[usize], with_ed25519: &[usize]) -> io::Result<Vec<Unreached>> {
        let hosts = self.hosts_at(members);
        let mut rows = self.trust.matrix(&hosts)?;
        // The user has chosen a type of key, so no other type is tried.
        if self.trust.key_type.is_some() {
            return Ok(rows);
        }

        // Try each type after the first, Ed25519, for the members that are still refused.
        for kind in &trust::TYPES[1..] {
            let is_refused = |row: &Unreached| match row {
                Ok(unreached) => unreached.iter().any(|(_, why)| why.contains("Permission denied")),
                Err(_) => false,
            };
            let refused: Vec<_> = members
                .iter()
                .zip(&rows)
                .filter(|(index, row)| with_ed25519.contains(index) && is_refused(row))
                .map(|(&index, _)| self.hosts[index].clone())
                .collect();
            let new_keys: String = refused
                .iter()
                .zip(self.trust.collect(&refused, Some(kind))?)
                .filter_map(|(host, member)| Some(format!("key {} {}\n", host.name, member.ok()?.key)))
                .collect();
            if !new_keys.is_empty() {
                // The answers are not needed: a host that has not installed the new keys fails the test that follows.
                self.trust.there(&hosts, Verb::Add, NO_TOKEN, &new_keys)?;
                rows = self.trust.matrix(&hosts)?;
            }
        }
        Ok(rows)
    }

    /// Prints which hosts reach which, unless all do. Rows are the origins.
    fn print_matrix(&mut self, members: &[usize], rows: &[Unreached]) -> io::Result<()> {
        let is_all_reached = rows.iter().all(|row| row.as_ref().is_ok_and(Vec::is_empty));
        // A table that is too wide can be left out too, because the lines before it have the same facts.
        if members.len() > MAX_MATRIX_HOSTS || is_all_reached {
            return Ok(());
        }

        let names: Vec<String> = self.hosts_at(members).iter().map(|host| host.name.clone()).collect();
        let width = names.iter().map(String::len).max().unwrap_or(0);
        let head: String = (1..=names.len()).map(|n| format!(" {n:>2}")).collect();
        let title = format!("     {:width$}{head}   + reachable, x unreachable, ? unknown", "from");
        self.dialog.say(None, &title)?;
        for (n, (name, row)) in names.iter().zip(rows).enumerate() {
            let sign = |to: &String| match row {
                Err(_) => '?',
                Ok(failed) if failed.iter().any(|(other, _)| other == to) => 'x',
                Ok(_) => '+',
            };
            let signs: String = names.iter().map(|to| format!("  {}", sign(to))).collect();
            let row = format!("  {:>2} {name:width$}{signs}", n + 1);
            self.dialog.say(None, &row)?;
        }
        Ok(())
    }

    /// Removes, on all members and here, the keys of members that are no longer listed.
    pub fn prune(&mut self) -> io::Result<()> {
        let mut text = String::new();
        let pinned = self.pinned_keys();
        for (index, host) in self.hosts.iter().enumerate() {
            text.push_str(&format!("stay {}\n", host.name));
            for (name, _) in self.aliases(index, &pinned) {
                text.push_str(&format!("stay {name}\n"));
            }
        }

        let good = self.good_hosts();
        let mut gone = BTreeSet::new();
        let reports = self.trust.there(&self.hosts_at(&good), Verb::Prune, NO_TOKEN, &text)?;
        for (&index, report) in good.iter().zip(reports) {
            match report {
                Ok(report) => gone.extend(report.went),
                Err(why) => self.failure(index, &format!("cannot remove the keys of former members: {why}"))?,
            }
        }

        let group = self.trust.group.clone();
        match self.trust.here(Verb::Prune, &group, &text)? {
            Ok(report) => gone.extend(report.went),
            Err(why) => {
                self.failed = true;
                let text = format!("cannot remove the keys of former members on this machine: {why}");
                self.dialog.warn(None, &text)?;
            }
        }

        for name in one_name_per_host(&Vec::from_iter(gone)) {
            let text = format!(
                "{name}: no longer a member; removed from {}",
                counted(good.len(), "host")
            );
            self.dialog.say(None, &text)?;
        }
        Ok(())
    }
}
