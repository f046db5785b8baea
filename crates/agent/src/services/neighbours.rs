//! The units that a step on a service changes besides that of its rule, and how they get their earlier state back.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::activate::manager_of;
use super::family::{self, Family};
use super::manager::Step;
use super::spec::{HEALTH_TIMEOUT, Spec, TIMEOUT};
use super::unit::{Kind, Unit};
use crate::check::Failed;
use dsau_base::sys::Paths;

/// The state of a unit before a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Neighbour {
    /// A socket of the service.
    Socket { is_active: bool, is_enabled: bool },
    /// A part, a unit that needs the service, or the daemon of a socket or path.
    Running,
    /// The daemon of a socket or path, before its first use.
    Idle,
}

/// By unit.
pub type Neighbours = BTreeMap<String, Neighbour>;

pub(super) fn affected_by(steps: &[Step], family: &Family, timeout: Duration) -> Result<Neighbours, Failed> {
    let mut found = Neighbours::new();
    if steps.contains(&Step::Stop) {
        let parts = family.parts.iter().filter(|part| part.is_active());
        let names = parts.map(|part| part.id().into()).chain(family.dependents(timeout)?);
        found.extend(names.map(|name| (name, Neighbour::Running)));
    }
    if steps.contains(&Step::Stop) || steps.contains(&Step::Disable) {
        for socket in family.sockets() {
            let (is_active, is_enabled) = (socket.is_active(), socket.is_enabled());
            if is_active || is_enabled {
                found.insert(socket.id().into(), Neighbour::Socket { is_active, is_enabled });
            }
        }
    }
    if family.main.kind() == Kind::Trigger && !family.main.is_timer() {
        for daemon in family.triggered.iter().filter(|unit| unit.is_daemon()) {
            let state = if daemon.is_stopped() {
                Neighbour::Idle
            } else {
                Neighbour::Running
            };
            found.insert(daemon.id().into(), state);
        }
    }
    Ok(found)
}

impl Neighbour {
    pub fn is_socket(self) -> bool {
        matches!(self, Neighbour::Socket { .. })
    }

    /// The rule that gives a unit this state again; `None` if there is nothing to do.
    pub fn spec(self, unit: &str, paths: &Paths) -> Result<Option<Spec>, Failed> {
        let mut spec = Spec {
            name: unit.into(),
            timeout: TIMEOUT,
            health_timeout: HEALTH_TIMEOUT,
            ..Spec::default()
        };
        let status = manager_of(&spec, paths).status()?;
        let is_enabled = status.enabled.unwrap_or_default();
        (spec.running, spec.enabled) = match self {
            Neighbour::Socket { is_active, is_enabled } if status.installed => (is_active, is_enabled),
            Neighbour::Running if status.installed && (!status.is_up || status.is_outdated) => (true, is_enabled),
            Neighbour::Idle if !status.stopped && has_no_trigger(unit)? => (false, is_enabled),
            _ => return Ok(None),
        };
        Ok(Some(spec))
    }
}

/// Whether all that could have started a daemon is stopped.
fn has_no_trigger(daemon: &str) -> Result<bool, Failed> {
    let units = family::show(&[daemon.into()], TIMEOUT)?;
    let triggers = Vec::from_iter(units.iter().flat_map(|unit| unit.names(&["TriggeredBy"])));
    Ok(family::show(&triggers, TIMEOUT)?.iter().all(Unit::is_stopped))
}
