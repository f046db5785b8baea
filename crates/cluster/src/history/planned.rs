//! Which nodes and packages are away because of a command, and still within the time that maintenance may take. Nothing here does I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::event::Program;
use super::{Event, EventKind};

/// In milliseconds.
const GRACE: u64 = PlannedHalts::GRACE.as_secs() * 1000;
/// In milliseconds: how long something that is back may take to renew its connections and its reports.
const SETTLING: u64 = 30 * 1000;
/// In milliseconds: how long after its entry in the history cmmodpkg(8) may take effect.
const ENABLING: u64 = 2 * 1000;

/// The halts that deserve no alert yet. Each has a grace period, which a failure of its node or package ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlannedHalts {
    /// The nodes that are halting, halted, or only just back.
    pub nodes: BTreeSet<String>,
    /// The packages that are halting, halted, or only just back.
    pub packages: BTreeSet<String>,
    /// The packages whose switching a halt has disabled, and nobody has enabled since, even if they are running again.
    #[serde(skip)]
    pub(crate) switching: BTreeSet<String>,
}

/// The period in which a node or package is away because of a command. The times are milliseconds since 1970; `back` is `None` while it
/// is still away.
#[derive(Clone, Copy)]
struct Absence {
    since: u64,
    back: Option<u64>,
}

/// The latest absence of each node, or of each package, by name.
#[derive(Default)]
struct Absences<'a>(BTreeMap<&'a str, Absence>);

impl<'a> Absences<'a> {
    /// Begins an absence, unless `name` is away already: a repeated halt does not extend the grace period.
    fn begin(&mut self, name: &'a str, time: u64) {
        if !self.is_away(name) {
            let absence = Absence {
                since: time,
                back: None,
            };
            self.0.insert(name, absence);
        }
    }

    fn is_away(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|absence| absence.back.is_none())
    }

    fn end(&mut self, name: &str, time: u64) {
        if let Some(absence) = self.0.get_mut(name) {
            absence.back.get_or_insert(time);
        }
    }

    fn cancel(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// The names that are within their grace period, unless they have been back for `settling` milliseconds. Times may lie in the
    /// future, because the clock of another node may be ahead.
    fn current(&self, now: u64, settling: u64) -> BTreeSet<String> {
        self.0
            .iter()
            .filter(|(_, absence)| now.abs_diff(absence.since) < GRACE)
            .filter(|(_, absence)| absence.back.is_none_or(|back| now.saturating_sub(back) < settling))
            .map(|(name, _)| name.to_string())
            .collect()
    }
}

fn has_option(command: &Event, letter: char) -> bool {
    command
        .cause
        .split(' ')
        .any(|word| word.starts_with('-') && !word.starts_with("--") && word.contains(letter))
}

impl PlannedHalts {
    /// How long maintenance may take, from the halt on.
    pub const GRACE: Duration = Duration::from_mins(15);

