//! Looks up this system's cluster, the names of its members, and the package `csync`, as which a highly available master runs.

use std::net::IpAddr;

use dsau_base::hosts::HostName;
use dsau_base::sys::Paths;

use super::membership::{Cluster, PackageState};
use crate::context::Environment;
use crate::error::{ClusterError, WizardError};
use crate::names::{self, NameService, ResolvedHost, own_name};
use crate::site::current_config::followed_master;
use crate::site::local;
use crate::site::package_settings::{PACKAGE, PackageSettings};

/// The cluster of this system; `None`: it is in none.
pub(crate) fn own_cluster(paths: &Paths, names: &dyn NameService) -> Result<Option<Cluster>, WizardError> {
    Ok(Cluster::find(paths, names)?)
}

/// Explains why this system lacks the files of a master: it is no master, or the package runs on another member or nowhere.
pub(crate) fn not_master(env: Environment<'_>) -> WizardError {
    let Ok(Some(cluster)) = own_cluster(env.paths, env.names) else {
        return WizardError::NotMaster;
    };
    match cluster.package(env.host) {
        Ok(PackageState::Absent) => WizardError::NotMaster,
        Ok(PackageState::Here) => ClusterError::NotServed.into(),
        Ok(PackageState::On(node)) => ClusterError::RunsOn(node).into(),
        Ok(PackageState::Halted) => ClusterError::Halted.into(),
        Err(error) => error.into(),
    }
}

/// The settings of a deleted package that was the master of this cluster, if this system still has its files and is still its client.
pub(crate) fn ended_package(paths: &Paths, names: &dyn NameService) -> Result<Option<PackageSettings>, WizardError> {
    // The package has not ended if it is still configured. If this system has a policy of its own, it is a master itself.
    let has_package = own_cluster(paths, names)?.is_some_and(|cluster| cluster.has_package());
    if has_package || paths.master().join("inputs/update.conf").exists() {
        return Ok(None);
    }
    let Some(followed) = followed_master(paths) else {
        return Ok(None);
    };
    // This system follows the package if its master's name has the package's address. A name that does not resolve counts too, because it
    // may have gone from DNS together with the package.
    let addresses = names.addresses(&followed);
    let package = PackageSettings::installed(paths);
    Ok(package.filter(|package| addresses.is_empty() || addresses.contains(&package.address)))
}

/// The fully qualified names of all members; none outside a cluster.
pub(crate) fn member_names(paths: &Paths, resolver: &dyn NameService) -> Result<Vec<String>, WizardError> {
    let Some(cluster) = own_cluster(paths, resolver)? else {
        return Ok(Vec::new());
    };
    cluster
        .node_names()
        .map(|name| Ok(names::find_qualified(resolver, name, name == cluster.here)?.name))
        .collect()
}

/// The master that runs as the package at `address`. Its name is `wanted`, or without that the name of the address. If this gives no
/// fully qualified name, it is `csync` in the domain of this system.
pub(crate) fn package_host(
    paths: &Paths,
    names: &dyn NameService,
    address: IpAddr,
    wanted: Option<&str>,
) -> Result<ResolvedHost, WizardError> {
    let qualified = |name: String| {
        let name = names
            .canonical(&name)
            .filter(|qualified| HostName::new(qualified).domain().is_some())
            .unwrap_or(name);
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let is_qualified = HostName::new(&name).domain().is_some() && names::is_name(&name);
        is_qualified.then_some(name)
    };

    let candidate = wanted.map(String::from).or_else(|| names.name_of(address));
    let name = match candidate.and_then(qualified) {
        Some(name) => name,
        None => {
            let own = names::find_qualified(names, &own_name(names)?, true)?;
            format!("{PACKAGE}.{}", own.domain())
        }
    };

    // The name must not resolve to another address. The exception is a line in /etc/hosts that the wizard has written for an earlier
    // package, because the wizard corrects that line.
    let found = names.addresses(&name);
    if let Some(there) = found.first().copied()
        && !found.contains(&address)
        && !local::is_own_hosts_line(paths, &name, there)
    {
        return Err(ClusterError::OtherAddress { name, there, address }.into());
    }

    let mut addresses = vec![address];
    if let Some(cluster) = own_cluster(paths, names)? {
        addresses.extend(cluster.addresses());
    }
    Ok(ResolvedHost { name, addresses })
}

/// Whether a name is that of this system, which is among the clients of a cluster's master.
pub(crate) fn is_own(paths: &Paths, names: &dyn NameService, name: &str) -> bool {
    matches!(own_cluster(paths, names), Ok(Some(cluster)) if cluster.is_here(names, name))
}

/// Whether a name is that of a member of this system's cluster.
pub(crate) fn is_node(paths: &Paths, names: &dyn NameService, name: &str) -> bool {
    matches!(own_cluster(paths, names), Ok(Some(cluster)) if cluster.has(names, name))
}
