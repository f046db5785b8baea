//! All hosts of a site with their state, from the list of hosts, their reports and the files of the master.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{LastChange, MasterTree, PromiseNote, StoredReport};
use dsau_transfer::state::Contact;

/// Seconds without contact after which a host is silent, unless its usual interval is longer.
const SILENT_AFTER: i64 = 2 * 3600;

/// A host that the master should know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedHost {
    /// As `cfrun.hosts` has it.
    pub name: String,
    /// Its addresses; none if the name does not resolve.
    pub addresses: Vec<String>,
    /// What it is besides a client: `master`, `member`. Empty for most.
    pub role: &'static str,
}

/// The state of a host, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HostState {
    /// Its last run could not keep all promises.
    Failing,
    /// It has not reported for a long time, or is refused.
    Silent,
    /// It runs older files than the master has.
    Behind,
    /// It was in touch, but sends no reports: its dsau is older.
    Unknown,
    /// It has what the master has, and every promise is kept.
    InSync,
}

impl HostState {
    /// All states, the most urgent first.
    pub const ALL: [HostState; 5] = [
        HostState::Failing,
        HostState::Silent,
        HostState::Behind,
        HostState::Unknown,
        HostState::InSync,
    ];

    /// For people and programs.
    pub fn name(self) -> &'static str {
        match self {
            HostState::Failing => "failing",
            HostState::Silent => "silent",
            HostState::Behind => "behind",
            HostState::Unknown => "unknown",
            HostState::InSync => "in sync",
        }
    }
}

/// A host in the overview.
#[derive(Clone, Debug, PartialEq)]
pub struct HostView {
    pub name: String,
    /// Its address, if known.
    pub address: String,
    /// See [`ExpectedHost::role`].
    pub role: &'static str,
    pub state: HostState,
    /// Why it is not in sync, in one clause; failures are in `failures`.
    pub why: String,
    /// The promises that it could not keep.
    pub failures: Vec<PromiseNote>,
    /// Failures beyond those described.
    pub failed: u64,
    /// When they began; 0 without any.
    pub failing_since: i64,
    /// The last contact, in seconds since the epoch; 0: never.
    pub seen: i64,
    /// The id of its policy.
    pub policy: String,
    /// Its version of dsau.
    pub version: String,
    pub last_change: Option<LastChange>,
}

/// What the overview is made of.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The hosts of `cfrun.hosts`, the master, members of the cluster.
    pub expected: Vec<ExpectedHost>,
    /// See [`super::Archive::all`].
    pub reports: Vec<StoredReport>,
    /// Clients that were in touch, by address.
    pub contacts: BTreeMap<String, Contact>,
    /// The files that clients should have.
    pub master: MasterTree,
    /// Seconds since the epoch.
    pub now: i64,
}

fn short(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}

fn same_name(one: &str, other: &str) -> bool {
    let is_short = !one.contains('.') || !other.contains('.');
    one.eq_ignore_ascii_case(other) || (is_short && short(one).eq_ignore_ascii_case(short(other)))
}

/// Where a site was set up by hand, a push may not reach the master.
const RUN_ON_MASTER: &str = "run 'cfagent' on it";

