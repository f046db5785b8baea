//! Names and addresses of the master and its clients.

use std::collections::BTreeSet;
use std::net::IpAddr;

use dsau_base::hosts::{HostName, kernel_host_name};
use dsau_base::sys::names::{is_reachable_by_others, source_address};
use dsau_base::text::same_host;

/// A resolved host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResolvedHost {
    /// In lower case: fully qualified if the host has such a name, otherwise a short name or an address.
    pub name: String,
    /// Without loopback and link-local addresses. Never empty if it comes from [`find`]; a client that only ssh can find has none.
    pub addresses: Vec<IpAddr>,
}

impl ResolvedHost {
    /// The name without the domain.
    pub fn short(&self) -> &str {
        HostName::new(&self.name).short()
    }

    /// Returns this system with its addresses reordered: those from which it reaches `other` come first.
    pub fn seen_from(&self, other: &ResolvedHost, names: &dyn NameService) -> ResolvedHost {
        let sources: Vec<_> = other
            .addresses
            .iter()
            .filter_map(|address| names.source_address(*address))
            .collect();
        let mut own = self.clone();
        // `false` sorts first, and the sort is stable.
        own.addresses.sort_by_key(|address| !sources.contains(address));
        own
    }

    /// Whether two systems that share no address could be confused, because their names are equal or one is the other without its domain.
    pub(crate) fn is_mistakable_for(&self, other: &ResolvedHost) -> bool {
        HostName::new(&self.name).is_alike(&other.name)
            && !self.addresses.iter().any(|address| other.addresses.contains(address))
    }

    /// The part after the first dot.
    pub fn domain(&self) -> &str {
        domain_of(&self.name).unwrap_or_default()
    }
}

fn domain_of(name: &str) -> Option<&str> {
    if is_name(name) {
        HostName::new(name).domain()
    } else {
        None
    }
}

/// Why a name cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NameError {
    /// Not a valid host name.
    #[error("'{0}' is not a valid host name")]
    Form(String),
    /// The name service does not know the name.
    #[error("the name {0} does not resolve")]
    Unknown(String),
    /// The name of a cluster member has no domain.
    #[error("the system {0} has no fully qualified name")]
    Unqualified(String),
    /// The name has only loopback addresses.
    #[error("the name {0} resolves only to loopback addresses")]
    Loopback(String),
    /// Several known hosts have this short name.
    #[error("{name} is the short name of several hosts ({}): use the full name", .hosts.join(", "))]
    Ambiguous { name: String, hosts: Vec<String> },
    /// A client has the short name of the master, and one of the two has no domain.
    #[error("{client} has the same short name as the master server {master}, so both need fully qualified names")]
    LikeMaster { client: String, master: String },
    /// A listed client has this address or had it last, but another machine may have it now.
    #[error("{address} may be the client {}: use that name, or remove that client first if this is another machine", .clients.join(" or "))]
    MaybeClient { address: String, clients: Vec<String> },
    /// A new name has the address under which a client is listed.
    #[error(
        "{name} has the address of the client {client}: run 'csync_wizard --rename {client} {name}', or remove that client first if this is another machine"
    )]
    ListedByAddress { name: String, client: String },
    /// One name was given with two ssh ports.
    #[error(
        "{0} is named with two ports: give each machine a name of its own, with Host, HostName and Port in root's ssh_config"
    )]
    TwoPorts(String),
    /// This system has no host name.
    #[error("this system has no host name")]
    Nameless,
}

/// Resolves names.
pub trait NameService {
    /// The name of this system, as hostname(1) prints it.
    fn own(&self) -> Option<String>;

    /// The canonical name of a host.
    fn canonical(&self, name: &str) -> Option<String>;

    /// The addresses of a host.
    fn addresses(&self, name: &str) -> Vec<IpAddr>;

    /// The name of an address.
    fn name_of(&self, _address: IpAddr) -> Option<String> {
        None
    }

    /// The address from which this system connects to another one.
    fn source_address(&self, _to: IpAddr) -> Option<IpAddr> {
        None
    }

