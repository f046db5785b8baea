//! Hosts that have left a group without getting a push. The group has its new members, and the former ones still have its files, so
//! a job that must run once runs twice.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use super::Targets;
use crate::Master;
use crate::checkout::{Ancestry, hash_of, recorded_ancestry};
use crate::history::{Push, TreeState};
use crate::registry::access::groups_of;
use dsau_base::text::normalized_host_name;

/// By group: the hosts that have left it.
pub type Departures = BTreeMap<String, Vec<String>>;

/// Whether git has shown that `revision` is on another branch than `earlier`, as a hotfix is. A host that is missing from a group in
/// `revision` has then not been removed from it: the branch may never have had that host.
fn is_other_branch(pushes: &[Push], revision: u64, earlier: u64) -> bool {
    let first_push = pushes.iter().find(|push| push.tree == earlier);
    let has_clean_commit = first_push.is_some_and(|push| hash_of(&push.commit).is_some());
    has_clean_commit && recorded_ancestry(pushes, revision, earlier) == Some(Ancestry::Missing)
}

impl Targets {
    /// For the overview: the hosts that have left a group, each with the group and the revision that says so.
    pub fn unfinished_departures(&self, master: &Master) -> BTreeMap<String, (String, u64)> {
        let by_revision = self.hosts_by_revision();
        let mut found = BTreeMap::new();
        let pushes = LazyCell::new(|| master.push_log().and_then(|log| log.pushes()).unwrap_or_default());
        // The oldest revision is skipped, because no host has an earlier one.
        for ((origin, revision), members) in by_revision.iter().skip(1) {
            let tree = master.tree_or_empty(*revision);
            let is_earlier = |other: u64| other < *origin && !is_other_branch(&pushes, *origin, other);
            for (group, hosts) in self.departures(master, &tree, members, &is_earlier) {
                found.extend(hosts.into_iter().map(|host| (host, (group.clone(), *revision))));
            }
        }
        found
    }

    /// The hosts that a push of `tree` to `members` leaves behind. `entry` describes that push.
    pub(crate) fn departures_by_push(
        &self,
        master: &Master,
        (tree, entry): (&TreeState, &Push),
        members: &[&str],
    ) -> Departures {
        let mut pushes = master.push_log().and_then(|log| log.pushes()).unwrap_or_default();
        // Only a push of a stored revision has a revision number before it is recorded. Any other is later than all revisions.
        let revision = if entry.tree == 0 { u64::MAX } else { entry.tree };
        pushes.push(Push {
            tree: revision,
            ..entry.clone()
        });
        let is_earlier = |other: u64| other < revision && !is_other_branch(&pushes, revision, other);
        self.departures(master, tree, members, &is_earlier)
    }

    /// For a rollback of `moved` from one revision to another: the other hosts that enter or leave one of their groups by it.
    pub(crate) fn regrouped_by_rollback(&self, master: &Master, revisions: [u64; 2], moved: &[&str]) -> Departures {
        let contents = master.contents();
        let [from, _] = revisions;
        let outlines = revisions.map(|number| master.tree_or_empty(number).outline("cfagent.conf", &contents));
        let groups = |name: &str| {
            outlines
                .each_ref()
                .map(|outline| BTreeSet::from_iter(groups_of(outline, &self.registry, self.registry.known_host(name))))
        };

        let moved: BTreeSet<_> = moved.iter().map(|name| normalized_host_name(name)).collect();
        let affected_groups =
            LazyCell::new(|| BTreeSet::from_iter(moved.iter().flat_map(|name| groups(name)).flatten()));
        let mut regrouped = Departures::new();
        for name in self
            .registry
            .identities
            .keys()
            .filter(|name| !moved.contains(name.as_str()))
        {
            if self.target_of(name).revision == from {
                let [before, after] = groups(name);
                for group in before
                    .symmetric_difference(&after)
                    .filter(|group| affected_groups.contains(*group))
                {
                    regrouped.entry(group.clone()).or_default().push(name.clone());
                }
            }
        }
        regrouped
    }

    /// The listed hosts by the origin and the number of their revision, the oldest first.
    fn hosts_by_revision(&self) -> BTreeMap<(u64, u64), Vec<&str>> {
        let mut hosts = BTreeMap::<_, Vec<&str>>::new();
        for name in self.registry.identities.keys() {
            let target = self.target_of(name);
            hosts.entry((target.origin(), target.revision)).or_default().push(name);
        }
        hosts
    }

    /// `members` are the hosts that have or get `tree`. Finds the other hosts that are in one of their groups by an earlier revision, but
    /// not by `tree`. `is_earlier` gets the origin of the revision of such a host.
    fn departures(
        &self,
        master: &Master,
        tree: &TreeState,
        members: &[&str],
        is_earlier: &dyn Fn(u64) -> bool,
    ) -> Departures {
        let contents = master.contents();
        let members: BTreeSet<_> = members.iter().map(|name| normalized_host_name(name)).collect();
        let outline = LazyCell::new(|| tree.outline("cfagent.conf", &contents));
        let groups_now = |name: &str| groups_of(&outline, &self.registry, self.registry.known_host(name));
        let affected_groups = LazyCell::new(|| BTreeSet::from_iter(members.iter().flat_map(|name| groups_now(name))));
        let mut departures = Departures::new();
        for ((origin, revision), mut others) in self.hosts_by_revision() {
            others.retain(|name| !members.contains(*name));
            if others.is_empty() || !is_earlier(origin) {
                continue;
            }

            // The groups can differ only if the policy does.
            let old = master.tree_or_empty(revision);
            if old.below("inputs").differing_files(&tree.below("inputs")).is_empty() {
                continue;
            }

            let old = old.outline("cfagent.conf", &contents);
            for name in others {
                let had = groups_of(&old, &self.registry, self.registry.known_host(name));
                let has = groups_now(name);
                for group in had
                    .into_iter()
                    .filter(|group| !has.contains(group) && affected_groups.contains(group))
                {
                    departures.entry(group).or_default().push(name.into());
                }
            }
        }
        departures
    }
}
