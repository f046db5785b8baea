//! The commands that can be the cause of an event now.
//!
//! A command has a claim on events while it runs. After a success, it keeps the claim on the starts and halts that it has made
//! Pacemaker plan, for as long as they are planned. It never has a claim on those that were planned before it began.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Event;
use crate::engine::{Engine, EngineError, EngineState, LocalRunner, Simulation, StepKind};
use dsau_base::sys::Paths;
use dsau_base::sys::session::{self, ProcessId};

/// What a command tells the history of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Command {
    /// It is about to change something. It counts as running until `End`, or until its connection ends.
    Begin {
        /// The program and its arguments; for the system, what it is doing, such as `reboot of n1`.
        line: String,
        /// `alice@n1`, or [`Command::NO_USER`].
        user: String,
        /// The packages that it is about; for a command on nodes, the nodes.
        targets: Vec<String>,
    },
    /// It has ended.
    End {
        /// Its exit status is 0.
        succeeded: bool,
    },
    /// It passes on events of other nodes, which a halted node no longer publishes.
    Copy {
        /// Known ones are ignored.
        events: Vec<Event>,
    },
}

impl Command {
    /// In place of a user if the system runs the command.
    pub const NO_USER: &'static str = "-";
}

/// What is done to a package.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Start,
    Halt,
}

/// Actions, each with the name of its package.
pub(super) type Plan = BTreeSet<(Action, String)>;

/// A command, and the events that it may have caused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    /// Its entry in the history.
    pub command: Event,
    /// The node agent that serves the command. That process ends when the command does.
    pub process: ProcessId,
    /// How many nodes were in a quorate cluster when the command began; 0 if there was no such cluster.
    pub members: usize,
    /// The actions that Pacemaker had already planned when the command began. The command cannot be their cause.
    pub earlier: Plan,
    /// The actions that it has caused and that are still planned after its end. `None` while it is running.
    pub outstanding: Option<Plan>,
}

impl Claim {
    /// Whether the time of the action allows this command as its cause.
    pub fn covers(&self, action: Action, package: &str) -> bool {
        let step = (action, package.to_string());
        !self.earlier.contains(&step) && self.outstanding.as_ref().is_none_or(|plan| plan.contains(&step))
    }

    /// Whether the command has ended without saying so. Valid only on the node that has recorded it.
    pub fn is_interrupted(&self) -> bool {
        self.outstanding.is_none() && session::identify(self.process.pid as u32) != Some(self.process)
    }
}

/// The state of the cluster, and the actions that Pacemaker has begun or will begin if nothing else happens.
pub(super) fn planned(paths: &Paths) -> Result<(EngineState, Plan), EngineError> {
    let engine = Engine::new(&LocalRunner);
    let simulation = Simulation::new(&engine.cib()?, paths)?;
    let state = engine.state()?;
    let mut plan: Plan = simulation
        .finish()?
        .into_iter()
        .filter_map(|step| match step.kind {
            StepKind::Starting => Some((Action::Start, step.package)),
            StepKind::Halting => Some((Action::Halt, step.package)),
            StepKind::Failing => None,
        })
        .collect();

    for package in state.package_names() {
        if state.instances(&package).any(|one| one.is_starting()) {
            plan.insert((Action::Start, package.clone()));
        }
        if state.instances(&package).any(|one| one.is_stopping()) {
            plan.insert((Action::Halt, package));
        }
    }
    Ok((state, plan))
}
