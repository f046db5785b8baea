//! One push from its source to the history: freeze, check, plan, call, record. The caller holds the [`PushLock`].
//!
//! A checkout or a stored revision is first copied to a snapshot, and the later steps read only that. The same is done with the working
//! tree if a push with staging has to wait for the lock. Nothing here prints or asks: the caller does that, as the [`Operator`].
//!
//! [`Prepared::new`] takes the steps before the first call, in this order: `check` freezes the tree, `site` checks it, `fetch` gets its
//! downloads and the review may refuse it, and `staged` records it and makes the plan. [`Prepared::call`] then calls the
//! hosts.
//!
//! With staging, the result is a plan: the stack of revisions that each host has after the push or rollback. A plain push commits the plan
//! at once, and a rollout commits it batch by batch. A preview offers it only to the dry runs of the agents, whose main phase sees what
//! their update phase would have installed.
//!
//! | file | owns |
//! |---|---|
//! | `source` | the tree that is pushed: the working tree, a checkout or a revision |
//! | `source_error` | why that tree cannot be read |
//! | `upload` | a checkout on another machine |
//! | `deployed` | whether that tree is older than what hosts have got from checkouts |
//! | `foreign` | whether it is the tree of another site |
//! | `staged` | preparing a push with staging |
//! | `check`, `site`, `passed_check` | freezing its tree; checking it; when the last check still holds |
//! | `command_secrets` | adding its secrets from commands |
//! | `fetch` | fetching its downloads |
//! | `arrivals` | when each release of a download was pushed |
//! | `replaced` | what the hosts have now, for that check |
//! | `live` | the same without staging, where hosts read the working tree |
//! | `rollback` | restoring the working tree, and preparing a rollback |
//! | `draining` | the hosts that a push without batches is likely to drain |
//! | `standbys` | the second call of cluster nodes that wait for the owner of a package |

mod arrivals;
mod check;
mod command_secrets;
mod deployed;
mod draining;
mod fetch;
mod foreign;
mod live;
mod passed_check;
mod replaced;
mod rollback;
mod site;
mod source;
mod source_error;
mod staged;
mod standbys;
mod upload;

use std::collections::HashSet;
use std::io;
use std::path::Path;

use bstr::BString;

use crate::calls::{CallResult, Connector, Run};
use crate::checkout::{Gap, GitError};
use crate::downloads::DownloadStore;
use crate::history::{Mark, Outcome, Push, Rerun, TreeState};
use crate::rollout::{Batches, DrainLimit, Event, LostHosts, Migrations, Rollout, RolloutError, Stopped};
use crate::staging::{Departures, NewHosts, Plan, Review, RollbackError, Staging, StagingError, StoppedChange};
use crate::{Master, PushLock, UnlistedKey};
pub use command_secrets::MissingSecret;
use dsau_base::sys::memory::release_free_heap;
use dsau_download::Progress;
use dsau_policy::download::Download;
use dsau_policy::{PolicyError, SiteRules};
use dsau_site_check::SiteFinding;
use dsau_transfer::fsx::Revision;
use replaced::Replaced;
pub use site::{SiteError, check_site, exposed_on_new_hosts};
pub use source::{Origin, Source};
pub use source_error::SourceError;
pub use upload::{Offer, Uploader};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The hosts get the tree of the source.
    Push,
    /// With staging: the hosts run the revisions that they have.
    Rerun,
    /// With `None`, the last push is withdrawn. With the number of a push, all pushes after that one are.
    Rollback(Option<u64>),
}

/// How the hosts get the push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Nothing may change, neither on the hosts nor here.
    Preview,
    AtOnce,
    Batches,
}

