//! Stops a push that would give a role or `drain=` to an *old* agent, which supports neither, or a role with `role.toml` to an agent that
//! ignores that file. The same goes for built releases, initial members and derived values.
//!
//! The master recognizes an old agent by its last report, so one that has never reported passes this check. `cfservd` still refuses such an
//! agent if its host has a role, and an agent that cannot parse `drain=` keeps its last policy.

use bstr::BStr;

use super::{Operator, PushError, Request};
use crate::fleet::NewestReports;
use crate::history::{TreeState, class_of};
use crate::registry::access::Site;
use crate::staging::{Staging, StagingError};
use crate::{Master, downloads};
use dsau_base::text::normalized_host_name;
use dsau_policy::facts::{RELEASES_CLASS, ROLES_CLASS};
use dsau_policy::role_paths::{RolePart, RolePath, description_of_role};
use dsau_policy::{Membership, Section};

fn newest_reports(master: &Master) -> Result<NewestReports, StagingError> {
    NewestReports::read(master).map_err(|source| StagingError::Read {
        path: master.records().into(),
        source,
    })
}

/// An old agent would take a derived value for a table, and a rule would use the key of that table as its text.
fn check_derived_values(staging: &Staging<'_>, frozen: &TreeState, request: &Request<'_>) -> Result<(), PushError> {
    let master = staging.master();
    let contents = master.contents();
    let is_of_values = |key: &&String| {
        let is_defaults = |path: RolePath<'_>| path.part == RolePart::Defaults;
        key.ends_with(".toml")
            && (key.starts_with("values/") || frozen.role_path(key.as_bytes()).is_some_and(is_defaults))
    };
    let files: Vec<&String> = frozen
        .objects
        .keys()
        .filter(is_of_values)
        .filter(|key| frozen.derived_values_in(key, &contents).is_some())
        .collect();
    if files.is_empty() {
        return Ok(());
    }

    let reports = newest_reports(master)?;
    let outline = staging.outline(frozen);
    let groups = outline.groups();
    let registry = &staging.targets().registry;
    let site = Site::new(&outline, &groups, registry);
    let is_old = |host: &str| {
        reports
            .of(host)
            .is_some_and(|report| !report.version.is_empty() && !report.knows_derived_values)
    };
    let gets_file = |host: &str| {
        let name = normalized_host_name(host);
        let host = registry.known_host(&name);
        let access = site.access(host);
        files.iter().any(|key| {
            // A path in a role has no class, and decides by itself.
            let path = BStr::new(key);
            access.is_served(class_of(path).unwrap_or(path), host, &outline, registry)
        })
    };
    let hosts: Vec<_> = request
        .hosts
        .iter()
        .filter(|host| is_old(host) && gets_file(host))
        .map(ToString::to_string)
        .collect();
    if !hosts.is_empty() {
        return Err(PushError::AgentsIgnoreFormulas(hosts));
    }
    Ok(())
}

