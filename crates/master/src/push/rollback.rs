//! `cfrun --rollback`. The working tree is restored before any target moves, so that a repeated command finds the same revision to
//! withdraw.

use std::collections::BTreeMap;
use std::io;

use super::{Move, Notice, Operator, Pace, Prepared, PushError, Request, Source};
use crate::checkout::git_repository;
use crate::history::{Outcome, Push, Retention, TreeState};
use crate::staging::{Plan, Rollback, RollbackError, Staging, StagingError};

/// Groups the hosts by the revisions between which the plan moves them. Hosts that keep their revision are left out.
fn moves<'a>(plan: &Plan, hosts: &[&'a str]) -> Vec<Move<'a>> {
    let mut moves = BTreeMap::<(u64, u64), Vec<&str>>::new();
    for host in hosts {
        let from = plan.revision_before(host).number;
        let to = plan.revision_of(host).number;
        moves.entry((from, to)).or_default().push(host);
    }
    moves
        .into_iter()
        .filter(|((from, to), _)| from != to)
        .map(|((from, to), hosts)| Move { hosts, from, to })
        .collect()
}

impl Prepared<'_> {
    pub(super) fn prepare_rollback(
        &mut self,
        staging: &mut Staging<'_>,
        to: Option<u64>,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        self.rules = staging.site_rules();
        // On a strict site, and for hosts that are deployed from checkouts, a command for other hosts has no bearing on this rollback.
        if self.rules.rollback_spares_others || !staging.targets().of_checkouts(request.hosts).is_empty() {
            staging.ignore_others(request.named());
        }

        // A rollback that follows an unfinished one completes that, instead of going further back.
        let is_repeated = to.is_none() && staging.has_unfinished_rollback();
        if to.is_none() && staging.was_refused() && !self.rules.rollback_undoes_last_attempt {
            operator.tell(Notice::AfterRefusal);
        }

        let rollback = match to {
            Some(to) => staging.plan_return(request.named(), to, request.pace == Pace::Preview)?,
            None => staging.plan_rollback(request.named(), request.pace == Pace::Preview)?,
        };
        let is_in_git = self
            .is_in_git(staging, &rollback, request)
            .map_err(PushError::History)?;
        let moves = moves(&rollback.plan, request.hosts);

        // If no host moves and git keeps the working tree, the rollback changes nothing. That is an error, unless it names its destination
        // or completes an unfinished rollback.
        let changes_nothing = moves.is_empty() && is_in_git;
        if changes_nothing && to.is_none() && !is_repeated {
            if request.pace != Pace::Preview {
                staging.commit(&rollback.plan)?;
                staging.end_rollback()?;
            }
            return Err(RollbackError::NotPushed.into());
        }

        // `is_new` means that the tree is new to some of the hosts, so that it may bring them a change that was stopped.
        if rollback.is_new {
            request.check_stopped(staging, &rollback.tree, self.rules, &self.migrations, operator)?;
        }
        self.is_repeatable = self.rules.rollback_undoes_last_attempt && (is_repeated || !moves.is_empty());
        if moves.is_empty() && is_repeated {
            operator.tell(Notice::Repeated(rollback.further(request.hosts)));
        } else if !changes_nothing {
            operator.tell(Notice::RollingBack(&moves));
        }
        if rollback.is_beyond_stack {
            operator.tell(Notice::BeyondJournals(rollback.restores));
        }

        // Review the moves, and fetch the downloads of all trees that hosts return to. A tree that is new to the hosts is not reviewed
        // here, because `record_rollback` gives it a whole review.
        let mut returning = vec![rollback.tree.clone()];
        if !rollback.is_new {
            self.review_moves(staging, &moves, request, operator)?;
            for Move { to, .. } in &moves {
                returning.push(self.master.push_log().map_err(PushError::History)?.tree_or_empty(*to));
            }
        }
        super::fetch::downloads(staging, &returning, request, operator)?;

        // Restore the working tree, unless git has the site. On a strict site, hosts that are not rolled back may keep the change. The
        // working tree then gets their revision, so that the next push does not take the change from them.
        let in_use = if self.rules.rollback_spares_others {
            rollback.still_in_use()
        } else {
            None
        };
        match in_use {
            _ if is_in_git => operator.tell(Notice::GitUnchanged),
            Some(revision) => self.restore(revision, &staging.tree_of(revision)?, request, operator)?,
            None => self.restore(rollback.restores, &rollback.tree, request, operator)?,
        }
        if request.pace != Pace::Preview {
            let is_restored = !is_in_git && in_use.is_none();
            self.record_rollback(staging, &rollback, is_restored, request, operator)?;
        }
        Ok(self.start(staging, rollback.plan, request)?)
    }

    /// Tells the administrator what the return to earlier revisions changes for the hosts and their groups.
    fn review_moves(
        &self,
        staging: &Staging<'_>,
        moves: &[Move<'_>],
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        for Move { hosts, from, to } in moves {
            operator.tell(Notice::Review(&staging.review_return([*from, *to], hosts)?));
            if !request.is_for_all {
                let regrouped = staging
                    .targets()
                    .regrouped_by_rollback(self.master, [*from, *to], hosts);
                operator.tell(Notice::Regrouped(&regrouped));
            }
        }
        Ok(())
    }

    /// Whether the site is kept in git, which a rollback leaves alone: in checkouts, or on a strict site in the working tree.
    fn is_in_git(&self, staging: &Staging<'_>, rollback: &Rollback, request: &Request<'_>) -> io::Result<bool> {
        let pushes = self.master.push_log()?.pushes()?;
        let last = pushes.iter().rfind(|push| !push.outcome.is_amendment());
        let restored = pushes.iter().find(|push| push.number == rollback.restores);
        let involves_checkout = last.into_iter().chain(restored).any(|push| !push.from.is_empty());
        Ok(involves_checkout
            || !staging.targets().of_checkouts(request.hosts).is_empty()
            || (self.rules.rollback_spares_git && git_repository(self.master.tree()).is_some()))
    }

    /// Adds the rollback to the history. If the working tree `is_restored`, that tree is recorded, and otherwise the revision that the
    /// hosts return to. A tree that the hosts have had needs no second check. One that is new to some may be a draft, and is checked.
    fn record_rollback(
        &mut self,
        staging: &mut Staging<'_>,
        rollback: &Rollback,
        is_restored: bool,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        // `destination` is needed only if the hosts return to revisions that they have had, while the working tree does not follow them.
        let destination = if is_restored || rollback.is_new {
            None
        } else {
            rollback.destination(request.hosts)
        };
        let restores = destination.unwrap_or(rollback.restores);
        let mut source = match (is_restored, rollback.is_new) {
            (true, _) => Source::working_tree(self.master),
            (false, true) => Source::of_tree(self.master, restores, rollback.tree.clone())?,
            (false, false) => Source::described(self.master, restores).map_err(PushError::History)?,
        };
        let frozen = if rollback.is_new {
            let (frozen, checked) = self.freeze(staging, &mut source, request, operator)?;
            self.review(staging, (&frozen, source.origin()), checked, request, operator)?;
            frozen
        } else if is_restored {
            let mut frozen = staging.freeze()?;
            frozen.take_command_secrets(&rollback.tree);
            frozen.expands_ranges &= rollback.tree.expands_ranges;
            frozen
        } else if let Some(revision) = destination {
            staging.tree_of(revision)?
        } else {
            rollback.tree.clone()
        };

        let moves = Some(rollback.plan.moves(request.hosts));
        let entry = Push {
            restores,
            moves,
            ..self.entry(&source, request, operator)
        };
        self.record(entry, &frozen).map_err(StagingError::from)?;
        Ok(())
    }

    /// Restores the working tree of a master without staging. Returns the number of the push that is restored.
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

        // A dry run removes the contents that `with_site` stores, even if that fails.
        let mark = (request.pace == Pace::Preview).then(|| log.contents.mark());
        let adopted = log.with_site(&mut tree, None);
        if let Some(mark) = mark {
            log.contents.remove_since(mark);
        }
        adopted.map_err(|error| RollbackError::Lost(to, error))?;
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
            let mut now = log.working_tree()?;
            let changed = now.would_restore(tree);
            if request.pace == Pace::Preview || changed.is_empty() {
                operator.tell(Notice::Restored(number, &changed));
                return Ok(());
            }
            if log.has_unpushed_edits(&now)? {
                let draft = Push {
                    outcome: Outcome::Draft,
                    ..self.lock.entry()
                };
                let is_staged = crate::staging::is_enabled(self.master);
                let retention = if is_staged {
                    Retention::Revision
                } else {
                    Retention::History
                };
                let edited = log.freeze(retention)?;
                operator.tell(Notice::DraftSaved(log.record(draft, &edited)?));
                // The draft may have later edits than the first look has seen.
                now = log.working_tree()?;
            }
            operator.tell(Notice::Restored(number, &log.restore(&now, tree)?));
            Ok(())
        };
        restore().map_err(|error| RollbackError::Lost(number, error))
    }
}