impl Sources {
    /// The state of every expected host, in the order of the list; then hosts that sent reports without being expected.
    pub fn overview(&self) -> Vec<HostView> {
        let mut newest: Vec<&StoredReport> = self.reports.iter().collect();
        newest.sort_by_key(|stored| std::cmp::Reverse(stored.received));
        let mut by_address: HashMap<&str, usize> = HashMap::new();
        let mut by_name: HashMap<String, usize> = HashMap::new();
        for (at, stored) in newest.iter().enumerate() {
            by_address.entry(&stored.address).or_insert(at);
            by_name.entry(short(&stored.name).to_ascii_lowercase()).or_insert(at);
        }
        let mut taken = vec![false; newest.len()];
        let mut all = Vec::with_capacity(self.expected.len());
        for host in &self.expected {
            let named = by_name.get(&short(&host.name).to_ascii_lowercase());
            let named = named.filter(|at| same_name(&newest[**at].name, &host.name));
            let found = named.or_else(|| {
                host.addresses
                    .iter()
                    .find_map(|address| by_address.get(address.as_str()))
            });
            let stored = found.map(|at| {
                taken[*at] = true;
                newest[*at]
            });
            all.push(self.view(host, stored));
        }
        let known = |stored: &StoredReport| {
            let expected = |host: &ExpectedHost| {
                host.addresses.contains(&stored.address)
                    || (!stored.name.is_empty() && same_name(&host.name, &stored.name))
            };
            self.expected.iter().any(expected)
        };
        // A host that got a new key has left two reports.
        let mut listed = HashSet::new();
        for (stored, taken) in newest.into_iter().zip(taken) {
            let name = if stored.name.is_empty() {
                &stored.address
            } else {
                &stored.name
            };
            if !taken && !known(stored) && listed.insert(name.to_ascii_lowercase()) {
                let host = ExpectedHost {
                    name: name.clone(),
                    addresses: vec![stored.address.clone()],
                    role: "not in cfrun.hosts",
                };
                all.push(self.view(&host, Some(stored)));
            }
        }
        all
    }

    fn view(&self, host: &ExpectedHost, stored: Option<&StoredReport>) -> HostView {
        let contact = host.addresses.iter().find_map(|address| self.contacts.get(address));
        let mut view = HostView {
            name: host.name.clone(),
            address: host.addresses.first().cloned().unwrap_or_default(),
            role: host.role,
            state: HostState::Silent,
            why: match host.role {
                "master" => format!("no run yet; {RUN_ON_MASTER}"),
                _ => "no sign of life yet".into(),
            },
            failures: Vec::new(),
            failed: 0,
            failing_since: 0,
            seen: contact.map_or(0, |contact| contact.at),
            policy: contact
                .and_then(|contact| contact.policy.as_ref())
                .map_or(String::new(), |p| p.id.clone()),
            version: String::new(),
            last_change: None,
        };
        let Some(stored) = stored else {
            if view.seen > 0 {
                let is_silent = self.now - view.seen > SILENT_AFTER;
                view.state = if is_silent {
                    HostState::Silent
                } else {
                    HostState::Unknown
                };
                view.why = if is_silent {
                    ""
                } else {
                    "its dsau is older and sends no reports"
                }
                .into();
            }
            return view;
        };
        let report = &stored.report;
        view.address.clone_from(&stored.address);
        view.seen = view.seen.max(stored.received);
        view.policy.clone_from(&report.policy);
        view.version.clone_from(&report.version);
        view.last_change.clone_from(&stored.last_change);
        let usual = 3.0 * stored.interval.average;
        let is_silent = (self.now - view.seen) as f64 > usual.max(SILENT_AFTER as f64);
        if report.has_failed() {
            view.failures.clone_from(&report.failures);
            view.failed = report.failed.max(report.failures.len() as u64);
            view.failing_since = stored.failing_since;
        }
        let started = stored
            .received
            .saturating_sub(i64::try_from(report.millis / 1000).unwrap_or(0));
        (view.state, view.why) = if is_silent {
            (HostState::Silent, String::new())
        } else if let Some(reason) = self.refused_since(stored) {
            (HostState::Silent, format!("refused by this master: {reason}"))
        } else if report.has_failed() {
            let why = if view.failures.is_empty() && report.status != 0 {
                format!("cfagent ended with status {}", report.status)
            } else {
                String::new()
            };
            (HostState::Failing, why)
        } else if let Some(file) = self.master.newer_than(&report.files, started) {
            let hint = if host.role == "master" {
                format!("; {RUN_ON_MASTER}")
            } else {
                String::new()
            };
            (HostState::Behind, format!("{file} has changed on the master{hint}"))
        } else {
            (HostState::InSync, String::new())
        };
        view
    }

