//! Explains why a package cannot run on a node. Such a reason is called an obstacle, and is a phrase for a message.
//!
//! A package is a service that the cluster runs. An "owner" is a node that runs it, and an "instance" is its Pacemaker resource: a
//! multi-node package has one for each node. While its "switching" is disabled, the cluster neither starts nor moves it by itself.

use std::collections::BTreeSet;

use crate::engine::{EngineState, running_on};
use crate::model::{ClusterConfig, Dependency, DependencyLocation, PACKAGE_LIMIT, PackageConfig, Thousandths};
use crate::plan::{attributes, subnet_attributes};

/// The configuration of a cluster and its packages, together with the state that Pacemaker reports.
pub(crate) struct ClusterView<'a> {
    pub cluster: &'a ClusterConfig,
    pub packages: &'a [PackageConfig],
    pub state: &'a EngineState,
}

impl ClusterView<'_> {
    /// Why a halted package cannot start on `node`, or `None` if it may. Capacities are checked by [`Self::exhausted`].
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
        if self.state.is_banned(name, node) {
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

    /// Describes a monitored subnet or generic resource that the package needs and that is down on `node`.
    pub fn lost_resource(&self, package: &PackageConfig, node: &str) -> Option<String> {
        // The monitors of a subnet set their node attributes to 1 or more while the node reaches it.
        let reports_loss = |attribute: &String| {
            self.state
                .attribute(node, attribute)
                .and_then(|value| value.parse::<i64>().ok())
                .is_some_and(|value| value < 1)
        };
        for subnet in &package.subnets {
            if subnet_attributes(self.cluster, subnet).iter().any(reports_loss) {
                return Some(format!("{node} has lost the subnet {subnet}"));
            }
        }
        package.unmet_resource(|name| self.state.attribute(node, name))
    }

    /// Whether Pacemaker has a node to fence, or has to halt or start a package other than `starting`, whose start is in progress.
    /// The result may be true although there is no such work. `disabled` names the packages whose switching is disabled.
    pub fn has_waiting_work(&self, starting: &str, disabled: &BTreeSet<String>) -> bool {
        if self.state.nodes.iter().any(|node| node.unclean) {
            return true;
        }

        for package in self.packages.iter().filter(|package| *package.name != starting) {
            // A package that needs the starting one cannot start before it in any case.
            let must_wait = needs_up(package, starting);
            for instance in self.state.instances(&package.name) {
                if !instance.managed || instance.blocked || instance.is_starting() || instance.is_stopping() {
                    continue;
                }
                let has_work = match instance.nodes.first() {
                    // The instance is running, and may have to be halted.
                    Some(owner) => instance.failed || instance.is_halted() || self.obstacle(package, owner).is_some(),
                    // The instance is down, and may have to be started.
                    None => !instance.is_halted() && !must_wait && self.has_free_node(package, disabled),
                };
                if has_work {
                    return true;
                }
            }
        }
        false
    }

    /// Whether there is a node that does not run the package yet, and on which Pacemaker may start it.
    fn has_free_node(&self, package: &PackageConfig, disabled: &BTreeSet<String>) -> bool {
        let name = package.name.as_str();
        package.nodes_in(self.cluster).into_iter().any(|node| {
            // With its switching disabled, a package starts only on a node to which `cmrunpkg` has given a permit.
            let is_allowed =
                !disabled.contains(name) || self.state.attribute(node, &attributes::permit(name)).is_some();
            is_allowed && !self.runs_on(package, node) && self.obstacle(package, node).is_none()
        })
    }

    fn runs_on(&self, package: &PackageConfig, node: &str) -> bool {
        running_on(self.state, &package.name).iter().any(|owner| owner == node)
    }

    /// Whether a dependency would hold for a package that runs on `node`.
    fn is_met(&self, need: &Dependency, node: &str) -> bool {
        let owners = running_on(self.state, &need.package);
        let runs = match need.location {
            DependencyLocation::SameNode => owners.iter().any(|owner| owner == node),
            DependencyLocation::DifferentNode => owners.iter().any(|owner| owner != node),
            DependencyLocation::AnyNode | DependencyLocation::AllNodes => !owners.is_empty(),
        };
        runs == need.up
    }

    /// Describes the first capacity of `node` that the package would exceed, together with the packages that run there.
    pub fn exhausted(&self, package: &PackageConfig, node: &str) -> Option<String> {
        for capacity in &self.cluster.node(node)?.capacities {
            let name = &capacity.name;
            let used: u32 = self
                .packages
                .iter()
                .filter(|other| self.runs_on(other, node))
                .map(|other| self.weight(other, name))
                .sum();
            let needed = self.weight(package, name);
            if used.saturating_add(needed) > capacity.value.0 {
                let needed = Thousandths(needed);
                return Some(format!("{node} has insufficient capacity {name} ({needed} needed)"));
            }
        }
        None
    }

    /// How much of a capacity the package uses, in thousandths. Each package counts at least as one against `package_limit`.
    fn weight(&self, package: &PackageConfig, capacity: &str) -> u32 {
        const ONE_PACKAGE: u32 = 1000;
        let minimum = if capacity == PACKAGE_LIMIT { ONE_PACKAGE } else { 0 };
        package
            .weights
            .iter()
            .chain(&self.cluster.weight_defaults)
            .find(|weight| *weight.name == capacity)
            .map_or(minimum, |weight| weight.value.0.max(minimum))
    }

    /// The running packages that need `package` to be up, except those in `halting`.
    pub fn dependants(&self, package: &str, halting: &[&PackageConfig]) -> Vec<&str> {
        self.packages
            .iter()
            .filter(|other| needs_up(other, package))
            .filter(|other| !halting.iter().any(|named| named.name == other.name))
            .filter(|other| !running_on(self.state, &other.name).is_empty())
            .map(|other| other.name.as_str())
            .collect()
    }
}

/// Whether `package` has a dependency that requires the package `other` to be up.
pub(crate) fn needs_up(package: &PackageConfig, other: &str) -> bool {
    package
        .dependencies
        .iter()
        .any(|need| need.up && *need.package == other)
}
