//! Finds the *peers* of a new host: the established clients in the same groups. The peers of a master are the other masters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Staging, StagingError};
use crate::history::TreeState;
use crate::registry::access::groups_of;
use dsau_policy::Outline;

/// The groups of the established clients in one revision.
struct Grouping<'a> {
    outline: Arc<Outline>,
    clients: Vec<(&'a str, Vec<String>)>,
}

impl<'a> Grouping<'a> {
    /// The clients that are in all of these groups; if there are none, those in any of them; if there are none, all.
    fn peers(&self, groups: &[String]) -> Vec<&'a str> {
        // The clients that are in at least `least` of the groups.
        let sharing = |least: usize| {
            let shares =
                |client_groups: &[String]| groups.iter().filter(|group| client_groups.contains(group)).count() >= least;
            self.clients
                .iter()
                .filter(|(_, client_groups)| shares(client_groups))
                .map(|(name, _)| *name)
                .collect::<Vec<_>>()
        };
        [groups.len(), 1, 0]
            .into_iter()
            .map(sharing)
            .find(|peers| !peers.is_empty())
            .unwrap_or_default()
    }
}

impl Staging<'_> {
    /// Groups the new hosts by their peers. The groups of a client are those of the newest revision that puts it in any. The tree that is
    /// being `pushed` to the new hosts counts as the newest.
    pub(super) fn by_peers(
        &self,
        new: &[String],
        pushed: Option<&TreeState>,
    ) -> Result<BTreeMap<Vec<String>, Vec<String>>, StagingError> {
        let targets = &self.targets;
        let masters = self.targets.registry.masters();
        let is_new: BTreeSet<_> = new.iter().map(String::as_str).collect();
        let (established_masters, clients): (Vec<&str>, Vec<&str>) = targets
            .registry
            .identities
            .keys()
            .map(String::as_str)
            .filter(|name| !is_new.contains(name) && !targets.is_waiting(name))
            .partition(|name| masters.contains(name));
        // The first client of a site has only the masters as its peers.
        let clients = if clients.is_empty() {
            &established_masters
        } else {
            &clients
        };
        let log = self.master.push_log()?;
        let revisions: BTreeSet<_> = clients.iter().map(|name| targets.target_of(name).revision).collect();

        let groups_in =
            |outline: &Outline, name: &str| groups_of(outline, &targets.registry, targets.registry.known_host(name));
        let mut groupings = Vec::new();
        // The groups make no difference if all clients have had the same revisions.
        let is_alike = |pair: &[&str]| targets.target_of(pair[0]).has_history_of(targets.target_of(pair[1]));
        if revisions.len() > 1 || !clients.windows(2).all(is_alike) {
            let current = revisions
                .iter()
                .rev()
                .map(|number| self.outline(&log.tree_or_empty(*number)));
            for outline in pushed.map(|tree| self.outline(tree)).into_iter().chain(current) {
                let clients = clients.iter().map(|name| (*name, groups_in(&outline, name))).collect();
                groupings.push(Grouping { outline, clients });
            }
        }

        // Collect the new hosts that are alike, so that their peers are searched only once. The groups come with the index of
        // their revision.
        let mut by_groups = BTreeMap::<_, Vec<String>>::new();
        for name in new {
            let newest_groups = groupings
                .iter()
                .map(|grouping| groups_in(&grouping.outline, name))
                .enumerate()
                .find(|(_, groups)| !groups.is_empty());
            by_groups
                .entry((masters.contains(name.as_str()), newest_groups))
                .or_default()
                .push(name.clone());
        }

        let mut by_peers = BTreeMap::<_, Vec<String>>::new();
        for ((is_master, newest_groups), names) in by_groups {
            let peers = match newest_groups {
                _ if is_master => established_masters.clone(),
                Some((index, groups)) => groupings[index].peers(&groups),
                None => clients.clone(),
            };
            by_peers
                .entry(peers.into_iter().map(String::from).collect())
                .or_default()
                .extend(names);
        }
        Ok(by_peers)
    }
}
