//! `--undo`: removes what was added, on this machine last because the hosts must be reachable until then.

use std::io;

use super::Setup;
use crate::fan::trust::files::Verb;

impl Setup<'_> {
    /// Removes this user's key on the hosts and their host keys here; with `round` all keys that the members have of each
    /// other. `forget`: removes the keys here even for hosts that cannot be undone.
    pub fn undo(&mut self, round: bool, forget: bool) -> io::Result<()> {
        let identities: std::collections::BTreeSet<_> = self
            .effective
            .iter()
            .flat_map(|effective| effective.identities.clone())
            .collect();
        let own = self.trust.own_keys(&identities.into_iter().collect::<Vec<_>>());
        let mut text: String = own.iter().map(|key| format!("key - {key}\n")).collect();
        if round {
            text.push_str("all\n");
        }

        let mark = self.trust.mark()?;
        let told = self.trust.there(&self.hosts, Verb::Undo, &mark.token, &text)?;
        drop(mark);
        let pinned = self.pinned_keys();
        let mut local = String::new();
        let mut this = false;
        let mut whole = true;
        for (index, told) in told.into_iter().enumerate() {
            match told {
                Ok(told) => {
                    this |= told.this;
                    local.push_str(&self.all_names(index, &pinned));
                    if told.left {
                        self.warn(
                            index,
                            "our key was not removed from its authorized_keys: it predates csshsetup or has been modified",
                        )?;
                    }
                    if told.this || told.count > 0 {
                        self.say(index, "undone")?
                    } else {
                        self.say(index, "nothing to undo on this host")?
                    }
                }
                Err(why) if forget => {
                    local.push_str(&self.all_names(index, &pinned));
                    self.failure(index, &format!("undone on this machine only: {why}"))?;
                }
                Err(why) => {
                    whole = false;
                    self.failure(
                        index,
                        &format!("not undone on the host or on this machine (--forget undoes it here): {why}"),
                    )?;
                }
            }
        }

        if this {
            local.push_str(&text.replace("all\n", "keys\n"));
        }
        if round && whole {
            local.push_str("all\n");
        }
        for group in self.groups() {
            // Only the group of this run is removed as a whole.
            let text = if group == self.trust.group {
                local.clone()
            } else {
                local
                    .lines()
                    .filter(|line| line.starts_with("host "))
                    .fold(String::new(), |text, line| text + line + "\n")
            };
            match self.trust.here(Verb::Undo, &group, &text)? {
                Ok(_) => {}
                Err(why) => {
                    self.failed = true;
                    let text = format!("not undone on this machine: {why}");
                    self.dialog.warn(None, &text)?;
                }
            }
        }
        Ok(())
    }
}
