//! A service under systemd, through systemctl(1).

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::Duration;

use super::manager::{Manager, Status, Step};
use super::spec::Spec;
use crate::check::{self, Failed};

const PROPERTIES: &str =
    "--property=Id,LoadState,ActiveState,UnitFileState,CanReload,NeedDaemonReload,RuntimeDirectory,DropInPaths";

pub struct Systemd {
    candidates: Vec<String>,
    is_sshd: bool,
    timeout: Duration,
    /// Seconds since the epoch, with a fraction.
    since: String,
    service: Unit,
    socket: Option<Unit>,
    has_new_units: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Unit {
    id: String,
    load_state: String,
    active_state: String,
    file_state: String,
    can_reload: bool,
    is_stale: bool,
    is_clustered: bool,
    /// Below /run, separated by spaces.
    runtime_dirs: String,
}

impl Unit {
    fn exists(&self) -> bool {
        !matches!(self.load_state.as_str(), "" | "not-found")
    }

    fn is_active(&self) -> bool {
        matches!(self.active_state.as_str(), "active" | "reloading" | "refreshing")
    }

    fn is_enabled(&self) -> bool {
        self.file_state == "enabled"
    }
}

/// The output of `systemctl show`. Each unit has the same properties, so one that is repeated begins the next unit.
fn parse(lines: &[String]) -> Vec<Unit> {
    let (mut units, mut seen) = (vec![Unit::default()], Vec::new());
    for (name, value) in lines.iter().filter_map(|line| line.split_once('=')) {
        if seen.contains(&name) {
            seen.clear();
            units.push(Unit::default());
        }
        seen.push(name);
        let Some(unit) = units.last_mut() else { break };
        match name {
            "Id" => unit.id = value.into(),
            "LoadState" => unit.load_state = value.into(),
            "ActiveState" => unit.active_state = value.into(),
            "UnitFileState" => unit.file_state = value.into(),
            "CanReload" => unit.can_reload = value == "yes",
            "NeedDaemonReload" => unit.is_stale = value == "yes",
            "DropInPaths" => unit.is_clustered = value.contains(dsau_base::sys::PACKAGE_DROP_IN),
            "RuntimeDirectory" => unit.runtime_dirs = value.into(),
            _ => {}
        }
    }
    units
}

impl Systemd {
    pub fn new(spec: &Spec) -> Systemd {
        let now = jiff::Timestamp::now();
        Systemd {
            candidates: spec.units(),
            is_sshd: spec.key() == "sshd",
            timeout: spec.timeout,
            since: format!("@{}.{:06}", now.as_second(), now.subsec_microsecond()),
            service: Unit::default(),
            socket: None,
            has_new_units: false,
        }
    }

    fn systemctl(&self, verb: &str, arguments: &[&str]) -> Result<Vec<String>, Failed> {
        let words = [&["systemctl", "--no-ask-password", "--no-pager", verb], arguments].concat();
        check::program(&words, self.timeout)
    }

    /// The socket, if it starts the service on demand. A service that is enabled itself is expected to run.
    fn activating_socket(&self) -> Option<&Unit> {
        let is_used = |socket: &&Unit| socket.is_enabled() || socket.active_state != "inactive";
        self.socket
            .as_ref()
            .filter(is_used)
            .filter(|_| !self.service.is_enabled())
    }

    /// Starts or restarts a unit, also one that has reached its start limit.
    fn start(&self, verb: &str, unit: &Unit) -> Result<(), Failed> {
        // Fails for a unit that is not loaded, which has no limit to reset.
        let _ = self.systemctl("reset-failed", &[&unit.id]);
        self.systemctl(verb, &[&unit.id]).map(drop)
    }

