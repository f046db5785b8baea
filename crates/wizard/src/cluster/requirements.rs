//! What the cluster and its members must fulfil before a change. "The package" is `csync`, as which a highly available master runs.

use dsau_base::sys::Paths;

use super::lookup::{self, own_cluster};
use super::membership::Cluster;
use super::node_step::{self, Storage, StoragePart};
use crate::context::Environment;
use crate::error::{ClusterError, WizardError};
use crate::names::NameService;
use crate::remote::client::ClientStep;
use crate::remote::fleet;
use crate::site::current_config::followed_master;
use crate::this_node::ThisNode;

/// Checks a part of the answers about the storage on all members.
pub(crate) fn check_storage(
    env: Environment<'_>,
    cluster: &Cluster,
    part: StoragePart,
    storage: &Storage,
) -> Result<(), ClusterError> {
    let this = ThisNode::new(env.host, env.paths);
    node_step::check(&cluster.here, part, storage)
        .run(&this)
        .map_err(|source| ClusterError::node(&cluster.here, source))?;
    let mut nodes = node_step::nodes(env.remote, cluster.others());
    nodes.run(|node| node_step::check(&node.host.name, part, storage));
    node_step::all_done(&mut nodes)?;

    // Check here that no other package uses the disk. cmapplyconf would find that too late, because the wizard mounts the disk before it
    // applies the package.
    if matches!(part, StoragePart::Group | StoragePart::Device | StoragePart::All) {
        let conflicts = env.host.disk_conflicts(env.paths, storage.names())?;
        if let Some(conflict) = conflicts.into_iter().next() {
            return Err(conflict.into());
        }
    }
    Ok(())
}

/// Fails on a member that does not run the package now, and names the one that does. Every command starts with this: a
/// standby has neither the master's files nor its records.
pub(crate) fn require_owner(env: Environment<'_>) -> Result<(), WizardError> {
    let is_served = env.paths.master().is_symlink() && env.paths.master().join("inputs").is_dir();
    match own_cluster(env.paths, env.names) {
        Ok(Some(cluster)) if cluster.has_package() && !is_served => Err(lookup::not_master(env)),
        _ => Ok(()),
    }
}

/// Fails if the cluster has the package. `what`: the choice that is not possible then.
pub(crate) fn refuse_beside_package(
    paths: &Paths,
    names: &dyn NameService,
    what: &'static str,
) -> Result<(), WizardError> {
    match own_cluster(paths, names)? {
        Some(cluster) if cluster.has_package() => Err(ClusterError::PackageExists(what).into()),
        _ => Ok(()),
    }
}

/// A cluster whose members share no subnet can only be a client: the package's address could not move.
pub(crate) fn refuse_over_subnets(env: Environment<'_>, cluster: &Cluster) -> Result<(), WizardError> {
    if cluster.has_common_subnet(env.host) {
        return Ok(());
    }
    let master = master_elsewhere(env.paths, env.names);
    Err(ClusterError::CrossSubnet { master }.into())
}

/// The master that this system follows, with its address.
fn master_elsewhere(paths: &Paths, names: &dyn NameService) -> Option<String> {
    let name = followed_master(paths)?;
    Some(match names.addresses(&name).first() {
        Some(address) => format!("{name} ({address})"),
        None => name,
    })
}

/// Fails if a member is down.
pub(crate) fn require_members(env: Environment<'_>) -> Result<(), WizardError> {
    match own_cluster(env.paths, env.names)? {
        Some(cluster) => Ok(cluster.all_up(env.host)?),
        None => Ok(()),
    }
}

/// Fails unless a check passes on every other member.
pub(crate) fn require_of_members(env: Environment<'_>, check: fn(&str) -> ClientStep<()>) -> Result<(), WizardError> {
    let mut others = lookup::member_names(env.paths, env.names)?;
    others.retain(|name| !lookup::is_own(env.paths, env.names, name));
    let mut members = fleet::named(env.remote, &others);
    members.run(|member| check(&member.host.name));
    Ok(node_step::all_done(&mut members)?)
}
