//! The reasons why the cluster, a node or a package is degraded. Every summary is derived from this list, so none is degraded without
//! a reason.

use super::{ClusterStatus, Details, NodeStatus, PackageStatus};
use crate::history::{Event, EventKind, PlannedHalts};
use crate::troubles::Trouble;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DegradationKind {
    /// A [`Trouble`], which the states do not show.
    Trouble,
    /// A state that also occurs during maintenance, such as a halted node, or an advisory [`Trouble`].
    State,
    /// A package is down as configured. This is no warning.
    Configured,
}

/// One reason. It degrades the cluster, and its nodes and packages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Degradation {
    pub kind: DegradationKind,
    pub what: String,
    pub hint: String,
    nodes: Vec<String>,
    packages: Vec<String>,
    /// The package is running, and the only reason is that its switching is disabled, so that it would not fail over.
    is_switching: bool,
}

impl Degradation {
    fn new(kind: DegradationKind, trouble: Trouble) -> Degradation {
        Degradation {
            kind,
            what: trouble.what,
            hint: trouble.hint,
            nodes: Vec::from_iter(trouble.node),
            packages: Vec::from_iter(trouble.package),
            is_switching: false,
        }
    }

    fn of_state(trouble: Trouble) -> Degradation {
        Degradation::new(DegradationKind::State, trouble)
    }

    /// Whether planned halts explain this reason. A reason about nodes is explained by the halt of one of these nodes. A reason about
    /// packages only is explained by the halt of one of these packages. A reason about the whole cluster is explained while any node
    /// leaves or joins.
    pub(super) fn is_planned(&self, halts: &PlannedHalts) -> bool {
        if !self.nodes.is_empty() {
            self.nodes.iter().any(|node| halts.nodes.contains(node))
        } else if !self.packages.is_empty() {
            let planned = if self.is_switching {
                &halts.switching
            } else {
                &halts.packages
            };
            self.packages.iter().any(|name| planned.contains(name))
        } else {
            !halts.nodes.is_empty()
        }
    }
}

/// All reasons why a cluster is degraded.
pub struct Summary(Vec<Degradation>);

fn word(is_degraded: bool) -> &'static str {
    if is_degraded { "degraded" } else { "ok" }
}

impl Summary {
    pub fn of(cluster: &ClusterStatus, details: &Details, troubles: &[Trouble]) -> Summary {
        let mut reasons: Vec<_> = troubles
            .iter()
            .cloned()
            .map(|trouble| {
                let kind = if trouble.is_advisory {
                    DegradationKind::State
                } else {
                    DegradationKind::Trouble
                };
                Degradation::new(kind, trouble)
            })
            .collect();

        if cluster.status != "up" {
            let what = format!("the status of the cluster is {}", cluster.status);
            // If no node is up, this one reason stands for all nodes and packages.
            if cluster.nodes.iter().all(|node| node.status != "up") {
                reasons.push(Degradation {
                    nodes: cluster.nodes.iter().map(|node| node.name.clone()).collect(),
                    packages: cluster.packages.iter().map(|package| package.name.clone()).collect(),
                    ..Degradation::of_state(Trouble::new(what, "if it is halted, start it with 'cmruncl'"))
                });
                return Summary(reasons);
            }
            reasons.push(Degradation::of_state(Trouble::new(
                what,
                "it is up once enough nodes have joined",
            )));
        }

        reasons.extend(cluster.nodes.iter().flat_map(|node| of_node(node, details)));
        reasons.extend(
            cluster
                .packages
                .iter()
                .flat_map(|package| of_package(package, details, troubles)),
        );
        Summary(reasons)
    }

    pub fn reasons(&self) -> &[Degradation] {
        &self.0
    }

    /// The reasons that deserve an alarm.
    pub fn warnings(&self) -> impl Iterator<Item = &Degradation> {
        self.0
            .iter()
            .filter(|reason| reason.kind != DegradationKind::Configured)
    }

    /// The value for monitoring.
    pub(super) fn is_ok(&self) -> bool {
        self.warnings().next().is_none()
    }

    pub(super) fn cluster(&self) -> &'static str {
        word(!self.0.is_empty())
    }

    pub(super) fn node(&self, node: &NodeStatus) -> &'static str {
        word(self.0.iter().any(|reason| reason.nodes.contains(&node.name)))
    }

    pub(super) fn package(&self, package: &PackageStatus) -> &'static str {
        word(self.0.iter().any(|reason| reason.packages.contains(&package.name)))
    }
}

