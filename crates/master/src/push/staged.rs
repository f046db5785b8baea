//! A push with staging: the tree of its source becomes the revision of its hosts.

use std::cell::LazyCell;
use std::path::Path;

use super::deployed::Deployed;
use super::site::Checked;
use super::{Doubt, Kind, Notice, Operator, Origin, Pace, Prepared, PushError, Request, Source, SourceError};
use crate::fleet::NewestReports;
use crate::history::{HostMove, MEMBERS, Push, Rebuild, Rerun, TreeState};
use crate::rollout::Migrations;
use crate::staging::{Plan, PrivateFiles, Staging, StagingError, StopCause};
use dsau_base::sys::clock;
use dsau_base::text::same_host;
use dsau_policy::SiteRules;
use dsau_transfer::fsx::Revision;
use dsau_transfer::state::key_of;

impl Request<'_> {
    /// The hosts of the push, or `None` if it is for all hosts.
    pub(super) fn named(&self) -> Option<&[&str]> {
        if self.is_for_all { None } else { Some(self.hosts) }
    }

    /// Raises a doubt if `tree` contains a change that was stopped or rolled back. A rollout may try the change of an earlier rollout
    /// again, but not a change that was rolled back, which has usually passed its rollout.
    pub(super) fn check_stopped(
        &self,
        staging: &Staging<'_>,
        tree: &TreeState,
        rules: SiteRules,
        migrations: &Migrations,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        let mut causes = vec![StopCause::Rollback];
        if self.pace != Pace::Batches {
            causes.push(StopCause::Failure);
            // Such a push is a rollout too, and completes the interrupted one.
            if !migrations.needs_rollout() {
                causes.push(StopCause::Interruption);
            }
        }
        let Some(found) = staging.stopped_change(tree, self.hosts, &causes)? else {
            return Ok(());
        };

        // A change whose rollout has failed always needs consent. One that was rolled back or interrupted needs it if the site has that
        // rule. If `tree` has only a part of the change, that is merely reported.
        let needs_consent = rules.confirms_repeated_changes || found.cause == StopCause::Failure;
        if found.is_whole && needs_consent {
            return self.settle(Doubt::Stopped(found), operator);
        }
        operator.tell(Notice::Doubt(&Doubt::Stopped(found)));
        Ok(())
    }

    /// Asks the administrator, and fails unless they agree. A dry run only reports the doubt.
    pub(super) fn settle(&self, doubt: Doubt, operator: &mut dyn Operator) -> Result<(), PushError> {
        if self.pace == Pace::Preview {
            operator.tell(Notice::Doubt(&doubt));
        } else if !operator.agrees(&doubt) {
            return Err(PushError::Refused(doubt));
        }
        Ok(())
    }
}

