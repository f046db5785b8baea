//! Whether other machines can reach the cfservd of each node. A node cannot tell that of itself, so the nodes try each other.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use dsau_base::diag::plain;
use dsau_cluster::model::{ClusterConfig, PackageConfig};
use dsau_cluster::troubles::Trouble;
use dsau_transfer::sync;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// The address of each node's cfservd, by the name of the node.
pub(super) type Targets = BTreeMap<String, SocketAddr>;
/// Why a node cannot be reached, by the name of that node.
pub(super) type Failures = BTreeMap<String, String>;

/// Where to try the cfservd of each selected node of the package. A node may have several addresses. The one that matters is in a subnet
/// of the package, because clients reach the package there.
pub(super) fn targets(cluster: &ClusterConfig, package: &PackageConfig, is_selected: impl Fn(&str) -> bool) -> Targets {
    let is_public = |ip: &&IpAddr| package.subnets.iter().any(|subnet| subnet.may_contain(**ip));
    let target = |name: &str| {
        let addresses = cluster.node(name)?.ips();
        let address = match addresses.iter().find(is_public) {
            Some(address) => SocketAddr::new(*address, sync::port()),
            // The cluster file has no address in that subnet. A push finds the node by its name, so the name is resolved here too.
            None => *sync::resolve(name, sync::port())
                .ok()?
                .iter()
                .find(|address| !address.ip().is_loopback())?,
        };
        Some((name.to_string(), address))
    };

    package
        .nodes_in(cluster)
        .into_iter()
        .filter(|name| is_selected(name))
        .filter_map(target)
        .collect()
}

/// Connects to all nodes but `here`, side by side.
pub(super) fn probe(targets: &Targets, here: &str) -> Failures {
    thread::scope(|scope| {
        let attempts: Vec<_> = targets
            .iter()
            .filter(|(node, _)| *node != here)
            .map(|(node, address)| {
                (
                    node,
                    scope.spawn(|| TcpStream::connect_timeout(address, CONNECT_TIMEOUT)),
                )
            })
            .collect();

        let mut failures = Failures::new();
        for (node, attempt) in attempts {
            if let Ok(Err(error)) = attempt.join() {
                failures.insert(node.clone(), plain(&error.to_string()));
            }
        }
        failures
    })
}

/// One warning for each node that some other node cannot reach. `results` has the failures that each probing node (the
/// *witness*) has found.
pub(super) fn troubles(package: &str, targets: &Targets, results: &BTreeMap<&str, &Failures>) -> Vec<Trouble> {
    let trouble = |(node, address): (&String, &SocketAddr)| {
        let (witness, cause) = results
            .iter()
            .find_map(|(witness, failures)| Some((witness, failures.get(node)?)))?;
        let port = address.port();
        let why = format!(
            "its port {port} at {} cannot be reached from {witness}: {cause}",
            address.ip()
        );
        let hint = format!("open port {port}/tcp in the firewall of {node}, for the clients and the other nodes");
        Some(Trouble {
            is_advisory: true,
            ..Trouble::not_ready(node, package, &why, &hint)
        })
    };
    targets.iter().filter_map(trouble).collect()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn closed_port_is_found_by_the_other_nodes() {
        let open = TcpListener::bind("127.0.0.1:0").unwrap();
        let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let targets = Targets::from([("n1".into(), open.local_addr().unwrap()), ("n2".into(), closed)]);
        assert_eq!(probe(&targets, "n2"), Failures::new());

        let failures = probe(&targets, "n1");
        let found = troubles("csync", &targets, &[("n1", &failures), ("n3", &failures)].into());
        assert!(found.len() == 1 && found[0].is_about("n2", "csync"), "{found:?}");
    }
}
