//! Relocatable addresses: they move with a package from node to node.
//!
//! Each address that is added here gets a marker, a file that names its package. An address without a marker may be stationary: it
//! belongs to the node itself, and must not be removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;
use std::time::Duration;

use ipnetwork::IpNetwork;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

use super::state::StateDir;
use super::tool::{self, ToolError};
use crate::configuration::Configuration;
use dsau_base::sys::neighbour::{self, Ethernet};
use dsau_base::sys::{Paths, replace, wait};

/// How long the kernel may check that no other host has an IPv6 address. It takes up to two seconds.
const DAD_TIMEOUT: Duration = Duration::from_secs(6);

/// `IFA_F_DADFAILED` and `IFA_F_TENTATIVE` of rtnetlink(7), in /proc/net/if_inet6.
const DAD_FAILED: u32 = 0x08;
const TENTATIVE: u32 = 0x40;

/// ARPHRD_ETHER
const ETHERNET: u16 = 1;

/// The directory of the markers, each of which has the name of its address.
const MARKERS: &str = "/run/dsau/addresses";

/// Why an address was not added or removed. Control scripts look for the words "heartbeat IP" and "is not configured on the
/// subnet".
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// The text is no address of a subnet.
    #[error("'{0}' is not the address of a subnet")]
    Subnet(String),
    /// No interface that is up has an address in the subnet.
    #[error("no interface on this node is in the subnet {0}")]
    NoInterface(String),
    /// The address belongs to another network.
    #[error("{ip} is not in the subnet {subnet} of {interface}")]
    OtherNetwork {
        /// The address.
        ip: IpAddr,
        /// The subnet with its prefix.
        subnet: IpNetwork,
        /// The interface in this subnet.
        interface: String,
    },
    /// The address stays on a node, and is used by the cluster itself.
    #[error("{0} is a heartbeat IP or stationary IP address of a node and cannot be moved")]
    Heartbeat(IpAddr),
    /// It cannot be removed, because it is not there.
    #[error("{ip} is not configured on the subnet {subnet}")]
    NotConfigured {
        /// The address.
        ip: IpAddr,
        /// The subnet as it was given.
        subnet: String,
    },
    /// Another host has the address.
    #[error("{ip} is in use by another host{}", .owner.map_or_default(with_mac))]
    InUse {
        /// The address.
        ip: IpAddr,
        /// The hardware address of the host.
        owner: Option<[u8; 6]>,
    },
    /// Another package on this node has the address.
    #[error("{ip} is in use by package {package}")]
    OtherPackage {
        /// The address.
        ip: IpAddr,
        /// The package.
        package: String,
    },
    /// ip(8) failed.
    #[error("ip addr {verb} {ip}: {why}")]
    Command {
        /// add or del
        verb: &'static str,
        /// The address.
        ip: IpAddr,
        /// Its message.
        why: ToolError,
    },
    /// The system refused something.
    #[error("cannot change the addresses of this node: {0}")]
    System(#[from] io::Error),
}

fn with_mac(mac: [u8; 6]) -> String {
    let hex: Vec<String> = mac.iter().map(|byte| format!("{byte:02x}")).collect();
    format!(" ({})", hex.join(":"))
}

/// An interface that is in a subnet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// Its name.
    pub name: String,
    /// The subnet with its prefix.
    pub network: IpNetwork,
    ethernet: Option<Ethernet>,
}

/// An address of this node, as the kernel lists it.
#[derive(Clone, Debug)]
struct Configured {
    interface: String,
    ip: IpAddr,
    prefix: u8,
    up: bool,
}

/// Whether a prefix covers the whole address. Such an address is a network of its own, but not a subnet.
fn is_host_prefix(ip: IpAddr, prefix: u8) -> bool {
    prefix == if ip.is_ipv4() { 32 } else { 128 }
}

fn ip_of(storage: SockaddrStorage) -> Option<IpAddr> {
    match (storage.as_sockaddr_in(), storage.as_sockaddr_in6()) {
        (Some(v4), _) => Some(IpAddr::V4(v4.ip())),
        (_, Some(v6)) => Some(IpAddr::V6(v6.ip())),
        _ => None,
    }
}

