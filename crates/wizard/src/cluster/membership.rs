//! The cluster that this system is a member of. "The package" is `csync`, the service as which the master moves between the members.

use std::net::IpAddr;

use dsau_base::hosts::{HostName, ThisMachine};
use dsau_base::sys::Paths;
use dsau_base::text::same_host;
use dsau_cluster::applied::Applied;
use dsau_cluster::configuration::Configuration;
use dsau_cluster::engine::EngineState;
use dsau_cluster::engine::running_on;
use dsau_cluster::files::unfenced_nodes;
use dsau_cluster::model::{ClusterConfig, Node};
use ipnetwork::IpNetwork;

use crate::error::ClusterError;
use crate::names::{self, NameService, ResolvedHost};
use crate::site::current_config::CurrentConfig;
use crate::site::package_settings::{PACKAGE, PackageSettings};
use crate::this_node::ClusterHost;

/// The configured cluster.
pub(crate) struct Cluster {
    config: ClusterConfig,
    packages: Vec<String>,
    /// The unqualified name of this node.
    pub(crate) here: String,
}

/// The package and where it runs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PackageState {
    /// Not configured.
    Absent,
    /// It runs on this system.
    Here,
    /// It runs on another member.
    On(String),
    /// It is configured, and runs nowhere.
    Halted,
}

impl Cluster {
    /// `None`: this system is not configured in a cluster.
    pub fn find(paths: &Paths, names: &dyn NameService) -> Result<Option<Self>, ClusterError> {
        let applied = Applied::read(&paths.at("/etc/cmcluster/cmclconfig"))
            .map_err(|error| ClusterError::Configuration(error.to_string()))?;
        let Some(applied) = applied else {
            return Ok(None);
        };

        let Configuration { cluster, packages } = Configuration::read(&applied).map_err(|problems| {
            let first = problems.into_iter().next().map(|problem| problem.message);
            ClusterError::Configuration(first.unwrap_or_default())
        })?;

        let own = names.own().unwrap_or_default();
        Ok(Some(Cluster {
            here: HostName::new(&own).short().to_string(),
            packages: packages.iter().map(|package| package.name.to_string()).collect(),
            config: cluster,
        }))
    }

    /// The names of all members.
    pub fn node_names(&self) -> impl Iterator<Item = &str> {
        self.config.nodes.iter().map(|node| node.name.as_str())
    }

    /// The members that cannot be fenced.
    pub(crate) fn unfenced(&self) -> Vec<&str> {
        unfenced_nodes(&self.config)
    }

    /// The members without this one.
    pub(crate) fn others(&self) -> Vec<ResolvedHost> {
        self.config
            .nodes
            .iter()
            .filter(|node| *node.name != self.here)
            .map(|node| ResolvedHost {
                name: node.name.to_string(),
                addresses: node.addresses().map(|(_, address)| address.ip.value).collect(),
            })
            .collect()
    }

