//! Decides whether a host is *good* with the new revision. First, its run must have no failure that the host did not have before. Then, on
//! a new connection, its agent must confirm that it has reverted nothing, can still fetch, and has healthy services. The master itself is
//! confirmed only after clients have fetched from it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};

use super::canaries::Canaries;
use super::witnesses::Witnesses;
use super::{Event, Rollout};
use crate::Master;
use crate::calls::{CallResult, Failure, FailureKind, Progress};
use crate::fleet::{PromiseNote, Revisions, RunReport};

/// What the hosts of a rollout have shown so far.
pub(super) struct Proofs<'a> {
    rollout: &'a Rollout<'a>,
    master: Master,
    trees: Mutex<Revisions>,
    /// The last reports of the hosts that failed already before the rollout. A failure that is in such a report does not make its host bad.
    failing_before: HashMap<usize, RunReport>,
    good: BTreeMap<usize, Good>,
}

/// What a good host has shown.
struct Good {
    /// The revision has changed something on the host.
    has_effect: bool,
    /// The effect was a change of the revision, and not just a repair of drift.
    has_tested: bool,
    has_services: bool,
}

impl Good {
    fn of(host: usize, result: &CallResult, canaries: &mut Canaries<'_>) -> Good {
        let report = result.report.as_ref();
        let generations = report.and_then(|report| report.generations.as_ref());
        // Without a report of its generations, as from a `cfrunCommand` that is no agent, any change counts as an effect.
        let has_changed = match generations {
            Some(generations) => generations.has_effect,
            None => report.is_none_or(RunReport::has_changed),
        };
        // A standby, a cluster node that does not run the package, has only stored the files. That is no effect.
        let is_standby = report.is_some_and(|report| report.awaits_owner.is_some());
        let has_effect = has_changed && !is_standby;
        Good {
            has_effect,
            has_tested: canaries.note_good(host, result, has_effect),
            has_services: generations.is_some_and(|generations| generations.has_services),
        }
    }
}

impl<'a> Proofs<'a> {
    pub fn new(rollout: &'a Rollout<'a>, master: &Master) -> Self {
        Proofs {
            rollout,
            master: master.clone(),
            trees: Mutex::new(Revisions::of(master)),
            failing_before: HashMap::new(),
            good: BTreeMap::new(),
        }
    }

    /// Takes the last report that a host has given before the rollout.
    pub fn note_last_run(&mut self, host: usize, report: RunReport) {
        let wanted = self.rollout.plan.revision_of(self.rollout.name(host));
        let has_revision = !self.rollout.moves(host) || report.revision.as_ref().is_some_and(|had| had.id == wanted.id);
        let can_judge = report.owed.is_empty() && knows_earlier_failures(&report);
        // A failure that the new revision itself may have caused must not excuse it. So the report is kept only if the agent can tell the
        // failures of the revision before, or if the host has not had the new one yet.
        if report.has_failed() && (can_judge || !has_revision) {
            self.failing_before.insert(host, report);
        }
    }

    pub fn has_effect(&self, host: usize) -> bool {
        self.good.get(&host).is_some_and(|good| good.has_effect)
    }

    pub fn has_tested(&self, host: usize) -> bool {
        self.good.get(&host).is_some_and(|good| good.has_tested)
    }

    /// Runs a batch; returns its bad hosts, and those that are paused.
    pub fn run_batch(
        &mut self,
        batch: &[usize],
        canaries: &mut Canaries<'_>,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> (Vec<usize>, Vec<usize>) {
        let mut good = Vec::new();
        let mut bad = Vec::new();
        let mut paused = Vec::new();
        self.rollout
            .run
            .each(batch, &|host| self.prove(host), &mut |progress| match progress {
                Progress::Began(host) => observe(Event::Call(Progress::Began(host))),
                Progress::Ended(host, (is_good, result)) => {
                    if result.pause().is_some() {
                        paused.push(host)
                    } else if is_good {
                        good.push((host, Good::of(host, &result, canaries)))
                    } else {
                        bad.push(host)
                    }
                    observe(Event::Call(Progress::Ended(host, result)));
                }
            });
        self.good.extend(good);
        bad.sort_unstable();
        (bad, paused)
    }

