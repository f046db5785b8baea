//! A push with staging: the working tree becomes the revision of its hosts.

use super::{Doubt, Kind, Notice, Operator, Prepared, PushError, Request};
use crate::pushes::{MEMBERS, TreeState};
use crate::staging::{Plan, PrivateFiles, Staging, StagingError};
use dsau_transfer::fsx::Revision;

impl Request<'_> {
    /// `None`: all hosts.
    pub(super) fn named(&self) -> Option<&[&str]> {
        Some(self.hosts).filter(|_| !self.is_for_all)
    }

    /// Only a rollout may try the change of a stopped one without a question.
    pub(super) fn check_stopped(
        &self,
        staging: &Staging<'_>,
        tree: &TreeState,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        match staging.stopped_change(tree, self.hosts)?.filter(|_| !self.is_rollout) {
            Some(stopped) if stopped.is_whole => self.settle(Doubt::Stopped(stopped), operator)?,
            Some(part) => operator.tell(Notice::Doubt(&Doubt::Stopped(part))),
            None => {}
        }
        Ok(())
    }

    /// A dry run only reports a doubt.
    fn settle(&self, doubt: Doubt, operator: &mut dyn Operator) -> Result<(), PushError> {
        if self.is_dry {
            operator.tell(Notice::Doubt(&doubt));
        } else if !operator.agrees(&doubt) {
            return Err(PushError::Refused(doubt));
        }
        Ok(())
    }
}

impl Prepared<'_> {
    pub(super) fn prepare_staged(
        &mut self,
        staging: &mut Staging<'_>,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        // The members of groups need the current address of every host.
        let newest = self.master.push_log().and_then(|log| log.newest());
        let has_members = request.kind == Kind::Push && newest.is_ok_and(|tree| tree.get(MEMBERS.as_bytes()).is_some());
        staging.register(
            request.managed,
            if has_members { request.managed } else { request.hosts },
        )?;
        if request.kind == Kind::Rerun || request.hosts.is_empty() {
            // With a full disk, hosts can still run the revisions that they have.
            if !request.is_dry
                && let Err(error) = staging.save()
            {
                operator.tell(Notice::Trouble(&error));
            }
            return Ok(());
        }
        if let Kind::Rollback(to) = request.kind {
            return self.prepare_rollback(staging, to, request, operator);
        }
        let frozen = self.freeze(staging, request, operator)?;
        request.check_stopped(staging, &frozen, operator)?;
        let revision = if request.is_dry {
            self.candidate(&frozen).map_err(PushError::History)?
        } else {
            self.record(0, &frozen, request, operator).map_err(StagingError::from)?
        };
        let mut plan = staging.plan_push((&revision, &frozen), self.number.unwrap_or(u64::MAX), request.named())?;
        if !request.is_partial {
            staging.forgive(&mut plan, &frozen)?;
        }
        plan.candidate = Some(frozen).filter(|_| revision.number == 0);
        self.start(staging, plan, request)?;
        if !request.is_dry {
            operator.tell(Notice::Pushing(revision.number));
        }
        Ok(())
    }

    /// Checks the working tree, and stores it.
    pub(super) fn freeze(
        &self,
        staging: &mut Staging<'_>,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<TreeState, PushError> {
        let read = |dir| TreeState::read(&self.master.tree().join(dir), &TreeState::default()).unwrap_or_default();
        let checked = ["inputs", "values"].map(|dir| (dir, read(dir)));
        if !operator.check_policy(self.former_values(Some(staging), request).as_ref()) {
            return Err(PushError::Policy);
        }
        let frozen = staging.freeze_new()?;
        if checked
            .iter()
            .any(|(dir, checked)| !checked.changes(&frozen.below(dir)).is_empty())
        {
            return Err(PushError::PolicyChanged);
        }
        let mut review = staging.review(&frozen, request.hosts)?;
        if !review.refusals.is_empty() {
            return Err(StagingError::Privacy(review.refusals.swap_remove(0)).into());
        }
        let opened = review.opened(|paths| operator.stay_private(paths));
        operator.tell(Notice::Review(&review));
        if !opened.is_empty() {
            request.settle(Doubt::Readable(opened), operator)?;
        }
        if let (Some((deleted, total)), Kind::Push) = (review.mass_deletion, request.kind) {
            request.settle(Doubt::MassDeletion { deleted, total }, operator)?;
        }
        if let (Some((host, file)), Kind::Push) = (review.lost_login.clone(), request.kind) {
            request.settle(Doubt::LostLogin { host, file }, operator)?;
        }
        if let (Some(group), Kind::Push) = (review.lost_group.clone(), request.kind) {
            request.settle(Doubt::LostGroup(group), operator)?;
        }
        if review.ends_strict && request.kind == Kind::Push {
            request.settle(Doubt::EndsStrict, operator)?;
        }
        if !request.is_dry {
            PrivateFiles::remember(self.master, &frozen, &review, operator.closed_by_rules())
                .map_err(StagingError::from)?;
        }
        Ok(frozen)
    }

    /// The revision that a preview reads: that of the last push if nothing has changed since, else one with the number 0.
    fn candidate(&self, frozen: &TreeState) -> std::io::Result<Revision> {
        let log = self.master.push_log()?;
        match log.pushes()?.last() {
            Some(last) if log.newest()?.changes(frozen).is_empty() => log.revision(last.number, frozen),
            _ => Ok(Revision {
                id: frozen.id(),
                ..Revision::default()
            }),
        }
    }

    /// Makes a plan take effect: for dry runs only, or for all hosts at once. A rollout does that batch by batch.
    pub(super) fn start(
        &mut self,
        staging: &mut Staging<'_>,
        plan: Plan,
        request: &Request<'_>,
    ) -> Result<(), StagingError> {
        if request.is_dry {
            staging.offer(&plan)?;
        } else if request.is_rollout {
            staging.begin_rollout(&plan)?;
        } else {
            staging.commit(&plan)?;
        }
        self.plan = Some(plan);
        Ok(())
    }
}
