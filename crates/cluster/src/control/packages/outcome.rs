//! Where a package runs after a command, or why it does not.

use std::time::{Duration, Instant};

use super::Packages;
use crate::control::error::ControlError;
use crate::control::survey::Running;
use crate::engine::{halt_failed_on, running_on};
use crate::local_node::this_node;
use crate::model::PackageConfig;
use crate::node::protocol::{Reply, Request};
use crate::node::{connect, root_ssh};
use crate::obstacle::ClusterView;
use crate::package::ServiceStatus;
use dsau_base::sys::Paths;

/// A service that cannot run at all has ended within this time of its start.
const PROBATION: Duration = Duration::from_secs(2);
/// How long a package with such a service may take to fail on its node.
const FAILING: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(300);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The package is running on these nodes.
    Running(Vec<String>),
    /// It is starting on the named node.
    Starting(String),
    /// It is down because it was halted, or its switching is disabled.
    Halted,
    /// No node may run it. The text has the reason for each node.
    Blocked(String),
    /// It has failed on a node and no other may run it, or it could not be halted, or it runs and is about to fail.
    Failed(String),
    /// It may start, and Pacemaker has not begun.
    Pending,
}

/// The state of a package now.
pub fn outcome(packages: &Packages<'_>, running: &Running, package: &PackageConfig) -> Outcome {
    let state = &running.state;
    let name = package.name.as_str();
    let view = ClusterView {
        cluster: packages.config,
        packages: packages.packages,
        state,
    };
    if let Some(node) = halt_failed_on(state, name) {
        return Outcome::Failed(format!("it could not be halted on {node}"));
    }

    let starting = state
        .instances(name)
        .filter(|instance| instance.is_starting())
        .flat_map(|instance| &instance.nodes);
    if let Some(node) = starting.chain(state.starting_in_background(name)).next() {
        return Outcome::Starting(node.clone());
    }

    let owners = running_on(state, name);
    let is_going_down = state
        .instances(name)
        .any(|instance| instance.is_stopping() || (instance.failed && !instance.nodes.is_empty()));
    if is_going_down {
        return Outcome::Pending;
    } else if !owners.is_empty() {
        return Outcome::Running(owners);
    } else if running.flags.disabled.contains(name) || state.instances(name).any(|instance| instance.is_halted()) {
        return Outcome::Halted;
    }

    // Why the package cannot run on a node; `None` if it can.
    let reason = |node: &str| match state.failure_reason(name, node) {
        Some(why) => Some(format!("it failed on {node}: {why}")),
        None if state.node(node).is_none_or(|node| !node.online) => Some(format!("{node} is not running")),
        None => Some(format!(
            "on {node}, {}",
            view.obstacle(package, node).or_else(|| view.exhausted(package, node))?
        )),
    };

    // The package stays down only if there is a reason for every one of its nodes.
    let nodes = package.nodes_in(view.cluster);
    match nodes.iter().map(|node| reason(node)).collect::<Option<Vec<_>>>() {
        Some(reasons) if nodes.iter().any(|node| state.failure(name, node).is_some()) => {
            Outcome::Failed(reasons.join("; "))
        }
        Some(reasons) => Outcome::Blocked(reasons.join("; ")),
        None => Outcome::Pending,
    }
}

impl Packages<'_> {
    /// Waits up to `limit` until each package runs or stays down. A package that has started on a node since the state `before` is
    /// watched for a moment, in case one of its services ends at once.
    pub fn await_outcomes(
        &self,
        packages: &[&PackageConfig],
        before: &Running,
        limit: Duration,
    ) -> Result<Vec<Outcome>, ControlError> {
        let begun = Instant::now();
        let mut last_outcomes = Vec::new();
        let mut last_change = Instant::now();
        loop {
            let is_idle = self.engine.settle(Duration::ZERO)?;
            let running = Running::of(&self.engine)?;
            let mut outcomes: Vec<_> = packages
                .iter()
                .map(|package| outcome(self, &running, package))
                .collect();
            if outcomes != last_outcomes {
                last_outcomes = outcomes.clone();
                last_change = Instant::now();
            }

            let unchanged_for = last_change.elapsed();
            // The outcomes are final once the cluster is idle or they have stopped changing. The loop below makes an exception for a
            // package that is still starting, or has only just started its services.
            let mut is_final = is_idle || unchanged_for >= PROBATION;
            for (package, outcome) in packages.iter().zip(&mut outcomes) {
                match outcome.clone() {
                    Outcome::Starting(_) | Outcome::Pending => is_final = false,
                    Outcome::Running(nodes) if !package.services.is_empty() => {
                        let earlier = running_on(&before.state, &package.name);
                        let new_nodes: Vec<_> = nodes.iter().filter(|node| !earlier.contains(node)).collect();
                        if !new_nodes.is_empty() && unchanged_for < PROBATION {
                            is_final = false;
                        } else if let Some(why) = new_nodes
                            .iter()
                            .find_map(|node| self.unstable_service(&package.name, node))
                        {
                            // The package is about to fail. Give it time to do so, because it may then run on another node.
                            is_final &= unchanged_for >= FAILING;
                            *outcome = Outcome::Failed(format!("{why} on {}", nodes.join(", ")));
                        }
                    }
                    _ => {}
                }
            }

            if is_final || begun.elapsed() >= limit {
                return Ok(outcomes);
            }
            std::thread::sleep(POLL);
        }
    }

    /// A service that is down on a node, or has been restarted there.
    pub(crate) fn unstable_service(&self, package: &str, node: &str) -> Option<String> {
        let target = [(node, self.config.node(node)?.ips())];
        let (members, _) = connect(target, &this_node(), &root_ssh(), &Paths::from_env());
        let Ok(Reply::Services { mut packages }) = members.first()?.ask(&Request::Services) else {
            return None;
        };
        let service = packages
            .remove(package)?
            .into_iter()
            .find(|service| service.restarts > 0 || service.status != ServiceStatus::Up)?;
        Some(format!("service {} terminated soon after starting", service.name))
    }
}
