//! Chooses the canaries: the first hosts that get each change of a revision. A change is *proved* once a good host has shown it in its run.
//! Until then, a batch has only a few hosts that get the change. Hosts of one *kind* get the same changes.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::drain_limit::DrainLimit;
use crate::calls::CallResult;
use crate::fleet::PromiseNote;
use crate::staging::changes::{Changes, Evidence};
use dsau_base::hosts::BatchSizes;

/// A change may have no effect on any host. Each time that it has had none on this many hosts, a batch may try it on one more host.
const MISSES_PER_HOST: usize = 10;

/// A *subject* is what must be proved on a few hosts before many get it. The numbers are those of changes and kinds in [`Changes`].
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Subject {
    /// One change.
    Change(usize),
    /// All changes of one kind of host, because changes may fail only in combination.
    Kind(usize),
}

/// What a rollout has proved so far. Hosts are indices into `names`.
pub(super) struct Canaries<'a> {
    changes: Changes<'a>,
    names: Vec<&'a str>,
    /// The kind of each host.
    kinds: Vec<usize>,
    /// For each kind: what is not proved yet.
    open: Vec<Vec<Subject>>,
    proved: HashSet<Subject>,
    /// For each subject: the number of good hosts whose run did not show it.
    misses: HashMap<Subject, usize>,
    /// The most hosts of a batch that may get the same unproved subject.
    limit: usize,
    good: Vec<usize>,
}

/// The size of the batch with this index. `hosts` is the number of all hosts, of which `done` have had their batch.
///
/// The first batch is repeated with other hosts until one has tested the revision, which may never happen. So the first batch grows by
/// one host for every [`MISSES_PER_HOST`] hosts that are done, up to the size of the second batch.
pub(super) fn batch_size(sizes: &BatchSizes, index: usize, hosts: usize, done: usize) -> usize {
    let size = sizes.size(index, hosts);
    match index {
        0 => size.max(sizes.size(1, hosts).min(size + done / MISSES_PER_HOST)),
        _ => size,
    }
}

/// Whether a run shows a change. A report that is incomplete tells only whether the revision had any effect.
fn shows(result: &CallResult, evidence: &Evidence, has_effect: bool) -> bool {
    let report = result.report.as_ref();
    let Some(report) = report.filter(|report| report.generations.is_some() && report.left_out == 0) else {
        return has_effect;
    };
    let is_of = |note: &PromiseNote| match evidence {
        Evidence::Object(path) => {
            let in_release = dsau_policy::release::named_path(&note.object);
            in_release
                .iter()
                .chain([&note.object])
                .any(|object| object.as_bytes().ends_with(path))
        }
        Evidence::Rule(place) => dsau_policy::role_paths::short_policy_name(&note.rule) == place,
        Evidence::Effect => true,
    };
    has_effect && (*evidence == Evidence::Effect || report.changes.iter().any(is_of))
}

impl<'a> Canaries<'a> {
    pub fn new(mut changes: Changes<'a>, names: Vec<&'a str>, limit: usize) -> Self {
        let kinds: Vec<_> = names.iter().map(|name| changes.kind_of(name, name)).collect();
        let subjects = |(kind, numbers): (usize, &Vec<usize>)| {
            let mut subjects = Vec::new();
            if !numbers.is_empty() {
                subjects.push(Subject::Kind(kind));
            }
            subjects.extend(numbers.iter().copied().map(Subject::Change));
            subjects
        };
        Canaries {
            open: changes.kinds.iter().enumerate().map(subjects).collect(),
            changes,
            names,
            kinds,
            proved: HashSet::new(),
            misses: HashMap::new(),
            limit,
            good: Vec::new(),
        }
    }

