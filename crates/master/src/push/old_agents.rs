//! Stops a push that would give a role to a host whose dsau does not know roles. The master knows that from the host's last report.
//! `cfservd` refuses an old agent that has not reported yet.

use super::{Operator, PushError, Request};
use crate::fleet::NewestReports;
use crate::history::TreeState;
use crate::registry::access::Site;
use crate::staging::{Staging, StagingError};
use dsau_base::text::normalized_host_name;

pub(super) fn check(
    staging: &Staging<'_>,
    frozen: &TreeState,
    request: &Request<'_>,
    operator: &dyn Operator,
) -> Result<(), PushError> {
    let (master, outline) = (staging.master(), staging.outline(frozen));
    if outline.roles().is_empty() {
        return Ok(());
    }
    let reports = NewestReports::read(master).map_err(|source| StagingError::Read {
        path: master.records().into(),
        source,
    })?;
    let is_old = |host: &str| {
        reports
            .of(host)
            .is_some_and(|report| !report.version.is_empty() && !report.knows_roles)
    };
    // After a failover, such a node would serve all roles to all hosts.
    if master.is_package() {
        let nodes = Vec::from_iter(operator.cluster_nodes().into_iter().filter(|node| is_old(node)));
        if !nodes.is_empty() {
            return Err(PushError::OldNodes(nodes));
        }
    }
    let (groups, registry) = (outline.groups(), &staging.targets().registry);
    let site = Site::new(&outline, &groups, registry);
    let gets_role = |host: &str| {
        site.role_of_old_agent(registry.known_host(&normalized_host_name(host)))
            .is_some()
    };
    let old = request.hosts.iter().filter(|host| is_old(host) && gets_role(host));
    let old = Vec::from_iter(old.map(ToString::to_string));
    if old.is_empty() {
        Ok(())
    } else {
        Err(PushError::OldAgents(old))
    }
}
