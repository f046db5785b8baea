//! Asks hosts who they are, before anything is changed on them.

use std::process::Command;

use dsau_base::hosts::Host;
use dsau_fanout::ssh::known_hosts::PublicKey;
use dsau_setup::process::run_with_input;
use dsau_setup::remote::RemoteError;

use super::{HostError, Wizard, host};
use crate::settings::{Settings, TextLogSetting};
use crate::store::{Identity, Machine, State};

const SCRIPT: &str = include_str!("probe.sh");

/// What `probe.sh` has found out about a host.
#[derive(Debug, Default)]
pub(super) struct Probe {
    pub identity: Identity,
    /// The machine IDs that it has a journal of.
    journals: Vec<String>,
    /// When its journal begins, in seconds since the epoch.
    begins: Option<i64>,
    /// No log server has ever been authorized there.
    pub is_unread: bool,
    /// The text logs in its settings; `None` if they are unknown.
    pub text_logs: Option<Vec<TextLogSetting>>,
}

impl Probe {
    /// For a host that the wizard does not log in to.
    pub fn of_key(key: &PublicKey) -> Probe {
        let mut probe = Probe::default();
        probe.identity.keys.push(key.clone());
        probe
    }

    fn parse(output: &str) -> Probe {
        let values = |label: &'static str| output.lines().filter_map(move |line| line.strip_prefix(label));
        let id = |label| values(label).find(|id| id.len() == 32).map(String::from);
        let settings = Settings::parse(&values("setting ").collect::<Vec<_>>().join("\n"));
        Probe {
            identity: Identity {
                keys: output.lines().filter_map(PublicKey::parse).collect(),
                machine_id: id("machine "),
                boot_id: id("boot "),
                logged_boots: values("logged ").map(String::from).collect(),
                name: values("name ").next().map(String::from),
            },
            journals: values("journal ").map(String::from).collect(),
            is_unread: values("unread").any(str::is_empty),
            begins: values("begins ").find_map(|time| time.parse().ok()),
            text_logs: settings.ok().map(|settings| settings.text_logs),
        }
    }

    /// Whether the host was installed anew, and so has none of the entries that were collected from it.
    ///
    /// The whole journal of such a host is read, so a wrong yes would store entries twice. Therefore two of three signs must agree: a new
    /// machine ID, a journal that begins after the last stored entry, and no trace of a log server. All three are not required, because a
    /// host that was installed from an image can keep its machine ID.
    pub fn is_reinstalled(&self, machine: &Machine, state: &State) -> bool {
        let ids = machine.id.as_ref().zip(self.identity.machine_id.as_ref());
        let times = state.newest.zip(self.begins);
        let has_new_id = ids.is_some_and(|(old, new)| old != new && !self.journals.contains(old));
        let journal_begins_later = times.is_some_and(|(newest_micros, first)| newest_micros / 1_000_000 < first);
        let signs = [has_new_id, journal_begins_later, self.is_unread];
        signs.into_iter().filter(|sign| *sign).count() >= 2
    }
}

impl Wizard<'_> {
    pub(super) fn probe(&self, hosts: &[Host]) -> Vec<Result<Probe, HostError>> {
        let locally = || {
            let output = run_with_input(Command::new("/bin/sh").args(["-c", SCRIPT]), b"");
            host::result(output.map_err(RemoteError::from))
        };
        self.run_on(hosts, SCRIPT, &[], locally)
            .into_iter()
            .map(|output| Ok(Probe::parse(&output?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_journal_is_a_reinstallation() {
        let old = "a".repeat(32);
        let new = "b".repeat(32);
        let machine = Machine {
            id: Some(old.clone()),
            ..Machine::default()
        };
        let state = State {
            newest: Some(100_000_000),
            ..State::default()
        };

        for (output, expected) in [
            (format!("machine {old}\nbegins 150"), false),
            (format!("machine {new}\nbegins 50"), false),
            (format!("machine {new}\nbegins 150"), true),
            (format!("machine {new}\nbegins 50\nunread"), true),
            (format!("machine {new}\njournal {old}\nunread"), false),
            (format!("machine {old}\nbegins 150\nunread"), true),
            ("machine \nbegins \nunread".to_string(), false),
        ] {
            assert_eq!(
                Probe::parse(&output).is_reinstalled(&machine, &state),
                expected,
                "{output}"
            );
        }
    }
}