fn configured() -> io::Result<Vec<Configured>> {
    let mut found = Vec::new();
    for entry in getifaddrs()? {
        let (Some(address), Some(mask)) = (entry.address.and_then(ip_of), entry.netmask.and_then(ip_of)) else {
            continue;
        };
        let Ok(prefix) = ipnetwork::ip_mask_to_prefix(mask) else {
            continue;
        };

        found.push(Configured {
            interface: entry.interface_name,
            ip: address,
            prefix,
            up: entry.flags.contains(InterfaceFlags::IFF_UP),
        });
    }
    Ok(found)
}

fn ethernet(interface: &str) -> io::Result<Option<Ethernet>> {
    Ok(getifaddrs()?
        .filter(|entry| entry.interface_name == interface)
        .filter_map(|entry| entry.address?.as_link_addr().copied())
        .find(|link| link.hatype() == ETHERNET)
        .and_then(|link| {
            Some(Ethernet {
                index: u32::try_from(link.ifindex()).ok()?,
                mac: link.addr()?,
            })
        }))
}

/// The interface that is in a subnet: `192.10.25.0`, `192.10.25.0/24`, `2001:db8::`, `2001:db8::/64`.
pub fn interface_of(subnet: &str) -> Result<Interface, AddressError> {
    let found = choose(subnet, &configured()?)?;
    Ok(Interface {
        ethernet: ethernet(&found.interface)?,
        name: found.interface,
        network: IpNetwork::new(found.ip, found.prefix).map_err(io::Error::other)?,
    })
}

/// The subnet that contains `ip`, among those of the interfaces that are up on this node.
pub fn network_with(ip: IpAddr) -> io::Result<Option<IpNetwork>> {
    let networks = configured()?.into_iter().filter(|have| have.up).filter_map(|have| {
        let network = IpNetwork::new(have.ip, have.prefix).ok()?;
        IpNetwork::new(network.network(), have.prefix).ok()
    });
    Ok(networks
        .filter(|network| !is_host_prefix(network.ip(), network.prefix()))
        .find(|network| network.contains(ip)))
}

/// Whether this node has an address.
pub fn is_here(ip: IpAddr) -> io::Result<bool> {
    Ok(configured()?.iter().any(|have| have.ip == ip))
}

/// All addresses of this node.
pub(super) fn all() -> BTreeSet<IpAddr> {
    configured().into_iter().flatten().map(|have| have.ip).collect()
}

/// Describes who has an address: this node, or another host of its network. Other hosts are found only for IPv4.
pub fn owner_of(ip: IpAddr) -> Result<Option<String>, AddressError> {
    if is_here(ip)? {
        return Ok(Some("this system".to_string()));
    }
    let Some(network) = network_with(ip)? else {
        return Ok(None);
    };
    let interface = interface_of(&network.to_string())?;
    let owner = match (ip, interface.ethernet) {
        (IpAddr::V4(ip), Some(ethernet)) => neighbour::owner_of(ethernet, ip)?,
        _ => None,
    };
    Ok(owner.map(|mac| format!("another host{}", with_mac(mac))))
}

/// The first of `addresses` that is in the subnet, and whose interface is up.
fn choose(subnet: &str, addresses: &[Configured]) -> Result<Configured, AddressError> {
    let wrong = || AddressError::Subnet(subnet.to_string());
    let (address, prefix) = match subnet.split_once('/') {
        Some((address, prefix)) => (address, Some(prefix.parse::<u8>().map_err(|_| wrong())?)),
        None => (subnet, None),
    };
    let address: IpAddr = address.parse().map_err(|_| wrong())?;
    let matches = |have: &&Configured| {
        let network = IpNetwork::new(have.ip, have.prefix).map(|network| network.network());
        have.up && network == Ok(address) && prefix.is_none_or(|prefix| prefix == have.prefix)
    };

    addresses
        .iter()
        .filter(|have| !is_host_prefix(have.ip, have.prefix))
        .find(matches)
        .cloned()
        .ok_or_else(|| AddressError::NoInterface(subnet.to_string()))
}

/// The file that says that an address was added here and may be removed again.
fn marker(paths: &Paths, ip: IpAddr) -> PathBuf {
    paths.at(MARKERS).join(ip.to_string())
}