    /// Why the master has refused a host since its last report.
    fn refused_since(&self, stored: &StoredReport) -> Option<&str> {
        let contact = self.contacts.get(&stored.address)?;
        let (at, reason) = contact.refused.as_ref()?;
        (*at >= stored.received.max(contact.at)).then_some(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::RunReport;
    use dsau_transfer::state::RunningAverage;

    fn stored(name: &str, address: &str, received: i64, report: RunReport) -> StoredReport {
        StoredReport {
            name: name.into(),
            address: address.into(),
            received,
            report,
            ..StoredReport::default()
        }
    }

    fn expected(name: &str, address: &str) -> ExpectedHost {
        ExpectedHost {
            name: name.into(),
            addresses: vec![address.into()],
            role: "",
        }
    }

    #[test]
    fn refused_host_is_silent_until_it_is_let_in() {
        let mut sources = Sources {
            expected: vec![expected("c.x", "10.0.0.1")],
            reports: vec![stored("c.x", "10.0.0.1", 100, RunReport::default())],
            now: 200,
            ..Sources::default()
        };
        for (at, refused, state) in [(100, 150, HostState::Silent), (160, 150, HostState::InSync)] {
            let contact = Contact {
                at,
                refused: Some((refused, "wrong key".into())),
                ..Contact::default()
            };
            sources.contacts.insert("10.0.0.1".into(), contact);
            let view = sources.overview().remove(0);
            assert_eq!((view.state, view.why.contains("wrong key")), (state, refused > at));
        }
    }

    #[test]
    fn state_tells_what_needs_attention() {
        let now = 1_000_000;
        let failed = RunReport {
            failed: 1,
            ..RunReport::default()
        };
        let old = RunReport {
            files: BTreeMap::from([("cf.main".to_string(), "old".to_string())]),
            ..RunReport::default()
        };
        let mut daily = stored("daily.x", "10.0.0.5", now - 80_000, RunReport::default());
        daily.interval = RunningAverage {
            count: 9,
            average: 86_400.0,
            variance: 0.0,
        };
        let master = MasterTree {
            files: BTreeMap::from([("cf.main".to_string(), "new".to_string())]),
            ..MasterTree::default()
        };
        let sources = Sources {
            expected: vec![
                expected("good", "10.0.0.1"),
                expected("bad.x", "10.0.0.2"),
                expected("old.x", "10.0.0.3"),
                expected("gone.x", "10.0.0.4"),
                expected("daily.x", "10.0.0.5"),
                expected("never.x", "10.0.0.6"),
                expected("former.x", "10.0.0.7"),
            ],
            reports: vec![
                stored("good.x", "10.0.0.1", now - 60, RunReport::default()),
                // Known by its address only.
                stored("", "10.0.0.2", now - 60, failed),
                stored("old.x", "10.0.0.3", now - 60, old),
                stored("gone.x", "10.0.0.4", now - 80_000, RunReport::default()),
                daily,
                stored("new.x", "10.0.0.99", now, RunReport::default()),
            ],
            contacts: BTreeMap::from([(
                "10.0.0.7".to_string(),
                Contact {
                    at: now - 9,
                    ..Contact::default()
                },
            )]),
            master,
            now,
        };
        let states: Vec<(String, &str)> = sources
            .overview()
            .into_iter()
            .map(|view| (view.name, view.state.name()))
            .collect();
        let states: Vec<(&str, &str)> = states.iter().map(|(name, state)| (name.as_str(), *state)).collect();
        assert_eq!(
            states,
            [
                ("good", "in sync"),
                ("bad.x", "failing"),
                ("old.x", "behind"),
                ("gone.x", "silent"),
                ("daily.x", "in sync"),
                ("never.x", "silent"),
                ("former.x", "unknown"),
                ("new.x", "in sync"),
            ]
        );
    }
}
