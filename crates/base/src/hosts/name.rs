//! The name of a host: its parts, its classes, and whether it means this machine.

use std::net::IpAddr;

use crate::sys::names::{addresses_of, canonical_name, interface_addresses};
use crate::text::{canonify, same_host};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameKind {
    Short,
    Full,
    Address,
}

/// A short name, a full name or an address, as somebody wrote it.
#[derive(Clone, Copy, Debug)]
pub struct HostName<'a>(&'a str);

/// What this machine knows about itself.
#[derive(Clone, Debug, Default)]
pub struct ThisMachine {
    /// Fully qualified, if a domain is known.
    pub name: String,
    /// The addresses of its interfaces. Loopback addresses need not be among them.
    pub addresses: Vec<IpAddr>,
    /// Lets a master recognize itself by its key, which also works behind NAT and without DNS.
    pub has_own_key: Option<KeyTest>,
}

/// Whether the key that is pinned for a name or its addresses is that of this machine. `None`: no key is pinned.
pub type KeyTest = fn(&str, &[IpAddr]) -> Option<bool>;

/// The name that hostname(1) prints. It is empty if the kernel has none.
pub fn kernel_host_name() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into()
}

impl<'a> HostName<'a> {
    pub fn new(name: &'a str) -> Self {
        HostName(name)
    }

    /// The kind of the name in a host list. A name whose last label is a number or a range of numbers counts as an address there. It thus
    /// has no short name, and `n1` never selects `n1.[1-4]`.
    pub(super) fn kind(self) -> NameKind {
        let is_numeric = |label: &str| label.bytes().all(|b| b.is_ascii_digit() || b"[],-/".contains(&b));
        match self.0.trim_end_matches('.').rsplit_once('.') {
            _ if self.0.contains(':') => NameKind::Address,
            Some((_, last)) if is_numeric(last) => NameKind::Address,
            Some(_) => NameKind::Full,
            None => NameKind::Short,
        }
    }

