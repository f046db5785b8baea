//! Connects with the members of the cluster, and brings their configuration up to date.
//!
//! A node that was down may have missed a change, even of the list of nodes. That can be this node too. So the newest configuration that
//! any member has is passed on first, and decides who the members are.

use super::{Site, fail};
use dsau_base::diag::Fail;
use dsau_cluster::control::probe::{self, Standing};
use dsau_cluster::control::{ControlError, Survey, distribution, renew_node_list};
use dsau_cluster::node::protocol::NodeInfo;
use dsau_cluster::node::{ClusterNodes, Member, MemberError};

/// What the connections are for. It decides which nodes are needed: those must answer and store the newest configuration.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// Halting the cluster needs no particular node.
    Halt,
    /// Deleting the cluster needs all nodes that are still members.
    Delete,
    /// Starting the whole cluster needs all nodes.
    StartAll,
    /// Starting these nodes needs only them. The others may join later.
    Start(&'a [String]),
    /// Starting the cluster on these nodes needs only them. The others may be fenced.
    StartOnly(&'a [String]),
}

impl<'a> Purpose<'a> {
    fn needed(self, site: &'a Site) -> Vec<&'a str> {
        match self {
            Purpose::Halt => Vec::new(),
            Purpose::Delete | Purpose::StartAll => site.node_names(),
            Purpose::Start(names) | Purpose::StartOnly(names) => names.iter().map(String::as_str).collect(),
        }
    }
}

/// The nodes of the cluster file, sorted by their answers to a probe.
struct Listed {
    members: ClusterNodes,
    /// The answer of each of `members`.
    infos: Vec<NodeInfo>,
    /// The nodes that answer, but have no configuration or that of another cluster.
    non_members: Vec<(Member, Standing, NodeInfo)>,
    failed: Vec<MemberError>,
}

impl Listed {
    fn of(site: &Site) -> Listed {
        let (mut members, mut failed) = site.connect_any(&site.node_names());
        let probed = probe::probe(&members);
        let mut infos = Vec::new();
        let mut non_members = Vec::new();
        for (member, info) in std::mem::take(&mut members.members).into_iter().zip(probed) {
            match info.map(|info| (Standing::of(&info, &site.paths), info)) {
                Ok((Standing::Member, info)) => {
                    infos.push(info);
                    members.members.push(member);
                }
                Ok((standing, info)) => non_members.push((member, standing, info)),
                Err(error) => failed.push(error),
            }
        }

        Listed {
            members,
            infos,
            non_members,
            failed,
        }
    }

    /// Gives the newest configuration to the members that missed a change, and reloads `site`. If that changes the list of nodes, it
    /// starts over, because a newly listed node may have a still newer configuration.
    fn current(site: &mut Site, purpose: Purpose<'_>) -> Result<Listed, Fail> {
        loop {
            let listed = Listed::of(site);
            distribution::catch_up(&listed.members, &listed.infos, &purpose.needed(site))?;
            let old = std::mem::replace(site, Site::open(None)?);
            if old.node_names() == site.node_names() {
                if listed.infos.iter().any(|info| info.pacemaker) {
                    renew_node_list(&listed.members, &site.cluster.nodes).map_err(ControlError::from)?;
                }
                return Ok(listed);
            }
        }
    }
}

/// Connects with the members that answer, and with the needed nodes that have no configuration yet. Afterwards all these nodes, and
/// `site`, have the newest configuration. Returns the connections, and the errors of the nodes that did not answer.
pub(super) fn connect(site: &mut Site, purpose: Purpose<'_>) -> Result<(ClusterNodes, Vec<MemberError>), Fail> {
    let Listed {
        members: mut nodes,
        non_members,
        failed,
        ..
    } = Listed::current(site, purpose)?;
    let needed = purpose.needed(site);
    needed.iter().try_for_each(|name| site.check_node(name))?;

    if let Some(error) = failed.iter().find(|error| needed.contains(&error.node())) {
        let fail = fail(error.clone().into());
        return Err(match purpose {
            Purpose::StartAll => {
                fail.hint("to start the cluster without it, name the others: 'cmruncl -n NODE -n NODE'")
            }
            _ => fail,
        });
    }

    // Sort out the nodes that answer but are not members. A deletion leaves them alone. A node of another cluster ("foreign") is an
    // error if it is needed, or if it is running and this start would fence it. Any other needed node is blank: it has no configuration.
    let mut blank = Vec::new();
    for (member, standing, info) in non_members {
        if matches!(purpose, Purpose::Delete) {
            continue;
        }
        let is_needed = needed.contains(&member.name.as_str());
        let would_be_fenced = matches!(purpose, Purpose::StartOnly(_)) && info.is_active();
        if standing == Standing::Foreign && (is_needed || would_be_fenced) {
            return Err(ControlError::Foreign(member.name.clone()).into());
        }
        if is_needed {
            blank.push(member);
        }
    }

    // Blank nodes get the configuration of the members, provided that enough members answer to be sure that it is current.
    if let Some(first) = blank.first() {
        distribution::vouch_for(&Survey::of(&nodes)?, &first.name)?;
        nodes.members.extend(blank);
        let infos: Result<Vec<_>, _> = probe::probe(&nodes).into_iter().collect();
        distribution::catch_up(&nodes, &infos.map_err(ControlError::from)?, &needed)?;
    }

    let names = site.node_names();
    nodes
        .members
        .sort_by_key(|member| names.iter().position(|name| *name == member.name));
    Ok((nodes, failed))
}