    /// The addresses of the interfaces of this system, without loopback and link-local ones.
    fn interfaces(&self) -> Vec<IpAddr>;
}

/// The resolver of the C library, nsswitch.conf(5).
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemNameService;

impl NameService for SystemNameService {
    fn own(&self) -> Option<String> {
        Some(kernel_host_name()).filter(|name| !name.is_empty())
    }

    fn canonical(&self, name: &str) -> Option<String> {
        dsau_base::sys::names::canonical_name(name)
    }

    fn addresses(&self, name: &str) -> Vec<IpAddr> {
        dsau_base::sys::names::addresses_of(name)
    }

    fn name_of(&self, address: IpAddr) -> Option<String> {
        dsau_base::sys::names::name_of(address)
    }

    fn source_address(&self, to: IpAddr) -> Option<IpAddr> {
        source_address(to)
    }

    fn interfaces(&self) -> Vec<IpAddr> {
        let Ok(list) = nix::ifaddrs::getifaddrs() else {
            return Vec::new();
        };
        let addresses = list.filter_map(|interface| {
            let address = interface.address?;
            if let Some(v4) = address.as_sockaddr_in() {
                return Some(IpAddr::V4(v4.ip()));
            }
            address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip()))
        });
        unique(addresses.filter(|address| is_reachable_by_others(*address)))
    }
}

/// Removes duplicates and keeps the order.
fn unique(addresses: impl Iterator<Item = IpAddr>) -> Vec<IpAddr> {
    let mut seen = BTreeSet::new();
    addresses.filter(|address| seen.insert(*address)).collect()
}

/// Whether a word is a host name that is safe in file names, policies and arguments of ssh.
pub fn is_name(name: &str) -> bool {
    let label = |label: &str| {
        !label.is_empty()
            && label.len() <= 63
            && !label.starts_with('-')
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    name.len() <= 253 && name.split('.').all(label) && name.parse::<IpAddr>().is_err()
}

/// Resolves a host by any of its names, or by an address. `own`: the host is this system, whose name may resolve to a loopback address;
/// the addresses of its interfaces are used then.
pub fn find(names: &dyn NameService, name: &str, own: bool) -> Result<ResolvedHost, NameError> {
    let name = name.trim_end_matches('.');
    if let Ok(address) = name.parse::<IpAddr>().map(|address| address.to_canonical()) {
        return match address {
            _ if address.is_loopback() => Err(NameError::Loopback(name.to_string())),
            _ if address.is_unspecified() || address.is_multicast() => Err(NameError::Form(name.to_string())),
            _ => Ok(ResolvedHost {
                name: address.to_string(),
                addresses: vec![address],
            }),
        };
    }

    if !is_name(name) {
        return Err(NameError::Form(name.chars().take(80).collect()));
    }

    let found = names.addresses(name);
    let is_own_name = || own && names.own().is_some_and(|own_name| same_host(&own_name, name));
    if found.is_empty() && !is_own_name() {
        return Err(NameError::Unknown(name.to_string()));
    }

    // The canonical name is preferred to the given one, but only if it has a domain.
    let full = [names.canonical(name), Some(name.to_string())]
        .into_iter()
        .flatten()
        .map(|name| name.trim_end_matches('.').to_ascii_lowercase())
        .find(|name| domain_of(name).is_some())
        .unwrap_or_else(|| name.to_ascii_lowercase());
    let reachable = found.into_iter().filter(|address| is_reachable_by_others(*address));
    let mut addresses = unique(reachable);
    if addresses.is_empty() && own {
        addresses = names.interfaces();
    }
    if addresses.is_empty() {
        return Err(NameError::Loopback(full));
    }
    Ok(ResolvedHost { name: full, addresses })
}

/// As [`find`], but the name must have a domain, as that of a cluster member must.
pub fn find_qualified(names: &dyn NameService, name: &str, own: bool) -> Result<ResolvedHost, NameError> {
    let host = find(names, name, own)?;
    if domain_of(&host.name).is_none() {
        return Err(NameError::Unqualified(name.to_string()));
    }
    Ok(host)
}

/// Fails if `name` is not one of the known hosts, but the short name of several.
pub(crate) fn refuse_ambiguous<'a>(name: &str, known: impl IntoIterator<Item = &'a String>) -> Result<(), NameError> {
    let hosts: BTreeSet<String> = known
        .into_iter()
        .filter(|host| same_host(HostName::new(host).short(), name))
        .map(|host| host.to_ascii_lowercase())
        .collect();
    if hosts.len() < 2 || hosts.iter().any(|host| same_host(host, name)) {
        return Ok(());
    }
    Err(NameError::Ambiguous {
        name: name.to_string(),
        hosts: hosts.into_iter().collect(),
    })
}

