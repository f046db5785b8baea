//! A disk belongs to one package: asks the nodes what the packages' disks are and who uses them, and refuses what could damage one.
//!
//! A package names its disks by device, volume group or similar. Each node resolves these names to volumes, which makes them "claims".
//! A "use" is what a node really does with a disk, such as a mount. `rules` compares the claims with each other and with the uses.

mod rules;
mod start;

use std::collections::BTreeSet;

use super::Progress;
use super::change::Reconfiguration;
use crate::configuration::Configuration;
use crate::local_node::this_node;
use crate::model::{ClusterConfig, PackageConfig, PackageType};
use crate::node::protocol::{Reply, Request};
use crate::node::{ClusterNodes, Member, MemberError, connect, root_ssh};
use crate::package::disks::{Name, Source, Storage, StorageNames, Use};
use dsau_base::sys::Paths;
use rules::{Claim, Owner, Survey};

pub use rules::DiskConflict;
pub(crate) use start::taken_elsewhere;
pub use start::{StartCheck, check_start};

/// A package or the lock LUN, with the names of its disks and the nodes that have to resolve them.
struct Claimant<'a> {
    owner: Owner,
    source: Source,
    nodes: Vec<&'a str>,
    /// It is part of the configuration in force, and not of the proposed one.
    is_applied: bool,
}

impl<'a> Claimant<'a> {
    fn package(cluster: &'a ClusterConfig, package: &'a PackageConfig, is_applied: bool) -> Self {
        Claimant {
            owner: Owner::Package {
                name: package.name.to_string(),
                moves: package.kind == PackageType::Failover,
            },
            source: Source::of(package),
            nodes: package.nodes_in(cluster),
            is_applied,
        }
    }

    /// A package on one of its nodes.
    fn on(cluster: &'a ClusterConfig, package: &'a PackageConfig, node: &str) -> Self {
        let mut claimant = Claimant::package(cluster, package, false);
        claimant.nodes.retain(|other| *other == node);
        claimant
    }

    /// All packages and the lock LUN.
    fn all(configuration: &'a Configuration, is_applied: bool) -> Vec<Self> {
        let Configuration { cluster, packages } = configuration;
        let locks = cluster.nodes.iter().filter_map(|node| {
            let device = node.lock_lun.as_ref()?.to_string_lossy().into_owned();
            Some(Claimant {
                owner: Owner::Lock,
                source: named(vec![Name::Device(device)]),
                nodes: vec![node.name.as_str()],
                is_applied,
            })
        });
        packages
            .iter()
            .map(|package| Claimant::package(cluster, package, is_applied))
            .chain(locks)
            .collect()
    }
}

/// Storage that consists of these names. With no names, it stands for "no storage".
fn named(names: Vec<Name>) -> Source {
    Source::Names(StorageNames {
        names,
        ..StorageNames::default()
    })
}

/// What a node has said about the storage of a claimant.
struct Answer<'a> {
    node: &'a str,
    claimant: &'a Claimant<'a>,
    storage: Storage,
}

impl Answer<'_> {
    fn claims(&self) -> impl Iterator<Item = Claim> {
        self.storage.volumes.iter().cloned().map(|(name, volume)| Claim {
            owner: self.claimant.owner.clone(),
            node: self.node.to_string(),
            name,
            volume,
        })
    }
}

/// Asks each node which volumes the names of its claimants stand for.
fn resolve<'a>(nodes: &'a ClusterNodes, claimants: &'a [Claimant<'a>]) -> Result<Vec<Answer<'a>>, MemberError> {
    let claimants_on = |member: &Member| -> Vec<&Claimant<'_>> {
        let has_storage = |claimant: &&Claimant<'_>| claimant.source != named(Vec::new());
        let is_here = |claimant: &&Claimant<'_>| claimant.nodes.contains(&member.name.as_str());
        claimants.iter().filter(has_storage).filter(is_here).collect()
    };
    let replies = nodes.for_each(|member| {
        let sources: Vec<Source> = claimants_on(member)
            .iter()
            .map(|claimant| claimant.source.clone())
            .collect();
        if sources.is_empty() {
            Ok(None)
        } else {
            member.ask(&Request::Storage { sources }).map(Some)
        }
    });

    let mut answers = Vec::new();
    for (member, reply) in nodes.members.iter().zip(replies) {
        if let Some(Reply::Storage { storage }) = reply? {
            let node = member.name.as_str();
            answers.extend(
                claimants_on(member)
                    .into_iter()
                    .zip(storage)
                    .map(|(claimant, storage)| Answer {
                        node,
                        claimant,
                        storage,
                    }),
            );
        }
    }
    Ok(answers)
}

