//! The services of a package: each is a shell command below a [`keeper`], in a process group of its own, started again when it ends.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;

use super::keeper;
use super::limits::Limits;
use super::log::PackageLog;
use super::protocol::{ServiceState, ServiceStatus};
use dsau_base::sys::session::{self, ProcessId};
use dsau_base::sys::{child, wait};

/// A service that ended sooner is started again only after this time: one that cannot run must not use up a processor.
const MIN_UPTIME: Duration = Duration::from_secs(1);

/// How long a service that was killed may take to go.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two looks at a process group that is ending.
const POLL: Duration = Duration::from_millis(20);

/// Exit statuses of a shell for a command that cannot be executed or is not there.
const CANNOT_RUN: [i32; 2] = [126, 127];

/// The exit status of a shell whose command was ended by a signal is this plus the number of the signal.
const SIGNAL_BASE: i32 = 128;
const MAX_SIGNAL: i32 = 64;

/// What a service runs.
pub(super) struct ServiceCommand {
    /// A line for the shell.
    pub line: String,
    pub limits: Limits,
}

/// All services of a package.
pub(super) struct Services {
    table: Mutex<Table>,
    changed: Condvar,
    log: PackageLog,
    package: Box<dyn Package>,
}

/// What the services need of their package.
pub(super) trait Package: Send + Sync {
    /// What to do about a service that has ended by itself.
    fn judge(&self, service: &str, was_killed: bool) -> Verdict;
    /// A service is about to be started again. It must not block.
    fn restarted(&self, why: String);
    /// A service has failed for good while the package is up.
    fn fail(&self, why: &str);
}

/// See [`Package::judge`].
pub(super) struct Verdict {
    /// How it has ended, if more is known than its exit status.
    pub how: Option<String>,
    pub restart: Restart,
}

/// Whether a service that has ended is started again.
#[derive(PartialEq, Eq)]
pub(super) enum Restart {
    /// It is restarted as often as its limit allows.
    Allowed,
    /// Only the process that watches its unit or health check has ended, so the restart does not count.
    Uncounted,
    /// The package is in maintenance mode: nothing is restarted, counted or reported.
    Suspended,
    /// The machine is shutting down, and the package is about to be halted.
    Pointless,
    /// The package fails; with the reason.
    Refused(String),
}

/// The state that the threads of the services and of the requests share.
struct Table {
    stage: Stage,
    /// [`Services::fail`] was called.
    failed: bool,
    services: BTreeMap<String, Service>,
    halt_timeouts: BTreeMap<String, Duration>,
}

/// How far the package is. Failures are reported only while it is `Up`. A change of the running package counts as `Starting`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Starting,
    Up,
    Halting,
}

/// One service that has been started.
struct Service {
    status: ServiceStatus,
    restarts: u32,
    max_restarts: Option<u32>,
    /// The keeper of the service. Its process ID is also the ID of the process group, and is not reused until the keeper has been reaped.
    group: Option<ProcessId>,
    /// It is being ended on purpose.
    halting: bool,
}

/// Has the keepers kill their services. Without its keeper, a process that forks meanwhile would get away.
fn kill_all(keepers: &[ProcessId]) {
    for keeper in keepers.iter().filter(|keeper| session::is_alive(**keeper)) {
        let _ = kill(Pid::from_raw(keeper.pid), keeper::KILL);
    }
    wait::until(KILL_TIMEOUT, POLL, || !keepers.iter().copied().any(session::is_alive));
    for keeper in keepers {
        session::kill_group(*keeper);
    }
}

/// How a service has ended, as the end of a sentence.
fn describe_end(status: ExitStatus) -> String {
    match status.code() {
        Some(code) if code > SIGNAL_BASE && code <= SIGNAL_BASE + MAX_SIGNAL => {
            format!("was killed by signal {}", code - SIGNAL_BASE)
        }
        Some(code) => format!("exited with status {code}"),
        None => format!("was killed by signal {}", status.signal().unwrap_or_default()),
    }
}

