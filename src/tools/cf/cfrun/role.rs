//! The error for a command of the master that is typed on another machine.

use crate::tools::cf::policy_check;
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_cluster::control::running_on;
use dsau_cluster::engine::{Engine, LocalRunner};
use dsau_master::{Master, NotMaster};

/// This machine as the master, or an error that says where to run the command.
pub fn master(paths: &Paths) -> Result<Master, Fail> {
    Master::find(paths).map_err(|role| refusal(paths, role))
}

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
