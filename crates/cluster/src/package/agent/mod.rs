//! The actions of the OCF agent `ocf:dsau:package`.
//!
//! A package is started by its run script and stopped by its halt script. A legacy package names these scripts; for a modular package
//! they are generated. The services that the run script starts are children of a supervisor process, which outlives the agent.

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

/// How long the supervisor may take to answer a request that does not wait for a service.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The exit status of a run script that has failed and undone its work, if no other node is to be tried.
const NO_RESTART: i32 = 1;
/// The exit status of a run script that has failed and undone its work, if another node is to be tried.
const RESTART_ELSEWHERE: i32 = 2;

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

/// Logs why a start has failed, and returns that failure.
fn fail_start(log: &PackageLog, why: String) -> Result<(), ActionFailure> {
    log.line(&format!("Package start failed: {why}"));
    refuse(Status::Generic, why)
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
    /// For a modular package, the generated control script replaces the scripts in `parameters`.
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
        self.try_start(cluster).inspect_err(|failure| self.publish(failure))
    }

    fn publish(&self, failure: &ActionFailure) {
        report::long_reason(&self.parameters, &self.state, &failure.why);
    }

    fn try_start(&self, cluster: &dyn ClusterChecks) -> Result<(), ActionFailure> {
        let lock = self.state.lock()?;
        match self.state.read()? {
            Some(record) if record.phase == Phase::Up && self.check_services().is_ok() => return Ok(()),
            // A failed package, or the rest of an interrupted start or halt, is cleared away first.
            Some(_) => self.halt(&lock, HaltReason::Failure)?,
            None => {}
        }
        self.validate()?;

        let log = self.log()?;
        if let Err(why) = cluster.ensure_current().and_then(|()| cluster.ensure_accounted()) {
            return fail_start(&log, why);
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

        // The node is observed before and after the run script. What appears in between is what the package holds.
        let mut holdings = StartRecord::new();
        holdings.observe(&self.parameters.run_script, &self.parameters.log);
        holdings.save(&self.state)?;

        // Withdraw the reason for an earlier failure.
        if self.state.file(report::REPORTED).exists() {
            report::failure_reason(&self.parameters, None);
            self.state.remove(report::REPORTED)?;
        }
        record.supervisor = Some(supervisor::start(&self.state, &log)?);
        self.state.write(&record)?;

        let end = self.run(&self.parameters.run_script, Verb::Start, &log, &mut record);
        let mut holdings = holdings.settled(&self.paths);
        holdings.yield_to(&StartRecord::of_others(&self.paths, &self.parameters.package));
        holdings.save(&self.state)?;

        let end = end?;
        if end != ScriptEnd::Exited(0) {
            self.end_services(&record);
            return match end {
                ScriptEnd::Exited(code @ (NO_RESTART | RESTART_ELSEWHERE)) => self.undo_start(code, holdings, &log),
                _ => self.abandon_start(end, &log),
            };
        }
        if let Some(why) = storage::read_only(&self.file_systems()) {
            return fail_start(&log, why);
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

    /// Fails a start whose script says that it has undone its work. The package is down afterwards, so the halt script does not run.
    fn undo_start(&self, code: i32, holdings: StartRecord, log: &PackageLog) -> Result<(), ActionFailure> {
        let why = self.describe_exit("run", code);
        let mut release = Release::new(&self.paths, &self.parameters.package, log, holdings);
        if let Err(left) = release.finish() {
            log.line(&format!("Package start failed and cannot be undone: {left}"));
            return refuse(Status::Generic, format!("{why}; {left}"));
        }
        self.state.clear()?;

        let settings = Settings::of(&self.paths, &self.parameters.package);
        if code == RESTART_ELSEWHERE {
            self.fail_fast(&settings, &why);
            return refuse(Status::Generic, why);
        }
        if settings.stays_disabled {
            report::disable(&self.parameters);
        }
        refuse(Status::Configured, why)
    }

    /// Fails a start whose script may have left something behind. The state stays, so the cluster's next stop runs the halt script.
    fn abandon_start(&self, end: ScriptEnd, log: &PackageLog) -> Result<(), ActionFailure> {
        let why = match end {
            ScriptEnd::TimedOut => timed_out("run", self.parameters.run_timeout),
            ScriptEnd::Cancelled => "the cluster cancelled the start".to_string(),
            ScriptEnd::Exited(code) => self.describe_exit("run", code),
            ScriptEnd::Killed => "the run script was killed".to_string(),
        };
        log.line(&format!("Package start failed: {why}"));
        if end == ScriptEnd::TimedOut {
            self.fail_fast(&Settings::of(&self.paths, &self.parameters.package), &why);
        }
        refuse(Status::Generic, why)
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
            let has_lost_subnet = report::lost_any(&self.parameters.node, &settings.subnets);
            if has_lost_subnet {
                self.fail_fast(&settings, "a subnet of the package is down");
            }
            let reason = if has_lost_subnet || record.phase == Phase::Starting || self.state.file(FAILURE).exists() {
                HaltReason::Failure
            } else if self.is_halted_by_command() {
                HaltReason::User
            } else {
                HaltReason::Automatic
            };
            self.halt(&lock, reason).inspect_err(|failure| self.publish(failure))?;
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
        // The commands leave their marks in the CIB: a node in standby or shutdown, a package disabled here, or all resources stopped.
        let node_attributes = format!("//node_state[@uname='{node}']//nvpair");
        let xpath = format!(
            "{node_attributes}[(@name='standby' and @value!='off') or (@name='shutdown' and @value!='0') or @name='sg-off-{package}'] \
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
        if let Some(script) = record.script
            && !session::kill_group(script)
        {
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
            // Generate the control script again: that of an earlier version would wait for systemd forever at shutdown.
            let _ = running.save(&self.state, &self.parameters.package);
            units::stop_permitted(&self.state, &running.parts)
                .or_else(|error| refuse(Status::Generic, error.to_string()))?;
        }

        self.check_script(&self.parameters.halt_script, Status::Generic)?;
        let log = self.log()?;
        let limit = self.parameters.halt_timeout;
        let holdings = self.start_record();
        // Do not run a legacy halt script while another mount hides a file system of the package. The script could not unmount the file
        // system, and would kill the users of whatever is at its path, which may be the root file system.
        if let Some(why) = storage::hidden(&holdings)
            && !self.parameters.modular
        {
            log.line(&format!("Package halt failed: {why}; unmount that first"));
            return refuse(Status::Generic, why);
        }

        // An error is ignored: the package must halt even if there is no room for the record.
        let _ = holdings.save(&self.state);
        // clog_tail(8) must close its files before any unmount. A generated script asks for that itself, after the services have written
        // their last lines. So it is done here only for a legacy script, or if there is a mount that the script has not logged.
        if !self.parameters.modular || holdings.mounts.iter().any(|(_, claim)| *claim != Claim::Logged) {
            text_logs::release(&self.paths, &self.parameters.package);
        }

        let mut release = Release::new(&self.paths, &self.parameters.package, &log, holdings);
        let script = &self.parameters.halt_script;
        let verb = Verb::Stop(reason);
        let begun = Instant::now();
        let mut end = self.run(script, verb, &log, &mut record)?;

        // If the script has failed, unmount what may have been in its way. It gets a second run if there was such a mount, and less than
        // half of its time is used up.
        let has_time = || limit.is_none_or(|limit| begun.elapsed() < limit / 2);
        if matches!(end, ScriptEnd::Exited(1..)) {
            let has_cleared_any = release.clear_obstacles();
            if has_cleared_any && has_time() {
                log.line("Running the halt script again");
                end = self.run(script, verb, &log, &mut record)?;
            }
        }
        self.end_services(&record);

        let why = match end {
            ScriptEnd::Exited(0) => match release.finish() {
                Ok(()) => return Ok(self.state.clear()?),
                Err(left) => left.to_string(),
            },
            ScriptEnd::Exited(code) => self.describe_exit("halt", code),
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
    ///
    /// `probe` is set for the single call with which Pacemaker finds out whether the package runs on this node.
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

        let failure = Running::load(&self.state)
            .and_then(|running| resources::failure(&self.paths, &running))
            .or_else(|| storage::failure(&self.state));
        let checked = match failure {
            Some(why) => refuse(Status::Generic, why),
            None => self.check_services().or_else(|why| refuse(Status::Generic, why)),
        };
        // A failure is ignored in maintenance mode. The monitor may still run then: Pacemaker suspends it only after its pending actions.
        if let Err(refusal) = checked.and_then(|()| self.restore_addresses())
            && !super::maintenance::is_in_maintenance(&self.parameters.package)
        {
            let _ = self.state.save(FAILURE, &refusal.why);
            return Err(refusal);
        }

        if probe {
            // Publish again that this node owns the package: a restart of the cluster erases that node attribute, even if the package
            // keeps running.
            report::owns(&self.parameters, true);
        }
        Ok(())
    }

    /// Adds the addresses of the package again if they have been removed, for example by a restart of the network.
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

    /// Applies changed timeouts, and the changed parts of a modular package, without restarting the package.
    pub fn reload(&self, cluster: &dyn ClusterChecks) -> Result<(), ActionFailure> {
        if self.parameters.modular {
            if let Err(why) = cluster.ensure_current() {
                report::change_failure(&self.parameters, Some(&why));
                return Ok(());
            }
            // A failed change is not returned as an error, because Pacemaker would then restart the package. The failure is in the log
            // and in the record.
            let _ = self.change(None);
            return Ok(());
        }
        self.configure_services(&[]).or_else(|why| refuse(Status::Generic, why))
    }

    /// Sends the supervisor the halt timeouts of all services, and the restart limits of the services among `parts`.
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
            Reply::Refused { why } => Err(why),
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

    fn describe_exit(&self, script: &str, code: i32) -> String {
        let log = self.parameters.log.display();
        // The administrator of a modular package has written no control script, so its status says little.
        if self.parameters.modular
            && let Some(error) = evidence::first_error(&self.parameters.log)
        {
            return format!("{error}; see {log}");
        }
        format!("the {script} script exited with status {code}; see {log}")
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
