//! Which hosts take their turns together, and which take none. Nothing here does I/O.
//!
//! A *turn* is the work on one host: its command, its reboot and the check of its health. The turns of a *batch* run at the same time. To
//! *drain* a host is to take it out of service by the `drain=` rules of its policy.

use std::collections::{HashMap, HashSet, VecDeque};

use super::turn::{NOT_ROOT, NOT_SPARE, OTHER_TASK};
use super::{Condition, Ending, Progress, Settings, When};
use crate::fan::State;
use dsau_base::hosts::{BatchSizes, Host, HostName};

const LAST_IN_SERVICE: &str =
    "the other hosts of its service are drained; undrain one, or name only this host to accept the outage";

/// A host at the beginning of a run.
#[derive(Clone, Debug)]
pub struct Entry {
    pub host: Host,
    /// Its number in the run, `DSAU_RANK`.
    pub rank: usize,
    pub progress: Progress,
    /// The condition of the host, or why it could not be asked. A host whose turn an earlier run has begun may be down, so it is not asked
    /// and has `None`.
    pub survey: Option<Result<Condition, State>>,
}

impl Entry {
    pub fn condition(&self) -> Option<&Condition> {
        self.survey.as_ref()?.as_ref().ok()
    }

    /// Whether the two hosts must not be out of service together: they are nodes of one cluster, or a node and a quorum server. Any
    /// quorum server counts, because it may serve any cluster.
    pub fn conflicts_with(&self, other: &Entry) -> bool {
        let first = &self.progress;
        let second = &other.progress;
        let is_same_cluster = first.cluster.is_some() && first.cluster == second.cluster;
        let may_serve = |server: &Progress, node: &Progress| server.is_quorum_server && node.cluster.is_some();
        is_same_cluster || may_serve(first, second) || may_serve(second, first)
    }

    /// Keeps one entry for each machine, so that none is rebooted twice. The machine's own host name is preferred, because another name
    /// may be that of a cluster package. Returns each removed name with the one that stays.
    pub fn remove_aliases(entries: &mut Vec<Entry>) -> Vec<(Host, Host)> {
        let mut surveyed: Vec<_> = entries
            .iter()
            .filter_map(|entry| Some((&entry.host, entry.condition()?)))
            .collect();
        // Entries that are named by the host name of their machine come first, because `false` sorts before `true`.
        surveyed.sort_by_key(|(host, condition)| {
            HostName::new(&host.name).short() != HostName::new(&condition.hostname).short()
        });

        let mut machines = HashMap::new();
        let mut aliases = Vec::new();
        for (host, condition) in surveyed {
            let first = *machines
                .entry((&condition.boot_id, &condition.hostname))
                .or_insert(host);
            if first != host {
                aliases.push((host.clone(), first.clone()));
            }
        }
        entries.retain(|entry| aliases.iter().all(|(alias, _)| *alias != entry.host));
        aliases
    }
}

/// The order of the turns. Each host is given as an index into the entries.
#[derive(Debug, Default)]
pub struct Plan {
    pub batches: Vec<Vec<usize>>,
    /// The hosts that take no turn.
    pub excluded: Vec<(usize, Ending)>,
}

