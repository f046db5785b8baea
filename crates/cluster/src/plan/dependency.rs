//! The constraints between packages, and which of two packages may move the other.
//!
//! Suppose that `web` needs `db` on the same node, and fails there. If `web` can then make `db` move to another node, it "drags" `db`.
//! Otherwise it "follows" `db`, which is its "leader". The PRIORITY of the two decides.
//!
//! By default Pacemaker lets `web` drag: when it places `db`, it adds the node scores of `web` to those of `db`. It ignores the scores of
//! `web` only if they would leave `db` no node at all. So a `web` that must follow gets a negative score, [`YIELD`], on all nodes but
//! that of `db`. Once `web` has failed on that node too, all its scores are negative, and `db` stays where it is. Unlike the `influence`
//! of a colocation, this works with Pacemaker 2.0.

use super::attributes;
use super::ban::ban;
use super::xml::Element;
use crate::model::{Dependency, DependencyLocation, FailbackPolicy, PackageConfig, PackageType};

/// The score that a package loses on a node where it has to yield to another package. It exceeds the sum of the scores that a chain of
/// packages gives to a node. The stickiness of the package must in turn exceed it: Pacemaker can lack the attributes of all nodes for
/// some seconds, and the package must not move then.
pub(super) const YIELD: u32 = 20_000;
/// The score of the primary node of a package that takes its dependents along when it fails back.
pub(super) const LEAD: u32 = 900_000;

/// One package, together with all packages of the cluster.
#[derive(Clone, Copy)]
pub(super) struct Relations<'a> {
    pub package: &'a PackageConfig,
    pub all: &'a [PackageConfig],
}

/// The strength of a package: higher is stronger. PRIORITY runs from 1, the strongest, to 3000; a package without one has rank 0.
pub(super) fn rank(package: &PackageConfig) -> u16 {
    package.priority.as_ref().map_or(0, |priority| 3001 - priority.value)
}

/// Whether a dependency requires the other package to be up on the same node.
fn is_beside(need: &Dependency) -> bool {
    need.up && need.location == DependencyLocation::SameNode
}

