//! All hosts of a site with their state, from the list of hosts, their reports, the calls of cfrun and the master's content.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::health::{ClusterHealth, Collection};
use super::history::{self, PastRun, RunOutcome};
use super::newest::last_run;
use super::sequence::position;
use super::state::{Evidence, TargetState};
use super::{Facts, HostState, LastChange, MasterTree, PromiseNote, ReportedRevision, Revisions, StoredReport};
use crate::attempts::{Attempt, Attempts};
use crate::history::Push;
use crate::names::{Namesakes, index_key};
use crate::staging::{RolloutState, UnfinishedRollout};
use dsau_transfer::state::{Contact, Pause};

/// Writes a list of hosts in short: `web[1-9]`.
pub type Fold = fn(&[&str]) -> String;

/// What a host is besides a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostRole {
    #[default]
    #[serde(rename = "")]
    Client,
    #[serde(rename = "master")]
    Master,
    #[serde(rename = "cluster member")]
    ClusterMember,
    #[serde(rename = "not in cfrun.hosts")]
    Unlisted,
}

impl fmt::Display for HostRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A host that the master should know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedHost {
    /// As `cfrun.hosts` has it.
    pub name: String,
    /// Its addresses, as far as they are known.
    pub addresses: Vec<String>,
    pub role: HostRole,
    /// With staging: the revision that it should have.
    pub target: Option<ReportedRevision>,
}

/// A host in the overview. Times are in seconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HostView {
    pub name: String,
    /// The name that it gives itself.
    #[serde(default)]
    pub own_name: String,
    /// Its address, if known.
    pub address: String,
    pub role: HostRole,
    pub state: HostState,
    /// Why it is not in sync, in one clause; failures are in `failures`.
    pub why: String,
    /// The promises that it could not keep, and the work that it owes.
    pub failures: Vec<PromiseNote>,
    /// Their number, with those that are not described.
    pub failed: u64,
    /// When they began; 0 without any.
    pub failing_since: i64,
    /// The last contact; 0: never.
    pub seen: i64,
    /// The id of its policy.
    pub policy: String,
    /// Its version of dsau.
    pub version: String,
    /// With staging: the revision of its last run, and the one that it should have.
    pub revision: Option<u64>,
    pub target: Option<u64>,
    pub last_change: Option<LastChange>,
    /// What it lists as left behind or not undone, one line each.
    #[serde(default)]
    pub leftovers: Vec<String>,
    /// Their number, with those that are not described.
    #[serde(default)]
    pub leftover_count: u64,
    #[serde(default)]
    pub pause: Option<Pause>,
    /// The services that were drained at the end of its last run.
    #[serde(default)]
    pub drained: Vec<String>,
    /// The facts in its last report. Their durations are increased by the age of the report.
    #[serde(default)]
    pub facts: Option<Facts>,
    /// The oldest first.
    pub runs: Vec<PastRun>,
}

/// Everything that `cfshow --fleet` shows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Overview {
    /// The name of the master.
    pub master: String,
    /// Seconds since the epoch.
    pub now: i64,
    pub hosts: Vec<HostView>,
    /// The latest pushes, the newest first.
    pub pushes: Vec<Push>,
    /// What the master cannot know, one sentence each.
    pub notes: Vec<String>,
    #[serde(default)]
    pub rollout: Option<UnfinishedRollout>,
    #[serde(default)]
    pub logs: Collection,
    /// `None`: the master is in no cluster.
    #[serde(default)]
    pub cluster: Option<ClusterHealth>,
}