impl Plan {
    /// `all` are the hosts of the run, with those that an earlier run has finished.
    pub fn new(
        entries: &[Entry],
        sizes: &BatchSizes,
        all: &[Host],
        here: &Controller<'_>,
        settings: &Settings,
    ) -> Plan {
        // A host has no survey if an earlier run has begun its turn.
        let (begun, new): (Vec<usize>, Vec<usize>) = (0..entries.len()).partition(|at| entries[*at].survey.is_none());
        let mut plan = Plan::default();
        let mut changed_earlier = Vec::new();
        let mut waiting = Vec::new();
        for at in new {
            match exclusion(&entries[at], entries, here, settings) {
                Some(ending) => plan.excluded.push((at, ending)),
                None if entries[at].progress.is_touched() => changed_earlier.push(at),
                None => waiting.push(at),
            }
        }

        // Hosts that are out of service go first: their turns lose no requests, and may bring them back.
        waiting.sort_by_key(|at| !entries[*at].condition().is_some_and(is_out_of_service));
        put_owners_last(entries, &mut waiting);
        let size = |index| sizes.size(index, all.len()).min(all.len());

        // Turns that have begun are finished first. Then come the hosts that an unfinished turn of an earlier run has changed.
        plan.batches = divide(entries, begun, all, |_| all.len());
        plan.batches.extend(divide(entries, changed_earlier, all, size));
        plan.batches.extend(divide(entries, waiting, all, size));
        plan
    }
}

/// The machine on which the run is carried out.
pub struct Controller<'a> {
    pub boot_id: String,
    /// Whether a host name means this machine. It decides for a host that does not tell its boot ID.
    pub is_named_by: &'a dyn Fn(&Host) -> bool,
}

/// Why a host takes no turn, or `None` if it takes one.
fn exclusion(entry: &Entry, entries: &[Entry], here: &Controller<'_>, settings: &Settings) -> Option<Ending> {
    let failed = |text: String| Some(Ending::Failed(State::Failed(text)));
    // A turn of this machine would end the run by its reboot, or by the halt of its node, which could take the address of this session
    // away.
    let would_end_run = settings.when != When::Never || entry.progress.cluster.is_some();
    match entry.survey.as_ref()? {
        // This machine takes no turn, so a failed login to it does not matter.
        Err(_) if (here.is_named_by)(&entry.host) => Some(Ending::ThisMachine),
        Err(state) => Some(Ending::Failed(state.clone())),
        Ok(Condition { pause: Some(pause), .. }) => Some(Ending::Paused(pause.clone())),
        Ok(condition) if condition.boot_id == here.boot_id && would_end_run => Some(Ending::ThisMachine),
        Ok(condition) if !condition.is_root => failed(NOT_ROOT.into()),
        Ok(condition) if settings.upgrade && condition.upgrade.is_none() => {
            failed("it has neither apt, dnf nor zypper".into())
        }
        Ok(condition) if !condition.tasks.is_empty() => failed(OTHER_TASK.into()),
        Ok(condition) if is_last_in_service(condition, entries) => failed(LAST_IN_SERVICE.into()),
        Ok(condition) => {
            let obstacle = condition.cluster_obstacle()?;
            let has_unfinished_peer = entries
                .iter()
                .any(|other| other.host != entry.host && other.conflicts_with(entry) && other.progress.is_touched());
            // The unfinished turn of another host may be the cause of the obstacle. So this host is not excluded; its cluster is judged
            // when that turn has ended.
            if has_unfinished_peer {
                return None;
            }
            failed(format!("{NOT_SPARE}: {obstacle}"))
        }
    }
}

/// Reorders the nodes of each cluster so that those with the most packages take their turns last. A package then moves only once, and to a
/// node that is done. The nodes only swap places with each other; other hosts keep their positions in `hosts`.
fn put_owners_last(entries: &[Entry], hosts: &mut [usize]) {
    let cluster = |at: usize| entries[at].progress.cluster.as_ref();
    for key in hosts.iter().filter_map(|at| cluster(*at)).collect::<HashSet<_>>() {
        let mut nodes: Vec<_> = hosts.iter().copied().filter(|at| cluster(*at) == Some(key)).collect();
        nodes.sort_by_key(|at| entries[*at].condition().map(|condition| condition.packages().len()));
        let places = hosts.iter_mut().filter(|at| cluster(**at) == Some(key));
        for (place, node) in places.zip(nodes) {
            *place = node;
        }
    }
}

/// The name of a host without its digits. Hosts of the same kind are likely to stand in for each other.
fn kind(host: &Host) -> String {
    host.name.replace(|c: char| c.is_ascii_digit(), "")
}

