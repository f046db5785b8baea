//! The spellings of a host: its name in `cfrun.hosts`, the other names of its addresses, and the addresses themselves.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::Record;
use crate::history::class_name;
use dsau_base::hosts::HostName;
use dsau_policy::KnownHost;
use dsau_transfer::dns;

/// How long the master waits for the name servers when they give no answer about any host.
pub(super) const LOOKUP_TIME: Duration = Duration::from_secs(3);
const LOOKUP_THREADS: usize = 16;

pub(crate) fn is_address(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok()
}

impl Record {
    pub(crate) fn host<'a>(&'a self, name: &'a str) -> KnownHost<'a> {
        KnownHost {
            name,
            aliases: self.aliases.as_deref().unwrap_or_default(),
            addresses: &self.addresses,
        }
    }
}

/// The directories that belong to a host, as class names in lower case.
pub(crate) fn own_directories(host: KnownHost<'_>) -> Vec<String> {
    let mut classes = Vec::new();
    for name in names(host) {
        classes.extend(HostName::new(name).own_classes());
        if name.contains('.') {
            classes.push(class_name(format!("{name}.").as_bytes()));
        }
    }
    for address in host.addresses {
        let class = class_name(address.to_string().as_bytes());
        if address.is_ipv4() {
            classes.push(format!("ipv4_{class}"));
        }
        classes.push(class);
    }
    classes
}

/// Whether a directory, as a class name in lower case, is that of a domain or network of the host.
pub(crate) fn is_in_domain_or_network(host: KnownHost<'_>, class: &str) -> bool {
    let is_in_domain = names(host)
        .filter(|name| !is_address(name))
        .flat_map(|name| name.match_indices('.').map(move |(at, _)| &name[at + 1..]))
        .any(|domain| domain.len() == class.len() && class_name(domain.as_bytes()) == class);
    is_in_domain || host.has_address_class(class.into())
}

/// Whether the master knows the host by its address only.
pub(crate) fn is_nameless(host: KnownHost<'_>) -> bool {
    names(host).all(is_address)
}

pub(super) fn names(host: KnownHost<'_>) -> impl Iterator<Item = &str> {
    let aliases = host.aliases.iter().map(String::as_str);
    [host.name].into_iter().chain(aliases).filter(|name| !name.is_empty())
}

/// Does work that waits for name servers, for several hosts at a time.
pub(super) fn look_up<T>(hosts: impl ExactSizeIterator<Item = T> + Send, work: impl Fn(T) + Sync) {
    let threads = hosts.len().min(LOOKUP_THREADS);
    let pending = Mutex::new(hosts);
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

/// As [`look_up`], but skips the remaining hosts once the name servers have given no answer for as long as `timeout`. `work` returns
/// whether it has found a name. A lookup that finds none also counts as an answer if it ends before the timeout.
pub(super) fn while_answering<T: Send>(hosts: Vec<T>, timeout: Duration, work: impl Fn(T) -> bool + Sync) {
    let answered = Mutex::new(Instant::now());
    let last_answer = || answered.lock().unwrap_or_else(PoisonError::into_inner);
    look_up(hosts.into_iter(), |host| {
        let begun = Instant::now();
        let is_answering = last_answer().elapsed() < timeout;
        if !is_answering {
            return;
        }
        let has_found_name = work(host);
        if has_found_name || begun.elapsed() < timeout {
            *last_answer() = Instant::now();
        }
    });
}

/// The names of an address, from /etc/hosts and the name servers.
pub(super) fn look_up_names(address: IpAddr) -> dns::Names {
    // Only /etc/hosts has names for loopback addresses.
    if address.is_loopback() {
        dns::local_names_of(address)
    } else {
        dns::names_of(address, LOOKUP_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
