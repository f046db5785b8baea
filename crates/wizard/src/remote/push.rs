//! A push that changes nothing, to test the connection.

use std::collections::{BTreeMap, HashSet};

use dsau_base::hosts::{CfrunHost, CfrunHosts};
use dsau_base::sys::Paths;
use dsau_master::calls::{Connector, FailureKind, Progress, Run};
use dsau_transfer::keys::KeyStore;
use dsau_transfer::route::Route;
use dsau_transfer::{sync, wire};

/// How many clients are called at once. Each closed port can cost a time-out.
const AT_ONCE: usize = 64;

/// A push that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushFailure {
    pub why: String,
    /// The port of cfservd, if no connection could be made on the route direct.
    pub closed_port: Option<u16>,
}

/// Has the cfservd of each of these clients start an agent that only prints its version. Returns the failures by name.
pub(crate) fn try_push(paths: &Paths, names: &[String]) -> BTreeMap<String, PushFailure> {
    let list = CfrunHosts::read(&paths.master().join("inputs/cfrun.hosts")).unwrap_or_default();
    let mut wanted: HashSet<&String> = names.iter().collect();
    // Removing the name from the set keeps a host that is listed twice from being called twice.
    let hosts: Vec<&CfrunHost> = list.hosts.iter().filter(|host| wanted.remove(&host.name)).collect();
    let run = Run {
        connector: &Connector::new([]),
        hosts: &hosts,
        trusted: Vec::new(),
        options: vec!["--version".into()],
        classes: Vec::new(),
        soft_classes: false,
        offers_revisions: false,
        keeps_newer: true,
        paths: paths.clone(),
        list: &list,
        at_once: AT_ONCE,
        note: &|_, _| {},
    };

    let mut failures = BTreeMap::new();
    let all: Vec<usize> = (0..hosts.len()).collect();
    run.each(&all, &|number| run.call(number, None).failure, &mut |progress| {
        // A server that is busy with another push has accepted the key of this master.
        if let Progress::Ended(number, Some((kind, why))) = progress
            && !why.contains(wire::REPEATED_CONNECTION)
        {
            let port = || hosts[number].port.unwrap_or_else(sync::port);
            let is_direct = KeyStore::at(paths.ppkeys()).route(&hosts[number].name) == Route::Direct;
            let closed_port = (kind == FailureKind::Unreachable && is_direct).then(port);
            failures.insert(hosts[number].name.clone(), PushFailure { why, closed_port });
        }
    });
    failures
}
