//! Changes a modular package while it runs: halts the removed parts, starts the added ones, and leaves the others alone.
//!
//! A part is one volume group, file system, address, external script or service of the package.

use std::io;
use std::time::Duration;

use super::{Agent, NO_RESTART, RESTART_ELSEWHERE};
use crate::files;
use crate::model::Part;
use crate::package::log::PackageLog;
use crate::package::protocol::{Reply, Request, ServiceStatus};
use crate::package::running::{Running, Selection};
use crate::package::script::{HaltReason, ScriptEnd, Verb};
use crate::package::state::{Phase, Record, UNMOUNTING};
use crate::package::{WatchedService, layout, mounts, report, settings, storage, units};
use dsau_base::sys::replace;

/// A service that ends within this time counts as a wrong change, not as a failure of the package.
const PROBATION: Duration = Duration::from_millis(1500);

/// Why a change failed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// What could not be started.
    #[error("cannot start the {0}")]
    Start(Box<Part>),
    /// A new file system would hide files that are in use.
    #[error("{0}; halt the package first")]
    InUse(String),
    /// What could not be halted.
    #[error("cannot halt the {0}")]
    Halt(Box<Part>),
    /// The state directory cannot be used.
    #[error("cannot access the package state: {0}")]
    State(#[from] io::Error),
}

/// One change of a package.
struct OnlineChange<'a> {
    agent: &'a Agent,
    log: PackageLog,
    record: Record,
    running: Running,
}

impl Agent {
    /// Makes a modular package that is up match its file. A change that fails is undone.
    ///
    /// `selection` limits the package to some of its modules; with `None`, the current selection stays.
    pub(in crate::package) fn change(&self, selection: Option<Selection>) -> Result<(), ChangeError> {
        let package = &self.parameters.package;
        let _lock = self.state.lock()?;
        let record = self.state.read()?.filter(|record| record.phase == Phase::Up);
        let config = settings::package(&self.paths, package);
        let (Some(record), Some(before), Some(config)) = (record, Running::load(&self.state), config) else {
            return Ok(());
        };

        let selection = selection.unwrap_or_else(|| before.selection.clone());
        let wanted = Running::of(&config, &self.parameters.node, selection);
        let (parameters, _) = self.parameters.clone().with_usable_log(&self.paths);
        let agent = Agent::new(parameters, &self.paths);
        let mut change = OnlineChange {
            log: PackageLog::open(&agent.parameters.log, &agent.parameters.node)?,
            agent: &agent,
            record,
            running: before.clone(),
        };
        change.log.line("Reconfiguring the running package");

        let _ = self.supervisor_does(&Request::Changing);
        self.guard_units(&wanted.parts, &change.log);
        let result = match units::stop_permitted(&self.state, &before.parts) {
            Ok(()) => change.reach(&wanted),
            Err(error) => Err(io::Error::other(error).into()),
        };
        // After a failure, go back to the earlier parts. If that fails too, the package as a whole has failed.
        let mut is_consistent = true;
        if let Err(error) = &result {
            change
                .log
                .line(&format!("Change failed: {error}; restoring the previous state"));
            is_consistent = change.reach(&before).is_ok();
        }

        let failure = result.as_ref().err().map(ToString::to_string);
        if failure.is_some() || before.failure.is_some() {
            report::change_failure(&self.parameters, failure.as_deref());
        }

        let resumed = self.supervisor_does(&Request::Started);
        let OnlineChange {
            mut running, record, ..
        } = change;
        running.attempted = wanted.attempted;
        running.failure = failure;
        running.save(&self.state, package)?;
        self.state.write(&Record { script: None, ..record })?;
        self.permit_omitted_units()?;

        if !is_consistent {
            report::failed(&self.parameters, &self.paths, "a failed change could not be undone");
        } else if resumed.is_err()
            && let Err(why) = self.check_services()
        {
            report::failed(&self.parameters, &self.paths, &why);
        }
        result
    }
}

