//! systemd units as the cluster sees them, through systemctl(1).
//!
//! A wrapper is a target or a oneshot service, whose state says nothing about any process. Its members are the services that are part
//! of it.

pub(crate) mod guard;
mod needs;
mod stop;

use std::path::Path;
use std::time::Duration;

use crate::engine::run_program;
use dsau_base::text::UnitProperties;
pub(crate) use needs::Needs;
pub(crate) use stop::stop;

/// The unit that joins the cluster at boot, and halts the node before the machine goes down.
pub(crate) const NODE_UNIT: &str = "cmcluster.service";
const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,SubState,UnitFileState,Job,Type,Result,NRestarts,\
                          ExecMainCode,ExecMainStatus,Triggers,TriggeredBy,ConsistsOf,Wants,Requires,BindsTo,ExecStart,After,ControlGroup";
/// For commands that wait for no job.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// A job is limited by the timeouts of its unit and of the package.
const JOB_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The pause before a failed query is repeated.
const REEXECUTION: Duration = Duration::from_secs(3);

/// systemctl has failed: its first message.
#[derive(Debug, thiserror::Error)]
#[error("systemctl {verb}: {why}")]
pub struct SystemctlError {
    verb: String,
    why: String,
}

/// Whether systemd is the init process, by the test of sd_booted(3).
pub(crate) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Runs systemctl and returns its output.
pub(crate) fn systemctl(args: &[&str]) -> Result<String, SystemctlError> {
    let verb = args.first().copied().unwrap_or_default();
    let waits = ["start", "restart"].contains(&verb);
    let limit = if waits { JOB_TIMEOUT } else { QUERY_TIMEOUT };
    let why = match run_program(Path::new("systemctl"), args, "", limit) {
        Ok(Some(output)) if output.status == 0 => return Ok(output.stdout),
        Ok(Some(output)) => output.stderr.lines().next().unwrap_or("no error message").to_string(),
        Ok(None) => "timed out".to_string(),
        Err(error) => dsau_base::diag::plain(&error.to_string()),
    };
    let verb = verb.to_string();
    Err(SystemctlError { verb, why })
}

/// The properties of a unit at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unit(UnitProperties);

impl Unit {
    pub fn show(name: &str) -> Result<Unit, SystemctlError> {
        let show = || systemctl(&["show", PROPERTIES, "--", name]);
        // systemd does not answer while it executes itself again.
        let again = |_| {
            std::thread::sleep(REEXECUTION);
            show()
        };
        show().or_else(again).map(|text| Unit::parse(&text))
    }

    pub fn parse(text: &str) -> Unit {
        Unit(UnitProperties::parse(text.lines()))
    }

    /// The last value of a property; empty if it has none.
    fn get(&self, property: &str) -> &str {
        self.0.values(property).last().map_or("", String::as_str)
    }

    fn has(&self, property: &str, unit: &str) -> bool {
        self.get(property).split_whitespace().any(|other| other == unit)
    }

    /// Its full name; for an alias, that of the real unit.
    pub fn id(&self) -> &str {
        self.get("Id")
    }

    pub fn is_service(&self) -> bool {
        self.id().ends_with(".service")
    }

    /// Whether it is installed and not masked.
    pub fn is_loaded(&self) -> bool {
        self.get("LoadState") == "loaded"
    }

    pub fn is_enabled(&self) -> bool {
        self.get("UnitFileState").starts_with("enabled")
    }

    /// Whether a start or stop is queued or in progress. `systemctl restart` passes through the state inactive with its job queued.
    pub fn has_job(&self) -> bool {
        !matches!(self.get("Job"), "" | "0")
    }

    /// Whether it neither runs nor is about to.
    pub fn is_stopped(&self) -> bool {
        matches!(self.get("ActiveState"), "inactive" | "failed") && !self.has_job()
    }

    pub fn is_changing(&self) -> bool {
        matches!(self.get("ActiveState"), "activating" | "deactivating")
    }

    /// Whether it has processes, if it is a service.
    pub fn is_running(&self) -> bool {
        self.get("SubState") == "running"
    }

    /// Whether it counts as active although its processes have exited (`RemainAfterExit=`).
    pub fn has_exited(&self) -> bool {
        self.get("SubState") == "exited" && !self.has_job()
    }

    /// Whether its state says nothing about any process.
    pub fn is_wrapper(&self) -> bool {
        self.get("Type") == "oneshot" || self.id().ends_with(".target")
    }

    /// How often systemd has restarted it by itself.
    pub fn restarts(&self) -> u32 {
        self.get("NRestarts").parse().unwrap_or_default()
    }

    /// Whether it is ordered after [`NODE_UNIT`], and therefore cannot be ordered before it.
    pub fn follows_node(&self) -> bool {
        self.has("After", NODE_UNIT)
    }

