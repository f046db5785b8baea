//! Running, halting and switching packages in a running cluster.
//!
//! While the "switching" of a package is disabled, the cluster neither starts nor moves it by itself. It then starts only on a node that
//! has a "permit", which is a node attribute. A failover package runs on one node; other kinds have an instance on each of their nodes.

pub(super) mod caller;
pub(super) mod halting;
mod maintenance;
pub(super) mod outcome;

use std::time::{Duration, Instant};

use super::error::ControlError;
use super::permit::{PackageAction, RunningOperation, permit_running};
use super::survey::Running;
use crate::engine::{Engine, EngineState, Simulation, halt_failed_on, running_on};
use crate::model::{ClusterConfig, PackageConfig, PackageType};
use crate::obstacle::{ClusterView, needs_up};
use crate::plan::{FenceTimes, attributes};
use dsau_base::sys::{Paths, wait};
use halting::{await_halt, not_halted};

/// How long a package may take when its scripts have no time-out: as long as Pacemaker waits for its agent.
const UNLIMITED: Duration = Duration::from_secs(24 * 3600);
/// What Pacemaker needs besides the scripts themselves.
const MARGIN: Duration = Duration::from_secs(60);

/// How long a package waits for its node to join the cluster.
const JOIN: Duration = Duration::from_secs(60);

/// How long to wait for a script that has this time limit.
fn patience(limit: Option<Duration>) -> Duration {
    limit.unwrap_or(UNLIMITED).saturating_add(MARGIN)
}

fn is_starting(state: &EngineState, package: &str, node: &str) -> bool {
    state.starting_in_background(package).any(|other| other == node)
        || state
            .instances(package)
            .any(|instance| instance.is_starting() && instance.nodes.iter().any(|owner| owner == node))
}

/// The state of the cluster, once this node is no longer joining it. A halted node, which only votes, is in standby.
fn state_when_joined(engine: &Engine<'_>, node: &str) -> Result<EngineState, ControlError> {
    let is_joining = |state: &EngineState| state.node(node).is_some_and(|node| node.pending && !node.standby);
    let is_final = |state: &Result<_, _>| !state.as_ref().is_ok_and(is_joining);
    Ok(wait::poll(
        JOIN,
        Duration::from_millis(200),
        || engine.state(),
        is_final,
    )?)
}

/// Packages of a running cluster, with what was applied.
pub struct Packages<'a> {
    /// The cluster.
    pub engine: Engine<'a>,
    /// The applied cluster file.
    pub config: &'a ClusterConfig,
    /// The applied package files.
    pub packages: &'a [PackageConfig],
}

