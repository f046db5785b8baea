//! The other units that systemd starts, stops, enables or disables along with a service, and how they get their earlier state back.
//!
//! The effects of a step are observed, not predicted: [`Survey`] compares the units of the host before and after it. Dependencies only
//! tell these effects from what else has happened meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::activation::activate::activate;
use super::decisions::failure::Failure;
use super::decisions::plan::Files;
use super::decisions::spec::{HEALTH_TIMEOUT, Spec, TIMEOUT, key_of_name};
use super::decisions::status::Step;
use super::managers::family::{self, Family};
use super::managers::unit::{Kind, Unit};
use super::managers::{manager_of, systemd};
use crate::quiet_command::Failed;
use crate::records::remnant::Remnant;
use dsau_base::sys::Paths;

/// The running and the enabled units of the host.
#[derive(Debug)]
pub struct Survey {
    active: BTreeSet<String>,
    enabled: BTreeSet<String>,
    links: BTreeSet<PathBuf>,
}

/// The earlier state of units, as far as steps have changed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Neighbours {
    was_active: BTreeMap<String, bool>,
    was_enabled: BTreeMap<String, bool>,
    /// The links that enabling a service itself has created.
    #[serde(default)]
    new_links: BTreeSet<PathBuf>,
}

/// Pairs of a unit that cannot take its step, and the unit that prevents it.
type Ties = Vec<(String, String)>;

/// The result of [`Neighbours::restore`], by unit.
#[derive(Default)]
pub struct Restored {
    pub steps: Vec<(String, Step)>,
    pub failures: Vec<(String, Failure)>,
    /// One line for each unit that is left in another state.
    pub remains: Vec<Remnant>,
}

fn show<'n>(names: impl IntoIterator<Item = &'n String>) -> Result<Vec<Unit>, Failed> {
    family::show(&Vec::from_iter(names.into_iter().cloned()), TIMEOUT)
}

fn unit_of(link: &Path) -> String {
    link.file_name().unwrap_or_default().to_string_lossy().into()
}

/// Whether a withdrawal starts or stops a unit to restore its state. It does not for a job, a transient unit, or a unit that the cluster
/// or a login controls. Whether such a unit is enabled is restored all the same.
fn is_lasting(unit: &Unit) -> bool {
    let is_job =
        unit.kind() == Kind::Oneshot || unit.names(&["TriggeredBy"]).iter().any(|name| name.ends_with(".timer"));
    let is_of_login = unit.id().starts_with("user@") || unit.id().starts_with("user-runtime-dir@");
    !is_job && !is_of_login && !unit.is_clustered() && unit.text("UnitFileState") != "transient"
}

impl Survey {
    /// Empty without systemd.
    pub fn take(paths: &Paths) -> Result<Survey, Failed> {
        let mut active = BTreeSet::new();
        let mut links = BTreeSet::new();
        if systemd::is_booted(paths) {
            active = family::active_units(TIMEOUT)?;
            links.extend(
                systemd::boot_links(paths)
                    .map(|link| link.path())
                    .filter(|link| link.to_str().is_some()),
            );
        }
        let enabled = links.iter().map(|link| unit_of(link)).collect();
        links.extend(systemd::alias_links(paths).filter(|link| link.to_str().is_some()));
        Ok(Survey { active, enabled, links })
    }

    /// The earlier state of the units around a service that have changed since this survey.
    pub fn changes(&self, spec: &Spec, paths: &Paths) -> Result<Neighbours, Failed> {
        let now = Survey::take(paths)?;
        let toggled = &self.active ^ &now.active;
        let relinked = &self.enabled ^ &now.enabled;
        let mut new_links = &now.links - &self.links;
        // Only the links of the service itself count: those that lead to one of its units, or have the name of one.
        new_links.retain(|link| {
            spec.units().contains(&unit_of(&link.read_link().unwrap_or_default()))
                || spec.units().contains(&unit_of(link))
        });
        Ok(Neighbours {
            new_links,
            ..self.earlier_states(spec, toggled, relinked)?
        })
    }

