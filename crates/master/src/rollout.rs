//! `cfrun --batch`: pushes a revision to a few hosts at a time, and takes it back at the first batch that fails.
//!
//! A host is good when its agent has no new failure, and it then confirms the revision on a new connection. Until its batch is good,
//! its target is only on trial: if this process ends, the master returns it to its previous revision, and a host that was not
//! confirmed reverts by itself.

use std::collections::{BTreeSet, HashMap};
use std::str::FromStr;
use std::thread;
use std::time::{Duration, Instant};

use crate::calls::{CallResult, Progress, Run};
use crate::fleet::{Archive, RunReport, StoredReport};
use crate::staging::{Staging, StagingError};
use dsau_transfer::fsx::Revision;

/// Time beyond the confirmation timeout that a host gets to revert and reload.
const REVERT_TIME: Duration = Duration::from_secs(30);
/// Time between calls of a host that does not answer after a stop.
const RECALL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BatchSize {
    Hosts(usize),
    Percent(usize),
}

/// The sizes of the batches, such as `1,25%`. The last one is repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchSizes(Vec<BatchSize>);

#[derive(Debug, thiserror::Error)]
#[error("invalid batch size '{0}': expected a number of hosts or a percentage from 1% to 100%")]
pub struct InvalidBatchSize(String);

impl FromStr for BatchSizes {
    type Err = InvalidBatchSize;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let size = |word: &str| match word.strip_suffix('%').map(str::parse) {
            Some(Ok(percent @ 1..=100)) => Some(BatchSize::Percent(percent)),
            Some(_) => None,
            None => word.parse().ok().filter(|hosts| *hosts > 0).map(BatchSize::Hosts),
        };
        let sizes = text
            .split(',')
            .map(|word| size(word.trim()).ok_or_else(|| InvalidBatchSize(word.into())));
        sizes.collect::<Result<_, _>>().map(BatchSizes)
    }
}

impl BatchSizes {
    /// Percentages are of all these hosts, and are rounded up.
    fn split<'a>(&self, hosts: &'a [usize]) -> Vec<&'a [usize]> {
        let (mut batches, mut rest) = (Vec::new(), hosts);
        for size in self.0.iter().chain(self.0.last().into_iter().cycle()) {
            if rest.is_empty() {
                break;
            }
            let count = match size {
                BatchSize::Hosts(count) => *count,
                BatchSize::Percent(percent) => (hosts.len() * percent).div_ceil(100),
            };
            let batch;
            (batch, rest) = rest.split_at(count.min(rest.len()));
            batches.push(batch);
        }
        batches
    }
}

