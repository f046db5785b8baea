//! Keeps a push from locking the master out of its clients. The clients get cfservd.conf and update.conf with the policy.
//! If those files name a wrong user, address or master, no later push can reach the clients to correct the mistake.

use super::policy_reader::{PolicyReader, policy_host};
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_policy::Program;
use dsau_server::{Config, Peer};
use dsau_wizard::names::{NameService, SystemNameService};

/// Fails if the new policy (`programs`) or cfservd.conf (`server`) would cut the clients off from the master.
///
/// Only a new fault counts. So both are compared with the files in force, which the master has because it is a client of itself.
pub fn check(
    paths: &Paths,
    reader: &PolicyReader<'_>,
    programs: &[Program],
    server: Option<&Config>,
) -> Result<(), Fail> {
    let in_force = paths.inputs();
    // The new update.conf names another master than before, and that name does not resolve.
    if let Some(master) = policy_host(programs)
        && SystemNameService.addresses(&master).is_empty()
        && let Some(old) = reader.policy(&in_force).ok().as_deref().and_then(policy_host)
        && old != master
    {
        let text = format!("policyhost in update.conf changes from {old} to {master}, which does not resolve");
        return Err(Fail::new(Exit::Policy, text).hint("clients would no longer be able to fetch a policy"));
    }

    // The new cfservd.conf refuses this master, and the one in force admits it.
    if let Some(reason) = server.and_then(refusal)
        && let Ok(Some(old)) = reader.server(&in_force)
        && refusal(&old).is_none()
    {
        let text = "with the new cfservd.conf, clients would refuse cfrun from this master";
        return Err(Fail::new(Exit::Policy, text).because(reason));
    }
    Ok(())
}

/// Why a cfservd with this configuration would start no agent for the user who runs this program here.
fn refusal(config: &Config) -> Option<String> {
    let names = SystemNameService;
    let names_needed = config.names_needed_to_connect();
    // For each address of this machine: why a connection from it is refused, or `None` if it is admitted.
    let refused: Vec<_> = names
        .interfaces()
        .into_iter()
        .map(|address| {
            let name = if names_needed { names.name_of(address) } else { None };
            Peer::new(address, Vec::from_iter(name.map(|name| name.to_ascii_lowercase())))
        })
        .map(|peer| config.refuses_connection(&peer))
        .collect();
    // Which address the clients see depends on their network, so one admitted address is enough. That address has `None` here, which
    // sorts before every reason: the minimum is a reason only if all addresses are refused.
    if let Some(reason) = refused.iter().min().copied().flatten() {
        return Some(reason.to_string());
    }
    let user = dsau_agent::owner::user_name(nix::unistd::getuid().as_raw());
    config.refuses_agent(&user).map(|reason| reason.to_string())
}