    /// As [`Survey::changes`], but only for the units that have been stopped or disabled.
    pub fn losses(&self, spec: &Spec, paths: &Paths) -> Result<Neighbours, Failed> {
        let now = Survey::take(paths)?;
        let mut lost = self.earlier_states(spec, &self.active - &now.active, &self.enabled - &now.enabled)?;
        lost.was_active.retain(|_, was| *was);
        Ok(lost)
    }

    /// `toggled` are the units that have started or stopped, and `relinked` those that have been enabled or disabled.
    fn earlier_states(
        &self,
        spec: &Spec,
        mut toggled: BTreeSet<String>,
        relinked: BTreeSet<String>,
    ) -> Result<Neighbours, Failed> {
        // The survey of a host without systemd is empty.
        if self.active.is_empty() {
            return Ok(Neighbours::default());
        }

        let family = Family::load(&spec.units(), TIMEOUT)?;
        // Clients can start the daemon of a socket or path at any later time.
        toggled.extend(family.triggered.iter().map(|unit| unit.id().into()));
        let mut neighbours = Neighbours::default();
        let changed = &toggled | &relinked;
        let mut units = show(&changed)?;

        // The service may have pulled in a unit through a job that has ended since, and so does not appear as changed. Such inactive
        // units are added, level by level, so that `connected` can follow the chain through them.
        let mut seen = changed;
        let mut level: Vec<_> = family.all().chain(&units).cloned().collect();
        while !level.is_empty() && !units.is_empty() {
            let mut names: Vec<_> = level
                .iter()
                .flat_map(|unit| unit.names(&["Wants", "Requires"]))
                .collect();
            names.retain(|name| name.ends_with(".service") && !self.active.contains(name) && seen.insert(name.clone()));
            level = show(&names)?;
            units.extend(level.iter().cloned());
        }

        for unit in connected(&family, spec, units) {
            let name = unit.id();
            if toggled.contains(name) && is_lasting(&unit) {
                neighbours.was_active.insert(name.into(), self.active.contains(name));
            }
            if relinked.contains(name) {
                neighbours.was_enabled.insert(name.into(), self.enabled.contains(name));
            }
        }
        neighbours.forget(|key| key == spec.key());
        Ok(neighbours)
    }
}

/// The changed units that dependencies connect with a service, directly or through each other.
fn connected(family: &Family, spec: &Spec, mut changed: Vec<Unit>) -> Vec<Unit> {
    const LINKS: &[&str] = &[
        "Wants",
        "Requires",
        "Requisite",
        "BindsTo",
        "Upholds",
        "PartOf",
        "StopPropagatedFrom",
        "Conflicts",
        "Triggers",
    ];

    let links = |unit: &Unit| [unit.names(LINKS), unit.install_setting("Also")].concat();
    let mut connected_names: BTreeSet<_> = spec
        .units()
        .into_iter()
        .chain(family.all().flat_map(|unit| unit.names(&["Names"])))
        .collect();
    let mut their_dependencies: BTreeSet<_> = family.all().flat_map(links).collect();
    let mut found = Vec::new();
    // A unit is connected if a connected unit depends on it, if it is a unit of the service, or if it depends on a connected unit.
    while let Some(index) = changed.iter().position(|unit| {
        their_dependencies.contains(unit.id())
            || connected_names.contains(unit.id())
            || links(unit).iter().any(|name| connected_names.contains(name))
    }) {
        let unit = changed.swap_remove(index);
        connected_names.insert(unit.id().into());
        their_dependencies.extend(links(&unit));
        found.push(unit);
    }
    found
}

