//! When a package may be run, halted, switched and taken into maintenance mode.

use super::PackageAction;
use crate::control::{ControlError, Running, unrecorded};
use crate::engine::{halt_failed_on, running_on};
use crate::model::{ClusterConfig, PackageConfig, PackageType};
use crate::obstacle::ClusterView;
use crate::plan::attributes;

pub(super) fn permit(
    running: &Running,
    cluster: &ClusterConfig,
    packages: &[PackageConfig],
    package: &PackageConfig,
    action: PackageAction<'_>,
) -> Result<(), ControlError> {
    let state = &running.state;
    let name = package.name.to_string();
    let maintenance = running.maintenance_mode(&name)?;
    // The nodes that run the package.
    let owners = running_on(state, &name);
    let in_maintenance = |node: &str| ControlError::InMaintenance {
        package: name.clone(),
        node: node.to_string(),
    };

    let runs_on = |node: &str| ControlError::PackageRuns {
        package: name.clone(),
        node: node.to_string(),
    };
    let not_eligible = |node: &str, why: String| ControlError::NotEligible {
        package: name.clone(),
        node: node.to_string(),
        why,
    };

    let is_failover = package.kind == PackageType::Failover;
    let refusal = match action {
        PackageAction::Run(node) => match (maintenance, halt_failed_on(state, &name)) {
            // A package in maintenance mode is tied to one node.
            (Some((only, _)), _) if only != node => Some(in_maintenance(only)),
            // A start hands the package to Pacemaker for a moment. If the package is already running in maintenance mode, Pacemaker would
            // then react to whatever the maintenance has broken, so the start is refused.
            (Some(_), _) if !owners.is_empty() => Some(runs_on(node)),
            // After a failed halt, parts of the package may still be running on that node.
            (_, Some(node)) => Some(ControlError::HaltFailed { package: name, node }),
            _ => {
                let mut state = state.clone();
                // Starting a multi-node package on a node also enables it there. So the check uses a copy of the state in which the
                // package is not disabled on this node.
                if !is_failover {
                    state.attributes.remove(&(node.into(), attributes::disabled(&name)));
                }

                let view = ClusterView {
                    cluster,
                    packages,
                    state: &state,
                };
                // A failover package must not be running anywhere, and any other kind not on this node.
                match owners.iter().find(|owner| is_failover || *owner == node) {
                    Some(owner) => Some(runs_on(owner)),
                    None => view.obstacle(package, node).map(|why| not_eligible(node, why)),
                }
            }
        },
        PackageAction::Halt(nodes) => {
            // Until the cluster has formed, a package that seems to be down may be running on a node that has not joined.
            let is_in_doubt = owners.is_empty() && !(state.quorate && running.is_formed);
            let not_an_owner = nodes.iter().find(|node| !owners.contains(node)).cloned();
            if is_in_doubt && let Some(node) = unrecorded(state).next() {
                Some(ControlError::Unaccounted(node.name.clone()))
            } else if owners.is_empty() || not_an_owner.is_some() {
                Some(ControlError::PackageHalted {
                    package: name,
                    node: not_an_owner,
                })
            } else {
                None
            }
        }
        // In maintenance mode, switching can be enabled for single nodes, but not for the whole cluster.
        PackageAction::Switch { nodes, enabled: true } => match maintenance {
            Some((node, _)) if nodes.is_empty() => Some(in_maintenance(node)),
            _ => None,
        },
        PackageAction::Switch { nodes, enabled: false } => {
            let has_left = |node: &&String| state.node(node).is_none_or(|node| !node.online);
            nodes.iter().find(has_left).cloned().map(ControlError::NotJoined)
        }
        PackageAction::BeginMaintenance(_) if !is_failover => Some(ControlError::NotFailover(name)),
        PackageAction::BeginMaintenance(node) => match owners.last() {
            Some(owner) if owner != node => Some(runs_on(owner)),
            _ if package.nodes_in(cluster).contains(&node) => None,
            _ => Some(not_eligible(node, "the node is not listed in the package file".into())),
        },
        PackageAction::EndMaintenance => {
            let is_partial = maintenance.is_some_and(|(_, is_partial)| is_partial);
            (is_partial && !owners.is_empty()).then_some(ControlError::PartlyStarted(name))
        }
    };
    refusal.map_or(Ok(()), Err)
}
