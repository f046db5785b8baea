//! The state of the cluster, collected from Pacemaker and from the nodes.
//!
//! A [`Trouble`] is a warning with a hint. Each node periodically checks its *readiness* to run the packages, and *publishes* the
//! result in Pacemaker. A plain view of a running cluster relies on that; a detailed one also asks each node over ssh.
//! If the cluster runs on no node, every view asks the nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::Site;
use super::inventory::{self, Arriving};
use dsau_base::diag::Fail;
use dsau_cluster::control::{self, ControlError, Outcome, Running, probe};
use dsau_cluster::engine::{Engine, EngineNode, EngineState, Resource, Votes};
use dsau_cluster::history::History;
use dsau_cluster::model::PackageConfig;
use dsau_cluster::node::protocol::{Reply, Request};
use dsau_cluster::node::{ClusterNodes, Member};
use dsau_cluster::plan::fence_query_time;
use dsau_cluster::readiness::{self, Reports};
use dsau_cluster::status::{self, ClusterStatus, Configured, Details, NodeReport};
use dsau_cluster::troubles::{self, Trouble};
use dsau_cluster::upgrade::Versions;

/// What cmviewcl(8) shows.
pub(super) struct View {
    pub status: ClusterStatus,
    /// The parts that only the nodes know are filled in only for a detailed view.
    pub details: Details,
    pub troubles: Vec<Trouble>,
    /// With details: the votes that would be cast after the next failure.
    pub votes: Option<Votes>,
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
            votes: None,
        }
    }

    /// The state now. Details take a login on each node.
    pub fn of(site: &Site, detailed: bool) -> Result<View, Fail> {
        let mut versions = Versions::load(&site.paths, &site.applied, &site.cluster.nodes);
        let mut view = match site.find_running() {
            Ok((member, state)) => {
                versions.observe(&state);
                View::running(site, &member, state, detailed)?
            }
            Err(nodes) => {
                let mut view = View::halted(site, &nodes, &mut versions);
                if detailed {
                    view.details = status::details(&site.cluster, &site.packages, None, &reports(site, &nodes));
                }
                view
            }
        };
        view.details.mixed = versions.mixed();
        Ok(view)
    }

    fn running(site: &Site, member: &Member, state: EngineState, detailed: bool) -> Result<View, ControlError> {
        let engine = Engine::new(member);
        let running = Running::with_state(&engine, state)?;
        let Running {
            state,
            flags,
            is_formed,
        } = &running;
        let packages: Vec<&str> = site.packages.iter().map(|package| package.name.as_str()).collect();
        let mut troubles = troubles::troubles(state, &packages);
        troubles.extend(control::waiting(state).map(|(what, hint)| Trouble::new(what, hint)));
        troubles.extend(troubles::unmanaged(state, flags, &packages));

        let mut status = status::running(&configured(site), state, &flags.disabled);
        status.apply_modes(&flags.modes);

        // While the cluster is still forming, a node that is absent without a recorded halt or fencing is "unasked": it may be running
        // packages of which Pacemaker knows nothing. A node that is just joining (`pending`) does not count, unless it is on standby.
        let is_unasked = |node: &&EngineNode| node.standby || !node.pending;
        let unasked: Vec<&EngineNode> = control::unrecorded(state).filter(is_unasked).collect();
        if !unasked.is_empty() && !is_formed {
            status.mark_down_as_unknown();
            for node in &unasked {
                status.mark_unasked(&node.name);
                // An unclean node, which is yet to be fenced, already has a warning.
                if !node.unclean {
                    let error = ControlError::Unaccounted(node.name.clone());
                    troubles.push(Trouble::new(error.to_string(), error.hint().unwrap_or_default()));
                }
            }
        }

        let mut view = View {
            status,
            details: Details::default(),
            troubles,
            votes: None,
        };

        // Without a quorum, the warnings above explain everything and the nodes publish nothing new, so further checks are left out.
        let mut published = Reports::new();
        if state.quorate {
            view.troubles.extend(stranded(site, member, &running));
            view.troubles.extend(lost(site, state, &view.status));
            published = readiness::published(&engine);
        }
        if detailed {
            view.add_details(site, &engine, state, &mut published);
        } else {
            view.details.packages =
                status::details(&site.cluster, &site.packages, Some(state), &BTreeMap::new()).packages;
        }

        if state.quorate {
            view.troubles.extend(site.readiness(state, &published).troubles());
        }
        Ok(view)
    }

    /// Asks the nodes, which also brings the `published` reports up to date.
    fn add_details(&mut self, site: &Site, engine: &Engine<'_>, state: &EngineState, published: &mut Reports) {
        let (nodes, _) = site.connect(&site.node_names());
        ask_daemons(&nodes, published);
        let mut node_reports = reports(site, &nodes);
        for (node, report) in &mut node_reports {
            // The fresh state of the node's connections replaces the published one. But only the published report knows whether the
            // quorum server is silent, so that is carried over.
            let known = &mut published.entry(node.clone()).or_default().connections;
            if let Some(server) = &mut report.connections.server
                && let Some(known_server) = &known.server
            {
                server.is_silent = known_server.is_silent;
            }
            known.clone_from(&report.connections);
        }

        // The checks query the fence devices. They are left out without a quorum, and while a node is to be fenced, because a query
        // could be in the way of that.
        if state.quorate && state.nodes.iter().all(|node| !node.unclean) {
            self.troubles.extend(check_now(site, &nodes, state, published));
            self.troubles
                .extend(inventory::troubles(site, &nodes, state, Arriving::Excused));
        }

        // The vote of the quorum server counts only if all running nodes have it.
        let readiness = site.readiness(state, published);
        let counted = |votes: Votes| {
            if readiness.has_server_vote() {
                votes
            } else {
                votes.without_server()
            }
        };
        self.votes = engine.votes().ok().map(counted);
        self.details = Details {
            quorum: self.votes.as_ref().map(status::Quorum::from),
            tolerated_failures: self.votes.as_ref().map(|votes| votes.tolerated_failures(state)),
            ..status::details(&site.cluster, &site.packages, Some(state), &node_reports)
        };

        // A node is not ready for a package if there is a warning about that pair, whatever its own check says.
        let unready: BTreeSet<_> = self
            .troubles
            .iter()
            .filter_map(|trouble| trouble.node.as_deref().zip(trouble.package.as_deref()))
            .collect();
        for package in &site.packages {
            let Some(detail) = self.details.packages.get_mut(&*package.name) else {
                continue;
            };
            for node in &mut detail.nodes {
                node.is_ready = if unready.contains(&(node.name.as_str(), package.name.as_str())) {
                    Some(false)
                } else {
                    readiness.is_ready(package, &node.name)
                };
            }
        }
    }

    /// The view when the cluster runs on none of the nodes that answer. Packages may still run there *detached*, without the cluster.
    fn halted(site: &Site, nodes: &ClusterNodes, versions: &mut Versions) -> View {
        let mut status = status::halted(&configured(site));
        let mut answered = Vec::new();
        for (member, info) in nodes.members.iter().zip(probe::probe(nodes)) {
            let Ok(info) = info else { continue };
            answered.push(member.name.clone());
            versions.note(&member.name, &info.version);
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
            votes: None,
        }
    }
}

