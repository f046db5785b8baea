//! Installs keys with passwords: one password for all hosts of a user, then one for each host that refused it.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io;
use std::path::PathBuf;

use super::{Setup, SetupOutcome, cause};
use crate::fan::trust::password::{InstallResult, PasswordLogin, PasswordMethod, login, password_method, who};
use crate::ssh::known_hosts::HostConfig;
use crate::ssh::{self, Cause};
use dsau_base::hosts;

/// How often a host is tried, as ssh does (`NumberOfPasswordPrompts`).
const TRIES: usize = 3;

/// Who asks the user for passwords.
enum Asker {
    /// This process, on the terminal.
    Terminal(PathBuf),
    /// The SSH_ASKPASS program of the user.
    Askpass,
    /// ssh on the terminal, one host after the other: it is older than 8.4.
    Ssh,
    Nobody,
}

/// The hosts where a key could not be set up, by what they have refused.
#[derive(Default)]
struct Refusals {
    password_refused: Vec<(usize, PasswordMethod)>,
    /// The key is installed, and the host has named no reason.
    key_refused: Vec<(usize, PasswordMethod)>,
}

fn choose_prompt(version: Option<(u32, u32)>) -> Asker {
    let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let required = std::env::var("SSH_ASKPASS_REQUIRE").unwrap_or_default();
    let terminal = OpenOptions::new().read(true).write(true).open("/dev/tty").is_ok();
    let wanted = required == "force" || required == "prefer" || !terminal && (set("DISPLAY") || set("WAYLAND_DISPLAY"));
    match (terminal, std::env::current_exe()) {
        _ if set("SSH_ASKPASS") && wanted => Asker::Askpass,
        (false, _) => Asker::Nobody,
        // SSH_ASKPASS_REQUIRE exists since 8.4.
        (true, Ok(program)) if version.is_none_or(|version| version >= (8, 4)) => Asker::Terminal(program),
        (true, _) => Asker::Ssh,
    }
}