impl Neighbours {
    /// Adds the units of a later step. The earliest state of a unit counts.
    pub fn add_later(&mut self, later: Neighbours) {
        self.new_links.extend(later.new_links);
        for (states, later_states) in [
            (&mut self.was_active, later.was_active),
            (&mut self.was_enabled, later.was_enabled),
        ] {
            for (unit, state) in later_states {
                states.entry(unit).or_insert(state);
            }
        }
    }

    /// Drops the units of these services.
    pub fn forget(&mut self, has_key: impl Fn(&str) -> bool) {
        for units in [&mut self.was_active, &mut self.was_enabled] {
            units.retain(|unit, _| !key_of_name(unit).is_some_and(&has_key));
        }
    }

    /// Drops the units that conflict with one that runs: to start them would stop that one.
    pub fn forget_conflicting(&mut self) -> Result<(), Failed> {
        let units = show(self.was_active.keys())?;
        let (_, tied) = without_ties(units, &["Conflicts", "ConflictedBy"], |other| !other.is_stopped())?;
        for (unit, _) in tied {
            self.was_active.remove(&unit);
        }
        Ok(())
    }

    /// The steps that a restore needs at most.
    pub fn plan(&self, paths: &Paths) -> Result<Vec<(String, Step)>, Failed> {
        if *self == Neighbours::default() {
            return Ok(Vec::new());
        }

        let now = Survey::take(paths)?;
        let mut steps = Vec::new();
        // Each row is a step, and the earlier state (`wanted`) for which a unit needs it. Disabling comes first: a unit that is still
        // enabled would count as needed, and through `Also=` that step may reach units that must then be enabled again.
        for (step, earlier_states, present_units, wanted) in [
            (Step::Disable, &self.was_enabled, &now.enabled, false),
            (Step::Enable, &self.was_enabled, &now.enabled, true),
            (Step::Stop, &self.was_active, &now.active, false),
            (Step::Start, &self.was_active, &now.active, true),
        ] {
            let differing = earlier_states
                .iter()
                .filter(|(unit, was)| **was == wanted && present_units.contains(*unit) != wanted);
            steps.extend(differing.map(|(unit, _)| (unit.clone(), step)));
        }
        Ok(steps)
    }

    /// Removes the links that the steps have created for their own services. Returns a line for each that stays.
    pub fn remove_links(&self) -> Vec<Remnant> {
        let mut remnants = Vec::new();
        for link in &self.new_links {
            if link.is_symlink()
                && let Err(error) = std::fs::remove_file(link)
            {
                remnants.push(Remnant::file(link, error));
            }
        }
        remnants
    }

    /// The units that need a step.
    fn due(&self, wanted: Step, paths: &Paths) -> Result<Vec<Unit>, Failed> {
        let steps = self.plan(paths)?;
        show(steps.iter().filter(|(_, step)| *step == wanted).map(|(unit, _)| unit))
    }

    /// Disables and stops what the steps have enabled and started, unless a running unit needs it. The services with the keys in
    /// `ignored` do not count for that.
    pub fn take_down(&self, paths: &Paths, ignored: &BTreeSet<String>) -> Result<Restored, Failed> {
        let mut restored = Restored::default();
        restored.relink(Step::Disable, &self.due(Step::Disable, paths)?);
        let needers = ["RequiredBy", "WantedBy", "BoundBy", "ConsistsOf", "TriggeredBy"];
        // A unit that needs one of these keeps it running, unless it is stopped or ignored. A socket, timer or path is never ignored.
        let keeps_running = |other: &Unit| {
            let is_ignored = key_of_name(other.id()).is_some_and(|key| ignored.contains(key));
            !other.is_stopped() && (!is_ignored || other.kind() == Kind::Trigger)
        };
        let (unused, _) = without_ties(self.due(Step::Stop, paths)?, &needers, keeps_running)?;
        restored.perform(Step::Stop, &Vec::from_iter(unused.iter().map(Unit::id)));
        Ok(restored)
    }

