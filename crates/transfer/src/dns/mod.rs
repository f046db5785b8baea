//! Forward-confirmed reverse DNS.
//!
//! A name counts only if it leads back to the address: the owner of a reverse zone can claim any name, but only the
//! owner of the name can confirm it.

use std::net::IpAddr;
use std::time::Duration;

/// The confirmed names of an address, in lower case, without the final dot, sorted. Empty if there is none, nothing
/// confirms it, or the timeout has passed. Callers must grant nothing to an unknown name.
///
/// /etc/hosts counts first and needs no server. Then the C library answers, as nsswitch.conf(5) says; with the feature
/// `dns` the servers of resolv.conf(5) are asked beside it, because the library gives one name of an address only.
pub fn names_of(address: IpAddr, timeout: Duration) -> Vec<String> {
    let address = address.to_canonical();
    let hosts = std::fs::read("/etc/hosts").unwrap_or_default();
    let mut found = names_in(&String::from_utf8_lossy(&hosts), address);
    if found.is_empty() {
        found = lookup(address, timeout);
    }
    let mut names: Vec<String> = found
        .into_iter()
        .map(|name| name.trim_end_matches('.').to_ascii_lowercase())
        .filter(|name| !name.is_empty() && name.len() <= 255 && name.parse::<IpAddr>().is_err())
        .collect();
    names.sort();
    names.dedup();
    names
}

/// All names that a hosts(5) file has for an address.
fn names_in(hosts: &str, address: IpAddr) -> Vec<String> {
    let mut names = Vec::new();
    for line in hosts.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let found = words.next().and_then(|word| word.parse::<IpAddr>().ok());
        if found.is_some_and(|found| found.to_canonical() == address) {
            names.extend(words.map(String::from));
        }
    }
    names
}

#[cfg(not(feature = "dns"))]
fn lookup(address: IpAddr, timeout: Duration) -> Vec<String> {
    system::ask(address)
        .and_then(|answer| answer.wait(timeout))
        .unwrap_or_default()
}

#[cfg(feature = "dns")]
fn lookup(address: IpAddr, timeout: Duration) -> Vec<String> {
    let start = std::time::Instant::now();
    let answer = system::ask(address);
    let names = servers::confirmed(address, timeout);
    if !names.is_empty() {
        return names;
    }
    let left = timeout.saturating_sub(start.elapsed());
    answer.and_then(|answer| answer.wait(left)).unwrap_or_default()
}

/// The TCP port of a service in /etc/services.
pub fn service_port(name: &str) -> Option<u16> {
    port_in(&std::fs::read_to_string("/etc/services").ok()?, name)
}

fn port_in(services: &str, name: &str) -> Option<u16> {
    services.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let (first, port) = (words.next()?, words.next()?.strip_suffix("/tcp")?);
        (first == name || words.any(|alias| alias == name)).then(|| port.parse().ok())?
    })
}

#[cfg(feature = "dns")]
mod servers {
    use std::net::IpAddr;
    use std::time::Duration;

    use hickory_resolver::TokioResolver;
    use hickory_resolver::proto::rr::{Name, RData};

    /// Names of one address that are checked.
    const MAX_NAMES: usize = 16;

    pub fn confirmed(address: IpAddr, timeout: Duration) -> Vec<String> {
        // A resolver for each question: changes of /etc/hosts and resolv.conf are seen at once, and no runtime stays
        // behind.
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
            return Vec::new();
        };
        runtime.block_on(async {
            tokio::time::timeout(timeout, ask(address, timeout))
                .await
                .unwrap_or_default()
        })
    }

    async fn ask(address: IpAddr, timeout: Duration) -> Vec<String> {
        let Ok(mut builder) = TokioResolver::builder_tokio() else {
            return Vec::new();
        };
        builder.options_mut().timeout = timeout / 2;
        builder.options_mut().attempts = 1;
        let Ok(resolver) = builder.build() else {
            return Vec::new();
        };
        let Ok(reverse) = resolver.reverse_lookup(Name::from(address)).await else {
            return Vec::new();
        };
        let mut names = Vec::new();
        for record in reverse.answers().iter().take(MAX_NAMES) {
            let RData::PTR(name) = &record.data else {
                continue;
            };
            let text = name.0.to_ascii();
            // Without the final dot the search list of resolv.conf would be tried.
            let mut full = name.0.clone();
            full.set_fqdn(true);
            let Ok(forward) = resolver.lookup_ip(full).await else {
                continue;
            };
            if forward.iter().any(|found| found.to_canonical() == address) {
                names.push(text);
            }
        }
        names
    }
}

