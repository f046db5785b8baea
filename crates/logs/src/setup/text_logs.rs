//! Sets up from the server which text logs the hosts send. The server remembers these settings, so that it can apply them again to a host
//! that was reinstalled, and to a host that joins a group later. Settings that a host has yet to get are its `pending_logs`.

use std::collections::BTreeMap;
use std::path::Path;

use dsau_base::hosts::{self, Host, ListError};

use super::{HostError, SetupError, Wizard, find, host};
use crate::settings::TextLogSetting;
use crate::store::{Roster, Store};

/// Paths or patterns to add to the settings of hosts, and to remove from them.
#[derive(Debug, Default)]
pub struct TextLogs {
    pub add: Vec<String>,
    pub from_end: bool,
    pub remove: Vec<String>,
    /// The host list as it was typed, if it names groups.
    pub group: Option<String>,
}

impl TextLogs {
    fn apply_to(&self, settings: &mut Vec<TextLogSetting>) {
        self.remove_from(settings);
        settings.extend(self.add.iter().map(|path| TextLogSetting {
            path: path.into(),
            from_end: self.from_end,
        }));
    }

    /// Drops the settings that this change removes or replaces.
    fn remove_from(&self, settings: &mut Vec<TextLogSetting>) {
        let is_named = |log: &TextLogSetting| {
            self.add
                .iter()
                .chain(&self.remove)
                .any(|path| Path::new(path) == log.path)
        };
        settings.retain(|log| !is_named(log));
    }
}

impl Wizard<'_> {
    /// Changes the text logs of the hosts, except of those that have failed. A host fails if an added path matches no readable file.
    pub fn change_text_logs(&mut self, hosts: &[Host], logs: &TextLogs) -> Result<(), SetupError> {
        if logs.add.is_empty() && logs.remove.is_empty() {
            return Ok(());
        }

        let _lock = self.begin()?;
        let mut roster = self.store()?.roster()?;
        if let Some(group) = &logs.group {
            logs.apply_to(roster.records.group_logs.entry(group.clone()).or_default());
            roster.records.group_logs.retain(|_, logs| !logs.is_empty());
        }

        let mut targets = Vec::new();
        for mut host in hosts.iter().filter(|host| !self.has_failed(&host.name)).cloned() {
            let entry = find(&roster, &host)?;
            host.port = host.port.or(host::of_entry(entry).port);
            targets.push((entry.name.clone(), host));
        }

        let mut changed = Vec::new();
        for ((_, host), result) in targets.iter().zip(self.send_text_logs(&mut roster, &targets, logs)) {
            match result {
                Ok(problems) if problems.is_empty() => changed.push(host.clone()),
                Ok(problems) => {
                    let message = format!("the setting is saved, but {}", problems.join("; "));
                    self.fail(&host.name, HostError::Script(message));
                }
                Err(error) => self.fail(&host.name, error),
            }
        }

        roster.save()?;
        if changed.is_empty() {
            return Ok(());
        }
        self.say(&format!("Updated the text logs of {}.", hosts::fold(&changed)))
    }

    /// Gives the text logs of groups to their new members, as far as these are connected. `expand` reads a host list.
    /// Does nothing while another wizard runs.
    pub fn extend_group_logs(
        &mut self,
        store: &Store,
        expand: &dyn Fn(&str) -> Result<Vec<Host>, ListError>,
    ) -> Result<(), SetupError> {
        if store.roster()?.records.group_logs.is_empty() || self.is_busy() {
            return Ok(());
        }

        let _lock = self.begin()?;
        let mut roster = store.roster()?;
        let mut targets = BTreeMap::new();
        for (list, logs) in roster.records.group_logs.clone() {
            // A group that no longer exists has no members.
            for host in expand(&list).unwrap_or_default() {
                let Ok(entry) = find(&roster, &host).cloned() else {
                    continue;
                };

                let machine = roster.machine(&entry.name);
                for log in &logs {
                    // A machine is given each log of a group only once, so a log that was removed from it later does not come back.
                    if !machine.group_logs.contains(log) {
                        machine.group_logs.push(log.clone());
                        machine.pending_logs.push(log.clone());
                    }
                }

                if roster.is_connected(&entry.name) && !self.has_failed(&host.name) {
                    targets.insert(
                        entry.name.clone(),
                        Host {
                            name: host.name,
                            ..host::of_entry(&entry)
                        },
                    );
                }
            }
        }
        self.deliver_text_logs(&mut roster, &Vec::from_iter(targets))
    }

    /// Gives hosts the text logs that wait for them. `targets`: their names in the store, and how they are reached.
    pub(super) fn deliver_text_logs(
        &mut self,
        roster: &mut Roster,
        targets: &[(String, Host)],
    ) -> Result<(), SetupError> {
        // Hosts that wait for the same paths are served by one call.
        let mut batches: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, host) in targets {
            let machine = roster.machine(name);
            machine
                .pending_logs
                .retain(|log| machine.text_logs.iter().all(|known| known.path != log.path));
            for from_end in [false, true] {
                let paths: Vec<_> = machine
                    .pending_logs
                    .iter()
                    .filter(|log| log.from_end == from_end)
                    .map(|log| log.path.to_string_lossy().into_owned())
                    .collect();
                if !paths.is_empty() {
                    batches
                        .entry((paths, from_end))
                        .or_default()
                        .push((name.clone(), host.clone()));
                }
            }
        }

        for ((add, from_end), targets) in batches {
            let paths = add.join(", ");
            let logs = TextLogs {
                add,
                from_end,
                ..TextLogs::default()
            };
            for ((name, host), result) in targets.iter().zip(self.send_text_logs(roster, &targets, &logs)) {
                match result {
                    Ok(problems) => {
                        self.say(&format!("Added {paths} to the text logs of {name}."))?;
                        for problem in problems {
                            self.say(&format!("Warning: {name}: {problem}"))?;
                        }
                    }
                    Err(error) => self.fail(
                        &host.name,
                        HostError::Script(format!(
                            "cannot add {paths} to its text logs: {error}; 'clog_wizard --add' tries that again"
                        )),
                    ),
                }
            }
        }
        Ok(roster.save()?)
    }

    /// Changes the settings of hosts, and their records. Returns the problems that each host reports.
    fn send_text_logs(
        &self,
        roster: &mut Roster,
        targets: &[(String, Host)],
        logs: &TextLogs,
    ) -> Vec<Result<Vec<String>, HostError>> {
        let mut args = vec!["text-logs".to_string()];
        args.extend(logs.add.iter().map(|path| format!("--add={path}")));
        args.extend(logs.remove.iter().map(|path| format!("--remove={path}")));
        if logs.from_end {
            args.push("--from-end".to_string());
        }

        let hosts: Vec<_> = targets.iter().map(|(_, host)| host.clone()).collect();
        let outputs = self.on_hosts(&hosts, &args.iter().map(String::as_str).collect::<Vec<_>>());
        let results = targets.iter().zip(outputs).map(|((name, _), output)| {
            let output = output?;
            let machine = roster.machine(name);
            logs.apply_to(&mut machine.text_logs);
            logs.remove_from(&mut machine.pending_logs);
            Ok(host::warnings_in(&output).collect())
        });
        results.collect()
    }
}
