//! Checks that each standby of a package has what its owner has. The owner is the node that runs the package; a standby is any other
//! node that may run it. There are two rounds: each node first says what the packages need ([`Needs`]), and then, given the needs of
//! all nodes, what it has of them ([`Inventory`]).
//!
//! The calling command asks the nodes over its own ssh connections. So the answer is current, a failover has no part in it, and the digests
//! of files reach neither Pacemaker nor its logs.
//!
//! Three things are compared: the files that the services of a package watch, such as `/etc/nginx`; what a node needs in order to be the
//! master, which is the package `csync`; and whether the port of each node's cfservd can be reached.

mod port;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{CSYNC, Site};
use dsau_agent::package_files::{Cause, Listing, Side, Watched};
use dsau_base::rcconf::{RcFile, UnknownLines};
use dsau_base::sys::{Paths, lock};
use dsau_cluster::engine::{EngineState, running_on};
use dsau_cluster::local_node::this_node;
use dsau_cluster::model::{PackageConfig, PackageType, ServiceCommand};
use dsau_cluster::node::protocol::{Reply, Request};
use dsau_cluster::node::{ClusterNodes, Member, MemberError};
use dsau_cluster::package;
use dsau_cluster::troubles::Trouble;
use dsau_master::Master;
use dsau_transfer::state::AgentLock;
use dsau_wizard::csync::equipment::{self, Need, Shortfall};

const SETTINGS: &str = "/etc/rc.config.d/cmcluster";
/// In seconds: the clocks of the nodes differ, so a push is taken to have begun this much earlier than any node says.
const SKEW: i64 = 3;
/// How many files one warning names.
const MAX_NAMED: usize = 5;