    /// Runs the agent of a host, and has it confirm the revision. Returns whether the host is good, and the result of the call.
    fn prove(&self, host: usize) -> (bool, CallResult) {
        let run = self.rollout.run;
        let revision = self.rollout.plan.revision_of(self.rollout.name(host));
        let is_master = Some(host) == self.rollout.batches.master && self.rollout.moves(host);
        // The witnesses are clients that must still be able to fetch after the master has changed itself.
        let first_good = self.good.keys().next().copied();
        let witnesses = is_master.then(|| Witnesses::find(self.rollout, &self.master, host, first_good));

        let mut result = run.call(host, Some(&revision)).expecting(run.hosts[host], &revision);
        if result.failure.is_some()
            || result.pause().is_some()
            || has_new_failure(&result, self.failing_before.get(&host))
        {
            return (false, result);
        }

        result.failure = self
            .stale_policy(host, revision.number, &result)
            .or_else(|| witnesses.and_then(|witnesses| witnesses.failure()))
            .or_else(|| run.confirm(host, revision.number));
        (result.failure.is_none(), result)
    }

    /// Returns a failure if the host has run other policy files than those of the revision, and so has not tried it.
    fn stale_policy(&self, host: usize, revision: u64, result: &CallResult) -> Option<Failure> {
        // Without `policy_copies`, the report does not say which policy files come from elsewhere.
        let report = result.report.as_ref().filter(|report| report.policy_copies.is_some())?;
        let trees = self.trees.lock().unwrap_or_else(PoisonError::into_inner);
        let why = match trees.stale_policy_file(revision, report) {
            Ok(file) => format!("its update.conf has not fetched {}", dsau_base::log::clean(&file?)),
            Err(error) => error.to_string(),
        };
        let name = self.rollout.name(host);
        Some((
            FailureKind::Failed,
            format!("{name} did not run revision {revision}: {why}"),
        ))
    }

    /// Checks the services of hosts that were good; returns those that no longer are.
    pub fn check_again(&self, hosts: &[usize], observe: &mut dyn FnMut(Event<'_>)) -> Vec<usize> {
        let rollout = self.rollout;
        let mut bad = Vec::new();
        // A host is asked again if the revision has touched its services. After a wait, so is every host on which the revision had an
        // effect, because it may have become unreachable.
        let is_due = |good: &Good| good.has_services || (good.has_effect && !rollout.batches.wait.is_zero());
        let hosts: Vec<usize> = hosts
            .iter()
            .copied()
            .filter(|host| self.good.get(host).is_some_and(is_due))
            .collect();

        let verify = |host| {
            rollout
                .run
                .verify(host, rollout.plan.revision_of(rollout.name(host)).number)
        };
        rollout.run.each(&hosts, &verify, &mut |progress| {
            if let Progress::Ended(host, Some(failure)) = progress {
                bad.push(host);
                observe(Event::Relapsed(host, failure));
            }
        });
        bad.sort_unstable();
        bad
    }
}

/// Whether the agent itself compares each error with those of the revision before.
fn knows_earlier_failures(report: &RunReport) -> bool {
    report
        .generations
        .as_ref()
        .is_some_and(|generations| generations.knows_earlier_failures)
}

/// Whether a run has a failure that the host did not have before. Rules are not compared: their line numbers change.
fn has_new_failure(result: &CallResult, before: Option<&RunReport>) -> bool {
    let report = result.run();
    // Without both reports nothing can be compared, so every failure counts as new.
    let (Some(before), Some(_)) = (before, &result.report) else {
        return report.has_failed();
    };

    // The text of a failure changes with line numbers and partial repairs, so it is compared only if the agent cannot compare the errors.
    let agent_compares = knows_earlier_failures(&report);
    let key = |note: &PromiseNote| (note.promise.clone(), (!agent_compares).then(|| note.text.clone()));
    let known: BTreeSet<_> = before.failures.iter().map(key).collect();
    report.failed > before.failed
        || (report.has_failed() && !before.has_failed())
        || report.failures.iter().any(|note| !known.contains(&key(note)))
}

#[cfg(test)]
mod tests {
    use super::*;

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
