//! Forward-confirmed reverse DNS.
//!
//! A name counts only if it leads back to the address: the owner of a reverse zone can claim any name, but only the
//! owner of the name can confirm it.

use std::net::IpAddr;
use std::time::Duration;

/// The result of a lookup.
#[derive(Debug, Default)]
pub struct Names {
    /// In lower case, without the final dot, sorted.
    pub confirmed: Vec<String>,
    /// Every question was answered, so the address has no other name.
    pub is_complete: bool,
}

/// The names of an address that could be confirmed within the timeout. Callers must grant nothing to an unknown name.
///
/// /etc/hosts counts first and needs no server. Then the C library answers, as nsswitch.conf(5) says; with the feature
/// `dns` the servers of resolv.conf(5) are asked beside it, because the library gives one name of an address only.
pub fn names_of(address: IpAddr, timeout: Duration) -> Names {
    let found = local_names_of(address);
    if found.confirmed.is_empty() {
        normalized(lookup(address.to_canonical(), timeout))
    } else {
        found
    }
}

/// The names that /etc/hosts has for an address.
pub fn local_names_of(address: IpAddr) -> Names {
    let hosts = std::fs::read("/etc/hosts").unwrap_or_default();
    normalized(Names {
        confirmed: names_in(&String::from_utf8_lossy(&hosts), address.to_canonical()),
        is_complete: true,
    })
}

fn normalized(found: Names) -> Names {
    let mut confirmed: Vec<String> = found
        .confirmed
        .iter()
        .map(|name| name.trim_end_matches('.').to_ascii_lowercase())
        .filter(|name| !name.is_empty() && name.len() <= 255 && name.parse::<IpAddr>().is_err())
        .collect();
    confirmed.sort();
    confirmed.dedup();
    Names { confirmed, ..found }
}

/// The words of a line of hosts(5) or services(5), without its comment.
fn words_of(line: &str) -> impl Iterator<Item = &str> {
    line.split('#').next().unwrap_or_default().split_whitespace()
}

/// All names that a hosts(5) file has for an address.
fn names_in(hosts: &str, address: IpAddr) -> Vec<String> {
    let mut names = Vec::new();
    for line in hosts.lines() {
        let mut words = words_of(line);
        let found = words.next().and_then(|word| word.parse::<IpAddr>().ok());
        if found.is_some_and(|found| found.to_canonical() == address) {
            names.extend(words.map(String::from));
        }
    }
    names
}

fn lookup(address: IpAddr, timeout: Duration) -> Names {
    let start = std::time::Instant::now();
    // The C library is asked on another thread, while this one asks the name servers.
    let call = system::ask(address);
    // If the servers confirm names, those are the result. Otherwise `is_denied` is `Some(true)` if they have answered that there is no
    // name, `Some(false)` if a question stayed open, and `None` if they could not be asked.
    let is_denied = match servers::confirmed(address, timeout) {
        Some(names) if !names.confirmed.is_empty() => return names,
        names => names.map(|names| names.is_complete),
    };
    let answer = call.and_then(|call| call.wait(timeout.saturating_sub(start.elapsed())));
    let is_complete = match (&answer, is_denied) {
        // The C library was not asked, or has not answered in time.
        (None, _) => false,
        (Some(_), Some(is_denied)) => is_denied,
        // An empty answer of the C library may mean that there is no name, or that no server has answered.
        (Some(names), None) => !names.is_empty(),
    };
    let confirmed = answer.unwrap_or_default();
    Names { confirmed, is_complete }
}

/// The TCP port of a service in /etc/services.
pub fn service_port(name: &str) -> Option<u16> {
    port_in(&std::fs::read_to_string("/etc/services").ok()?, name)
}

fn port_in(services: &str, name: &str) -> Option<u16> {
    services.lines().filter(|line| line.contains(name)).find_map(|line| {
        let mut words = words_of(line);
        let first = words.next()?;
        let port = words.next()?.strip_suffix("/tcp")?;
        let is_named = first == name || words.any(|alias| alias == name);
        if is_named { port.parse().ok() } else { None }
    })
}

#[cfg(not(feature = "dns"))]
mod servers {
    pub fn confirmed(_: std::net::IpAddr, _: std::time::Duration) -> Option<super::Names> {
        None
    }
}

#[cfg(feature = "dns")]
mod servers {
    use std::net::IpAddr;
    use std::time::Duration;

    use super::Names;
    use hickory_resolver::TokioResolver;
    use hickory_resolver::proto::rr::{Name, RData};

    /// At most this many names of one address are checked.
    const MAX_NAMES: usize = 16;

    /// `None` if no name server can be asked.
    pub fn confirmed(address: IpAddr, timeout: Duration) -> Option<Names> {
        // Each call makes its own runtime and resolver, so that changes of /etc/hosts and resolv.conf are seen at once, and no runtime
        // stays behind.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .ok()?;
        let asked = runtime.block_on(async { tokio::time::timeout(timeout, ask(address, timeout)).await });
        asked.unwrap_or_else(|_| Some(Names::default()))
    }

    async fn ask(address: IpAddr, timeout: Duration) -> Option<Names> {
        let mut builder = TokioResolver::builder_tokio().ok()?;
        builder.options_mut().timeout = timeout / 2;
        builder.options_mut().attempts = 1;
        let resolver = builder.build().ok()?;
        let mut names = Names::default();
        let reverse = resolver.reverse_lookup(Name::from(address)).await;
        // "No such record" is an answer too; any other error leaves the question open.
        names.is_complete = reverse.as_ref().err().is_none_or(|error| error.is_no_records_found());

        let Ok(reverse) = reverse else { return Some(names) };
        for record in reverse.answers().iter().take(MAX_NAMES) {
            let RData::PTR(name) = &record.data else {
                continue;
            };

            let text = name.0.to_ascii();
            // Without the final dot the search list of resolv.conf would be tried.
            let mut full = name.0.clone();
            full.set_fqdn(true);
            match resolver.lookup_ip(full).await {
                Ok(forward) if forward.iter().any(|found| found.to_canonical() == address) => {
                    names.confirmed.push(text)
                }
                Ok(_) => {}
                Err(error) => names.is_complete &= error.is_no_records_found(),
            }
        }
        Some(names)
    }
}

mod system {
    use std::net::{IpAddr, ToSocketAddrs};
    use std::sync::atomic::{AtomicUsize, Ordering};

    use dsau_base::sys::time_limit::DetachedCall;

    /// The limit of concurrent look-ups. It is needed because a look-up cannot be cancelled: with a silent server, its thread stays until
    /// the C library gives up.
    const MAX_PENDING: usize = 64;
    static PENDING: AtomicUsize = AtomicUsize::new(0);

    /// Counts a look-up in [`PENDING`] until it is dropped.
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
        let names = names_of("127.0.0.1".parse().unwrap(), Duration::from_secs(5)).confirmed;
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
        testkit::needs!("root", "namespaces");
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
            names_of("192.0.2.9".parse().unwrap(), Duration::from_secs(1)).confirmed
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
        assert!(
            names_of("192.0.2.77".parse().unwrap(), Duration::from_millis(600))
                .confirmed
                .is_empty()
        );
        assert!(start.elapsed() < Duration::from_secs(5));
    }
}