    /// Returns all units to their earlier state. A unit is not started if it needs another one that is stopped and stays so.
    pub fn restore(&self, paths: &Paths) -> Result<Restored, Failed> {
        let mut restored = self.take_down(paths, &BTreeSet::new())?;
        restored.relink(Step::Enable, &self.due(Step::Enable, paths)?);
        restored.remains.extend(
            self.due(Step::Stop, paths)?
                .into_iter()
                .filter(|unit| !unit.exists())
                .map(|unit| Remnant::Other(format!("{} still runs, without its unit file", unit.id()))),
        );

        // Start what was active. Units that run already are looked at too, because they may need a restart; see `revive`.
        let were_active = self.was_active.iter().filter(|(_, was)| **was).map(|(unit, _)| unit);
        let mut wanted = show(were_active)?;
        wanted.retain(|unit| unit.exists() && !unit.is_masked());
        let is_down = |other: &Unit| other.is_stopped() && is_lasting(other);
        let (stopped, mut wanted): (Vec<Unit>, Vec<Unit>) = wanted.into_iter().partition(Unit::is_stopped);
        let (free, blocked) = without_ties(stopped, &["Requires", "Requisite", "BindsTo", "PartOf"], is_down)?;
        let blocked = blocked
            .into_iter()
            .map(|(unit, needed)| Remnant::Stopped { unit, needed });
        restored.remains.extend(blocked);
        wanted.extend(free);

        // A daemon gets the descriptors of its sockets at its start.
        wanted.sort_by_key(|unit| !unit.is_socket());
        for unit in &wanted {
            restored.revive(unit.id(), paths)?;
        }
        Ok(restored)
    }
}

/// Finds out which of the `units` can take a step together. For a stop, `properties` are those such as `RequiredBy`, and a running unit
/// is an obstacle: `db` cannot be stopped while `web` runs and requires it. If `web` is among the `units`, it is no obstacle, because it
/// stops too.
///
/// Returns the units that can take the step, and the *tied* ones, which cannot, each with its obstacle.
fn without_ties(
    mut units: Vec<Unit>,
    properties: &[&str],
    is_obstacle: impl Fn(&Unit) -> bool,
) -> Result<(Vec<Unit>, Ties), Failed> {
    let named: BTreeSet<_> = units.iter().flat_map(|unit| unit.names(properties)).collect();
    let others = show(&named)?;
    let mut tied = Vec::new();
    // A tied unit keeps its state, and so may become an obstacle itself. The search is therefore repeated after each one.
    loop {
        let is_outside = |other: &&Unit| units.iter().all(|unit| unit.id() != other.id());
        let obstacles: BTreeSet<_> = others
            .iter()
            .filter(|other| is_obstacle(other))
            .filter(is_outside)
            .map(Unit::id)
            .collect();
        let obstacle_of = |unit: &Unit| {
            unit.names(properties)
                .into_iter()
                .find(|name| obstacles.contains(name.as_str()))
        };
        let Some((index, obstacle)) = units
            .iter()
            .enumerate()
            .find_map(|(index, unit)| Some((index, obstacle_of(unit)?)))
        else {
            return Ok((units, tied));
        };
        tied.push((units.remove(index).id().into(), obstacle));
    }
}

impl Restored {
    fn relink(&mut self, step: Step, units: &[Unit]) {
        for unit in units.iter().filter(|unit| unit.exists() && !unit.is_masked()) {
            self.perform(step, &[unit.id()]);
        }
    }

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
        let status = manager_of(&spec, paths).status()?;
        spec.enabled = status.enabled.unwrap_or_default();

        if !status.is_up || status.is_outdated {
            let result = activate(
                &spec,
                manager_of(&spec, paths).as_mut(),
                None,
                Files::Unchanged,
                &mut |_| (),
            );
            self.failures
                .extend(result.failure.map(|failure| (unit.into(), failure)));
            self.steps
                .extend(result.steps.into_iter().map(|step| (unit.into(), step)));
        }
        Ok(())
    }
}
