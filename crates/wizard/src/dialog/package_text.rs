//! The screens about the package. Texts that the manual of HP shows are quoted from it.

/// Before the first question, on a member.
pub const MEMBER: &str = "This system is a member of a Serviceguard cluster. The cfengine configuration will be defined as a package \
for high availability unless you answer no to the question below. If you answer no, for the purposes of cfengine control, this \
machine will be treated as a single machine without failover capability for cfengine.\n\n\
If you accept the default answer of 'HA' to the question below, cfengine will be configured as a highly available Serviceguard \
package. This ensures that your cfengine master server is available as long as one of the cluster members that can run the \
package is also available.\n\n\
You will need a free IP address for this package and you must configure storage for the package before proceeding.\n";

/// Before the questions about the package.
pub const PACKAGE: &str = "\nConfiguring the csync Serviceguard package for a highly available cfengine master.\n\n\
The cfengine master server is being configured as a HA Serviceguard Package on this cluster.\n\n\
Please provide the following information for the package:\n";

pub const CONFIGURING: &str = "Configuring the \"csync\" Serviceguard package.";

pub const APPLYING: &str = "Applying the \"csync\" Serviceguard package configuration file. This will take a moment.";

pub const STARTING: &str = "Starting the \"csync\" Serviceguard package. This will take a few moments...";

pub fn started(host: &str) -> String {
    format!("The \"csync\" Serviceguard package has been started on {host}.")
}

/// A master on a single machine after the package was deleted.
pub fn taking_over(device: &str) -> String {
    format!("The package csync was the master of this cluster. Its policy and clients are imported from {device}.")
}

/// When a single master cannot take over the logs of the package.
pub fn logs_remain(device: &str, mount_point: &str, dir: &str, reason: &str) -> String {
    format!(
        "The logs of the package remain on {device}: {reason}. While it is mounted at {mount_point}, 'clog -D {dir}' searches them."
    )
}

/// After new keys that a member did not get.
pub fn member_without_keys(node: &str, why: &str) -> String {
    format!(
        "The member {node} did not receive the new keys: {why}. 'csync_dispatcher MEMBER_ADDED: {node}' installs them. \
         Until then, it cannot become the master."
    )
}

/// Before the package is made in a cluster without fencing.
pub fn unfenced(nodes: &[&str]) -> String {
    format!(
        "Warning: {} cannot be fenced. If such a member hangs, two members may write to the package's file system at \
         the same time and destroy it. Give each node a FENCE_AGENT first (cmclconf(5), cmapplyconf(8)).",
        nodes.join(", ")
    )
}
