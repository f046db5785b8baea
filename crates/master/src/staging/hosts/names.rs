//! The spellings of a host: its name in `cfrun.hosts`, the other names of its addresses, and the addresses themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::Identity;
use crate::staging::view::{class_name, host_classes};
use dsau_policy::KnownHost;
use dsau_transfer::dns;

/// How long the master waits for name servers that answer about no host.
const LOOKUP_TIME: Duration = Duration::from_secs(3);
const LOOKUP_THREADS: usize = 16;

pub(in crate::staging) fn is_address(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok()
}

impl Identity {
    /// For another machine under the same name: it gets the aliases back only once they are confirmed for it.
    pub(super) fn doubt_aliases(&mut self) {
        for alias in self.aliases.take().into_iter().flatten() {
            self.withheld.insert(alias.clone());
            self.former_aliases.insert(alias);
        }
    }

    pub(in crate::staging) fn host<'a>(&'a self, name: &'a str) -> KnownHost<'a> {
        KnownHost {
            name,
            aliases: self.aliases.as_deref().unwrap_or_default(),
            addresses: &self.addresses,
        }
    }
}

/// The directories that belong to a host, as class names in lower case.
pub(in crate::staging) fn own_directories(host: KnownHost<'_>) -> Vec<String> {
    let mut classes = Vec::new();
    for name in names(host) {
        classes.extend(host_classes(name));
        if name.contains('.') {
            classes.push(class_name(format!("{name}.").as_bytes()));
        }
    }
    for address in host.addresses {
        let class = class_name(address.to_string().as_bytes());
        classes.extend(address.is_ipv4().then(|| format!("ipv4_{class}")));
        classes.push(class);
    }
    classes
}

/// Whether a directory, as a class name in lower case, is that of a domain or network of the host.
pub(in crate::staging) fn is_in_domain_or_network(host: KnownHost<'_>, class: &str) -> bool {
    let names = names(host).filter(|name| !is_address(name));
    let mut domains = names.flat_map(|name| name.match_indices('.').map(move |(at, _)| &name[at + 1..]));
    domains.any(|domain| domain.len() == class.len() && class_name(domain.as_bytes()) == class)
        || host.has_address_class(class.into())
}

/// Whether the master knows the host by its address only.
pub(in crate::staging) fn is_nameless(host: KnownHost<'_>) -> bool {
    names(host).all(is_address)
}

fn names(host: KnownHost<'_>) -> impl Iterator<Item = &str> {
    let aliases = host.aliases.iter().map(String::as_str);
    [host.name].into_iter().chain(aliases).filter(|name| !name.is_empty())
}

