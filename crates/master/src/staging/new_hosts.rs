//! Chooses the first revision of a new host, and the earlier ones to which a rollback returns: those of its *peers*, the established
//! clients in the same groups. A new host never gets a revision that was chosen only for other hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use super::stack::{Entry, Target};
use super::{Staging, StagingError};
use crate::history::{ObjectKind, Outcome};
use crate::registry::access::groups_of;
use dsau_policy::Outline;

/// The whole policy of a host that waits.
const EMPTY_POLICY: &str = "\
# This host waits for its first push.
control:
   StrictSite = ( on )
   actionsequence = ( copy )
";

/// New hosts whose peers have different revisions.
pub struct NewHosts {
    pub names: Vec<String>,
    revisions: BTreeSet<u64>,
    /// The revision that the new hosts get, or `None` if they wait for a push.
    gets: Option<u64>,
}

impl fmt::Display for NewHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.names.join(" ");
        let revisions = Vec::from_iter(self.revisions.iter().map(u64::to_string)).join(", ");
        write!(
            f,
            "the clients like {names} have different revisions ({revisions}), so "
        )?;
        match self.gets {
            Some(number) => write!(f, "the first one is {number}, which all of them have had"),
            None => write!(
                f,
                "nothing is applied until a push, such as 'cfrun --revision N {names}'"
            ),
        }
    }
}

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

/// Whether a new host can keep the default target in the place of what its peers have in common. If they share only their present
/// revision, the default target at least lets it go back.
fn can_stand_for(default: &Target, common: &Target) -> bool {
    common.revision == default.revision && (common.has_history_of(default) || common.previous().is_none())
}

impl Staging<'_> {
    /// Gives the hosts that the last registration has found to be new their targets. A dry run records no revision for those that wait.
    pub(super) fn place_new_hosts(&mut self, is_dry: bool) -> Result<Vec<NewHosts>, StagingError> {
        let new = std::mem::take(&mut self.findings.new_hosts);
        if new.is_empty() || self.targets.default.stack.is_empty() {
            return Ok(Vec::new());
        }

        let mut in_doubt = Vec::new();
        for (peers, names) in self.by_peers(&new)? {
            let peers: Vec<_> = peers.iter().map(|name| self.targets.target_of(name)).collect();
            // The new hosts get the newest revision that all their peers have had. If the peers differ, the site may have them wait
            // instead.
            let mut first = Target::common(&peers);
            let peers_differ = peers.iter().any(|peer| peer.origin() != peers[0].origin());
            if peers_differ {
                let revisions: BTreeSet<_> = peers.iter().map(|peer| peer.revision).collect();
                let waits = self.site_rules().new_hosts_wait;
                if waits && !is_dry {
                    first = Some(self.placeholder(revisions.first().copied().unwrap_or_default(), &names)?);
                }
                let gets = (!waits).then(|| first.as_ref().unwrap_or(&self.targets.default).revision);
                in_doubt.push(NewHosts {
                    names: names.clone(),
                    revisions,
                    gets,
                });
            }

            // The new hosts may have run the default revision already. So they get their first revision as a return from the default
            // one, which makes them revert what that has changed.
            if let Some(first) = first.filter(|first| !can_stand_for(&self.targets.default, first)) {
                for name in &names {
                    self.targets.target_mut(name).return_to(&first);
                }
            }
        }

        // Save the targets at once, because this push may still be refused. Each refused push would then record another placeholder.
        if !is_dry && !in_doubt.is_empty() {
            self.save()?;
        }
        Ok(in_doubt)
    }

    /// Groups the new hosts by their peers. The peers of a master are the other masters. For a client, the groups are those of the newest
    /// revision that puts it in any.
    fn by_peers(&self, new: &[String]) -> Result<BTreeMap<Vec<String>, Vec<String>>, StagingError> {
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
            for number in revisions.iter().rev() {
                let outline = self.outline(&log.tree_or_empty(*number));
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

    /// A target that keeps a host in touch with the master as the revision `base` does, and changes nothing on it.
    fn placeholder(&mut self, base: u64, names: &[String]) -> Result<Target, StagingError> {
        let log = self.master.push_log()?;
        let mut tree = log.tree_or_empty(base);
        tree.objects.retain(|key, _| key.split('/').next() == Some("inputs"));
        let batch = log.contents.batch(0)?;
        let content = batch.add(&mut EMPTY_POLICY.as_bytes())?;
        batch.commit()?;
        drop(log);

        let policy = tree
            .objects
            .get_mut("inputs/cfagent.conf")
            .ok_or(StagingError::NoPolicy)?;
        *policy = policy.with_content(content);
        policy.kind = ObjectKind::File;
        policy.target.clear();

        let outcome = Outcome::Placeholder(names.join(" "));
        let is_partial = true;
        let revision = self.record(&tree, outcome, is_partial, Some(Vec::new()))?;
        self.targets.ids.insert(revision.number, revision.id);
        let mut target = Target::default();
        target.push(Entry {
            is_placeholder: true,
            ..Entry::new(0, revision.number)
        });
        Ok(target)
    }
}
