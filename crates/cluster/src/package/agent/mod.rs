//! The actions of the OCF agent `ocf:dsau:package`.

mod online;
mod prepare;

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use super::holdings::{Claim, StartRecord};
use super::log::PackageLog;
use super::parameters::Parameters;
use super::protocol::{Reply, Request, ServiceStatus, ask};
use super::release::Release;
use super::running::Running;
use super::script::{self, HaltReason, ScriptEnd, Verb};
use super::settings::Settings;
use super::state::{FAILURE, Phase, Record, StateDir};
use super::{address, evidence, report, resources, storage, supervisor, text_logs, tool, units};
use crate::model::Part;
use dsau_base::sys::Paths;
use dsau_base::sys::session;

pub use online::ChangeError;

/// How long the supervisor may take to answer what needs no waiting.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Exit statuses of the OCF resource agent API that differ in what the cluster does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// OCF_SUCCESS
    Success = 0,
    /// OCF_ERR_GENERIC: after a start another node is tried; after a stop the package is blocked.
    Generic = 1,
    /// OCF_ERR_INSTALLED: this node lacks something; another node is tried.
    Installed = 5,
    /// OCF_ERR_CONFIGURED: no node is tried until the failure is cleaned up.
    Configured = 6,
    /// OCF_NOT_RUNNING
    NotRunning = 7,
}

/// An action that did not succeed: its status, and one sentence for the administrator.
#[derive(Debug, PartialEq, Eq)]
pub struct ActionFailure {
    /// The exit status.
    pub status: Status,
    /// The reason.
    pub why: String,
}

fn refuse<T>(status: Status, why: impl Into<String>) -> Result<T, ActionFailure> {
    Err(ActionFailure {
        status,
        why: why.into(),
    })
}

impl From<io::Error> for ActionFailure {
    fn from(error: io::Error) -> ActionFailure {
        ActionFailure {
            status: Status::Generic,
            why: format!(
                "cannot access the package state: {}",
                dsau_base::diag::plain(&error.to_string())
            ),
        }
    }
}

/// What the agent must ask the rest of the cluster before it takes anything. An error is the sentence for the administrator.
pub trait ClusterChecks {
    /// Fetches newer applied files. Fails if those of this node stay outdated.
    fn ensure_current(&self) -> Result<(), String>;
    /// Fails if the package may be running on a node that the cluster has not accounted for.
    fn ensure_accounted(&self) -> Result<(), String>;
    /// Fails if a disk of the package is in use elsewhere. `warn` gets a sentence for each node that does not answer.
    fn ensure_disks_free(&self, warn: &dyn Fn(&str)) -> Result<(), String>;
}

/// The agent of one package on this node.
pub struct Agent {
    parameters: Parameters,
    state: StateDir,
    paths: Paths,
}

impl Agent {
    /// With these parameters.
    pub fn new(mut parameters: Parameters, paths: &Paths) -> Agent {
        let state = StateDir::new(paths, &parameters.package);
        if parameters.modular {
            parameters.run_script = Running::script(&state);
            parameters.halt_script = Running::script(&state);
        }
        Agent {
            parameters,
            state,
            paths: paths.clone(),
        }
    }

    fn log(&self) -> Result<PackageLog, ActionFailure> {
        let path = &self.parameters.log;
        PackageLog::open(path, &self.parameters.node).or_else(|error| {
            let why = dsau_base::diag::plain(&error.to_string());
            refuse(
                Status::Installed,
                format!("cannot open the log {}: {why}", path.display()),
            )
        })
    }

    /// Whether the package can run here at all.
    pub fn validate(&self) -> Result<(), ActionFailure> {
        for script in [&self.parameters.run_script, &self.parameters.halt_script] {
            self.check_script(script, Status::Installed)?;
        }
        for subnet in &self.parameters.subnets {
            address::interface_of(subnet).or_else(|error| refuse(Status::Installed, error.to_string()))?;
        }
        Ok(())
    }

    fn check_script(&self, script: &Path, status: Status) -> Result<(), ActionFailure> {
        if self.parameters.modular {
            return Ok(());
        }
        script::check(script).or_else(|why| refuse(status, why))
    }