/// Whether a node of the cluster uses the address for its heartbeat. If that node is down, no host answers for the address.
fn in_corosync_conf(paths: &Paths, ip: IpAddr) -> bool {
    let text = fs::read_to_string(paths.at("/etc/corosync/corosync.conf")).unwrap_or_default();
    text.lines()
        .filter_map(|line| line.trim().split_once(':'))
        .any(|(key, value)| key.starts_with("ring") && key.ends_with("_addr") && value.trim().parse() == Ok(ip))
}

/// Whether an address that is on this node belongs to the node itself. That is so if it is the first IPv4 address in its subnet, if the
/// cluster file lists it, or if the node has no other address in the subnet. Any other address was added by hand, and a package may take
/// it over. Without a cluster configuration, every address counts as stationary.
fn is_stationary(paths: &Paths, ip: IpAddr, interface: &Interface) -> io::Result<bool> {
    let Some(configuration) = Configuration::load(paths) else {
        return Ok(true);
    };
    let is_first = interface.network.ip() == ip && ip.is_ipv4();
    let is_listed = configuration.cluster.nodes.iter().any(|node| node.ips().contains(&ip));
    // The only address that the node has in a subnet is stationary too.
    let is_other_in_subnet = |have: &Configured| have.ip != ip && interface.network.contains(have.ip);
    Ok(is_first || is_listed || !configured()?.iter().any(is_other_in_subnet))
}

/// The addresses that were added here, each with the name of its package. The name is empty if the package is unknown.
pub(super) fn relocatable(paths: &Paths) -> BTreeMap<IpAddr, String> {
    let entries = fs::read_dir(paths.at(MARKERS)).into_iter().flatten().flatten();
    let read = |entry: fs::DirEntry| {
        let text = fs::read_to_string(entry.path()).ok()?;
        let package = Marked::read(&text).map_or("", |marked| marked.package);
        Some((entry.file_name().to_str()?.parse().ok()?, package.to_string()))
    };
    entries.filter_map(read).collect()
}

/// Whether `owner`, the package in the marker of an address, differs from `package` and is up here. False if either name is empty, which
/// means unknown.
fn is_of_other_package(paths: &Paths, owner: &str, package: &str) -> bool {
    let is_up = || matches!(StateDir::new(paths, owner).read(), Ok(Some(_)));
    !package.is_empty() && !owner.is_empty() && owner != package && is_up()
}

/// The content of a marker. Its lines are the interface, the package and the subnet; earlier versions wrote only the first.
struct Marked<'a> {
    package: &'a str,
    subnet: &'a str,
}

impl Marked<'_> {
    fn read(text: &str) -> Option<Marked<'_>> {
        let mut lines = text.lines();
        let _interface = lines.next()?;
        let package = lines.next()?;
        let subnet = lines.next()?;
        Some(Marked { package, subnet })
    }
}

/// How long a network that is being restarted may take until its own address is back.
const NETWORK_RESTART: Duration = Duration::from_secs(8);

/// Adds the missing addresses of a package again, and returns them.
///
/// # Errors
/// The first address that cannot be added, with the reason.
pub fn restore(paths: &Paths, package: &str) -> Result<Vec<IpAddr>, (IpAddr, AddressError)> {
    let mut restored = Vec::new();
    for ip in relocatable(paths).into_keys() {
        let text = fs::read_to_string(marker(paths, ip)).unwrap_or_default();
        let Some(marked) = Marked::read(&text) else {
            continue;
        };
        if marked.package != package || is_here(ip).unwrap_or(true) {
            continue;
        }
        let attempt = || add(paths, ip, marked.subnet, package);
        // While the network restarts, no interface is in the subnet. Only that error is worth another try.
        let is_final = |added: &Result<_, _>| !matches!(added, Err(AddressError::NoInterface(_)));
        let added = wait::poll(NETWORK_RESTART, Duration::from_millis(200), attempt, is_final);
        added.map_err(|error| (ip, error))?;
        restored.push(ip);
    }
    Ok(restored)
}

