//! A start that continues in the background when other packages are waiting.
//!
//! Pacemaker runs one transition at a time and plans the next one only when every action in progress has ended. A run script that
//! takes minutes would thus delay all fencing and failover by as long. So a worker process runs the start, and the agent only waits
//! for its result. If other work is waiting, the worker reports success early and continues:
//!
//! * The node attribute `sg-starting-PACKAGE` marks the package as not ready. The workers of its dependents wait for that.
//! * `monitor` succeeds while the worker runs, and fails after the start has failed.
//! * `stop` cancels the worker first.
//!
//! A halt cannot be treated like this: until it has ended, the package may still write to its disks.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::configuration::Configuration;
use crate::engine::{Engine, EngineError, EngineState, LocalRunner, RecentState};
use crate::history::{Observation, Recorder};
use crate::model::{DependencyLocation, PackageConfig};
use crate::node::fetch_history;
use crate::obstacle::ClusterView;
use crate::package::{ActionFailure, Parameters, Status};
use crate::plan::attributes;
use dsau_base::sys::session::{self, ProcessId};
use dsau_base::sys::{Paths, wait};

/// Set in the environment of the worker.
const WORKER: &str = "DSAU_START_WORKER";
/// How often a slow start checks whether other work is waiting.
const POLL: Duration = Duration::from_secs(2);
/// How often a start checks whether its dependencies are ready.
const DEPENDENCY_POLL: Duration = Duration::from_millis(500);
/// How long a cancelled worker may take to end its script and services.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(20);
/// How often, and after which pause, the worker checks that the cluster shows a new node attribute.
const ATTRIBUTE_CHECKS: usize = 50;
const ATTRIBUTE_POLL: Duration = Duration::from_millis(50);

pub(super) fn is_worker() -> bool {
    std::env::var_os(WORKER).is_some()
}

/// The state of a start, shared between the worker and later actions.
#[derive(Serialize, Deserialize)]
struct Progress {
    worker: ProcessId,
    /// Pacemaker has been given a result already.
    background: bool,
    /// Why a start in the background has failed.
    failure: Option<String>,
}

/// The line that the worker sends to the agent: the OCF status and the exit reason.
type Outcome = (u8, String);

/// Whether the agent is still waiting for the start.
#[derive(Clone, Copy, PartialEq)]
enum Phase {
    /// The agent is waiting for the result.
    Foreground,
    /// The agent has reported success, and the start continues.
    Background,
    Finished,
}

/// The start of one package on this node.
pub(super) struct Start<'a> {
    parameters: &'a Parameters,
    file: PathBuf,
    phase: Mutex<Phase>,
}

fn failed(why: String) -> ActionFailure {
    ActionFailure {
        status: Status::Generic,
        why,
    }
}

impl<'a> Start<'a> {
    pub fn new(parameters: &'a Parameters, paths: &Paths) -> Self {
        Start {
            parameters,
            file: paths.at("/run/dsau/starts").join(&parameters.package),
            phase: Mutex::new(Phase::Foreground),
        }
    }

    fn read(&self) -> Option<Progress> {
        serde_json::from_slice(&fs::read(&self.file).ok()?).ok()
    }

    fn write(&self, background: bool, failure: Option<String>) -> io::Result<()> {
        let worker = session::identify(std::process::id()).ok_or(io::ErrorKind::NotFound)?;
        if let Some(directory) = self.file.parent() {
            // Not 0700: this may also create /run/dsau, which other tools share.
            fs::DirBuilder::new().recursive(true).mode(0o755).create(directory)?;
        }
        let progress = Progress {
            worker,
            background,
            failure,
        };
        dsau_base::sys::replace(&self.file, &serde_json::to_vec(&progress)?, 0o600)
    }

    /// The result of `monitor` during a start in the background, or after its failure.
    pub fn status(&self) -> Option<Result<(), ActionFailure>> {
        let progress = self.read().filter(|progress| progress.background)?;
        match progress.failure {
            Some(why) => Some(Err(failed(why))),
            None => is_running(progress.worker).then_some(Ok(())),
        }
    }