impl Overview {
    /// Keeps only the hosts with these names.
    pub fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.hosts.retain(|host| is_kept(&host.name));
        self.logs.hosts.retain(|name, _| is_kept(name));
    }

    /// What `--exit-status` asks for. The cluster never counts.
    pub fn is_ok(&self) -> bool {
        self.hosts.iter().all(|host| host.state == HostState::InSync)
            && (!self.logs.is_required || self.logs.stopped().is_empty())
    }

    /// One sentence for each reason why the cluster is degraded.
    pub fn cluster_notes(&self) -> Vec<String> {
        let Some(ClusterHealth { name, reasons, .. }) = &self.cluster else {
            return Vec::new();
        };
        let note = |reason| format!("cluster {name} is degraded: {reason}");
        reasons.iter().map(note).collect()
    }

    /// The hosts by the revision of their last run, the newest first. Empty without staging, and if all have the same.
    pub fn revisions(&self) -> Vec<(u64, Vec<&str>)> {
        let mut hosts: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
        for host in &self.hosts {
            if let (Some(revision), Some(_)) = (host.revision, host.target) {
                hosts.entry(revision).or_default().push(&host.name);
            }
        }
        if hosts.len() <= 1 {
            return Vec::new();
        }
        hosts.into_iter().rev().collect()
    }

    /// The hosts by the version of dsau in their last report.
    pub fn versions(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut hosts = BTreeMap::<&str, Vec<&str>>::new();
        for host in self.hosts.iter().filter(|host| !host.version.is_empty()) {
            hosts.entry(&host.version).or_default().push(&host.name);
        }
        hosts
    }

    /// Each thing that is left behind or not undone, with its hosts.
    pub fn leftovers(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut hosts = BTreeMap::<&str, Vec<&str>>::new();
        for host in &self.hosts {
            for line in &host.leftovers {
                hosts.entry(line).or_default().push(&host.name);
            }
        }
        hosts
    }

    /// One sentence for each service that is drained somewhere.
    pub fn drain_notes(&self, fold: Fold) -> Vec<String> {
        let mut hosts = BTreeMap::<&str, Vec<&str>>::new();
        for host in &self.hosts {
            for service in &host.drained {
                hosts.entry(service).or_default().push(&host.name);
            }
        }
        hosts
            .iter()
            .map(|(service, hosts)| format!("service {service} is drained on {}", fold(hosts)))
            .collect()
    }

    /// One sentence about an unfinished rollout.
    pub fn rollout_note(&self) -> Option<String> {
        let rollout = self.rollout?;
        let state = match rollout.state {
            RolloutState::Running => "is running",
            RolloutState::Interrupted => "was interrupted; repeat the cfrun command to finish it",
            RolloutState::Stopped => "was stopped because a host failed",
        };
        Some(format!("the rollout of revision {} {state}", rollout.revision))
    }
}

/// Hosts that are not in sync for one reason.
#[derive(Clone, Debug)]
pub struct HostProblem<'a> {
    pub state: HostState,
    pub cause: String,
    pub hosts: Vec<&'a HostView>,
}

impl HostProblem<'_> {
    pub fn names(&self) -> Vec<&str> {
        self.hosts.iter().map(|host| host.name.as_str()).collect()
    }
}

/// Each cause once: the most urgent state first, and within a state the cause of most hosts. `describe` words a failure.
pub fn problems<'a>(
    hosts: impl IntoIterator<Item = &'a HostView>,
    describe: impl Fn(&PromiseNote) -> String,
) -> Vec<HostProblem<'a>> {
    let mut causes: BTreeMap<(HostState, String), Vec<&HostView>> = BTreeMap::new();
    for host in hosts {
        let mut host_causes = Vec::new();
        if !host.why.is_empty() {
            host_causes.push(host.why.clone());
        }
        if host.state == HostState::Failing {
            host_causes.extend(host.failures.iter().map(&describe));
        }
        for cause in host_causes {
            let known = causes.entry((host.state, cause)).or_default();
            if !known.last().is_some_and(|last| std::ptr::eq(*last, host)) {
                known.push(host);
            }
        }
    }

    let problem = |((state, cause), hosts)| HostProblem { state, cause, hosts };
    let mut problems: Vec<HostProblem<'_>> = causes.into_iter().map(problem).collect();
    problems.sort_by_key(|problem| (problem.state, std::cmp::Reverse(problem.hosts.len())));
    problems
}

