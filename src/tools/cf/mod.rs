//! Configuration synchronization: the agent, its server, and their helpers.

pub mod cfagent;
pub mod cfexecd;
pub mod cfkey;
pub mod cflink;
pub mod cfrole;
pub mod cfrun;
pub mod cfservd;
pub mod cfshow;
pub mod cftest;
mod host_list;
mod lint;
mod lock_out;
pub mod policy_check;
mod policy_reader;
pub mod policy_report;
mod site;
pub mod undo_history;

pub use cfrun::role;

use crate::tools::Tool;
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_base::sys::pid_file::{PidFile, PidFileError};
use dsau_transfer::keys::{KeyError, KeyStore};
use dsau_transfer::tls::Identity;

pub static TOOLS: &[&Tool] = &[
    &cfagent::TOOL,
    &cfexecd::TOOL,
    &cfkey::TOOL,
    &cflink::TOOL,
    &cfrole::TOOL,
    &cfrun::TOOL,
    &cfservd::TOOL,
    &cfshow::TOOL,
    &cftest::TOOL,
];

/// Locks the PID file of a daemon; there is one of each per host.
fn take_pid_file(paths: &Paths, daemon: &str) -> Result<PidFile, Fail> {
    let path = paths.pid_file(daemon);
    PidFile::take(&path).map_err(|error| match error {
        PidFileError::Running(_) => Fail::new(Exit::Failed, format!("{daemon} is already running")).because(error),
        PidFileError::Io(_) => Fail::new(Exit::Failed, format!("cannot write {}", path.display())).because(error),
    })
}

/// Refuses to start a service whose rc file says that it is not configured. The units check that with `ExecCondition=`, but
/// systemd before 243 ignores that setting. It does pass the variables of the rc file to the service, so the check is repeated here.
fn check_configured(service: &str, variable: &str) -> Result<(), Fail> {
    match std::env::var(variable) {
        Ok(value) if value.trim() == "0" => Err(Fail::usage(format!("{service} is not configured to run here"))
            .hint(format!("set {variable}=1 in /etc/rc.config.d/{service}"))),
        _ => Ok(()),
    }
}

/// The key of this machine, for TLS.
fn identity(paths: &Paths) -> Result<Identity, Fail> {
    let store = KeyStore::at(paths.ppkeys());
    let key = store.load_local().map_err(|fault| match fault {
        KeyError::Missing(_) => Fail::new(Exit::Unreachable, dsau_transfer::sync::NO_KEYS),
        other => Fail::new(Exit::Unreachable, other),
    })?;
    Identity::new(&key).map_err(|e| Fail::new(Exit::Internal, e))
}

/// Reads the path of a built release on a command line.
fn release_path(text: &str) -> Result<String, &'static str> {
    if dsau_policy::release::is_valid_path(text.as_bytes()) {
        Ok(text.trim_end_matches('/').into())
    } else {
        Err("it must be the path of a rule in releases:, such as /opt/shop")
    }
}
