//! `cfrun --rollback`. The working tree is restored before any target moves, so that a repeated command finds the same revision to
//! withdraw.

use std::collections::BTreeMap;
use std::io;

use super::{Move, Notice, Operator, Prepared, PushError, Request, Source, TreeKept};
use crate::pushes::{AMENDED, DRAFT, Push, Retention, TreeState, git_repository};
use crate::staging::{Rollback, RollbackError, Staging, StagingError};

impl Prepared<'_> {
    pub(super) fn prepare_rollback(
        &mut self,
        staging: &mut Staging<'_>,
        to: Option<u64>,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        self.is_strict = staging.is_strict();
        if self.is_strict || !staging.targets().of_checkouts(request.hosts).is_empty() {
            staging.ignore_others(request.named());
        }
        let (follows_refusal, is_repeated) = (
            to.is_none() && staging.was_refused(),
            to.is_none() && staging.has_unfinished_rollback(),
        );
        let rollback = match to {
            Some(to) => staging.plan_return(request.named(), to, request.is_dry)?,
            None => staging.plan_rollback(request.named(), request.is_dry)?,
        };
        let kept = self
            .keeps_working_tree(staging, &rollback, request)
            .map_err(PushError::History)?;
        let further = rollback.further(request.hosts);
        let Rollback {
            plan,
            restores,
            tree,
            is_new,
            is_beyond_stack,
        } = rollback;
        if follows_refusal && !self.is_strict {
            operator.tell(Notice::AfterRefusal);
        }
        let mut moves = BTreeMap::<(u64, u64), Vec<&str>>::new();
        for host in request.hosts {
            let (from, to) = (plan.revision_before(host).number, plan.revision_of(host).number);
            moves.entry((from, to)).or_default().push(host);
        }
        moves.retain(|(from, to), _| from != to);
        let moves: Vec<Move<'_>> = moves
            .into_iter()
            .map(|((from, to), hosts)| Move { hosts, from, to })
            .collect();
        self.is_repeatable = self.is_strict && (is_repeated || !moves.is_empty());
        if moves.is_empty() && to.is_none() && !is_repeated && kept.is_some() {
            if !request.is_dry {
                staging.commit(&plan)?;
                staging.end_rollback()?;
            }
            return Err(RollbackError::NotPushed.into());
        }
        operator.tell(if moves.is_empty() && is_repeated {
            Notice::Repeated(further)
        } else {
            Notice::RollingBack(&moves)
        });
        if is_beyond_stack {
            operator.tell(Notice::BeyondJournals(restores));
        }
        if is_new {
            request.check_stopped(staging, &tree, self.is_strict, operator)?;
        }
        match kept {
            Some(why) => operator.tell(Notice::TreeKept(why)),
            None => self.restore(restores, &tree, request, operator)?,
        }
        if !request.is_dry {
            let mut source = match kept {
                Some(_) if is_new => Source::of_tree(self.master, restores, tree.clone())?,
                Some(_) => Source::described(self.master, restores).map_err(PushError::History)?,
                None => Source::working_tree(self.master),
            };
            // What hosts have had needs no second check. A tree that is new to some may be a draft.
            let frozen = match kept {
                _ if is_new => self.freeze(staging, &mut source, request, operator)?,
                Some(_) => tree,
                None => staging.freeze()?,
            };
            let entry = Push {
                restores,
                moves: Some(plan.moves(request.hosts)),
                ..self.entry(&mut source, request, operator)
            };
            self.record(entry, &frozen).map_err(StagingError::from)?;
        }
        Ok(self.start(staging, plan, request)?)
    }

    /// The working tree is restored so that the next push does not bring the change back. That is wrong if the next push does not come
    /// from it, or if others own its content.
    fn keeps_working_tree(
        &self,
        staging: &Staging<'_>,
        rollback: &Rollback,
        request: &Request<'_>,
    ) -> io::Result<Option<TreeKept>> {
        let pushes = self.master.push_log()?.pushes()?;
        let last = pushes.iter().rfind(|push| !push.outcome.starts_with(AMENDED));
        let restored = pushes.iter().find(|push| push.number == rollback.restores);
        let has_checkouts = last.into_iter().chain(restored).any(|push| !push.from.is_empty())
            || !staging.targets().of_checkouts(request.hosts).is_empty();
        Ok(match self.is_strict {
            _ if has_checkouts => Some(TreeKept::Checkouts),
            true if git_repository(self.master.tree()).is_some() => Some(TreeKept::Git),
            true if rollback.is_partial() => Some(TreeKept::OtherHosts),
            _ => None,
        })
    }

    /// Without staging; returns the number of the push that is restored.
    pub(super) fn restore_live(
        &self,
        to: Option<u64>,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<u64, PushError> {
        let log = self.master.push_log().map_err(PushError::History)?;
        let to = match to {
            Some(to) => to,
            None => log
                .before_last()
                .map_err(PushError::History)?
                .ok_or(RollbackError::NoEarlier)?,
        };
        let mut tree = log.tree_at(to).map_err(|error| RollbackError::Lost(to, error))?;
        let before = request.is_dry.then(|| log.contents());
        let kept = log.with_site(&mut tree, None);
        before.inspect(|before| log.drop_contents_since(before));
        kept.map_err(|error| RollbackError::Lost(to, error))?;
        drop(log);
        self.restore(to, &tree, request, operator)?;
        Ok(to)
    }

    /// Makes the working tree that of an earlier push. Edits that were not pushed are saved in the history first.
    fn restore(
        &self,
        number: u64,
        tree: &TreeState,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), RollbackError> {
        let mut restore = || -> io::Result<()> {
            let log = self.master.push_log()?;
            let changed = log.would_restore(tree)?;
            if request.is_dry || changed.is_empty() {
                operator.tell(Notice::Restored(number, &changed));
                return Ok(());
            }
            if log.has_unpushed_edits()? {
                let draft = Push {
                    outcome: DRAFT.into(),
                    ..self.lock.entry()
                };
                let is_staged = crate::staging::is_enabled(self.master);
                let edited = log.freeze(if is_staged {
                    Retention::Revision
                } else {
                    Retention::History
                })?;
                operator.tell(Notice::DraftSaved(log.record(draft, &edited)?));
            }
            operator.tell(Notice::Restored(number, &log.restore(tree)?));
            Ok(())
        };
        restore().map_err(|error| RollbackError::Lost(number, error))
    }
}