/// What the overview is made of.
#[derive(Debug)]
pub struct Sources {
    /// The master, the members of its cluster, and the hosts of `cfrun.hosts`.
    pub expected: Vec<ExpectedHost>,
    /// The last change of `cfrun.hosts`, in milliseconds since the epoch.
    pub list_changed: i64,
    /// The reports that the hosts have sent to cfservd, and those that cfrun has collected.
    pub reports: Vec<StoredReport>,
    /// Clients that were in touch, by address.
    pub contacts: BTreeMap<String, Contact>,
    pub attempts: Attempts,
    /// What clients should have without staging.
    pub tree: MasterTree,
    /// What they should have with staging.
    pub revisions: Revisions,
    /// With staging: the revision of hosts that are not expected.
    pub default_target: Option<ReportedRevision>,
    /// The master is a package of a cluster that has run on another node.
    pub has_moved: bool,
    /// Milliseconds since the epoch.
    pub now: i64,
}

/// Finds reports and attempts by host. Names are keyed by [`index_key`], and the numbers are indices into [`Sources::reports`].
struct Index<'a> {
    namesakes: Namesakes,
    by_name: HashMap<String, Vec<usize>>,
    by_address: HashMap<&'a str, Vec<usize>>,
    expected: HashMap<String, Vec<&'a str>>,
    attempts: HashMap<String, Vec<(&'a str, &'a Attempt)>>,
    now: i64,
}

impl Sources {
    /// The state of every expected host, in the order of the list; then hosts that send reports without being expected.
    pub fn overview(&self) -> Vec<HostView> {
        let index = self.index();
        // For each report: whether it has been matched with a host.
        let mut taken = vec![false; self.reports.len()];
        let mut all = Vec::with_capacity(self.expected.len());
        for host in &self.expected {
            let found = self.reports_of(host, &index);
            for at in &found {
                taken[*at] = true;
            }
            all.push(self.view(host, &found, &index));
        }

        // The reports that no expected host has taken are those of unlisted hosts.
        for (at, stored) in self.reports.iter().enumerate() {
            if taken[at] {
                continue;
            }

            let name = if stored.name.is_empty() {
                &stored.address
            } else {
                &stored.name
            };
            let host = ExpectedHost {
                name: name.clone(),
                addresses: vec![stored.address.clone()],
                role: HostRole::Unlisted,
                target: self.default_target.clone(),
            };
            let mut found = self.reports_of(&host, &index);
            found.retain(|at| !taken[*at]);
            for at in &found {
                taken[*at] = true;
            }

            let view = self.view(&host, &found, &index);
            // A host that cfrun has never called was never listed and only pulls. It is shown as long as it reports.
            let only_pulls = index.attempt(name).is_none() && view.state != HostState::Silent;
            // Any other may have been taken off the list, so it is shown only if it has reported since the list last changed.
            let is_newer_than_list = |at: &usize| self.reports[*at].arrival() > self.list_changed;
            if only_pulls || found.iter().any(is_newer_than_list) {
                all.push(view);
            }
        }
        all
    }

    fn index(&self) -> Index<'_> {
        let mut index = Index {
            namesakes: Namesakes::among(self.expected.iter().map(|host| &host.name)),
            by_name: HashMap::new(),
            expected: HashMap::new(),
            by_address: HashMap::new(),
            attempts: HashMap::new(),
            now: self.now,
        };
        for host in &self.expected {
            index
                .expected
                .entry(index_key(&host.name))
                .or_default()
                .push(&host.name);
        }

