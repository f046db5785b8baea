//! Whether another node keeps a package from starting, because it uses a disk of the package.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::rules::{Claim, Survey};
use super::{Answer, Claimant, DiskConflict, named, reachable, resolve, survey};
use crate::configuration::Configuration;
use crate::engine::{Engine, LocalRunner};
use crate::model::{ClusterConfig, PackageConfig, PackageType};
use crate::node::MemberError;
use crate::package::disks::{self, Purpose, Source, Storage};
use dsau_base::sys::Paths;

/// How long an automatic start waits for the answers of the other nodes.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What the nodes have said.
#[derive(Debug, Default)]
pub struct StartCheck {
    /// The first reason against the start.
    pub conflict: Option<DiskConflict>,
    /// The nodes that did not answer.
    pub unchecked: Vec<String>,
}

impl StartCheck {
    /// A sentence for each node that did not answer.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let warning = |node| format!("node {node} does not answer, so its use of the disks is not checked");
        self.unchecked.iter().map(warning)
    }
}

/// Checks a start that an administrator asks for. `is_up`: the nodes to ask.
pub fn check_start(
    cluster: &ClusterConfig,
    package: &PackageConfig,
    node: &str,
    is_up: impl Fn(&str) -> bool,
    paths: &Paths,
) -> Result<StartCheck, MemberError> {
    let claimants = [Claimant::on(cluster, package, node)];
    if claimants[0].source == named(Vec::new()) {
        return Ok(StartCheck::default());
    }
    let nodes = reachable(cluster, &is_up, paths);
    let survey = survey(&nodes, &resolve(&nodes, &claimants)?)?;
    let mut unchecked: Vec<String> = cluster.nodes.iter().map(|node| node.name.to_string()).collect();
    let is_silent = |name: &String| is_up(name) && nodes.members.iter().all(|member| member.name != *name);
    unchecked.retain(|name| is_silent(name) && !survey.claims.is_empty());
    Ok(StartCheck {
        conflict: survey.start_conflict(),
        unchecked,
    })
}

/// Checks a start on this node, automatic or not: whether another node has mounted a disk of the package, or has a package with that
/// disk.
///
/// The caller has already recorded its own start, so if two packages start at once, at least one sees the other. Each node is asked in a
/// thread of its own, so that a silent node neither holds up a failover for long nor hides the answers of the others.
pub(crate) fn taken_elsewhere(paths: &Paths, package: &str, node: &str) -> StartCheck {
    let mut check = StartCheck::default();
    let Some(start) = Start::of(paths, package, node) else {
        return check;
    };

    check.unchecked = start.nodes_to_ask();
    let (sender, receiver) = mpsc::channel();
    for other in check.unchecked.clone() {
        let start = start.clone();
        let sender = sender.clone();
        std::thread::spawn(move || sender.send(start.ask(&other).map(|conflict| (other, conflict))));
    }
    drop(sender);

    let end = Instant::now() + TIMEOUT;
    while let Ok(answer) = receiver.recv_timeout(end.saturating_duration_since(Instant::now())) {
        if let Some((other, conflict)) = answer {
            check.unchecked.retain(|name| *name != other);
            check.conflict = check.conflict.or(conflict);
        }
    }
    check
}

/// The start of a package that has disks.
#[derive(Clone)]
struct Start {
    paths: Paths,
    configuration: Configuration,
    package: PackageConfig,
    node: String,
    storage: Storage,
}

impl Start {
    fn of(paths: &Paths, package: &str, node: &str) -> Option<Start> {
        let configuration = Configuration::load(paths)?;
        let package = configuration.package(package)?.clone();
        let storage = disks::resolve(paths, &[Source::of(&package)]).pop()?;
        (!storage.volumes.is_empty()).then(|| Start {
            paths: paths.clone(),
            configuration,
            package,
            node: node.to_string(),
            storage,
        })
    }

    /// The nodes that may be powered on. If Pacemaker does not answer, these are all nodes.
    fn nodes_to_ask(&self) -> Vec<String> {
        let engine = Engine::new(&LocalRunner);
        // `known` is `None` if Pacemaker does not answer.
        let known = engine.state().ok().zip(engine.flags().ok());
        let is_up = |name: &String| {
            known.as_ref().is_none_or(|(state, flags)| {
                // A halted node is pending as long as it is switched on.
                let is_on = state
                    .node(name)
                    .is_some_and(|node| (node.online || node.pending) && !node.unclean);
                *name == self.node || is_on || flags.detached_nodes().contains(name.as_str())
            })
        };
        self.configuration
            .cluster
            .nodes
            .iter()
            .map(|node| node.name.to_string())
            .filter(is_up)
            .collect()
    }

    /// Asks another node whether it conflicts with this start. `None` if it does not answer, and `Some(None)` if there is no conflict.
    fn ask(&self, other: &str) -> Option<Option<DiskConflict>> {
        let cluster = &self.configuration.cluster;
        let nodes = reachable(cluster, |name| name == other, &self.paths);
        if nodes.members.is_empty() {
            return None;
        }
        let own = Answer {
            node: &self.node,
            claimant: &Claimant::on(cluster, &self.package, &self.node),
            storage: self.storage.clone(),
        };
        let mut survey = survey(&nodes, &[own]).ok()?;
        survey
            .uses
            .retain(|(_, used)| matches!(used.purpose, Purpose::Mounted(_)));

        let running: Vec<_> = survey
            .running
            .iter()
            .filter_map(|(on, name)| Some(Claimant::on(cluster, self.configuration.package(name)?, on)))
            .collect();
        let answers = resolve(&nodes, &running).ok()?;
        Some(self.judge(&survey, answers.iter().flat_map(Answer::claims)))
    }

    /// The first conflict of this start with a mount, or with the `claims` of the packages that are starting, up or halting.
    fn judge(&self, survey: &Survey, mut claims: impl Iterator<Item = Claim>) -> Option<DiskConflict> {
        let is_failover = self.package.kind == PackageType::Failover;
        if is_failover && let Some(conflict) = survey.start_conflict() {
            return Some(conflict);
        }

        claims.find_map(|claim| {
            if claim.owner.package() != Some(&self.package.name) {
                survey.rivalry(&claim)
            } else if !is_failover && self.storage.exclusive.contains(&claim.name) {
                // The instances of a multi-node package may share only a disk that is read-only or has a cluster file system.
                survey.instance_conflict(&claim)
            } else {
                None
            }
        })
    }
}
