//! The messages and questions of a push, before it calls any host.
//!
//! The crate `dsau_master` prepares a push, and turns to an [`Operator`] to print a [`Notice`] and to confirm a
//! [`Doubt`], which is a reason to refuse the push unless the administrator agrees. [`Terminal`] is that operator for cfrun.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::fetching::{self, Fetching};
use super::select::warn_of_departure;
use super::{Options, question};
use crate::tools::cf::host_list::{folded, folded_strings};
use crate::tools::cf::{policy_check, site};
use dsau_base::diag::{Exit, Fail, harmless, stderr_line};
use dsau_base::sys::Paths;
use dsau_master::UnlistedKey;
use dsau_master::checkout::{Gap, git_repository};
use dsau_master::push::{
    Doubt, Move, Notice, Operator, Origin, Pace, PushError, Request, Source, SourceError, lacking,
};
use dsau_master::staging::{RollbackError, StagingError, StopCause};

/// Files or warnings that a push prints.
const MAX_LISTED: usize = 10;
/// Restored files that a rollback prints.
const MAX_RESTORED: usize = 20;
const NOT_PUSHED: &str = "nothing was pushed";
pub const NO_CHECK: &str = "nothing was pushed; --no-check pushes anyway";

/// Prints notices and asks questions while one push is prepared.
pub struct Terminal<'a> {
    paths: &'a Paths,
    options: &'a Options,
    request: &'a Request<'a>,
    /// The hosts that a checkout lists, before the master's list replaces them.
    checkout_hosts: Option<Vec<String>>,
    /// Why this machine would lose its access.
    refusal: Option<Fail>,
    /// Shows the progress of the current download.
    fetching: Option<Fetching>,
    /// The push could not be written to the history; see [`report_unrecorded`].
    pub is_unrecorded: bool,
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
        PushError::Download(error) => return fetching::failed(error).hint(NOT_PUSHED),
        PushError::SecretCommands(error) => return fetching::failed(error).hint(NOT_PUSHED),
        PushError::MissingSecret(missing) => {
            let hosts = folded_strings(&missing.hosts);
            return Fail::new(Exit::Failed, error.to_string()).hint(format!("{NOT_PUSHED}; {hosts} would get that secret"));
        }
        PushError::Refused(Doubt::Behind { .. }) => {
            "nothing was pushed; pull or merge that commit, or confirm with --allow-stale"
        }
        PushError::Refused(Doubt::OldSecret(_)) => {
            "nothing was pushed; update your copy of the store, or confirm with --allow-stale"
        }
        PushError::Refused(Doubt::Opened(_)) => {
            "nothing was pushed; 'chmod go-rwx' marks it as private, and a mode in 'files:' does so for every clone"
        }
        PushError::Refused(Doubt::Closed(_)) => {
            "nothing was pushed; if a umask has caused that, 'chmod go+rX' repairs it; otherwise set the mode in 'files:'"
        }
        PushError::Refused(Doubt::Foreign(_) | Doubt::OtherMachines(_)) => {
            "nothing was pushed; check the directory and the master, or replace the whole site with --allow-stale"
        }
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
            Doubt::MassDeletion { .. } | Doubt::LostLogin { .. } | Doubt::LostGroup(_) | Doubt::LostRole(_) | Doubt::EmptiedRoles(_),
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
        PushError::NoMigration { .. } => "nothing was pushed; name that host too, or push to it first",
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