impl Prepared<'_> {
    /// Registers the hosts, and prepares the rerun, rollback or push that the request asks for.
    pub(super) fn prepare_staged(
        &mut self,
        staging: &mut Staging<'_>,
        source: &mut Source,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        if let Some(refusal) = source.refusal() {
            return Err(SourceError::from(refusal.clone()).into());
        }

        // If the last tree lists the members of groups, this push will too. That list needs the current address of every host, so all
        // managed hosts are then looked up, and not only those of the push.
        let newest = self.master.push_log().and_then(|log| log.newest());
        let has_members = request.kind == Kind::Push && newest.is_ok_and(|tree| tree.get(MEMBERS.as_bytes()).is_some());
        let called = if has_members { request.managed } else { request.hosts };
        for new in staging.register(request.managed, called, request.pace == Pace::Preview)? {
            let is_pushed = |name: &String| request.hosts.iter().any(|host| same_host(host, name));
            // New hosts need no notice if this push gives all of them a revision.
            let all_get_revision = request.kind == Kind::Push && new.names.iter().all(is_pushed);
            if !all_get_revision {
                operator.tell(Notice::NewHosts(&new));
            }
        }

        if request.kind == Kind::Rerun || request.hosts.is_empty() {
            // No target changes, so only the registration is saved. A failure is no error: with a full disk, hosts can still run the
            // revisions that they have.
            if request.pace != Pace::Preview
                && let Err(error) = staging.save()
            {
                operator.tell(Notice::Trouble(&error));
            }
            if request.pace != Pace::Preview && !request.hosts.is_empty() {
                self.record_rerun(Rerun::of(self.lock.entry(), request.hosts, request.defines));
            }
            return Ok(());
        }

        match request.kind {
            Kind::Rollback(to) => self.prepare_rollback(staging, to, request, operator),
            Kind::Push | Kind::Rerun => self.prepare_revision(staging, source, request, operator),
        }
    }

    /// Freezes and checks the tree of the source, records it as a revision, and starts the plan that gives it to the hosts.
    fn prepare_revision(
        &mut self,
        staging: &mut Staging<'_>,
        source: &mut Source,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        if let Some(doubt) = super::foreign::doubt(self.master, source) {
            request.settle(doubt, operator)?;
        }

        let ignored = source.ignored();
        if !ignored.is_empty() {
            operator.tell(Notice::Ignored(&ignored));
        }

        let (mut frozen, checked) = self.freeze(staging, source, request, operator)?;
        frozen.rebuild = request.rebuild.map(|link| Rebuild {
            link: key_of(link.as_bytes()),
            at: i64::try_from(clock::now()).unwrap_or_default(),
        });
        self.rules = staging.outline(&frozen).site_rules();
        let mut uncommitted = source.uncommitted();
        if !uncommitted.is_empty() {
            let is_delivered = frozen.delivered(&self.master.push_log().map_err(PushError::History)?.contents);
            uncommitted.retain(|path| is_delivered(path));
            operator.tell(Notice::Uncommitted(&uncommitted));
        }

        // A stale tree is the cause of what the review would find, so it is named first.
        let comparison = Deployed::new(staging, request, &frozen)?.compare(source, operator)?;
        self.review(staging, (&frozen, source.origin()), checked, request, operator)?;
        self.plan_migrations(staging, (&frozen, source.dir()), request, operator)?;
        request.check_stopped(staging, &frozen, self.rules, &self.migrations, operator)?;
        if let Some((revision, hosts)) = staging.spread_rollback(&frozen, request.hosts)?
            && !self.rules.rollback_spares_others
        {
            operator.tell(Notice::RollbackSpreads(revision, &hosts));
        }

        // Record the push in the history. A dry run only needs a revision to offer. In a move, 0 stands for the new revision.
        let before = request
            .hosts
            .iter()
            .map(|host| (*host, staging.targets().revision_of(host).number, 0));
        let entry = Push {
            moves: Some(HostMove::of(before)),
            ancestors: comparison.ancestors,
            lacks: comparison.lacks,
            cut_off: comparison.cut_off,
            ..self.entry(source, request, operator)
        };
        if !request.is_for_all {
            let departures = staging
                .targets()
                .departures_by_push(self.master, (&frozen, &entry), request.hosts);
            operator.tell(Notice::Departed(&departures));
        }

        let commit = match source.origin() {
            Origin::WorkingTree => String::new(),
            _ => entry.commit.clone(),
        };
        let revision = if request.pace == Pace::Preview {
            self.candidate(source, &frozen).map_err(PushError::History)?
        } else {
            self.superseded = super::arrivals::record(staging, &frozen).map_err(StagingError::from)?;
            self.migrations.record(self.master).map_err(StagingError::from)?;
            self.record(entry, &frozen).map_err(StagingError::from)?
        };
        if let Some(number) = self.number {
            super::arrivals::record_rebuild(staging, &frozen, number).map_err(StagingError::from)?;
        }

        // Plan the targets of the hosts. A dry run has no number, and counts as later than every push.
        let number = self.number.unwrap_or(u64::MAX);
        let mut plan = staging.plan_push((&revision, &frozen), number, request.named())?;
        if source.is_from_checkout() {
            plan.set_checkout(number);
        }
        if self.pace == Pace::AtOnce && self.migrations.needs_rollout() {
            self.pace = Pace::Batches;
            let log = self.master.push_log().map_err(PushError::History)?;
            log.amend(number, |push| push.stopped = true)
                .map_err(StagingError::from)?;
            operator.tell(Notice::Migrates);
        }

        // From here on, a stopped change that this push carries out as a whole does not count as stopped.
        if !request.is_partial {
            staging.forgive(&mut plan, &frozen)?;
        } else if self.pace == Pace::Batches {
            staging.forgive_completed(&mut plan, &frozen, request.hosts)?;
        }

        if self.pace == Pace::AtOnce {
            let hosts = super::draining::hosts(staging, &plan, &frozen, request.hosts);
            if !hosts.is_empty() {
                operator.tell(Notice::Drains(&hosts));
            }
        }

        // The history does not have the tree of revision 0, so the plan carries it.
        plan.candidate = (revision.number == 0).then_some(frozen);
        self.start(staging, plan, request)?;
        if request.pace != Pace::Preview {
            operator.tell(Notice::Pushing(revision.number, &commit));
        }
        Ok(())
    }

    /// Finds the migrations of a frozen tree, whose files are in a directory. Fails if the hosts cannot do what the request asks.
    fn plan_migrations(
        &mut self,
        staging: &Staging<'_>,
        tree: (&TreeState, &Path),
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        self.migrations = Migrations::new(staging, tree, request.hosts, request.managed).map_err(StagingError::from)?;
        if let Some(Rebuild { link, .. }) = &tree.0.rebuild
            && !self.migrations.has_link(link)
        {
            return Err(PushError::NoRelease(link.clone()));
        }

        if let Some((link, leader)) = self.migrations.missing().cloned() {
            let error = PushError::NoMigration { link, leader };
            if request.pace != Pace::Preview {
                return Err(error);
            }
            operator.tell(Notice::Trouble(&error));
        }
        Ok(())
    }

    /// Stores the tree of the source, and checks it.
    pub(super) fn freeze(
        &self,
        staging: &mut Staging<'_>,
        source: &mut Source,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(TreeState, Checked), PushError> {
        let (mut frozen, checked) = self.freeze_checked(staging, source, request, operator)?;
        let earlier = match *source.origin() {
            Origin::Revision(number) => Some(number),
            _ => None,
        };
        staging.complete(&mut frozen, earlier)?;
        Ok((frozen, checked))
    }

    /// Settles the doubts about what a frozen tree takes from the hosts, or shows to them.
    pub(super) fn review(
        &self,
        staging: &Staging<'_>,
        (frozen, origin): (&TreeState, &Origin),
        checked: Checked,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<(), PushError> {
        let reports = LazyCell::new(|| NewestReports::read(self.master).unwrap_or_default());
        let leftovers = |host: &str| {
            let report = reports.of(host).unwrap_or_default();
            report.leftovers.into_iter().map(|leftover| leftover.text).collect()
        };
        let mut review = staging.review(frozen, request.hosts, &leftovers)?;
        if !review.refusals.is_empty() {
            return Err(StagingError::Privacy(review.refusals.swap_remove(0)).into());
        }

        let opened = review.opened(|paths| checked.stay_private(request, paths));
        // A stored revision is known to be old. A command that prints an old text more likely reads an outdated copy of its store.
        let has_run_commands = request.kind == Kind::Push && !matches!(origin, Origin::Revision(_));
        let old_secrets = if has_run_commands {
            review.take_old_secrets()
        } else {
            Vec::new()
        };
        operator.tell(Notice::Review(&review));
        for secret in old_secrets {
            request.settle(Doubt::OldSecret(secret), operator)?;
        }
        if matches!(origin, Origin::Checkout(_)) && !review.closed.is_empty() {
            request.settle(Doubt::Closed(Vec::from_iter(review.closed.clone())), operator)?;
        }
        if !opened.is_empty() {
            request.settle(Doubt::Readable(opened), operator)?;
        }

        if request.kind == Kind::Push {
            if let Some((deleted, total)) = review.mass_deletion {
                request.settle(Doubt::MassDeletion { deleted, total }, operator)?;
            }
            if let Some((host, file)) = review.lost_login.clone() {
                request.settle(Doubt::LostLogin { host, file }, operator)?;
            }
            if let Some(group) = review.lost_group.clone() {
                request.settle(Doubt::LostGroup(group), operator)?;
            }
            if let Some(role) = review.lost_role.clone() {
                request.settle(Doubt::LostRole(role), operator)?;
            }
            if !review.emptied_roles.is_empty() && review.lost_role.is_none() {
                request.settle(Doubt::EmptiedRoles(review.emptied_roles.clone()), operator)?;
            }
            if review.ends_strict {
                request.settle(Doubt::EndsStrict, operator)?;
            }
        }

        if request.pace != Pace::Preview {
            PrivateFiles::remember(self.master, frozen, &review, checked.closed_by_rules().cloned())
                .map_err(StagingError::from)?;
        }
        Ok(())
    }

    /// The revision that a dry run offers. It is the revision named by the source, or that of the last push, if that revision has the
    /// frozen tree. Otherwise it gets the number 0.
    fn candidate(&self, source: &Source, frozen: &TreeState) -> std::io::Result<Revision> {
        let log = self.master.push_log()?;
        let is_same = |tree: TreeState| tree.has_marks_of(frozen) && tree.changes(frozen).is_empty();
        if let Origin::Revision(number) = *source.origin()
            && is_same(log.tree_or_empty(number))
        {
            return Ok(Revision {
                number,
                id: frozen.id(),
                ..Revision::default()
            });
        }

        match log.pushes()?.last() {
            Some(last) if is_same(log.newest()?) => log.revision(last.number, frozen),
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
        staging.note_hosts(request.named());
        match self.pace {
            Pace::Preview => staging.offer(&plan)?,
            Pace::AtOnce => staging.commit(&plan)?,
            Pace::Batches => staging.begin_rollout(&plan)?,
        }
        self.plan = Some(plan);
        Ok(())
    }
}