        for (at, stored) in self.reports.iter().enumerate() {
            index.by_name.entry(index_key(&stored.name)).or_default().push(at);
            if !stored.address.is_empty() {
                index.by_address.entry(&stored.address).or_default().push(at);
            }
        }
        for (host, attempt) in &self.attempts {
            let name = host.split(' ').next().unwrap_or(host);
            index.attempts.entry(index_key(name)).or_default().push((name, attempt));
        }
        index
    }

    /// The reports with the host's name, and those from its addresses that do not have the name of another expected host.
    fn reports_of(&self, host: &ExpectedHost, index: &Index<'_>) -> Vec<usize> {
        let mut found: Vec<usize> = index
            .by_name
            .get(&index_key(&host.name))
            .into_iter()
            .flatten()
            .copied()
            .filter(|at| index.namesakes.means(&self.reports[*at].name, &host.name))
            .collect();
        for address in &host.addresses {
            for at in index.by_address.get(address.as_str()).into_iter().flatten() {
                let name = &self.reports[*at].name;
                let is_of_other_host = || {
                    let similar = index.expected.get(&index_key(name)).map_or(&[][..], Vec::as_slice);
                    !name.is_empty() && similar.iter().any(|other| index.namesakes.means(name, other))
                };
                if !found.contains(at) && !is_of_other_host() {
                    found.push(*at);
                }
            }
        }
        found
    }

    /// `found` are the indices of the host's records in `reports`.
    fn view(&self, host: &ExpectedHost, found: &[usize], index: &Index<'_>) -> HostView {
        let mut records: Vec<&StoredReport> = found.iter().map(|at| &self.reports[*at]).collect();
        records.sort_by_key(|stored| stored.position(self.now));
        let stored = last_run(&records, self.now);
        let mut addresses = records
            .iter()
            .rev()
            .map(|stored| &stored.address)
            .filter(|address| !address.is_empty())
            .chain(&host.addresses);
        let address = addresses.clone().next().cloned().unwrap_or_default();
        let contact = addresses.find_map(|address| self.contacts.get(address));
        let interval = records
            .iter()
            .filter(|stored| !stored.address.is_empty())
            .map(|stored| &stored.interval)
            .max_by_key(|interval| interval.count);

        let evidence = Evidence {
            stored,
            interval: interval.map_or(0.0, |interval| interval.average),
            contact,
            attempt: index.attempt(&host.name),
            wanted: host
                .target
                .as_ref()
                .map_or(TargetState::Tree(&self.tree), TargetState::Revision),
            revisions: &self.revisions,
            has_moved: self.has_moved,
            now: self.now,
        };
        let (state, mut why) = match (evidence.state(), host.role) {
            // This program runs on the master, so only the report is outdated.
            ((HostState::Outdated, _), HostRole::Master) => (HostState::Behind, "has not run since its upgrade".into()),
            ((HostState::Outdated, _), HostRole::ClusterMember) => (
                HostState::Outdated,
                "its last run was with another release; upgrade this node, and run 'cfagent' on it".into(),
            ),
            (judged, _) => judged,
        };
        // Where a site was set up by hand, a push does not reach the master, so its agent must be run by hand.
        let is_uncalled_master = host.role == HostRole::Master && evidence.attempt.is_none();
        let needs_run = state == HostState::Behind || stored.is_none();
        if is_uncalled_master && needs_run {
            why += "; run 'cfagent' on it";
        }

        let (runs, last_change) = merged_runs(&records, self.now);
        let mut view = HostView {
            name: host.name.clone(),
            address,
            role: host.role,
            state,
            why,
            seen: contact.map_or(0, |contact| contact.at),
            target: host.target.as_ref().map(|target| target.number),
            runs,
            last_change,
            ..HostView::default()
        };
        match stored {
            Some(stored) => view.add_report(stored, self.now),
            None => {
                let policy = contact.and_then(|contact| contact.policy.as_ref());
                view.policy = policy.map_or_default(|policy| policy.id.clone());
            }
        }
        view
    }
}