/// A warning for each package that should run, but that no node may start. Packages in a special mode, such as maintenance, are left
/// out, and so are failed ones, which have a warning of their own.
fn stranded(site: &Site, member: &Member, running: &Running) -> Vec<Trouble> {
    let packages = site.running_packages(member);
    let trouble = |package: &PackageConfig| match control::outcome(&packages, running, package) {
        Outcome::Blocked(why) if !running.flags.modes.contains_key(&*package.name) => {
            let hint = "it starts as soon as one of its nodes may run it";
            Some(Trouble::new(format!("package {} is down: {why}", package.name), hint).of_package(&package.name))
        }
        _ => None,
    };
    site.packages.iter().filter_map(trouble).collect()
}

/// The packages with `auto_run no` that are down, though nobody has halted them.
fn lost(site: &Site, state: &EngineState, status: &ClusterStatus) -> Vec<Trouble> {
    let events = std::cell::LazyCell::new(|| History::new(&site.paths).read().unwrap_or_default());
    // `auto_run` has two meanings here: in `site` it is the configured setting, and in `status` it says whether switching is enabled at
    // present. The package must be halted with its switching disabled. If Pacemaker is told to keep it down, it was halted on purpose.
    let is_unexpectedly_down = |name: &&str| {
        status
            .packages
            .iter()
            .any(|package| package.name == *name && package.state == "halted" && !package.auto_run)
            && !state.instances(name).any(Resource::is_halted)
    };
    site.packages
        .iter()
        .filter(|package| !package.auto_run)
        .map(|package| package.name.as_str())
        .filter(is_unexpectedly_down)
        .filter_map(|name| status::lost(name, &events))
        .collect()
}

