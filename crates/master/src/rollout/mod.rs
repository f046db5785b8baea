//! `cfrun --batch`: carries out a plan a few hosts at a time, and takes it back at the first batch that fails.
//!
//! Until its batch is good, a host's new revision is only on trial: if this process ends, the master withdraws it, and a host that
//! was not confirmed reverts by itself.
//!
//! | file | owns |
//! |---|---|
//! | `batches` | the sizes of the batches |
//! | `proof` | when a host is good |
//! | `witnesses` | whether the master still serves its clients |
//! | `stop` | the way back |

mod batches;
mod proof;
mod stop;
mod witnesses;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::calls::{CallResult, FailureKind, Progress, Run};
use crate::staging::{Plan, Staging, StagingError};
use proof::Proofs;

pub use batches::{BatchSizes, InvalidBatchSize};
pub use stop::Stopped;

/// What happens during a push. Hosts are indices into [`Run::hosts`].
pub enum Event<'a> {
    /// A host did not answer before the first batch, and is left out.
    Skipped(usize, CallResult),
    /// The dsau of these hosts can neither prove a revision nor revert it exactly.
    OldHosts(&'a [usize]),
    /// A batch begins: its number from 1, the number of batches, its hosts.
    Batch(usize, usize, &'a [usize]),
    /// The revision has changed nothing on these hosts, so the first batch goes on with others.
    Untested(&'a [usize]),
    Call(Progress<CallResult>),
    /// The hosts so far are checked again after this time.
    Pausing(Duration),
    /// A host that was good is no longer.
    Relapsed(usize, (FailureKind, String)),
    /// These hosts failed. Those that were touched go back now.
    Stopping(&'a [usize]),
    /// These hosts do not answer. They are called again for this time.
    Waiting(&'a [usize], Duration),
    /// The last call of a host after its target has gone back.
    Returned(usize, CallResult),
}

/// The options of a rollout.
pub struct Batches<'a> {
    pub sizes: BatchSizes,
    pub confirm_timeout: Duration,
    /// The time between a batch and the check of all hosts so far.
    pub wait: Duration,
    /// The master, which goes last and alone.
    pub master: Option<usize>,
    /// All clients, also those that the rollout does not name. The master must go on serving them.
    pub clients: &'a Run<'a>,
}

pub(crate) struct Rollout<'a> {
    pub run: &'a Run<'a>,
    pub plan: &'a Plan,
    pub batches: &'a Batches<'a>,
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
        let (clients, master) = self.probe(observe)?;
        let mut proofs = Proofs::new(self, staging.master());
        let (mut touched, mut rest, mut index) = (Vec::new(), clients.as_slice(), 0);
        let (sizes, mut master) = (&self.batches.sizes, master.as_slice());
        while !(rest.is_empty() && master.is_empty()) {
            let count = index + sizes.count(index, rest.len(), clients.len()) + master.len();
            let batch = match rest.split_off(..sizes.size(index, clients.len()).min(rest.len())) {
                Some(batch) if !batch.is_empty() => batch,
                _ => std::mem::take(&mut master),
            };
            touched.extend(batch);
            staging.try_out(self.plan, &self.names(batch), self.batches.confirm_timeout)?;
            observe(Event::Batch(index + 1, count, batch));
            let mut bad = proofs.run_batch(batch, observe);
            let is_tested = batch.iter().any(|host| proofs.has_tested(*host));
            if bad.is_empty() && is_tested && !self.batches.wait.is_zero() {
                observe(Event::Pausing(self.batches.wait));
                std::thread::sleep(self.batches.wait);
            }
            if bad.is_empty() {
                // A batch that has just been confirmed need not be asked again.
                let fresh = if self.batches.wait.is_zero() { batch.len() } else { 0 };
                bad = proofs.check_again(&touched[..touched.len() - fresh], observe);
            }
            if !bad.is_empty() {
                observe(Event::Stopping(&bad));
                return Ok(Some(self.take_back(staging, &touched, &bad, observe)?));
            }
            staging.keep(&self.names(batch))?;
            if index == 0 && !is_tested && rest.iter().any(|host| self.moves(*host)) {
                observe(Event::Untested(batch));
            } else {
                index += 1;
            }
        }
        staging.commit(self.plan)?;
        Ok(None)
    }

    /// The clients that answer, and the master if it does.
    fn probe(&self, observe: &mut dyn FnMut(Event<'_>)) -> Result<(Vec<usize>, Option<usize>), RolloutError> {
        let all: Vec<usize> = (0..self.run.hosts.len()).collect();
        let mut is_old = BTreeMap::new();
        self.run
            .each(&all, &|host| self.run.probe(host), &mut |progress| match progress {
                Progress::Ended(host, result) if result.failure.is_some() => observe(Event::Skipped(host, result)),
                Progress::Ended(host, result) => drop(is_old.insert(host, result.lacks_generations)),
                Progress::Began(_) => {}
            });
        let master = self.batches.master.filter(|master| is_old.contains_key(master));
        let clients: Vec<usize> = is_old.keys().copied().filter(|host| Some(*host) != master).collect();
        if is_old.is_empty() || clients.is_empty() && all.len() > 1 {
            return Err(RolloutError::NoHost);
        }
        is_old.retain(|_, is_old| *is_old);
        if !is_old.is_empty() {
            observe(Event::OldHosts(&is_old.into_keys().collect::<Vec<_>>()));
        }
        Ok((clients, master))
    }

    fn name(&self, host: usize) -> &str {
        &self.run.hosts[host].name
    }

    fn names(&self, hosts: &[usize]) -> Vec<&str> {
        hosts.iter().map(|host| self.name(*host)).collect()
    }

    /// Whether the plan gives a host other content.
    fn moves(&self, host: usize) -> bool {
        self.plan.revision_before(self.name(host)).id != self.plan.revision_of(self.name(host)).id
    }
}
