//! When nodes and the whole cluster may be started, halted, detached and deleted.
//!
//! To detach a node is to halt the cluster software on it while its packages keep running. Those packages are then "detached".

use super::{refuse_detached, require_connected};
use crate::control::{ControlError, Running, Survey, detached_packages};
use crate::engine::{EngineState, running_on};
use crate::model::PackageConfig;
use crate::node::protocol::NodeInfo;
use crate::plan::Mode;

pub(super) fn start_cluster(survey: &Survey, chosen: &[&str]) -> Result<(), ControlError> {
    // Nodes that wait for others after a power failure are no running cluster.
    if let Some(state) = survey.state().filter(|state| state.quorate) {
        let online = state.nodes.iter().filter(|node| node.online);
        return Err(ControlError::AlreadyRunning(
            online.map(|node| node.name.clone()).collect(),
        ));
    }
    // A package that is detached on a node that is not being started would be started a second time.
    refuse_detached(survey, |_, node| !chosen.contains(&node))
}

pub(super) fn start_node(survey: &Survey, node: &str) -> Result<(), ControlError> {
    match (survey.state(), survey.node(node)) {
        (Some(state), Some(info)) if state.quorate => refuse_unknown(state, info),
        _ => Ok(()),
    }
}

/// Fails if a node runs a package that the cluster does not have. Another package may have been given its disks.
pub(in crate::control) fn refuse_unknown(state: &EngineState, info: &NodeInfo) -> Result<(), ControlError> {
    let unknown = detached_packages(info)
        .iter()
        .find(|package| state.instances(package).count() == 0);
    match unknown {
        Some(package) => Err(ControlError::UnknownPackage {
            package: package.clone(),
            node: info.hostname.clone(),
        }),
        None => Ok(()),
    }
}

/// Fails if packages run on a node; without one, on any node. `place` names the node or the cluster.
pub(super) fn require_empty(running: &Running, node: Option<&str>, place: String) -> Result<(), ControlError> {
    let packages = running.state.packages_on(node).join(", ");
    if packages.is_empty() {
        Ok(())
    } else {
        Err(ControlError::PackagesRun { place, packages })
    }
}

/// Permits the halt of the packages on `node`, or of all packages if it is `None`. Running packages need `force`, and a detached package
/// is never halted. `place` names the node or the cluster in the error.
pub(super) fn halt(running: &Running, node: Option<&str>, place: String, force: bool) -> Result<(), ControlError> {
    if !force {
        require_empty(running, node, place)?;
    }

    let packages = running.state.packages_on(node);
    for (package, mode) in &running.flags.modes {
        let Mode::Detached(nodes) = mode else { continue };
        let is_affected = match node {
            None => true,
            // A multi-node package may be detached on other nodes only, which does not keep this one from halting.
            Some(node) => packages.contains(package) && nodes.iter().any(|detached_on| detached_on == node),
        };
        if is_affected {
            let packages = package.clone();
            let node = nodes.join(" ");
            return Err(ControlError::Detached { packages, node });
        }
    }
    Ok(())
}

pub(super) fn halt_cluster(survey: &Survey, name: &str, force: bool) -> Result<(), ControlError> {
    require_connected(survey, |_| true)?;
    // Nodes that wait for a quorum do not know of detached packages, so this goes by what each node has reported.
    refuse_detached(survey, |_, _| true)?;
    let halt = |running| halt(running, None, format!("cluster {name}"), force);
    survey.running.as_ref().map_or(Ok(()), halt)
}

/// Checks that these packages are up.
fn require_detachable(Running { state, flags, .. }: &Running, packages: &[String]) -> Result<(), ControlError> {
    for package in packages {
        let is_unsettled = state
            .instances(package)
            .filter(|instance| !instance.nodes.is_empty())
            .any(|instance| instance.failed || instance.role != "Started");
        let why = if matches!(flags.modes.get(package), Some(Mode::Maintenance { .. })) {
            "it is in maintenance mode".to_string()
        } else if is_unsettled || state.starting_in_background(package).count() > 0 {
            "it is starting or halting, or has failed".to_string()
        } else {
            continue;
        };
        let package = package.clone();
        return Err(ControlError::NotDetachable { package, why });
    }
    Ok(())
}

pub(super) fn detach_node(running: &Running, node: &str, packages: &[PackageConfig]) -> Result<(), ControlError> {
    let here = running.state.packages_on(Some(node));
    require_detachable(running, &here)?;
    // To Pacemaker, a detached package is down, so it would halt the packages on other nodes that depend on it.
    for other in packages.iter().filter(|other| !here.contains(&other.name)) {
        let need = other
            .dependencies
            .iter()
            .find(|need| need.up && here.contains(&need.package));
        if let Some(need) = need
            && !running_on(&running.state, &other.name).is_empty()
        {
            return Err(ControlError::NotDetachable {
                package: need.package.to_string(),
                why: format!("package {} on another node depends on it", other.name),
            });
        }
    }
    Ok(())
}

pub(super) fn detach_cluster(survey: &Survey) -> Result<(), ControlError> {
    require_connected(survey, |_| true)?;
    let check = |running: &Running| require_detachable(running, &running.state.packages_on(None));
    survey.running.as_ref().map_or(Ok(()), check)
}

pub(super) fn delete_cluster(survey: &Survey, name: &str) -> Result<(), ControlError> {
    if survey.running.is_some() {
        return Err(ControlError::MustBeHalted {
            what: format!("the cluster {name}"),
            halt: "cmhaltcl".into(),
        });
    }
    refuse_detached(survey, |_, _| true)
}
