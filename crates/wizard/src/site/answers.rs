//! The answer file, with which the wizard repeats a run without its dialog: see csync_wizard(1), "Answer files".

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::Path;

use bstr::ByteSlice;
use dsau_base::rcconf::{RcError, RcFile, UnknownLines};
use dsau_base::text;
use dsau_setup::backup::private_dir;
use dsau_setup::remote::ScriptRunner;

use super::package_settings::PackageSettings;
use crate::error::WizardError;
use crate::names::{NameService, is_name};
use crate::remote::logins;

/// The limit for the clients in one file.
const MAX_CLIENTS: usize = 100_000;

/// The choices of the menu that can be recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Action {
    /// Set up a master.
    #[default]
    Master,
    /// Add clients.
    Add,
    /// Remove clients.
    Remove,
    /// Replace all keys.
    Keys,
}

impl Action {
    const ALL: [(Action, &'static str); 4] = [
        (Action::Master, "master"),
        (Action::Add, "add"),
        (Action::Remove, "remove"),
        (Action::Keys, "keys"),
    ];

    fn word(self) -> &'static str {
        Self::ALL
            .iter()
            .find(|(action, _)| *action == self)
            .map_or("", |(_, word)| word)
    }
}

/// The answers of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answers {
    /// `ACTION`.
    pub action: Action,
    /// The fully qualified name of the master; `None`: the name of this system.
    pub policy_host: Option<String>,
    /// `[USER@]HOST[:PORT]` with the port of its sshd, in the order of the file.
    pub clients: Vec<String>,
    /// The master runs as this package of the cluster.
    pub package: Option<PackageSettings>,
}

impl Answers {
    /// No answers: a master without clients.
    pub(crate) const NONE: Answers = Answers {
        action: Action::Master,
        policy_host: None,
        clients: Vec::new(),
        package: None,
    };

    /// Reads an answer file.
    ///
    /// # Errors
    /// [`RcError`] with file and line.
    pub fn load(path: &Path) -> Result<Self, RcError> {
        Answers::parse(&RcFile::load(path, UnknownLines::Refuse)?)
    }