    /// The shortest spelling that selects this host in a host list.
    pub(super) fn short_in_list(self) -> &'a str {
        if self.kind() == NameKind::Address {
            self.0
        } else {
            self.short()
        }
    }

    /// The first label and the rest. An address has no parts.
    fn parts(self) -> Option<(&'a str, &'a str)> {
        let is_address = self.0.contains(':') || self.0.bytes().all(|b| b.is_ascii_digit() || b == b'.');
        if is_address { None } else { self.0.split_once('.') }
    }

    /// The name without its domain. An address stays whole.
    pub fn short(self) -> &'a str {
        self.parts().map_or(self.0, |(label, _)| label)
    }

    /// The part after the first dot. A short name and an address have none.
    pub fn domain(self) -> Option<&'a str> {
        self.parts()
            .map(|(_, domain)| domain)
            .filter(|domain| !domain.is_empty())
    }

    /// Whether two names are equal apart from case and a final dot, or one is the other without its domain. Names in two domains are
    /// not alike, and an empty name is like no other. Names that are alike may still be two machines; see [`HostName::is_same_host`].
    pub fn is_alike(self, other: &str) -> bool {
        !self.0.is_empty()
            && (same_host(self.0, other)
                || same_host(self.short(), other)
                || same_host(self.0, HostName(other).short()))
    }

    /// Whether two names are alike, and not known to be two machines. For example, `admin` and `admin.dc2` are alike, but they are two
    /// machines if `admin` resolves to `admin.dc1` from here. The resolver is asked only about such a pair of a short and a full name.
    pub fn is_same_host(self, other: &str) -> bool {
        if !self.is_alike(other) {
            return false;
        }
        let full = if self.domain().is_some() { self } else { HostName(other) };
        if same_host(self.0, other) {
            return true;
        }

        // One name is short and the other full. If the short one leads to no known machine, nothing tells them apart.
        let Some(machine) = machine_called(full.short()) else {
            return true;
        };
        // A full name that does not resolve may be that of a retired machine with the same short name. So the full name must be the name of
        // `machine`, or have addresses.
        let is_known = same_host(full.0, &machine.name) || !addresses_of(full.0).is_empty();
        is_known && full.is_this_machine(&machine)
    }

    /// Whether this name, as somebody has typed it, can mean a listed host. A short name such as `web1` can mean `web1` in any domain,
    /// without a look-up. For a full name, and for the short name of this machine, [`HostName::is_same_host`] decides.
    pub fn can_mean(self, listed: &str) -> bool {
        if !self.is_alike(listed) {
            return false;
        }
        let is_abbreviation = self.domain().is_none() && !self.has_own_label();
        is_abbreviation || self.is_same_host(listed)
    }

    /// Whether this name, without its domain, is the short name of this machine.
    pub fn has_own_label(self) -> bool {
        same_host(self.short(), HostName(&kernel_host_name()).short())
    }

    /// The full and the short name as classes in lower case. The directories and values with these names belong to the host.
    pub fn own_classes(self) -> [String; 2] {
        [self.0, self.short()].map(|name| canonify(name).to_string().to_ascii_lowercase())
    }

    /// All classes that the name gives: `db-1.example.org` has `db_1_example_org`, `db_1`, `example_org` and `org`. DNS ignores case
    /// and policies do not, so a name with capitals gives each class in lower case too.
    pub fn classes(self) -> Vec<String> {
        let domains = std::iter::successors(self.domain(), |domain| Some(domain.split_once('.')?.1));
        let mut classes = Vec::new();
        for name in [self.0, self.short()].into_iter().chain(domains) {
            let written = canonify(name).to_string();
            let lower = written.to_ascii_lowercase();
            for class in [written, lower] {
                if !class.is_empty() && !classes.contains(&class) {
                    classes.push(class);
                }
            }
        }
        classes
    }

    /// Whether every machine takes this name for itself.
    pub fn is_localhost(self) -> bool {
        same_host(self.0, "localhost") || matches!(self.0, "127.0.0.1" | "::1")
    }

    /// Whether this is an address, the full name or the short name of this machine.
    ///
    /// A name with the short name of this machine but another domain may be a second name of this machine, or a namesake in another data
    /// centre. The resolver and the keys are asked only about such a name, so a long list of hosts causes few look-ups.
    pub fn is_this_machine(self, machine: &ThisMachine) -> bool {
        self.is_machine(machine, &addresses_of)
    }

    /// As [`HostName::is_this_machine`], for any machine and resolver.
    pub fn is_machine(self, machine: &ThisMachine, resolve: &dyn Fn(&str) -> Vec<IpAddr>) -> bool {
        if self.is_localhost() {
            return true;
        }
        if let Ok(address) = self.0.parse() {
            return machine.addresses.contains(&address);
        }

        let own = HostName(&machine.name);
        if self.0.is_empty() || !same_host(self.short(), own.short()) {
            return false;
        }
        if self.domain().is_none() || same_host(self.0, own.0) {
            return true;
        }

        // The short names are equal, but the domains differ. The addresses decide, or else the pinned key.
        let addresses = resolve(self.0);
        let is_local = |address: &IpAddr| address.is_loopback() || machine.addresses.contains(address);
        if addresses.iter().any(is_local) {
            return true;
        }
        if let Some(has_own_key) = machine.has_own_key.and_then(|test| test(self.0, &addresses)) {
            return has_own_key;
        }
        // No key is pinned. The name is still taken for this machine if it does not resolve, and this machine has no domain to compare it
        // with. `localdomain` is what installers write when there is no domain.
        addresses.is_empty() && own.domain().is_none_or(|domain| domain == "localdomain")
    }
}

