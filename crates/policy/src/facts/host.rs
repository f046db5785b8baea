//! Facts about this host, collected once at the start of a run, and the classes and variables made from them.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::utsname::uname;

use super::{Identity, LANGUAGE_VERSION, distribution};
use crate::canonify;
use dsau_base::hosts::HostName;
use dsau_base::sys::time_limit::DetachedCall;
use dsau_base::sys::{Paths, names, replace};

/// The time-out for resolving the fully qualified name of this host.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(5);

/// One address of an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// `eth0`
    pub name: String,
    /// One of its addresses.
    pub address: IpAddr,
    /// `None` if unknown.
    pub netmask: Option<IpAddr>,
}

/// Names, kernel, distribution and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostFacts {
    /// The name up to the first dot.
    pub short: String,
    /// The fully qualified name, or the short one if no domain is known.
    pub full: String,
    /// `Linux`
    pub system: String,
    /// `6.1.0-18-amd64`
    pub release: String,
    /// `#1 SMP …`
    pub version: String,
    /// `x86_64`
    pub machine: String,
    /// Classes of the distribution.
    pub distribution: Vec<String>,
    /// `bookworm`
    pub codename: Option<String>,
    /// The addresses of the interfaces that are up, without loopback interfaces.
    pub interfaces: Vec<Interface>,
    /// The names that the master has given this host. On a strict site they take the place of `short` and `full` in classes and variables.
    pub identity: Option<Identity>,
}

impl HostFacts {
    /// Collects the facts.
    pub fn detect() -> Self {
        let mut host = HostFacts::of_system();
        let node = uname().map_or("localhost".into(), |kernel| {
            kernel.nodename().to_string_lossy().into_owned()
        });
        host.full = full_name(&node);
        // If the resolver gives no domain, fall back to the full name that was recorded earlier.
        if !has_domain(&host.full)
            && let Some(known) = known_name(&Paths::from_env(), &host.full)
        {
            host.full = known;
        }
        host.short = HostName::new(&host.full).short().to_string();
        host.interfaces = interfaces();
        host
    }

    /// As [`HostFacts::detect`], with the identity that came with the policy of this host.
    pub fn identified(paths: &Paths) -> Self {
        HostFacts {
            identity: Identity::read(&paths.inputs()),
            ..HostFacts::detect()
        }
    }

    /// The short and the full name that the policy sees.
    pub fn policy_names(&self) -> [&str; 2] {
        match self.identity.as_ref().map(|identity| identity.full_name(&self.full)) {
            Some(full) => [HostName::new(full).short(), full],
            None => [&self.short, &self.full],
        }
    }

