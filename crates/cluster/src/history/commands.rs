//! The begin and the end of commands, and their [claims](super::claim) on this node.
//!
//! Each node publishes the claims that it has recorded in a private attribute of their own: unlike the latest event, they must be
//! complete when a package halts, which cannot wait for ssh.

use super::claim::{self, Claim, Plan};
use super::event::{Cause, Program};
use super::recorder::warn;
use super::{Command, Event, EventKind, Recorder};
use crate::engine::{Engine, EngineError, LocalRunner, escape_non_ascii, has_value};
use dsau_base::sys::session;

/// The private attribute with the claims of a node.
const CLAIMS: &str = "sg-commands";

impl Recorder<'_> {
    /// Records what a command reports about itself.
    pub fn command(&self, command: &Command) {
        match command {
            Command::Begin { line, user, targets } => self.begin(Event {
                cause: line.clone().into(),
                user: (user != Command::NO_USER).then(|| user.clone()),
                targets: targets.clone(),
                ..Event::default()
            }),
            Command::End { succeeded } => self.end(*succeeded),
            Command::Copy { events } => self.merge(events.clone()),
        }
    }

    fn begin(&self, command: Event) {
        self.import(self.published().events);
        let (state, earlier) = claim::planned(self.paths).unwrap_or_default();
        let (Some(command), Some(process)) = (self.record(command), session::identify(std::process::id())) else {
            return;
        };
        let claim = Claim {
            command,
            process,
            members: state.nodes.iter().filter(|node| node.online && state.quorate).count(),
            earlier,
            outstanding: None,
        };
        self.change_claims(|claims| claims.push(claim));
    }

    fn end(&self, succeeded: bool) {
        // After a success, the command keeps its claim on what Pacemaker has planned because of it.
        let mut plan = Plan::new();
        let mut is_node_halted = false;
        if succeeded {
            match claim::planned(self.paths) {
                Ok((_, planned)) => plan = planned,
                Err(error) => is_node_halted = matches!(error, EngineError::NotRunning),
            }
        }

        let process = session::identify(std::process::id());
        self.change_claims(|claims| {
            let own = |claim: &&mut Claim| Some(claim.process) == process && claim.outstanding.is_none();
            for claim in claims.iter_mut().filter(own) {
                claim.outstanding = Some(plan.difference(&claim.earlier).cloned().collect());
                let halts_last_node = match claim.command.program() {
                    Some(Program::HaltCluster) => claim.members > 0,
                    Some(Program::HaltNode) => claim.members == 1,
                    _ => false,
                };
                if !succeeded {
                    self.record(claim.command.failure("failed"));
                } else if is_node_halted && halts_last_node && self.is_member() {
                    // The halts of nodes are normally recorded by the DC, Pacemaker's designated controller. After the halt of the last
                    // node there is no DC, so record it here.
                    let cause = Cause::of(&claim.command);
                    self.record(Event::new(EventKind::NodeHalted, None, Some(self.node), None, cause));
                }
            }
        });
    }

    /// Whether the history does not have this node as halted or failed.
    fn is_member(&self) -> bool {
        let last = self
            .events()
            .into_iter()
            .rfind(|event| event.package.is_none() && event.node() == Some(self.node));
        last.is_none_or(|last| last.kind == EventKind::NodeJoined)
    }

    /// Ends the claims of commands that were killed, and those on actions that are no longer planned.
    pub(super) fn expire_claims(&self) {
        let before = self.history.claims();
        if before.is_empty() {
            return;
        }

        // Only a command that had ended before the plan was read can be compared with that plan.
        let ended = |claim: &Claim| claim.outstanding.is_some() && before.contains(claim);
        let plan = if before.iter().any(ended) {
            claim::planned(self.paths).map_or_default(|(_, plan)| plan)
        } else {
            Plan::new()
        };
        self.change_claims(|claims| {
            for claim in claims {
                if claim.is_interrupted() {
                    self.record(claim.command.failure("interrupted"));
                    claim.outstanding = Some(Plan::new());
                } else if ended(claim)
                    && let Some(outstanding) = &mut claim.outstanding
                {
                    outstanding.retain(|step| plan.contains(step));
                }
            }
        });
    }

    fn change_claims(&self, change: impl FnOnce(&mut Vec<Claim>)) {
        let _lock = self.history.lock("claims");
        let mut claims = self.history.claims();
        change(&mut claims);
        claims.retain(|claim| claim.outstanding.as_ref().is_none_or(|plan| !plan.is_empty()));
        warn(self.history.save_claims(&claims));
        if let Ok(json) = serde_json::to_string(&claims) {
            // This fails while the node is halted. It is repeated when the node runs.
            let _ = Engine::new(&LocalRunner).set_private_attribute(CLAIMS, &escape_non_ascii(&json));
        }
    }

    /// The claims of all running nodes.
    pub(super) fn claims(&self) -> Vec<Claim> {
        let mut claims = self.history.claims();
        claims.retain(|claim| !claim.is_interrupted());
        let values = Engine::new(&LocalRunner).private_attribute(CLAIMS).unwrap_or_default();
        for (node, value) in values
            .iter()
            .filter(|(node, value)| *node != self.node && has_value(value))
        {
            match serde_json::from_str::<Vec<Claim>>(value) {
                Ok(others) => claims.extend(others),
                Err(error) => super::recorder::log(&format!("cannot read the running commands of {node}: {error}")),
            }
        }
        claims
    }
}
