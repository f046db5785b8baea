//! Installs keys with passwords: one password for all hosts of a user, then one for each host that refused it.
//!
//! Hosts are given by their indices, each with the way in which it takes a password.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};

use super::{Setup, SetupOutcome, cause};
use crate::fan::trust::password::{InstallResult, PasswordLogin, PasswordMethod, login, password_method, who};
use crate::ssh::known_hosts::HostConfig;
use crate::ssh::{self, Cause};
use dsau_base::hosts;

/// How often a host is tried, as ssh does (`NumberOfPasswordPrompts`).
const TRIES: usize = 3;

/// Who asks the user for passwords.
enum Asker {
    /// This process asks on the terminal. The path is its program, which ssh starts as the askpass helper.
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
    /// The key is installed but is refused at the login, and files.sh has found no problem that explains it.
    key_refused: Vec<(usize, PasswordMethod)>,
}

fn choose_asker(version: Option<(u32, u32)>) -> Asker {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let required = std::env::var("SSH_ASKPASS_REQUIRE").unwrap_or_default();
    let terminal = OpenOptions::new().read(true).write(true).open("/dev/tty").is_ok();
    let has_display = is_set("DISPLAY") || is_set("WAYLAND_DISPLAY");
    let prefers_askpass = required == "force" || required == "prefer" || (!terminal && has_display);
    match (terminal, std::env::current_exe()) {
        _ if is_set("SSH_ASKPASS") && prefers_askpass => Asker::Askpass,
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
                    self.give_up(index, format!("no key to install: {error}"));
                }
            }
        }

        for (key, refused) in by_key {
            if self.cancelled {
                for (index, _) in refused {
                    self.give_up(index, "stopped");
                }
            } else {
                self.install_key(&key, refused)?;
            }
        }
        Ok(())
    }

    fn install_key(&mut self, key: &str, refused: Vec<(usize, String)>) -> io::Result<()> {
        let mut pending = Vec::new();
        for (index, said) in refused {
            match password_method(&said) {
                PasswordMethod::None => {
                    let user = login(&self.hosts[index], &self.effective[index], &self.trust.ssh);
                    self.give_up(index, format!(
                        "it rejects our key and does not accept passwords; add this line to {user}'s .ssh/authorized_keys on \
                         that host: {key}"
                    ));
                }
                way => pending.push((index, way)),
            }
        }

        if pending.is_empty() {
            return Ok(());
        }

        match choose_asker(ssh::version(&self.trust.ssh.program)) {
            Asker::Terminal(program) => self.ask_and_install(&pending, key, &program),
            // ssh gets the passwords by itself, so none are passed, and there is no second round.
            asker @ (Asker::Askpass | Asker::Ssh) => {
                let serial = matches!(asker, Asker::Ssh);
                self.offer(&pending, &BTreeMap::new(), key, None, serial).map(drop)
            }
            Asker::Nobody => {
                for (index, _) in pending {
                    self.give_up(
                        index,
                        "its password is needed, but there is no terminal; set SSH_ASKPASS to a program \
                         that supplies it",
                    );
                }
                Ok(())
            }
        }
    }

    /// Asks for passwords on the terminal and installs the key with them, in at most [`TRIES`] rounds.
    fn ask_and_install(&mut self, pending: &[(usize, PasswordMethod)], key: &str, program: &Path) -> io::Result<()> {
        let serial = false;

        // First, one password for all hosts of a user. The hosts for which the user gives none are asked for one by one, at the end.
        let Some(passwords) = self.ask_together(pending)? else {
            return self.cancel(pending);
        };

        let (answered, mut to_ask_singly): (Vec<_>, Vec<_>) =
            pending.iter().partition(|(index, _)| passwords.contains_key(index));
        let mut remaining = self.offer(&answered, &passwords, key, Some(program), serial)?;
        // sshd may reject even the correct password of root. Say so at once, before the user types the same password again.
        if let Some(hint) = remaining.iter().find_map(|(index, _)| self.root_hint(*index)) {
            self.dialog
                .warn(None, &format!("the password of root was rejected{hint}"))?;
        }

        let mut tries = 1;
        if remaining.len() > 1 {
            // If several hosts refuse the password, it was mistyped or those hosts share another one. So ask for them together once more.
            let Some(passwords) = self.ask_together(&remaining)? else {
                return self.cancel(&remaining);
            };
            let (answered, unanswered): (Vec<_>, Vec<_>) =
                remaining.iter().partition(|(index, _)| passwords.contains_key(index));
            remaining = self.offer(&answered, &passwords, key, Some(program), serial)?;
            to_ask_singly.extend(unanswered);
            tries += 1;
        }

        // The remaining rounds ask for the password of each host.
        remaining.extend(to_ask_singly);
        for _ in tries..TRIES {
            remaining.sort_by_key(|(index, _)| *index);
            if remaining.is_empty() {
                break;
            }
            let Some(passwords) = self.ask_each(&remaining)? else {
                return self.cancel(&remaining);
            };
            remaining.retain(|(index, _)| passwords.contains_key(index));
            remaining = self.offer(&remaining, &passwords, key, Some(program), serial)?;
        }
        Ok(())
    }

    fn cancel(&mut self, pending: &[(usize, PasswordMethod)]) -> io::Result<()> {
        self.cancelled = true;
        for (index, _) in pending {
            self.give_up(*index, "stopped");
        }
        Ok(())
    }

    /// Asks one question per user name, and returns the passwords by host. A host has no entry if the answer was empty. `None` if the
    /// user cancels.
    fn ask_together(&mut self, pending: &[(usize, PasswordMethod)]) -> io::Result<Option<BTreeMap<usize, Vec<u8>>>> {
        let mut users: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (index, _) in pending {
            let user = login(&self.hosts[*index], &self.effective[*index], &self.trust.ssh);
            users.entry(user).or_default().push(*index);
        }

        let mut passwords = BTreeMap::new();
        for (user, which) in users {
            // A host has a result at this point only if an earlier password has failed.
            let refused = if which.iter().any(|index| self.results[*index].is_some()) {
                "refused; "
            } else {
                ""
            };
            let question = match which.as_slice() {
                [one] => format!("{refused}password of {user} on {}: ", self.hosts[*one].name),
                several => {
                    let names: Vec<_> = self.hosts_at(several).into_iter().map(without_user).collect();
                    format!(
                        "{refused}password of {user} on {} hosts, {} (press Enter to be asked for each): ",
                        several.len(),
                        hosts::fold(&names)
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

    fn ask_each(&mut self, pending: &[(usize, PasswordMethod)]) -> io::Result<Option<BTreeMap<usize, Vec<u8>>>> {
        let mut passwords = BTreeMap::new();
        for (index, _) in pending {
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
        let host = without_user(self.hosts[index].clone());
        (login(&self.hosts[index], &self.effective[index], &self.trust.ssh) == "root").then(|| {
            format!(
                "; by default sshd rejects even the correct password of root (PermitRootLogin prohibit-password): log in as a \
                 user with sudo, as in 'csshsetup admin@{host}' and 'csync_wizard --install admin@{host}'"
            )
        })
    }

    /// Tries the passwords on the hosts, and returns the hosts that refused theirs. A host that refuses the installed key is offered
    /// keys of other types in turn. `program` is the askpass helper that hands `passwords` to ssh. With `serial`, one host
    /// is tried at a time, because ssh asks on the terminal.
    fn offer(
        &mut self,
        pending: &[(usize, PasswordMethod)],
        passwords: &BTreeMap<usize, Vec<u8>>,
        key: &str,
        program: Option<&Path>,
        serial: bool,
    ) -> io::Result<Vec<(usize, PasswordMethod)>> {
        let first = self.offer_key(pending, passwords, key, program, serial)?;
        // Hosts that refuse the installed key are grouped by the key files that ssh tries for them, because the substitutes depend on
        // those.
        let mut by_identities: BTreeMap<Vec<PathBuf>, Vec<(usize, PasswordMethod)>> = BTreeMap::new();
        for (index, way) in first.key_refused {
            let identities = self.effective[index].identities.clone();
            by_identities.entry(identities).or_default().push((index, way));
        }

        for (identities, mut pending) in by_identities {
            for file in self.trust.substitutes(key, &identities) {
                if pending.is_empty() || self.stopped() {
                    break;
                }
                let Ok(substitute) = self.trust.substitute_key(&file) else {
                    continue;
                };
                let indices: Vec<usize> = pending.iter().map(|(index, _)| *index).collect();
                let names = hosts::fold(&self.hosts_at(&indices));
                let text = format!("{names}: the Ed25519 key is not accepted; trying {}", file.display());
                self.dialog.say(None, &text)?;
                pending = self
                    .offer_key(&pending, passwords, &substitute, program, serial)?
                    .key_refused;
            }
        }
        Ok(first.password_refused)
    }

    /// Installs one key, and tests it.
    fn offer_key(
        &mut self,
        pending: &[(usize, PasswordMethod)],
        passwords: &BTreeMap<usize, Vec<u8>>,
        key: &str,
        program: Option<&Path>,
        serial: bool,
    ) -> io::Result<Refusals> {
        let effective: Vec<HostConfig> = pending
            .iter()
            .map(|(index, _)| self.effective[*index].clone())
            .collect();
        let offers: Vec<PasswordLogin<'_>> = pending
            .iter()
            .zip(&effective)
            .map(|(&(index, way), effective)| PasswordLogin {
                host: self.hosts[index].clone(),
                effective,
                way,
                password: passwords.get(&index).map(Vec::as_slice),
            })
            .collect();

        // Without a helper there are no passwords to hand over, so the empty path is never used.
        let program = program.unwrap_or(Path::new(""));
        let mut installed = self.trust.install(&offers, key, program, serial)?;
        // Hosts that have closed the connection before the login are tried again. `closed` has their positions in `pending`.
        let is_closed = |n: &usize| matches!(installed[*n], InstallResult::Closed(_));
        let closed: Vec<usize> = (0..pending.len()).filter(is_closed).collect();
        if let Some(with_retries) = self.announce_retry(closed.iter().map(|&n| pending[n].0))? {
            let offers: Vec<PasswordLogin<'_>> = closed.iter().map(|&n| offers[n].clone()).collect();
            for (n, result) in closed
                .into_iter()
                .zip(with_retries.install(&offers, key, program, serial)?)
            {
                installed[n] = result;
            }
        }

        // Record the failures, and keep the hosts that have got the key.
        let mut with_key = Vec::new();
        let mut refusals = Refusals::default();
        for (&(index, way), installed) in pending.iter().zip(installed) {
            match installed {
                InstallResult::Done(report) => with_key.push((index, way, report.notes)),
                InstallResult::Refused(why) => {
                    let user = who(&self.hosts[index], &self.effective[index], &self.trust.ssh);
                    refusals.password_refused.push((index, way));
                    let hint = self.root_hint(index).unwrap_or_default();
                    let why = if hint.is_empty() {
                        &why
                    } else {
                        why.trim_end_matches('.')
                    };
                    let text =
                        format!("the key could not be installed: the password for {user} was rejected: {why}{hint}");
                    self.give_up(index, text);
                }
                InstallResult::Closed(why) | InstallResult::Failed(why) => {
                    self.give_up(index, format!("the key could not be installed: {why}"));
                }
            }
        }

        // Test a login with the key. `notes` are the problems that files.sh has found on the host.
        let which: Vec<usize> = with_key.iter().map(|(index, ..)| *index).collect();
        for ((index, way, notes), state) in with_key.into_iter().zip(self.check(&which)?) {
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
fn without_user(mut host: hosts::Host) -> hosts::Host {
    host.user = None;
    host
}