    /// Parses the settings of a file.
    ///
    /// # Errors
    /// [`RcError::Line`] for unknown names, invalid values and contradictions.
    pub fn parse(file: &RcFile) -> Result<Self, RcError> {
        let mut answers = Answers::default();
        let mut action = None;
        // These two hold the answer with its line, for messages about contradictions.
        let mut manages_clients = None;
        let mut is_highly_available = None;
        let mut package = BTreeMap::new();
        let mut known = HashSet::new();
        for setting in file.settings() {
            let bad = |what: String| file.error(setting.line, what);
            let value = setting
                .value
                .to_str()
                .map_err(|_| bad(format!("the value of {} is not UTF-8", setting.key)))?;
            let invalid = |value: &str| {
                bad(format!(
                    "'{}' is not a valid host name",
                    text::visible(value.as_bytes())
                ))
            };
            let name = |value: &str| {
                let plain = value.trim_end_matches('.');
                is_name(plain).then(|| plain.to_string()).ok_or_else(|| invalid(value))
            };

            match setting.key {
                "ACTION" if action.is_some() => return Err(bad("ACTION is set more than once".to_string())),
                "ACTION" => {
                    let (found, _) = Action::ALL
                        .iter()
                        .find(|(_, word)| word.eq_ignore_ascii_case(value))
                        .ok_or_else(|| bad(format!("ACTION must be master, add, remove or keys, not '{value}'")))?;
                    action = Some(*found);
                }
                "POLICYHOST" if answers.policy_host.is_some() => {
                    return Err(bad("POLICYHOST is set more than once".to_string()));
                }
                "POLICYHOST" => answers.policy_host = Some(name(value)?),
                "MANAGE_CLIENTS" => {
                    let yes = dsau_setup::dialog::yes(value)
                        .ok_or_else(|| bad(format!("MANAGE_CLIENTS must be y or n, not '{value}'")))?;
                    manages_clients = Some((yes, setting.line));
                }
                "HA" => {
                    let yes = dsau_setup::dialog::yes(value)
                        .ok_or_else(|| bad(format!("HA must be y or n, not '{value}'")))?;
                    is_highly_available = Some((yes, setting.line));
                }
                key if PackageSettings::has(key) => {
                    let value = PackageSettings::check(key, value).map_err(bad)?;
                    if package.insert(key.to_string(), value).is_some() {
                        return Err(file.error(setting.line, format!("{key} is set more than once")));
                    }
                }
                "CLIENT" if value.is_empty() => return Err(bad("CLIENT is empty".to_string())),
                "CLIENT" => {
                    for word in text::words(value) {
                        let host = logins::parse(word).ok_or_else(|| invalid(word))?;
                        if known.insert(text::normalized_host_name(&host.name).into_owned()) {
                            answers.clients.push(host.to_string());
                        }
                    }
                    if answers.clients.len() > MAX_CLIENTS {
                        return Err(bad("more than 100000 clients".to_string()));
                    }
                }
                other => return Err(bad(format!("there is no setting named {other}"))),
            }
        }

        answers.action = action.unwrap_or_default();
        answers.package = match is_highly_available {
            Some((true, line)) => {
                let settings = PackageSettings::from_values(|key| package.get(key).cloned());
                Some(settings.map_err(|what| file.error(line, format!("HA=y, but {what}")))?)
            }
            Some((false, _)) | None => None,
        };
        if answers.package.is_none()
            && let Some(key) = package.keys().next()
        {
            return Err(file.error(1, format!("{key} needs HA=y")));
        }

        match manages_clients {
            Some((false, line)) if !answers.clients.is_empty() => {
                Err(file.error(line, "MANAGE_CLIENTS=n, but there are CLIENT lines"))
            }
            _ => Ok(answers),
        }
    }

    /// The text of the file.
    pub fn to_text(&self) -> String {
        let mut text =
            String::from("# Answers of csync_wizard(1). 'csync_wizard -f FILE' repeats the run without prompting.\n");
        text.push_str(&format!("ACTION={}\n", self.action.word()));
        if let Some(host) = &self.policy_host {
            text.push_str(&format!("POLICYHOST={host}\n"));
        }
        if let Some(package) = &self.package {
            text.push_str("HA=y\n");
            text.push_str(&package.to_text());
        }
        if self.action == Action::Master {
            let yes = if self.clients.is_empty() { "n" } else { "y" };
            text.push_str(&format!("MANAGE_CLIENTS={yes}\n"));
        }

        // Invalid names are left out, because `parse` would refuse the whole file.
        for client in self.clients.iter().filter(|client| logins::parse(client).is_some()) {
            text.push_str(&format!("CLIENT={client}\n"));
        }
        text
    }

    /// Replaces the file atomically; only root can read it.
    pub fn store(&self, path: &Path) -> io::Result<()> {
        if let Some(dir) = path.parent() {
            private_dir(dir)?;
        }
        dsau_base::sys::replace(path, self.to_text().as_bytes(), 0o600)
    }
}

/// Writes an answer file, with the login of each client.
pub(crate) fn store_answers(
    names: &dyn NameService,
    remote: &dyn ScriptRunner,
    answers: Answers,
    file: &Path,
) -> Result<(), WizardError> {
    let failed = WizardError::io(format!("cannot write {}", file.display()));
    with_logins(names, remote, answers).store(file).map_err(failed)
}

