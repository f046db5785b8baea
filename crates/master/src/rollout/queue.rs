//! The hosts that wait for their batch, and all that limits the next one: the sizes, the drains, the canaries and the migrations.

use super::Batches;
use super::canaries::{Canaries, batch_size};
use super::drain_limit::DrainLimit;
use super::migrations::Migrations;

pub(super) struct Queue<'a> {
    batches: &'a Batches<'a>,
    /// The clients that have answered and are not called yet.
    pub waiting: Vec<usize>,
    /// The master, until its batch. It goes last and alone.
    master: Option<usize>,
    /// The number of clients at the beginning, of which the sizes are shares.
    clients: usize,
}

/// The hosts that are called together.
pub(super) struct Batch {
    pub hosts: Vec<usize>,
    /// An estimate of the number of all batches.
    pub total: usize,
}

impl<'a> Queue<'a> {
    pub fn new(batches: &'a Batches<'a>, waiting: Vec<usize>, master: Option<usize>) -> Self {
        Queue {
            batches,
            clients: waiting.len(),
            waiting,
            master,
        }
    }

    /// The size that the first batch is meant to have.
    pub fn first_size(&self) -> usize {
        self.batches.sizes.size(0, self.clients)
    }

    /// The hosts that are not called yet, in their order.
    pub fn left(&self) -> Vec<usize> {
        self.waiting.iter().chain(&self.master).copied().collect()
    }

    /// The hosts that are the last of their service, whatever becomes of the others.
    pub fn last_in_service(&self, drains: &DrainLimit) -> Vec<usize> {
        let mut hosts = self.left();
        hosts.retain(|host| drains.stays_last(*host));
        hosts
    }

    /// Takes out the batch with this index, after `called` hosts. `None` if no host is left.
    pub fn next(
        &mut self,
        index: usize,
        called: usize,
        drains: &DrainLimit,
        canaries: &mut Canaries<'_>,
        migrations: &Migrations,
    ) -> Option<Batch> {
        let Batches { sizes, keeps_order, .. } = self.batches;
        let by_sizes = sizes.count(index, self.waiting.len(), self.clients) + usize::from(self.master.is_some());
        if !keeps_order {
            drains.sort(&mut self.waiting);
        }
        let mut ready = self.waiting.clone();
        ready.retain(|host| !migrations.waits(*host));
        // The master goes earlier if all clients wait for its migration.
        let hosts = if ready.is_empty() {
            vec![self.master.take()?]
        } else {
            ready.truncate(migrations.admitted(&ready));
            let size = batch_size(sizes, index, self.clients, called);
            let hosts = canaries.next_batch(&mut ready, size, drains, *keeps_order);
            self.waiting.retain(|host| !hosts.contains(host));
            hosts
        };

        let by_drains = 1 + drains.batch_count(&self.waiting) + usize::from(self.master.is_some());
        Some(Batch {
            hosts,
            total: index + by_sizes.max(by_drains),
        })
    }
}