/// What the administrator asks for.
pub struct Request<'a> {
    pub kind: Kind,
    pub hosts: &'a [&'a str],
    /// All hosts of `cfrun.hosts`, and the master.
    pub managed: &'a [&'a str],
    /// The push is for all hosts, including those that are not known yet.
    pub is_for_all: bool,
    pub pace: Pace,
    /// Some client is not among the hosts.
    pub is_partial: bool,
    /// The site must pass its check.
    pub is_checked: bool,
    /// See [`Push::defines`].
    pub defines: &'a [String],
    /// The path of a built release that the hosts must build again.
    pub rebuild: Option<&'a str>,
}

/// Something that a push does only if the administrator agrees.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error("this push deletes {deleted} of {total} golden files")]
    MassDeletion { deleted: usize, total: usize },
    #[error("this push contains the change of {0}")]
    Stopped(StoppedChange),
    #[error("the working tree may be older than revision {revision}, which was pushed from {from}{}", shallow(*.is_shallow))]
    Stale {
        revision: u64,
        from: String,
        is_shallow: bool,
    },
    #[error("revision {number} may lack the commit of revision {revision}, which it would replace: {commit}{}", shallow(*.is_shallow))]
    Outdated {
        number: u64,
        revision: u64,
        commit: String,
        is_shallow: bool,
    },
    /// Only a person is asked; a script gets a warning.
    #[error("this push takes away the work of {author}: {} the commit of revision {revision}: {commit}", lacking(*.is_shallow))]
    Behind {
        revision: u64,
        commit: String,
        /// Who has written the commit, and who has deployed it if that is somebody else.
        author: String,
        is_shallow: bool,
    },
    /// Nobody is asked, because a person who has mistaken the directory would agree.
    #[error("{0} seems to be another site: it shares no commit, policyhost or host with this one")]
    Foreign(String),
    /// Only a person is asked; a script gets a warning.
    #[error("{0} names another master and other hosts than this site has")]
    OtherMachines(String),
    /// Only a person is asked; a script gets a warning.
    #[error("the command for {0} prints an old text, which a later push has replaced")]
    OldSecret(BString),
    /// Only a person is asked; a script gets a warning.
    #[error("{} is private only in this checkout, and will become private on the hosts{}", .0[0], others(.0.len()))]
    Closed(Vec<BString>),
    /// Only a person is asked; a script gets a warning.
    #[error("{} seems private only by your umask, and will be readable by every user{}", .0[0], others(.0.len()))]
    Opened(Vec<BString>),
    #[error("{} was private and will become readable by every user{}", .0[0], others(.0.len()))]
    Readable(Vec<BString>),
    #[error("this push switches StrictSite off")]
    EndsStrict,
    #[error("this push removes {file} from {host}, which its recorded login may need")]
    LostLogin { host: String, file: BString },
    #[error("the group {0} is no longer defined, so its hosts will lose the files of master_files/{0}")]
    LostGroup(String),
    #[error("roles/{0} has lost its role.cf, so its hosts will lose the role, and every host can read its files")]
    LostRole(String),
    /// Only a person is asked; a script gets a warning.
    #[error("no host will have {}", .0.iter().map(|role| format!("the role {role}")).collect::<Vec<_>>().join(" or "))]
    EmptiedRoles(Vec<String>),
}

fn shallow(is_shallow: bool) -> &'static str {
    if is_shallow {
        "; its clone is too shallow to tell"
    } else {
        ""
    }
}

/// How a checkout relates to a commit that it is not known to have.
pub fn lacking(is_shallow: bool) -> &'static str {
    if is_shallow {
        "this clone is too shallow to tell whether it has"
    } else {
        "this checkout lacks"
    }
}

fn others(count: usize) -> String {
    match count {
        1 => String::new(),
        _ => format!(", as will {} more", count - 1),
    }
}

/// Hosts that go from one revision to another.
pub struct Move<'a> {
    pub hosts: Vec<&'a str>,
    pub from: u64,
    pub to: u64,
}