impl<'a> Relations<'a> {
    /// The package of a dependency, if both are failover packages: no other kind can be moved.
    fn movable(&self, need: &Dependency) -> Option<&'a PackageConfig> {
        let other = self.all.iter().find(|other| other.name == need.package)?;
        (other.kind == PackageType::Failover && self.package.kind == PackageType::Failover).then_some(other)
    }

    /// The packages that need this one on the same node, directly or through others.
    fn dependents(&self) -> Vec<&'a PackageConfig> {
        let mut found = vec![self.package];
        let mut next = 0;
        while let Some(needed) = found.get(next).copied() {
            for other in self.all {
                let is_dependent = other
                    .dependencies
                    .iter()
                    .any(|need| is_beside(need) && need.package == needed.name);
                if is_dependent && !found.iter().any(|known| known.name == other.name) {
                    found.push(other);
                }
            }
            next += 1;
        }
        // The first entry is this package itself.
        found.split_off(1)
    }

    /// Whether this package has to follow the one that it needs. In a chain, a package drags on behalf of its strongest dependent.
    fn follows(&self, need: &Dependency) -> bool {
        let strongest = || {
            self.dependents()
                .into_iter()
                .map(rank)
                .fold(rank(self.package), u16::max)
        };
        is_beside(need) && self.movable(need).is_some_and(|other| strongest() <= rank(other))
    }

    /// How many other packages decide where this one runs.
    pub fn leaders(&self) -> u32 {
        self.package
            .dependencies
            .iter()
            .filter(|need| self.follows(need))
            .count() as u32
    }

    /// Whether this package has dependents, and fails back although they run.
    pub fn leads_failback(&self) -> bool {
        let dependents = self.dependents();
        self.package.failback_policy == FailbackPolicy::Automatic
            && self.leaders() == 0
            && !dependents.is_empty()
            && dependents.into_iter().all(|other| rank(other) < rank(self.package))
    }

    /// The constraints of all its dependencies.
    pub fn constraints(&self) -> Vec<Element> {
        let name = self.package.name.as_str();
        let mut constraints: Vec<Element> = self
            .package
            .dependencies
            .iter()
            .enumerate()
            .flat_map(|(index, need)| self.direct(index, need))
            .collect();
        let after = |(index, other): (usize, &str)| order(format!("sg-{name}-after-{}", index + 1), other, name);
        constraints.extend(self.indirect_needs().into_iter().enumerate().map(after));
        constraints
    }

    /// The constraints of one dependency, which is at `index` in the package's list.
    fn direct(&self, index: usize, need: &Dependency) -> Vec<Element> {
        let name = self.package.name.as_str();
        let other = need.package.as_str();
        let part = format!("needs-{}", index + 1);
        let id = format!("sg-{name}-{part}");
        // Pacemaker places `first` before `then`.
        let place = |first: &str, then: &str, score: &str| {
            Element::with_id("rsc_colocation", format!("{id}-place"))
                .set("rsc", then)
                .set("with-rsc", first)
                .set("score", score)
        };

        // Lowers the score of `then`: with the value "1" on the node that runs `first`, and with `None` on all other nodes.
        let yields = |first: &str, then: &str, value: Option<&str>| {
            let condition = [("own", attributes::owner(first), value)];
            // The id always has the name of this package, although the constraint may be for the other one.
            let direction = if first == name { "hold" } else { "yield" };
            let mut location = ban(name, &format!("{part}-{direction}"), &format!("-{YIELD}"), condition);
            location.attributes.retain(|(attribute, _)| attribute != "rsc");
            location.set("rsc", then)
        };

        let after = order(format!("{id}-order"), other, name);
        let movable = self.movable(need);
        match (need.up, need.location) {
            // The other package must be down on this node. The stronger of the two is placed first, and the weaker one yields.
            (false, _) => {
                let outranks = movable.is_some_and(|other| rank(self.package) > rank(other));
                let (first, then) = if outranks { (name, other) } else { (other, name) };
                let mut constraints = vec![place(first, then, "-INFINITY")];
                if let Some(excluded) = movable {
                    constraints.push(yields(first, then, Some("1")));
                    // Of two equal packages each yields to the other, whose file need not name this one.
                    if rank(self.package) == rank(excluded) {
                        constraints.push(yields(then, first, Some("1")));
                    }
                }
                constraints
            }
            (true, DependencyLocation::SameNode) => {
                let mut constraints = vec![place(other, name, "INFINITY"), after];
                if self.follows(need) {
                    constraints.push(yields(other, name, None));
                }
                constraints
            }
            (true, DependencyLocation::DifferentNode) => {
                let mut constraints = vec![place(other, name, "-INFINITY"), after];
                if movable.is_some() {
                    constraints.push(yields(other, name, Some("1")));
                }
                constraints
            }
            (true, _) => vec![after],
        }
    }

    /// The packages that this one needs only through others. Without an order constraint for these, too, Pacemaker plans to monitor a
    /// package that it cannot start while one of them is down, and reports a failed transition.
    fn indirect_needs(&self) -> Vec<&'a str> {
        let needs = |name: &str| {
            let package = self.all.iter().find(|package| *package.name == name);
            package
                .into_iter()
                .flat_map(|package| &package.dependencies)
                .filter(|need| need.up)
                .map(|need| need.package.as_str())
        };
        let mut all: Vec<&str> = needs(&self.package.name).collect();
        let direct = all.len();

        let mut next = 0;
        while let Some(name) = all.get(next).copied() {
            for other in needs(name) {
                if !all.contains(&other) && other != *self.package.name {
                    all.push(other);
                }
            }
            next += 1;
        }
        all.split_off(direct)
    }
}

fn order(id: String, first: &str, then: &str) -> Element {
    Element::with_id("rsc_order", id)
        .set("first", first)
        .set("then", then)
        .set("kind", "Mandatory")
}