    /// Ends a worker that is still running. The halt then releases what the start has taken so far.
    /// Returns false if no start was in progress.
    pub fn cancel(&self) -> bool {
        let running = self.read().filter(|progress| progress.failure.is_none());
        let Some(worker) = running.map(|progress| progress.worker) else {
            return false;
        };
        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            if is_running(worker) {
                let _ = kill(Pid::from_raw(worker.pid), signal);
            }
            wait::until(CANCEL_TIMEOUT, Duration::from_millis(50), || !is_running(worker));
        }
        true
    }

    /// Removes the record and the node attribute that mark the package as starting.
    pub fn clear(&self) {
        if self.read().is_some_and(|progress| progress.background) {
            let _ = self.set(&attributes::starting(&self.parameters.package), None);
        }
        let _ = fs::remove_file(&self.file);
    }

    fn set(&self, attribute: &str, value: Option<&str>) -> Result<(), EngineError> {
        Engine::new(&LocalRunner).node_attribute(attribute, &self.parameters.node, value)
    }

    /// Runs this program again as the worker, and waits for its result.
    pub fn spawn_worker(&self) -> Result<(), ActionFailure> {
        let run = || -> io::Result<String> {
            let mut command = Command::new(std::env::current_exe()?);
            std::os::unix::process::CommandExt::arg0(&mut command, crate::package::PROGRAM);
            command.arg("start").env(WORKER, "1");
            command
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::null());
            session::new_session(&mut command);
            let output = command.spawn()?.stdout.ok_or(io::ErrorKind::BrokenPipe)?;
            let mut line = String::new();
            BufReader::new(output).read_line(&mut line)?;
            Ok(line)
        };
        let line = run().map_err(|error| failed(format!("cannot run the start process: {error}")))?;
        let (code, why): Outcome =
            serde_json::from_str(&line).map_err(|_| failed("the start process terminated unexpectedly".into()))?;

        // OCF_ERR_INSTALLED becomes a generic error: Pacemaker 2.1.5 neither lists such a failed start nor removes it on cleanup,
        // so the package would never run on this node again.
        let known = [Status::Success, Status::Configured];
        match known.into_iter().find(|status| *status as u8 == code) {
            Some(Status::Success) => Ok(()),
            Some(status) => Err(ActionFailure { status, why }),
            None => Err(failed(why)),
        }
    }

    fn phase(&self) -> MutexGuard<'_, Phase> {
        self.phase.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The worker: runs the start, passes on its result, and records it.
    pub fn work(
        &self,
        configuration: &Configuration,
        agent: impl FnOnce() -> Result<(), ActionFailure>,
        recorder: &Recorder<'_>,
        state: &RecentState,
    ) -> Result<(), ActionFailure> {
        // A new DC (Pacemaker's designated controller) repeats a start that is in progress, so an earlier worker may still be running.
        self.await_previous_worker();
        let package = configuration.package(&self.parameters.package);
        // Nothing is ever sent: dropping `done` tells the watching thread that the start has ended.
        let (done, finished) = channel::<()>();
        std::thread::scope(|scope| {
            // The start may go to the background only if the progress file was written. Without the file, a later halt could not cancel
            // this process.
            let written = self.write(false, None);
            let before = Observation::with(recorder, state);
            if let (Ok(()), Some(package)) = (written, package) {
                scope.spawn(move || self.watch(configuration, package, &finished));
                self.await_dependencies(package);
            }
            let result = agent();
            // A start that a halt has cancelled has not failed. Pacemaker also halts a package whose start has failed, so this is decided
            // before it learns the result.
            let is_cancelled = result.is_err() && self.is_being_halted();
            // A halt that follows at once must be recorded after this start.
            let _lock = recorder.lock_package(&self.parameters.package);
            self.finish(&result, is_cancelled);
            drop(done);
            if !is_cancelled {
                recorder.started(&self.parameters.package, &before, super::reason(&result), fetch_history);
            }
            result
        })
    }

    fn is_being_halted(&self) -> bool {
        let Parameters { package, node, .. } = self.parameters;
        Engine::new(&LocalRunner)
            .state()
            .is_ok_and(|state| state.is_stopping(package, node))
    }

    fn await_previous_worker(&self) {
        while let Some(progress) = self.read().filter(|progress| is_running(progress.worker)) {
            // The earlier worker has reported success and is still at work, so this one only repeats that answer.
            if progress.background {
                send(&Ok(()));
                std::process::exit(0);
            }
            std::thread::sleep(DEPENDENCY_POLL);
        }
    }

    fn finish(&self, result: &Result<(), ActionFailure>, is_cancelled: bool) {
        let phase = std::mem::replace(&mut *self.phase(), Phase::Finished);
        match (phase, result) {
            (Phase::Background, Ok(())) => self.clear(),
            (Phase::Background, Err(refusal)) => {
                let Parameters { package, node, .. } = self.parameters;
                // Pacemaker takes the package for started, so the failure has to be reported to it.
                let _ = self.write(true, Some(refusal.why.clone()));
                // If the report is lost, the next monitor repeats it.
                if !is_cancelled {
                    let _ = self.set(&attributes::failure_reason(package), Some(&refusal.why));
                    let _ = Engine::new(&LocalRunner).report_failure(&self.parameters.resource, node);
                }
            }
            _ => {
                self.clear();
                send(result);
            }
        }
    }

    /// Moves the start to the background as soon as it delays other work.
    fn watch(&self, configuration: &Configuration, package: &PackageConfig, finished: &Receiver<()>) {
        let engine = Engine::new(&LocalRunner);
        while finished.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) && *self.phase() == Phase::Foreground {
            let (Ok(state), Ok(disabled)) = (engine.state(), engine.switching_disabled()) else {
                continue;
            };

            let view = ClusterView {
                cluster: &configuration.cluster,
                packages: &configuration.packages,
                state: &state,
            };

            if view.has_waiting_work(&package.name, &disabled) {
                self.continue_in_background();
            }
        }
    }

    /// Marks the package as starting, and reports success to the agent once the cluster shows that mark.
    fn continue_in_background(&self) {
        let mut phase = self.phase();
        if *phase != Phase::Foreground {
            return;
        }

        let Parameters { package, node, .. } = self.parameters;
        let starting = attributes::starting(package);
        // The owner attribute is set too. Without it, a package whose switching is disabled might not stay on this node.
        let is_marked = self.write(true, None).is_ok()
            && self.set(&starting, Some("1")).is_ok()
            && self.set(&attributes::owner(package), Some("1")).is_ok();
        if !is_marked {
            return;
        }

        for _ in 0..ATTRIBUTE_CHECKS {
            std::thread::sleep(ATTRIBUTE_POLL);
            let state = Engine::new(&LocalRunner).state();
            if state.is_ok_and(|state| state.attribute(node, &starting).is_some()) {
                *phase = Phase::Background;
                send(&Ok(()));
                return;
            }
        }
    }

    /// Waits for dependencies that are starting in the background. If one fails, the cluster halts this package too.
    fn await_dependencies(&self, package: &PackageConfig) {
        let needs: Vec<_> = package.dependencies.iter().filter(|need| need.up).collect();
        let node = &self.parameters.node;
        let is_any_starting = |state: &EngineState| {
            needs.iter().any(|need| {
                state
                    .starting_in_background(&need.package)
                    .any(|other| need.location != DependencyLocation::SameNode || other == node)
            })
        };
        let are_all_up = |state: &EngineState| {
            let is_online = |name: &String| state.node(name).is_some_and(|node| node.online);
            needs.iter().all(|need| {
                state
                    .instances(&need.package)
                    .any(|instance| !instance.failed && instance.nodes.iter().any(is_online))
            })
        };

        let state = || Engine::new(&LocalRunner).state();
        if needs.is_empty() || !state().is_ok_and(|state| is_any_starting(&state)) {
            return;
        }
        // The wait must not hold up the cluster, so this start goes to the background too.
        loop {
            self.continue_in_background();
            std::thread::sleep(DEPENDENCY_POLL);
            if state().is_ok_and(|state| !is_any_starting(&state) && are_all_up(&state)) {
                return;
            }
        }
    }
}

fn is_running(process: ProcessId) -> bool {
    session::identify(process.pid as u32) == Some(process) && session::is_group_alive(process)
}

/// Passes the result to the agent, which may have been killed.
fn send(result: &Result<(), ActionFailure>) {
    let outcome: Outcome = match result {
        Ok(()) => (Status::Success as u8, String::new()),
        Err(refusal) => (refusal.status as u8, refusal.why.clone()),
    };
    let mut output = io::stdout().lock();
    let _ = serde_json::to_writer(&mut output, &outcome);
    let _ = writeln!(output);
}