/// The full name and the addresses of the machine that a short name leads to from here. `None` if that is not this machine, and the
/// resolver knows no address or no domain for it.
fn machine_called(short: &str) -> Option<ThisMachine> {
    let mut name = short.to_string();
    let mut addresses = addresses_of(short);
    if HostName(short).has_own_label() {
        name = kernel_host_name();
        addresses.extend(interface_addresses());
    } else if addresses.is_empty() {
        return None;
    }

    if HostName(&name).domain().is_none() {
        name = canonical_name(short)
            .filter(|full| HostName(full).is_alike(short))
            .unwrap_or(name);
    }

    // Another machine without a known domain counts as unknown. Its addresses alone do not identify it, because /etc/hosts often gives a
    // short name the address in a second network.
    if HostName(&name).domain().is_none() && !HostName(short).has_own_label() {
        return None;
    }
    Some(ThisMachine {
        name,
        addresses,
        has_own_key: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_parts_and_classes() {
        for (name, short, domain, classes) in [
            (
                "db-1.example.org",
                "db-1",
                Some("example.org"),
                "db_1_example_org db_1 example_org org",
            ),
            ("Web.ORG", "Web", Some("ORG"), "Web_ORG web_org Web web ORG org"),
            ("web", "web", None, "web"),
            ("web.", "web", None, "web_ web"),
            ("web.org.", "web", Some("org."), "web_org_ web org_"),
            ("node.2.01", "node", Some("2.01"), "node_2_01 node 2_01 01"),
            ("192.0.2.1", "192.0.2.1", None, "192_0_2_1"),
            ("::ffff:192.0.2.1", "::ffff:192.0.2.1", None, "__ffff_192_0_2_1"),
            ("", "", None, ""),
        ] {
            let host = HostName::new(name);
            assert_eq!((host.short(), host.domain()), (short, domain), "{name}");
            assert_eq!(host.classes().join(" "), classes, "{name}");
        }
        assert_eq!(HostName::new("DB-1.Example").own_classes(), ["db_1_example", "db_1"]);
    }

    #[test]
    fn short_and_full_names_are_alike() {
        for (one, other, alike) in [
            ("web1", "WEB1.example.com.", true),
            ("web1.", "web1", true),
            ("web1.a.example", "web1.b.example", false),
            ("web1", "web11.example.com", false),
            ("10", "10.0.0.1", false),
            ("", "", false),
        ] {
            assert_eq!(HostName::new(one).is_alike(other), alike, "{one} {other}");
            assert_eq!(HostName::new(other).is_alike(one), alike, "{other} {one}");
        }
    }

    #[test]
    fn namesake_is_another_machine() {
        let resolve = |name: &str| match name {
            "admin.dc1" | "admin.backup" => vec![IpAddr::from([192, 0, 2, 1])],
            "admin.dc2" | "admin.nat" => vec![IpAddr::from([192, 0, 2, 2])],
            "admin.lan" => vec![IpAddr::from([127, 0, 1, 1])],
            "admin.unknown" | "admin.roaming" => Vec::new(),
            _ => panic!("{name} was looked up"),
        };
        for (own, name, is_own) in [
            ("admin.dc1", "ADMIN.dc1.", true),
            ("admin.dc1", "admin", true),
            ("admin.dc1", "localhost", true),
            ("admin.dc1", "192.0.2.1", true),
            ("admin.dc1", "admin.backup", true),
            ("admin.dc1", "admin.lan", true),
            ("admin.dc1", "admin.dc2", false),
            ("admin.dc1", "admin.unknown", false),
            ("admin.dc1", "web.dc1", false),
            ("admin.dc1", "192.0.2.2", false),
            ("admin.dc1", "admin.nat", true),
            ("admin", "admin.roaming", false),
            ("admin", "admin.dc1", true),
            ("admin", "admin.dc2", false),
            ("admin", "admin.unknown", true),
            ("", "", false),
        ] {
            let machine = ThisMachine {
                name: own.into(),
                has_own_key: Some(|name, _| match name {
                    "admin.nat" => Some(true),
                    "admin.roaming" => Some(false),
                    _ => None,
                }),
                addresses: vec![IpAddr::from([192, 0, 2, 1])],
            };
            assert_eq!(
                HostName::new(name).is_machine(&machine, &resolve),
                is_own,
                "{name} on {own}"
            );
        }
    }
}
