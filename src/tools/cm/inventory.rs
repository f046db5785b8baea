//! Whether each standby has what the owner of a package has. The nodes first say what is needed, and then what they have of it.
//!
//! The command that wants to know asks over its own logins. So the answer is current, a failover has no part in it, and the digests
//! of files reach neither Pacemaker nor its logs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Site;
use dsau_agent::package_files::{Listing, Watched};
use dsau_base::sys::Paths;
use dsau_cluster::engine::{EngineState, running_on};
use dsau_cluster::local_node::this_node;
use dsau_cluster::model::{PackageConfig, PackageType, ServiceCommand};
use dsau_cluster::node::protocol::{Reply, Request};
use dsau_cluster::node::{ClusterNodes, Member, MemberError};
use dsau_cluster::package;
use dsau_cluster::troubles::Trouble;
use dsau_wizard::csync::equipment::{self, Need, Shortfall};

const CSYNC: &str = "csync";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Needs {
    /// By package.
    watched: BTreeMap<String, Watched>,
    mount_points: BTreeSet<PathBuf>,
    master: Vec<Need>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Inventory {
    /// By package.
    files: BTreeMap<String, Listing>,
    master: Vec<Shortfall>,
}

/// Answers `null` with the needs that this node knows, and those of all nodes with its inventory.
pub(super) fn answer(paths: &Paths, question: &str) -> serde_json::Result<String> {
    let Some(needs): Option<Needs> = serde_json::from_str(question)? else {
        return serde_json::to_string(&Needs {
            watched: Watched::here(paths),
            mount_points: package::mount_points(paths),
            master: equipment::needs(paths),
        });
    };
    let list = |(package, watched): (String, Watched)| (package, watched.list(paths, &needs.mount_points));
    serde_json::to_string(&Inventory {
        files: needs.watched.into_iter().map(list).collect(),
        master: equipment::shortfalls(paths, &this_node(), &needs.master),
    })
}

/// The answers by node. A version that does not know the question causes no warning.
fn ask<T: DeserializeOwned + Send>(
    nodes: &ClusterNodes,
    is_asked: impl Fn(&str) -> bool + Sync,
    needs: Option<&Needs>,
    troubles: &mut Vec<Trouble>,
) -> BTreeMap<String, T> {
    let question = serde_json::to_string(&needs).unwrap_or_default();
    let request = Request::Inventory { question };
    let answer = |member: &Member| match is_asked(&member.name).then(|| member.ask(&request)).transpose()? {
        Some(Reply::Tool(output)) => serde_json::from_str::<Option<T>>(&output.stdout).map_err(|_| {
            let why = output.stderr.lines().next().unwrap_or("its answer cannot be read");
            MemberError::refused(&member.name, why.into())
        }),
        _ => Ok(None),
    };
    let mut answers = BTreeMap::new();
    for (Member { name, .. }, answer) in nodes.members.iter().zip(nodes.for_each(answer)) {
        match answer {
            Ok(answer) => answers.extend(answer.map(|answer| (name.clone(), answer))),
            Err(error) if error.is_unknown_request() => {}
            Err(error) => {
                let what = format!("cannot compare the files of the nodes: {error}");
                troubles.push(Trouble::new(what, "look for a hanging disk there").of_node(name));
            }
        }
    }
    answers
}

pub(super) fn troubles(site: &Site, nodes: &ClusterNodes, state: &EngineState) -> Vec<Trouble> {
    let has_needs = |package: &&PackageConfig| {
        let has_unit = package
            .services
            .iter()
            .any(|service| service.command == Some(ServiceCommand::Unit));
        package.kind == PackageType::Failover && (has_unit || *package.name == CSYNC)
    };
    let packages = Vec::from_iter(site.packages.iter().filter(has_needs));
    let (mut troubles, mut needs, mut answered) = (Vec::new(), Needs::default(), BTreeSet::new());
    let is_asked = |node: &str| !packages.is_empty() && state.node(node).is_some_and(|node| node.online);
    for (node, own) in ask::<Needs>(nodes, is_asked, None, &mut troubles) {
        for (package, watched) in own.watched {
            needs.watched.entry(package).or_default().merge(watched);
        }
        needs.mount_points.extend(own.mount_points);
        needs.master.extend(own.master);
        answered.insert(node);
    }
    if needs.watched.is_empty() && needs.master.is_empty() {
        return troubles;
    }
    let inventories = ask::<Inventory>(nodes, |node| answered.contains(node), Some(&needs), &mut troubles);
    for package in packages {
        let name = package.name.as_str();
        let Some(owner) = running_on(state, name).pop() else {
            continue;
        };
        let files = |node: &str| inventories.get(node)?.files.get(name);
        for node in package.nodes_in(&site.cluster) {
            let stale = files(node)
                .zip(files(&owner))
                .and_then(|(own, theirs)| stale_files(&own.differences(&owner, theirs)));
            let master = inventories
                .get(node)
                .filter(|_| name == CSYNC)
                .into_iter()
                .flat_map(|own| &own.master);
            troubles.extend(master.chain(&stale).map(|shortfall| Trouble {
                is_advisory: !shortfall.is_fatal,
                ..Trouble::not_ready(node, name, &shortfall.what, &shortfall.hint)
            }));
        }
    }
    troubles
}

fn stale_files(differences: &[String]) -> Option<Shortfall> {
    Some(Shortfall {
        what: match differences {
            [] => return None,
            [only] => only.clone(),
            [first, ..] => format!("{first}; {} watched files differ", differences.len()),
        },
        hint: "push to both nodes; if that does not help, see 'cfshow --fleet', and READINESS in cmviewcl(8)".into(),
        is_fatal: false,
    })
}
