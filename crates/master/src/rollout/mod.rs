//! `cfrun --batch`: carries out a plan a few hosts at a time, and takes it back at the first batch that fails.
//!
//! Until its batch is good, a host's new revision is only on trial: if this process ends, the master withdraws it, and a host that
//! was not confirmed reverts by itself.
//!
//! A trial is valid only while `cfrun` holds a file lock. It therefore ends when `cfrun` is killed or the master fails over, and does not
//! depend on any clock.
//!
//! | file | owns |
//! |---|---|
//! | `queue` | the hosts that wait, and the choice of the next batch |
//! | `canaries` | which hosts may be in one batch, and what stays untested |
//! | `drain_limit` | how many hosts of a service may be drained together, also in a rollback |
//! | `migrations`, `applications` | the host that runs a migration first, and alone; the built releases of each host |
//! | `lost` | the hosts that may still be migrating; `cfrun --migrate` |
//! | `proof` | when a host is good |
//! | `witnesses` | whether the master still serves its clients |
//! | `stop` | the way back |

mod applications;
mod canaries;
mod drain_limit;
mod lost;
mod migrations;
mod proof;
mod queue;
mod stop;
mod witnesses;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::Master;
use crate::calls::{CallResult, Failure, Progress, Run};
use crate::fleet::{MAX_NOTES, NewestReports};
use crate::staging::changes::Changes;
use crate::staging::{Plan, Staging, StagingError};
use canaries::Canaries;
pub(crate) use drain_limit::DrainLimit;
use dsau_base::hosts::BatchSizes;
use dsau_base::sys::memory::release_free_heap;
use dsau_policy::SiteRules;
pub use lost::LostHosts;
pub(crate) use migrations::Migrations;
use proof::Proofs;
use queue::{Batch, Queue};
pub use stop::Stopped;