impl Packages<'_> {
    fn view<'s>(&'s self, state: &'s EngineState) -> ClusterView<'s> {
        ClusterView {
            cluster: self.config,
            packages: self.packages,
            state,
        }
    }

    /// Fails if the action is not allowed in the state `running`.
    pub(super) fn permit(
        &self,
        running: &Running,
        package: &PackageConfig,
        action: PackageAction<'_>,
    ) -> Result<(), ControlError> {
        let operation = RunningOperation::Package {
            cluster: self.config,
            packages: self.packages,
            package,
            action,
        };
        permit_running(operation, running)
    }

    /// The online nodes on which a package may run but has no instance. If there is none, all online nodes on which it may run.
    pub fn halted_nodes(&self, package: &PackageConfig) -> Result<Vec<String>, ControlError> {
        let state = self.engine.state()?;
        let owners = running_on(&state, &package.name);
        let online = |node: &&str| state.node(node).is_some_and(|node| node.online);
        let (running, halted): (Vec<&str>, Vec<&str>) = package
            .nodes_in(self.config)
            .into_iter()
            .filter(online)
            .partition(|node| owners.iter().any(|owner| owner == node));
        let nodes = if halted.is_empty() { running } else { halted };
        Ok(nodes.into_iter().map(String::from).collect())
    }

    /// Starts a halted package on a node; of one that runs on several nodes, the instance there. Its switching stays as it was.
    pub fn run(&self, package: &PackageConfig, node: &str) -> Result<(), ControlError> {
        let running = Running::with_state(&self.engine, state_when_joined(&self.engine, node)?)?;
        self.permit(&running, package, PackageAction::Run(node))?;
        // A package in maintenance mode is unmanaged, so Pacemaker must be given control of it for the start.
        let unmanaged = running.maintenance_mode(&package.name)?.map(|_| package.name.as_str());
        self.engine
            .while_managed(unmanaged.as_slice(), || self.run_managed(package, node, &running))
    }

    fn run_managed(&self, package: &PackageConfig, node: &str, running: &Running) -> Result<(), ControlError> {
        let engine = &self.engine;
        let state = &running.state;
        let name = package.name.as_str();
        let is_failover = package.kind == PackageType::Failover;
        // The halt of a single instance disables the package on that node, so enable it again.
        if !is_failover {
            engine.set_node_switching(name, node, true)?;
        }

        // Disable the switching during the start. The package can then start only on the node that gets the permit.
        engine.set_switching(name, false)?;
        // An interrupted command may have left a permit on another node. Withdraw it, or the package could start there.
        if is_failover {
            for other in state.nodes.iter().filter(|other| other.online && other.name != node) {
                if state.attribute(&other.name, &attributes::permit(name)).is_some() {
                    engine.permit_start(name, &other.name, false)?;
                }
            }
        }

        let started = self.start(package, node);
        let withdrawn = engine.permit_start(name, node, false);
        if !running.flags.disabled.contains(name) {
            engine.set_switching(name, true)?;
        }
        started?;
        Ok(withdrawn?)
    }

    fn start(&self, package: &PackageConfig, node: &str) -> Result<(), ControlError> {
        let engine = &self.engine;
        let name = package.name.as_str();
        engine.permit_start(name, node, true)?;
        engine.forget_failures(name, None)?;
        engine.set_halted(name, false)?;

        let (state, settled) = self.await_start(package, node)?;
        let runs = running_on(&state, name).iter().any(|owner| owner == node);
        if runs && !is_starting(&state, name, node) && halt_failed_on(&state, name).is_none() {
            return Ok(());
        }

        let failure = state.failure_reason(name, node);
        let why = match failure {
            Some(reason) => reason.to_string(),
            None if !settled => "it is still starting".to_string(),
            None => {
                let view = self.view(&state);
                view.obstacle(package, node)
                    .or_else(|| view.exhausted(package, node))
                    .unwrap_or_else(|| "Pacemaker did not start it there; see 'crm_mon -1'".to_string())
            }
        };
        Err(ControlError::StartFailed {
            package: name.to_string(),
            node: node.to_string(),
            why,
            log: failure.map(|_| package.log_file()),
        })
    }

    /// Waits until the cluster is idle and no start of the package continues in the background. The Boolean is false after a timeout.
    fn await_start(&self, package: &PackageConfig, node: &str) -> Result<(EngineState, bool), ControlError> {
        let limit = patience(package.run_timeout);
        let begun = Instant::now();
        loop {
            let settled = self.engine.settle(limit.saturating_sub(begun.elapsed()))?;
            let state = self.engine.state()?;
            let starting = is_starting(&state, &package.name, node);
            if !starting || begun.elapsed() >= limit {
                return Ok((state, settled && !starting));
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    /// Refuses the reset of a node that runs packages.
    pub fn check_reset(&self, node: &str) -> Result<(), ControlError> {
        permit_running(RunningOperation::ResetNode(node), &Running::of(&self.engine)?)
    }

    /// Has the cluster cut the power of a node and give it back.
    pub fn reset(&self, node: &str) -> Result<(), ControlError> {
        let time: Duration = self
            .config
            .node(node)
            .into_iter()
            .flat_map(|node| &node.fencing)
            .map(|device| FenceTimes::of(device).action)
            .sum();
        Ok(self.engine.fence(node, time.max(MARGIN) + MARGIN)?)
    }

    /// These packages, and all running packages that depend on them, directly or not.
    pub fn with_dependents<'p>(
        &'p self,
        mut packages: Vec<&'p PackageConfig>,
    ) -> Result<Vec<&'p PackageConfig>, ControlError> {
        let state = self.engine.state()?;
        let view = self.view(&state);
        let mut next = 0;
        while let Some(package) = packages.get(next) {
            let names = view.dependants(&package.name, &packages);
            packages.extend(
                self.packages
                    .iter()
                    .filter(|other| names.contains(&other.name.as_str())),
            );
            next += 1;
        }
        Ok(packages)
    }

    /// The node that the failover policy selects for a halted package. If there is none, its primary node, for the error message.
    pub fn preferred_node(&self, package: &PackageConfig, paths: &Paths) -> Result<String, ControlError> {
        let simulation = Simulation::new(&self.engine.cib()?, paths)?;
        let engine = Engine::new(&simulation);
        engine.forget_failures(&package.name, None)?;
        engine.set_halted(&package.name, false)?;
        engine.set_switching(&package.name, true)?;
        engine.settle(MARGIN)?;
        let primary = || package.nodes_in(self.config).first().map(ToString::to_string);
        let owner = running_on(&engine.state()?, &package.name).pop();
        Ok(owner.or_else(primary).unwrap_or_default())
    }

    /// The packages in the order in which they can be halted: those that need others come first.
    ///
    /// # Errors
    /// A package that is not among them runs and needs one of them.
    pub fn halt_order<'p>(&self, mut packages: Vec<&'p PackageConfig>) -> Result<Vec<&'p PackageConfig>, ControlError> {
        let state = self.engine.state()?;
        let view = self.view(&state);
        for package in &packages {
            let dependants = view.dependants(&package.name, &packages);
            if !dependants.is_empty() {
                return Err(ControlError::Needed {
                    package: package.name.to_string(),
                    by: dependants.join(", "),
                });
            }
        }

        let mut ordered = Vec::new();
        while !packages.is_empty() {
            let is_needed = |package: &PackageConfig| {
                packages
                    .iter()
                    .any(|other| other.name != package.name && needs_up(other, &package.name))
            };
            // If the remaining packages all need each other, the first one is taken.
            let next = packages
                .iter()
                .position(|package| !is_needed(package))
                .unwrap_or_default();
            ordered.push(packages.remove(next));
        }
        Ok(ordered)
    }

    /// Halts a running package and disables its switching, so that it does not start on another node. With `nodes`, only if it runs
    /// there; of a package that runs on several nodes, only those instances.
    pub fn halt(&self, package: &PackageConfig, nodes: &[String]) -> Result<(), ControlError> {
        let engine = &self.engine;
        let name = package.name.as_str();
        let running = Running::of(engine)?;
        self.permit(&running, package, PackageAction::Halt(nodes))?;
        let only_instances = package.kind != PackageType::Failover && !nodes.is_empty();
        if only_instances {
            nodes.iter().try_for_each(|node| engine.release(name, node))?;
        } else {
            engine.set_switching(name, false)?;
            engine.set_halted(name, true)?;
        }

        let unmanaged = running.maintenance_mode(name)?.map(|_| name);
        let owner = |state: &EngineState| {
            running_on(state, name)
                .into_iter()
                .find(|owner| !only_instances || nodes.contains(owner))
        };
        let still_running = |state: &EngineState| match owner(state) {
            Some(_) => vec![name.to_string()],
            None => Vec::new(),
        };
        let limit = patience(package.halt_timeout);
        let state = engine.while_managed(unmanaged.as_slice(), || {
            await_halt(engine, still_running, limit, &|_| {})
        })?;
        match owner(&state) {
            Some(node) => Err(not_halted(&state, name.to_string(), node)),
            None => Ok(()),
        }
    }

    /// Enables or disables the switching of a package, in the whole cluster or on some nodes. Enabling also retries what failed: the
    /// start of a package that is down, or the halt of a blocked one.
    pub fn switch(&self, package: &PackageConfig, nodes: &[String], enabled: bool) -> Result<(), ControlError> {
        let engine = &self.engine;
        let name = package.name.as_str();
        let running = Running::of(engine)?;
        self.permit(&running, package, PackageAction::Switch { nodes, enabled })?;
        let state = running.state;
        // Enabling the node on which a halt has failed, or the whole package, makes Pacemaker try that halt again.
        let is_selected = |node: &String| nodes.is_empty() || nodes.contains(node);
        let retries_halt = enabled && halt_failed_on(&state, name).is_some_and(|node| is_selected(&node));
        for node in nodes {
            engine.set_node_switching(name, node, enabled)?;
        }

        if nodes.is_empty() {
            if enabled {
                // This does not enable the nodes on which a service has failed.
                if retries_halt || state.has_failed(name) {
                    engine.forget_failures(name, None)?;
                }
                engine.set_halted(name, false)?;
            }
            engine.set_switching(name, enabled)?;
        }

        if !retries_halt {
            return Ok(());
        }

        // The halt script runs again.
        engine.settle(patience(package.halt_timeout))?;
        match halt_failed_on(&engine.state()?, name) {
            None => Ok(()),
            Some(node) => Err(ControlError::HaltFailed {
                package: name.to_string(),
                node,
            }),
        }
    }
}
