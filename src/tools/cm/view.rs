//! The state of the cluster, collected from Pacemaker and from the nodes.

use std::collections::BTreeMap;

use super::Site;
use dsau_base::diag::Fail;
use dsau_cluster::control::{self, ClusterNodes, ControlError, distribute};
use dsau_cluster::engine::{Engine, EngineNode, EngineState, EngineTool, Runner};
use dsau_cluster::node::Member;
use dsau_cluster::node::protocol::{Reply, Request};
use dsau_cluster::status::{self, ClusterStatus, Configured, Details, NodeReport, Trouble};

/// What cmviewcl(8) shows.
pub(super) struct View {
    pub status: ClusterStatus,
    /// Empty unless it was asked for.
    pub details: Details,
    pub troubles: Vec<Trouble>,
}

fn configured(site: &Site) -> Configured<'_> {
    let packages = site.packages.iter();
    Configured {
        name: &site.cluster.name,
        nodes: site.node_names(),
        packages: packages.map(|p| (p.name.as_str(), p.kind, p.auto_run)).collect(),
    }
}

impl View {
    /// The configuration alone; no node is asked.
    pub fn of_configuration(site: &Site) -> View {
        View {
            status: status::unknown(&configured(site)),
            details: status::details(&site.cluster, &site.packages, None, &BTreeMap::new()),
            troubles: Vec::new(),
        }
    }

    /// The state now. Details take a login on each node.
    pub fn of(site: &Site, detailed: bool) -> Result<View, Fail> {
        let (mut view, state) = match site.find_running() {
            Ok((member, state)) => (View::running(site, &member, &state, detailed)?, Some(state)),
            Err(nodes) => (View::halted(site, &nodes), None),
        };
        if detailed {
            view.details = Details {
                quorum: view.details.quorum,
                tolerated_failures: view.details.tolerated_failures,
                ..status::details(&site.cluster, &site.packages, state.as_ref(), &reports(site))
            };
        }
        Ok(view)
    }

    fn running(site: &Site, member: &Member, state: &EngineState, detailed: bool) -> Result<View, ControlError> {
        let engine = Engine::new(member);
        let flags = engine.flags()?;
        let packages: Vec<&str> = site.packages.iter().map(|package| package.name.as_str()).collect();
        let mut troubles = status::troubles(state, &packages);
        troubles.extend(control::waiting(state).map(|(what, hint)| Trouble { what, hint }));
        troubles.extend(status::unmanaged(state, &flags, &packages));
        let mut status = status::running(&configured(site), state, &flags.disabled);
        status.apply_modes(&flags.modes);
        let is_unasked = |node: &&EngineNode| node.standby || !node.pending;
        let unasked: Vec<&EngineNode> = control::unrecorded(state).filter(is_unasked).collect();
        if !unasked.is_empty() && !engine.is_formed()? {
            status.mark_down_as_unknown();
            unasked.iter().for_each(|node| status.mark_unasked(&node.name));
            troubles.extend(unasked.iter().filter(|node| !node.unclean).map(|node| {
                let error = ControlError::Unaccounted(node.name.clone());
                let (what, hint) = (error.to_string(), error.hint().unwrap_or_default());
                Trouble { what, hint }
            }));
        }
        let votes = detailed.then(|| engine.votes().ok()).flatten();
        let details = Details {
            quorum: votes.as_ref().map(status::Quorum::from),
            tolerated_failures: votes.map(|votes| votes.tolerated_failures(state)),
            ..Details::default()
        };
        Ok(View {
            status,
            details,
            troubles,
        })
    }

    fn halted(site: &Site, nodes: &ClusterNodes) -> View {
        let mut status = status::halted(&configured(site));
        let mut answered = Vec::new();
        for (member, info) in nodes.members.iter().zip(distribute::probe(nodes)) {
            let Ok(info) = info else { continue };
            answered.push(member.name.clone());
            for package in control::detached_packages(&info) {
                status.mark_detached(package, &info.hostname);
            }
        }
        let troubles = silent_nodes(site, &answered);
        if !troubles.is_empty() {
            status.mark_down_as_unknown();
        }
        View {
            status,
            details: Details::default(),
            troubles,
        }
    }
}

/// For a cluster that runs on none of the nodes that have answered.
fn silent_nodes(site: &Site, answered: &[String]) -> Vec<Trouble> {
    let silent = site
        .node_names()
        .into_iter()
        .filter(|name| answered.iter().all(|other| other != name));
    let trouble = |name| Trouble {
        what: format!("node {name} does not answer, and may be running packages"),
        hint: format!("if it is switched on, run 'cmviewcl' on {name}"),
    };
    silent.map(trouble).collect()
}

/// What each node that answers says of itself.
fn reports(site: &Site) -> BTreeMap<String, NodeReport> {
    let (nodes, _) = site.connect(&site.node_names());
    let reports = nodes.for_each(|member| {
        let interfaces = match member.ask(&Request::Probe)? {
            Reply::Node(info) => info.interfaces,
            _ => Vec::new(),
        };
        let services = match member.ask(&Request::Services) {
            Ok(Reply::Services { packages }) => packages,
            _ => BTreeMap::new(),
        };
        let device = site.cluster.quorum_server.as_ref();
        let device = device.and_then(|_| member.run(EngineTool::CorosyncQdeviceTool, &["-s"], "").ok());
        let report = NodeReport {
            interfaces,
            services,
            quorum_device: device.map(|output| output.stdout),
        };
        Ok((member.name.clone(), report))
    });
    reports.into_iter().flatten().collect()
}