/// Adds the ssh user and port to each client of the answers.
pub(crate) fn with_logins(names: &dyn NameService, remote: &dyn ScriptRunner, mut answers: Answers) -> Answers {
    for client in &mut answers.clients {
        *client = logins::with_login(names, remote, client);
    }
    answers
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(text: &str) -> Result<Answers, String> {
        RcFile::parse("a", text.as_bytes(), UnknownLines::Refuse)
            .and_then(|file| Answers::parse(&file))
            .map_err(|e| e.to_string())
    }

    #[test]
    fn invalid_answers_are_errors_with_their_line() {
        for (text, error) in [
            ("# x\nCLIENTS=a\n", "a:2: there is no setting named CLIENTS"),
            ("CLIENT=-rf\n", "a:1: '-rf' is not a valid host name"),
            (
                "ACTION=reboot\n",
                "a:1: ACTION must be master, add, remove or keys, not 'reboot'",
            ),
            (
                "MANAGE_CLIENTS=n\nCLIENT=c1\n",
                "a:1: MANAGE_CLIENTS=n, but there are CLIENT lines",
            ),
            (
                "MANAGE_CLIENTS=maybe\n",
                "a:1: MANAGE_CLIENTS must be y or n, not 'maybe'",
            ),
            ("manage clients\n", "a:1: expected NAME=VALUE or a comment"),
            ("POLICYHOST=a\nPOLICYHOST=b\n", "a:2: POLICYHOST is set more than once"),
        ] {
            assert_eq!(parse(text).unwrap_err(), error);
        }
    }

    #[test]
    fn answers_from_windows_and_spreadsheets_are_read() {
        let plain = parse("ACTION=add\nCLIENT=c1.a.org\nCLIENT=c2.a.org\nCLIENT=c3.a.org\n").unwrap();
        for text in [
            "\u{feff}ACTION = Add\r\nCLIENT = c1.a.org, c2.a.org,c3.a.org\r\nCLIENT=C2.A.org.\r\n",
            "ACTION\u{a0}=\u{a0}add\n\u{a0}\nCLIENT=c1.a.org;c2.a.org c3.a.org # all\n",
        ] {
            assert_eq!(parse(text).unwrap(), plain, "{text}");
        }
        assert_eq!(
            parse("CLIENT=\"c\u{ad}1\"\n").unwrap_err(),
            "a:1: 'c<U+00AD>1' is not a valid host name"
        );
    }

    #[test]
    fn empty_file_means_master_without_clients() {
        assert_eq!(parse("").unwrap(), Answers::default());
    }

    #[test]
    fn answers_about_the_package_round_trip() {
        let text = "HA=y\nVOLUME_GROUP=none\nLOGICAL_VOLUME=/dev/sdb\nFILE_SYSTEM=/csync\nMOUNT_OPTIONS=\"-o rw, largefiles\"\n\
                    FILE_SYSTEM_TYPE=xfs\nIP_ADDRESS=10.0.0.9\nSUBNET=10.0.0.0/24\n";
        let answers = parse(text).unwrap();
        assert_eq!(answers.package.as_ref().unwrap().mount_options, "-o rw");
        assert_eq!(parse(&answers.to_text()).unwrap(), answers);
        for (text, error) in [
            ("HA=y\n", "a:1: HA=y, but LOGICAL_VOLUME is missing"),
            ("FILE_SYSTEM=/csync\n", "a:1: FILE_SYSTEM needs HA=y"),
            (
                "FILE_SYSTEM=\"/c;reboot\"\n",
                "a:1: '/c;reboot' is not the full path of a mount point",
            ),
        ] {
            assert_eq!(parse(text).unwrap_err(), error);
        }
    }

    proptest! {
        #[test]
        fn recorded_answers_round_trip(
            clients in proptest::collection::btree_set("[a-z]{1,8}\\.[a-z]{2,5}", 0..5),
            host in proptest::option::of("[a-z]{1,8}\\.[a-z]{2,5}"),
            action in 0usize..4,
        ) {
            let answers = Answers {
                action: Action::ALL[action].0,
                policy_host: host,
                clients: clients.into_iter().collect(),
                package: None,
            };
            prop_assert_eq!(parse(&answers.to_text()).unwrap(), answers);
        }
    }
}