/// Whether a service with `drain=` gets no work from this host: it is drained there, or the host is unhealthy.
fn is_out_of_service(condition: &Condition) -> bool {
    condition
        .drains
        .values()
        .any(|is_drained| *is_drained || !condition.unhealthy.is_empty())
}

/// Whether the host is out of service, and no turn will bring it back.
fn stays_out(condition: &Condition) -> bool {
    condition.is_held || (condition.pause.is_some() && is_out_of_service(condition))
}

/// Whether draining this host would leave one of its services without any host, because all others [stay out](stays_out).
fn is_last_in_service(condition: &Condition, entries: &[Entry]) -> bool {
    let is_last = |service: &String| {
        let (staying_out, available): (Vec<_>, Vec<_>) = entries
            .iter()
            .filter_map(Entry::condition)
            .filter(|other| other.drains.contains_key(service))
            .partition(|other| stays_out(other));
        // The one available host is this one. A service that has only ever had one host does not count.
        !staying_out.is_empty() && available.len() == 1
    };

    // A host that somebody keeps drained serves nothing anyway.
    if condition.is_held {
        return false;
    }
    // An unfinished turn has drained a host, and will bring it back.
    if entries.iter().any(|entry| entry.progress.is_drained) {
        return false;
    }
    condition.drains.keys().any(is_last)
}

/// Whether `host` may join `batch`: at least half of the hosts of each of its services with `drain=` must stay in service. A batch may
/// always have one host of a service, or that host would never get its turn.
fn can_drain(entries: &[Entry], host: usize, batch: &[usize]) -> bool {
    let Some(condition) = entries[host].condition() else {
        return true;
    };
    condition.drains.keys().all(|service| {
        let has_service = |at: &usize| {
            entries[*at]
                .condition()
                .is_some_and(|other| other.drains.contains_key(service))
        };
        let would_be_out = |at: &&usize| {
            **at == host || batch.contains(at) || entries[**at].condition().is_some_and(is_out_of_service)
        };
        let pool: Vec<usize> = (0..entries.len()).filter(has_service).collect();
        let is_first_of_service = !batch.iter().any(has_service);
        is_first_of_service || pool.iter().filter(would_be_out).count() <= pool.len() / 2
    })
}

/// Divides `hosts` into batches; `size` gives the size of the batch with that index. A batch takes each [`kind`] of host only in
/// proportion, rounded up: of 8 `web` and 2 `db` hosts, a batch of 5 takes at most 4 `web` and 1 `db`.
fn divide(entries: &[Entry], hosts: Vec<usize>, all: &[Host], size: impl Fn(usize) -> usize) -> Vec<Vec<usize>> {
    let mut counts: HashMap<String, usize> = HashMap::new();
    for host in all {
        *counts.entry(kind(host)).or_default() += 1;
    }
    let mut rest = VecDeque::from(hosts);
    let mut batches = Vec::new();
    while !rest.is_empty() {
        let mut batch = Vec::<usize>::new();
        let mut deferred = Vec::new();
        // How many more hosts of each kind this batch may take.
        let mut room = HashMap::new();
        let size = size(batches.len());
        let share = |kind: &String| (counts.get(kind).unwrap_or(&1) * size).div_ceil(all.len());
        while batch.len() < size
            && let Some(at) = rest.pop_front()
        {
            let room = room.entry(kind(&entries[at].host)).or_insert_with_key(share);
            let has_conflict = || batch.iter().any(|member| entries[*member].conflicts_with(&entries[at]));
            if *room == 0 || !can_drain(entries, at, &batch) || has_conflict() {
                deferred.push(at);
            } else {
                *room -= 1;
                batch.push(at);
            }
        }
        // Hosts that did not fit are the first candidates for the next batch.
        for at in deferred.into_iter().rev() {
            rest.push_front(at);
        }
        batches.push(batch);
    }
    batches
}
