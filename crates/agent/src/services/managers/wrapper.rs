//! A wrapper is a unit that only stands for units of cluster packages, as Debian's postgresql.service does for its instance. It belongs
//! to the cluster as they do. Its own state says nothing: it may be active on a standby, and inactive on the owner. So the status and
//! the steps are those of the wrapped units that run on this node.
//!
//! The *owner* is the node that runs a package, and the others are *standbys*. A *permit* is the file whose existence lets a unit run on
//! a node.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use super::family::{self, Family};
use super::manager::{Manager, ServiceCondition};
use super::systemd::Systemd;
use super::unit::{Kind, Unit};
use super::unit_files::package_services;
use crate::quiet_command::Failed;
use crate::services::decisions::spec::Spec;
use crate::services::decisions::status::{Obstacle, Status, Step};
use dsau_base::sys::Paths;

const WRAPPED_TYPES: [&str; 4] = [".service", ".socket", ".timer", ".path"];

pub struct Wrapper {
    /// Never empty.
    units: Vec<Systemd>,
}

impl Wrapper {
    /// `None` for any other unit, and if systemd does not answer. The status of the unit itself then reports that.
    pub fn find(spec: &Spec, paths: &Paths) -> Option<Wrapper> {
        let package_units = Vec::from_iter(package_services(paths).map(|(name, _)| name));
        if package_units.is_empty() || !family::show(&spec.units(), spec.timeout).ok()?.iter().any(does_no_work) {
            return None;
        }

        let mut family = Family::load(&spec.units(), spec.timeout).ok()?;
        // A wrapper may start units that have no `PartOf=` it, so these are added to its parts. Targets and slices are left out, because
        // nearly every unit needs some.
        let mut wanted = family.main.names(&["Wants", "Requires", "BindsTo"]);
        wanted.retain(|name| WRAPPED_TYPES.iter().any(|suffix| name.ends_with(suffix)));
        family.parts.extend(family::show(&wanted, spec.timeout).ok()?);

        // On a standby, systemd may have unloaded a part, and then does not list it.
        let mut unlisted = family::show(&package_units, spec.timeout).ok()?;
        unlisted.retain(|unit| is_part_of(unit, &family.main));
        family.parts.extend(unlisted);

        let manager = |name: &str| {
            let spec = Spec {
                name: name.trim_suffix(".service").into(),
                ..spec.clone()
            };
            Systemd::new(&spec, paths)
        };
        let units: Vec<_> = wrapped_units(&family).into_iter().map(manager).collect();
        (!units.is_empty()).then_some(Wrapper { units })
    }

    /// The units that their packages run on this node, by the last status.
    fn here(&self) -> impl Iterator<Item = &Systemd> {
        self.units.iter().filter(|unit| is_here(unit))
    }

    fn here_mut(&mut self) -> impl Iterator<Item = &mut Systemd> {
        self.units.iter_mut().filter(|unit| is_here(unit))
    }
}

fn is_here(unit: &Systemd) -> bool {
    unit.permit().is_some_and(|permit| permit.exists())
}

fn is_part_of(unit: &Unit, group: &Unit) -> bool {
    unit.names(&["PartOf"]).iter().any(|name| name == group.id())
}

fn is_socket_of(unit: &Unit, service: &Unit) -> bool {
    unit.is_socket() && unit.names(&["Triggers"]).iter().any(|name| name == service.id())
}

/// Whether a unit does no work of its own. One that does, such as a firewall, has to run on a standby too.
fn does_no_work(unit: &Unit) -> bool {
    // systemctl shows a command as `{ path=/bin/true ; argv[]=... }`. Only true(1) counts as no work.
    let is_no_op = |command: &String| {
        let program = command.strip_prefix("{ path=").and_then(|rest| rest.split(' ').next());
        command.is_empty() || program.is_some_and(|path| path.rsplit('/').next() == Some("true"))
    };
    let mut commands = ["ExecStartPre", "ExecStart", "ExecStartPost"]
        .into_iter()
        .flat_map(|property| unit.values(property));
    matches!(unit.kind(), Kind::Group | Kind::Oneshot) && commands.all(is_no_op)
}

/// The parts that belong to packages, if nothing else has to run with the main unit.
fn wrapped_units(family: &Family) -> BTreeSet<&str> {
    let has_own_part = family
        .parts
        .iter()
        .any(|part| family.needs(part) && !does_no_work(part));
    if !does_no_work(&family.main) || family.main.is_clustered() || has_own_part {
        return BTreeSet::new();
    }

    let clustered = || family.parts.iter().filter(|part| part.is_clustered());
    clustered()
        // A unit that is a part or a socket of another wrapped unit is left out, because a step on that other unit reaches it.
        .filter(|part| !clustered().any(|other| is_part_of(part, other) || is_socket_of(part, other)))
        .map(Unit::id)
        .collect()
}