/// A node should run, with all its networks.
fn of_node(node: &NodeStatus, details: &Details) -> Vec<Degradation> {
    let name = &node.name;
    let reason = |what: String, hint: String| Degradation::of_state(Trouble::new(what, hint).of_node(name));
    if node.state != "running" {
        // The packages that could run on this node are degraded too.
        let packages = details
            .packages
            .iter()
            .filter(|(_, package)| package.nodes.iter().any(|node| node.name == *name && !node.up))
            .map(|(package, _)| package.clone())
            .collect();
        return vec![Degradation {
            packages,
            ..reason(
                format!("node {name} is not running: its state is {}", node.state),
                format!("'cmrunnode {name}' has it join the cluster"),
            )
        }];
    }

    let mut reasons: Vec<_> = details
        .nodes
        .get(name)
        .into_iter()
        .flat_map(|node| &node.interfaces)
        .filter_map(|interface| match interface.status {
            "up" => None,
            "unknown" => Some(reason(
                format!("node {name} does not answer over ssh, so it cannot be checked"),
                format!("as root, 'ssh {name} true' shows why"),
            )),
            _ => Some(reason(
                format!("the interface {} of node {name} is down", interface.name),
                "check its link, or remove it from the cluster file".into(),
            )),
        })
        .collect();
    reasons.dedup();
    reasons
}

/// The warning about a package with `auto_run no` that is down, unless it has never run or an administrator has halted it.
pub fn lost(package: &str, events: &[Event]) -> Option<Trouble> {
    // The latest start or halt decides. A package whose last event is a start has gone down without a recorded halt.
    let is_lost = events
        .iter()
        .rev()
        .filter(|event| event.package.as_deref() == Some(package))
        .find_map(|event| match event.kind {
            EventKind::Halted => Some(event.user.is_none()),
            EventKind::Started | EventKind::Moved | EventKind::Lost => Some(true),
            _ => None,
        })?;

    let what = format!("package {package} is down, though no administrator has halted it");
    let hint = format!("run 'cmrunpkg {package}', and then 'cmhaltpkg {package}' if it should stay down");
    is_lost.then(|| Trouble {
        is_advisory: true,
        ..Trouble::new(what, hint).of_package(package)
    })
}

/// A package should run, and be allowed to move to each node of its list.
fn of_package(package: &PackageStatus, details: &Details, troubles: &[Trouble]) -> Vec<Degradation> {
    let name = &package.name;
    let detail = details.packages.get(&package.name);
    let reason = |what: String, hint: String| Degradation::of_state(Trouble::new(what, hint).of_package(name));
    // In a running cluster, `package.auto_run` is the present switching. `starts_with_cluster` is the setting `auto_run` of the package
    // file.
    let is_halted = package.state == "halted" && !package.auto_run;
    if is_halted && detail.is_some_and(|detail| !detail.starts_with_cluster) {
        // A warning about the package as a whole, such as that of `lost`, takes the place of this reason.
        if troubles
            .iter()
            .any(|known| known.package.as_ref() == Some(name) && known.node.is_none())
        {
            return Vec::new();
        }
        return vec![Degradation {
            kind: DegradationKind::Configured,
            ..reason(
                format!("package {name} is down, as configured with 'auto_run no'"),
                "dsau_cluster_ok in 'cmviewcl --metrics' does not count this".into(),
            )
        }];
    }

    let of_state = match package.state {
        "running" if package.auto_run => None,
        "running" => Some(Degradation {
            is_switching: true,
            ..reason(
                format!("package {name} will not fail over: its switching is disabled"),
                format!("enable it with 'cmmodpkg -e {name}'"),
            )
        }),
        "maintenance" => Some(reason(
            format!("package {name} is in maintenance mode"),
            format!("end it with 'cmmodpkg -m off {name}'"),
        )),
        _ if is_halted => Some(reason(
            format!("package {name} is halted"),
            format!("start it with 'cmmodpkg -e {name}', or set 'auto_run no' in its file if it should stay down"),
        )),
        state => Some(reason(
            format!("the state of package {name} is {state}"),
            format!("'cmviewcl --history -p {name}' shows what has happened"),
        )),
    };
    let mut reasons = Vec::from_iter(of_state);

    for node in detail
        .iter()
        .flat_map(|detail| &detail.nodes)
        .filter(|node| !node.switching)
    {
        let command = format!("'cmmodpkg -e -n {} {name}'", node.name);
        // A warning about a failure on that node may recommend the same command already.
        if !troubles
            .iter()
            .any(|known| known.package.as_ref() == Some(name) && known.hint.ends_with(&command))
        {
            let what = format!("package {name} is disabled on node {}", node.name);
            reasons.push(reason(what, format!("enable it with {command}")));
        }
    }
    reasons
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planned_halt_accounts_only_for_its_own_reasons() {
        let halts = PlannedHalts {
            nodes: ["n1".into()].into(),
            packages: ["web".into()].into(),
            switching: ["db".into()].into(),
        };
        let trouble = || Trouble::new("", "");
        for (trouble, is_switching, expected) in [
            (trouble(), false, true),
            (trouble().of_node("n1"), false, true),
            (trouble().of_node("n2").of_package("web"), false, false),
            (trouble().of_package("web"), false, true),
            (trouble().of_package("web"), true, false),
            (trouble().of_package("db"), false, false),
            (trouble().of_package("db"), true, true),
        ] {
            let reason = Degradation {
                is_switching,
                ..Degradation::of_state(trouble)
            };
            assert_eq!(reason.is_planned(&halts), expected, "{reason:?}");
            assert!(!reason.is_planned(&PlannedHalts::default()));
        }
    }
}
