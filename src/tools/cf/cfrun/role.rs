//! Whether this machine may push now, and the error for a command of the master that is typed on another machine.
//!
//! A master may be the package `csync` of a cluster. The nodes on which that package is not running are *standbys*.

use std::io;

use super::operator;
use crate::tools::cf::policy_check;
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_base::sys::process::PUSHED;
use dsau_cluster::engine::running_on;
use dsau_cluster::engine::{Engine, LocalRunner};
use dsau_master::staging::{self, StagingError};
use dsau_master::{Master, NotMaster, PushLock};
use dsau_wizard::csync::{self, GateError};

/// This machine as the master with migrated records, or an error that says where to run the command.
pub fn master(paths: &Paths) -> Result<Master, Fail> {
    let master = Master::find(paths).map_err(|role| refusal(paths, role))?;
    open_gate(&master)?;
    master
        .migrate()
        .map_err(|error| Fail::new(Exit::Failed, GateError::from(error)))?;
    Ok(master)
}

/// Fails if the records wait for other nodes to be upgraded, or are of a later release.
pub fn open_gate(master: &Master) -> Result<(), Fail> {
    csync::open_gate(master).map_err(|error| {
        error
            .hint()
            .into_iter()
            .fold(Fail::new(Exit::Failed, &error), Fail::hint)
    })
}

/// The error for a command that needs the master, with a hint where or how to run it. `role` says why this is not the master.
pub fn refusal(paths: &Paths, role: NotMaster) -> Fail {
    let fail = Fail::new(Exit::Failed, role.to_string());
    match role {
        NotMaster::NoAccess => fail.hint("run this command as root"),
        NotMaster::Client => match policy_check::master_name(paths) {
            Some(master) => fail.hint(format!("run this on {master}")),
            None => fail,
        },
        NotMaster::Standby => match Engine::new(&LocalRunner).state() {
            Ok(state) => match running_on(&state, "csync").first() {
                Some(node) => Fail::new(
                    Exit::Failed,
                    format!("the package csync is running on {node}, not on this node"),
                )
                .hint(format!("run this on {node}")),
                None => {
                    Fail::new(Exit::Failed, "the package csync is halted").hint("start it with 'cmmodpkg -e csync'")
                }
            },
            Err(_) => fail.hint("the cluster is not running here; 'cmviewcl -p csync' on another node names the owner"),
        },
    }
}

/// This machine, if the call is that of a master. Fails on a standby, whose call would be neither checked nor recorded.
pub fn find_master(paths: &Paths) -> Result<Option<Master>, Fail> {
    // With another inputs directory, or for a user with a work directory of their own, the call is not about the master's site.
    let has_own_policy = std::env::var_os("CFINPUTS").is_some() || !paths.records().starts_with(paths.work());
    match Master::find(paths) {
        _ if has_own_policy => Ok(None),
        Err(NotMaster::Standby) => Err(refusal(paths, NotMaster::Standby)),
        Err(_) => Ok(None),
        Ok(master) => open_gate(&master).map(|()| Some(master)),
    }
}

/// Takes the push lock. If another push holds it, calls `before_waiting` and waits.
///
/// The outer error ends the push. The inner error means that the lock cannot be taken because the master's records cannot be written.
/// It is returned only without staging, where the push can go on without the lock.
pub fn lock(
    master: &Master,
    purpose: &str,
    before_waiting: &mut dyn FnMut() -> Result<(), Fail>,
) -> Result<io::Result<PushLock>, Fail> {
    // `wait` can only answer whether to wait, so it leaves an error of `before_waiting` in `prepared`.
    let mut prepared = Ok(());
    let mut wait = |holder: &str| {
        // This cfrun was started by an agent that a push has started. That push waits for the agent, so waiting here would deadlock.
        if std::env::var_os(PUSHED).is_some() {
            return false;
        }
        prepared = before_waiting();
        if prepared.is_ok() {
            stderr_line(&format!("cfrun: waiting for another push: {holder}"));
        }
        prepared.is_ok()
    };
    let lock = PushLock::acquire(master, purpose, &mut wait);
    prepared?;

    match lock {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(Fail::new(Exit::Failed, "another push is running").because(error))
        }
        Err(error) if staging::is_enabled(master) => Err(operator::failed(StagingError::from(error).into())),
        lock => Ok(lock),
    }
}
