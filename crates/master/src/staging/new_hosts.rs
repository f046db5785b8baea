//! Chooses the first revision of a new host, and the earlier ones to which a rollback returns: those of its peers, which the module
//! `peers` finds. A new host never gets a revision that was chosen only for other hosts.

use std::collections::BTreeSet;
use std::fmt;

use super::stack::{Entry, Target};
use super::targets::{KEPT_REVISIONS, Targets};
use super::{Staging, StagingError};
use crate::history::{ObjectKind, Outcome, TreeState};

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

/// Whether a new host can keep the default target in the place of what its peers have in common. If they share only their present
/// revision, the default target at least lets it go back.
fn can_stand_for(default: &Target, common: &Target) -> bool {
    common.revision == default.revision && (common.has_history_of(default) || common.previous().is_none())
}

/// The common earlier revisions of those `hosts` that have the revision `origin`; `None` if none of them has it.
fn history_before(origin: u64, hosts: &[String], targets: &Targets) -> Option<Vec<Entry>> {
    let holders: Vec<_> = hosts
        .iter()
        .map(|name| targets.target_of(name))
        .filter(|target| target.origin() == origin)
        .collect();
    let mut stack = Target::common(&holders)?.stack;
    stack.retain(|entry| entry.origin != origin);
    Some(stack.split_off(stack.len().saturating_sub(KEPT_REVISIONS)))
}

impl Staging<'_> {
    /// Gives the hosts that the last registration has found to be new their targets. A dry run records no revision for those that wait.
    pub(super) fn place_new_hosts(&mut self, is_dry: bool) -> Result<Vec<NewHosts>, StagingError> {
        let new = std::mem::take(&mut self.findings.new_hosts);
        if new.is_empty() || self.targets.default.stack.is_empty() {
            return Ok(Vec::new());
        }

        let mut in_doubt = Vec::new();
        for (peers, names) in self.by_peers(&new, None)? {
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

    /// Fills the stack of each host that has waited, and that gets its first revision, the tree `pushed`, in `wanted`.
    ///
    /// Such a host has no earlier revision for a rollback to return to. So it borrows the common history of its peers that have the same
    /// revision: if `web1` went from 7 to 8, the new `web2` gets the stack 7, 8, and a rollback takes both to 7. If no peer has that
    /// revision, the other established hosts that have it take their place.
    pub(super) fn give_history(&self, wanted: &mut Targets, pushed: &TreeState) -> Result<(), StagingError> {
        let before = &self.targets;
        let has_stopped_waiting = |name: &&String| before.is_waiting(name) && !wanted.is_waiting(name);
        let new: Vec<_> = before.hosts.keys().filter(has_stopped_waiting).cloned().collect();
        let Some(origin) = new.first().map(|name| wanted.target_of(name).origin()) else {
            return Ok(());
        };

        let is_established = |name: &&String| !before.is_waiting(name);
        let established: Vec<_> = before
            .registry
            .identities
            .keys()
            .filter(is_established)
            .cloned()
            .collect();
        for (peers, names) in self.by_peers(&new, Some(pushed))? {
            let history = history_before(origin, &peers, wanted)
                .or_else(|| history_before(origin, &established, wanted))
                .unwrap_or_default();
            for name in &names {
                // The history goes below the entry of this push.
                let target = wanted.target_mut(name);
                let top = target.stack.pop();
                for entry in history.iter().copied().chain(top) {
                    target.stack_up(entry);
                }
            }
        }
        Ok(())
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