    /// Runs the run script, unless the package is up already.
    pub fn start(&self, cluster: &dyn ClusterChecks) -> Result<(), ActionFailure> {
        let lock = self.state.lock()?;
        match self.state.read()? {
            Some(record) if record.phase == Phase::Up && self.check_services().is_ok() => return Ok(()),
            Some(_) => self.halt(&lock, HaltReason::Failure)?,
            None => {}
        }
        self.validate()?;

        let log = self.log()?;
        if let Err(why) = cluster.ensure_current().and_then(|()| cluster.ensure_accounted()) {
            log.line(&format!("Package start failed: {why}"));
            return refuse(Status::Generic, why);
        }
        if self.parameters.modular {
            self.prepare_modules(&log)?;
        }

        let mut record = Record {
            phase: Phase::Starting,
            script: None,
            supervisor: None,
        };
        self.state.write(&record)?;
        if let Some(why) = self.storage_conflict(cluster, &log) {
            log.line(&format!("Package start failed: {why}"));
            self.state.clear()?;
            return refuse(Status::Generic, why);
        }

        let mut holdings = StartRecord::new();
        holdings.observe(&self.parameters.run_script, &self.parameters.log);
        holdings.save(&self.state)?;
        if self.state.file(report::REPORTED).exists() {
            report::failure_reason(&self.parameters, None);
            self.state.remove(report::REPORTED)?;
        }
        record.supervisor = Some(supervisor::start(&self.state, &log)?);
        self.state.write(&record)?;

        let limit = self.parameters.run_timeout;
        let end = self.run(&self.parameters.run_script, Verb::Start, &log, &mut record);
        let mut holdings = holdings.settled(&self.paths);
        holdings.yield_to(&StartRecord::of_others(&self.paths, &self.parameters.package));
        holdings.save(&self.state)?;

        // With status 1 or 2 a script says that it has undone what it did, so the halt script does not run. With any other
        // end something may be left: the state stays, and the cluster's next stop runs the halt script.
        match end? {
            ScriptEnd::Exited(0) => {}
            ScriptEnd::Exited(code @ (1 | 2)) => {
                self.end_services(&record);
                let why = self.ended("run", code);
                let mut release = Release::new(&self.paths, &self.parameters.package, &log, holdings);
                if let Err(left) = release.finish() {
                    log.line(&format!("Package start failed and cannot be undone: {left}"));
                    return refuse(Status::Generic, format!("{why}; {left}"));
                }
                self.state.clear()?;

                let settings = Settings::of(&self.paths, &self.parameters.package);
                if code == 2 {
                    self.fail_fast(&settings, &why);
                    return refuse(Status::Generic, why);
                }
                if settings.stays_disabled {
                    report::disable(&self.parameters);
                }
                return refuse(Status::Configured, why);
            }
            end => {
                self.end_services(&record);
                let (status, why) = match end {
                    ScriptEnd::TimedOut => (Status::Generic, timed_out("run", limit)),
                    ScriptEnd::Cancelled => (Status::Generic, "the cluster cancelled the start".to_string()),
                    ScriptEnd::Exited(code) => (Status::Generic, self.ended("run", code)),
                    _ => (Status::Generic, "the run script was killed".to_string()),
                };
                log.line(&format!("Package start failed: {why}"));
                if end == ScriptEnd::TimedOut {
                    self.fail_fast(&Settings::of(&self.paths, &self.parameters.package), &why);
                }
                return refuse(status, why);
            }
        }

        if let Some(why) = storage::read_only(&self.file_systems()) {
            log.line(&format!("Package start failed: {why}"));
            return refuse(Status::Generic, why);
        }
        record = Record {
            phase: Phase::Up,
            script: None,
            ..record
        };
        self.state.write(&record)?;
        self.supervisor_does(&Request::Started)
            .or_else(|why| refuse(Status::Generic, why))?;
        self.permit_omitted_units()?;
        report::owns(&self.parameters, true);
        Ok(())
    }

    /// Runs a script, and records its process so that the next call can end it if this one is killed.
    fn run(&self, script: &Path, verb: Verb, log: &PackageLog, record: &mut Record) -> io::Result<ScriptEnd> {
        let limit = match verb {
            Verb::Start => self.parameters.run_timeout,
            Verb::Stop(_) => self.parameters.halt_timeout,
        };
        script::run(script, verb, limit, &self.parameters, log, &mut |script| {
            record.script = Some(script);
            self.state.write(record)
        })
    }

    /// Has the cluster reset this node when the package file says so.
    fn fail_fast(&self, settings: &Settings, why: &str) {
        if settings.node_fail_fast {
            report::reset_node(&self.parameters, why);
        }
    }

    /// Runs the halt script, unless the package is down already.
    pub fn stop(&self) -> Result<(), ActionFailure> {
        let lock = self.state.lock()?;
        if let Some(record) = self.state.read()? {
            let settings = Settings::of(&self.paths, &self.parameters.package);
            let lost = report::lost_any(&self.parameters.node, &settings.subnets);
            if lost {
                self.fail_fast(&settings, "a subnet of the package is down");
            }
            let reason = if lost || record.phase == Phase::Starting || self.state.file(FAILURE).exists() {
                HaltReason::Failure
            } else if self.is_halted_by_command() {
                HaltReason::User
            } else {
                HaltReason::Automatic
            };
            self.halt(&lock, reason)?;
        }
        report::owns(&self.parameters, false);
        Ok(())
    }