    /// Why it is down, if it is. `had_process`: it was seen running since the package started.
    pub fn failure(&self, had_process: bool) -> Option<String> {
        let code = self.get("ExecMainCode");
        let status = self.get("ExecMainStatus");
        // With `RemainAfterExit=`, a unit stays active after its processes have exited. That is a failure if the exit status is not 0. A
        // status of 0 normally means that the program has done its work. But the start script of a forking unit always exits with 0, so
        // such a unit has died if it had a process before.
        let is_daemon = had_process && self.get("Type") == "forking";
        let has_died = self.has_exited() && !self.is_wrapper() && (is_daemon || !matches!(status, "" | "0"));
        let is_down = self.is_stopped() || has_died || self.get("SubState").starts_with("auto-restart");
        if !is_down {
            return None;
        }

        // The codes are those of waitid(2): 1 is CLD_EXITED, 2 is CLD_KILLED and 3 is CLD_DUMPED.
        Some(match (self.get("Result"), code) {
            ("success", _) if has_died => "has no process left".to_string(),
            ("success", _) => "has stopped".to_string(),
            ("exit-code", "1") if status != "0" => format!("exited with status {status}"),
            ("signal" | "core-dump", "2" | "3") => format!("was killed by signal {status}"),
            (result, _) => format!("has failed with the result '{result}'"),
        })
    }

    fn listed(&self, property: &str) -> Result<Vec<Unit>, SystemctlError> {
        self.get(property).split_whitespace().map(Unit::show).collect()
    }

    /// The services behind a wrapper, such as the instances of Debian's postgresql.service.
    pub fn members(&self) -> Result<Vec<Unit>, SystemctlError> {
        let mut members = Vec::new();
        if self.is_wrapper() {
            members = self.listed("ConsistsOf")?;
            members.retain(|member| member.is_service() && member.is_loaded());
        }
        Ok(members)
    }

    /// Whether its start also starts the other unit.
    pub fn pulls_in(&self, other: &Unit) -> bool {
        ["Wants", "Requires", "BindsTo"]
            .iter()
            .any(|property| self.has(property, other.id()))
    }

    /// The services that a target starts but does not stop. Empty for any other kind of unit.
    pub fn loose_services(&self) -> Vec<&str> {
        let wanted = ["Wants", "Requires"]
            .into_iter()
            .flat_map(|property| self.get(property).split_whitespace());
        // A oneshot service that only runs /bin/true is a target in all but name.
        let is_target =
            self.id().ends_with(".target") || (self.is_wrapper() && self.get("ExecStart").contains("bin/true ;"));
        wanted
            .filter(|name| is_target && name.ends_with(".service") && !self.has("ConsistsOf", name))
            .collect()
    }

    /// The sockets, timers and paths that start it.
    pub fn triggers(&self) -> Result<Vec<Unit>, SystemctlError> {
        let mut triggers = self.listed("TriggeredBy")?;
        // `TriggeredBy` lists only the triggers that systemd has loaded. So also try those with the name of the service, such as
        // `x.socket` for `x.service`.
        if let Some(stem) = self.id().strip_suffix(".service") {
            for name in ["socket", "timer", "path"].map(|kind| format!("{stem}.{kind}")) {
                if !self.has("TriggeredBy", &name) {
                    triggers.push(Unit::show(&name)?);
                }
            }
        }
        triggers.retain(|trigger| trigger.is_loaded() && trigger.has("Triggers", self.id()));
        Ok(triggers)
    }

    /// This unit and all that belong to it, in the order in which they are stopped.
    pub fn family(&self) -> Result<Vec<Unit>, SystemctlError> {
        let mut family = Vec::new();
        for unit in std::iter::once(self.clone()).chain(self.members()?) {
            family.extend(unit.triggers()?);
            family.push(unit);
        }
        family.extend(self.listed("Triggers")?);
        Ok(family)
    }
}

/// The name of the mount unit of a directory without its suffix, as `systemd-escape --path` makes it.
pub(crate) fn escape_path(path: &str) -> String {
    let escape = |(index, byte): (usize, u8)| match byte {
        b'/' => "-".to_string(),
        b'.' if index > 0 => ".".to_string(),
        _ if byte.is_ascii_alphanumeric() || b":_".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    path.trim_matches('/').bytes().enumerate().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_escaped_as_by_systemd() {
        assert_eq!(escape_path("/var/lib/my-db.1/a b"), r"var-lib-my\x2ddb.1-a\x20b");
        assert_eq!(escape_path("/.db"), r"\x2edb");
    }

    #[test]
    fn failure_is_read_from_the_state() {
        let failure = |properties: &str, had_process| {
            let text = format!("Id=a.service Type=simple Result=success {properties}").replace(' ', "\n");
            Unit::parse(&text).failure(had_process).unwrap_or_default()
        };
        for (properties, had_process, expected) in [
            ("ActiveState=active SubState=running", true, ""),
            ("ActiveState=inactive Job=17", true, ""),
            ("ActiveState=activating SubState=start Job=17", true, ""),
            ("ActiveState=active SubState=exited Type=oneshot", true, ""),
            (
                "ActiveState=active SubState=exited ExecMainCode=1 ExecMainStatus=0",
                true,
                "",
            ),
            ("ActiveState=active SubState=exited Type=forking", false, ""),
            (
                "ActiveState=active SubState=exited Type=forking",
                true,
                "has no process left",
            ),
            (
                "ActiveState=inactive ExecMainCode=2 ExecMainStatus=15",
                true,
                "has stopped",
            ),
            (
                "ActiveState=activating SubState=auto-restart Result=exit-code ExecMainCode=1 ExecMainStatus=3",
                true,
                "exited with status 3",
            ),
            (
                "ActiveState=failed Result=signal ExecMainCode=2 ExecMainStatus=9",
                true,
                "was killed by signal 9",
            ),
            (
                "ActiveState=failed Result=watchdog",
                true,
                "has failed with the result 'watchdog'",
            ),
        ] {
            assert_eq!(failure(properties, had_process), expected, "{properties}");
        }
    }
}