    /// The addresses of the host's interfaces, and those by which its master knows it.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let listed = self.identity.iter().flat_map(|identity| &identity.addresses);
        self.interfaces
            .iter()
            .map(|interface| interface.address)
            .chain(listed.copied().filter(|address| !address.is_loopback()))
    }

    /// Records the full name, for the runs in which the resolver does not answer.
    pub fn remember_name(&self, paths: &Paths) -> std::io::Result<()> {
        if !has_domain(&self.full) || known_name(paths, &self.short).as_ref() == Some(&self.full) {
            return Ok(());
        }
        replace(&paths.host_name(), format!("{}\n", self.full).as_bytes(), 0o644)
    }

    /// Kernel and distribution, without names and addresses.
    pub fn of_system() -> Self {
        let mut host = HostFacts {
            distribution: distribution::classes(Path::new("/")),
            codename: distribution::codename(Path::new("/")),
            ..HostFacts::default()
        };
        if let Ok(kernel) = uname() {
            let text = |s: &std::ffi::OsStr| s.to_string_lossy().into_owned();
            host.system = text(kernel.sysname());
            host.release = text(kernel.release());
            host.version = text(kernel.version());
            host.machine = text(kernel.machine());
        }
        host
    }

    /// The domain, or `undefined.domain`, as in cfengine 2.
    pub fn domain(&self) -> &str {
        let [_, full] = self.policy_names();
        HostName::new(full).domain().unwrap_or("undefined.domain")
    }

    /// The name of the system in lower case: `linux`.
    pub fn hard_class(&self) -> String {
        canonify(self.system.to_ascii_lowercase()).to_string()
    }

    /// The classes of the distribution, the kernel and the architecture. Unlike other classes, no name of a host or group adds to them.
    pub(crate) fn system_classes(&self) -> Vec<String> {
        let others = [self.hard_class(), canonify(&self.machine).to_string()];
        [self.distribution.as_slice(), &others].concat()
    }

    /// The hard classes without those of time: cfagent.conf(5), "Hard classes".
    pub fn classes(&self) -> Vec<String> {
        let hard = self.hard_class();
        let machine = canonify(&self.machine);
        let release = canonify(&self.release);
        let mut out = vec!["any".into(), hard.clone(), format!("compiled_on_{hard}_gnu")];
        out.extend(super::ALWAYS_DEFINED.map(String::from));

        // One class for each prefix of the version: `cfengine_2`, `cfengine_2_2`, and so on.
        let mut language = String::from("cfengine");
        for part in LANGUAGE_VERSION.split('.') {
            language = format!("{language}_{part}");
            out.push(language.clone());
        }
        out.push(if cfg!(target_pointer_width = "64") {
            "64_bit".into()
        } else {
            "32_bit".into()
        });
        out.push(machine.to_string());
        out.push(format!("{hard}_{release}"));
        out.push(format!("{hard}_{machine}"));
        out.push(format!("{hard}_{machine}_{release}"));
        out.push(self.arch());
        out.extend(self.distribution.iter().cloned());

        let [short, full] = self.policy_names();
        out.extend(HostName::new(short).classes());
        out.extend(HostName::new(full).classes());
        if let Some(identity) = &self.identity {
            out.push(canonify(&identity.name).to_string());
            out.extend(identity.classes.iter().cloned());
        }
        if !full.contains('.') {
            out.push("undefined_domain".into());
        }
        for interface in &self.interfaces {
            out.push(format!("net_iface_{}", canonify(&interface.name)));
        }

        for address in self.addresses() {
            if let IpAddr::V4(v4) = address {
                let [a, b, c, d] = v4.octets();
                out.push(format!("ipv4_{a}_{b}_{c}_{d}"));
                out.push(format!("ipv4_{a}_{b}_{c}"));
                out.push(format!("ipv4_{a}_{b}"));
                out.push(format!("ipv4_{a}"));
                out.push(format!("{a}_{b}_{c}"));
            }
        }
        out.sort();
        out.dedup();
        out
    }

    /// The special variables without those of time: cfagent.conf(5), "Special variables".
    pub fn variables(&self) -> Vec<(String, String)> {
        let [short, full] = self.policy_names();
        let mut out: Vec<(String, String)> = vec![
            ("arch".into(), self.arch()),
            ("ostype".into(), format!("{}_{}", self.hard_class(), self.machine)),
            ("class".into(), self.hard_class()),
            ("host".into(), short.into()),
            ("fqhost".into(), full.into()),
            ("domain".into(), self.domain().to_ascii_lowercase()),
            ("version".into(), LANGUAGE_VERSION.into()),
        ];
        out.extend(self.codename.clone().map(|name| (distribution::CODENAME.into(), name)));

        let mut seen_interfaces: Vec<&str> = Vec::new();
        for interface in &self.interfaces {
            let IpAddr::V4(v4) = interface.address else {
                continue;
            };

            // The very first IPv4 address is that of the host.
            if seen_interfaces.is_empty() {
                out.push(("ipaddress".into(), v4.to_string()));
                if let Some(mask) = interface.netmask {
                    out.push(("netmask".into(), mask.to_string()));
                }
            }

            // An interface may have several addresses. Its variables `ipv4…[NAME]` get only the first.
            if seen_interfaces.contains(&interface.name.as_str()) {
                continue;
            }
            seen_interfaces.push(&interface.name);

            let [a, b, c, _] = v4.octets();
            out.push((format!("ipv4[{}]", interface.name), v4.to_string()));
            out.push((format!("ipv4_1[{}]", interface.name), a.to_string()));
            out.push((format!("ipv4_2[{}]", interface.name), format!("{a}.{b}")));
            out.push((format!("ipv4_3[{}]", interface.name), format!("{a}.{b}.{c}")));
        }
        out
    }

    /// `linux_x86_64_6_1_0__1_SMP…`: system, machine, release and version.
    fn arch(&self) -> String {
        canonify(format!(
            "{}_{}_{}_{}",
            self.hard_class(),
            self.machine,
            self.release,
            self.version
        ))
        .to_string()
    }
}

/// The fully qualified name. A name without a dot is resolved, for at most [`RESOLVER_TIMEOUT`].
fn full_name(node: &str) -> String {
    if node.contains('.') {
        return node.to_string();
    }
    let name = node.to_string();
    let answer = DetachedCall::start("resolver", move || names::canonical_name(&name));
    // The answer counts only if it is this name with a domain, and not the name of something else, such as `localhost`.
    match answer.and_then(|answer| answer.wait(RESOLVER_TIMEOUT)).flatten() {
        Some(name) if HostName::new(&name).short().eq_ignore_ascii_case(node) => name.trim_end_matches('.').to_string(),
        _ => node.to_string(),
    }
}