/// What happens during a rollout. Hosts are indices into [`Run::hosts`].
pub enum Event<'a> {
    /// A host did not answer before the first batch, and is left out.
    Skipped(usize, CallResult),
    /// A batch begins: its number from 1, the number of batches, its hosts.
    Batch(usize, usize, &'a [usize]),
    Call(Progress<CallResult>),
    /// These hosts failed. Those that were touched go back now.
    Stopping(&'a [usize]),
    /// These hosts do not answer. They are called again for this time.
    Waiting(&'a [usize], Duration),
    /// The last call of a host after its target has gone back.
    Returned(usize, CallResult),
}

/// A rollout that was taken back.
#[derive(Debug, Default)]
pub struct Stopped {
    pub returned: Vec<usize>,
    /// Touched hosts that have not completed a run since. They go back with their next one.
    pub pending: Vec<usize>,
    pub untouched: usize,
    /// Commands and packages that the revision has run or changed.
    pub irreversible: BTreeSet<String>,
}

pub struct Rollout<'a> {
    pub run: &'a Run<'a>,
    pub revision: Revision,
    pub sizes: &'a BatchSizes,
    pub confirm_timeout: Duration,
    /// The master, which goes last and alone.
    pub master: Option<usize>,
    /// All hosts are meant: new ones get the revision too.
    pub is_for_all: bool,
}

/// Why a rollout could not go on.
#[derive(Debug, thiserror::Error)]
pub enum RolloutError {
    #[error("no client is responding, so the revision cannot be tested")]
    NoHost,
    #[error(transparent)]
    Staging(#[from] StagingError),
}

impl Rollout<'_> {
    /// `None`: all batches were good, and the skipped hosts get the revision with their next run.
    pub fn run(
        &self,
        staging: &mut Staging<'_>,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Result<Option<Stopped>, RolloutError> {
        let all: Vec<usize> = (0..self.run.hosts.len()).collect();
        let mut up = Vec::new();
        self.run
            .each(&all, &|host| self.run.probe(host), &mut |progress| match progress {
                Progress::Ended(host, result) if result.failure.is_some() => observe(Event::Skipped(host, result)),
                Progress::Ended(host, _) => up.push(host),
                Progress::Began(_) => {}
            });
        up.sort_unstable();
        let (master, clients): (Vec<usize>, Vec<usize>) = up.iter().partition(|host| Some(**host) == self.master);
        if up.is_empty() || clients.is_empty() && all.len() > 1 {
            return Err(RolloutError::NoHost);
        }
        let mut batches = self.sizes.split(&clients);
        batches.extend(Some(master.as_slice()).filter(|master| !master.is_empty()));
        let before = self.failing_before(staging);
        let (mut touched, mut irreversible) = (Vec::new(), BTreeSet::new());
        for (at, batch) in batches.iter().enumerate() {
            let names = self.names(batch);
            touched.extend(
                batch
                    .iter()
                    .zip(&names)
                    .map(|(host, name)| (*host, staging.targets().revision_of(name))),
            );
            staging.try_out(&self.revision, &names, self.confirm_timeout)?;
            observe(Event::Batch(at + 1, batches.len(), batch));
            let bad = self.push(batch, &before, &mut irreversible, observe);
            if !bad.is_empty() {
                observe(Event::Stopping(&bad));
                let (returned, pending) = self.take_back(staging, &touched, observe)?;
                let untouched = all.len() - touched.len();
                return Ok(Some(Stopped {
                    returned,
                    pending,
                    untouched,
                    irreversible,
                }));
            }
            staging.keep(&self.revision, Some(&names))?;
        }
        let names = self.names(&all);
        staging.assign(&self.revision, Some(names.as_slice()).filter(|_| !self.is_for_all))?;
        Ok(None)
    }

    fn names(&self, hosts: &[usize]) -> Vec<&str> {
        hosts.iter().map(|host| self.run.hosts[*host].name.as_str()).collect()
    }

    /// The last reports of the hosts that failed with another revision. A failure with this one is never excused.
    fn failing_before(&self, staging: &Staging<'_>) -> HashMap<usize, RunReport> {
        let places = [self.run.paths.state(), staging.master().records().into()];
        let mut reports: Vec<StoredReport> = places
            .iter()
            .flat_map(|dir| Archive::below(dir).all().unwrap_or_default())
            .collect();
        reports.sort_by_key(StoredReport::arrival);
        let names = reports
            .iter()
            .flat_map(|stored| [(&stored.name, stored), (&stored.address, stored)]);
        let newest: HashMap<String, &StoredReport> = names
            .map(|(name, stored)| (name.to_ascii_lowercase(), stored))
            .collect();
        let failing = self.run.hosts.iter().enumerate().filter_map(|(number, host)| {
            let report = &newest.get(&host.name.to_ascii_lowercase())?.report;
            let has_revision = staging.targets().revision_of(&host.name).id == self.revision.id
                || report.revision.as_ref().is_some_and(|had| had.id == self.revision.id);
            (report.has_failed() && !has_revision).then(|| (number, report.clone()))
        });
        failing.collect()
    }

    /// Runs a batch; returns its bad hosts.
    fn push(
        &self,
        batch: &[usize],
        before: &HashMap<usize, RunReport>,
        irreversible: &mut BTreeSet<String>,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Vec<usize> {
        let work = |host: usize| {
            let mut result = self.run.call(host).expecting(self.run.hosts[host], &self.revision);
            if result.failure.is_some() || has_new_failure(&result, before.get(&host)) {
                return (false, result);
            }
            result.failure = self.run.confirm(host, self.revision.number);
            (result.failure.is_none(), result)
        };
        let mut bad = Vec::new();
        self.run.each(batch, &work, &mut |progress| match progress {
            Progress::Began(host) => observe(Event::Call(Progress::Began(host))),
            Progress::Ended(host, (is_good, result)) => {
                bad.extend((!is_good).then_some(host));
                // A command that failed has run too.
                let notes = result
                    .report
                    .iter()
                    .flat_map(|report| report.changes.iter().chain(&report.failures));
                let promises = notes.map(|note| &note.promise);
                irreversible.extend(promises.filter(|promise| is_irreversible(promise)).cloned());
                observe(Event::Call(Progress::Ended(host, result)));
            }
        });
        bad.sort_unstable();
        bad
    }

    /// Returns the touched hosts to their revisions; gives those that have run since, and the others.
    fn take_back(
        &self,
        staging: &mut Staging<'_>,
        touched: &[(usize, Revision)],
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Result<(Vec<usize>, Vec<usize>), StagingError> {
        let targets = touched
            .iter()
            .map(|(host, before)| (self.run.hosts[*host].name.as_str(), before.clone()));
        staging.take_back(&targets.collect::<Vec<_>>())?;
        let patience = self.confirm_timeout + REVERT_TIME;
        let (began, mut is_first) = (Instant::now(), true);
        let (mut returned, mut pending) = (Vec::new(), Vec::new());
        let mut waiting: Vec<usize> = touched.iter().map(|(host, _)| *host).collect();
        while !waiting.is_empty() {
            let is_last = began.elapsed() > patience;
            let mut silent = Vec::new();
            self.run.each(&waiting, &|host| self.run.call(host), &mut |progress| {
                let Progress::Ended(host, result) = progress else {
                    return;
                };
                // A host that has cut itself off may still count the broken connection, and refuse a second one.
                if result.failure.is_some() && result.report.is_none() && !is_last {
                    return silent.push(host);
                }
                if result.failure.is_some() {
                    &mut pending
                } else {
                    &mut returned
                }
                .push(host);
                observe(Event::Returned(host, result));
            });
            waiting = silent;
            waiting.sort_unstable();
            if !waiting.is_empty() {
                if std::mem::take(&mut is_first) {
                    observe(Event::Waiting(&waiting, patience.saturating_sub(began.elapsed())));
                }
                thread::sleep(RECALL);
            }
        }
        returned.sort_unstable();
        pending.sort_unstable();
        Ok((returned, pending))
    }
}

/// Whether a run has a failure that the host did not have before. Rules are not compared: their line numbers change.
fn has_new_failure(result: &CallResult, before: Option<&RunReport>) -> bool {
    let Some(report) = &result.report else {
        return result.ran.as_ref().is_some_and(|ran| ran.failed > 0);
    };
    let Some(before) = before else {
        return report.has_failed();
    };
    let known: BTreeSet<_> = before.failures.iter().map(|note| (&note.promise, &note.text)).collect();
    report.failed > before.failed
        || report.has_failed() && !before.has_failed()
        || report
            .failures
            .iter()
            .any(|note| !known.contains(&(&note.promise, &note.text)))
}

/// Whether a promise, named by its action and object, changes what a run of the previous revision does not restore.
fn is_irreversible(promise: &str) -> bool {
    let action = promise.split(' ').next().unwrap_or_default();
    ["shellcommands", "packages", "users", "processes", "methods"].contains(&action)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::PromiseNote;

    #[test]
    fn last_batch_size_repeats() {
        let hosts: Vec<usize> = (0..12).collect();
        for (text, expected) in [
            ("1,25%", &[1, 3, 3, 3, 2][..]),
            ("5", &[5, 5, 2]),
            ("1%, 100%", &[1, 11]),
            ("99", &[12]),
        ] {
            let batches = text.parse::<BatchSizes>().unwrap().split(&hosts);
            assert_eq!(
                batches.iter().map(|batch| batch.len()).collect::<Vec<_>>(),
                expected,
                "{text}"
            );
        }
        for text in ["", "0", "0%", "101%", "1,", "-1", "1.5", "half"] {
            assert!(text.parse::<BatchSizes>().is_err(), "{text}");
        }
    }

    #[test]
    fn only_new_failures_count() {
        let report = |notes: &[(&str, &str)]| RunReport {
            failed: notes.len() as u64,
            failures: notes
                .iter()
                .map(|(rule, text)| PromiseNote::new(*rule, "copy /a", *text))
                .collect(),
            ..RunReport::default()
        };
        let is_new = |now: &[(&str, &str)], before: Option<&[(&str, &str)]>| {
            let result = CallResult {
                report: Some(report(now)),
                ..CallResult::default()
            };
            has_new_failure(&result, before.map(report).as_ref())
        };
        assert!(!is_new(&[], None));
        assert!(is_new(&[("cf.main:1", "gone")], None));
        assert!(!is_new(&[("cf.main:9", "gone")], Some(&[("cf.main:1", "gone")])));
        assert!(is_new(&[("cf.main:1", "denied")], Some(&[("cf.main:1", "gone")])));
    }
}
