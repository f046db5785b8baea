//! `cfrun --rollback`. The working tree is restored before any target moves, so that a repeated command finds the same revision to
//! withdraw.

use std::collections::BTreeMap;
use std::io;

use super::{Move, Notice, Operator, Prepared, PushError, Request};
use crate::pushes::{DRAFT, Push, Retention, TreeState};
use crate::staging::{Rollback, RollbackError, Staging, StagingError};

impl Prepared<'_> {
    pub(super) fn prepare_rollback(
        &mut self,
        staging: &mut Staging<'_>,
        to: Option<u64>,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        let Rollback {
            plan,
            restores,
            tree,
            is_new,
            is_beyond_stack,
        } = match to {
            Some(to) => staging.plan_return(request.named(), to, request.is_dry)?,
            None => staging.plan_rollback(request.named(), request.is_dry)?,
        };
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
        operator.tell(Notice::RollingBack(&moves));
        if is_beyond_stack {
            operator.tell(Notice::BeyondJournals(restores));
        }
        if is_new {
            request.check_stopped(staging, &tree, operator)?;
        }
        self.restore(restores, &tree, request, operator)?;
        if !request.is_dry {
            // What hosts have had needs no second check. A tree that is new to some may be a draft.
            let frozen = if is_new {
                self.freeze(staging, request, operator)?
            } else {
                staging.freeze()?
            };
            self.record(restores, &frozen, request, operator)
                .map_err(StagingError::from)?;
        }
        Ok(self.start(staging, plan, request)?)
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