/// What happens during a push. Hosts are indices into [`Run::hosts`].
pub enum Event<'a> {
    /// A host did not answer before the first batch or is outdated, and is left out.
    Skipped(usize, CallResult),
    /// A batch begins: its number from 1, the number of batches, its hosts.
    Batch(usize, usize, &'a [usize]),
    /// The revision has changed nothing on these hosts, or they are standbys. So the first batch goes on with others.
    Untested(&'a [usize]),
    /// As `Untested`, if one of the hosts waits for the owner of a package.
    Standbys(&'a [usize]),
    Call(Progress<CallResult>),
    /// The skipped `hosts` would get `change`, which no host has tested. With `is_withheld`, as on a strict site, they keep their
    /// revisions.
    Unproved {
        hosts: &'a [usize],
        change: &'a str,
        is_withheld: bool,
    },
    /// The hosts so far are checked again after this time.
    Pausing(Duration),
    /// A host that was good has failed since.
    Relapsed(usize, Failure),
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
    /// The last host of a service may be drained.
    pub accepts_outage: bool,
    /// No host may get the revision before an earlier one, so none is skipped or passed over.
    pub keeps_order: bool,
    /// A host that was lost in a migration blocks no other.
    pub ignores_lost: bool,
    /// The master, which goes last and alone.
    pub master: Option<usize>,
    /// All clients, also those that the rollout does not name. The master must go on serving them.
    pub clients: &'a Run<'a>,
}

pub(crate) struct Rollout<'a> {
    pub run: &'a Run<'a>,
    pub plan: &'a Plan,
    pub batches: &'a Batches<'a>,
    /// The rules of the revision.
    pub rules: SiteRules,
    /// The rollout stops before it drains the last host of a service. Otherwise it only warns.
    pub spares_last: bool,
}

/// Why a rollout could not go on.
#[derive(Debug, thiserror::Error)]
pub enum RolloutError {
    #[error("no client is responding, so the revision cannot be tested")]
    NoHost,
    #[error("it would drain {0}, and the other hosts of that service are drained, unhealthy or do not answer")]
    LastInService(String),
    #[error("{0} is the last host of a service, and cannot say whether it would be drained: {1}")]
    UnknownDrain(String, String),
    #[error("{0} does not answer, and the order of the hosts must be kept")]
    SilentInOrder(String),
    #[error("{0} is paused, and the order of the hosts must be kept")]
    PausedAtStart(String),
    #[error("{0} is paused, and the order of the hosts must be kept")]
    PausedInOrder(String),
    #[error("{follower} must not serve {link} before its migration, and {leader}, which runs that, cannot go first")]
    NoMigration {
        link: String,
        follower: String,
        leader: String,
    },
    #[error("{host} was lost while it may have run the migration of {link}, and does not answer")]
    LostInMigration { host: String, link: String },
    #[error("{host} is still running the migration of {link}")]
    StillMigrating { host: String, link: String },
    #[error("{0} has failed, so the hosts after it were not called")]
    FailedMigration(String),
    #[error(transparent)]
    Staging(#[from] StagingError),
}

impl Rollout<'_> {
    /// Carries out the plan. Returns `None` if all batches were good. The skipped hosts then get the revision with their next run, unless
    /// it is withheld.
    pub fn run(
        &self,
        staging: &mut Staging<'_>,
        migrations: &mut Migrations,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Result<Option<Stopped>, RolloutError> {
        let mut drains = DrainLimit::new(staging, self.plan, self.run);
        let (clients, master) = self.probe(&mut drains, observe)?;
        let mut queue = Queue::new(self.batches, clients, master);
        self.spare_last(staging, &queue.last_in_service(&drains), &drains)?;

        let site = staging.master().clone();
        let lost = LostHosts {
            run: self.run,
            clients: self.batches.clients,
            are_ignored: self.batches.ignores_lost,
        };
        migrations.check_lost(&site, &lost)?;

        let all = Vec::from_iter(0..self.run.hosts.len());
        // The most hosts of a batch that may get a change before some host has proved it.
        let limit = if self.rules.single_canary {
            1
        } else {
            queue.first_size()
        };
        let mut canaries = Canaries::new(Changes::new(&site, self.plan, MAX_NOTES), self.names(&all), limit);
        let mut proofs = Proofs::new(self, &site);
        let standbys = self.read_last_runs(&site, &mut proofs);
        // The revisions have been compared, and the proofs read only the new one. So the cache of trees can give up its memory.
        site.recent_trees.shrink();
        release_free_heap();
        // Standbys, the cluster nodes that do not run a package, go last, because they cannot try a change of its unit.
        let keeps_order = self.batches.keeps_order;
        if !keeps_order {
            queue.waiting.sort_by_key(|host| standbys.contains(host));
        }

        // The hosts of all batches so far. They go back if a batch fails.
        let mut touched = Vec::new();
        let mut index = 0;
        loop {
            migrations.check_order(&queue.left(), keeps_order)?;
            let Some(Batch {
                hosts: mut batch,
                total,
            }) = queue.next(index, touched.len(), &drains, &mut canaries, migrations)
            else {
                break;
            };

            // Run the batch with the revision on trial.
            self.spare_last(staging, &batch, &drains)?;
            migrations.begin_batch(&site, &batch).map_err(StagingError::from)?;
            staging.try_out(self.plan, &self.names(&batch), self.batches.confirm_timeout)?;
            observe(Event::Batch(index + 1, total, &batch));
            if !self.spares_last {
                drains.warn_of_last(self.run, &batch);
            }

            let (mut bad, paused) = proofs.run_batch(&batch, &mut canaries, &mut |event| {
                if let Event::Call(Progress::Ended(host, result)) = &event {
                    drains.note(*host, result);
                    migrations.note(&site, *host, result);
                }
                observe(event);
            });
            if !paused.is_empty() {
                // A paused host has not applied the revision, so from here on it is treated like a host that did not answer.
                staging.leave_out(self.plan, &self.names(&paused))?;
                batch.retain(|host| !paused.contains(host));
            }
            let blocked = match paused.first() {
                Some(host) if keeps_order => Err(RolloutError::PausedInOrder(self.name(*host).into())),
                _ => Ok(()),
            };
            if batch.is_empty() {
                blocked?;
                continue;
            }

            let batch = &batch;
            touched.extend(batch);
            let is_tested = batch.iter().any(|host| proofs.has_tested(*host));
            if bad.is_empty() {
                bad = self.check_again(&mut proofs, &touched, batch, &mut drains, observe);
            }

            if !bad.is_empty() {
                observe(Event::Stopping(&bad));
                let stopped = self.take_back(staging, &touched, &bad, &mut drains, &mut |event| {
                    if let Event::Returned(host, result) = &event {
                        migrations.note_end(&site, *host, result);
                    }
                    observe(event);
                })?;
                return Ok(Some(stopped));
            }

            // The batch is good. The first one goes on with other hosts until one of them has tested the revision.
            staging.keep(&self.names(batch))?;
            blocked?;
            if index == 0 && !is_tested && queue.waiting.iter().any(|host| self.moves(*host)) {
                observe(Event::Untested(batch));
            } else {
                index += 1;
            }
        }

        self.commit(
            staging,
            &BTreeSet::from_iter(touched),
            &mut canaries,
            migrations,
            observe,
        )?;
        Ok(None)
    }

    /// After the wait that follows a good `batch`: returns the hosts so far that have failed since. The batch is at the end of `touched`.
    fn check_again(
        &self,
        proofs: &mut Proofs<'_>,
        touched: &[usize],
        batch: &[usize],
        drains: &mut DrainLimit,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Vec<usize> {
        let wait = self.batches.wait;
        if !wait.is_zero() && batch.iter().any(|host| proofs.has_effect(*host)) {
            observe(Event::Pausing(wait));
            std::thread::sleep(wait);
        }

        // Without a wait, the hosts of this batch have only just been confirmed, and need not be asked again.
        let just_confirmed = if wait.is_zero() { batch.len() } else { 0 };
        let bad = proofs.check_again(&touched[..touched.len() - just_confirmed], observe);
        for host in &bad {
            drains.set_out(*host);
        }
        bad
    }

    /// Gives `proofs` the last report of each host, and returns the hosts that are standbys.
    fn read_last_runs(&self, master: &Master, proofs: &mut Proofs<'_>) -> BTreeSet<usize> {
        // Unreadable reports are no error. No earlier failure is known then, so every failure counts as new.
        let newest = NewestReports::read(master).unwrap_or_default();
        let mut standbys = BTreeSet::new();
        for host in 0..self.run.hosts.len() {
            let Some(report) = newest.of(self.name(host)) else {
                continue;
            };
            if report.is_standby {
                standbys.insert(host);
            }
            proofs.note_last_run(host, report);
        }
        standbys
    }

    /// Commits the plan after the last batch, also for the hosts that were skipped. Those whose database nobody has migrated keep their
    /// revisions, and on a strict site so do those that would get an untested change.
    fn commit(
        &self,
        staging: &mut Staging<'_>,
        touched: &BTreeSet<usize>,
        canaries: &mut Canaries<'_>,
        migrations: &Migrations,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Result<(), StagingError> {
        let mut skipped: Vec<_> = (0..self.run.hosts.len())
            .filter(|host| !touched.contains(host) && self.plan.is_push())
            .collect();
        // Each change, with the hosts that it concerns, and whether they keep their revisions.
        let mut unproved = Vec::new();
        for (link, hosts) in migrations.unmigrated(&skipped) {
            skipped.retain(|host| !hosts.contains(host));
            unproved.push((format!("the migration of {link}"), hosts, true));
        }
        for (change, hosts) in canaries.untested(&skipped, &|host| self.plan.revision_before(self.name(host)).number) {
            unproved.push((change, hosts, self.rules.withholds_untested));
        }

        let withheld: Vec<_> = unproved
            .iter()
            .filter(|(_, _, is_withheld)| *is_withheld)
            .flat_map(|(_, hosts, _)| hosts.clone())
            .collect();
        staging.commit(&self.plan.without(&self.names(&withheld)))?;

        for (change, hosts, is_withheld) in &unproved {
            observe(Event::Unproved {
                hosts,
                change,
                is_withheld: *is_withheld,
            });
        }
        Ok(())
    }

    /// Ends the rollout before it drains the last host of a service. The hosts of completed batches keep the revision.
    ///
    /// Only a host knows which of its files change, so the last one is asked by a dry run of the revision.
    fn spare_last(&self, staging: &mut Staging<'_>, hosts: &[usize], drains: &DrainLimit) -> Result<(), RolloutError> {
        if !self.spares_last {
            return Ok(());
        }

        for &host in hosts.iter().filter(|host| drains.is_needed(**host)) {
            let name = self.name(host);
            staging.offer(self.plan)?;
            let drained = self
                .run
                .would_drain(host, &self.plan.revision_of(name))
                .map_err(|why| RolloutError::UnknownDrain(name.into(), why))?;
            if drained.iter().any(|service| drains.is_needed_for(host, service)) {
                return Err(RolloutError::LastInService(name.into()));
            }
        }
        Ok(())
    }

    /// The clients that answer, and the master if it does.
    fn probe(
        &self,
        drains: &mut DrainLimit,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Result<(Vec<usize>, Option<usize>), RolloutError> {
        let all: Vec<usize> = (0..self.run.hosts.len()).collect();
        let mut answered = BTreeSet::new();
        self.run
            .each(&all, &|host| self.run.probe(host), &mut |progress| match progress {
                Progress::Ended(host, result) if result.failure.is_some() => {
                    drains.set_out(host);
                    observe(Event::Skipped(host, result));
                }
                Progress::Ended(host, _) => {
                    answered.insert(host);
                }
                Progress::Began(_) => {}
            });

        if self.batches.keeps_order {
            if let Some(silent) = all.iter().find(|host| !answered.contains(host)) {
                return Err(RolloutError::SilentInOrder(self.name(*silent).into()));
            }
            if let Some(paused) = self.first_paused(&all) {
                return Err(RolloutError::PausedAtStart(self.name(paused).into()));
            }
        }

        let master = self.batches.master.filter(|master| answered.contains(master));
        let clients: Vec<usize> = answered.iter().copied().filter(|host| Some(*host) != master).collect();
        // The master may be the only host that answers only if it is the only host of the rollout.
        if answered.is_empty() || (clients.is_empty() && all.len() > 1) {
            return Err(RolloutError::NoHost);
        }
        Ok((clients, master))
    }

    /// The master may have missed the report of a pause, so each host is asked, by a dry run.
    fn first_paused(&self, hosts: &[usize]) -> Option<usize> {
        let mut paused = BTreeSet::new();
        self.run.each(hosts, &|host| self.run.rehearse(host), &mut |progress| {
            if let Progress::Ended(host, result) = progress
                && result.report.is_some_and(|report| report.pause.is_some())
            {
                paused.insert(host);
            }
        });
        paused.pop_first()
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
