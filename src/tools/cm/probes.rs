//! Serviceguard's options for probes of disks and networks.

use dsau_cluster::control::{ControlError, check_interfaces, check_reach};
use dsau_cluster::model::ClusterConfig;
use dsau_cluster::node::ClusterNodes;
use dsau_cluster::node::protocol::NodeInfo;

// A doc comment on these would replace the one of the tool.

#[derive(clap::Args)]
pub(super) struct DiskProbe {
    /// Accepted for compatibility; it has no effect
    #[arg(short = 'k', visible_short_alias = 'K')]
    _skip: bool,
}

#[derive(clap::Args)]
pub(super) struct NetworkProbe {
    /// 'local' checks the addresses of each node, 'full' also that the nodes reach each other
    #[arg(short = 'w', value_name = "PROBE", value_parser = ["none", "local", "full"])]
    probe: Option<String>,
}

impl NetworkProbe {
    /// With `local`, checks the addresses of each node; with `full`, also that the nodes reach each other.
    pub fn check(&self, nodes: &ClusterNodes, infos: &[NodeInfo], cluster: &ClusterConfig) -> Result<(), ControlError> {
        let probe = self.probe.as_deref().unwrap_or("none");
        if probe != "none" {
            check_interfaces(nodes, infos, cluster)?;
        }
        if probe == "full"
            && let Some(error) = check_reach(nodes, cluster).into_iter().next()
        {
            return Err(error.into());
        }
        Ok(())
    }
}
