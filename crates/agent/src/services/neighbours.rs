//! The other units that systemd starts, stops, enables or disables along with a service, and how they get their earlier state back.
//!
//! The effects of a step are observed, not predicted: [`Survey`] compares the units of the host before and after it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::activate::{Failure, activate, manager_of};
use super::family::{self, Family};
use super::manager::Step;
use super::spec::{HEALTH_TIMEOUT, Spec, TIMEOUT, key_of_name};
use super::systemd::{self, LINK_DIR};
use super::unit::{Kind, Unit};
use crate::check::Failed;
use dsau_base::sys::Paths;

/// The running and the enabled units of the host.
#[derive(Debug)]
pub struct Survey {
    active: BTreeSet<String>,
    enabled: BTreeSet<String>,
}

/// The earlier state of units, as far as steps have changed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Neighbours {
    was_active: BTreeMap<String, bool>,
    was_enabled: BTreeMap<String, bool>,
}

/// Units, each with the one that keeps it in its state.
type Ties = Vec<(String, String)>;

/// The result of [`Neighbours::restore`], by unit.
#[derive(Default)]
pub struct Restored {
    pub steps: Vec<(String, Step)>,
    pub failures: Vec<(String, Failure)>,
    /// The units that stay stopped.
    pub blocked: Ties,
}

fn show<'n>(names: impl IntoIterator<Item = &'n String>) -> Result<Vec<Unit>, Failed> {
    family::show(&Vec::from_iter(names.into_iter().cloned()), TIMEOUT)
}

/// Whether its state is one to keep: not so for a job, or for a unit that the cluster or a login controls.
fn is_lasting(unit: &Unit) -> bool {
    let is_job =
        unit.kind() == Kind::Oneshot || unit.names(&["TriggeredBy"]).iter().any(|name| name.ends_with(".timer"));
    let is_of_login = unit.id().starts_with("user@") || unit.id().starts_with("user-runtime-dir@");
    !is_job && !is_of_login && !unit.is_clustered() && unit.text("UnitFileState") != "transient"
}

impl Survey {
    /// Empty without systemd.
    pub fn take(paths: &Paths) -> Result<Survey, Failed> {
        let (mut active, mut enabled) = Default::default();
        if systemd::is_booted(paths) {
            active = family::active_units(TIMEOUT)?;
            let dirs = paths.at(LINK_DIR).read_dir().into_iter().flatten().flatten();
            let dirs = dirs.map(|dir| dir.path());
            let dirs = dirs.filter(|dir| {
                dir.extension()
                    .is_some_and(|kind| kind == "wants" || kind == "requires")
            });
            let links = dirs.flat_map(|dir| dir.read_dir().into_iter().flatten().flatten());
            enabled = links.filter_map(|link| link.file_name().into_string().ok()).collect();
        }
        Ok(Survey { active, enabled })
    }

    /// What has changed since, besides the service itself.
    pub fn changes(&self, spec: &Spec, paths: &Paths) -> Result<Neighbours, Failed> {
        let now = Survey::take(paths)?;
        let mut changed = show(&(&self.active ^ &now.active))?;
        // Clients can start the daemon of a socket or path at any later time.
        if systemd::is_booted(paths) && [".socket", ".path"].iter().any(|kind| spec.name.ends_with(kind)) {
            changed.extend(Family::load(&spec.units(), TIMEOUT)?.triggered);
        }
        let mut neighbours = self.states_of(&changed, &self.enabled ^ &now.enabled);
        neighbours.forget(|key| key == spec.key());
        Ok(neighbours)
    }

    /// What has been stopped or disabled since.
    pub fn losses(&self, paths: &Paths) -> Result<Neighbours, Failed> {
        let now = Survey::take(paths)?;
        Ok(self.states_of(&show(&(&self.active - &now.active))?, &self.enabled - &now.enabled))
    }

    fn states_of(&self, changed: &[Unit], relinked: BTreeSet<String>) -> Neighbours {
        let changed = changed
            .iter()
            .filter(|unit| is_lasting(unit))
            .map(|unit| unit.id().to_string());
        let state_in = |set: &BTreeSet<String>, name: String| (name.clone(), set.contains(&name));
        Neighbours {
            was_active: changed.map(|name| state_in(&self.active, name)).collect(),
            was_enabled: relinked.into_iter().map(|name| state_in(&self.enabled, name)).collect(),
        }
    }
}

impl Neighbours {
    /// Adds the units of a later step. The earliest state of a unit counts.
    pub fn add_later(&mut self, later: Neighbours) {
        for (own, more) in [
            (&mut self.was_active, later.was_active),
            (&mut self.was_enabled, later.was_enabled),
        ] {
            for (unit, state) in more {
                own.entry(unit).or_insert(state);
            }
        }
    }

    /// Drops the units of these services.
    pub fn forget(&mut self, has_key: impl Fn(&str) -> bool) {
        for units in [&mut self.was_active, &mut self.was_enabled] {
            units.retain(|unit, _| !key_of_name(unit).is_some_and(&has_key));
        }
    }

