//! The names of the node attributes through which commands and agents share state. All but [`LEFT`] and [`disabled`] are only transient:
//! they end with the node's membership.

/// Set to [`JOINED_VALUE`] once a node has completed its join. Nodes of other releases read it, so name and value never change.
pub const JOINED: &str = "sg-features";
pub const JOINED_VALUE: &str = "2";
/// The versions of dsau on all nodes, as this node knows them.
pub const VERSIONS: &str = "sg-versions";
/// The generation of the applied configuration on this node. As a cluster option: that of the CIB.
pub const GENERATION: &str = "sg-generation";
/// A cluster option, and its set: a patch is about to be applied.
pub const CHANGING: &str = "sg-changing";
/// The nodes that were halted when this node was last in the cluster. Every version sets it when the node starts.
pub const HALTED_NODES: &str = "sg-halted";
/// Set from `cmhaltnode` to `cmrunnode`. Pacemaker does not wait for probes on such a node.
pub const LEFT: &str = "sg-left";

/// Set from the join of a node until its detached packages are reattached.
pub const REJOINED: &str = "sg-rejoined";
/// Why the units of packages can start outside of them on this node.
pub const UNGUARDED: &str = "sg-unguarded";

/// Pacemaker keeps about 128 bytes of the exit reason of an action. From this many on, [`failure_reason`] has the whole text.
pub const LONG_REASON: usize = 120;

/// The package runs on this node.
pub fn owner(package: &str) -> String {
    format!("sg-own-{package}")
}

/// The package may start on this node although its switching is disabled.
pub fn permit(package: &str) -> String {
    format!("sg-run-{package}")
}

/// The package is disabled on this node.
pub fn disabled(package: &str) -> String {
    format!("sg-off-{package}")
}

/// Pacemaker counts the package as started, but its run script is still running.
pub fn starting(package: &str) -> String {
    format!("sg-starting-{package}")
}

/// Why the package has failed. `crm_resource --fail` cannot pass a reason, and that of an action is cut; see [`LONG_REASON`].
pub fn failure_reason(package: &str) -> String {
    format!("sg-why-{package}")
}

/// Why the last change of the running package has failed.
pub fn failed_modification(package: &str) -> String {
    format!("sg-modfail-{package}")
}

/// What is wrong with a package on this node although it runs. cmviewcl(8) shows it as a warning.
pub fn warning(package: &str) -> String {
    format!("sg-warn-{package}")
}

/// The attributes of a package that can outlast its halt, and so its deletion.
pub fn leftovers(package: &str) -> [String; 5] {
    [disabled, permit, failure_reason, failed_modification, warning].map(|name| name(package))
}