fn warn_of_key(UnlistedKey { name, new_name }: &UnlistedKey) {
    if let Some(new_name) = new_name {
        stderr_line(&format!(
            "cfrun: warning: the key of {new_name} is still stored as that of {name}"
        ));
        stderr_line(&format!(
            "  hint: 'csync_wizard --rename {name} {new_name}' completes the change of name"
        ));
    } else {
        stderr_line(&format!(
            "cfrun: warning: {name} is no longer in cfrun.hosts, but its key is still trusted"
        ));
        stderr_line(&format!(
            "  hint: 'csync_wizard --remove {name}' revokes it; if the host has a new name, use 'csync_wizard --rename {name} NEW'"
        ));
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

            fetching: None,
            is_unrecorded: false,
        }
    }

    /// As [`failed`], with the advice for a site that has not passed its check.
    pub fn failure(&mut self, error: PushError) -> Fail {
        let refusal = match error {
            PushError::Site(error) => policy_check::failed(error),
            PushError::Findings(ref name, ref findings) => site::conclude(findings, Path::new(name), Exit::Policy)
                .err()
                .unwrap_or_else(|| failed(error)),
            PushError::Access => self.refusal.take().unwrap_or_else(|| failed(error)),
            _ => return failed(error),
        };

        let refusal = refusal.hint(NO_CHECK);
        if !self.has_other_hosts() {
            return refusal;
        }
        refusal.hint("the master's cfrun.hosts counts, and that of the checkout differs: add a host with csync_wizard before a group names it, \
             and take it out of its groups before --remove")
    }

    /// Whether the checkout lists other hosts than the master.
    fn has_other_hosts(&self) -> bool {
        self.checkout_hosts.as_ref().is_some_and(|hosts| {
            let of_master = site::listed_hosts(&self.paths.master()).unwrap_or_default();
            BTreeSet::from_iter(hosts) != BTreeSet::from_iter(&of_master)
        })
    }

    /// For a doubt about which only a person is asked: prints it as a warning and returns true, unless there will be a question.
    fn warns_of(&mut self, doubt: &Doubt, is_allowed: bool) -> bool {
        let goes_on = is_allowed || !question::can_ask();
        if goes_on {
            self.tell(Notice::Doubt(doubt));
        }
        goes_on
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
    fn keeps_access(&mut self, dir: &Path, name: &str) -> bool {
        self.refusal = policy_check::check_access(self.paths, dir, Path::new(name)).err();
        self.refusal.is_none()
    }

    fn agrees(&mut self, doubt: &Doubt) -> bool {
        let is_allowed = match doubt {
            Doubt::MassDeletion { .. } | Doubt::LostLogin { .. } | Doubt::LostGroup(_) | Doubt::LostRole(_) => {
                self.options.allow_deletions
            }
            Doubt::EmptiedRoles(_) => self.warns_of(doubt, self.options.allow_deletions),
            Doubt::OtherMachines(_) | Doubt::OldSecret(_) => self.warns_of(doubt, self.options.allow_stale),
            Doubt::Closed(_) => self.warns_of(doubt, false),
            Doubt::Opened(_) => self.warns_of(doubt, self.options.allow_readable),
            Doubt::Stopped(_) => self.options.allow_stopped,
            Doubt::Stale { .. } | Doubt::Outdated { .. } => self.options.allow_stale,
            // A script has had the warning.
            Doubt::Behind { .. } => self.options.allow_stale || !question::can_ask(),
            Doubt::Foreign(_) => return self.options.allow_stale,
            Doubt::Readable(_) => self.options.allow_readable,
            Doubt::EndsStrict => self.options.allow_non_strict,
        };
        is_allowed || (question::can_ask() && question::ask_yes_no(&format!("cfrun: {doubt}. Continue? (yes/no)")))
    }

    fn tell(&mut self, notice: Notice<'_>) {
        match notice {
            // Output that cannot be written fails the command at its end.
            Notice::Findings(name, findings) => {
                _ = policy_check::print_findings(findings, Path::new(name), self.options.json)
            }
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
                let what = lacking(is_shallow);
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
            Notice::MissingSecret(missing) => {
                stderr_line(&format!("cfrun: warning: {missing}"));
                stderr_line(
                    "  hint: no host of this push gets that secret; the revision keeps its last text, if it has one",
                );
            }
            Notice::NewHosts(hosts) => stderr_line(&format!("cfrun: warning: {hosts}")),
            Notice::Unlisted(key) => warn_of_key(key),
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