    fn start_record(&self) -> StartRecord {
        StartRecord::load(
            &self.state,
            &self.parameters.run_script,
            &self.parameters.log,
            &self.paths,
        )
    }

    /// Whether cmhaltpkg, cmhaltnode or cmhaltcl is the cause of this halt.
    fn is_halted_by_command(&self) -> bool {
        if std::env::var("OCF_RESKEY_CRM_meta_target_role").is_ok_and(|role| role == "Stopped") {
            return true;
        }
        let Parameters { node, package, .. } = &self.parameters;
        let own = format!("//node_state[@uname='{node}']//nvpair");
        let xpath = format!(
            "{own}[(@name='standby' and @value!='off') or (@name='shutdown' and @value!='0') or @name='sg-off-{package}'] \
             | //crm_config//nvpair[@name='stop-all-resources' and @value='true']"
        );
        tool::run(&["cibadmin", "--query", "--xpath", &xpath]).is_ok_and(|found| found.contains("nvpair"))
    }

    /// Halts whatever is there: a package that is up, or what an interrupted start or halt has left.
    fn halt(&self, _lock: &File, reason: HaltReason) -> Result<(), ActionFailure> {
        let Some(mut record) = self.state.read()? else {
            return Ok(());
        };
        // If an agent was killed, its script may still be running.
        if record.script.is_some_and(|script| !session::kill_group(script)) {
            return refuse(Status::Generic, "cannot kill a previously started package script");
        }
        record = Record {
            phase: Phase::Halting,
            script: None,
            ..record
        };
        self.state.write(&record)?;

        let _ = self.supervisor_does(&Request::Halting);
        if let Some(running) = Running::load(&self.state) {
            if running.failure.is_some() {
                report::change_failure(&self.parameters, None);
            }
            // The control script of an earlier version would wait for systemd forever at shutdown.
            let _ = running.save(&self.state, &self.parameters.package);
            units::stop_permitted(&self.state, &running.parts)
                .or_else(|error| refuse(Status::Generic, error.to_string()))?;
        }

        self.check_script(&self.parameters.halt_script, Status::Generic)?;
        let log = self.log()?;
        let limit = self.parameters.halt_timeout;
        let holdings = self.start_record();
        // A script that cannot unmount it would kill the users of whatever is at its path, which may be the root file system.
        if let Some(why) = storage::hidden(&holdings)
            && !self.parameters.modular
        {
            log.line(&format!("Package halt failed: {why}; unmount that first"));
            return refuse(Status::Generic, why);
        }

        // Without room for the record, the package must halt all the same.
        let _ = holdings.save(&self.state);
        // A generated script releases the logs just before its own unmounts, when the services have written their last lines.
        if !self.parameters.modular || holdings.mounts.iter().any(|(_, claim)| *claim != Claim::Logged) {
            text_logs::release(&self.paths, &self.parameters.package);
        }

        let mut release = Release::new(&self.paths, &self.parameters.package, &log, holdings);
        let script = &self.parameters.halt_script;
        let verb = Verb::Stop(reason);
        let begun = Instant::now();
        let mut end = self.run(script, verb, &log, &mut record)?;
        let has_time = || limit.is_none_or(|limit| begun.elapsed() < limit / 2);
        if matches!(end, ScriptEnd::Exited(1..)) && release.clear_obstacles() && has_time() {
            log.line("Running the halt script again");
            end = self.run(script, verb, &log, &mut record)?;
        }
        self.end_services(&record);

        let why = match end {
            ScriptEnd::Exited(0) => match release.finish() {
                Ok(()) => return Ok(self.state.clear()?),
                Err(left) => left.to_string(),
            },
            ScriptEnd::Exited(code) => self.ended("halt", code),
            ScriptEnd::TimedOut => timed_out("halt", limit),
            ScriptEnd::Cancelled => "the cluster cancelled the halt".to_string(),
            ScriptEnd::Killed => "the halt script was killed".to_string(),
        };

        self.state.write(&Record { script: None, ..record })?;
        release.holdings.save(&self.state)?;
        log.line(&format!("Package halt failed: {why}"));
        refuse(Status::Generic, why)
    }