/// The status of two units that both have to run.
fn joint(one: Status, other: Status) -> Status {
    Status {
        installed: one.installed && other.installed,
        running: one.running || other.running,
        is_up: one.is_up && other.is_up,
        stopped: one.stopped && other.stopped,
        can_reload: one.can_reload && other.can_reload,
        is_stale: one.is_stale || other.is_stale,
        is_generated: one.is_generated || other.is_generated,
        is_outdated: one.is_outdated || other.is_outdated,
        restart_counter: one.restart_counter + other.restart_counter,
        restarts: one.restarts.or(other.restarts),
        last_lifetime: one.last_lifetime.into_iter().chain(other.last_lifetime).min(),
        has_crashed: one.has_crashed || other.has_crashed,
        is_unproven: one.is_unproven || other.is_unproven,
        changed_at: one.changed_at.max(other.changed_at),
        started_at: one.started_at.max(other.started_at),
        ..one
    }
}

impl Manager for Wrapper {
    fn status(&mut self) -> Result<Status, Failed> {
        let mut here = Vec::new();
        let mut elsewhere = Status::default();
        for unit in &mut self.units {
            let status = unit.status()?;
            if is_here(unit) {
                here.push(status);
            } else {
                elsewhere = status;
            }
        }
        Ok(here.into_iter().reduce(joint).unwrap_or(elsewhere))
    }

    fn perform(&mut self, step: Step) -> Result<(), Failed> {
        // A unit that fails must not leave the others with their old files.
        let results = Vec::from_iter(self.here_mut().map(|unit| unit.perform(step)));
        results.into_iter().collect()
    }

    fn has_failed(&self) -> bool {
        self.here().any(Systemd::has_failed)
    }

    /// Prefers the permit of a unit that runs here. A node that runs any of the units can try a change, and so must not look like a
    /// standby.
    fn permit(&self) -> Option<PathBuf> {
        self.here().chain(&self.units).find_map(Systemd::permit)
    }

    fn held_permits(&self) -> BTreeSet<PathBuf> {
        self.here().filter_map(Systemd::permit).collect()
    }

    fn unmet_conditions(&self) -> Option<Vec<String>> {
        self.here().find_map(Systemd::unmet_conditions)
    }

    fn obstacle(&self, step: Step) -> Option<Obstacle> {
        self.here().find_map(|unit| unit.obstacle(step))
    }

    fn remember(&mut self, condition: ServiceCondition) -> io::Result<()> {
        self.here_mut().try_for_each(|unit| unit.remember(condition))
    }

    fn start_dependents(&mut self) -> Result<(), Failed> {
        self.here_mut().try_for_each(Systemd::start_dependents)
    }

    fn reload_units(&mut self) -> Result<(), Failed> {
        self.units.iter_mut().try_for_each(Systemd::reload_units)
    }

    fn prepare_validation(&self) {
        self.units.iter().for_each(Systemd::prepare_validation);
    }

    fn log(&self) -> Vec<String> {
        self.here().flat_map(Systemd::log).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::managers::unit::example;

    const NO_OP: &str = "Id=w.service,Type=oneshot,RemainAfterExit=yes,ExecStart={ path=/bin/true ; argv[]=/bin/true }";
    const FIREWALL: &str =
        "Id=w.service,Type=oneshot,RemainAfterExit=yes,ExecStart={ path=/sbin/nft ; argv[]=nft true }";
    const GUARD: &str = "DropInPaths=/x/zz-dsau-package.conf";

    #[test]
    fn wrapper_has_no_work_but_units_of_packages() {
        let a = format!("Id=a.service,Type=simple,ActiveState=inactive,{GUARD}");
        let b = format!("Id=b.service,Type=simple,ActiveState=active,{GUARD}");
        let group = format!("Id=g.target,{GUARD}");
        let in_group = format!("{a},PartOf=g.target");
        let socket = format!("Id=a.socket,Triggers=a.service,{GUARD}");
        let guarded = format!("{NO_OP},{GUARD}");
        let local = "Id=l.service,Type=simple,ActiveState=active";
        let unused = "Id=l.service,Type=simple,ActiveState=inactive,UnitFileState=disabled";
        let cases: [(&str, &[&str], &[&str]); 10] = [
            (NO_OP, &[&socket, &a], &["a.service"]),
            (NO_OP, &[&a], &["a.service"]),
            ("Id=w.target", &[&a, &b, &a], &["a.service", "b.service"]),
            (NO_OP, &[&a, unused], &["a.service"]),
            (NO_OP, &["Id=g.target,ActiveState=active", &a], &["a.service"]),
            (NO_OP, &[&group, &in_group], &["g.target"]),
            (NO_OP, &[&a, local], &[]),
            (NO_OP, &[], &[]),
            (FIREWALL, &[&a], &[]),
            (&guarded, &[&a], &[]),
        ];

        for (main, parts, expected) in cases {
            let family = Family {
                main: example(main),
                parts: parts.iter().map(|part| example(part)).collect(),
                ..Family::default()
            };
            assert_eq!(Vec::from_iter(wrapped_units(&family)), expected, "{main} {parts:?}");
        }
    }
}
