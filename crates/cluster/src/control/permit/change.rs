//! When the configuration may be changed. [`propose`] decides before the nodes are locked, and [`apply`] again with their locks.

use std::net::IpAddr;

use super::{refuse_detached, require_connected};
use crate::configuration::Configuration;
use crate::control::change::{Reconfiguration, is_vouched_for, may_miss_a_change};
use crate::control::{ControlError, Presence, Running, Survey};
use crate::engine::{EngineState, running_on};
use crate::files::{exclusive, heartbeat_links};
use crate::model::{ClusterConfig, PackageConfig};
use crate::plan::Mode;

pub(super) fn propose(survey: &Survey, change: &Reconfiguration) -> Result<(), ControlError> {
    let Some((_, before)) = &change.before else {
        return Ok(());
    };
    let after = &change.after.1;

    // A detached package must stay as it is, because no cluster is there to change it.
    let is_changed = |package: &str| before.package(package) != after.package(package);
    let affects_all_packages = !change.removed().is_empty() || before.cluster.name != after.cluster.name;
    refuse_detached(survey, |package, _| affects_all_packages || is_changed(package))?;
    let Some(Running { state, flags, .. }) = &survey.running else {
        return Ok(());
    };

    // The cluster also knows of detached packages on nodes that do not answer.
    for (package, mode) in &flags.modes {
        let Mode::Detached(nodes) = mode else { continue };
        let is_affected = |node: &&String| is_changed(package) || change.removed().contains(&node.as_str());
        if let Some(node) = nodes.iter().find(is_affected).cloned() {
            let packages = package.clone();
            return Err(ControlError::Detached { packages, node });
        }
    }

    // Refuse to delete a package that any node reports as running. The nodes' own reports are used, because Pacemaker does not know what
    // a node runs until it has probed that node.
    let is_deleted = |name: &String| after.package(name).is_none() && before.package(name).is_some();
    if let Some(name) = survey.present_packages().into_keys().find(is_deleted) {
        return Err(must_halt_package(&name));
    }

    // A node that runs a changed package must be connected, or it would reload the package from its old file.
    let owners: Vec<_> = after
        .packages
        .iter()
        .filter(|package| is_changed(&package.name))
        .flat_map(|package| running_on(state, &package.name))
        .collect();
    require_connected(survey, |node| owners.iter().any(|owner| owner == node))?;
    while_running(state, change, before)
}

pub(super) fn apply(
    survey: &Survey,
    change: &Reconfiguration,
    down: &[String],
    moved: &[String],
) -> Result<(), ControlError> {
    let Some((_, before)) = &change.before else {
        return Ok(());
    };

    let listed = Reconfiguration::names(before);
    // This check comes first, because the hint of its error explains best what the option --down confirms.
    let outdated = change.outdated(survey, &[down, moved].concat());
    if !outdated.is_empty() && !may_miss_a_change(outdated.len(), listed.len()) {
        return Err(ControlError::MayFormCluster(outdated.join(", ")));
    }
    if let Some((node, _)) = survey.silent.iter().find(|(_, presence)| **presence != Presence::Down) {
        return Err(ControlError::MayBeRunning(node.clone()));
    }

    // The connected nodes may have missed an earlier change of the list of nodes, which the new generation would then replace. To rule
    // that out, enough nodes must be "witnesses": they have a configuration of this cluster, or are declared down.
    let is_witness = |name: &&&str| match survey.node(name) {
        Some(info) => info.applied.is_some() && info.auth_key.as_ref() == Some(&change.auth_key),
        None => down.iter().any(|one| one == **name),
    };
    if !is_vouched_for(survey, listed.iter().filter(is_witness).count(), listed.len()) {
        return Err(ControlError::MayBeOutdated);
    }
    propose(survey, change)
}

fn must_halt_package(name: &str) -> ControlError {
    ControlError::MustBeHalted {
        what: format!("package {name}"),
        halt: format!("cmhaltpkg {name}"),
    }
}

/// What a running cluster does not allow.
fn while_running(state: &EngineState, change: &Reconfiguration, before: &Configuration) -> Result<(), ControlError> {
    if state.dc.is_some() && !state.quorate {
        return Err(ControlError::NoQuorum);
    }

    let after = &change.after.1;
    let unchangeable = if before.cluster.name == after.cluster.name {
        let address = changed_heartbeat(&before.cluster, &after.cluster);
        address.map(|address| format!("the heartbeat address {address} of the cluster"))
    } else {
        Some(format!("the name of the cluster {}", before.cluster.name))
    };
    if let Some(what) = unchangeable {
        let halt = "cmhaltcl".into();
        return Err(ControlError::MustBeHalted { what, halt });
    }

    for node in change.removed().into_iter().filter_map(|name| state.node(name)) {
        if node.unclean {
            return Err(ControlError::NotFenced(node.name.clone()));
        }
        if node.online {
            return Err(ControlError::MustBeHalted {
                what: format!("node {}", node.name),
                halt: format!("cmhaltnode {}", node.name),
            });
        }
    }

    let runs = |package: &&PackageConfig| !running_on(state, &package.name).is_empty();
    for old in before.packages.iter().filter(runs) {
        if after.package(&old.name).is_none_or(|new| restarts(old, new, state)) {
            return Err(must_halt_package(&old.name));
        }
        for new in after.packages.iter().filter(|new| new.name != old.name).filter(runs) {
            // What only one package may have cannot pass from one running package to another in a single change.
            let had = exclusive(old);
            let gets = exclusive(new);
            if let Some((what, _)) = had
                .into_iter()
                .find(|(what, _)| gets.iter().any(|(other, _)| other == what))
            {
                let from = old.name.to_string();
                let to = new.name.to_string();
                return Err(ControlError::Handover { what, from, to });
            }
        }
    }
    Ok(())
}

/// An address that a node would no longer have on the same link. A running Corosync can add and remove links, but not renumber them.
fn changed_heartbeat(before: &ClusterConfig, after: &ClusterConfig) -> Option<IpAddr> {
    let old_links = heartbeat_links(before).ok()?;
    let new_links = heartbeat_links(after).ok()?;
    // Each link has one address for each node, in the order of its cluster file. That order may have changed.
    old_links.iter().zip(&new_links).find_map(|(old_link, new_link)| {
        before.nodes.iter().zip(old_link).find_map(|(node, old)| {
            let position = after.nodes.iter().position(|other| other.name == node.name)?;
            (new_link.get(position)? != old).then_some(*old)
        })
    })
}

/// Whether Pacemaker would restart a running package for this change, because its agent gets other parameters.
fn restarts(old: &PackageConfig, new: &PackageConfig, state: &EngineState) -> bool {
    let can_reload = !state.unreloadable.contains(old.name.as_str());
    // The agent of a modular package reloads its timeouts and subnets.
    if old.is_modular() && new.is_modular() && can_reload {
        return old.kind != new.kind || old.log != new.log;
    }
    // Changed services need a restart only if the agent cannot reload.
    if !can_reload && old.services != new.services {
        return true;
    }

    old.run_script != new.run_script
        || old.halt_script != new.halt_script
        || old.run_timeout != new.run_timeout
        || old.halt_timeout != new.halt_timeout
        || old.log != new.log
        || old.subnets != new.subnets
        || old.kind != new.kind
}