impl HostView {
    /// Fills in what the record with the last run says. `now` is in milliseconds since the epoch.
    fn add_report(&mut self, stored: &StoredReport, now: i64) {
        let report = &stored.report;
        self.seen = self.seen.max(stored.received);
        self.policy.clone_from(&report.policy);
        self.own_name.clone_from(&report.host);
        self.version.clone_from(&report.version);
        self.revision = report.revision.as_ref().map(|revision| revision.number);
        // A paused run applies no revision, so the last run that did counts.
        if report.pause.is_some() {
            self.revision = self.runs.iter().rev().find_map(|run| run.revision);
        }
        self.drained = report.drained().chain(&report.retired_drains).cloned().collect();
        self.pause = stored.pause(now);

        let age = u64::try_from(now / 1000 - stored.received).unwrap_or(0);
        self.facts = report.facts.clone().map(|facts| facts.aged(age));
        self.leftovers = report
            .leftovers
            .iter()
            .map(|leftover| leftover.text.clone())
            .chain(report.further_leftovers())
            .collect();
        self.leftover_count = report.leftover_count;

        if report.has_failed() {
            self.failures = report.failures.iter().chain(&report.owed).cloned().collect();
            self.failed = report.failed.max(self.failures.len() as u64);

            // The failures began with the first of the failed runs at the end of the list. Only recent runs are kept, so the record may
            // know of an earlier beginning. That one counts unless a good run has followed it.
            let failed = |run: &&PastRun| run.outcome == RunOutcome::Failed;
            let first_failed = self.runs.iter().rev().take_while(failed).last().map(|run| run.at);
            let last_good = self.runs.iter().rfind(|run| !failed(run)).map_or(0, |run| run.at);
            let recorded = (stored.failing_since > last_good).then_some(stored.failing_since);
            self.failing_since = first_failed
                .into_iter()
                .chain(recorded)
                .min()
                .unwrap_or(stored.received);
        }
    }
}

impl Index<'_> {
    fn attempt(&self, name: &str) -> Option<&Attempt> {
        let known = self.attempts.get(&index_key(name))?.iter();
        known
            .filter(|(known, _)| self.namesakes.means(known, name))
            .map(|(_, attempt)| *attempt)
            .max_by_key(|attempt| position(attempt.sequence, attempt.ended(), self.now))
    }
}

/// The runs in all records of a host, each once, and its last change.
fn merged_runs(records: &[&StoredReport], now: i64) -> (Vec<PastRun>, Option<LastChange>) {
    let mut runs: Vec<(i64, PastRun)> = Vec::new();
    let mut changes = Vec::new();
    // A pushed run is in two records. cfservd gets it before cfrun does, so the records of cfservd, which have an address, come first.
    let (pushed, sent): (Vec<&StoredReport>, Vec<_>) = records.iter().partition(|stored| stored.address.is_empty());
    for stored in sent.into_iter().chain(pushed) {
        // A record of version 0.2 has only its newest report.
        let newest = stored
            .runs
            .is_empty()
            .then(|| PastRun::of(&stored.report, stored.received));

        // `place` is the sort key of a run. It never decreases, because the runs of one record are in order whatever their times.
        let mut place = i64::MIN;
        let mut place_of_last_change = None;
        for run in stored.runs.iter().chain(&newest) {
            place = place.max(position(run.sequence, run.at.saturating_mul(1000), now));
            if stored.last_change.as_ref().is_some_and(|last| last.at == run.at) {
                place_of_last_change = Some(place);
            }
            match runs
                .iter_mut()
                .find(|(_, known)| (known.began, known.millis) == (run.began, run.millis))
            {
                Some((_, known)) => known.revision = known.revision.or(run.revision),
                None => runs.push((place, run.clone())),
            }
        }
        changes.extend(stored.last_change.as_ref().map(|last| (place_of_last_change, last)));
    }

    runs.sort_by_key(|(place, _)| *place);
    let mut runs = runs.into_iter().map(|(_, run)| run).collect();
    history::limit(&mut runs);
    let last_change = changes.into_iter().max_by_key(|(place, last)| (*place, last.at));
    (runs, last_change.map(|(_, last)| last.clone()))
}

#[cfg(test)]
mod tests;