/// The value of `domain_list` in cfservd.conf: `*.` and the domain of each host, or the host if it has none, without duplicates.
pub fn domain_list<'a>(hosts: impl IntoIterator<Item = &'a str>) -> String {
    let mut list: Vec<String> = Vec::new();
    for host in hosts {
        let pattern = domain_of(host).map_or(host.to_string(), |domain| format!("*.{domain}"));
        let pattern = pattern.to_ascii_lowercase();
        // A host that is called `any` is left out, because as a pattern that name would mean every host.
        if !list.contains(&pattern) && pattern != "any" {
            list.push(pattern);
        }
    }
    list.join(",")
}

/// The unqualified name of this system, as the cluster uses it.
pub(crate) fn own_short_name(names: &dyn NameService) -> Result<String, NameError> {
    let own = own_name(names)?;
    Ok(HostName::new(&own).short().to_string())
}

pub(crate) fn own_name(names: &dyn NameService) -> Result<String, NameError> {
    names.own().ok_or(NameError::Nameless)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_list_has_no_duplicates() {
        let list = domain_list(["m.abc.xyz.com", "c1.cde.xyz.com", "c2.ABC.xyz.com", "box", "10.0.0.1"]);
        assert_eq!(list, "*.abc.xyz.com,*.cde.xyz.com,box,10.0.0.1");
    }

    #[test]
    fn unsafe_names_are_refused() {
        for bad in [
            "",
            "-oProxyCommand=x",
            "a b",
            "a/b",
            "10.0.0.1",
            "a..b",
            "a;b",
            "$(x)",
            "::1",
        ] {
            assert!(!is_name(bad), "{bad}");
        }
        assert!(is_name("web-1.example.com"));
    }

    struct Fake;
    impl NameService for Fake {
        fn own(&self) -> Option<String> {
            Some("m".into())
        }
        fn canonical(&self, name: &str) -> Option<String> {
            (name == "m").then(|| "M.Example.com".into())
        }
        fn addresses(&self, name: &str) -> Vec<IpAddr> {
            match name {
                "gone" => vec![],
                _ => vec!["127.0.1.1".parse().unwrap()],
            }
        }
        fn interfaces(&self) -> Vec<IpAddr> {
            vec!["10.0.0.1".parse().unwrap()]
        }
    }

    #[test]
    fn master_with_loopback_name_uses_interface_addresses() {
        let host = find(&Fake, "m", true).unwrap();
        assert_eq!(host.name, "m.example.com");
        assert_eq!(host.addresses, ["10.0.0.1".parse::<IpAddr>().unwrap()]);
        assert!(matches!(find(&Fake, "m", false), Err(NameError::Loopback(_))));
        assert_eq!(find(&Fake, "x", true).unwrap().name, "x");
        assert!(matches!(
            find_qualified(&Fake, "x", true),
            Err(NameError::Unqualified(_))
        ));
        assert!(matches!(find(&Fake, "gone", false), Err(NameError::Unknown(_))));
    }

    #[test]
    fn shared_short_name_is_refused() {
        let known = ["web.dc1", "web.dc2", "db.dc1", "DB.dc1", "box", "box.dc2"].map(String::from);
        for name in ["web.dc2", "db", "box", "unknown"] {
            assert!(refuse_ambiguous(name, &known).is_ok(), "{name}");
        }
        assert_eq!(
            refuse_ambiguous("WEB", &known).unwrap_err().to_string(),
            "WEB is the short name of several hosts (web.dc1, web.dc2): use the full name"
        );
    }
}