    /// Replays the history `events`, oldest first. `now` is when the query of the cluster began, in milliseconds since 1970.
    pub fn at(events: &[Event], now: u64) -> PlannedHalts {
        // The replay tracks four kinds of absence: of nodes, of packages, of the switching that `cmhaltpkg` disables, and of the
        // packages that `cmrunpkg --move` is moving. `owners` has the node on which each package runs.
        let mut nodes = Absences::default();
        let mut packages = Absences::default();
        let mut switching = Absences::default();
        let mut moves = Absences::default();
        let mut owners = BTreeMap::new();
        // A command that fails records a second event, which `follows` the event of its beginning.
        let failures: Vec<&Event> = events
            .iter()
            .filter(|event| event.kind == EventKind::Command && event.follows.is_some())
            .collect();

        for event in events {
            let node = event.node().unwrap_or_default();
            let package = event.package.as_deref().unwrap_or_default();
            match event.kind {
                // A command that has failed excuses nothing.
                EventKind::Command if failures.iter().any(|failure| failure.is_failure_of(event)) => {}
                EventKind::Command => {
                    for target in &event.targets {
                        match event.program() {
                            Some(Program::HaltNode | Program::HaltCluster) => nodes.begin(target, event.time),
                            Some(Program::HaltPackage) => {
                                packages.begin(target, event.time);
                                switching.begin(target, event.time);
                            }
                            Some(Program::RunPackage) => {
                                packages.begin(target, event.time);
                                if event.is_move_command() {
                                    moves.begin(target, event.time);
                                }
                            }
                            // `cmmodpkg -e` enables the switching again, unless `-n` limits it to a node.
                            Some(Program::Modify) if has_option(event, 'e') && !has_option(event, 'n') => {
                                switching.end(target, event.time);
                            }
                            _ => {}
                        }
                    }
                }
                EventKind::NodeJoined => nodes.end(node, event.time),
                EventKind::NodeFailed => nodes.cancel(node),
                EventKind::Started | EventKind::Moved => {
                    packages.end(package, event.time);
                    moves.end(package, event.time);
                    owners.insert(package, node);
                }
                EventKind::Halted => {
                    owners.remove(package);
                    // An unplanned halt ends the grace of a package that had come back, but not of one that a command is halting.
                    if event.is_planned() {
                        packages.begin(package, event.time);
                    } else if !packages.is_away(package) {
                        packages.cancel(package);
                    }
                }
                EventKind::Lost | EventKind::StartFailed | EventKind::HaltFailed => {
                    owners.remove(package);
                    packages.cancel(package);
                }
                EventKind::NodeHalted | EventKind::Restarted | EventKind::NotReady | EventKind::Ready => {}
            }
        }

        let mut halts = PlannedHalts {
            nodes: nodes.current(now, SETTLING),
            packages: packages.current(now, SETTLING),
            switching: switching.current(now, ENABLING),
        };

        // A move enables the switching after the start, without a command of its own.
        halts.switching.extend(moves.current(now, SETTLING));

        // The packages of a node that is being halted count too, although their halts are recorded only when they have ended.
        let leaving = owners
            .into_iter()
            .filter(|(_, node)| nodes.is_away(node) && halts.nodes.contains(*node))
            .map(|(package, _)| package.to_string());
        halts.packages.extend(leaving);
        halts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::event::Cause;

    const MINUTE: u64 = 60 * 1000;

    fn command(minute: u64, line: &str) -> Event {
        Event {
            time: minute * MINUTE,
            order: minute,
            cause: line.to_string().into(),
            targets: line.split(' ').next_back().map(String::from).into_iter().collect(),
            ..Event::default()
        }
    }

    /// An event of the package `web` on n1, or of n1 itself.
    fn event(minute: u64, kind: EventKind, cause: &str) -> Event {
        let is_of_node = matches!(kind, EventKind::NodeJoined | EventKind::NodeFailed);
        let package = if is_of_node { None } else { Some("web") };
        Event {
            time: minute * MINUTE,
            ..Event::new(kind, package, None, Some("n1"), Cause::automatic(cause))
        }
    }

    fn away(events: &[Event], minute: u64) -> Vec<String> {
        let halts = PlannedHalts::at(events, minute * MINUTE);
        halts.nodes.into_iter().chain(halts.packages).collect()
    }

    #[test]
    fn grace_ends_15_minutes_after_the_first_halt() {
        for (line, name) in [
            ("cmhaltpkg web", "web"),
            ("cmrunpkg --move web", "web"),
            ("cmhaltnode -f n1", "n1"),
            ("reboot of n1", "n1"),
        ] {
            let events = [command(100, line), command(110, line)];
            assert_eq!(away(&events, 114), [name]);
            assert_eq!(away(&events, 115), [""; 0]);
        }
    }

    #[test]
    fn grace_ends_with_the_return_and_begins_anew() {
        let mut events = vec![command(0, "cmhaltnode n1"), event(2, EventKind::NodeJoined, "")];
        assert_eq!(away(&events, 2), ["n1"]);
        assert_eq!(away(&events, 3), [""; 0]);

        events.push(command(14, "cmhaltnode n1"));
        assert_eq!(away(&events, 28), ["n1"]);
    }

    #[test]
    fn failure_ends_the_grace() {
        let halt = command(0, "cmhaltpkg web");
        for events in [
            vec![halt.clone(), halt.failure("failed")],
            vec![halt.clone(), event(1, EventKind::StartFailed, "cannot mount")],
            vec![
                halt.clone(),
                event(1, EventKind::Started, "cmrunpkg web"),
                event(1, EventKind::Halted, "service failed"),
            ],
            vec![command(0, "cmhaltnode n1"), event(1, EventKind::NodeFailed, "")],
        ] {
            assert_eq!(away(&events, 1), [""; 0], "{events:?}");
        }
    }

    #[test]
    fn disabled_switching_is_planned_until_it_is_enabled() {
        for (line, expected) in [("cmmodpkg -e -n n2 web", true), ("cmmodpkg -v -e web", false)] {
            let events = [
                command(0, "cmhaltpkg web"),
                event(1, EventKind::Started, "cmrunpkg web"),
                command(2, line),
            ];
            let halts = PlannedHalts::at(&events, 3 * MINUTE);
            assert_eq!(halts.switching.contains("web"), expected, "{line}");
        }
    }

    #[test]
    fn move_disables_the_switching_only_briefly() {
        let events = [command(0, "cmrunpkg --move web"), event(1, EventKind::Started, "")];
        assert!(PlannedHalts::at(&events, MINUTE).switching.contains("web"));
        assert_eq!(PlannedHalts::at(&events, 2 * MINUTE), PlannedHalts::default());
    }

    #[test]
    fn package_shares_the_grace_of_what_halts_it() {
        let mut events = vec![event(0, EventKind::Started, ""), command(1, "cmhaltnode -f n1")];
        assert_eq!(away(&events, 2), ["n1", "web"]);

        events.push(event(2, EventKind::Halted, "dependency db halts: reboot of n1"));
        assert_eq!(away(&events, 3), ["n1", "web"]);
    }

    #[test]
    fn only_moves_that_nobody_has_ordered_are_failovers() {
        for (cause, expected) in [
            ("node n2 failed", true),
            ("start failed on n2", true),
            ("dependency db halts: quorum lost", true),
            ("unknown", true),
            ("cmhaltnode -f", false),
            ("reboot of n2", false),
            ("dependency db halts: reboot of n2", false),
            ("failback to n1", false),
        ] {
            assert_eq!(event(0, EventKind::Moved, cause).is_failover(), expected, "{cause}");
        }
    }
}
