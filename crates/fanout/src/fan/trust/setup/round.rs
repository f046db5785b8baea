//! `--round-robin`: trust between all hosts.

use std::collections::BTreeSet;
use std::io;

use super::{Setup, SetupOutcome};
use crate::fan::trust;
use crate::fan::trust::files::{HomeReport, Verb};
use dsau_base::hosts::HostName;
use dsau_base::text::counted;

/// The members that one does not reach, each with the reason; or why that is unknown.
type Unreached = Result<Vec<(String, String)>, String>;

/// Leaves out the full name of a host whose short name is there too.
fn once_each(names: &[String]) -> impl Iterator<Item = &String> {
    names.iter().filter(|name| {
        !names
            .iter()
            .any(|other| other != *name && other == HostName::new(name).short())
    })
}

impl Setup<'_> {
    /// Collects the keys of all hosts, distributes them, and tests every connection.
    pub fn between_all(&mut self) -> io::Result<()> {
        let ready: Vec<usize> = (0..self.hosts.len())
            .filter(|&index| self.results[index].as_ref().is_some_and(SetupOutcome::is_good))
            .collect();
        let mut members = Vec::new();
        let mut whole = Vec::new();
        let mut alias_pins = String::new();
        let told = self.trust.collect(&self.hosts_at(&ready), None)?;
        let pinned = self.pinned_keys();
        for (&index, told) in ready.iter().zip(told) {
            let proven = pinned.by_name.get(&self.effective[index].known_as);
            match told {
                Ok(mut member) => {
                    // With `HostKey` in sshd_config(5) the usual files may be missing or left over.
                    if let Some(proven) =
                        proven.filter(|proven| !member.host_keys.iter().any(|key| proven.contains(key)))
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
                        alias_pins.extend(
                            member
                                .host_keys
                                .iter()
                                .map(|key| format!("host {name} {known} {key}\n")),
                        );
                    }
                    members.push((self.hosts[index].clone(), member));
                    whole.push(index);
                }
                Err(why) => self.failure(index, &format!("cannot collect its keys: {why}"))?,
            }
        }

        let with_ed25519: Vec<usize> = whole
            .iter()
            .zip(&members)
            .filter(|(_, (_, member))| trust::is_ed25519(&member.key))
            .map(|(&index, _)| index)
            .collect();
        let text = {
            let effective = whole.iter().map(|&index| &self.effective[index]);
            let rows: Vec<_> = members
                .into_iter()
                .zip(effective)
                .map(|((host, member), effective)| (host, effective, member))
                .collect();
            trust::shared(&rows)
        };
        let mut text = text + &alias_pins;
        if let Some(kex) = &self.options.key_exchange {
            text.push_str(&format!("kex {kex}\n"));
        }

        let given = self.distribute(&whole, &text)?;
        let mut reached = Vec::new();
        for (&index, given) in whole.iter().zip(given) {
            match given {
                Ok(told) => {
                    if !told.notes.is_empty() {
                        self.warn(index, &told.notes.join("; "))?;
                    }
                    for name in once_each(&told.changed) {
                        let why = format!(
                            "rejects the host key of {name}: a different one is pinned there; if {name} was reinstalled, use --new-host-key"
                        );
                        self.failure(index, &why)?;
                    }
                    reached.push(index);
                }
                Err(why) => self.failure(index, &format!("cannot install the keys of the other hosts: {why}"))?,
            }
        }

        let rows = self.test_connections(&reached, &with_ed25519)?;
        let mut bad = Vec::new();
        for (&index, row) in reached.iter().zip(rows) {
            match row {
                Ok(failed) if failed.is_empty() => {
                    self.say(index, &format!("reaches all {} hosts", reached.len()))?;
                    bad.push(Some(failed));
                }
                Ok(failed) => {
                    let list: Vec<String> = failed.iter().map(|(name, why)| format!("{name}: {why}")).collect();
                    self.failure(index, &format!("does not reach {}", list.join("; ")))?;
                    bad.push(Some(failed));
                }
                Err(why) => {
                    self.failure(index, &format!("cannot test connections from it: {why}"))?;
                    bad.push(None);
                }
            }
        }
        self.matrix(&reached, &bad)
    }

    /// Gives the keys to the members. With `--new-host-key`, they first forget the keys that a reinstalled member had.
    fn distribute(&self, members: &[usize], keys: &str) -> io::Result<Vec<Result<HomeReport, String>>> {
        let hosts = self.hosts_at(members);
        let given = self.trust.there(&hosts, Verb::Add, "", keys)?;
        let mut outdated = Vec::new();
        let mut changed = BTreeSet::new();
        for (host, told) in hosts.iter().zip(&given) {
            if let Some(told) = told.as_ref().ok().filter(|told| !told.changed.is_empty()) {
                outdated.push(host.clone());
                changed.extend(told.changed.iter().cloned());
            }
        }

        let reinstalled = &changed | &self.replaced;
        if reinstalled.is_empty() || !self.options.replace_keys {
            return Ok(given);
        }

        let pins: String = changed.iter().map(|name| format!("host {name}\n")).collect();
        let former = keys
            .lines()
            .filter_map(|line| match Vec::from_iter(line.split(' '))[..] {
                ["key", name, _, blob, ..] if reinstalled.contains(name) => Some(format!("former {name} {blob}\n")),
                _ => None,
            });

        // A member that keeps an old host key says so again.
        self.trust.there(&outdated, Verb::Undo, "", &pins)?;
        let undone = self.trust.there(&hosts, Verb::Undo, "", &String::from_iter(former))?;
        let given = self.trust.there(&hosts, Verb::Add, "", keys)?;
        Ok(undone
            .into_iter()
            .zip(given)
            .map(|(undone, given)| undone.and(given))
            .collect())
    }

    /// Tests every connection. A member whose Ed25519 key is refused, as by a host in FIPS mode, gets a key of another type.
    fn test_connections(&self, members: &[usize], with_ed25519: &[usize]) -> io::Result<Vec<Unreached>> {
        let hosts = self.hosts_at(members);
        let mut rows = self.trust.matrix(&hosts)?;
        for kind in trust::TYPES[1..].iter().filter(|_| self.trust.key_type.is_none()) {
            let is_refused = |row: &Unreached| row.iter().flatten().any(|(_, why)| why.contains("Permission denied"));
            let refused = members
                .iter()
                .zip(&rows)
                .filter(|(index, row)| with_ed25519.contains(index) && is_refused(row));
            let refused = self.hosts_at(&refused.map(|(&index, _)| index).collect::<Vec<_>>());
            let text: String = refused
                .iter()
                .zip(self.trust.collect(&refused, Some(kind))?)
                .filter_map(|(host, member)| Some(format!("key {} {}\n", host.name, member.ok()?.key)))
                .collect();
            if !text.is_empty() {
                // A host that does not take the keys fails the test.
                self.trust.there(&hosts, Verb::Add, "", &text)?;
                rows = self.trust.matrix(&hosts)?;
            }
        }
        Ok(rows)
    }

    /// Prints which hosts reach which, unless all do. Rows are the origins.
    fn matrix(&mut self, reached: &[usize], bad: &[Option<Vec<(String, String)>>]) -> io::Result<()> {
        // A wider table does not fit a screen; the lines above have the same facts.
        if reached.len() > 24 || bad.iter().flatten().all(Vec::is_empty) && bad.iter().all(Option::is_some) {
            return Ok(());
        }

        let names: Vec<String> = self.hosts_at(reached).iter().map(|host| host.name.clone()).collect();
        let width = names.iter().map(String::len).max().unwrap_or(0);
        let head: String = (1..=names.len()).map(|n| format!(" {n:>2}")).collect();
        let title = format!("     {:width$}{head}   + reachable, x unreachable, ? unknown", "from");
        self.dialog.say(None, &title)?;
        for (n, (name, row)) in names.iter().zip(bad).enumerate() {
            let sign = |to: &String| match row {
                None => '?',
                Some(failed) if failed.iter().any(|(other, _)| other == to) => 'x',
                Some(_) => '+',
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
            text.extend(
                self.aliases(index, &pinned)
                    .iter()
                    .map(|(name, _)| format!("stay {name}\n")),
            );
        }

        let good: Vec<usize> = (0..self.hosts.len())
            .filter(|&index| self.results[index].as_ref().is_some_and(SetupOutcome::is_good))
            .collect();
        let mut gone = BTreeSet::new();
        for (&index, told) in good
            .iter()
            .zip(self.trust.there(&self.hosts_at(&good), Verb::Prune, "", &text)?)
        {
            match told {
                Ok(told) => gone.extend(told.went),
                Err(why) => self.failure(index, &format!("cannot remove the keys of former members: {why}"))?,
            }
        }

        let group = self.trust.group.clone();
        match self.trust.here(Verb::Prune, &group, &text)? {
            Ok(told) => gone.extend(told.went),
            Err(why) => {
                self.failed = true;
                let text = format!("cannot remove the keys of former members on this machine: {why}");
                self.dialog.warn(None, &text)?;
            }
        }

        for name in once_each(&Vec::from_iter(gone)) {
            let text = format!(
                "{name}: no longer a member; removed from {}",
                counted(good.len(), "host")
            );
            self.dialog.say(None, &text)?;
        }
        Ok(())
    }
}
