//! The messages and questions of a push, before it calls any host.
//!
//! The crate `dsau_master` prepares a push, and turns to an [`Operator`] to check the site, to print a [`Notice`] and to confirm a
//! [`Doubt`], which is a reason to refuse the push unless the administrator agrees. [`Terminal`] is that operator for cfrun.

use std::collections::{BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::fetching::{self, Fetching};
use super::select::warn_of_departure;
use super::{Options, question};
use crate::tools::cf::host_list::{folded, folded_strings};
use crate::tools::cf::policy_check::{self, Checked};
use crate::tools::cf::site;
use dsau_base::diag::{Exit, Fail, harmless, stderr_line};
use dsau_base::sys::Paths;
use dsau_master::Master;
use dsau_master::checkout::{Gap, git_repository};
use dsau_master::fleet::NewestReports;
use dsau_master::push::{
    ClosedByRules, Doubt, Move, Notice, Operator, Origin, Pace, PushError, Replaced, Request, Source, SourceError,
};
use dsau_master::staging::{RollbackError, StagingError, StopCause};
use dsau_site_check::{Former, Purpose, Visitor};

/// Files or warnings that a push prints.
const MAX_LISTED: usize = 10;
/// Restored files that a rollback prints.
const MAX_RESTORED: usize = 20;
const NOT_PUSHED: &str = "nothing was pushed";
const NO_CHECK: &str = "nothing was pushed; --no-check pushes anyway";

/// Checks the site, prints notices and asks questions while one push is prepared, and remembers what the checks have found.
pub struct Terminal<'a> {
    paths: &'a Paths,
    options: &'a Options,
    request: &'a Request<'a>,
    /// The hosts that a checkout lists, before the master's list replaces them.
    checkout_hosts: Option<Vec<String>>,
    /// Why the policy cannot be pushed.
    refusal: Option<Fail>,
    /// The site, if it has passed its check in this call.
    checked: Option<Checked>,
    /// The directory of a site that has passed its check in an earlier call, so that this call has not read its policy.
    prechecked_dir: Option<PathBuf>,
    /// Shows the progress of the current download.
    fetching: Option<Fetching>,
    /// The push could not be written to the history; see [`report_unrecorded`].
    pub is_unrecorded: bool,
}

/// Checks the site for these hosts, and returns it. Returns `None` with `--no-check`, and on a machine that is not a master.
pub fn check_policy(
    paths: &Paths,
    source: Option<(&Path, &str)>,
    options: &Options,
    hosts: &[&str],
    purpose: Purpose<'_>,
) -> Result<Option<Checked>, Fail> {
    if options.no_check {
        return Ok(None);
    }
    policy_check::check(paths, source, hosts, purpose, options.json).map_err(|fail| fail.hint(NO_CHECK))
}

/// Prints why a push is not recorded, and returns whether that is a failure. A user who may not write the records gets no
/// message, and can still call hosts.
pub fn report_unrecorded(error: &io::Error) -> bool {
    let is_failure = error.kind() != io::ErrorKind::PermissionDenied;
    if is_failure {
        stderr_line(&format!("cfrun: this push will not be in the history: {error}"));
    }
    is_failure
}