/// Adds a relocatable address to the interface that is in the subnet, and announces it. An address that an earlier call has added is
/// only announced again. `package` is the owner of the address, or empty if that is unknown.
pub fn add(paths: &Paths, ip: IpAddr, subnet: &str, package: &str) -> Result<Interface, AddressError> {
    let interface = interface_of(subnet)?;
    if !interface.network.contains(ip) {
        return Err(AddressError::OtherNetwork {
            ip,
            subnet: IpNetwork::new(interface.network.network(), interface.network.prefix())
                .map_err(io::Error::other)?,
            interface: interface.name,
        });
    }

    let marker = marker(paths, ip);
    let is_present = is_here(ip)?;
    let is_unmarked = is_present && !marker.exists();
    // An address of a node must not move. One that is here without a marker is taken over only by a known package, and only if it
    // is not stationary.
    if in_corosync_conf(paths, ip) || (is_unmarked && (package.is_empty() || is_stationary(paths, ip, &interface)?)) {
        return Err(AddressError::Heartbeat(ip));
    }

    let owner = relocatable(paths).remove(&ip).unwrap_or_default();
    if is_present && is_of_other_package(paths, &owner, package) {
        return Err(AddressError::OtherPackage { ip, package: owner });
    }
    // For IPv4, ARP shows whether another host has the address. For IPv6, the kernel checks that after it has been added.
    if !is_present
        && let IpAddr::V4(ip) = ip
        && let Some(ethernet) = interface.ethernet
        && let Some(owner) = neighbour::owner_of(ethernet, ip)?
    {
        return Err(AddressError::InUse {
            ip: ip.into(),
            owner: Some(owner),
        });
    }

    // The marker is written before the address is added, so that an added address never looks stationary. If the address is here already,
    // its marker is written only if the caller knows the package.
    if !is_present || !package.is_empty() {
        fs::create_dir_all(paths.at(MARKERS))?;
        let marked = format!("{}\n{package}\n{subnet}\n", interface.name);
        replace(&marker, marked.as_bytes(), 0o644)?;
    }
    if !is_present {
        let added = ip_addr("add", ip, &interface).and_then(|()| match ip {
            IpAddr::V6(six) => wait_for_dad(six).inspect_err(|_| drop(ip_addr("del", ip, &interface))),
            IpAddr::V4(_) => Ok(()),
        });
        if let Err(error) = added {
            let _ = fs::remove_file(&marker);
            return Err(error);
        }
    }

    match (ip, interface.ethernet) {
        (IpAddr::V4(ip), Some(ethernet)) => neighbour::announce(ethernet, ip)?,
        (IpAddr::V6(ip), Some(ethernet)) => neighbour::advertise(ethernet, ip)?,
        (_, None) => {}
    }
    Ok(interface)
}

/// Removes a relocatable address of `package`, which is empty if the caller does not know the package. An address that belongs to another
/// package counts as not configured.
pub fn remove(paths: &Paths, ip: IpAddr, subnet: &str, package: &str) -> Result<Interface, AddressError> {
    let not_configured = || AddressError::NotConfigured {
        ip,
        subnet: subnet.to_string(),
    };
    match relocatable(paths).get(&ip) {
        None if is_here(ip)? => Err(AddressError::Heartbeat(ip)),
        Some(owner) if is_of_other_package(paths, owner, package) => Err(not_configured()),
        _ => release(paths, ip)?.ok_or_else(not_configured),
    }
}

/// Removes an address that a package has added in any way. Returns the interface that had it.
pub(super) fn release(paths: &Paths, ip: IpAddr) -> Result<Option<Interface>, AddressError> {
    let mut removed_from = None;
    if let Some(have) = configured()?.into_iter().find(|have| have.ip == ip) {
        if in_corosync_conf(paths, ip) {
            return Err(AddressError::Heartbeat(ip));
        }
        let interface = Interface {
            ethernet: None,
            name: have.interface,
            network: IpNetwork::new(ip, have.prefix).map_err(io::Error::other)?,
        };
        ip_addr("del", ip, &interface)?;
        removed_from = Some(interface);
    }

    match fs::remove_file(marker(paths, ip)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(removed_from),
    }
}

