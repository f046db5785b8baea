//! What a cluster allows while its nodes run different releases of dsau.
//!
//! Its configuration stays as it is, so that no node gets files that it cannot read. Only nodes may be removed. Commands that leave the
//! configuration alone are not restricted.

use crate::configuration::Configuration;
use crate::control::ControlError;
use crate::control::change::Reconfiguration;
use crate::model::{ClusterConfig, PackageConfig};
use crate::upgrade::Mixed;

pub(in crate::control) fn permit_while_mixed(mixed: Mixed, change: &Reconfiguration) -> Result<(), ControlError> {
    match &change.before {
        Some((_, before)) if only_removes(before, &change.after.1, &change.removed()) => Ok(()),
        _ => Err(ControlError::Mixed(mixed)),
    }
}

/// Whether nodes are removed, and nothing changes with them but settings that their removal can make invalid.
fn only_removes(before: &Configuration, after: &Configuration, removed: &[&str]) -> bool {
    let mut cluster = ClusterConfig {
        quorum_server: after.cluster.quorum_server.clone(),
        sites: after.cluster.sites.clone(),
        weight_defaults: after.cluster.weight_defaults.clone(),
        access: after.cluster.access.clone(),
        ..before.cluster.clone()
    };
    cluster.nodes.retain(|node| !removed.contains(&node.name.as_str()));

    let is_kept = |(old, new): (&PackageConfig, &PackageConfig)| {
        let mut staying = old.nodes_in(&before.cluster);
        staying.retain(|node| !removed.contains(node));
        let expected = PackageConfig {
            nodes: new.nodes.clone(),
            weights: new.weights.clone(),
            access: new.access.clone(),
            ..old.clone()
        };
        // A package that loses all its nodes needs others.
        *new == expected && (staying.is_empty() || staying == new.nodes_in(&after.cluster))
    };
    !removed.is_empty()
        && cluster == after.cluster
        && before.packages.len() == after.packages.len()
        && before.packages.iter().zip(&after.packages).all(is_kept)
}
