//! The configuration of Corosync and Pacemaker that follows from a cluster file and its package files. Pure: texts in,
//! texts out. The configuration must be one that `files` has accepted.
//!
//! | file | owns |
//! |---|---|
//! | `corosync` | corosync.conf: membership, heartbeat, quorum |
//! | `cib` | Pacemaker's configuration: options, nodes |
//! | `fencing` | fence devices, the lock device, watchdogs |
//! | `package` | the resource of a package and where it may run |
//! | `ban` | constraints that keep a resource off nodes |
//! | `attributes`, `mode` | the attributes of nodes and packages that commands and agents set |
//! | `dependency` | constraints between packages, and which may move which |
//! | `network` | resources that watch the subnets of packages |
//! | `by_node` | parameters that are not the same on all nodes |
//! | `difference` | a patch that makes a running configuration this one |
//! | `ids` | no two elements with one id, whatever nodes and packages are called |
//! | `xml` | elements, read and written |
//!
//! All ids begin with `sg-`, except those of the packages' own resources, which have the name of the package. What has
//! another id belongs to the administrator and is never touched.

pub mod attributes;
mod ban;
mod by_node;
mod cib;
mod corosync;
mod dependency;
mod difference;
mod fencing;
mod ids;
mod mode;
mod network;
mod package;
#[cfg(test)]
mod tests;
pub(crate) mod xml;

pub use cib::{cib, cib_with_detached};
pub use corosync::{CONF_HEADER, corosync_conf, corosync_conf_adding};
pub use difference::difference;
pub use fencing::{
    FenceTimes, LOCK_AGENT, WatchdogError, fence_query_time, has_status, is_kdump, is_watchdog, names_plug,
    needs_unfencing, watchdog_timeouts,
};
pub use mode::{Detached, MODE, Mode};
pub use xml::XmlError;

use crate::model::{ClusterConfig, Subnet};

/// The node attributes that tell whether a node reaches a subnet: each is 1 or more then.
pub fn subnet_attributes(cluster: &ClusterConfig, subnet: &Subnet) -> Vec<String> {
    network::SubnetMonitors::of(cluster, &[]).attributes(subnet)
}

/// The constraint that keeps a package from starting by itself, as a `constraints` section for `cibadmin --modify`. It does not
/// stop a running package, because it spares the node with the attribute `sg-own-PACKAGE`.
pub fn no_auto(package: &str) -> String {
    let section = xml::Element::new("constraints");
    section.with([package::no_auto(package)]).to_string()
}
