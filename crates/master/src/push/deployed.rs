//! Keeps a push from silently taking away a commit that hosts have got from a checkout.

use std::collections::BTreeSet;

use super::{Doubt, Notice, Operator, Origin, PushError, Request, Source};
use crate::pushes::{Push, TreeState};
use crate::staging::Staging;

pub(super) struct Deployed<'a> {
    pub staging: &'a Staging<'a>,
    pub request: &'a Request<'a>,
    /// The tree that is pushed.
    pub tree: &'a TreeState,
}

impl Deployed<'_> {
    /// Returns [`Push::lacks`].
    pub fn compare(&self, source: &Source, operator: &mut dyn Operator) -> Result<Vec<u64>, PushError> {
        let doubt = match source.origin() {
            Origin::Checkout(_) => return self.lacking_in_checkout(source, operator),
            Origin::WorkingTree => self.doubt_working_tree(source)?,
            Origin::Revision(number) => self.doubt_revision(*number)?,
        };
        doubt.map(|doubt| self.request.settle(doubt, operator)).transpose()?;
        Ok(Vec::new())
    }

    fn first_with(&self, revision: u64) -> Result<Push, PushError> {
        let log = self.staging.master().push_log();
        log.and_then(|log| log.first_with(revision)).map_err(PushError::History)
    }

    fn differs_from(&self, revision: u64) -> bool {
        let log = self.staging.master().push_log();
        !log.is_ok_and(|log| log.tree_or_empty(revision).has_files_of(self.tree))
    }

    /// The revisions that the hosts of the push have now.
    fn replaced(&self) -> BTreeSet<u64> {
        let hosts = self.request.hosts.iter();
        hosts
            .map(|host| self.staging.targets().revision_of(host).number)
            .collect()
    }

    fn doubt_working_tree(&self, source: &Source) -> Result<Option<Doubt>, PushError> {
        for revision in self
            .staging
            .targets()
            .of_checkouts(self.request.hosts)
            .into_iter()
            .rev()
        {
            let Push { from, commit, .. } = self.first_with(revision)?;
            if source.contains(&commit) != Some(true) && self.differs_from(revision) {
                let from = if from.is_empty() { "a checkout".into() } else { from };
                return Ok(Some(Doubt::Stale { revision, from }));
            }
        }
        Ok(None)
    }

    /// The repository of a revision is not at hand, so a later revision counts as one that it lacks.
    fn doubt_revision(&self, number: u64) -> Result<Option<Doubt>, PushError> {
        let lacks = self.first_with(number)?.lacks;
        for revision in self
            .replaced()
            .into_iter()
            .filter(|revision| *revision > number || lacks.contains(revision))
        {
            let Push { from, commit, .. } = self.first_with(revision)?;
            if !from.is_empty() && !commit.is_empty() && self.differs_from(revision) {
                return Ok(Some(Doubt::Outdated {
                    number,
                    revision,
                    commit,
                }));
            }
        }
        Ok(None)
    }

    /// Test hosts go from branch to branch, so this only warns.
    fn lacking_in_checkout(&self, source: &Source, operator: &mut dyn Operator) -> Result<Vec<u64>, PushError> {
        let (replaced, mut lacks) = (self.replaced(), Vec::new());
        for revision in self.staging.targets().in_use() {
            let Push { from, commit, .. } = self.first_with(revision)?;
            if !from.is_empty()
                && !commit.is_empty()
                && source.contains(&commit) == Some(false)
                && self.differs_from(revision)
            {
                lacks.push(revision);
                if replaced.contains(&revision) {
                    operator.tell(Notice::LacksCommit(revision, &commit));
                }
            }
        }
        Ok(lacks)
    }
}
