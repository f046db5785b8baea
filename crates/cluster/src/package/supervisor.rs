//! The processes that outlive the run script and watch a package's services.
//!
//! There are two, in one session with the services. The supervisor owns the services and answers on a Unix socket. The
//! guard only waits for the supervisor: if that dies, the guard kills the services and reports the failure; if the guard
//! dies, the supervisor does the same. So no service runs on without anybody who watches it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use nix::sys::signal::Signal;
use signal_hook::consts::SIGTERM;
use signal_hook::iterator::Signals;

use super::keeper::program;
use super::log::PackageLog;
use super::parameters::Parameters;
use super::protocol::{Reply, Request, read_line, write_line};
use super::services::{Package, Restart, ServiceCommand, Services, Verdict};
use super::state::{Phase, StateDir};
use super::watch::{Observed, WatchedService};
use super::{report, storage, text_logs};
use dsau_base::sys::Paths;
use dsau_base::sys::session::{self, ProcessId};
use dsau_base::text::error_text;

/// The argument with which the agent's program becomes the guard.
pub const GUARD: &str = "guard";
/// The argument with which the agent's program becomes the supervisor.
pub const SUPERVISOR: &str = "supervise";

/// How long a client may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts the guard, which starts the supervisor. The socket exists when this returns; requests wait in its queue for the supervisor.
pub(super) fn start(state: &StateDir, log: &PackageLog) -> io::Result<ProcessId> {
    let path = state.socket();
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    let listener = UnixListener::bind(&path)?;
    let mut guard = program(GUARD);
    guard
        .stdin(OwnedFd::from(listener))
        .stdout(log.output()?)
        .stderr(log.output()?);
    session::new_session(&mut guard);
    let child = guard.spawn()?;
    session::identify(child.id()).ok_or_else(|| io::Error::other("the supervisor exited immediately"))
}

/// The guard: starts the supervisor, which inherits the socket as standard input, and waits for it.
#[expect(clippy::disallowed_methods, reason = "the supervisor runs as long as its package")]
pub fn guard(parameters: &Parameters, paths: &Paths) -> io::Result<()> {
    let mut command = program(SUPERVISOR);
    session::signal_on_parent_exit(&mut command, Signal::SIGTERM);
    let mut child = command.spawn()?;
    // Standard input is the listening socket. Close this copy, so that a connection is refused once the supervisor is gone.
    nix::unistd::dup2_stdin(File::open("/dev/null")?)?;
    if child.wait()?.success() {
        return Ok(());
    }
    if let Some(own) = session::identify(std::process::id()) {
        session::kill_session(own);
    }
    report_loss(parameters, paths, "its service supervisor has died");
    Ok(())
}

/// A callback that gets the reason why a service has been started again. It runs in a thread of its own.
pub type OnRestart = fn(&Parameters, &Paths, &str);

/// The supervisor: serves until it is asked to end, or until the guard dies.
pub fn supervise(parameters: &Parameters, paths: &Paths, on_restart: OnRestart) -> io::Result<()> {
    // The listening socket is inherited as standard input.
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    nix::unistd::dup2_stdin(File::open("/dev/null")?)?;
    let log = PackageLog::open(&parameters.log, &parameters.node)?;
    let package = Box::new(Supervised {
        parameters: parameters.clone(),
        paths: paths.clone(),
        on_restart,
    });
    let services = Arc::new(Services::new(log, parameters.services.clone(), package));

    let (sender, ended) = mpsc::channel();
    let mut signals = Signals::new([SIGTERM])?;
    let terminated = sender.clone();
    std::thread::spawn(move || {
        if signals.forever().next().is_some() {
            let _ = terminated.send(End::Terminated);
        }
    });

    let serving = Arc::clone(&services);
    let state = StateDir::new(paths, &parameters.package);
    std::thread::spawn(move || accept(&serving, &state, &listener, &sender));
    match ended.recv() {
        Ok(End::Asked) => Ok(()),
        Ok(End::Terminated) | Err(_) => {
            services.kill();
            report_loss(parameters, paths, "its service supervisor was terminated");
            Ok(())
        }
        Ok(End::Socket(error)) => Err(error),
    }
}

/// The package, as the [`Services`] of the supervisor call it back.
struct Supervised {
    parameters: Parameters,
    paths: Paths,
    on_restart: OnRestart,
}