impl OnlineChange<'_> {
    /// Halts and starts parts until exactly those of `wanted` are up.
    fn reach(&mut self, wanted: &Running) -> Result<(), ChangeError> {
        // Halt the parts that are not wanted, in the reverse order of their start.
        let is_wanted = |part: &Part| wanted.parts.iter().any(|other| part.continues_as(other));
        let gone: Vec<Part> = self
            .running
            .parts
            .iter()
            .filter(|part| !is_wanted(part))
            .cloned()
            .collect();
        for part in gone.into_iter().rev() {
            if self.run(&part, Verb::Stop(HaltReason::User))? != ScriptEnd::Exited(0) {
                return Err(ChangeError::Halt(Box::new(part)));
            }
            self.forget(&part)?;
        }

        // The parts that stay up take their new settings.
        let is_up = |part: &Part| self.running.parts.iter().any(|other| other.continues_as(part));
        let (kept, new): (Vec<Part>, Vec<Part>) = wanted.parts.iter().cloned().partition(is_up);
        self.running = Running {
            parts: kept,
            attempted: self.running.attempted.clone(),
            ..wanted.clone()
        };
        self.save()?;

        let _ = self.agent.configure_services(&self.running.parts);

        // Start the new parts.
        for part in new {
            if let Some(why) = self.obstacle(&part) {
                return Err(ChangeError::InUse(why));
            }

            // The part is recorded first: if this process is killed, the halt covers it.
            self.running.parts.push(part.clone());
            let place = |part: &Part| wanted.parts.iter().position(|other| other == part);
            self.running.parts.sort_by_key(place);
            self.save()?;
            match self.run(&part, Verb::Start)? {
                ScriptEnd::Exited(0) if self.works(&part) => continue,
                // The script has undone the start.
                ScriptEnd::Exited(NO_RESTART | RESTART_ELSEWHERE) => self.forget(&part)?,
                _ => {}
            }
            return Err(ChangeError::Start(Box::new(part)));
        }
        Ok(())
    }

    fn save(&self) -> io::Result<()> {
        self.running.save(&self.agent.state, &self.agent.parameters.package)
    }

    /// Removes a part that is down from the records of the package.
    fn forget(&mut self, part: &Part) -> io::Result<()> {
        self.running.parts.retain(|other| other != part);
        match part {
            Part::Service { name, .. } => drop(self.agent.supervisor_does(&Request::Forget { name: name.clone() })),
            // A file system stays mounted if another package shares it, so it must be removed from the holdings explicitly.
            Part::FileSystem(_) => {
                let points = storage::mount_points(std::slice::from_ref(part), &mounts::table());
                let mut holdings = self.agent.start_record();
                holdings
                    .mounts
                    .retain(|(mount, _)| !points.contains(&mount.point.clone().into()));
                holdings.save(&self.agent.state)?;
            }
            Part::VolumeGroup(name) => {
                let mut holdings = self.agent.start_record();
                holdings.volume_groups.retain(|other| other != name);
                holdings.save(&self.agent.state)?;
            }
            _ => {}
        }
        self.save()
    }

    /// Runs the steps of the control script for one part.
    fn run(&mut self, part: &Part, verb: Verb) -> io::Result<ScriptEnd> {
        let Agent {
            parameters,
            state,
            paths,
        } = self.agent;
        let script = state.file("change");
        let text = files::modular_script(
            &parameters.package,
            std::slice::from_ref(part),
            &self.running.storage,
            false,
        );
        replace(&script, text.as_bytes(), 0o600)?;

        let mut holdings = self.agent.start_record();
        holdings.observe(&script, &parameters.log);
        holdings.save(state)?;
        let end = self.agent.run(&script, verb, &self.log, &mut self.record);
        holdings.settled(paths).save(state)?;
        state.remove(UNMOUNTING)?;
        state.remove("change")?;
        end
    }

    /// Why a file system cannot be added now.
    fn obstacle(&self, part: &Part) -> Option<String> {
        let Part::FileSystem(fs) = part else { return None };
        let Agent { parameters, paths, .. } = self.agent;
        storage::foreign_writer(std::slice::from_ref(part), &parameters.log)
            .or_else(|| layout::conflict(paths, &parameters.package, std::slice::from_ref(fs)))
            .or_else(|| storage::user(fs))
    }

    /// Whether a part that has just been started is usable: a file system is writable, and a service survives [`PROBATION`].
    fn works(&self, part: &Part) -> bool {
        if let Part::FileSystem(fs) = part {
            return storage::read_only(std::slice::from_ref(fs)).is_none();
        }

        let Part::Service { name, .. } = part else {
            return true;
        };

        std::thread::sleep(PROBATION);
        // The supervisor knows only whether the watcher of a unit runs, and the watcher may not have noticed a failure yet. So check the
        // unit directly first.
        let watched = WatchedService::find(&self.agent.paths, Some(&self.agent.parameters.package), name);
        if watched.is_ok_and(|service| service.is_down()) {
            return false;
        }

        let Ok(Reply::Services { services }) = self.agent.supervisor_answer(&Request::Status) else {
            return false;
        };
        services
            .iter()
            .find(|service| service.name == *name)
            .is_some_and(|service| service.status == ServiceStatus::Up && service.restarts == 0)
    }
}
