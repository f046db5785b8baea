//! Packages on this node: the OCF agent that runs their control scripts, the services these start, their addresses.
//!
//! Pacemaker starts [`Agent`] for each action. What must live between two actions is in the state directory ([`state`])
//! and in two processes that watch the services ([`supervisor`]).
//!
//! A package is one resource of the type `ocf:dsau:package`. The control script of a modular package is generated from the steps of
//! `csync.script.template`, so csync, legacy and modular packages start and halt in the same way. When the file of a running modular
//! package changes, Pacemaker calls `reload-agent`. That halts and starts only the parts that differ, and restores the earlier ones if it
//! fails (`agent/online`).
//!
//! The agent records what the run script has taken (`holdings`). At a halt it releases whatever the halt script leaves of that, and fails
//! if it cannot (`release`). While a package is up, the monitor action checks its mounts (`storage`). No mount may hide a mount of another
//! package (`layout`). clog_tail(8) closes its files before an unmount (`text_logs`).
//!
//! A systemd unit of a package has a drop-in that lets it start only while the package permits it (`units`). cfagent(8) locks that permit
//! while it tries a change on the unit, and the watchers report no failure during that time (`watch`).

pub mod address;
mod agent;
pub mod disks;
mod evidence;
mod holdings;
mod inspect;
pub mod keeper;
mod layout;
mod limits;
mod log;
mod maintenance;
pub mod migrate;
mod mounts;
mod parameters;
mod protocol;
mod release;
mod report;
mod request;
pub mod resources;
mod running;
mod script;
mod services;
pub(crate) mod settings;
mod state;
mod storage;
pub mod supervisor;
pub mod text_logs;
mod tool;
mod units;
mod users;
mod validate;
mod watch;

use std::collections::BTreeMap;
use std::time::Duration;

pub use agent::{ActionFailure, Agent, ClusterChecks, Status};
pub use holdings::{Holdings, holdings, mount_points};
pub use inspect::{Inspection, inspect};
pub use layout::is_shared_mount;
pub use parameters::{ParameterError, Parameters, metadata};
pub use protocol::{ServiceState, ServiceStatus};
pub use request::{NodeRequest, RequestError, answer};
pub use units::{UnitError, guard_units};
pub use watch::{WatchError, WatchedService};

use protocol::{Reply, Request, ask};
use state::StateDir;

use dsau_base::sys::Paths;

/// The program behind the agent, its guard and its supervisor.
pub const PROGRAM: &str = "cmserviced";

/// How long a service may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the supervisor of a package may take to list its services.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a service was not started or halted.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// The name of the package is invalid.
    #[error("'{0}': {1}")]
    Name(String, &'static str),
    /// There is no supervisor.
    #[error("the package {0} is not up on this node: {why}", why = dsau_base::diag::plain(&.1.to_string()))]
    NotUp(String, std::io::Error),
    /// The supervisor refused.
    #[error("{0}")]
    Refused(String),
}

/// Starts a service of a package (cmrunserv). `restarts` limits how often it is restarted; `None` means no limit.
pub fn run_service(
    paths: &Paths,
    package: &str,
    name: &str,
    command: &str,
    restarts: Option<u32>,
) -> Result<(), ServiceError> {
    let request = Request::Run {
        name: name.to_string(),
        command: command.to_string(),
        restarts,
        limits: limits::Limits::current(),
    };
    send(paths, package, &request, Some(START_TIMEOUT))
}

/// Ends a service of a package and waits for it (cmhaltserv).
pub fn halt_service(paths: &Paths, package: &str, name: &str) -> Result<(), ServiceError> {
    let request = Request::Halt { name: name.to_string() };
    send(paths, package, &request, None)
}

/// The packages of which anything may be running on this node, whether or not their supervisors answer.
pub fn present(paths: &Paths) -> Vec<String> {
    let mut names = StateDir::packages(paths);
    names.retain(|name| !matches!(StateDir::new(paths, name).read(), Ok(None)));
    names.sort();
    names
}

/// The services of all packages that are up on this node, by package.
pub fn running_services(paths: &Paths) -> BTreeMap<String, Vec<ServiceState>> {
    let mut by_package = BTreeMap::new();
    for package in StateDir::packages(paths) {
        let socket = StateDir::new(paths, &package).socket();
        let Ok(Reply::Services { mut services }) = ask(&socket, &Request::Status, Some(STATUS_TIMEOUT)) else {
            continue;
        };

        // In maintenance mode, the watcher of a unit keeps running when the unit is down, so the supervisor reports it as up.
        for service in &mut services {
            if service.status == ServiceStatus::Up
                && WatchedService::find(paths, Some(&package), &service.name).is_ok_and(|watched| watched.is_down())
            {
                service.status = ServiceStatus::Failed;
            }
        }
        by_package.insert(package, services);
    }
    by_package
}

fn send(paths: &Paths, package: &str, request: &Request, timeout: Option<Duration>) -> Result<(), ServiceError> {
    parameters::check_name(package).map_err(|why| ServiceError::Name(package.to_string(), why))?;
    match ask(&StateDir::new(paths, package).socket(), request, timeout) {
        Ok(Reply::Refused { why }) => Err(ServiceError::Refused(why)),
        Ok(_) => Ok(()),
        Err(error) => Err(ServiceError::NotUp(package.to_string(), error)),
    }
}