impl Package for Supervised {
    fn judge(&self, service: &str, was_killed: bool) -> Verdict {
        let state = StateDir::new(&self.paths, &self.parameters.package);
        let observed = Observed::load(&state, service);
        let is_watcher = || WatchedService::find(&self.paths, Some(&self.parameters.package), service).is_ok();
        // A unit or health check is represented here by a watcher process, which records a failure of its service and then exits. If the
        // watcher was killed without such a record, the service may be fine. So the watcher is started again, and that does not count as
        // a restart.
        let has_failure_to_count = observed.failure.is_some() && !observed.in_maintenance;
        let restart = if was_killed && !has_failure_to_count && is_watcher() {
            Restart::Uncounted
        } else if super::maintenance::is_in_maintenance(&self.parameters.package) {
            Restart::Suspended
        } else if super::watch::is_shutting_down() {
            Restart::Pointless
        } else if observed.in_maintenance {
            Restart::Refused("it was down when maintenance mode ended".to_string())
        } else {
            // The restart is refused if a file system of the package is unusable: the service might work on the local files below the
            // mount point.
            storage::failure(&state).map_or(Restart::Allowed, Restart::Refused)
        };
        let how = observed.failure;
        Verdict { how, restart }
    }

    fn restarted(&self, why: String) {
        let on_restart = self.on_restart;
        let parameters = self.parameters.clone();
        let paths = self.paths.clone();
        std::thread::spawn(move || on_restart(&parameters, &paths, &why));
    }

    fn fail(&self, why: &str) {
        report::failed(&self.parameters, &self.paths, why);
    }
}

/// Why the supervisor ends.
enum End {
    /// The agent has asked for it.
    Asked,
    /// SIGTERM: the guard has died, or somebody ends it by hand.
    Terminated,
    /// No request can come any more.
    Socket(io::Error),
}

fn accept(services: &Arc<Services>, state: &StateDir, listener: &UnixListener, end: &Sender<End>) {
    loop {
        match listener.accept() {
            Ok((stream, _)) => {
                let services = Arc::clone(services);
                let state = state.clone();
                let end = end.clone();
                std::thread::spawn(move || serve(&services, &state, stream, &end));
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                let _ = end.send(End::Socket(error));
                return;
            }
        }
    }
}

/// Answers one request. A client that has gone away needs no answer.
fn serve(services: &Arc<Services>, state: &StateDir, mut stream: UnixStream, end: &Sender<End>) {
    let request = stream
        .set_read_timeout(Some(REQUEST_TIMEOUT))
        .and_then(|()| read_line(&stream));
    let done = |result: Result<(), String>| match result {
        Ok(()) => Reply::Done,
        Err(why) => Reply::refused(why),
    };
    let ends = matches!(request, Ok(Request::End));
    let reply = match request {
        Err(error) => Reply::refused(format!("cannot read the request: {error}")),
        Ok(Request::Run {
            name,
            command,
            restarts,
            limits,
        }) => done(services.run(&name, ServiceCommand { line: command, limits }, restarts)),
        Ok(Request::ResetRestarts { name }) => done(services.reset_restarts(&name)),
        Ok(Request::Halt { name }) => done(services.halt(&name)),
        Ok(Request::Status) => Reply::Services {
            services: services.states(),
        },
        Ok(Request::Started) => done(services.package_is_up()),
        Ok(Request::Halting) => {
            services.package_halts();
            Reply::Done
        }
        Ok(Request::Configure {
            halt_timeouts,
            restarts,
        }) => {
            services.configure(seconds(halt_timeouts), &restarts);
            Reply::Done
        }
        Ok(Request::Changing) => {
            services.package_changes();
            Reply::Done
        }
        Ok(Request::Forget { name }) => {
            services.forget(&name);
            Reply::Done
        }
        Ok(Request::Fail { why }) => {
            services.fail(&why);
            Reply::Done
        }
        Ok(Request::SaveLogPositions { point, text }) => {
            done(text_logs::write_positions(state, &point, &text).map_err(|error| error_text(&error)))
        }
        Ok(Request::End) => {
            services.kill();
            Reply::Done
        }
    };
    let _ = write_line(&mut stream, &reply);
    if ends {
        let _ = end.send(End::Asked);
    }
}

fn seconds(times: BTreeMap<String, u64>) -> BTreeMap<String, Duration> {
    let time = |(name, seconds)| (name, Duration::from_secs(seconds));
    times.into_iter().map(time).collect()
}

/// Reports the loss of the supervisor or guard if the package is up. During a start or halt, the agent notices the loss by itself.
fn report_loss(parameters: &Parameters, paths: &Paths, why: &str) {
    let record = StateDir::new(paths, &parameters.package).read().ok().flatten();
    if record.is_some_and(|record| record.phase == Phase::Up) {
        report::failed(parameters, paths, why);
    }
}