/// Whether a name has a real domain. Installers write `localdomain` where they know no domain.
fn has_domain(name: &str) -> bool {
    HostName::new(name)
        .domain()
        .is_some_and(|domain| domain != "localdomain")
}

/// The full name that the wizard or an earlier run has recorded, unless the host has been renamed since.
fn known_name(paths: &Paths, name: &str) -> Option<String> {
    let text = std::fs::read_to_string(paths.host_name()).ok()?;
    let short = HostName::new(name).short();
    let known = text.trim();
    let domain = HostName::new(known).domain()?;
    HostName::new(known)
        .short()
        .eq_ignore_ascii_case(short)
        .then(|| format!("{short}.{domain}"))
}

fn interfaces() -> Vec<Interface> {
    let Ok(all) = getifaddrs() else {
        return Vec::new();
    };

    all.filter(|entry| {
        entry.flags.contains(InterfaceFlags::IFF_UP) && !entry.flags.contains(InterfaceFlags::IFF_LOOPBACK)
    })
    .filter_map(|entry| {
        let ip = |address: Option<nix::sys::socket::SockaddrStorage>| {
            let address = address?;
            if let Some(v4) = address.as_sockaddr_in() {
                return Some(IpAddr::from(v4.ip()));
            }
            address.as_sockaddr_in6().map(|v6| IpAddr::from(v6.ip()))
        };
        let address = ip(entry.address)?;
        Some(Interface {
            name: entry.interface_name.clone(),
            address,
            netmask: ip(entry.netmask),
        })
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node7() -> HostFacts {
        HostFacts {
            codename: None,
            short: "node7".into(),
            full: "node7.example.org".into(),
            system: "Linux".into(),
            release: "6.1.0-18-amd64".into(),
            version: "#1 SMP".into(),
            machine: "x86_64".into(),
            distribution: vec!["debian".into()],
            interfaces: vec![Interface {
                name: "eth0".into(),
                address: "10.20.30.7".parse().unwrap(),
                netmask: Some("255.255.255.0".parse().unwrap()),
            }],
            identity: None,
        }
    }

    #[test]
    fn identity_replaces_the_own_name() {
        let identity = Identity::parse(b"name db1.a.b\nclass mail\naddress 192.0.2.1");
        let host = HostFacts { identity, ..node7() };
        let has = |class: &str| host.classes().contains(&class.to_string());
        assert!(
            ["db1", "db1_a_b", "a_b", "mail", "ipv4_192_0_2", "ipv4_10"]
                .into_iter()
                .all(has)
        );
        assert!(!has("node7") && !has("example_org"));
        assert!(host.variables().contains(&("host".into(), "db1".into())));
    }

    #[test]
    fn classes_cover_names_domains_and_addresses() {
        let classes = node7().classes();
        for class in [
            "any",
            "linux",
            "node7",
            "node7_example_org",
            "example_org",
            "org",
            "ipv4_10_20_30_7",
            "ipv4_10",
            "10_20_30",
        ] {
            assert!(classes.iter().any(|c| c == class), "{class} is missing in {classes:?}");
        }

        for class in [
            "cfengine_2",
            "cfengine_2_2_10",
            "64_bit",
            "linux_x86_64",
            "net_iface_eth0",
        ] {
            assert!(classes.iter().any(|c| c == class), "{class} is missing in {classes:?}");
        }
        assert!(!classes.iter().any(|c| c == "undefined_domain"));
    }

    #[test]
    fn missing_domain_has_a_class() {
        let host = HostFacts {
            full: "node7".into(),
            ..node7()
        };
        assert!(host.classes().iter().any(|c| c == "undefined_domain"));
        assert_eq!(host.domain(), "undefined.domain");
    }

    #[test]
    fn variables_have_names_and_first_address() {
        let variables = node7().variables();
        let get = |name: &str| variables.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str());
        assert_eq!(get("fqhost"), Some("node7.example.org"));
        assert_eq!(get("domain"), Some("example.org"));
        assert_eq!(get("ipaddress"), Some("10.20.30.7"));
        assert_eq!(get("ipv4_3[eth0]"), Some("10.20.30"));
        assert_eq!(get("class"), Some("linux"));
    }

    #[test]
    fn detect_finds_name_and_kernel() {
        let host = HostFacts::detect();
        assert_eq!(host.hard_class(), "linux");
        assert!(!host.short.is_empty() && !host.short.contains('.'));
    }
}
