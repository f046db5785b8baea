//! Why a package has started or halted. Pacemaker does not pass on its reasons, so they are derived from the state of the cluster,
//! from the [claims](super::claim) of commands and from the events before. Without such evidence, the cause is unknown.
//!
//! A claim is the record of a command that is running, or whose planned starts and halts are still outstanding.

use super::claim::{Action, Claim};
use super::event::{CLUSTER_HALTED, Cause, DEPENDENCY_HALTS, FAILBACK, Program, STOPPED};
use super::{Event, EventKind};
use crate::configuration::Configuration;
use crate::engine::{EngineState, running_on};
use crate::model::{FailbackPolicy, PackageConfig, PackageType};
use crate::obstacle::ClusterView;
use crate::plan::attributes;

/// A start that begins within this many milliseconds of an event is the next step of the same change.
const IMMEDIATE: u64 = 15 * 1000;

/// What is known when an action begins.
pub(super) struct Facts<'a> {
    pub configuration: &'a Configuration,
    pub state: &'a EngineState,
    /// Oldest first.
    pub events: &'a [Event],
    pub claims: &'a [Claim],
    /// Milliseconds since 1970.
    pub now: u64,
}

impl Facts<'_> {
    /// The latest event of a package; of a multi-node package, of its instance on this node.
    pub(super) fn latest(&self, package: &PackageConfig, node: &str) -> Option<&Event> {
        self.events.iter().rfind(|event| {
            event.package.as_deref() == Some(&package.name)
                && (package.kind == PackageType::Failover || event.node() == Some(node))
        })
    }

    /// The command that has caused an action. It must have a claim on the action and have begun after the event `after`, and the
    /// predicate `explains` must accept it. `None` if there is no such command, or if several commands give different causes.
    fn command(
        &self,
        action: Action,
        package: &PackageConfig,
        after: Option<&Event>,
        explains: impl Fn(Program, &Claim) -> bool,
    ) -> Option<Cause> {
        let mut claims = self.claims.iter().filter(|claim| {
            claim.covers(action, &package.name)
                && after.is_none_or(|after| claim.command.order > after.order)
                && claim.command.program().is_some_and(|program| explains(program, claim))
        });
        let cause = Cause::of(&claims.next()?.command);
        claims.all(|other| Cause::of(&other.command) == cause).then_some(cause)
    }

    /// Whether a change of the package `other` can start or halt `package`. That is so if dependencies link the two, or if the nodes have
    /// capacities, for which all packages compete.
    fn is_affected(&self, package: &PackageConfig, other: &str) -> bool {
        // Collect the packages that are connected to this one by dependencies, in either direction.
        let mut linked = vec![package.name.as_str()];
        let mut next = 0;
        while let Some(name) = linked.get(next).copied() {
            for dependent in &self.configuration.packages {
                for need in &dependent.dependencies {
                    let pair = [dependent.name.as_str(), need.package.as_str()];
                    if pair.contains(&name)
                        && let Some(new) = pair.into_iter().find(|name| !linked.contains(name))
                    {
                        linked.push(new);
                    }
                }
            }
            next += 1;
        }

        let has_capacities = self
            .configuration
            .cluster
            .nodes
            .iter()
            .any(|node| !node.capacities.is_empty());
        other != *package.name && (linked.contains(&other) || has_capacities)
    }

    /// Whether a command on other packages affects this one.
    fn is_side_effect(&self, package: &PackageConfig, claim: &Claim) -> bool {
        !claim.command.names(&package.name)
            && claim
                .command
                .targets
                .iter()
                .any(|other| self.is_affected(package, other))
    }

    /// The event for the start of a package on a node.
    pub fn start(&self, name: &str, node: &str, failure: Option<&str>) -> Option<Event> {
        let package = self.configuration.package(name)?;
        let event = |kind, from, cause| Event::new(kind, Some(name), from, Some(node), cause);
        if let Some(why) = failure {
            return Some(event(EventKind::StartFailed, None, Cause::automatic(why)));
        }

        // A start that no command explains may be the second half of a failover.
        let last = self.latest(package, node);
        let command = self.starting_command(package, node, last);
        if command.is_none()
            && let Some(last) = last
            && let Some(cause) = self.failover_cause(package, node, last)
        {
            let kind = if last.node() == Some(node) {
                EventKind::Started
            } else {
                EventKind::Moved
            };
            let completes = matches!(last.kind, EventKind::Halted | EventKind::Lost);
            return Some(Event {
                follows: completes.then_some(last.order),
                ..event(kind, last.node(), cause)
            });
        }

        // Otherwise it is a plain start. If the package was down, `from` keeps the node that it has left.
        let cause = command.or_else(|| self.dependency_started(package, node, last));
        let from = last.filter(|last| !last.is_up()).and_then(|last| last.from.as_deref());
        Some(event(EventKind::Started, from, cause.unwrap_or_else(Cause::unknown)))
    }

    /// The command that has caused a start. The explanations are tried from the most direct to the least direct.
    fn starting_command(&self, package: &PackageConfig, node: &str, last: Option<&Event>) -> Option<Cause> {
        let name = package.name.as_str();
        // `last` is the latest event of the package. `by` finds the command since then that `explains` accepts.
        let by = |explains: &dyn Fn(Program, &Claim) -> bool| self.command(Action::Start, package, last, explains);
        let permitted = self.state.attribute(node, &attributes::permit(name)).is_some();
        // A command that starts nodes while there are no members forms the cluster.
        let forms = |program, claim: &Claim| program == Program::RunNodes && claim.members == 0;
        // The command names this package. `cmrunpkg` and `cmdeploypkg` also give the node a permit to start it.
        let direct = by(&|program, claim| match program {
            Program::RunPackage | Program::Deploy => claim.command.names(name) && permitted,
            Program::Modify | Program::Configure => claim.command.names(name),
            _ => false,
        });

        // `cmrunpkg --move` begins before the halt that it causes, so it is older than `last`.
        let moved = || {
            let moves = |_, claim: &Claim| claim.command.is_move_command() && claim.command.names(name) && permitted;
            self.command(Action::Start, package, None, moves)
        };

        // `was_lost`: the package went down with its node, so this start is a failover. A command that happened to be running at that
        // time has not caused the failover, unless it has formed the cluster.
        let was_lost = last.is_some_and(|last| last.is_up() || last.kind == EventKind::Lost);
        // The command has started this node.
        let joined = || {
            by(&|program, claim| {
                program == Program::RunNodes && claim.command.names(node) && (!was_lost || forms(program, claim))
            })
        };
        // The command has formed the cluster, or was about another package that affects this one.
        let indirect = || {
            by(&|program, claim| {
                forms(program, claim)
                    || (!was_lost && program.is_about_packages() && self.is_side_effect(package, claim))
            })
        };

        // Several different commands may have formed the cluster together.
        let formed = || {
            let formation = |claim: &Claim| {
                claim.command.program().is_some_and(|program| forms(program, claim))
                    && claim.covers(Action::Start, name)
                    && last.is_none_or(|last| claim.command.order > last.order)
            };
            self.claims
                .iter()
                .any(formation)
                .then(|| Cause::automatic("cluster formed"))
        };
        direct.or_else(moved).or_else(joined).or_else(indirect).or_else(formed)
    }

    /// Why a package has left its node, if this start is the consequence of that.
    fn failover_cause(&self, package: &PackageConfig, node: &str, last: &Event) -> Option<Cause> {
        let previous = last.node()?;
        let failure = self.state.failure_reason(&package.name, previous);
        match last.kind {
            // No halt was recorded: the node has failed, or its event has not arrived.
            _ if last.is_up() => self
                .departure(previous, last)
                .or(failure.map(Cause::automatic))
                .or_else(|| (previous != node).then(Cause::unknown)),
            EventKind::Lost => Some(Cause::of(last)),
            EventKind::StartFailed if previous != node => Some(Cause::automatic(format!("start failed on {previous}"))),
            EventKind::Halted => {
                // After a halt that keeps the package down, such as by `cmhaltpkg`, a start must have a cause of its own.
                if last.cause.keeps_down {
                    return None;
                }
                let has_failed_elsewhere = failure.is_some() && last.program().is_none() && previous != node;
                (has_failed_elsewhere || self.follows_at_once(package, last)).then(|| Cause::of(last))
            }
            _ => None,
        }
    }

    /// Whether a start belongs to the same change as the earlier `halt`. That is so if, since the halt, there has been a very recent
    /// event of a package that has the same cause or affects this package. The halt itself may be that event.
    fn follows_at_once(&self, package: &PackageConfig, halt: &Event) -> bool {
        let same_change = |event: &&Event| {
            let other = event.package.as_deref();
            event.order >= halt.order
                && other.is_some_and(|other| event.cause == halt.cause || self.is_affected(package, other))
        };
        self.events
            .iter()
            .filter(same_change)
            .any(|step| self.now.saturating_sub(step.time) < IMMEDIATE)
    }

    /// The cause of a start that has only waited for a needed package.
    fn dependency_started(&self, package: &PackageConfig, node: &str, last: Option<&Event>) -> Option<Cause> {
        package.dependencies.iter().filter(|need| need.up).find_map(|need| {
            let start = self.latest(self.configuration.package(&need.package)?, node)?;
            let awaited = start.is_up()
                && last.is_none_or(|last| start.order > last.order)
                && self.now.saturating_sub(start.time) < IMMEDIATE;
            awaited.then(|| Cause::automatic(format!("dependency {} started", *need.package)))
        })
    }

    /// The event for the halt of a package on a node. None if it only cleans up after a failed start.
    pub fn halt(&self, name: &str, node: &str, failure: Option<&str>) -> Option<Event> {
        let package = self.configuration.package(name)?;
        let last = self.latest(package, node);
        let start_failed = self.state.failure(name, node).is_some_and(|one| one.task == "start")
            || last.is_some_and(|last| last.kind == EventKind::StartFailed && last.origin == node);
        let (kind, cause) = match failure {
            Some(why) => (EventKind::HaltFailed, Cause::automatic(why)),
            None if start_failed => return None,
            None if last.is_some_and(|last| last.kind == EventKind::HaltFailed) => {
                let named = |program: Program, claim: &Claim| program.is_about_packages() && claim.command.names(name);
                let command = self.command(Action::Halt, package, last, named);
                (EventKind::Halted, command.unwrap_or(Cause::automatic("halt retried")))
            }
            None => {
                let cause = self.halt_cause(package, node);
                (EventKind::Halted, cause.unwrap_or_else(Cause::unknown))
            }
        };
        Some(Event::new(kind, Some(name), Some(node), None, cause))
    }

    /// Why a package halts. Failures and the state of the cluster and node come first, then dependencies, then failback and commands.
    fn halt_cause(&self, package: &PackageConfig, node: &str) -> Option<Cause> {
        let state = self.state;
        let name = package.name.as_str();
        let here = state.instances(name).find(|one| one.nodes.iter().any(|on| on == node));
        // A start is recorded with a delay, so a command that came right after the start may precede it in the history. So commands are
        // searched since the previous halt, not since the start.
        let previous_halt = self.events.iter().rfind(|event| {
            event.kind == EventKind::Halted && event.package.as_deref() == Some(name) && event.node() == Some(node)
        });
        let by =
            |explains: &dyn Fn(Program, &Claim) -> bool| self.command(Action::Halt, package, previous_halt, explains);

        if here.is_some_and(|instance| instance.failed) {
            return Some(Cause::automatic(
                state.failure_reason(name, node).unwrap_or("package failed"),
            ));
        }
        if state.stops_everything {
            let command = by(&|program, _| program == Program::HaltCluster);
            return Some(command.unwrap_or(Cause::automatic(CLUSTER_HALTED)));
        }
        if !state.quorate && !state.nodes.is_empty() {
            return Some(Cause::automatic("quorum lost"));
        }

        if let Some(member) = state.node(node).filter(|node| node.standby || node.shutdown) {
            let command = by(&|program, claim| program == Program::HaltNode && claim.command.names(node));
            let what = if member.standby {
                "in standby"
            } else {
                "stopping Pacemaker"
            };
            return Some(command.unwrap_or(Cause::automatic(format!("node {node} is {what}"))));
        }

        // The package itself has been told to stop.
        let is_disabled_here =
            package.kind != PackageType::Failover && state.attribute(node, &attributes::disabled(name)).is_some();
        if is_disabled_here || here.is_some_and(|instance| instance.is_halted()) {
            let halts = |program, claim: &Claim| {
                matches!(program, Program::HaltPackage | Program::Deploy) || claim.command.is_move_command()
            };
            let command = by(&|program, claim| halts(program, claim) && claim.command.names(name));
            return Some(command.unwrap_or(Cause::automatic(STOPPED)));
        }

        // It has lost something that it needs, or a package that needs it has failed.
        let view = ClusterView {
            cluster: &self.configuration.cluster,
            packages: &self.configuration.packages,
            state,
        };
        let automatic = view
            .lost_resource(package, node)
            .map(Cause::automatic)
            .or_else(|| self.dependency_halts(package, node));
        if let Some(cause) = automatic.or_else(|| self.dependent_failed(package, node)) {
            return Some(cause);
        }

        // `failback` is the primary node, if the package is due to return there. A command may have made that possible.
        let primary = package.nodes_in(&self.configuration.cluster).first().copied();
        let failback = primary.filter(|primary| {
            package.failback_policy == FailbackPolicy::Automatic
                && *primary != node
                && view.obstacle(package, primary).is_none()
        });
        let command = by(&|program, claim| match program {
            Program::Configure => claim.command.names(name),
            Program::RunNodes => failback.is_some_and(|primary| claim.command.names(primary)),
            Program::Modify if claim.command.names(name) => failback.is_some() || claim.outstanding.is_some(),
            _ => program.is_about_packages() && self.is_side_effect(package, claim),
        });

        match (failback, command) {
            (Some(_), Some(Cause { text, user })) => {
                let text = format!("{text} (failback)");
                Some(Cause { text, user })
            }
            (Some(primary), None) => Some(Cause::automatic(format!("{FAILBACK}{primary}"))),
            (None, command) => command,
        }
    }

    /// A package that this one needs is down, or has a known reason to halt.
    fn dependency_halts(&self, package: &PackageConfig, node: &str) -> Option<Cause> {
        package.dependencies.iter().filter(|need| need.up).find_map(|need| {
            let name = need.package.as_str();
            let owners = running_on(self.state, name);
            let lost = |owner: &String| self.has_failed(owner);
            if self.state.instances(name).any(|one| one.failed) || owners.iter().any(lost) {
                return Some(Cause::automatic(format!("dependency {name} failed")));
            }

            // The needed package still runs, preferably on this node. If it is about to halt, its cause is passed on.
            let Some(owner) = owners.iter().find(|owner| *owner == node).or(owners.first()) else {
                return Some(Cause::automatic(format!("dependency {name} is down")));
            };

            let cause = self.halt_cause(self.configuration.package(name)?, owner)?;
            Some(match cause.user {
                Some(_) => cause,
                None => Cause::automatic(format!("dependency {name}{DEPENDENCY_HALTS}{}", cause.text)),
            })
        })
    }

    /// A package that needs this one has failed here since this one started, and has not started elsewhere.
    fn dependent_failed(&self, package: &PackageConfig, node: &str) -> Option<Cause> {
        let since = self.latest(package, node).map_or(0, |last| last.order);
        let is_failed_dependent = |other: &&PackageConfig| {
            let ended_here = |last: &Event| {
                last.node() == Some(node) && last.order > since && self.now.saturating_sub(last.time) < IMMEDIATE
            };
            let needs_this = other
                .dependencies
                .iter()
                .any(|need| need.up && need.package == package.name);
            let has_failed_here = self.state.failure(&other.name, node).is_some();
            // Pacemaker remembers old failures too. This one counts if it still lasts, or the last event is recent and was here.
            let is_recent = || {
                self.state.instances(&other.name).any(|instance| instance.failed)
                    || self.latest(other, node).is_some_and(ended_here)
            };
            needs_this && has_failed_here && is_recent()
        };
        let other = self.configuration.packages.iter().find(is_failed_dependent)?;
        Some(Cause::automatic(format!("dependent {} failed", *other.name)))
    }
}