/// The message for a push that could not be prepared, with a hint what to do.
pub fn failed(error: PushError) -> Fail {
    let hint = match &error {
        PushError::Staging(StagingError::Conflict(conflict)) => {
            return Fail::new(Exit::Failed, error.to_string()).hint(conflict.hint());
        }
        PushError::Staging(StagingError::Privacy(refusal)) => {
            let fail = Fail::new(Exit::Failed, refusal).hint(refusal.hint());
            return fail.hint("nothing was pushed; 'cfshow --directories' lists all directories");
        }
        PushError::Staging(StagingError::Secret { hosts, .. }) if !hosts.is_empty() => {
            let hosts = folded_strings(hosts);
            return Fail::new(Exit::Failed, format!("{error} (for {hosts})"))
                .hint("nothing was pushed; encrypt it with 'age -R recipients'");
        }
        PushError::OldAgents(hosts)
        | PushError::OldNodes(hosts)
        | PushError::AgentsIgnoreDescriptions(hosts)
        | PushError::NodesIgnoreDescriptions(hosts)
        | PushError::AgentsIgnoreReleases(hosts)
        | PushError::AgentsIgnoreFormulas(hosts)
        | PushError::NodesRejectDownloads(hosts) => {
            let hosts = folded_strings(hosts);
            return Fail::new(Exit::Failed, format!("{error}: {hosts}"))
                .hint("nothing was pushed; upgrade dsau there, and have them report with 'cfrun --no-freeze'");
        }
        PushError::CannotDrain(hosts) => {
            let hosts = folded_strings(hosts);
            return Fail::new(Exit::Failed, format!("{error}: {hosts}"))
                .hint("nothing was pushed; upgrade dsau there, or move the rule to a file that they do not import");
        }
        PushError::Download(error) => return fetching::failed(error).hint(NOT_PUSHED),
        PushError::Source(SourceError::Checkout(refusal)) => {
            return Fail::new(Exit::Failed, refusal).hint(format!("{NOT_PUSHED}; {}", refusal.remedy()));
        }
        PushError::Refused(Doubt::Stale { is_shallow: true, .. }) => {
            "nothing was pushed; run 'git fetch --unshallow' in the working tree, or confirm with --allow-stale"
        }
        PushError::Refused(Doubt::Outdated { is_shallow: true, .. }) => {
            "nothing was pushed; deploy the same commit from a clone without --depth and repeat this, or confirm with --allow-stale"
        }
        PushError::Refused(Doubt::Outdated { commit, .. })
            // `commit` begins with the hash, which has this suffix if the revision had uncommitted edits.
            if commit.split(' ').next().is_some_and(|hash| hash.ends_with("-dirty")) =>
        {
            "nothing was pushed; that revision had uncommitted edits, which --preview shows: commit them, or confirm with --allow-stale"
        }
        PushError::Refused(Doubt::Readable(_)) => {
            "nothing was pushed; git keeps no modes, so set them in 'files:', or confirm with --allow-readable"
        }
        PushError::Staging(StagingError::Unsynced(_)) => {
            "no host was called, but the hosts get the revision with their next run; repeat the command"
        }
        PushError::Staging(StagingError::Read { .. }) => {
            "restore the records, or start over with 'csync_wizard --enable staging'"
        }
        PushError::Refused(
            Doubt::MassDeletion { .. } | Doubt::LostLogin { .. } | Doubt::LostGroup(_) | Doubt::LostRole(_),
        ) => "nothing was pushed; use --allow-deletions to confirm",
        PushError::Refused(Doubt::Stopped(change)) if change.cause == StopCause::Rollback => {
            "nothing was pushed; revert or fix the change, name only hosts that still have it, or confirm it with --allow-stopped"
        }
        PushError::Refused(Doubt::Stale { .. }) => {
            "nothing was pushed; use --from or --revision, have the hosts run their revisions with --no-freeze, or confirm with --allow-stale"
        }
        PushError::Refused(Doubt::Outdated { .. }) => {
            "nothing was pushed; merge that commit and test the result, or confirm with --allow-stale"
        }
        PushError::Source(SourceError::NoPolicy(_)) => "name the directory that has inputs and master_files",
        PushError::Rollback(RollbackError::NotPushed) => "repeat the command to withdraw the revision that they have",
        PushError::Refused(Doubt::Stopped(_)) => {
            "nothing was pushed; try it again with --batch, discard it with --rollback, or confirm it with --allow-stopped"
        }
        PushError::Refused(Doubt::EndsStrict) => {
            "nothing was pushed; restore it with 'csync_wizard --enable strict', or confirm with --allow-non-strict"
        }
        PushError::Rollback(RollbackError::NoEarlier) | PushError::Source(SourceError::Revision(..)) => {
            "cfrun --history lists them"
        }
        _ => NOT_PUSHED,
    };
    Fail::new(Exit::Failed, error).hint(hint)
}