    /// Whether the package is up, with all its services. After an incomplete start or halt, it is not.
    pub fn monitor(&self, probe: bool) -> Result<(), ActionFailure> {
        if probe && self.parameters.modular {
            resources::publish_all(&self.paths);
        }
        match self.state.read()?.map(|record| record.phase) {
            None => return refuse(Status::NotRunning, ""),
            Some(Phase::Up) => {}
            Some(Phase::Starting) => return refuse(Status::Generic, "package startup did not complete"),
            Some(Phase::Halting) => return refuse(Status::Generic, "package shutdown did not complete"),
        }

        // An earlier version has started the package: record what it holds before its script can be edited.
        if !StartRecord::is_recorded(&self.state) {
            self.start_record().save(&self.state)?;
        }

        let down = Running::load(&self.state).and_then(|running| resources::failure(&self.paths, &running));
        let checked = down
            .or_else(|| storage::failure(&self.state))
            .map_or_else(|| self.check_services(), Err)
            .or_else(|why| refuse(Status::Generic, why));
        // Pacemaker suspends the monitor only when it has finished what it was doing.
        if let Err(refusal) = checked.and_then(|()| self.restore_addresses())
            && !super::maintenance::is_in_maintenance(&self.parameters.package)
        {
            let _ = self.state.save(FAILURE, &refusal.why);
            return Err(refusal);
        }

        if probe {
            // If the cluster was restarted while the package was running, the attribute is lost.
            report::owns(&self.parameters, true);
        }
        Ok(())
    }

    /// Adds addresses of the package again that somebody has removed: a restart of the network does.
    fn restore_addresses(&self) -> Result<(), ActionFailure> {
        match address::restore(&self.paths, &self.parameters.package) {
            Ok(restored) if restored.is_empty() => Ok(()),
            Ok(restored) => {
                if let Ok(log) = self.log() {
                    for ip in restored {
                        log.line(&format!("The address {ip} was missing and has been restored"));
                    }
                }
                Ok(())
            }
            Err((ip, error)) => refuse(
                Status::Generic,
                format!("the address {ip} is missing and cannot be restored: {error}"),
            ),
        }
    }

    /// Takes changed timeouts over, and the changed parts of a modular package.
    pub fn reload(&self, cluster: &dyn ClusterChecks) -> Result<(), ActionFailure> {
        if self.parameters.modular {
            if let Err(why) = cluster.ensure_current() {
                report::change_failure(&self.parameters, Some(&why));
                return Ok(());
            }
            // After a failed reload, Pacemaker would restart the package. The failure is in the log and in the record.
            let _ = self.change(None);
            return Ok(());
        }
        self.configure_services(&[]).or_else(|why| refuse(Status::Generic, why))
    }

    fn configure_services(&self, parts: &[Part]) -> Result<(), String> {
        let seconds = |(name, time): (&String, &Duration)| (name.clone(), time.as_secs());
        let limit = |part: &Part| match part {
            Part::Service { name, restarts, .. } => Some((name.clone(), *restarts)),
            _ => None,
        };
        self.supervisor_does(&Request::Configure {
            halt_timeouts: self.parameters.services.iter().map(seconds).collect(),
            restarts: parts.iter().filter_map(limit).collect(),
        })
    }

    fn check_services(&self) -> Result<(), String> {
        let Reply::Services { services } = self.supervisor_answer(&Request::Status)? else {
            return Err("the service supervisor sent an unexpected reply".to_string());
        };
        match services.iter().find(|service| service.status == ServiceStatus::Failed) {
            Some(service) => {
                let reported = self.state.load(FAILURE);
                Err(reported.unwrap_or_else(|| format!("service {} has failed", service.name)))
            }
            None => Ok(()),
        }
    }

    fn supervisor_does(&self, request: &Request) -> Result<(), String> {
        match self.supervisor_answer(request)? {
            Reply::Refused { why, .. } => Err(why),
            _ => Ok(()),
        }
    }

    fn supervisor_answer(&self, request: &Request) -> Result<Reply, String> {
        let answer = ask(&self.state.socket(), request, Some(ANSWER_TIMEOUT));
        answer.map_err(|error| {
            let why = dsau_base::diag::plain(&error.to_string());
            format!("the service supervisor is not responding: {why}")
        })
    }

    fn ended(&self, script: &str, code: i32) -> String {
        let log = self.parameters.log.display();
        // The administrator of a modular package has written no control script, so its status says little.
        match self
            .parameters
            .modular
            .then(|| evidence::first_error(&self.parameters.log))
            .flatten()
        {
            Some(error) => format!("{error}; see {log}"),
            None => format!("the {script} script exited with status {code}; see {log}"),
        }
    }

    /// Kills the services that a script has not halted, and ends their supervisor.
    fn end_services(&self, record: &Record) {
        let _ = self.supervisor_does(&Request::End);
        if let Some(supervisor) = record.supervisor {
            session::kill_session(supervisor);
        }
    }
}

fn timed_out(script: &str, limit: Option<Duration>) -> String {
    let seconds = limit.unwrap_or_default().as_secs();
    format!("the {script} script did not finish within {seconds} seconds and was killed")
}
