//! `--undo`: removes what was added, on this machine last because the hosts must be reachable until then.
//!
//! The lines that are built here are the input of files.sh, which describes them.

use std::collections::BTreeSet;
use std::io;

use super::Setup;
use crate::fan::trust::files::Verb;

impl Setup<'_> {
    /// Removes this user's key on the hosts, and their host keys here. With `round`, also removes all keys that the hosts have of each
    /// other. With `forget`, removes the host keys here even for hosts on which undoing has failed.
    pub fn undo(&mut self, round: bool, forget: bool) -> io::Result<()> {
        // Undo on the hosts first. The marker makes the script skip a host that shares this home directory.
        let identities: BTreeSet<_> = self
            .effective
            .iter()
            .flat_map(|effective| effective.identities.clone())
            .collect();
        let own_keys = self.trust.own_keys(&Vec::from_iter(identities));
        let mut text: String = own_keys.iter().map(|key| format!("key - {key}\n")).collect();
        if round {
            text.push_str("all\n");
        }

        let marker = self.trust.mark()?;
        let reports = self.trust.there(&self.hosts, Verb::Undo, &marker.token, &text)?;
        drop(marker);

        // Report on each host, and collect in `local_input` what is to be removed on this machine.
        let pinned = self.pinned_keys();
        let mut local_input = String::new();
        let mut shares_home = false;
        let mut is_all_undone = true;
        for (index, report) in reports.into_iter().enumerate() {
            match report {
                Ok(report) => {
                    shares_home |= report.this;
                    local_input.push_str(&self.all_names(index, &pinned));
                    if report.left {
                        self.warn(
                            index,
                            "our key was not removed from its authorized_keys: it predates csshsetup or has been modified",
                        )?;
                    }
                    if report.this || report.count > 0 {
                        self.say(index, "undone")?
                    } else {
                        self.say(index, "nothing to undo on this host")?
                    }
                }
                Err(why) if forget => {
                    local_input.push_str(&self.all_names(index, &pinned));
                    self.failure(index, &format!("undone on this machine only: {why}"))?;
                }
                Err(why) => {
                    is_all_undone = false;
                    self.failure(
                        index,
                        &format!("not undone on the host or on this machine (--forget undoes it here): {why}"),
                    )?;
                }
            }
        }

        // The script has skipped a host with this home directory, so its lines in authorized_keys are removed here.
        if shares_home {
            local_input.push_str(&text.replace("all\n", "keys\n"));
        }
        if round && is_all_undone {
            local_input.push_str("all\n");
        }
        self.undo_here(&local_input)
    }

    /// Runs the script on this machine, once for each group.
    fn undo_here(&mut self, input: &str) -> io::Result<()> {
        for group in self.groups() {
            // Only the group of this run may be removed as a whole. Any other group gets just the `host` lines, and so loses only those
            // hosts.
            let text = if group == self.trust.group {
                input.to_string()
            } else {
                input
                    .lines()
                    .filter(|line| line.starts_with("host "))
                    .fold(String::new(), |text, line| text + line + "\n")
            };
            if let Err(why) = self.trust.here(Verb::Undo, &group, &text)? {
                self.failed = true;
                self.dialog.warn(None, &format!("not undone on this machine: {why}"))?;
            }
        }
        Ok(())
    }
}