fn print_some(indent: &str, lines: &[BString], limit: usize) {
    for line in lines.iter().take(limit) {
        stderr_line(&format!("{indent}{}", harmless(line).as_bstr()));
    }
    if lines.len() > limit {
        stderr_line(&format!("  and {} more", lines.len() - limit));
    }
}

impl<'a> Terminal<'a> {
    pub fn new(paths: &'a Paths, options: &'a Options, request: &'a Request<'a>, source: &Source) -> Self {
        let is_checkout = matches!(source.origin(), Origin::Checkout(_));
        Terminal {
            checkout_hosts: is_checkout.then(|| site::listed_hosts(source.dir()).unwrap_or_default()),
            paths,
            options,
            request,
            refusal: None,
            checked: None,
            prechecked_dir: None,
            fetching: None,
            is_unrecorded: false,
        }
    }

    /// As [`failed`], but with the reason that the check of the policy has found.
    pub fn failure(&mut self, error: PushError) -> Fail {
        match (self.refusal.take(), &error) {
            (Some(refusal), PushError::Policy) => refusal,
            _ => failed(error),
        }
    }

    /// Whether the checkout lists other hosts than the master.
    fn has_other_hosts(&self) -> bool {
        self.checkout_hosts.as_ref().is_some_and(|hosts| {
            let of_master = site::listed_hosts(&self.paths.master()).unwrap_or_default();
            BTreeSet::from_iter(hosts) != BTreeSet::from_iter(&of_master)
        })
    }

    fn print_moves(&self, moves: &[Move<'_>]) {
        let verb = if self.request.pace == Pace::Preview {
            "would roll back"
        } else {
            "rolling back"
        };
        if moves.is_empty() {
            stderr_line("cfrun: no host has a revision to withdraw; only the working tree is restored");
        }

        for Move { hosts, from, to } in moves {
            stderr_line(&format!(
                "cfrun: {verb} {}: from revision {from} to {to}",
                folded(hosts)
            ));
        }
    }

    fn print_restored(&self, push: u64, changed: &[BString]) {
        let verb = if self.request.pace == Pace::Preview {
            "would restore"
        } else {
            "restored"
        };
        stderr_line(&format!(
            "cfrun: {verb} the files of push {push}, {} changed",
            changed.len()
        ));
        print_some("  ", changed, MAX_RESTORED);
        if self.request.pace != Pace::Preview && git_repository(&self.paths.master()).is_some() {
            stderr_line("  hint: the tree is under git: commit the restored files");
        }
    }
}

impl Operator for Terminal<'_> {
    fn check_policy(&mut self, dir: &Path, name: &str, replaced: Option<&Replaced<'_>>, harmless: &[BString]) -> bool {
        // `replaced` describes what the push replaces, and is `None` for a rollback.
        let visit = |visitor: &mut Visitor<'_>| {
            if let Some(replaced) = replaced {
                replaced.visit(visitor);
            }
        };
        let purpose = match replaced {
            Some(replaced) => Purpose::Push {
                former: Former {
                    values: &replaced.values,
                    removed: &replaced.removed,
                    visit: &visit,
                },
                harmless,
            },
            None => Purpose::Rollback,
        };