    /// Takes up to `size` hosts out of `rest`, in their order, and passes over those that must wait for a proof or for drained hosts.
    /// With `keeps_order`, the batch ends at the first host that must wait.
    pub fn next_batch(
        &mut self,
        rest: &mut Vec<usize>,
        size: usize,
        drains: &DrainLimit,
        keeps_order: bool,
    ) -> Vec<usize> {
        for open in &mut self.open {
            open.retain(|subject| !self.proved.contains(subject));
        }

        // For each unproved subject: how many hosts of this batch get it.
        let mut tried = HashMap::<Subject, usize>::new();
        let mut batch = Vec::new();
        let mut is_closed = false;
        rest.retain(|host| {
            let open = &self.open[self.kinds[*host]];
            let has_room = |subject: &Subject| {
                let misses = self.misses.get(subject).copied().unwrap_or_default();
                tried
                    .get(subject)
                    .is_none_or(|tried| *tried < self.limit + misses / MISSES_PER_HOST)
            };
            let is_taken =
                !is_closed && batch.len() < size && open.iter().all(has_room) && drains.admits(*host, &batch);
            is_closed = keeps_order && !is_taken;
            if is_taken {
                for subject in open {
                    *tried.entry(*subject).or_default() += 1;
                }
                batch.push(*host);
            }
            !is_taken
        });
        batch
    }

    /// Takes the run of a good host. Returns whether it has tested the revision, and not just repaired drift.
    pub fn note_good(&mut self, host: usize, result: &CallResult, has_effect: bool) -> bool {
        let kind = self.kinds[host];
        for subject in &self.open[kind] {
            match subject {
                Subject::Change(number) if !shows(result, &self.changes.all[*number].evidence, has_effect) => {
                    *self.misses.entry(*subject).or_default() += 1;
                }
                _ => {
                    self.proved.insert(*subject);
                }
            }
        }
        self.good.push(host);
        let is_proved = |number: &usize| self.proved.contains(&Subject::Change(*number));
        // A revision may change something that the master cannot attribute to any host. If no change is known at all, any effect
        // therefore counts as a test. Otherwise one of the changes of this host must be proved.
        has_effect && (self.changes.all.is_empty() || self.changes.kinds[kind].iter().any(is_proved))
    }

    /// Those of the `skipped` hosts that would get a change which no other host has, by the name of that change.
    pub fn untested(
        &mut self,
        skipped: &[usize],
        revision_before: &dyn Fn(usize) -> u64,
    ) -> BTreeMap<String, Vec<usize>> {
        let mut untested = BTreeMap::<String, Vec<usize>>::new();
        let mut known = HashMap::new();
        for host in skipped {
            let model = self.names[*host];
            let mut unproved = self.changes.kinds[self.kinds[*host]].clone();
            unproved.retain(|number| !self.proved.contains(&Subject::Change(*number)));
            if unproved.is_empty() {
                continue;
            }

            // A host that is far behind may lack changes that the others have had for long, and these need no test. So collect the changes
            // that the good hosts, and those that have the revision already, would get if they came from the revision of this host.
            let of_others = known.entry(revision_before(*host)).or_insert_with(|| {
                let kinds: HashSet<usize> = self
                    .good
                    .iter()
                    .map(|good| self.names[*good])
                    .chain(self.changes.holders(model))
                    .map(|other| self.changes.kind_of(other, model))
                    .collect();
                HashSet::<usize>::from_iter(kinds.into_iter().flat_map(|kind| self.changes.kinds[kind].clone()))
            });
            let is_on_other_host = |number: &usize| self.changes.all[*number].is_certain && of_others.contains(number);
            if let Some(number) = unproved.into_iter().find(|number| !is_on_other_host(number)) {
                untested
                    .entry(self.changes.all[number].name.clone())
                    .or_default()
                    .push(*host);
            }
        }
        untested
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_batch_grows_while_nothing_is_tested() {
        for (sizes, expected) in [("1,25%", [1, 1, 2, 25]), ("1", [1; 4]), ("5,2", [5; 4])] {
            let sizes = sizes.parse().unwrap();
            assert_eq!([0, 9, 10, 900].map(|done| batch_size(&sizes, 0, 100, done)), expected);
            assert_eq!(batch_size(&sizes, 1, 100, 900), sizes.size(1, 100));
        }
    }
}