    /// The addresses of all members.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.config
            .nodes
            .iter()
            .flat_map(|node| node.addresses().map(|(_, address)| address.ip.value))
    }

    /// Whether the package is configured.
    pub(crate) fn has_package(&self) -> bool {
        self.packages.iter().any(|name| name == PACKAGE)
    }

    /// Whether this name, with or without a domain, is that of a member.
    pub fn has(&self, names: &dyn NameService, name: &str) -> bool {
        self.node_named(names, name).is_some()
    }

    /// Whether this name is that of this member.
    pub fn is_here(&self, names: &dyn NameService, name: &str) -> bool {
        self.node_named(names, name) == Some(self.here.as_str())
    }

    /// The member that a name means. The same short name is not enough: `node1.other.example` means the member `node1` only if that host
    /// has one of the member's addresses, or has the key that all members of a master share.
    fn node_named(&self, names: &dyn NameService, name: &str) -> Option<&str> {
        let name = HostName::new(name);
        let node = self
            .config
            .nodes
            .iter()
            .find(|node| same_host(&node.name, name.short()))?;
        let is_here = *node.name == self.here;
        let full = names::find(names, &node.name, is_here).map_or_else(|_| node.name.to_string(), |host| host.name);
        let mut addresses = names.addresses(&full);
        addresses.extend(node.addresses().map(|(_, address)| address.ip.value));
        if is_here {
            addresses.extend(names.interfaces());
        }

        let machine = ThisMachine {
            name: full,
            addresses,
            has_own_key: Some(dsau_master::names::has_own_key),
        };
        name.is_machine(&machine, &|name| names.addresses(name))
            .then_some(node.name.as_str())
    }

    fn state(&self, host: &dyn ClusterHost) -> Result<EngineState, ClusterError> {
        host.state().map_err(|error| ClusterError::NotRunning {
            name: self.config.name.to_string(),
            why: error.to_string(),
        })
    }

    /// Whether and where the package runs.
    pub(crate) fn package(&self, host: &dyn ClusterHost) -> Result<PackageState, ClusterError> {
        if self.has_package() {
            Ok(self.package_in(&self.state(host)?))
        } else {
            Ok(PackageState::Absent)
        }
    }

    fn package_in(&self, state: &EngineState) -> PackageState {
        match running_on(state, PACKAGE).into_iter().next() {
            _ if !self.has_package() => PackageState::Absent,
            None => PackageState::Halted,
            Some(node) if node == self.here => PackageState::Here,
            Some(node) => PackageState::On(node),
        }
    }

    /// Whether a member is up, as the others see it.
    pub(crate) fn is_up(&self, host: &dyn ClusterHost, node: &str) -> Result<bool, ClusterError> {
        let state = self.state(host)?;
        Ok(state.node(node).is_some_and(|node| node.online))
    }

    /// Fails if a member is down.
    pub(crate) fn all_up(&self, host: &dyn ClusterHost) -> Result<(), ClusterError> {
        self.all_up_in(&self.state(host)?)
    }

    fn all_up_in(&self, state: &EngineState) -> Result<(), ClusterError> {
        let up = |name: &str| state.node(name).is_some_and(|node| node.online);
        let down: Vec<String> = self.node_names().filter(|name| !up(name)).map(String::from).collect();
        if down.is_empty() {
            Ok(())
        } else {
            Err(ClusterError::NodesDown(down))
        }
    }

    /// Checks that all members are up, and that the package can be made or runs here.
    pub(crate) fn ready(&self, host: &dyn ClusterHost) -> Result<PackageState, ClusterError> {
        self.ready_in(&self.state(host)?)
    }

    fn ready_in(&self, state: &EngineState) -> Result<PackageState, ClusterError> {
        match self.package_in(state) {
            // This comes first: if the package runs elsewhere, the wizard must run there, whether or not all members are up.
            PackageState::On(node) => return Err(ClusterError::RunsOn(node)),
            PackageState::Halted => return Err(ClusterError::Halted),
            PackageState::Absent | PackageState::Here => {}
        }
        self.all_up_in(state)?;
        if self.has_package() {
            Ok(PackageState::Here)
        } else if self.packages.len() >= self.config.max_packages as usize {
            Err(ClusterError::Full(self.config.max_packages))
        } else {
            Ok(PackageState::Absent)
        }
    }

    /// The subnet of this node that contains `ip`. Fails unless a member's address in the cluster is in that subnet too.
    pub(crate) fn subnet_of(&self, host: &dyn ClusterHost, ip: IpAddr) -> Result<IpNetwork, ClusterError> {
        host.network_with(ip)
            .filter(|network| self.addresses().any(|own| network.contains(own)))
            .ok_or(ClusterError::NoSubnet(ip))
    }

    /// Whether there is a subnet that all members are in, as far as this node can tell.
    pub(crate) fn has_common_subnet(&self, host: &dyn ClusterHost) -> bool {
        let Some(own) = self.config.node(&self.here) else {
            return true;
        };
        let in_network =
            |network: &IpNetwork, node: &Node| node.addresses().any(|(_, address)| network.contains(address.ip.value));
        let mut networks = own
            .addresses()
            .filter_map(|(_, address)| host.network_with(address.ip.value))
            .peekable();
        // If this node knows none of its networks, it cannot tell, and assumes that there is one.
        networks.peek().is_none()
            || networks.any(|network| self.config.nodes.iter().all(|node| in_network(&network, node)))
    }

    /// Checks that nobody has the address.
    pub(crate) fn check_free(&self, host: &dyn ClusterHost, ip: IpAddr) -> Result<(), ClusterError> {
        let has_address = |node: &&Node| node.addresses().any(|(_, address)| address.ip.value == ip);
        let member = self
            .config
            .nodes
            .iter()
            .find(has_address)
            .map(|node| node.name.to_string());
        match member.or_else(|| host.owner_of(ip)) {
            Some(by) => Err(ClusterError::AddressInUse { address: ip, by }),
            None => Ok(()),
        }
    }
}