/// The claims in the answers and, if a package has a disk, the uses on all nodes.
fn survey(nodes: &ClusterNodes, answers: &[Answer<'_>]) -> Result<Survey, MemberError> {
    let mut survey = Survey::default();
    for answer in answers {
        let claims = if answer.claimant.is_applied {
            &mut survey.applied
        } else {
            &mut survey.claims
        };
        claims.extend(answer.claims());
    }

    if survey.claims.iter().all(|claim| claim.owner == Owner::Lock) {
        return Ok(survey);
    }
    for (member, reply) in nodes.members.iter().zip(nodes.ask_all(&Request::DiskUses)) {
        let node = &member.name;
        if let Reply::DiskUses { uses, packages } = reply? {
            survey
                .uses
                .extend(uses.into_iter().map(|used: Use| (node.clone(), used)));
            survey
                .running
                .extend(packages.into_iter().map(|package| (node.clone(), package)));
        }
    }
    Ok(survey)
}

/// The devices of a multi-node package that only one node may write to; empty for a failover package. `is_applied` selects the
/// configuration in force instead of the proposed one.
fn exclusive_devices(answers: &[Answer<'_>], package: &str, is_applied: bool) -> BTreeSet<Name> {
    let owner = Owner::Package {
        name: package.to_string(),
        moves: false,
    };
    answers
        .iter()
        .filter(|answer| answer.claimant.owner == owner && answer.claimant.is_applied == is_applied)
        .flat_map(|answer| answer.storage.exclusive.clone())
        .collect()
}

/// What the nodes have said about the disks in a change.
pub(super) enum ChangeCheck {
    /// The conflicts that it would bring about.
    Refused(Vec<DiskConflict>),
    /// There is no new conflict. `lacking` has a sentence for each part of a package's storage that one of its nodes lacks.
    Passed { lacking: Vec<String> },
}

/// Refuses the conflicts that a change brings about, and warns of those that exist already.
pub(super) fn check_change(
    nodes: &ClusterNodes,
    change: &Reconfiguration,
    is_concerned: impl Fn(&PackageConfig, &str) -> bool,
    warn: Progress<'_>,
) -> Result<ChangeCheck, MemberError> {
    let after = &change.after.1;
    // Resolve the disks of the proposed configuration and of the one in force, to tell new conflicts from existing ones.
    let mut claimants = Claimant::all(after, false);
    claimants.extend(change.before.iter().flat_map(|(_, before)| Claimant::all(before, true)));
    let answers = resolve(nodes, &claimants)?;
    let mut survey = survey(nodes, &answers)?;
    survey.uses.retain(|(node, _)| after.cluster.node(node).is_some());
    survey.legacy = after
        .packages
        .iter()
        .filter(|package| !package.is_modular())
        .map(|package| package.name.to_string())
        .collect();
    survey.added = change.added().into_iter().map(String::from).collect();

    let mut conflicts = survey.conflicts();
    // A multi-node package also conflicts with itself if it mounts a shared device for writing on several nodes.
    for package in &after.packages {
        let applied = exclusive_devices(&answers, &package.name, true);
        let conflict = |name: Name| survey.parallel_mount(&package.name, &name, applied.contains(&name));
        conflicts.extend(
            exclusive_devices(&answers, &package.name, false)
                .into_iter()
                .filter_map(conflict),
        );
    }

    let (new, known): (Vec<_>, Vec<_>) = conflicts.into_iter().partition(|conflict| conflict.is_new);
    if !new.is_empty() {
        return Ok(ChangeCheck::Refused(new));
    }
    for conflict in known {
        warn(&format!("{conflict}; {}", conflict.hint));
    }

    let mut lacking = Vec::new();
    for Answer {
        node,
        claimant,
        storage,
    } in answers.iter().filter(|answer| !answer.claimant.is_applied)
    {
        let package = claimant.owner.package().and_then(|name| after.package(name));
        let Some(package) = package.filter(|package| is_concerned(package, node)) else {
            continue;
        };

        let name = &package.name;
        lacking.extend(
            storage
                .missing
                .iter()
                .map(|what| format!("package {name}: node {node}: {what}")),
        );
        if !storage.computed.is_empty() {
            let settings = storage.computed.join(", ");
            warn(&format!(
                "package {name}: node {node}: the control script computes {settings}, so that storage is not checked"
            ));
        }
    }
    Ok(ChangeCheck::Passed { lacking })
}

/// Connects to the nodes for which `is_wanted` is true, and keeps those that answer.
fn reachable(cluster: &ClusterConfig, is_wanted: impl Fn(&str) -> bool, paths: &Paths) -> ClusterNodes {
    let targets = cluster
        .nodes
        .iter()
        .filter(|node| is_wanted(&node.name))
        .map(|node| (node.name.as_str(), node.ips()));
    let mut nodes = ClusterNodes {
        name: cluster.name.to_string(),
        members: connect(targets, &this_node(), &root_ssh(), paths).0,
    };
    let mut answered = nodes.ask_all(&Request::Probe).into_iter();
    nodes
        .members
        .retain(|_| answered.next().is_some_and(|reply| reply.is_ok()));
    nodes
}

/// Checks the storage of a failover package that is not applied yet, before it is mounted to be filled.
pub fn check_new_storage(
    configuration: &Configuration,
    package: &str,
    names: Vec<Name>,
    paths: &Paths,
) -> Result<Vec<DiskConflict>, MemberError> {
    // The configuration counts both as proposed and as in force, so that only the conflicts of the new package are new.
    let mut claimants = Claimant::all(configuration, false);
    claimants.extend(Claimant::all(configuration, true));
    claimants.push(Claimant {
        owner: Owner::Package {
            name: package.to_string(),
            moves: true,
        },
        source: named(names),
        nodes: configuration
            .cluster
            .nodes
            .iter()
            .map(|node| node.name.as_str())
            .collect(),
        is_applied: false,
    });

    let nodes = reachable(&configuration.cluster, |_| true, paths);
    let mut conflicts = survey(&nodes, &resolve(&nodes, &claimants)?)?.conflicts();
    conflicts.retain(|conflict| conflict.is_new);
    Ok(conflicts)
}
