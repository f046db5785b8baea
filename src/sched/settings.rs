//! The settings of cfexecd in `cfagent.conf`: cfexecd(8), "Policy". The file is loaded like in the agent, with the same
//! classes.

use std::path::PathBuf;

use bstr::ByteSlice;
use jiff::ZonedDateTime;

use super::smtp::SmtpServer;
use dsau_base::sys::Paths;
use dsau_policy::facts::{self, HostFacts, Machine};
use dsau_policy::{self as policy, ClassExpr, Context, Options, Phase, PolicyError};

/// The default of `EmailMaxLines`.
const MAX_LINES: usize = 100;
/// The default of `schedule`: once an hour.
const SCHEDULE: &str = "Min00_05";

#[derive(Clone, Debug)]
pub struct Settings {
    /// The recipients; `None`: output goes to syslog.
    pub to: Option<String>,
    /// The sender.
    pub from: Option<String>,
    /// The mail server; `None`: sendmail(8).
    pub server: Option<SmtpServer>,
    /// Lines of a message; `None`: all.
    pub max_lines: Option<usize>,
    /// `FleetAlertMail`: the recipients of a master's alerts.
    pub alert_to: Option<String>,
    /// `FleetAlertCommand`: a shell command that gets each alert.
    pub alert_command: Option<String>,
    /// `FleetHeartbeatCommand`: a shell command that a master runs after each good check for alerts.
    pub heartbeat_command: Option<String>,
    /// The time classes at which the daemon runs the agent.
    pub schedule: Vec<ClassExpr>,
    /// `ScheduleSplay`, in minutes.
    pub splay: u16,
    /// The loaded policy files.
    pub files: Vec<PathBuf>,
    /// Invalid settings, one sentence each.
    pub faults: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            to: None,
            from: None,
            server: None,
            max_lines: Some(MAX_LINES),
            alert_to: None,
            alert_command: None,
            heartbeat_command: None,
            schedule: ClassExpr::parse(SCHEDULE).into_iter().collect(),
            splay: 0,
            files: Vec::new(),
            faults: Vec::new(),
        }
    }
}

impl Settings {
    /// Loads the policy of this host.
    pub fn read(paths: &Paths, host: &HostFacts, now: &ZonedDateTime) -> Result<Settings, Vec<PolicyError>> {
        let host = HostFacts {
            identity: facts::Identity::read(&paths.inputs()),
            ..host.clone()
        };
        let mut context = facts::initial_context(&host, now);
        context.define("from_cfexecd");

        let mut machine = Machine::new(paths, host);
        let program = policy::load(
            "cfagent.conf".into(),
            Phase::Main,
            &Options::default(),
            context,
            &mut machine,
        )?;
        let mut settings = Settings::from_context(&program.context);
        settings.files = program.files;
        Ok(settings)
    }

    fn from_context(context: &Context) -> Settings {
        let mut settings = Settings::default();
        let words = |name: &str| -> Vec<String> {
            let list = context.list(name);
            list.iter()
                .map(|word| word.to_str_lossy().trim().to_string())
                .filter(|word| !word.is_empty())
                .collect()
        };
        let mut mailbox = |name: &str| {
            let value = words(name).join(", ");
            let valid = address(&value);
            if valid.is_none() && !value.is_empty() {
                settings.faults.push(format!("{name}: invalid mail address {value:?}"));
            }
            valid
        };
        settings.to = mailbox("EmailTo").or_else(|| mailbox("sysadm"));
        settings.from = mailbox("EmailFrom");
        settings.alert_to = mailbox("FleetAlertMail");

        let command = |name: &str| {
            context
                .get(name)
                .map(|line| context.expand(line.as_bstr()).to_string())
                .filter(|line| !line.trim().is_empty())
        };
        settings.alert_command = command("FleetAlertCommand");
        settings.heartbeat_command = command("FleetHeartbeatCommand");

        if let Some(value) = context.get("smtpserver").map(|value| context.expand(value.as_bstr())) {
            match value.to_str().ok().and_then(SmtpServer::parse) {
                Some(server) => settings.server = Some(server),
                None if value.trim().is_empty() => {}
                None => settings
                    .faults
                    .push(format!("smtpserver: invalid host name {:?}", value.to_str_lossy())),
            }
        }

        match words("EmailMaxLines").last().map(|value| (value, value.parse())) {
            None => {}
            Some((value, _)) if value.eq_ignore_ascii_case("inf") => settings.max_lines = None,
            Some((_, Ok(lines))) => settings.max_lines = Some(lines),
            Some((value, Err(_))) => settings
                .faults
                .push(format!("EmailMaxLines must be a number or 'inf', not {value:?}")),
        }

        if let Some(value) = words("ScheduleSplay").last() {
            match value.parse() {
                Ok(minutes) => settings.splay = minutes,
                Err(_) => settings
                    .faults
                    .push(format!("ScheduleSplay must be a number of minutes, not {value:?}")),
            }
        }

        let mut schedule = Vec::new();
        for entry in words("schedule") {
            for word in entry.split([':', ',', ' ', '\t']).filter(|word| !word.is_empty()) {
                match ClassExpr::parse(word) {
                    Ok(class) => schedule.push(class),
                    Err(why) => settings.faults.push(format!("schedule: {why}")),
                }
            }
        }

        if !schedule.is_empty() {
            settings.schedule = schedule;
        }
        settings
    }