/// What the administrator should know.
pub enum Notice<'a> {
    /// The errors and warnings about the site with this name.
    Findings(&'a str, &'a [SiteFinding]),
    Review(&'a Review),
    /// A dry run, or a push with a part of a stopped change, goes on despite this.
    Doubt(&'a Doubt),
    /// Without staging: golden files that were removed, and stay on the clients.
    LeftOnClients(&'a [BString]),
    /// The push goes on without an entry in the history.
    Unrecorded(&'a io::Error),
    NoCommit(&'a GitError),
    /// The working tree is pushed although it lacks this of its commit.
    Incomplete(&'a [Gap]),
    Trouble(&'a dyn std::error::Error),
    /// Before a rollback acts. Without moves it only restores the working tree.
    RollingBack(&'a [Move<'a>]),
    /// A rollback to this push cannot revert all that came after it.
    BeyondJournals(u64),
    /// Edits that were not pushed are saved under this number.
    DraftSaved(u64),
    /// The working tree has the files of this push now, or would have after a real run.
    Restored(u64, &'a [BString]),
    /// The site is kept in git, so a rollback leaves the working tree alone.
    GitUnchanged,
    /// These paths of the site in a checkout are left out, because git ignores them.
    Ignored(&'a [BString]),
    /// Hosts get these paths of a checkout, although they differ from its commit.
    Uncommitted(&'a [BString]),
    /// This rollback withdraws nothing new. The number is that of the push to which a further rollback would return.
    Repeated(Option<u64>),
    /// The last push was refused, so this rollback withdraws the one before.
    AfterRefusal,
    /// These hosts lose the change of this revision, which was rolled back only on others.
    RollbackSpreads(u64, &'a [String]),
    /// The checkout lacks the commit of a revision that some of the hosts have, or is too shallow to tell.
    LacksCommit {
        revision: u64,
        commit: &'a str,
        is_shallow: bool,
    },
    Fetching(&'a Download),
    /// The progress of a download, which is reported many times a second.
    Fetched(Progress),
    /// The warnings about the members of a download.
    Doubtful(&'a Download, &'a [String]),
    /// The push goes on without a download that none of its hosts gets.
    Unfetched(&'a PolicyError),
    /// The push goes on without the new text of a secret that none of its hosts gets.
    MissingSecret(&'a MissingSecret),
    NewHosts(&'a NewHosts),
    /// The line of a host is gone, and its key is not.
    Unlisted(&'a UnlistedKey),
    /// A push without batches becomes a rollout, because it has a migration.
    Migrates,
    /// A push without batches may drain these hosts at the same time.
    Drains(&'a [&'a str]),
    /// These hosts leave a group of the push, and are not among its hosts.
    Departed(&'a Departures),
    /// A rollback changes the members of these groups, but these hosts of them are not rolled back.
    Regrouped(&'a Departures),
    /// This revision is being pushed. The text is the title of its commit, or empty if the source is the working tree.
    Pushing(u64, &'a str),
}

/// The administrator, as a push sees them.
pub trait Operator {
    /// Whether this machine can read the policy in `dir`, which messages call `name`, and could still reach its clients with it. That
    /// takes an evaluation as the agent makes it.
    fn keeps_access(&mut self, dir: &Path, name: &str) -> bool;

    /// Whether the push may go on despite the doubt.
    fn agrees(&mut self, doubt: &Doubt) -> bool;
    fn tell(&mut self, notice: Notice<'_>);
}

#[derive(Debug, thiserror::Error)]
pub enum PushError {
    #[error(transparent)]
    Site(#[from] SiteError),
    /// The name of the site, and all that its check has found.
    #[error("the site in {0} has errors")]
    Findings(String, Vec<SiteFinding>),
    /// [`Operator::keeps_access`] knows why.
    #[error("the policy cannot be pushed")]
    Access,
    #[error("the policy changed while it was being checked")]
    PolicyChanged,
    #[error("no host of this push has a built release at {0}")]
    NoRelease(String),
    #[error("this push would serve {link} before its migration, which {leader} runs")]
    NoMigration { link: String, leader: String },
    #[error(transparent)]
    Refused(Doubt),
    #[error(transparent)]
    Download(PolicyError),
    #[error(transparent)]
    SecretCommands(PolicyError),
    #[error(transparent)]
    MissingSecret(Box<MissingSecret>),
    #[error("cannot read the push history: {0}")]
    History(#[source] io::Error),
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Rollback(#[from] RollbackError),
    #[error(transparent)]
    Staging(#[from] StagingError),
}

/// A push that is ready to call its hosts.
pub struct Prepared<'a> {
    master: &'a Master,
    lock: &'a PushLock,
    staging: Option<Staging<'a>>,
    /// `None` without staging, or if the hosts keep their revisions. The plan of a rollout or a dry run is not committed yet.
    plan: Option<Plan>,
    /// The number in the history.
    number: Option<u64>,
    /// With staging, a call that pushes nothing is in the history as this.
    rerun: Option<Rerun>,
    /// In a dry run: marks the state of the content store before the run. What is stored later is removed again when this value is dropped.
    contents: Option<Mark>,
    /// The rules of the pushed tree, or for a rollback those of the newest revision.
    rules: SiteRules,
    /// If this rollback fails, the next one completes it.
    is_repeatable: bool,
    /// Whether this is a rollback and no preview. Such a rollback keeps to the [`DrainLimit`] even without batches.
    limits_drains: bool,
    /// That of the request, unless the push has become a rollout.
    pace: Pace,
    superseded: arrivals::Superseded,
    migrations: Migrations,
}

impl Drop for Prepared<'_> {
    fn drop(&mut self) {
        if let Some(before) = self.contents
            && let Ok(log) = self.master.push_log()
        {
            log.contents.remove_since(before);
        }
    }
}

impl<'a> Prepared<'a> {
    /// Does all that comes before the first call. After an error other than [`StagingError::Unsynced`], no host has another revision.
    pub fn new(
        (master, lock): (&'a Master, &'a PushLock),
        staging: Option<Staging<'a>>,
        source: &mut Source,
        request: &Request<'_>,
        operator: &mut dyn Operator,
    ) -> Result<Self, PushError> {
        let mut push = Prepared {
            master,
            lock,
            staging: None,
            plan: None,
            number: None,
            rerun: None,
            contents: None,
            rules: SiteRules::default(),
            is_repeatable: false,
            pace: request.pace,
            superseded: arrivals::Superseded::default(),
            migrations: Migrations::default(),
            limits_drains: matches!(request.kind, Kind::Rollback(_)) && request.pace != Pace::Preview,
        };

        if request.kind == Kind::Push && *source.origin() == Origin::WorkingTree && !source.gaps().is_empty() {
            operator.tell(Notice::Incomplete(source.gaps()));
        }

        let registry = staging.as_ref().map(|staging| &staging.targets().registry);
        for key in UnlistedKey::since_last_push(master, registry) {
            operator.tell(Notice::Unlisted(&key));
        }

        let Some(mut staging) = staging else {
            push.prepare_live(source, request, operator)?;
            return Ok(push);
        };

        if request.pace == Pace::Preview {
            push.contents = Some(master.contents().mark());
        }

        let prepared = push.prepare_staged(&mut staging, source, request, operator);
        let is_refused = !matches!(prepared, Ok(()) | Err(PushError::Staging(StagingError::Unsynced(_))));
        if is_refused && request.kind == Kind::Push && request.pace != Pace::Preview {
            // An error here is ignored: the cause of the refusal, such as a full disk, is the error to report.
            let _ = staging.note_refusal(request.named());
        }
        prepared?;
        push.staging = Some(staging);
        // The threads that call the hosts would not reuse the memory that the preparation has freed, so return it to the system.
        release_free_heap();
        Ok(push)
    }

    /// The number in the history; none for a dry run.
    pub fn number(&self) -> Option<u64> {
        self.number
    }

    /// How the hosts must get the push. One with a migration needs batches, whatever was requested.
    pub fn pace(&self) -> Pace {
        self.pace
    }

    pub fn plan(&self) -> Option<&Plan> {
        self.plan.as_ref()
    }

    /// With staging: the revision that a host should have after this push.
    pub fn revision_of(&self, host: &str) -> Option<Revision> {
        match (&self.plan, &self.staging) {
            (Some(plan), _) => Some(plan.revision_of(host)),
            (None, staging) => Some(staging.as_ref()?.targets().revision_of(host)),
        }
    }

    /// For the calls of these hosts. With staging, the preparation has resolved their names.
    pub fn connector(&self, hosts: &[&str]) -> Connector {
        let resolved = |host| Some(self.staging.as_ref()?.resolved_addresses(host));
        Connector::new(hosts.iter().filter_map(|host| Some((*host, resolved(host)?))))
    }

    /// Calls the hosts, all at once or in batches. Returns `Some` if a rollout was stopped.
    pub fn call(
        &mut self,
        run: &Run<'_>,
        batches: Option<&Batches<'_>>,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Result<Option<Stopped>, RolloutError> {
        // A *standby* is a cluster node that waits for the owner of a package. It is called again after all other hosts, so the result
        // of its first call is withheld from `observe`. If the rollout fails, there is no second call, and the results are released.
        let mut standbys = standbys::Standbys::default();
        let ended = self.call_once(run, batches, &mut |event| match event {
            Event::Call(progress) => {
                if let Some(progress) = standbys.withhold(progress) {
                    observe(Event::Call(progress));
                }
            }
            Event::Stopping(_) | Event::Relapsed(..) => {
                standbys.release(&mut |progress| observe(Event::Call(progress)));
                observe(event);
            }
            Event::Untested(hosts) if hosts.iter().any(|host| standbys.waits(*host)) => observe(Event::Standbys(hosts)),
            event => observe(event),
        });

        let observe = &mut |progress| observe(Event::Call(progress));
        if matches!(ended, Ok(None)) {
            standbys.call_again(run, &self.caller(run), observe);
        } else {
            standbys.release(observe);
        }
        ended
    }

    /// Calls the hosts one at a time, for the migration of the built release at `link`.
    pub fn migrate(
        &self,
        lost: &LostHosts<'_>,
        link: &str,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Result<(), RolloutError> {
        lost.migrate(self.master, link, &self.caller(lost.run), &mut |progress| {
            observe(Event::Call(progress))
        })
    }

    /// Returns a function that runs the agent of a host with its revision. Its argument is an index into `run.hosts`.
    fn caller<'r>(&self, run: &'r Run<'_>) -> impl Fn(usize) -> CallResult + Sync + 'r {
        let revisions: Vec<_> = run.hosts.iter().map(|host| self.revision_of(&host.name)).collect();
        let is_pushed = self.number.is_some();
        move |host: usize| {
            let revision = revisions[host].as_ref();
            let result = run.call(host, revision);
            match revision {
                Some(revision) if is_pushed => result.expecting(run.hosts[host], revision),
                _ => result,
            }
        }
    }

    /// As [`Prepared::call`], but without the second call of the standbys.
    fn call_once(
        &mut self,
        run: &Run<'_>,
        batches: Option<&Batches<'_>>,
        observe: &mut dyn FnMut(Event<'_>),
    ) -> Result<Option<Stopped>, RolloutError> {
        if let (Some(batches), Some(plan), Some(staging)) = (batches, &self.plan, &mut self.staging) {
            let rollout = Rollout {
                run,
                plan,
                batches,
                rules: self.rules,
                spares_last: !self.limits_drains && !batches.accepts_outage,
            };
            // The skipped hosts that keep their revisions, because they would get a change that no host has tested.
            let mut withheld = HashSet::<usize>::new();
            let mut has_batches = false;
            let ended = rollout.run(staging, &mut self.migrations, &mut |event| {
                has_batches |= matches!(event, Event::Batch(..));
                if let Event::Unproved {
                    hosts,
                    is_withheld: true,
                    ..
                } = event
                {
                    withheld.extend(hosts);
                }
                observe(event);
            });

            // After an error in these records, hosts only skip a migration that they could have run, and say so.
            let is_taken_back = matches!(ended, Ok(Some(_))) || (ended.is_err() && !has_batches);
            let _ = self
                .migrations
                .forget_unused(self.master, |host| is_taken_back || withheld.contains(&host));
            if is_taken_back && !self.migrations.has_begun() {
                let _ = self.superseded.undo(&DownloadStore::of(self.master));
            }
            let ended = ended?;

            // The history must not list the withheld hosts as moved.
            if let Some(number) = self.number
                && !withheld.is_empty()
            {
                let hosts = run
                    .hosts
                    .iter()
                    .enumerate()
                    .filter(|(host, _)| !withheld.contains(host));
                let moves = plan.moves(&Vec::from_iter(hosts.map(|(_, host)| host.name.as_str())));
                self.master
                    .push_log()
                    .and_then(|log| log.amend(number, |push| push.moves = Some(moves)))
                    .map_err(StagingError::from)?;
            }
            return Ok(ended);
        }

        let drains = match (&self.staging, &self.plan) {
            (Some(staging), Some(plan)) if self.limits_drains => DrainLimit::new(staging, plan, run),
            _ => DrainLimit::default(),
        };
        drains.call_all(run, &self.caller(run), &mut |progress| observe(Event::Call(progress)));
        Ok(None)
    }

    /// Whether a repeated `--rollback` would complete this one if it fails, and not go further back.
    pub fn is_repeatable(&self) -> bool {
        self.is_repeatable
    }

    /// Marks the last rollback as finished, for example after `--retry` has reached all hosts that had failed.
    pub fn end_rollback(&mut self) -> Result<(), StagingError> {
        self.staging.as_mut().map_or(Ok(()), Staging::end_rollback)
    }

    /// Records the outcome, and drops what the history no longer needs.
    pub fn conclude(&mut self, outcome: &str, is_stopped: bool, has_failures: bool) -> Result<(), StagingError> {
        if let Some(rerun) = self.rerun.take() {
            let outcome = Outcome::Finished(outcome.into());
            self.record_rerun(Rerun { outcome, ..rerun });
        }

        let Some(number) = self.number else { return Ok(()) };
        let is_unfinished = is_stopped || (has_failures && self.is_repeatable);
        let ended = if is_unfinished { Ok(()) } else { self.end_rollback() };
        if let Some(staging) = &self.staging {
            // Without the cache, later pushes only take longer.
            let _ = staging.cache_stopped_changes();
        }

        let in_use = self.staging.as_ref().map(|staging| staging.targets().in_use());
        let log = self.master.push_log()?;
        log.conclude(number, outcome, is_stopped)?;
        log.prune(&in_use.unwrap_or_default())?;
        ended
    }

    /// The entry of this push in the history.
    fn entry(&self, source: &Source, request: &Request<'_>, operator: &mut dyn Operator) -> Push {
        let mut entry = Push {
            // A rollout counts as stopped until it has succeeded.
            stopped: request.pace == Pace::Batches,
            partial: request.is_partial && crate::staging::is_enabled(self.master),
            defines: request.defines.to_vec(),
            ..self.lock.entry()
        };
        if let Err(error) = source.describe(&mut entry) {
            operator.tell(Notice::NoCommit(error));
        }
        entry
    }

    /// An error is ignored: with a full disk, hosts can still run the revisions that they have, and the system log has the call.
    fn record_rerun(&mut self, rerun: Rerun) {
        let _ = self.master.push_log().and_then(|log| log.record_rerun(&rerun));
        self.rerun = Some(rerun);
    }

    /// Adds this push of a frozen tree to the history; returns its revision.
    fn record(&mut self, entry: Push, frozen: &TreeState) -> io::Result<Revision> {
        let log = self.master.push_log()?;
        let number = log.record(entry, frozen)?;
        self.number = Some(number);
        log.revision(number, frozen)
    }
}
