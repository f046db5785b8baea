//! The services that withdrawn generations concern, and the state to which each returns.
//!
//! A *generation* is one revision as one push gave it to this host; to *withdraw* it is to revert its files and services. A [`Goal`] has
//! up to two rules for its service: that of the latest withdrawn generation, and the *earlier* rule, of the generation that the host
//! returns to.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::side_effects::{Service, SideEffects};
use crate::services::{self, Neighbours, Spec};
use dsau_base::sys::Paths;

/// A service, and what is known about the state to which it returns.
pub struct Goal {
    /// The service with its latest rule, and with its status before the earliest withdrawn generation.
    pub service: Service,
    /// The rule of the generation that the host returns to.
    earlier: Option<Spec>,
}

/// The goals of the services, by their keys. `withdrawn` has the latest record first. A service that only the `earlier` rules watch has
/// a goal too, because it may have loaded the new files at a restart.
pub(super) fn goals<'a>(
    withdrawn: impl Iterator<Item = &'a SideEffects>,
    earlier: Option<&SideEffects>,
) -> BTreeMap<String, Goal> {
    let mut goals = BTreeMap::new();
    for (key, service) in withdrawn.flat_map(|record| &record.services) {
        let goal = goals.entry(key.clone()).or_insert_with(|| Goal {
            service: service.clone(),
            earlier: None,
        });
        // The loop goes back in time, so what remains is the status before the earliest generation that has acted on the service.
        if service.was_acted_on() {
            goal.service.before = service.before;
            goal.service.was_on_demand = service.was_on_demand;
            goal.service.has_neighbours = service.has_neighbours;
        }
    }

    for (key, service) in earlier
        .iter()
        .flat_map(|earlier| &earlier.services)
        .filter(|(_, service)| service.applies)
    {
        let goal = goals.entry(key.clone()).or_insert_with(|| Goal {
            service: Service::of(service.spec.clone()),
            earlier: None,
        });
        goal.service.spec.watch.extend(service.spec.watch.iter().cloned());
        goal.earlier = Some(service.spec.clone());
    }
    goals
}

/// The earliest state of each *neighbour*: a unit that was started or stopped as a side effect of a step on a service. `withdrawn` has
/// the latest record first.
pub(super) fn neighbours<'a>(withdrawn: impl Iterator<Item = &'a SideEffects>) -> Neighbours {
    withdrawn.fold(Neighbours::default(), |mut later, record| {
        // If this generation has acted on a unit as a service, the unit's goal restores an earlier state than the later generations have
        // seen. So what they have noted about the unit as a neighbour is dropped.
        later.forget(|key| record.has_acted_on(key));
        let mut neighbours = record.neighbours.clone();
        neighbours.add_later(later);
        neighbours
    })
}

impl Goal {
    /// Whether one of its two rules has `drain=`.
    pub fn drains(&self) -> bool {
        self.service.spec.drains() || self.earlier.as_ref().is_some_and(Spec::drains)
    }

    /// Whether the earlier rule keeps the service running.
    pub fn has_earlier_rule(&self) -> bool {
        self.earlier.as_ref().is_some_and(|earlier| earlier.running)
    }

    /// The spec to which the service returns: the state and the checks of its earlier rule, or else the state that it had. The checks of a
    /// withdrawn rule say nothing about the old files. What is not known stays as it is now.
    pub fn spec(&self, paths: &Paths) -> Spec {
        let mut spec = self.service.spec.clone();
        spec.validate.clear();
        spec.health.clear();

        // `before` is whether it was running and whether it was enabled. In the result, `None` stands for unknown.
        let (running, enabled) = match (self.service.before, &self.earlier) {
            // The service was stopped and disabled, and returns to that even if an earlier rule runs it. It may have been off because it
            // rejected the files of that rule; the next run finds that out.
            (Some((false, Some(false))), _) => (Some(false), Some(false)),
            // The earlier rule decides. The exception is an optional rule whose service was not running: it may have been skipped because
            // the service was not installed.
            (Some((running, _)), Some(earlier)) if running || !earlier.optional => {
                (Some(earlier.running), Some(earlier.enabled))
            }
            (Some((running, enabled)), _) => (Some(running), enabled),
            (None, _) => (None, None),
        };
        // What is unknown is taken from the present status, and failing that from the withdrawn rule.
        let status = if enabled.is_none() {
            services::manager_of(&spec, paths).status().ok()
        } else {
            None
        };
        spec.running = running.or(status.map(|status| status.running)).unwrap_or(spec.running);
        spec.enabled = enabled
            .or(status.and_then(|status| status.enabled))
            .unwrap_or(spec.running);

        if let Some(earlier) = &self.earlier {
            spec.validate = earlier.validate.clone();
            spec.health = earlier.health.clone();
            spec.health_timeout = earlier.health_timeout;
            spec.settle = earlier.settle;
            spec.restart |= earlier.restart;
            if !spec.drains() {
                spec.drain = earlier.drain.clone();
                spec.undrain = earlier.undrain.clone();
            }
        }
        spec
    }

    /// As [`Goal::spec`], after these files were reverted. It is restarted if either rule asks for that for one of them.
    pub fn spec_after(&self, paths: &Paths, reverted: &BTreeSet<PathBuf>) -> Spec {
        let mut spec = self.spec(paths);
        let scope = spec.scope(paths);
        spec.changed = reverted.iter().filter(|path| scope.contains(path)).cloned().collect();
        let mut rules = self.earlier.iter().chain([&self.service.spec]);
        // A restart becomes a reload if files of the service were reverted and neither rule asks for a restart for any of them.
        spec.restart &= spec.changed.is_empty() || rules.any(|rule| rule.restarts_for(&spec.changed));
        spec
    }
}
