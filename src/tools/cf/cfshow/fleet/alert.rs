//! Delivers the alerts of a master by mail and to a command.

use std::time::Duration;

use super::site;
use crate::sched::{self, Settings};
use crate::tools::cf::host_list::folded;
use crate::tools::cf::role;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_master::fleet::{self, Alert};
use dsau_master::{Master, NotMaster};
use dsau_policy::facts::HostFacts;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Characters of the text for the command, which must fit into its environment.
const MAX_TEXT: usize = 30_000;

/// `--alert`. All members of a cluster may run it from cron: only the owner of the package acts.
pub(super) fn now(paths: &Paths) -> Result<Exit, Fail> {
    let master = match Master::find(paths) {
        Err(NotMaster::Standby) => return Ok(Exit::Done),
        found => found.map_err(|role| role::refusal(paths, role))?,
    };
    let settings = Settings::read(paths, &HostFacts::detect(), &jiff::Zoned::now()).map_err(|errors| {
        errors.iter().for_each(|error| stderr_line(&error.to_string()));
        Fail::silent(Exit::Policy)
    })?;
    settings
        .faults
        .iter()
        .for_each(|fault| stderr_line(&format!("cfshow: {fault}")));
    if settings.alert_to.is_none() && settings.alert_command.is_none() {
        return Err(Fail::new(Exit::Failed, "alerts are not configured")
            .hint("set FleetAlertMail or FleetAlertCommand in the policy, and push it to the master"));
    }
    send_alert(&master, &settings).map(|()| Exit::Done)
}

/// Sends an alert if the policy asks for alerts and there is news. After a failure the next call sends it again.
pub fn send_alert(master: &Master, settings: &Settings) -> Result<(), Fail> {
    if settings.alert_to.is_none() && settings.alert_command.is_none() {
        return Ok(());
    }
    let overview = site::overview(master)?;
    let deliver = |alert: &Alert| {
        let mailed = settings
            .alert_to
            .as_ref()
            .map(|to| mail(alert, to, &overview.master, settings));
        let handled = settings.alert_command.as_ref().map(|command| run(alert, command));
        mailed.into_iter().chain(handled).collect()
    };
    fleet::alert(master.records(), &overview, folded, deliver)
        .map_err(|error| Fail::new(Exit::Failed, "cannot record the alert").because(error))?
}

fn mail(alert: &Alert, to: &str, host: &str, settings: &Settings) -> Result<(), Fail> {
    let subject = format!("dsau on {host}: {}", alert.subject);
    let id = format!("alert.{}", jiff::Timestamp::now().as_nanosecond());
    let lines = alert.text.lines().map(str::as_bytes);
    let mail = sched::message(settings, (to, host), (&subject, &id), lines)
        .map_err(|error| Fail::new(Exit::Failed, "cannot compose the alert").because(error))?;
    sched::send(&mail, settings.server.as_ref(), host).map_err(|error| Fail::new(Exit::Failed, error))
}

fn run(alert: &Alert, line: &str) -> Result<(), Fail> {
    let pipeline = r#"printf '%s\n\n%s' "$DSAU_ALERT" "$DSAU_ALERT_TEXT" | /bin/sh -c "$1""#;
    let mut command = Command::new(Argv::Direct(
        ["/bin/sh", "-c", pipeline, "sh", line].map(Into::into).into(),
    ));
    let text: String = alert.text.chars().take(MAX_TEXT).collect();
    command.env = vec![
        ("DSAU_ALERT".into(), alert.subject.as_str().into()),
        ("DSAU_ALERT_TEXT".into(), text.into()),
    ];
    command.timeout = Some(COMMAND_TIMEOUT);
    let failed = || Fail::new(Exit::Failed, "FleetAlertCommand failed");
    let mut last = String::new();
    let outcome = process::run(&command, &mut |line| {
        last = format!(": {}", String::from_utf8_lossy(line))
    });
    match outcome.map_err(|error| failed().because(error))? {
        outcome if outcome.timed_out => Err(failed().because("timed out")),
        outcome if outcome.success() => Ok(()),
        outcome => Err(failed().because(format!("exit status {}{last}", outcome.status))),
    }
}
