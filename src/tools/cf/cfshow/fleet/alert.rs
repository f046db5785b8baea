//! Delivers the alerts of a master and its cluster by mail and to a command, and sends the heartbeat.

use std::time::Duration;

use super::site;
use crate::sched::{self, Settings};
use crate::tools::cf::host_list::folded;
use crate::tools::cf::role;
use crate::tools::cm;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_master::fleet::{self, Alert};
use dsau_master::{Master, NotMaster};
use dsau_policy::facts::HostFacts;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Characters of the text for the command, which must fit into its environment.
const MAX_TEXT: usize = 30_000;

/// `--alert`. All members of a cluster may run it from cron.
pub(super) fn now(paths: &Paths) -> Result<Exit, Fail> {
    // A standby is a cluster node on which the master does not run at present. It need not have a policy, or alerts in its policy, so
    // neither is an error there.
    let is_standby = match Master::find(paths) {
        Ok(_) => false,
        Err(NotMaster::Standby) => true,
        Err(role) => return Err(role::refusal(paths, role)),
    };

    let host = HostFacts::detect();
    let settings = match Settings::read(paths, &host, &jiff::ZonedDateTime::now()) {
        Ok(settings) => settings,
        Err(errors) => {
            for error in &errors {
                stderr_line(&error.to_string());
            }
            return if is_standby {
                Ok(Exit::Done)
            } else {
                Err(Fail::silent(Exit::Policy))
            };
        }
    };
    for fault in &settings.faults {
        stderr_line(&format!("cfshow: {fault}"));
    }

    if !is_standby && !settings.has_alerts() && settings.heartbeat_command.is_none() {
        return Err(Fail::new(Exit::Failed, "alerts are not configured")
            .hint("set FleetAlertMail or FleetAlertCommand in the policy, and push it to the master"));
    }
    check_for_alerts(paths, &host.full, &settings).map(|()| Exit::Done)
}

/// On a master or its standby: sends the alerts that the policy asks for, if there is news. After a failure the next call sends them
/// again. `host`: the name of this machine.
pub fn check_for_alerts(paths: &Paths, host: &str, settings: &Settings) -> Result<(), Fail> {
    if matches!(Master::find(paths), Err(NotMaster::Client | NotMaster::NoAccess)) {
        return Ok(());
    }

    if settings.has_alerts() {
        let deliver = |alert: &Alert| deliver(alert, host, settings);
        // A failure of one alert does not hold up the other.
        let cluster_result = cm::send_alert(paths, deliver);
        send_fleet_alert(paths, deliver)?;
        cluster_result?;
    }
    send_heartbeat(paths, settings)
}

/// Sends the alert about the managed hosts. Only the master knows their state, so a standby does nothing.
fn send_fleet_alert(paths: &Paths, deliver: impl FnOnce(&Alert) -> Result<(), Fail>) -> Result<(), Fail> {
    let Ok(master) = Master::find(paths) else {
        return Ok(());
    };
    role::open_gate(&master)?;
    let overview = site::overview(&master);

    // If the master is a package of a cluster and has moved meanwhile, the overview is incomplete, and the records are on another node.
    if Master::find(paths).is_err() {
        return Ok(());
    }
    fleet::alert(master.records(), &overview?, folded, deliver)
        .map_err(|error| Fail::new(Exit::Failed, "cannot record the alert").because(error))?
}

/// Tells an external service that the master is serving, and has delivered its alerts.
fn send_heartbeat(paths: &Paths, settings: &Settings) -> Result<(), Fail> {
    let Some(line) = &settings.heartbeat_command else {
        return Ok(());
    };
    let Ok(master) = Master::find(paths) else {
        return Ok(());
    };

    let withheld = || Fail::new(Exit::Failed, "FleetHeartbeatCommand was not run");
    if site::is_server_down(&master) {
        return Err(withheld()
            .because("cfservd is not running")
            .hint("run '/sbin/init.d/cfservd start'"));
    }
    if dsau_wizard::csync::is_server_stopped(paths) {
        return Err(withheld()
            .because("cfservd is stopped by a signal")
            .hint("send it SIGCONT, or restart it"));
    }

    // The line may contain the secret address of the service, so it is not an argument of the shell.
    let mut command = Command::new(Argv::Direct(
        ["/bin/sh", "-c", r#"eval "$DSAU_HEARTBEAT" </dev/null"#]
            .map(Into::into)
            .into(),
    ));
    command.env = vec![("DSAU_HEARTBEAT".into(), line.into())];
    run("FleetHeartbeatCommand", command)
}

/// Sends an alert by mail and to the command, as far as they are configured. Both are tried even if the first fails.
fn deliver(alert: &Alert, host: &str, settings: &Settings) -> Result<(), Fail> {
    let mailed = settings.alert_to.as_ref().map(|to| mail(alert, to, host, settings));
    let handled = settings.alert_command.as_ref().map(|line| pipe(alert, line));
    // This gives the first error, if there is any.
    mailed.into_iter().chain(handled).collect()
}

fn mail(alert: &Alert, to: &str, host: &str, settings: &Settings) -> Result<(), Fail> {
    let subject = format!("dsau on {host}: {}", alert.subject);
    let id = format!("alert.{}", jiff::Timestamp::now().as_nanosecond());
    let lines = alert.text.lines().map(str::as_bytes);
    let mail = sched::message(settings, (to, host), (&subject, &id), lines)
        .map_err(|error| Fail::new(Exit::Failed, "cannot compose the alert").because(error))?;
    sched::send(&mail, settings.server.as_ref(), host).map_err(|error| Fail::new(Exit::Failed, error))
}

/// Runs the shell command `line` with the subject and the text of the alert on its standard input, and in its environment.
fn pipe(alert: &Alert, line: &str) -> Result<(), Fail> {
    let pipeline = r#"printf '%s\n\n%s' "$DSAU_ALERT" "$DSAU_ALERT_TEXT" | /bin/sh -c "$1""#;
    let mut command = Command::new(Argv::Direct(
        ["/bin/sh", "-c", pipeline, "sh", line].map(Into::into).into(),
    ));
    let text: String = alert.text.chars().take(MAX_TEXT).collect();
    command.env = vec![
        ("DSAU_ALERT".into(), alert.subject.as_str().into()),
        ("DSAU_ALERT_TEXT".into(), text.into()),
    ];
    run("FleetAlertCommand", command)
}

/// Runs a command. Errors name it by `variable`, the variable of the policy that holds it.
fn run(variable: &str, mut command: Command) -> Result<(), Fail> {
    command.timeout = Some(COMMAND_TIMEOUT);
    let failed = || Fail::new(Exit::Failed, format!("{variable} failed"));
    let mut last_line = String::new();
    let outcome = process::run(&command, &mut |line| {
        last_line = format!(": {}", String::from_utf8_lossy(line))
    });
    match outcome.map_err(|error| failed().because(error))? {
        outcome if outcome.timed_out => Err(failed().because("timed out")),
        outcome if outcome.success() => Ok(()),
        outcome => Err(failed().because(format!("exit status {}{last_line}", outcome.status))),
    }
}