    /// The steps that a restore needs at most.
    pub fn plan(&self, paths: &Paths) -> Result<Vec<(String, Step)>, Failed> {
        if *self == Neighbours::default() {
            return Ok(Vec::new());
        }
        let (now, mut steps) = (Survey::take(paths)?, Vec::new());
        // A unit that is still enabled would count as needed, and `Also=` makes each of these steps reach further.
        for (step, states, set, was) in [
            (Step::Disable, &self.was_enabled, &now.enabled, false),
            (Step::Enable, &self.was_enabled, &now.enabled, true),
            (Step::Stop, &self.was_active, &now.active, false),
            (Step::Start, &self.was_active, &now.active, true),
        ] {
            let differing = states
                .iter()
                .filter(|(unit, state)| **state == was && set.contains(*unit) != was);
            steps.extend(differing.map(|(unit, _)| (unit.clone(), step)));
        }
        Ok(steps)
    }

    /// A unit is not stopped while a running one needs it, and not started if that would start a stopped one.
    pub fn restore(&self, paths: &Paths) -> Result<Restored, Failed> {
        let mut restored = Restored::default();
        let due = |wanted: Step| {
            let steps = self.plan(paths)?;
            show(steps.iter().filter(|(_, step)| *step == wanted).map(|(unit, _)| unit))
        };
        for step in [Step::Disable, Step::Enable] {
            for unit in due(step)?.iter().filter(|unit| unit.exists() && !unit.is_masked()) {
                restored.perform(step, &[unit.id()]);
            }
        }
        let needers = ["RequiredBy", "WantedBy", "BoundBy", "ConsistsOf", "TriggeredBy"];
        let (unused, _) = without_ties(due(Step::Stop)?, &needers, |other| !other.is_stopped())?;
        restored.perform(Step::Stop, &Vec::from_iter(unused.iter().map(Unit::id)));

        let mut wanted = show(self.was_active.iter().filter(|(_, was)| **was).map(|(unit, _)| unit))?;
        wanted.retain(|unit| unit.exists() && !unit.is_masked());
        let is_down = |other: &Unit| other.is_stopped() && is_lasting(other);
        let (stopped, mut wanted): (Vec<Unit>, Vec<Unit>) = wanted.into_iter().partition(Unit::is_stopped);
        let (free, blocked) = without_ties(stopped, &["Requires", "BindsTo", "PartOf"], is_down)?;
        restored.blocked = blocked;
        wanted.extend(free);
        // A daemon gets the descriptors of its sockets at its start.
        wanted.sort_by_key(|unit| !unit.is_socket());
        for unit in &wanted {
            restored.revive(unit.id(), paths)?;
        }
        Ok(restored)
    }
}

/// The units that are not tied to an obstacle by one of these properties, neither directly nor through others among them; and the rest.
fn without_ties(
    mut units: Vec<Unit>,
    properties: &[&str],
    is_obstacle: impl Fn(&Unit) -> bool,
) -> Result<(Vec<Unit>, Ties), Failed> {
    let others = show(&BTreeSet::from_iter(
        units.iter().flat_map(|unit| unit.names(properties)),
    ))?;
    let mut tied = Vec::new();
    loop {
        let is_outside = |other: &&Unit| units.iter().all(|unit| unit.id() != other.id());
        let obstacles = others.iter().filter(|other| is_obstacle(other)).filter(is_outside);
        let obstacles = BTreeSet::from_iter(obstacles.map(Unit::id));
        let obstacle_of = |unit: &Unit| {
            unit.names(properties)
                .into_iter()
                .find(|name| obstacles.contains(name.as_str()))
        };
        let Some((at, obstacle)) = units
            .iter()
            .enumerate()
            .find_map(|(at, unit)| Some((at, obstacle_of(unit)?)))
        else {
            return Ok((units, tied));
        };
        tied.push((units.remove(at).id().into(), obstacle));
    }
}

impl Restored {
    fn perform(&mut self, step: Step, units: &[&str]) {
        if units.is_empty() {
            return;
        }
        match family::systemctl(step.verb(), units, TIMEOUT) {
            Ok(_) => self.steps.extend(units.iter().map(|unit| (unit.to_string(), step))),
            Err(failed) => self.failures.push((units.join(" "), Failure::Step(step, failed))),
        }
    }

    /// Starts a unit, or restarts one that has the descriptors of a stopped socket.
    fn revive(&mut self, unit: &str, paths: &Paths) -> Result<(), Failed> {
        let mut spec = Spec {
            name: unit.into(),
            running: true,
            timeout: TIMEOUT,
            health_timeout: HEALTH_TIMEOUT,
            ..Spec::default()
        };
        let (status, mut done) = (manager_of(&spec, paths).status()?, Vec::new());
        spec.enabled = status.enabled.unwrap_or_default();
        if (!status.is_up || status.is_outdated)
            && let Err(failure) = activate(&spec, paths, (None, false), &mut |_| (), &mut done)
        {
            self.failures.push((unit.into(), failure));
        }
        self.steps.extend(done.into_iter().map(|step| (unit.into(), step)));
        Ok(())
    }
}