pub(super) fn check(
    staging: &Staging<'_>,
    frozen: &TreeState,
    request: &Request<'_>,
    operator: &dyn Operator,
) -> Result<(), PushError> {
    let master = staging.master();
    let outline = staging.outline(frozen);
    check_derived_values(staging, frozen, request)?;
    let downloads = downloads::of_tree(master, frozen, &outline);
    let needs_new_master = !outline.roles().is_empty() || !downloads.is_empty();
    if !needs_new_master && !outline.has_attribute("drain") {
        return Ok(());
    }

    let reports = newest_reports(master)?;
    let is_old = |host: &str| {
        reports
            .of(host)
            .is_some_and(|report| !report.version.is_empty() && !report.knows_roles)
    };

    // In a cluster, any node can become the master. A node with an old dsau would then serve all roles to all hosts, and no download.
    if master.is_package() && needs_new_master {
        let nodes: Vec<_> = operator
            .cluster_nodes()
            .into_iter()
            .filter(|node| is_old(node))
            .collect();
        if !nodes.is_empty() {
            return Err(PushError::OldNodes(nodes));
        }
    }

    let groups = outline.groups();
    let registry = &staging.targets().registry;
    let site = Site::new(&outline, &groups, registry);
    let gets_role = |host: &str| {
        site.role_of_old_agent(registry.known_host(&normalized_host_name(host)))
            .is_some()
    };
    let reads_drain = |host: &str| {
        let name = normalized_host_name(host);
        // An old agent lacks the class that stands for the support of roles.
        let decide_class = |class: &BStr| {
            if class == ROLES_CLASS {
                Some(Membership::No)
            } else {
                site.address_class(class)
            }
        };
        outline.reads_attribute(
            "drain",
            &outline.classes_with(registry.known_host(&name), &decide_class),
        )
    };

    let (with_roles, mut others): (Vec<_>, Vec<_>) = request
        .hosts
        .iter()
        .filter(|host| is_old(host))
        .map(ToString::to_string)
        .partition(|host| gets_role(host));
    if !with_roles.is_empty() {
        return Err(PushError::OldAgents(with_roles));
    }
    others.retain(|host| reads_drain(host));
    if !others.is_empty() {
        return Err(PushError::CannotDrain(others));
    }

    let is_described = |role: &String| frozen.objects.contains_key(&description_of_role(role));
    let ignores_descriptions = |host: &str| {
        reports
            .of(host)
            .is_some_and(|report| !report.version.is_empty() && !report.knows_role_descriptions)
    };
    // As the master, such a node would neither check the values nor keep these roles from old agents.
    if master.is_package()
        && outline
            .roles()
            .iter()
            .any(|role| outline.uses_role(role) && is_described(role))
    {
        let mut nodes = operator.cluster_nodes();
        nodes.retain(|node| ignores_descriptions(node));
        if !nodes.is_empty() {
            return Err(PushError::NodesIgnoreDescriptions(nodes));
        }
    }

    let gets_described_role = |host: &str| {
        let name = normalized_host_name(host);
        site.access(registry.known_host(&name))
            .roles(&outline)
            .any(is_described)
    };
    let hosts: Vec<_> = request
        .hosts
        .iter()
        .filter(|host| ignores_descriptions(host) && gets_described_role(host))
        .map(ToString::to_string)
        .collect();
    if !hosts.is_empty() {
        return Err(PushError::AgentsIgnoreDescriptions(hosts));
    }

    let ignores_releases = |host: &str| {
        reports
            .of(host)
            .is_some_and(|report| !report.version.is_empty() && !report.knows_releases)
    };
    let has_releases = outline.has_section(Section::Releases);
    if master.is_package()
        && (has_releases
            || downloads
                .values()
                .flatten()
                .any(|pinned| pinned.download.has_newer_keys()))
    {
        let mut nodes = operator.cluster_nodes();
        nodes.retain(|node| ignores_releases(node));
        if !nodes.is_empty() {
            return Err(PushError::NodesRejectDownloads(nodes));
        }
    }

    // An old agent would install a built release in the running tree, and would overwrite the initial members.
    let with_initial: Vec<_> = downloads
        .iter()
        .filter(|(_, pinned)| pinned.as_ref().is_ok_and(|pinned| !pinned.download.initial.is_empty()))
        .map(|(path, _)| class_of(path.as_ref()).unwrap_or(path.as_ref()))
        .collect();
    let needs_releases = |host: &str| {
        let name = normalized_host_name(host);
        let host = registry.known_host(&name);
        let decide_class = |class: &BStr| {
            if class == RELEASES_CLASS {
                Some(Membership::No)
            } else {
                site.address_class(class)
            }
        };
        let is_served = |directory: &&BStr| site.access(host).is_served(directory, host, &outline, registry);
        with_initial.iter().any(is_served)
            || (has_releases && outline.reads_section(Section::Releases, &outline.classes_with(host, &decide_class)))
    };
    let hosts: Vec<_> = request
        .hosts
        .iter()
        .filter(|host| ignores_releases(host) && needs_releases(host))
        .map(ToString::to_string)
        .collect();
    if !hosts.is_empty() {
        return Err(PushError::AgentsIgnoreReleases(hosts));
    }
    Ok(())
}
