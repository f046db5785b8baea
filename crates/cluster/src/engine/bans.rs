//! Disabling a package on one node, until that node leaves the cluster.
//!
//! A transient node attribute would have just that lifetime, but a crash of pacemaker-attrd erases it. So the attribute is also set as a
//! permanent one, which the rules read alike, and which is deleted when the node starts again.

use super::{Engine, EngineError, EngineState, EngineTool};
use crate::plan::attributes;

impl EngineState {
    /// Whether a package is disabled on a node.
    pub fn is_banned(&self, package: &str, node: &str) -> bool {
        self.node(node).is_some_and(|node| node.online)
            && self.attribute(node, &attributes::disabled(package)).is_some()
    }
}

impl Engine<'_> {
    /// Enables or disables a package on one node (`cmmodpkg -n`). The node's failures are forgotten when it is enabled.
    pub fn set_node_switching(&self, package: &str, node: &str, enabled: bool) -> Result<(), EngineError> {
        let name = attributes::disabled(package);
        if enabled {
            self.permanent_attribute(&name, node, None)?;
            self.node_attribute(&name, node, None)?;
            self.forget_failures(package, Some(node))
        } else {
            self.node_attribute(&name, node, Some("1"))?;
            self.secure_ban(package, node)
        }
    }

    /// Lets a ban outlast the crash of a daemon.
    pub(crate) fn secure_ban(&self, package: &str, node: &str) -> Result<(), EngineError> {
        self.permanent_attribute(&attributes::disabled(package), node, Some("1"))
    }

    /// Halts the instance of a package that runs on several nodes, and keeps it down there.
    pub fn release(&self, package: &str, node: &str) -> Result<(), EngineError> {
        self.set_node_switching(package, node, false)?;
        self.node_attribute(&attributes::owner(package), node, None)
    }

    /// Removes what a deleted package of this name has left on the running nodes. The other nodes lose it when they start.
    pub(crate) fn forget_package(&self, package: &str, state: &EngineState) -> Result<(), EngineError> {
        let names = attributes::leftovers(package);
        for (node, name) in state.attributes.keys().filter(|(_, name)| names.contains(name)) {
            self.permanent_attribute(name, node, None)?;
            self.node_attribute(name, node, None)?;
        }
        Ok(())
    }

    /// Enables all packages on a node that has left the cluster, and starts again.
    pub(crate) fn lift_bans(&self, node: &str) -> Result<(), EngineError> {
        let prefix = attributes::disabled("");
        let xpath = format!("/cib/configuration/nodes/node[@uname='{node}']//nvpair[starts-with(@name,'{prefix}')]");
        self.delete(EngineTool::Cibadmin, &["--delete-all", "--force", "--xpath", &xpath])
    }
}