    /// Whether the policy names a way to deliver alerts.
    pub fn has_alerts(&self) -> bool {
        self.alert_to.is_some() || self.alert_command.is_some()
    }

    /// The time by which this host follows the schedule. It lags behind `now` by less than `ScheduleSplay`. The lag comes from a digest
    /// of the host's name and address, so it is the same each time, but differs between hosts.
    pub fn clock(&self, host: &HostFacts, now: &ZonedDateTime) -> ZonedDateTime {
        let address = host
            .interfaces
            .iter()
            .map(|interface| interface.address)
            .find(|address| !address.is_loopback());
        let [a, b, c, d, ..] = dsau_base::digest::blake3(format!("{} {address:?}", host.full).as_bytes());
        // Without a splay the divisor is 0, and there is no lag.
        let seconds = u32::from_le_bytes([a, b, c, d]).checked_rem(u32::from(self.splay) * 60);
        now.saturating_sub(jiff::SignedDuration::from_secs(seconds.unwrap_or(0).into()))
    }

    /// Whether a class of the schedule is true now.
    pub fn due(&self, host: &HostFacts, now: &ZonedDateTime) -> bool {
        let context = facts::initial_context(host, now);
        self.schedule.iter().any(|class| context.holds(class))
    }
}

/// Checks an address for use in a header and as an argument: printable, one line, no option.
fn address(text: &str) -> Option<String> {
    let text = text.trim();
    let valid = !text.is_empty() && text.len() <= 1000 && !text.starts_with('-') && !text.chars().any(char::is_control);
    valid.then(|| text.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values: &[(&str, &str)]) -> Settings {
        let mut context = Context::default();
        for (name, value) in values {
            context.set(name, *value);
        }
        Settings::from_context(&context)
    }

    fn at(text: &str) -> ZonedDateTime {
        format!("{text}[UTC]").parse().unwrap()
    }

    #[test]
    fn default_schedule_is_hourly() {
        let settings = of(&[]);
        let host = HostFacts::default();
        assert!(settings.due(&host, &at("2026-11-21T09:00:30")));
        assert!(settings.due(&host, &at("2026-11-21T10:04:59")));
        assert!(!settings.due(&host, &at("2026-11-21T10:05:00")));
        assert!(!settings.due(&host, &at("2026-11-21T10:59:00")));
    }

    #[test]
    fn hosts_are_spread_over_the_splay() {
        let now = at("2026-11-21T09:05:00");
        let minute = |settings: &Settings, number| {
            let host = HostFacts {
                full: format!("h{number}"),
                ..HostFacts::default()
            };
            settings.clock(&host, &now).minute()
        };
        let spread = of(&[("ScheduleSplay", "5")]);
        let minutes: std::collections::BTreeSet<i8> = (0..100).map(|number| minute(&spread, number)).collect();
        assert!(minutes.is_superset(&[0, 1, 2, 3, 4].into()) && minutes.iter().all(|minute| *minute <= 5));
        assert_eq!(minute(&of(&[]), 1), 5);
    }

    #[test]
    fn schedule_is_a_list_of_class_expressions() {
        let settings = of(&[("schedule", "Min00_05:Hr02.Min30_35|Sunday")]);
        let host = HostFacts::default();
        assert!(settings.due(&host, &at("2026-11-21T02:31:00")));
        assert!(!settings.due(&host, &at("2026-11-21T03:31:00")));
        assert!(settings.due(&host, &at("2026-11-22T03:31:00")));
        let faulty = of(&[("schedule", "Min30_35:a)")]);
        assert_eq!(faulty.schedule.len(), 1);
        assert_eq!(faulty.faults.len(), 1);
    }

    #[test]
    fn mail_settings_are_checked() {
        assert_eq!(of(&[("sysadm", "a@b")]).to.as_deref(), Some("a@b"));
        assert_eq!(of(&[("sysadm", "a@b"), ("EmailTo", "c@d")]).to.as_deref(), Some("c@d"));
        let odd = of(&[("EmailTo", "a@b\nBcc: c@d"), ("EmailMaxLines", "many")]);
        assert_eq!((odd.to, odd.max_lines, odd.faults.len()), (None, Some(100), 2));
        let server = |text| of(&[("smtpserver", text)]).server.map(|server| server.to_string());
        assert_eq!(server("mail.example.com").as_deref(), Some("mail.example.com"));
        assert_eq!(
            server("mail.example.com:2525").as_deref(),
            Some("mail.example.com:2525")
        );
        assert_eq!(of(&[("smtpserver", "mail\r\nQUIT")]).faults.len(), 1);
        assert_eq!(of(&[("EmailMaxLines", "INF")]).max_lines, None);
        assert_eq!(of(&[("EmailMaxLines", "0")]).max_lines, Some(0));
    }

    #[test]
    fn unsafe_addresses_are_refused() {
        assert_eq!(address(" root@example.com "), Some("root@example.com".into()));
        assert_eq!(address("root@example.com\nBcc: x@y"), None);
        assert_eq!(address("-bs"), None);
        assert_eq!(address(""), None);
    }
}