/// Whether to warn of differences in files that a push or an agent run is still delivering.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Arriving {
    Excused,
    Reported,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Needs {
    /// By package.
    watched: BTreeMap<String, Watched>,
    /// The paths that are not compared: the mount points of packages, and those in `READINESS_IGNORE`.
    excluded: BTreeSet<PathBuf>,
    /// See [`busy_since`].
    busy_since: Option<i64>,
    /// What a node needs in order to run the master.
    master: Vec<Need>,
    /// Only in a node's answer of the first round: its cfservd is known not to run. That has a warning of its own, so the port of the
    /// node is not tried.
    is_server_down: bool,
    /// Only in the question of the second round: the ports that each node is to try.
    ports: port::Targets,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Inventory {
    /// By package.
    files: BTreeMap<String, Listing>,
    master: Vec<Shortfall>,
    unreachable: port::Failures,
    busy_since: Option<i64>,
}

/// The start of the push or run that is under way on this node, in seconds since the epoch.
fn busy_since(paths: &Paths) -> Option<i64> {
    let push = Master::find(paths).ok().and_then(|master| {
        let file = File::open(master.records().join("push.lock")).ok()?;
        let meta = file.metadata().ok()?;
        // The holder of the lock writes into the file, so its mtime is the start of the push.
        (meta.size() > 0 && lock::is_held(file).ok()?).then_some(meta.mtime())
    });
    let run = AgentLock::holder(&paths.state()).ok().flatten();
    push.into_iter().chain(run.map(|run| run.since)).min()
}

/// The paths that the administrator has excluded from the comparison.
fn ignored(paths: &Paths) -> Vec<PathBuf> {
    let settings = RcFile::load(&paths.at(SETTINGS), UnknownLines::Keep).ok();
    settings
        .and_then(|settings| Some(settings.get("READINESS_IGNORE")?.to_string()))
        .unwrap_or_default()
        .split_whitespace()
        .map(PathBuf::from)
        .collect()
}

/// Answers a question in JSON. In the first round the question is `null`, and the answer is the [`Needs`] of this node. In the second
/// it is the merged needs of all nodes, and the answer is the [`Inventory`] of this node.
pub(super) fn answer(paths: &Paths, question: &str) -> serde_json::Result<String> {
    let Some(needs): Option<Needs> = serde_json::from_str(question)? else {
        return serde_json::to_string(&Needs {
            watched: Watched::here(paths),
            excluded: package::mount_points(paths).into_iter().chain(ignored(paths)).collect(),
            busy_since: busy_since(paths),
            master: equipment::needs(paths),
            is_server_down: !equipment::is_serving(paths),
            ports: port::Targets::new(),
        });
    };

    let list = |(package, watched): (String, Watched)| (package, watched.list(paths, &needs.excluded));
    serde_json::to_string(&Inventory {
        files: needs.watched.into_iter().map(list).collect(),
        master: equipment::shortfalls(paths, &this_node(), &needs.master),
        unreachable: port::probe(&needs.ports, &this_node()),
        busy_since: busy_since(paths),
    })
}

/// Runs one round, and returns the answers by node. A node that fails adds a warning to `troubles`, but a version
/// that does not know the question does not.
fn ask<T: DeserializeOwned + Send>(
    nodes: &ClusterNodes,
    is_asked: impl Fn(&str) -> bool + Sync,
    needs: Option<&Needs>,
    troubles: &mut Vec<Trouble>,
) -> BTreeMap<String, T> {
    let question = serde_json::to_string(&needs).unwrap_or_default();
    let request = Request::Inventory { question };
    let answer = |member: &Member| {
        if !is_asked(&member.name) {
            return Ok(None);
        }
        let Reply::Tool(output) = member.ask(&request)? else {
            return Ok(None);
        };
        serde_json::from_str::<Option<T>>(&output.stdout).map_err(|_| {
            let why = output.stderr.lines().next().unwrap_or("its answer cannot be read");
            MemberError::refused(&member.name, why.into())
        })
    };

    let mut answers = BTreeMap::new();
    for (Member { name, .. }, answer) in nodes.members.iter().zip(nodes.for_each(answer)) {
        match answer {
            Ok(Some(answer)) => {
                answers.insert(name.clone(), answer);
            }
            Ok(None) => {}
            Err(error) => {
                let what = format!("cannot compare the files of the nodes: {error}");
                troubles.push(Trouble::new(what, "look for a hanging disk there").of_node(name));
            }
        }
    }
    answers
}

/// Runs both rounds, and returns a warning for each thing that a node lacks.
pub(super) fn troubles(site: &Site, nodes: &ClusterNodes, state: &EngineState, arriving: Arriving) -> Vec<Trouble> {
    let has_needs = |package: &&PackageConfig| {
        let has_unit = package
            .services
            .iter()
            .any(|service| service.command == Some(ServiceCommand::Unit));
        package.kind == PackageType::Failover && (has_unit || *package.name == CSYNC)
    };
    let packages: Vec<_> = site.packages.iter().filter(has_needs).collect();
    let mut troubles = Vec::new();

    // First round: merge the needs of all nodes.
    let mut needs = Needs::default();
    let mut answered = BTreeSet::new();
    let is_asked = |node: &str| !packages.is_empty() && state.node(node).is_some_and(|node| node.online);
    let mut serving = BTreeSet::new();
    for (node, answer) in ask::<Needs>(nodes, is_asked, None, &mut troubles) {
        for (package, watched) in answer.watched {
            needs.watched.entry(package).or_default().merge(watched);
        }
        needs.excluded.extend(answer.excluded);
        needs.busy_since = needs.busy_since.into_iter().chain(answer.busy_since).min();
        needs.master.extend(answer.master);
        if !answer.is_server_down {
            serving.insert(node.clone());
        }
        answered.insert(node);
    }

    if let Some(master) = packages.iter().find(|package| *package.name == CSYNC) {
        needs.ports = port::targets(&site.cluster, master, |node| serving.contains(node));
    }
    if needs.watched.is_empty() && needs.master.is_empty() && needs.ports.is_empty() {
        return troubles;
    }

    // Second round: ask what each node has.
    let inventories = ask::<Inventory>(nodes, |node| answered.contains(node), Some(&needs), &mut troubles);
    let probes = inventories
        .iter()
        .map(|(node, inventory)| (node.as_str(), &inventory.unreachable))
        .collect();
    troubles.extend(port::troubles(CSYNC, &needs.ports, &probes));

    // Files that have changed since the start of a running push may still be on their way to the other nodes, and are excused.
    // A push may begin or end while the files are read, so the earliest start in either round counts.
    let starts = inventories.values().filter_map(|inventory| inventory.busy_since);
    let since = match arriving {
        Arriving::Excused => starts.chain(needs.busy_since).min().map(|start| start - SKEW),
        Arriving::Reported => None,
    };

    // Compare the files of each standby with those of the owner. For the master, also report what any node lacks.
    for package in packages {
        let name = package.name.as_str();
        let Some(owner) = running_on(state, name).pop() else {
            continue;
        };

        let files = |node: &str| inventories.get(node)?.files.get(name);
        for node in package.nodes_in(&site.cluster) {
            if *node != *owner
                && let Some(standby_files) = files(node)
                && let Some(owner_files) = files(&owner)
            {
                for trouble in stale_files(name, (node, standby_files), (&owner, owner_files), since) {
                    troubles.push(Trouble {
                        is_advisory: true,
                        ..trouble
                    });
                }
            }

            if name == CSYNC
                && let Some(inventory) = inventories.get(node)
            {
                for shortfall in &inventory.master {
                    troubles.push(Trouble {
                        is_advisory: !shortfall.is_fatal,
                        ..Trouble::not_ready(node, name, &shortfall.what, &shortfall.hint)
                    });
                }
            }
        }
    }
    troubles
}

/// Compares the files of a standby with those of the owner, and returns one warning for each cause of differences. `standby` and `owner`
/// are each the name of the node and its files.
fn stale_files(
    package: &str,
    standby: (&str, &Listing),
    owner: (&str, &Listing),
    busy_since: Option<i64>,
) -> Vec<Trouble> {
    let ignore = format!("READINESS_IGNORE in {SETTINGS}");
    let (standby_name, standby_files) = standby;
    let (_, owner_files) = owner;
    let Some(differences) = standby_files.differences(owner_files, busy_since) else {
        let why = "the watched files are too many or too large to be compared";
        return vec![Trouble::not_ready(
            standby_name,
            package,
            why,
            &format!("add directories with data to {ignore}"),
        )];
    };

    let trouble = |((side, cause), paths): ((Side, Cause), Vec<String>)| {
        // `node` is the node on which the cause lies, which may be the owner or the standby. `other` is the other one of the two.
        let ((node, files), (other, other_files)) = if side == Side::Owner {
            (owner, standby)
        } else {
            (standby, owner)
        };
        let mut clauses: Vec<_> = paths
            .iter()
            .take(MAX_NAMED)
            .map(|path| match (files.has(path), other_files.has(path)) {
                (false, _) => format!("it lacks {path}, which {other} has"),
                (_, false) => format!("it has {path}, which {other} lacks"),
                _ => format!("{path} differs from that on {other}"),
            })
            .collect();
        if paths.len() > MAX_NAMED {
            clauses.push(format!("{} files in all", paths.len()));
        }

        let (cause_text, hint) = match cause {
            Cause::Paused => (
                "is paused",
                format!("run 'cfagent --resume' on {node}, then 'cfrun' on the master"),
            ),
            Cause::Behind => (
                "has missed a change",
                format!("run 'cfrun' on the master; if this remains, see 'cfshow --fleet {node}'"),
            ),
            Cause::OutsideGroup => (
                "lacks the files of a group",
                format!("check that {node} is in the groups of {other}, then run 'cfrun' on the master"),
            ),
            Cause::Edited => (
                "has a local edit",
                format!(
                    "'cfrun' on the master restores golden files; make other edits on all nodes, or add the paths to {ignore}"
                ),
            ),
            Cause::Unmanaged => (
                "differs in files that no rule provides",
                format!("copy or remove the files by hand, or add their paths to {ignore}"),
            ),
        };
        let why = format!("{cause_text}: {}", clauses.join("; "));
        if side == Side::Standby {
            return Trouble::not_ready(node, package, &format!("it {why}"), &hint);
        }

        // The cause lies on the owner. If it is a local edit, a move would lose it, so the warning is about the standby. In the other
        // cases the standby has the right files, and the warning is about the owner.
        let at_risk = if cause == Cause::Edited { other } else { node };
        Trouble::new(format!("package {package} runs on {node}, which {why}"), hint)
            .of_node(at_risk)
            .of_package(package)
    };
    differences.into_iter().map(trouble).collect()
}
