//! Collects what the master knows about its hosts, for the overview of `cfshow --fleet`.
//!
//! It compares the hosts that are *expected* (the master, the members of its cluster, and those in `cfrun.hosts`) with the reports of
//! their runs, and with their *targets*, the revisions of the site that the master has assigned to them.

use std::collections::{BTreeSet, HashSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use super::logs::Collector;
use dsau_base::diag::{Exit, Fail};
use dsau_base::hosts::{CfrunHosts, HostName, ThisMachine};
use dsau_base::text::{normalized_host_name, same_host};
use dsau_cluster::history::PlannedHalts;
use dsau_cluster::status::{HealthError, Reason, health};
use dsau_master::fleet::{
    Archive, ClusterHealth, ExpectedHost, HostRole, HostState, HostView, MasterTree, Overview, ReportedRevision,
    Revisions, Sources, StoredReport,
};
use dsau_master::names::{find_listed, this_machine};
use dsau_master::staging::Targets;
use dsau_master::{Master, attempts};
use dsau_policy::facts::HostFacts;
use dsau_transfer::fsx::Revision;
use dsau_transfer::keys::Location;
use dsau_transfer::state::{Hosts, Store};
use dsau_transfer::sync;

/// Pushes that the page lists.
const MAX_PUSHES: usize = 8;
/// The time limit for the health of the cluster. It is long, because the steps of that check have limits of their own, which give better
/// reasons. It allows for a slow fence device and the comparison of files.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(300);

fn cannot_read(path: &Path) -> impl Fn(io::Error) -> Fail {
    move |error| Fail::new(Exit::Failed, format!("cannot read the records in {}", path.display())).because(error)
}

pub(super) fn overview(master: &Master) -> Result<Overview, Fail> {
    // These two can take a while, so they come before the reports are read.
    let (cluster, halts) = cluster_health(master).unzip();
    let collector = Collector::ask(master);
    let host = HostFacts::detect();
    let state = master.paths().state();
    let records = master.records();
    let mut reports = Archive::below(&state).all().map_err(cannot_read(&state))?;
    reports.extend(Archive::below(records).all().map_err(cannot_read(records))?);

    let seen: Option<Hosts> = Store::peek(&state.join(Hosts::FILE)).map_err(cannot_read(&state))?;
    // A host that has connected to this machine is recorded as `-ADDRESS`. Only those entries are contacts.
    let contacts = seen
        .unwrap_or_default()
        .seen
        .into_iter()
        .filter_map(|(key, contact)| Some((key.strip_prefix('-')?.to_string(), contact)));
    let (listed, list_changed) = listed_hosts(master)?;
    let targets = Targets::read(master).map_err(|error| Fail::new(Exit::Failed, error))?;
    let target = |name: &str| {
        let Revision { number, id, .. } = targets.as_ref()?.revision_of(name);
        Some(ReportedRevision { number, id })
    };
    let expected = expected(master, &this_machine(&host), &listed, &reports, &target);

    // A master that is a cluster package moves between nodes. A report is foreign if another node has received it, which shows that the
    // master ran there at that time.
    let is_foreign =
        |stored: &&StoredReport| !stored.receiver.is_empty() && !HostName::new(&stored.receiver).is_alike(&host.full);
    let former_owners: BTreeSet<&str> = reports
        .iter()
        .filter(is_foreign)
        .map(|stored| &*stored.receiver)
        .collect();
    let former_owners = Vec::from_iter(former_owners).join(", ");
    let last_foreign = reports.iter().filter(is_foreign).map(|stored| stored.received).max();

    let now = jiff::Timestamp::now();
    let sources = Sources {
        expected,
        list_changed,
        contacts: contacts.collect(),
        attempts: attempts::read(records).map_err(cannot_read(records))?,
        tree: MasterTree::at(master.tree(), &master.tree().join("inputs")).also_at(master.paths().master()),
        revisions: Revisions::of(master),
        // No host has the empty name, so this is the revision for hosts without one of their own.
        default_target: target(""),
        has_moved: last_foreign.is_some(),
        now: now.as_millisecond(),
        reports,
    };
    let mut hosts = sources.overview();
    let copied_key_notes = check_copied_keys(master, &mut hosts, now.as_second());
    correct_states(master, targets.as_ref(), &mut hosts);

    // Add the notes. A host is "inherited" if it was last seen while the master was still on another node.
    let inherited = hosts
        .iter()
        .filter(|host| host.seen > 0 && last_foreign.is_some_and(|at| host.seen <= at));
    let mut notes = match inherited.count() {
        0 => Vec::new(),
        count => vec![format!(
            "{count} of {} hosts have not reported since the master moved here from {former_owners}; \
             if it crashed there, its most recent reports are missing",
            hosts.len()
        )],
    };
    notes.extend(
        dsau_wizard::csync::open_gate(master)
            .err()
            .map(|error| error.to_string()),
    );
    notes.extend(copied_key_notes);
    notes.extend(master.misnamed_hosts(hosts.iter().map(|host| (&*host.name, &*host.own_name))));
    notes.extend(collector.iter().flat_map(Collector::notes));

    let pushes = master
        .push_log()
        .and_then(|log| log.pushes())
        .map_err(cannot_read(records))?;
    Ok(Overview {
        master: host.full,
        now: now.as_second(),
        logs: collector.map_or_default(|collector| collector.collection(&hosts, &halts.unwrap_or_default())),
        cluster,
        hosts,
        pushes: pushes.into_iter().rev().take(MAX_PUSHES).collect(),
        notes,
        rollout: targets.as_ref().and_then(Targets::unfinished_rollout),
    })
}

/// Corrects the state of hosts whose reports cannot show what is wrong: a master without its cfservd, and hosts that wait for a push.
fn correct_states(master: &Master, targets: Option<&Targets>, hosts: &mut [HostView]) {
    let is_down = is_server_down(master);
    let departures = targets.map_or_default(|targets| targets.unfinished_departures(master));
    for host in hosts {
        if host.role == HostRole::Master && is_down {
            host.state = HostState::Failing;
            host.why = "its cfservd is not running, so no host can fetch".into();
        } else if host.state == HostState::InSync && targets.is_some_and(|targets| targets.is_waiting(&host.name)) {
            host.state = HostState::Behind;
            host.why = "is new, and waits for its first push".into();
        } else if host.state == HostState::InSync
            && let Some((group, revision)) = departures.get(&*normalized_host_name(&host.name))
        {
            host.state = HostState::Behind;
            host.why =
                format!("has left the group {group} in revision {revision}, and keeps its files until it gets a push");
        }
    }
}

/// The health of the master's cluster, and its halts for maintenance. `None` without a cluster, or for a user other than root.
fn cluster_health(master: &Master) -> Option<(ClusterHealth, PlannedHalts)> {
    let sentences = |reasons: Vec<Reason>| {
        reasons
            .into_iter()
            .map(|reason| format!("{} (hint: {})", reason.message, reason.hint))
            .collect()
    };

    match health(master.paths(), CLUSTER_TIMEOUT) {
        Ok(None) | Err(HealthError::NotRoot) => None,
        Ok(Some(health)) => {
            let cluster = ClusterHealth {
                name: health.name,
                reasons: sentences(health.reasons),
                planned: sentences(health.planned.reasons),
            };
            Some((cluster, health.planned.halts))
        }
        Err(error) => {
            let cluster = dsau_cluster::here(master.paths()).ok();
            let name = cluster.as_ref().and_then(|cluster| cluster.name());
            let unknown = ClusterHealth {
                name: name.unwrap_or("?").into(),
                reasons: vec![error.to_string()],
                planned: Vec::new(),
            };
            Some((unknown, PlannedHalts::default()))
        }
    }
}

/// Whether cfservd is set up to run, and does not.
pub(super) fn is_server_down(master: &Master) -> bool {
    let config = dsau_wizard::CurrentConfig::read(master.paths());
    config.is_ok_and(|config| config.running.is_none() && (config.at_boot || master.is_package()))
}

/// Looks for keys that two machines use, as after cloning a host: such a key connects from two addresses in turn. If the key has gone
/// back to its former address only once, that is merely worth a note; these notes are returned. If it has done so more often, the host
/// is marked as failing.
fn check_copied_keys(master: &Master, hosts: &mut [HostView], now: i64) -> Vec<String> {
    let mut notes = Vec::new();
    for host in hosts {
        let location = Location::read(master.paths(), &host.name);
        match location.and_then(|location| Some((location.alternations(now), location.suspicion(now)?))) {
            Some((1, why)) => notes.push(format!("{}: {why}", host.name)),
            Some((_, why)) => {
                host.state = HostState::Failing;
                host.why = why;
            }
            None => {}
        }
    }
    notes
}

/// The names in `cfrun.hosts`, and its last change in milliseconds since the epoch.
fn listed_hosts(master: &Master) -> Result<(Vec<String>, i64), Fail> {
    let file = master.paths().cfrun_hosts();
    if !file.exists() {
        return Ok((Vec::new(), 0));
    }
    let list = CfrunHosts::read(&file).map_err(|error| Fail::new(Exit::Policy, error))?;
    let files: HashSet<&Path> = list.hosts.iter().map(|host| &*host.file).chain([&*file]).collect();
    let changed = files
        .iter()
        .filter_map(|file| file.metadata().ok())
        .map(|meta| meta.ctime() * 1000 + meta.ctime_nsec() / 1_000_000);
    let names = list.hosts.iter().map(|host| host.name.clone()).collect();
    Ok((names, changed.max().unwrap_or_default()))
}

/// The master, the members of its cluster and the listed hosts, each once.
fn expected(
    master: &Master,
    machine: &ThisMachine,
    listed: &[String],
    reports: &[StoredReport],
    target: &dyn Fn(&str) -> Option<ReportedRevision>,
) -> Vec<ExpectedHost> {
    let names_in_reports: HashSet<String> = reports
        .iter()
        .filter(|stored| !stored.address.is_empty())
        .map(|stored| stored.name.to_ascii_lowercase())
        .collect();
    let host = |name: &str, role| {
        // Addresses serve to find the reports of a host. If a report has the name of the host, no DNS look-up is needed.
        let addresses = if names_in_reports.contains(&name.to_ascii_lowercase()) {
            Vec::new()
        } else {
            sync::resolve(name, 0).unwrap_or_default()
        };
        ExpectedHost {
            name: name.to_string(),
            addresses: addresses.iter().map(|address| address.ip().to_string()).collect(),
            role,
            target: target(name),
        }
    };

    // The master comes first. `own_names` are the entries of `cfrun.hosts` that mean the master itself.
    let master_name = HostName::new(&machine.name);
    let own_names: Vec<_> = listed
        .iter()
        .filter(|name| master_name.is_alike(name) && HostName::new(name).is_this_machine(machine))
        .collect();
    let listed_name = own_names.first().copied().unwrap_or(&machine.name);

    // The master is shown under its full name. But if another host has the same short name, it needs the name that it has in the
    // list, because only that finds the records of its calls.
    let has_namesake = listed
        .iter()
        .any(|name| HostName::new(name).is_alike(master_name.short()) && !own_names.contains(&name));
    let mut hosts = vec![ExpectedHost {
        name: if has_namesake {
            listed_name.clone()
        } else {
            machine.name.clone()
        },
        addresses: machine.addresses.iter().map(ToString::to_string).collect(),
        role: HostRole::Master,
        target: target(listed_name),
    }];

    // The other members of its cluster follow. The list may have a member under its short name, or in the domain of the master.
    let cluster = dsau_cluster::here(master.paths());
    for member in cluster.iter().flat_map(|cluster| cluster.members()) {
        let name =
            find_listed(member, listed).or_else(|| find_listed(&format!("{member}.{}", master_name.domain()?), listed));
        // A master that is a package configures all members. Any other master configures only those that it lists.
        let is_managed = name.is_some() || master.is_package();
        if is_managed && !master_name.is_alike(member) {
            hosts.push(host(name.map_or(member, |name| name), HostRole::ClusterMember));
        }
    }

    // All other listed hosts are clients.
    let non_clients = hosts.len();
    let mut seen = HashSet::new();
    for name in listed {
        let is_known = |known: &ExpectedHost| same_host(&known.name, name) || known.addresses.contains(name);
        if !own_names.contains(&name)
            && !hosts[..non_clients].iter().any(is_known)
            && seen.insert(name.to_ascii_lowercase())
        {
            hosts.push(host(name, HostRole::Client));
        }
    }
    hosts
}
