//! The targets as they are after a push. A plan changes nothing: it is committed at once or batch by batch, or offered to a preview.

use super::targets::Targets;
use crate::history::{HostMove, TreeState};
use dsau_transfer::fsx::Revision;

#[derive(Clone)]
pub struct Plan {
    pub(super) before: Targets,
    pub(super) wanted: Targets,
    /// The origin of the pushed revision, which is its number before any amendment by the wizard (see `stack`). `None` if all hosts of the
    /// push have that revision already, and for a rollback.
    pub(super) pushed: Option<u64>,
    /// In a dry run: the tree of revision 0.
    pub candidate: Option<TreeState>,
}

impl Plan {
    /// The revision that a host has before.
    pub fn revision_before(&self, host: &str) -> Revision {
        self.before.revision_of(host)
    }

    /// The revision that a host gets.
    pub fn revision_of(&self, host: &str) -> Revision {
        self.wanted.revision_of(host)
    }

    /// The hosts that get another revision.
    pub fn moves(&self, hosts: &[&str]) -> Vec<HostMove> {
        HostMove::of(hosts.iter().map(|host| {
            let from = self.before.target_of(host).revision;
            let to = self.wanted.target_of(host).revision;
            (*host, from, to)
        }))
    }

    /// Notes that the entries of this push came from a checkout.
    pub(crate) fn set_checkout(&mut self, push: u64) {
        for target in self.wanted.targets_mut(None) {
            for entry in &mut target.stack {
                if entry.push == push {
                    entry.is_checkout = true;
                }
            }
        }
    }

    /// The same plan, in which these hosts keep what they have.
    pub(crate) fn without(&self, hosts: &[&str]) -> Plan {
        let mut plan = self.clone();
        for host in hosts {
            plan.wanted.target_mut(host).clone_from(self.before.target_of(host));
        }
        plan
    }

    /// Whether the plan gives some host a revision, and is no rollback.
    pub(crate) fn is_push(&self) -> bool {
        self.pushed.is_some()
    }
}