/// Replaces what the nodes have `published` about their daemons by what these say now.
fn ask_daemons(nodes: &ClusterNodes, published: &mut Reports) {
    for (member, reply) in nodes.members.iter().zip(nodes.ask_all(&Request::Daemons)) {
        if let Ok(Reply::Daemons { problems }) = reply {
            published.entry(member.name.clone()).or_default().daemons = problems;
        }
    }
}

/// Whether a check can end on this node. It would wait for each daemon that does not answer.
fn can_check(published: &Reports, node: &str) -> bool {
    published.get(node).is_none_or(|report| report.daemons.is_empty())
}

fn check_request(site: &Site) -> Request {
    Request::Readiness {
        packages: None,
        fence_time: fence_query_time(&site.cluster),
    }
}

/// The warnings about the readiness of the nodes, after a new check on `target`, which must answer.
pub(super) fn check_target(site: &Site, engine: &Engine<'_>, target: &str) -> Result<Vec<Trouble>, ControlError> {
    let state = engine.state()?;
    let mut reports = readiness::published(engine);
    let (nodes, failed) = site.connect(&site.node_names());
    if let Some(error) = failed.into_iter().find(|error| error.node() == target) {
        return Err(error.into());
    }
    ask_daemons(&nodes, &mut reports);
    if let Some(member) = nodes.member(target)
        && can_check(&reports, target)
        && let Reply::Readiness(check) = member.ask(&check_request(site))?
    {
        reports.entry(member.name.clone()).or_default().check = Some(*check);
    }

    Ok([
        site.readiness(&state, &reports).troubles(),
        inventory::troubles(site, &nodes, &state, Arriving::Reported),
    ]
    .concat())
}

/// Runs a readiness check on each node whose published report is out of date, as in the first seconds after a change. Returns a warning
/// for each node that cannot run the check. What a check finds goes into `published`.
fn check_now(site: &Site, nodes: &ClusterNodes, state: &EngineState, published: &mut Reports) -> Vec<Trouble> {
    let unchecked: Vec<_> = site
        .readiness(state, published)
        .unchecked()
        .into_iter()
        .map(String::from)
        .collect();
    // A node whose periodic check is overdue is not asked, because a new check would probably hang too.
    let is_due = |name: &String| {
        unchecked.contains(name)
            && can_check(published, name)
            && published.get(name).is_none_or(|report| !report.is_overdue)
    };
    let check = |member: &Member| {
        if is_due(&member.name) {
            member.ask(&check_request(site)).map(Some)
        } else {
            Ok(None)
        }
    };

    let mut troubles = Vec::new();
    for (member, reply) in nodes.members.iter().zip(nodes.for_each(check)) {
        match reply {
            Ok(Some(Reply::Readiness(check))) => published.entry(member.name.clone()).or_default().check = Some(*check),
            Err(error) => {
                troubles.push(Trouble::new(error.to_string(), "run 'cmcheckconf'").of_node(&member.name));
            }
            _ => {}
        }
    }
    troubles
}

/// A warning for each node that has not answered, when the cluster runs on none of those that have.
fn silent_nodes(site: &Site, answered: &[String]) -> Vec<Trouble> {
    let silent = site
        .node_names()
        .into_iter()
        .filter(|name| answered.iter().all(|other| other != name));
    let trouble = |name| {
        let what = format!("node {name} does not answer, and may be running packages");
        Trouble::new(what, format!("if it is switched on, run 'cmviewcl' on {name}"))
    };
    silent.map(trouble).collect()
}

/// What each node that answers says of itself.
fn reports(site: &Site, nodes: &ClusterNodes) -> BTreeMap<String, NodeReport> {
    let reports = nodes.for_each(|member| {
        let info = match member.ask(&Request::Probe)? {
            Reply::Node(info) => *info,
            _ => Default::default(),
        };
        let services = match member.ask(&Request::Services) {
            Ok(Reply::Services { packages }) => packages,
            _ => BTreeMap::new(),
        };
        let report = NodeReport {
            interfaces: info.interfaces,
            services,
            connections: Engine::new(member).connections(site.cluster.quorum_server.is_some()),
            stays_out: info.stays_out,
        };
        Ok((member.name.clone(), report))
    });
    reports.into_iter().flatten().collect()
}
