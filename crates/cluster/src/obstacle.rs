//! Why a package cannot run on a node.

use std::collections::BTreeSet;

use crate::engine::{EngineState, Resource, running_on};
use crate::model::{ClusterConfig, Dependency, DependencyLocation, PACKAGE_LIMIT, PackageConfig, Thousandths};
use crate::plan::{attributes, subnet_attributes};

/// What the files say of a cluster and its packages, and what runs.
pub(crate) struct ClusterView<'a> {
    pub cluster: &'a ClusterConfig,
    pub packages: &'a [PackageConfig],
    pub state: &'a EngineState,
}

impl ClusterView<'_> {
    /// What keeps a halted package from starting on a node whatever else runs there; none: it may start.
    pub fn obstacle(&self, package: &PackageConfig, node: &str) -> Option<String> {
        let name = package.name.as_str();
        if !package.nodes_in(self.cluster).contains(&node) {
            return Some("the node is not listed in the package file".to_string());
        }
        match self.state.node(node) {
            Some(member) if member.online && member.standby => {
                return Some(format!(
                    "{node} is in standby; it accepts packages again after 'cmrunnode {node}'"
                ));
            }
            Some(member) if member.online && !member.shutdown => {}
            _ => return Some("it is not running in the cluster".to_string()),
        }

        if !self.state.quorate {
            return Some("this part of the cluster has no quorum, so it runs no packages".to_string());
        }
        if self.state.attribute(node, &attributes::disabled(name)).is_some() {
            return Some(format!(
                "the package is disabled there; enable it with 'cmmodpkg -e -n {node} {name}'"
            ));
        }
        if let Some(why) = self.lost_resource(package, node) {
            return Some(why);
        }

        let unmet = package.dependencies.iter().find(|need| !self.is_met(need, node))?;
        let state = if unmet.up { "UP" } else { "DOWN" };
        let other = &unmet.package;
        Some(match unmet.location {
            DependencyLocation::SameNode => format!("it needs package {other} to be {state} on {node}"),
            DependencyLocation::DifferentNode => format!("it needs package {other} to be {state} on another node"),
            _ => format!("it needs package {other} to be {state}"),
        })
    }

    /// The monitored subnet or resource without which a package cannot run on a node.
    pub fn lost_resource(&self, package: &PackageConfig, node: &str) -> Option<String> {
        let lost = |name: &String| {
            let value = self.state.attribute(node, name);
            value
                .and_then(|value| value.parse::<i64>().ok())
                .is_some_and(|value| value < 1)
        };
        let subnet = package
            .subnets
            .iter()
            .find(|subnet| subnet_attributes(self.cluster, subnet).iter().any(lost));
        subnet
            .map(|subnet| format!("{node} has lost the subnet {subnet}"))
            .or_else(|| package.unmet_resource(|name| self.state.attribute(node, name)))
    }

    /// Whether Pacemaker has a node to fence, or a package other than `except` to halt or start. It may err towards true.
    /// `disabled`: the packages whose switching is disabled.
    pub fn has_waiting_work(&self, except: &str, disabled: &BTreeSet<String>) -> bool {
        let waits = |package: &PackageConfig, instance: &Resource| {
            let name = package.name.as_str();
            if !instance.managed || instance.blocked || instance.is_starting() || instance.is_stopping() {
                return false;
            }
            if let Some(owner) = instance.nodes.first() {
                return instance.failed || instance.is_halted() || self.obstacle(package, owner).is_some();
            }

            let owners = running_on(self.state, name);
            let may_start = |node: &&str| {
                (!disabled.contains(name) || self.state.attribute(node, &attributes::permit(name)).is_some())
                    && !owners.iter().any(|owner| owner == node)
                    && self.obstacle(package, node).is_none()
            };

            // A dependent of the starting package has to wait in any case.
            let dependent = package
                .dependencies
                .iter()
                .any(|need| need.up && *need.package == except);
            !instance.is_halted() && !dependent && package.nodes_in(self.cluster).iter().any(may_start)
        };

        let mut others = self.packages.iter().filter(|package| *package.name != except);
        self.state.nodes.iter().any(|node| node.unclean)
            || others.any(|package| {
                self.state
                    .instances(&package.name)
                    .any(|instance| waits(package, instance))
            })
    }

    fn is_met(&self, need: &Dependency, node: &str) -> bool {
        let owners = running_on(self.state, &need.package);
        let runs = match need.location {
            DependencyLocation::SameNode => owners.iter().any(|owner| owner == node),
            DependencyLocation::DifferentNode => owners.iter().any(|owner| owner != node),
            DependencyLocation::AnyNode | DependencyLocation::AllNodes => !owners.is_empty(),
        };
        runs == need.up
    }

    /// The capacity of a node that does not suffice for this package beside those that run there.
    pub fn exhausted(&self, package: &PackageConfig, node: &str) -> Option<String> {
        let capacities = &self.cluster.node(node)?.capacities;
        let weight = |package: &PackageConfig, name: &str| {
            let defaults = &self.cluster.weight_defaults;
            let found = package
                .weights
                .iter()
                .chain(defaults)
                .find(|weight| *weight.name == name);
            let default = if name == PACKAGE_LIMIT { 1000 } else { 0 };
            found.map_or(default, |weight| weight.value.0.max(default))
        };

        let here = |other: &&PackageConfig| running_on(self.state, &other.name).iter().any(|owner| owner == node);
        let full = capacities.iter().find(|capacity| {
            let used: u32 = self
                .packages
                .iter()
                .filter(here)
                .map(|other| weight(other, &capacity.name))
                .sum();
            used.saturating_add(weight(package, &capacity.name)) > capacity.value.0
        })?;
        let name = &full.name;
        let needed = Thousandths(weight(package, &full.name));
        Some(format!("{node} has insufficient capacity {name} ({needed} needed)"))
    }

    /// Packages that run, need this one, and are not in `halting`.
    pub fn dependants(&self, package: &str, halting: &[&PackageConfig]) -> Vec<&str> {
        let needs = |other: &&PackageConfig| {
            other
                .dependencies
                .iter()
                .any(|need| need.up && *need.package == package)
        };
        let running = self
            .packages
            .iter()
            .filter(needs)
            .filter(|other| !halting.iter().any(|named| named.name == other.name))
            .filter(|other| !running_on(self.state, &other.name).is_empty());
        running.map(|other| other.name.as_str()).collect()
    }
}