    fn restart_on_demand(&self, socket: &Unit) -> Result<(), Failed> {
        if self.is_sshd {
            // Ubuntu generates the addresses of the socket from sshd_config.
            self.systemctl("daemon-reload", &[])?;
        }
        if self.service.is_clustered && self.service.is_active() {
            // The cluster would take a pause between stop and start for a failure.
            let units = [socket.id.as_str(), &self.service.id];
            return self
                .systemctl("restart", &units[usize::from(!self.has_new_units)..])
                .map(drop);
        }
        if self.is_sshd || self.has_new_units {
            // systemd refuses to start a socket whose service is running.
            if self.service.is_active() {
                self.systemctl("stop", &[&self.service.id])?;
            }
            self.start("restart", socket)?;
        }
        if self.service.is_active() {
            self.start("restart", &self.service)
        } else {
            Ok(())
        }
    }
}

impl Manager for Systemd {
    fn status(&mut self) -> Result<Status, Failed> {
        let mut arguments = vec!["--all", PROPERTIES];
        arguments.extend(self.candidates.iter().map(String::as_str));
        let units = parse(&self.systemctl("show", &arguments)?);
        let is_alone = self.candidates.len() == 1;
        let mut found = units.iter().filter(|unit| unit.exists() || unit.is_active());
        let service = found.clone().find(|unit| is_alone || !unit.id.ends_with(".socket"));
        self.service = service.cloned().unwrap_or_default();
        self.socket = found.find(|unit| !is_alone && unit.id.ends_with(".socket")).cloned();
        let unit = self.activating_socket().unwrap_or(&self.service);
        let enabled = match unit.file_state.as_str() {
            "enabled" => Some(true),
            "disabled" | "enabled-runtime" | "linked" | "masked" => Some(false),
            // A start script: systemctl asks the SysV tools.
            "generated" => match self.systemctl("is-enabled", &[&unit.id]) {
                Ok(lines) => lines.iter().any(|line| line == "enabled").then_some(true),
                Err(failed) => failed.output.iter().any(|line| line == "disabled").then_some(false),
            },
            _ => None,
        };
        let has_socket = self.socket.as_ref().is_some_and(Unit::is_active);
        Ok(Status {
            installed: unit.exists(),
            running: unit.is_active(),
            enabled,
            // On SIGHUP, sshd loses a socket that it got from systemd, and exits.
            can_reload: self.service.can_reload && self.service.is_active() && !(self.is_sshd && has_socket),
            is_stale: self.service.is_stale || unit.is_stale,
            is_on_demand: self.activating_socket().is_some(),
            is_clustered: self.service.is_clustered || unit.is_clustered,
        })
    }

    fn perform(&mut self, step: Step) -> Result<(), Failed> {
        let socket = self.activating_socket();
        match (step, socket) {
            (Step::Start, Some(socket)) => {
                if self.service.is_active() {
                    self.systemctl("stop", &[&self.service.id])?;
                }
                let _ = self.systemctl("reset-failed", &[&self.service.id]);
                self.start("start", socket)
            }
            (Step::Restart, Some(socket)) => self.restart_on_demand(socket),
            (Step::Start | Step::Restart, None) => self.start(step.verb(), &self.service),
            (Step::Reload, _) => self.systemctl("reload", &[&self.service.id]).map(drop),
            (Step::Enable, _) => self
                .systemctl("enable", &[&socket.unwrap_or(&self.service).id])
                .map(drop),
            // The socket would start the service again.
            (Step::Stop | Step::Disable, _) => {
                let units = self.socket.iter().chain([&self.service]).map(|unit| unit.id.as_str());
                let units: Vec<&str> = units.filter(|id| !id.is_empty()).collect();
                self.systemctl(step.verb(), &units).map(drop)
            }
        }
    }

    fn has_failed(&self) -> bool {
        self.activating_socket().unwrap_or(&self.service).active_state == "failed"
    }

    fn reload_units(&mut self) -> Result<(), Failed> {
        self.has_new_units = true;
        self.systemctl("daemon-reload", &[]).map(drop)
    }

    /// `sshd -t` fails without /run/sshd, which exists only while the service runs. At the start systemd sets owner and mode.
    fn prepare_validation(&self) {
        for name in self.service.runtime_dirs.split_whitespace() {
            // If this fails and matters, the validator says so.
            let _ = DirBuilder::new()
                .recursive(true)
                .mode(0o755)
                .create(Path::new("/run").join(name));
        }
    }

    fn log(&self) -> Vec<String> {
        let journalctl = |arguments: &[&str]| {
            let words = [&["journalctl", "--quiet", "--no-pager", "--output=cat"], arguments].concat();
            check::program(&words, self.timeout).unwrap_or_default()
        };
        journalctl(&["--sync"]);
        // The lines of the service itself, or else those of systemd about it.
        let about = |field: &str| journalctl(&["--since", &self.since, &format!("{field}={}", self.service.id)]);
        Some(about("_SYSTEMD_UNIT"))
            .filter(|lines| !lines.is_empty())
            .unwrap_or_else(|| about("UNIT"))
    }
}