impl Setup<'_> {
    /// Installs this user's key on hosts that refused it. Each comes with the message of ssh.
    pub(super) fn install(&mut self, refused: Vec<(usize, String)>) -> io::Result<()> {
        // ssh_config(5) may give hosts different keys.
        let mut by_key: BTreeMap<String, Vec<(usize, String)>> = BTreeMap::new();
        for (index, said) in refused {
            match self.trust.own_key(&self.effective[index].identities) {
                Ok(key) => by_key.entry(key).or_default().push((index, said)),
                Err(error) => {
                    self.results[index] = Some(SetupOutcome::Failed(format!("no key to install: {error}")));
                }
            }
        }

        for (key, refused) in by_key {
            if self.cancelled {
                refused
                    .iter()
                    .for_each(|(index, _)| self.results[*index] = Some(SetupOutcome::Failed("stopped".into())));
            } else {
                self.install_key(&key, refused)?;
            }
        }
        Ok(())
    }

    fn install_key(&mut self, key: &str, refused: Vec<(usize, String)>) -> io::Result<()> {
        let mut rows = Vec::new();
        for (index, said) in refused {
            match password_method(&said) {
                PasswordMethod::None => {
                    let user = login(&self.hosts[index], &self.effective[index], &self.trust.ssh);
                    self.results[index] = Some(SetupOutcome::Failed(format!(
                        "it rejects our key and does not accept passwords; add this line to {user}'s .ssh/authorized_keys on \
                         that host: {key}"
                    )));
                }
                way => rows.push((index, way)),
            }
        }

        if rows.is_empty() {
            return Ok(());
        }

        let mut serial = false;
        let program = match choose_prompt(ssh::version(&self.trust.ssh.program)) {
            Asker::Terminal(program) => program,
            Asker::Askpass => return self.offer(&rows, &BTreeMap::new(), key, None, false).map(drop),
            Asker::Ssh => {
                serial = true;
                PathBuf::new()
            }
            Asker::Nobody => {
                for (index, _) in rows {
                    self.results[index] = Some(SetupOutcome::Failed(
                        "its password is needed, but there is no terminal; set SSH_ASKPASS to a program \
                         that supplies it"
                            .into(),
                    ));
                }
                return Ok(());
            }
        };

        if serial {
            return self.offer(&rows, &BTreeMap::new(), key, None, true).map(drop);
        }

        let Some(passwords) = self.ask_together(&rows)? else {
            return self.cancel(&rows);
        };

        let (with, mut alone): (Vec<_>, Vec<_>) = rows.iter().partition(|(index, _)| passwords.contains_key(index));
        let mut again = self.offer(&with, &passwords, key, Some(&program), false)?;
        // Before the same password is typed again.
        if let Some(hint) = again.iter().find_map(|(index, _)| self.root_hint(*index)) {
            self.dialog
                .warn(None, &format!("the password of root was rejected{hint}"))?;
        }

        let mut tries = 1;
        if again.len() > 1 {
            // A password that several hosts refuse was mistyped, or these have another one in common.
            let Some(passwords) = self.ask_together(&again)? else {
                return self.cancel(&again);
            };
            let (with, without): (Vec<_>, Vec<_>) = again.iter().partition(|(index, _)| passwords.contains_key(index));
            again = self.offer(&with, &passwords, key, Some(&program), false)?;
            alone.extend(without);
            tries += 1;
        }

        again.extend(alone);
        for _ in tries..TRIES {
            again.sort_by_key(|(index, _)| *index);
            if again.is_empty() {
                break;
            }
            let Some(passwords) = self.ask_each(&again)? else {
                return self.cancel(&again);
            };
            again.retain(|(index, _)| passwords.contains_key(index));
            again = self.offer(&again, &passwords, key, Some(&program), false)?;
        }
        Ok(())
    }

    fn cancel(&mut self, rows: &[(usize, PasswordMethod)]) -> io::Result<()> {
        self.cancelled = true;
        for (index, _) in rows {
            self.results[*index] = Some(SetupOutcome::Failed("stopped".into()));
        }
        Ok(())
    }

    /// Asks one question per user name. `None` if the user cancels. Hosts without an entry are asked for one by one.
    fn ask_together(&mut self, rows: &[(usize, PasswordMethod)]) -> io::Result<Option<BTreeMap<usize, Vec<u8>>>> {
        let mut users: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (index, _) in rows {
            let user = login(&self.hosts[*index], &self.effective[*index], &self.trust.ssh);
            users.entry(user).or_default().push(*index);
        }

        let mut passwords = BTreeMap::new();
        for (user, which) in users {
            let refused = if which.iter().any(|index| self.results[*index].is_some()) {
                "refused; "
            } else {
                ""
            };
            let question = match which.as_slice() {
                [one] => format!("{refused}password of {user} on {}: ", self.hosts[*one].name),
                several => {
                    let bare: Vec<_> = self.hosts_at(several).into_iter().map(bare).collect();
                    format!(
                        "{refused}password of {user} on {} hosts, {} (press Enter to be asked for each): ",
                        several.len(),
                        hosts::fold(&bare)
                    )
                }
            };
            let Some(answer) = self.dialog.ask_password(&question)? else {
                return Ok(None);
            };
            if !answer.is_empty() {
                passwords.extend(which.into_iter().map(|index| (index, answer.clone())));
            }
        }
        Ok(Some(passwords))
    }

    fn ask_each(&mut self, rows: &[(usize, PasswordMethod)]) -> io::Result<Option<BTreeMap<usize, Vec<u8>>>> {
        let mut passwords = BTreeMap::new();
        for (index, _) in rows {
            let user = login(&self.hosts[*index], &self.effective[*index], &self.trust.ssh);
            let name = &self.hosts[*index].name;
            let refused = if self.results[*index].is_some() {
                "refused; "
            } else {
                ""
            };
            let question = format!("{refused}password of {user} on {name} (press Enter to skip): ");
            let Some(answer) = self.dialog.ask_password(&question)? else {
                return Ok(None);
            };

            if answer.is_empty() {
                self.results[*index].get_or_insert(SetupOutcome::Failed("skipped: no password was given".into()));
            } else {
                passwords.insert(*index, answer);
            }
        }
        Ok(Some(passwords))
    }

    /// What to add to the message about a rejected password, if it is that of root.
    pub(super) fn root_hint(&self, index: usize) -> Option<String> {
        let host = bare(self.hosts[index].clone());
        (login(&self.hosts[index], &self.effective[index], &self.trust.ssh) == "root").then(|| {
            format!(
                "; by default sshd rejects even the correct password of root (PermitRootLogin prohibit-password): log in as a \
                 user with sudo, as in 'csshsetup admin@{host}' and 'csync_wizard --install admin@{host}'"
            )
        })
    }

    /// Tries the passwords on all hosts at once. Returns the hosts that refused theirs. A host that does not accept the
    /// installed key gets others, as long as there are substitutes.
    fn offer(
        &mut self,
        rows: &[(usize, PasswordMethod)],
        passwords: &BTreeMap<usize, Vec<u8>>,
        key: &str,
        program: Option<&PathBuf>,
        serial: bool,
    ) -> io::Result<Vec<(usize, PasswordMethod)>> {
        let first = self.offer_key(rows, passwords, key, program, serial)?;
        let mut by_identities: BTreeMap<Vec<PathBuf>, Vec<(usize, PasswordMethod)>> = BTreeMap::new();
        for row in first.key_refused {
            by_identities
                .entry(self.effective[row.0].identities.clone())
                .or_default()
                .push(row);
        }

        for (identities, mut rows) in by_identities {
            for file in self.trust.substitutes(key, &identities) {
                if rows.is_empty() || self.stopped() {
                    break;
                }
                let Ok(substitute) = self.trust.substitute_key(&file) else {
                    continue;
                };
                let names = hosts::fold(&self.hosts_at(&rows.iter().map(|row| row.0).collect::<Vec<_>>()));
                let text = format!("{names}: the Ed25519 key is not accepted; trying {}", file.display());
                self.dialog.say(None, &text)?;
                rows = self
                    .offer_key(&rows, passwords, &substitute, program, serial)?
                    .key_refused;
            }
        }
        Ok(first.password_refused)
    }

    /// Installs one key, and tests it.
    fn offer_key(
        &mut self,
        rows: &[(usize, PasswordMethod)],
        passwords: &BTreeMap<usize, Vec<u8>>,
        key: &str,
        program: Option<&PathBuf>,
        serial: bool,
    ) -> io::Result<Refusals> {
        let effective: Vec<HostConfig> = rows.iter().map(|(index, _)| self.effective[*index].clone()).collect();
        let offers: Vec<PasswordLogin<'_>> = rows
            .iter()
            .zip(&effective)
            .map(|(&(index, way), effective)| PasswordLogin {
                host: self.hosts[index].clone(),
                effective,
                way,
                password: passwords.get(&index).map(Vec::as_slice),
            })
            .collect();

        let nothing = PathBuf::new();
        let program = program.unwrap_or(&nothing);
        let mut installed = self.trust.install(&offers, key, program, serial)?;
        let closed = |n: &usize| matches!(installed[*n], InstallResult::Closed(_));
        let closed: Vec<usize> = (0..rows.len()).filter(closed).collect();
        if let Some(patient) = self.wait_for(closed.iter().map(|&n| rows[n].0))? {
            let offers: Vec<PasswordLogin<'_>> = closed.iter().map(|&n| offers[n].clone()).collect();
            for (n, result) in closed.into_iter().zip(patient.install(&offers, key, program, serial)?) {
                installed[n] = result;
            }
        }

        let mut fine = Vec::new();
        let mut refusals = Refusals::default();
        for (&(index, way), installed) in rows.iter().zip(installed) {
            match installed {
                InstallResult::Done(told) => fine.push((index, way, told.notes)),
                InstallResult::Refused(why) => {
                    let user = who(&self.hosts[index], &self.effective[index], &self.trust.ssh);
                    refusals.password_refused.push((index, way));
                    let hint = self.root_hint(index).unwrap_or_default();
                    self.results[index] = Some(SetupOutcome::Failed(format!(
                        "the key could not be installed: the password for {user} was rejected: {}{hint}",
                        if hint.is_empty() {
                            &why
                        } else {
                            why.trim_end_matches('.')
                        }
                    )));
                }
                InstallResult::Closed(why) | InstallResult::Failed(why) => {
                    self.results[index] = Some(SetupOutcome::Failed(format!("the key could not be installed: {why}")));
                }
            }
        }

        let which: Vec<usize> = fine.iter().map(|(index, ..)| *index).collect();
        for ((index, way, notes), state) in fine.into_iter().zip(self.check(&which)?) {
            if notes.is_empty() && cause(&state) == Some(Cause::Auth) {
                refusals.key_refused.push((index, way));
            }
            self.results[index] = Some(match (state.is_ok(), notes.is_empty()) {
                (true, _) => SetupOutcome::Done,
                (false, true) => SetupOutcome::Failed(format!(
                    "the key is installed, but logging in with it fails: {state}; run 'csshsetup --check --ask-password {}' \
                     to diagnose this",
                    self.hosts[index]
                )),
                (false, false) => SetupOutcome::Failed(format!("the key is installed, but {}", notes.join("; "))),
            });
        }
        Ok(refusals)
    }
}

/// The host without its user, which the question names already.
fn bare(mut host: hosts::Host) -> hosts::Host {
    host.user = None;
    host
}