fn ip_addr(verb: &'static str, ip: IpAddr, interface: &Interface) -> Result<(), AddressError> {
    let address = format!("{ip}/{}", interface.network.prefix());
    let mut args = vec!["ip", "addr", verb, &address, "dev", &interface.name];
    if verb == "add" && ip.is_ipv6() {
        // Connections that start here shall not come from an address that moves away.
        args.extend(["preferred_lft", "0"]);
    }
    tool::run(&args).map_err(|why| AddressError::Command { verb, ip, why })?;
    Ok(())
}

/// Waits for duplicate address detection (RFC 4862), by which the kernel makes sure that no other host has the address.
fn wait_for_dad(ip: Ipv6Addr) -> Result<(), AddressError> {
    // An address that is missing from the table counts as failed.
    let look = || fs::read_to_string("/proc/net/if_inet6").map(|table| dad_flags(&table, ip).unwrap_or(DAD_FAILED));
    // The detection goes on while the address is tentative and has not failed.
    let is_final =
        |flags: &io::Result<u32>| !matches!(flags, Ok(flags) if flags & (DAD_FAILED | TENTATIVE) == TENTATIVE);
    let flags = wait::poll(DAD_TIMEOUT, Duration::from_millis(20), look, is_final)?;
    if flags & DAD_FAILED != 0 {
        let ip = ip.into();
        return Err(AddressError::InUse { ip, owner: None });
    }
    if flags & TENTATIVE != 0 {
        let error = format!("no link: the kernel cannot detect whether another host has {ip}");
        return Err(io::Error::other(error).into());
    }
    Ok(())
}

/// The flags of an address in `table`, which is the text of /proc/net/if_inet6.
fn dad_flags(table: &str, ip: Ipv6Addr) -> Option<u32> {
    let wanted = format!("{:032x}", u128::from(ip));
    let row = table
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .find(|row| row.first() == Some(&wanted.as_str()))?;
    u32::from_str_radix(row.get(4)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn have(interface: &str, address: &str) -> Configured {
        let network: IpNetwork = address.parse().unwrap();
        Configured {
            interface: interface.to_string(),
            ip: network.ip(),
            prefix: network.prefix(),
            up: true,
        }
    }

    #[test]
    fn subnet_selects_the_interface() {
        let mut all = vec![
            have("lo", "192.10.25.0/32"),
            have("eth0", "10.0.0.1/8"),
            have("eth1", "192.10.25.1/24"),
            have("eth2", "2001:db8::7/64"),
        ];
        let found = |subnet: &str, all: &[Configured]| choose(subnet, all).map(|have| have.interface).ok();
        assert_eq!(found("192.10.25.0", &all).unwrap(), "eth1");
        assert_eq!(found("192.10.25.0/24", &all).unwrap(), "eth1");
        assert_eq!(found("2001:db8::", &all).unwrap(), "eth2");
        assert_eq!(found("192.10.25.0/25", &all), None);
        assert_eq!(found("192.10.25.1", &all), None);
        all[2].up = false;
        assert_eq!(found("192.10.25.0", &all), None);
        assert!(matches!(choose("lan0", &all), Err(AddressError::Subnet(_))));
    }

    #[test]
    fn heartbeat_addresses_of_the_cluster_are_known() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::under(root.path());
        fs::create_dir_all(paths.at("/etc/corosync")).unwrap();
        let conf = "nodelist {\n  node {\n    ring0_addr: 10.0.0.1\n    ring1_addr: 2001:db8::1\n  }\n}\n";
        fs::write(paths.at("/etc/corosync/corosync.conf"), conf).unwrap();
        assert!(in_corosync_conf(&paths, "10.0.0.1".parse().unwrap()));
        assert!(in_corosync_conf(&paths, "2001:db8:0::1".parse().unwrap()));
        assert!(!in_corosync_conf(&paths, "10.0.0.2".parse().unwrap()));
    }

    #[test]
    fn duplicate_address_flags_are_read() {
        let table = "20010db8000000000000000000000001 02 40 00 c8     eth0\nfe800000000000000000000000000001 02 40 20 80 eth0\n";
        assert_eq!(dad_flags(table, "2001:db8::1".parse().unwrap()), Some(0xc8));
        assert_eq!(dad_flags(table, "2001:db8::2".parse().unwrap()), None);
    }
}