mod system {
    use std::net::{IpAddr, ToSocketAddrs};
    use std::sync::atomic::{AtomicUsize, Ordering};

    use dsau_base::sys::time_limit::DetachedCall;

    /// Look-ups at the same time. Those of a silent server end when the C library gives up, after its own timeouts.
    const MAX_PENDING: usize = 64;
    static PENDING: AtomicUsize = AtomicUsize::new(0);

    struct Pending;

    impl Drop for Pending {
        fn drop(&mut self) {
            PENDING.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Asks the C library. `None` if too many wait already.
    pub fn ask(address: IpAddr) -> Option<DetachedCall<Vec<String>>> {
        let before = PENDING.fetch_add(1, Ordering::Relaxed);
        let pending = Pending;
        if before >= MAX_PENDING {
            return None;
        }
        DetachedCall::start("names", move || {
            let _pending = pending;
            confirmed(address)
        })
    }

    fn confirmed(address: IpAddr) -> Vec<String> {
        dsau_base::sys::names::name_of(address)
            .into_iter()
            .filter(|name| {
                (name.as_str(), 0)
                    .to_socket_addrs()
                    .is_ok_and(|mut found| found.any(|found| found.ip().to_canonical() == address))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_name_comes_from_etc_hosts() {
        let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
        let said = hosts
            .lines()
            .map(|line| line.split('#').next().unwrap_or_default())
            .any(|line| {
                let mut words = line.split_whitespace();
                words.next() == Some("127.0.0.1") && words.any(|name| name == "localhost")
            });
        let names = names_of("127.0.0.1".parse().unwrap(), Duration::from_secs(5));
        assert_eq!(names.iter().any(|name| name == "localhost"), said, "{names:?}");
    }

    #[test]
    fn hosts_file_gives_all_names_of_an_address() {
        let text =
            "# 10.0.0.5 no\n10.0.0.5 web1.example.com web1 # x\n10.0.0.6 web2\n::ffff:10.0.0.5 www\nfe80::1%eth0 z\n";
        assert_eq!(
            names_in(text, "10.0.0.5".parse().unwrap()),
            ["web1.example.com", "web1", "www"]
        );
        assert!(names_in(text, "10.0.0.7".parse().unwrap()).is_empty());
    }

    #[test]
    fn hosts_file_counts_without_a_name_server() {
        use nix::mount::{MsFlags, mount};
        testkit::needs!("root");
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("hosts"), "192.0.2.9 web9.example.com\n").unwrap();
        std::fs::write(dir.path().join("resolv.conf"), "").unwrap();
        let ask = || {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).unwrap();
            let none = None::<&str>;
            mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
            for name in ["hosts", "resolv.conf"] {
                let target = format!("/etc/{name}");
                mount(
                    Some(&dir.path().join(name)),
                    target.as_str(),
                    none,
                    MsFlags::MS_BIND,
                    none,
                )
                .unwrap();
            }
            names_of("192.0.2.9".parse().unwrap(), Duration::from_secs(1))
        };
        let names = std::thread::scope(|scope| scope.spawn(ask).join().unwrap());
        assert_eq!(names, ["web9.example.com"]);
    }

    #[test]
    fn service_port_is_found_by_name_and_alias() {
        let text = "# c\ncfengine 1/udp\ncfengine\t5309/tcp cfe # x\n";
        assert_eq!(port_in(text, "cfengine"), Some(5309));
        assert_eq!(port_in(text, "cfe"), Some(5309));
        assert_eq!(port_in(text, "x"), None);
    }

    #[test]
    fn unnamed_address_ends_within_timeout() {
        let start = std::time::Instant::now();
        // 192.0.2.0/24 is for documentation and has no names (RFC 5737).
        assert!(names_of("192.0.2.77".parse().unwrap(), Duration::from_millis(600)).is_empty());
        assert!(start.elapsed() < Duration::from_secs(5));
    }
}
