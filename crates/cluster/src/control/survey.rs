//! What a command knows of the cluster. It is collected once for each operation, so that all checks in [`super::permit()`] see the
//! same state.

use std::collections::BTreeMap;

use super::formation::{require_accounted, unrecorded};
use super::{Absent, ClusterNodes, ControlError, Presence, distribute, presence};
use crate::engine::{Detached, Engine, EngineError, EngineState, Mode, PackageFlags};
use crate::model::Node;
use crate::node::Member;
use crate::node::protocol::NodeInfo;
use dsau_base::sys::Paths;

/// The cluster as Pacemaker sees it on one node.
#[derive(Clone, Debug, Default)]
pub struct Running {
    pub state: EngineState,
    pub flags: PackageFlags,
    /// See [`Engine::is_formed`].
    pub is_formed: bool,
}

impl Running {
    pub fn of(engine: &Engine<'_>) -> Result<Running, EngineError> {
        Running::with_state(engine, engine.state()?)
    }

    pub fn with_state(engine: &Engine<'_>, state: EngineState) -> Result<Running, EngineError> {
        let (flags, is_formed) = match engine.flags().and_then(|flags| Ok((flags, engine.is_formed()?))) {
            // Without Corosync, pacemakerd goes on and crm_mon succeeds.
            Err(_) if state.nodes.is_empty() => Default::default(),
            settings => settings?,
        };
        Ok(Running {
            state,
            flags,
            is_formed,
        })
    }

    /// The node of a package in maintenance mode, and whether it is only partly started. Fails for a detached package.
    pub fn maintenance_mode(&self, package: &str) -> Result<Option<(&str, bool)>, ControlError> {
        match self.flags.modes.get(package) {
            Some(Mode::Maintenance { node, partial }) => Ok(Some((node, *partial))),
            Some(Mode::Detached(nodes)) => Err(ControlError::Detached {
                packages: package.to_string(),
                node: nodes.join(" "),
            }),
            None => Ok(None),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// What the connected nodes say of themselves, in their order.
    pub nodes: Vec<NodeInfo>,
    /// None if Pacemaker answers on none of them.
    pub running: Option<Running>,
    /// The node on which it has answered.
    pub(super) source: Option<String>,
    /// The nodes that do not answer, as far as [`Survey::ask_about`] was called for them.
    pub(super) silent: BTreeMap<String, Presence>,
}

/// For an operation that needs nothing of the nodes themselves.
impl From<Running> for Survey {
    fn from(running: Running) -> Survey {
        Survey {
            running: Some(running),
            ..Survey::default()
        }
    }
}

impl Survey {
    pub fn of(nodes: &ClusterNodes) -> Result<Survey, ControlError> {
        let found = nodes.running();
        let source = found.as_ref().map(|(member, _)| member.name.clone());
        let running = found.map(|(member, state)| Running::with_state(&Engine::new(member), state));
        Ok(Survey {
            running: running.transpose()?,
            nodes: distribute::probe(nodes).into_iter().collect::<Result<_, _>>()?,
            source,
            silent: BTreeMap::new(),
        })
    }

    /// As [`Survey::of`], after a cluster that is still forming has accounted for its missing nodes.
    pub(super) fn accounted(nodes: &ClusterNodes, paths: &Paths) -> Result<Survey, ControlError> {
        let survey = Survey::of(nodes)?;
        match survey.member(nodes).zip(survey.running.as_ref()) {
            Some((member, Running { state, is_formed, .. }))
                if state.quorate && !is_formed && unrecorded(state).next().is_some() =>
            {
                require_accounted(&Engine::new(member), state, &Absent::Awaited, paths)?;
                Survey::of(nodes)
            }
            _ => Ok(survey),
        }
    }

    /// Asks the fence devices of silent nodes. This is slow, so it is done only for the nodes that a decision depends on.
    pub(super) fn ask_about(&mut self, nodes: &[&Node], paths: &Paths) {
        let answers = presence(nodes, paths).into_iter();
        self.silent
            .extend(answers.map(|(name, presence)| (name.to_string(), presence)));
    }

    /// The connection on which Pacemaker has answered.
    pub fn member<'a>(&self, nodes: &'a ClusterNodes) -> Option<&'a Member> {
        nodes.member(self.source.as_ref()?)
    }

    pub fn state(&self) -> Option<&EngineState> {
        self.running.as_ref().map(|running| &running.state)
    }

    pub fn is_quorate(&self) -> bool {
        self.state().is_some_and(|state| state.quorate)
    }

    /// What a connected node has said.
    pub fn node(&self, name: &str) -> Option<&NodeInfo> {
        self.nodes.iter().find(|info| info.hostname == name)
    }

    /// The nodes on which each package runs, as they say. While there is no quorate cluster, all of these are detached, also on a
    /// node that has started and waits for the others.
    pub fn present_packages(&self) -> Detached {
        let mut found = Detached::new();
        for info in &self.nodes {
            for package in &info.packages {
                found.entry(package.clone()).or_default().push(info.hostname.clone());
            }
        }
        found
    }
}