/// Does work that waits for name servers, for several hosts at a time.
pub(super) fn look_up<T>(hosts: impl ExactSizeIterator<Item = T> + Send, work: impl Fn(T) + Sync) {
    let (threads, pending) = (hosts.len().min(LOOKUP_THREADS), Mutex::new(hosts));
    let next = || pending.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || std::iter::from_fn(next).for_each(&work);
    thread::scope(|scope| {
        for _ in 1..threads {
            // Without further threads, this one does all the work.
            let _ = thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
}

/// As [`look_up`]. `work` returns whether it has found a name. Skips the remaining hosts once all lookups have timed out for as
/// long as `timeout`.
fn while_answering<T: Send>(hosts: Vec<T>, timeout: Duration, work: impl Fn(T) -> bool + Sync) {
    let answered = Mutex::new(Instant::now());
    let last_answer = || answered.lock().unwrap_or_else(PoisonError::into_inner);
    look_up(hosts.into_iter(), |host| {
        let begun = Instant::now();
        let is_answering = last_answer().elapsed() < timeout;
        if is_answering && (work(host) || begun.elapsed() < timeout) {
            *last_answer() = Instant::now();
        }
    });
}

/// Looks up the aliases of the hosts in `stale`, and drops all aliases that would give a host the directory of another one. A host
/// for which `stale` is false can only lose names.
pub(super) fn update_aliases(
    identities: &mut BTreeMap<String, Identity>,
    stale: &BTreeMap<String, bool>,
    private: &mut BTreeSet<String>,
) {
    let pending = identities.iter_mut().filter(|(name, _)| stale.contains_key(*name));
    // Only /etc/hosts has names for loopback addresses.
    let names_of = |address: IpAddr| {
        dns::names_of(
            address,
            if address.is_loopback() {
                Duration::ZERO
            } else {
                LOOKUP_TIME
            },
        )
    };
    while_answering(pending.collect(), LOOKUP_TIME, |(name, identity)| {
        let found: Vec<dns::Names> = identity.addresses.iter().copied().map(names_of).collect();
        let is_complete = found.iter().all(|names| names.is_complete);
        let mut found: BTreeSet<String> = found.into_iter().flat_map(|names| names.confirmed).collect();
        let has_names = !found.is_empty();
        let is_known =
            |alias: &String| identity.host(name).aliases.contains(alias) || identity.withheld.contains(alias);
        found.retain(|alias| stale[name] || is_known(alias));
        adopt(name, identity, found, is_complete, private);
        has_names
    });
    let listed: BTreeSet<String> = identities.keys().flat_map(|name| host_classes(name)).collect();
    for (name, identity) in identities {
        let own = host_classes(name);
        let is_free = |class: &String| own.contains(class) || !listed.contains(class);
        if let Some(aliases) = &mut identity.aliases {
            for alias in aliases.extract_if(.., |alias| !host_classes(alias).iter().all(is_free)) {
                // The directory of its full name must not become public.
                let [full, _] = host_classes(&alias);
                private.extend(Some(full).filter(is_free));
                identity.withheld.insert(alias);
            }
        }
    }
}

/// A name that another host has had does not return, neither to a listed host nor to a removed one.
pub(super) fn forget_taken_names<'a>(
    identities: &mut BTreeMap<String, Identity>,
    removed: impl Iterator<Item = &'a mut Identity>,
) {
    let hosts = identities.iter().map(|(name, identity)| identity.host(name));
    let taken: BTreeSet<String> = hosts.flat_map(names).flat_map(host_classes).collect();
    let is_free = |alias: &String| host_classes(alias).iter().all(|class| !taken.contains(class));
    for (name, identity) in identities {
        // Its own first label is no sign of another host.
        let own = own_directories(identity.host(name));
        let is_free = |class: &String| own.contains(class) || !taken.contains(class);
        identity
            .former_aliases
            .retain(|alias| host_classes(alias).iter().all(is_free));
    }
    for identity in removed {
        identity.former_aliases.retain(is_free);
        identity.aliases.iter_mut().for_each(|aliases| aliases.retain(is_free));
    }
}

/// Makes the confirmed names of its addresses the aliases of a host. It loses a name only by a complete answer, so that a slow or
/// silent name server takes none away.
fn adopt(
    name: &str,
    identity: &mut Identity,
    mut found: BTreeSet<String>,
    is_complete: bool,
    private: &BTreeSet<String>,
) {
    let mut had = own_directories(identity.host(name));
    had.extend(identity.former_aliases.iter().flat_map(|alias| host_classes(alias)));
    let old = BTreeSet::from_iter(identity.aliases.take().unwrap_or_default());
    // A leftover record of a removed host must not give its files to the next host at that address.
    let is_inherited = |alias: &&String| {
        let is_foreign = |class: &String| private.contains(class) && !had.contains(class);
        host_classes(alias).iter().any(is_foreign)
    };
    let withheld: BTreeSet<String> = found.iter().filter(is_inherited).cloned().collect();
    for alias in withheld.difference(&identity.withheld) {
        ::log::warn!(
            "{name} now has the name {alias}, which was another host's; it gets neither that directory nor groups by it"
        );
    }
    found.retain(|alias| alias != name && !withheld.contains(alias));
    identity.withheld.retain(|alias| !is_complete && !found.contains(alias));
    identity.withheld.extend(withheld);
    if is_complete {
        identity.former_aliases.extend(old);
    } else {
        found.extend(old);
    }
    identity.former_aliases.retain(|alias| !found.contains(alias));
    identity.aliases = Some(found.into_iter().collect());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_silent_name_servers_are_given_up() {
        let looked_up = |count: usize, millis| {
            let mut done = vec![false; count * LOOKUP_THREADS];
            while_answering(done.iter_mut().collect(), Duration::from_secs(2), |done| {
                thread::sleep(Duration::from_millis(millis));
                *done = true;
                false
            });
            done.iter().all(|done| *done)
        };
        assert!(looked_up(50, 50) && !looked_up(3, 2000));
    }

    #[test]
    fn name_of_a_removed_host_is_not_inherited() {
        let (mut identity, private) = (Identity::default(), set(&["old", "new"]));
        adopt("new", &mut identity, set(&["new.a.b", "old.a.b"]), true, &private);
        adopt("new", &mut identity, set(&[]), false, &private);
        assert_eq!(identity.aliases.as_deref().unwrap(), ["new.a.b"]);
        assert_eq!(identity.withheld, set(&["old.a.b"]));
        adopt("new", &mut identity, set(&["new.c.d"]), true, &set(&["new_c_d"]));
        assert_eq!(identity.withheld, set(&["new.c.d"]));
        let mut identity = Identity::default();
        adopt("192.0.2.1", &mut identity, set(&["old.a.b"]), true, &private);
        assert!(identity.aliases.unwrap().is_empty());
    }

    #[test]
    fn only_a_complete_answer_takes_a_name_and_it_can_return() {
        for host in ["web", "192.0.2.1"] {
            let mut identity = Identity::default();
            adopt(host, &mut identity, set(&["mail.a.b", "www.a.b"]), true, &set(&[]));
            for (found, is_complete, expected) in [
                ("www.a.b", false, "mail.a.b www.a.b"),
                ("", false, "mail.a.b www.a.b"),
                ("www.a.b", true, "www.a.b"),
                ("", true, ""),
                ("db.a.b mail.a.b", true, "mail.a.b"),
            ] {
                let found = found.split_whitespace().map(String::from).collect();
                adopt(host, &mut identity, found, is_complete, &set(&["db", "mail", "www"]));
                assert_eq!(identity.aliases.as_ref().unwrap().join(" "), expected, "{host}");
            }
        }
    }

    #[test]
    fn name_of_another_host_is_no_alias() {
        let aliases = Some(vec!["db.a.b".to_string(), "www.a.b".to_string()]);
        let web = Identity {
            aliases,
            former_aliases: set(&["db.c.d"]),
            ..Identity::default()
        };
        let mut identities = BTreeMap::from([("web".to_string(), web), ("db".to_string(), Identity::default())]);
        let mut private = set(&[]);
        update_aliases(&mut identities, &BTreeMap::new(), &mut private);
        assert_eq!(private, set(&["db_a_b"]));
        assert_eq!(identities["web"].aliases.as_deref().unwrap(), ["www.a.b"]);
        let mut removed = identities["web"].clone();
        forget_taken_names(&mut identities, [&mut removed].into_iter());
        assert!(identities["web"].former_aliases.is_empty() && removed.aliases.unwrap().is_empty());
        assert_eq!(identities["web"].withheld, set(&["db.a.b"]));
    }
}