        let result = check_policy(
            self.paths,
            Some((dir, name)),
            self.options,
            self.request.managed,
            purpose,
        );
        (self.checked, self.refusal) = match result {
            Ok(checked) => (checked, None),
            Err(fail) if self.has_other_hosts() => {
                let hint = "the master's cfrun.hosts counts, and that of the checkout differs: add a host with csync_wizard before \
    a group names it, and take it out of its groups before --remove";
                (None, Some(fail.hint(hint)))
            }
            Err(fail) => (None, Some(fail)),
        };
        self.refusal.is_none()
    }

    fn check_access(&mut self, dir: &Path, name: &str) -> bool {
        if !self.options.no_check {
            self.prechecked_dir = Some(dir.into());
            let checked = policy_check::check_access(self.paths, dir, Path::new(name));
            self.refusal = checked.err().map(|fail| fail.hint(NO_CHECK));
        }
        self.refusal.is_none()
    }

    fn is_check_conclusive(&self) -> bool {
        let is_conclusive = |checked: &Checked| !checked.has_findings && !checked.site.depends_on_contents();
        self.checked.as_ref().is_some_and(is_conclusive)
    }

    /// Returns those of `paths` that not every user on the hosts will be able to read, according to the policy.
    fn stay_private(&mut self, paths: &[BString]) -> Vec<BString> {
        let hosts = || self.request.managed.iter().map(ToString::to_string).collect();
        let read_site = self
            .prechecked_dir
            .as_ref()
            .and_then(|dir| site::read(dir, hosts()).ok());
        let wanted: HashSet<&BStr> = paths.iter().map(|path| path.as_bstr()).collect();
        let reports = Master::find(self.paths)
            .ok()
            .and_then(|master| NewestReports::read(&master).ok());
        // Versions 0.2 and 0.3 do not know the values of a site. A host without a report counts as new enough.
        let knows_values = |host: &str| {
            let version = reports.as_ref().and_then(|reports| Some(reports.of(host)?.version));
            !version.is_some_and(|version| version.starts_with("0.2.") || version.starts_with("0.3."))
        };

        // The site was read either by its check or just above.
        let site = self
            .checked
            .as_ref()
            .map(|checked| &checked.site)
            .or(read_site.as_ref());
        site.into_iter()
            .flat_map(|site| site.readable(&|path| wanted.contains(path), &knows_values))
            .filter(|(_, is_readable)| !is_readable)
            .map(|(path, _)| path)
            .collect()
    }

    fn closed_by_rules(&mut self) -> Option<ClosedByRules> {
        self.checked.as_ref().map(|checked| checked.site.closed_by_rules())
    }

    fn cluster_nodes(&self) -> Vec<String> {
        dsau_cluster::here(self.paths)
            .map(|cluster| cluster.members().to_vec())
            .unwrap_or_default()
    }

    fn agrees(&mut self, doubt: &Doubt) -> bool {
        let is_allowed = match doubt {
            Doubt::MassDeletion { .. } | Doubt::LostLogin { .. } | Doubt::LostGroup(_) | Doubt::LostRole(_) => {
                self.options.allow_deletions
            }
            Doubt::Stopped(_) => self.options.allow_stopped,
            Doubt::Stale { .. } | Doubt::Outdated { .. } => self.options.allow_stale,
            Doubt::Readable(_) => self.options.allow_readable,
            Doubt::EndsStrict => self.options.allow_non_strict,
        };
        is_allowed || (question::can_ask() && question::ask_yes_no(&format!("cfrun: {doubt}. Continue? (yes/no)")))
    }

    fn tell(&mut self, notice: Notice<'_>) {
        match notice {
            Notice::Review(review) => {
                let warning = |warning| BString::from(format!("cfrun: warning: {warning}"));
                print_some("", &review.warnings.iter().map(warning).collect::<Vec<_>>(), MAX_LISTED);
            }
            Notice::Doubt(Doubt::Stopped(part)) if !part.is_whole => {
                stderr_line(&format!("cfrun: warning: these files are as in {part}:"));
                print_some("  ", &part.paths, MAX_LISTED);
            }
            Notice::Doubt(doubt) => stderr_line(&format!("cfrun: warning: {doubt}")),
            Notice::LeftOnClients(paths) => {
                stderr_line("cfrun: removed here, but clients keep their copies unless the rule has purge=true:");
                print_some("  ", paths, MAX_LISTED);
                stderr_line(
                    "  hint: 'cexec --sudo -w @cfrun rm FILE' removes a file on the clients; the master has its own copy",
                );
            }
            Notice::Unrecorded(error) => self.is_unrecorded = report_unrecorded(error),
            Notice::NoCommit(error) => {
                stderr_line(&format!(
                    "cfrun: warning: cannot read the git commit for the history: {error}"
                ));
            }
            Notice::Incomplete(gaps) => {
                let summary = Gap::summary(gaps);
                stderr_line(&format!("cfrun: warning: the working tree is incomplete: {summary}"));
                if let Some(gap) = gaps.first() {
                    stderr_line(&format!("  hint: {}", gap.hint()));
                }
            }
            Notice::Trouble(error) => stderr_line(&format!("cfrun: {error}")),
            Notice::RollingBack(moves) => self.print_moves(moves),
            Notice::BeyondJournals(push) => stderr_line(&format!(
                "cfrun: warning: push {push} is older than the journals of the hosts; what was added after it may remain"
            )),
            Notice::DraftSaved(number) => {
                stderr_line(&format!("cfrun: edits since the last push are saved as {number}"))
            }
            Notice::Restored(push, changed) => self.print_restored(push, changed),
            Notice::GitUnchanged => {
                stderr_line("  hint: no file in git is changed; revert the commit before the next push")
            }
            Notice::Ignored(paths) => {
                stderr_line("cfrun: warning: git ignores these files, so they are left out:");
                print_some("  ", paths, MAX_LISTED);
            }
            Notice::Uncommitted([]) => {}
            Notice::Uncommitted(paths) => {
                stderr_line("cfrun: warning: these are pushed, although they differ from the commit:");
                print_some("  ", paths, MAX_LISTED);
            }
            Notice::Regrouped(groups) => {
                for (group, hosts) in groups {
                    let hosts = folded_strings(hosts);
                    stderr_line(&format!(
                        "cfrun: warning: the withdrawn revision has also moved {hosts} into or out of the group {group}"
                    ));
                    stderr_line(&format!("  hint: 'cfrun {hosts} --rollback' takes that back too"));
                }
            }
            Notice::Repeated(further) => {
                stderr_line("cfrun: completing the last rollback");
                if let Some(push) = further {
                    stderr_line(&format!(
                        "  hint: to go further back, name push {push} after --rollback"
                    ));
                }
            }
            Notice::AfterRefusal => {
                stderr_line("cfrun: warning: the last push was refused, so this rollback withdraws the one before it");
            }
            Notice::RollbackSpreads(revision, hosts) => stderr_line(&format!(
                "cfrun: warning: this push takes the change of revision {revision} from {}; it was rolled back only on other hosts",
                folded_strings(hosts)
            )),
            Notice::LacksCommit {
                revision,
                commit,
                is_shallow,
            } => {
                let what = if is_shallow {
                    "this clone is too shallow to tell whether it has"
                } else {
                    "this checkout lacks"
                };
                stderr_line(&format!(
                    "cfrun: warning: {what} the commit of revision {revision}, which it replaces: {commit}"
                ));
            }
            Notice::Drains(hosts) => {
                stderr_line(&format!(
                    "cfrun: warning: this push may drain {} without waiting for other hosts",
                    folded(hosts)
                ));
                stderr_line("  hint: --batch keeps half of the hosts of a service in service");
            }
            Notice::Migrates => {
                stderr_line("cfrun: this push has a migration, so it is a rollout in which one host runs that first")
            }
            Notice::Fetching(download) => self.fetching = Some(Fetching::begin(download)),
            Notice::Fetched(progress) => {
                if let Some(fetching) = &mut self.fetching {
                    fetching.report(progress);
                }
            }
            Notice::Doubtful(download, warnings) => fetching::warn(download, warnings),
            Notice::Unfetched(error) => {
                stderr_line(&format!("cfrun: warning: {error}"));
                stderr_line("  hint: no host of this push gets that download");
            }
            Notice::NewHosts(hosts) => stderr_line(&format!("cfrun: warning: {hosts}")),
            Notice::Departed(departures) => {
                for (group, hosts) in departures.iter() {
                    warn_of_departure(group, hosts);
                }
            }
            Notice::Pushing(revision, commit) => {
                let whom = if self.request.is_for_all {
                    "all hosts".into()
                } else {
                    folded(self.request.hosts)
                };
                let commit = if commit.is_empty() {
                    String::new()
                } else {
                    format!(" [{commit}]")
                };
                stderr_line(&format!("cfrun: pushing revision {revision} to {whom}{commit}"));
            }
        }
    }
}