impl Services {
    pub(super) fn new(
        log: PackageLog,
        halt_timeouts: BTreeMap<String, Duration>,
        package: Box<dyn Package>,
    ) -> Services {
        let table = Table {
            stage: Stage::Starting,
            failed: false,
            services: BTreeMap::new(),
            halt_timeouts,
        };
        Services {
            table: Mutex::new(table),
            changed: Condvar::new(),
            log,
            package,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a service and watches it from a thread of its own.
    pub(super) fn run(
        self: &Arc<Self>,
        name: &str,
        command: ServiceCommand,
        max_restarts: Option<u32>,
    ) -> Result<(), String> {
        let mut table = self.lock();
        if table.stage == Stage::Halting {
            return Err("the package is being halted".to_string());
        }
        if table
            .services
            .get(name)
            .is_some_and(|service| service.status == ServiceStatus::Up)
        {
            return Err(format!("the service {name} is already running"));
        }

        let child = self
            .spawn(&command)
            .map_err(|error| format!("cannot start a shell: {error}"))?;
        let service = Service {
            status: ServiceStatus::Up,
            restarts: 0,
            max_restarts,
            group: session::identify(child.id()),
            halting: false,
        };
        table.services.insert(name.to_string(), service);
        drop(table);

        let services = Arc::clone(self);
        let name = name.to_string();
        std::thread::spawn(move || services.watch(&name, &command, child));
        Ok(())
    }

    /// Scripts set what their services need: no environment is passed on, not even PATH.
    fn spawn(&self, command: &ServiceCommand) -> io::Result<Child> {
        let mut shell = keeper::program(keeper::KEEPER);
        keeper::hand_over(&command.limits.shell(&command.line), &mut shell)?;
        shell
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(self.log.output()?)
            .stderr(self.log.output()?);
        shell.spawn()
    }

    /// Waits for the service and starts it again, until it is halted or has failed for good.
    fn watch(&self, name: &str, command: &ServiceCommand, mut child: Child) {
        loop {
            let started = Instant::now();
            let Some((status, halting)) = self.wait(name, &mut child) else {
                return;
            };
            if halting {
                return;
            }
            match self.start_again(name, command, status, started) {
                Some(next) => child = next,
                None => return,
            }
        }
    }

    /// Waits for the end of a service, and kills what is left of its process group: two instances must never run.
    /// Returns its exit status, and whether it was halted on purpose.
    fn wait(&self, name: &str, child: &mut Child) -> Option<(ExitStatus, bool)> {
        let pid = Pid::from_raw(i32::try_from(child.id()).ok()?);
        // `WNOWAIT` leaves the keeper unreaped, so that its ID still identifies the process group below.
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
        while waitid(Id::Pid(pid), flags) == Err(nix::errno::Errno::EINTR) {}

        // SIGTERM ends the shell at once, but the program that it started may take longer.
        while let Some(group) = self.halting_group(name)
            && session::is_group_alive(group)
        {
            std::thread::sleep(POLL);
        }

        // If the keeper was killed, it could not end the processes of its service. So kill whatever is left of the group.
        if let Some(group) = session::identify(child.id()) {
            session::kill_group(group);
        }

        let mut table = self.lock();
        // The keeper has ended already, so this only reaps it.
        let status = child::kill(child).ok()?;
        let service = table.services.get_mut(name)?;
        service.group = None;
        if service.halting {
            service.status = ServiceStatus::Halted;
        }

        let halting = service.halting;
        self.changed.notify_all();
        Some((status, halting))
    }

    fn halting_group(&self, name: &str) -> Option<ProcessId> {
        let table = self.lock();
        let service = table.services.get(name).filter(|service| service.halting)?;
        service.group
    }

    /// Starts a service that has ended, if it has a restart left.
    fn start_again(&self, name: &str, command: &ServiceCommand, status: ExitStatus, started: Instant) -> Option<Child> {
        let verdict = self.package.judge(name, status.code().is_none());
        let how = verdict.how.unwrap_or_else(|| describe_end(status));
        let cannot_run = status.code().is_some_and(|code| CANNOT_RUN.contains(&code));
        let pause = MIN_UPTIME.saturating_sub(started.elapsed());

        let mut table = self.lock();
        let service = table.services.get_mut(name)?;
        let has_restart_left = service.max_restarts.is_none_or(|max| service.restarts < max);
        // Why the service is not started again; `None` if it is.
        let refusal = match &verdict.restart {
            Restart::Uncounted => None,
            Restart::Suspended => Some("it is not restarted in maintenance mode"),
            Restart::Pointless => Some("it is not restarted during a shutdown"),
            Restart::Refused(why) => Some(why.as_str()),
            Restart::Allowed if cannot_run => Some("its command cannot be run"),
            Restart::Allowed if has_restart_left => None,
            Restart::Allowed => Some("restart limit reached"),
        };
        if let Some(why) = refusal {
            service.status = ServiceStatus::Failed;
            self.log.line(&format!("Service {name} {how}; {why}"));
            let report = table.stage == Stage::Up;
            self.changed.notify_all();
            drop(table);
            match verdict.restart {
                Restart::Allowed if report => self.package.fail(&format!("service {name} {how}")),
                Restart::Refused(why) if report => self.package.fail(&format!("service {name} {how}; {why}")),
                _ => {}
            }
            return None;
        }

        if verdict.restart == Restart::Allowed {
            service.restarts += 1;
            let count = service.restarts;
            self.log.line(&format!("Service {name} {how}; restart {count}"));
            // Only restarts 1, 2, 3, 4, 8, 16 and so on are reported: a service that ends every second must not displace the rest of the
            // history.
            if count <= 3 || count.is_power_of_two() {
                self.package.restarted(format!("service {name} {how}; restart {count}"));
            }
        }

        // A halt ends the pause early.
        let is_wanted = |table: &mut Table| table.services.get(name).is_some_and(|service| !service.halting);
        let (mut table, _) = self
            .changed
            .wait_timeout_while(table, pause, is_wanted)
            .unwrap_or_else(PoisonError::into_inner);
        let service = table.services.get_mut(name)?;
        if service.halting {
            service.status = ServiceStatus::Halted;
            self.changed.notify_all();
            return None;
        }

        match self.spawn(command) {
            Ok(child) => {
                service.group = session::identify(child.id());
                Some(child)
            }
            Err(error) => {
                service.status = ServiceStatus::Failed;
                self.log.line(&format!("Service {name} cannot be restarted: {error}"));
                let report = table.stage == Stage::Up;
                drop(table);
                if report {
                    self.package
                        .fail(&format!("service {name} {how} and cannot be restarted"));
                }
                None
            }
        }
    }

    /// Ends a service: SIGTERM through its keeper, and SIGKILL when its halt timeout is over.
    pub(super) fn halt(&self, name: &str) -> Result<(), String> {
        let mut table = self.lock();
        let timeout = table.halt_timeouts.get(name).copied().unwrap_or_default();
        let service = match table.services.get_mut(name) {
            Some(service) if service.status == ServiceStatus::Up => service,
            _ => return Err(format!("the service {name} is not running")),
        };
        service.halting = true;
        if let Some(group) = service.group
            && !timeout.is_zero()
        {
            let _ = kill(Pid::from_raw(group.pid), Signal::SIGTERM);
        }
        self.changed.notify_all();

        let (table, ended) = self.wait_until_halted(table, name, timeout);
        if ended {
            return Ok(());
        }

        let group = table.services.get(name).and_then(|service| service.group);
        drop(table);
        if !timeout.is_zero() {
            let seconds = timeout.as_secs();
            self.log
                .line(&format!("Service {name} did not stop within {seconds} s; killing it"));
        }
        kill_all(group.as_slice());

        match self.wait_until_halted(self.lock(), name, KILL_TIMEOUT) {
            (_, true) => Ok(()),
            (_, false) => Err(format!(
                "the service {name} cannot be killed: it is waiting for a device"
            )),
        }
    }

    /// Returns the lock again, and whether the service has ended within `timeout`.
    fn wait_until_halted<'a>(
        &self,
        table: MutexGuard<'a, Table>,
        name: &str,
        timeout: Duration,
    ) -> (MutexGuard<'a, Table>, bool) {
        let up = |service: &Service| service.status == ServiceStatus::Up;
        let (table, waited) = self
            .changed
            .wait_timeout_while(table, timeout, |table| table.services.get(name).is_some_and(up))
            .unwrap_or_else(PoisonError::into_inner);
        (table, !waited.timed_out())
    }

    /// From now on a failed service is reported. The error names the services that have failed already.
    pub(super) fn package_is_up(&self) -> Result<(), String> {
        let mut table = self.lock();
        let failed: Vec<&str> = table
            .services
            .iter()
            .filter(|(_, service)| service.status == ServiceStatus::Failed)
            .map(|(name, _)| name.as_str())
            .collect();
        if !failed.is_empty() {
            return Err(format!("failed during package startup: service {}", failed.join(", ")));
        }
        table.stage = Stage::Up;
        Ok(())
    }

    pub(super) fn reset_restarts(&self, name: &str) -> Result<(), String> {
        let mut table = self.lock();
        let service = table
            .services
            .get_mut(name)
            .ok_or_else(|| format!("the service {name} is not running"))?;
        service.restarts = 0;
        Ok(())
    }

    pub(super) fn package_halts(&self) {
        self.lock().stage = Stage::Halting;
    }

    pub(super) fn package_changes(&self) {
        self.lock().stage = Stage::Starting;
    }

    pub(super) fn configure(&self, timeouts: BTreeMap<String, Duration>, restarts: &BTreeMap<String, Option<u32>>) {
        let mut table = self.lock();
        // A service that is no longer configured may still have to be halted.
        table.halt_timeouts.extend(timeouts);
        for (name, service) in &mut table.services {
            service.max_restarts = restarts.get(name).copied().unwrap_or(service.max_restarts);
        }
    }

    /// Removes a service from the table, unless it is up.
    pub(super) fn forget(&self, name: &str) {
        let gone = |other: &String, service: &Service| other == name && service.status != ServiceStatus::Up;
        self.lock().services.retain(|other, service| !gone(other, service));
    }

    /// Reports a failure that is not one of a service, once.
    pub(super) fn fail(&self, why: &str) {
        let mut table = self.lock();
        if table.stage == Stage::Up && !table.failed {
            table.failed = true;
            drop(table);
            self.package.fail(why);
        }
    }

    pub(super) fn states(&self) -> Vec<ServiceState> {
        let state = |(name, service): (&String, &Service)| ServiceState {
            name: name.clone(),
            status: service.status,
            restarts: service.restarts,
            max_restarts: service.max_restarts,
        };
        self.lock().services.iter().map(state).collect()
    }

    /// Kills all services at once.
    pub(super) fn kill(&self) {
        let mut table = self.lock();
        table.stage = Stage::Halting;
        for service in table.services.values_mut() {
            service.halting = true;
        }
        let groups: Vec<ProcessId> = table.services.values().filter_map(|service| service.group).collect();
        self.changed.notify_all();
        drop(table);
        kill_all(&groups);
    }
}