/// If the master runs as the package, adds the addresses of all members to `master`. Clients must accept them all, because any member can
/// run `cfrun`, and all members have the same key.
pub(crate) fn master_with_nodes(paths: &Paths, names: &dyn NameService, mut master: ResolvedHost) -> ResolvedHost {
    let package = PackageSettings::installed(paths).filter(|package| master.addresses.contains(&package.address));
    if package.is_some()
        && let Ok(Some(cluster)) = Cluster::find(paths, names)
    {
        for address in cluster.addresses() {
            if !master.addresses.contains(&address) {
                master.addresses.push(address);
            }
        }
    }
    master
}

/// The master that runs here as the package, as its policy names it.
pub fn package_master(paths: &Paths, names: &dyn NameService) -> Option<ResolvedHost> {
    let name = CurrentConfig::read(paths).ok()?.policy_host?;
    let package = PackageSettings::installed(paths)?;
    let master = ResolvedHost {
        name,
        addresses: vec![package.address],
    };
    Some(master_with_nodes(paths, names, master))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_cluster::engine::{EngineNode, Resource};

    fn cluster(packages: &[&str]) -> Cluster {
        let mut config = ClusterConfig::new("c".to_string());
        config.max_packages = 2;
        config.nodes = ["n1", "n2"].map(|name| Node::new(name.to_string())).into();
        Cluster {
            config,
            packages: packages.iter().map(|name| name.to_string()).collect(),
            here: "n1".to_string(),
        }
    }

    fn state(up: &[&str], owner: Option<&str>) -> EngineState {
        let node = |name: &&str| EngineNode {
            name: name.to_string(),
            online: true,
            ..EngineNode::default()
        };
        let package = Resource {
            id: PACKAGE.to_string(),
            nodes: owner.into_iter().map(String::from).collect(),
            ..Resource::default()
        };
        EngineState {
            nodes: up.iter().map(node).collect(),
            resources: vec![package],
            ..EngineState::default()
        }
    }

    #[test]
    fn package_needs_all_members_and_room() {
        let all = ["n1", "n2"];
        let ready_in = |packages: &[&str], state| cluster(packages).ready_in(&state);
        assert_eq!(ready_in(&["a"], state(&all, None)).unwrap(), PackageState::Absent);
        let error = ready_in(&[], state(&["n1"], None)).unwrap_err();
        assert!(matches!(error, ClusterError::NodesDown(nodes) if nodes == ["n2"]));
        assert!(matches!(
            ready_in(&["a", "b"], state(&all, None)),
            Err(ClusterError::Full(2))
        ));
        assert_eq!(
            ready_in(&[PACKAGE], state(&all, Some("n1"))).unwrap(),
            PackageState::Here
        );
        assert!(matches!(
            ready_in(&[PACKAGE], state(&all, Some("n2"))),
            Err(ClusterError::RunsOn(_))
        ));
        assert!(matches!(
            ready_in(&[PACKAGE], state(&all, None)),
            Err(ClusterError::Halted)
        ));
    }
}
