//! The master's part of a call: the lock, the check and freeze of the working tree, the history.

use std::io::{self, IsTerminal};

use bstr::{BString, ByteSlice};

use super::{Options, ask_yes_no, role};
use crate::tools::cf::policy_check;
use dsau_base::diag::{Exit, Fail, harmless, stderr_line};
use dsau_base::sys::Paths;
use dsau_base::sys::process::PUSHED;
use dsau_master::pushes::{Push, Retention, TreeState, git_commit};
use dsau_master::staging::{self, Review, Staging, StagingError};
use dsau_master::{Master, NotMaster, PushLock};
use dsau_transfer::fsx::Revision;

/// Files or warnings that a push prints.
const MAX_LISTED: usize = 10;
const NOT_PUSHED: &str = "nothing was pushed";

/// This machine, if the call is that of a master. Fails on a standby, whose call would be neither checked nor recorded.
pub fn find_master(paths: &Paths) -> Result<Option<Master>, Fail> {
    let has_own_policy = std::env::var_os("CFINPUTS").is_some() || !paths.records().starts_with(paths.work());
    match Master::find(paths) {
        _ if has_own_policy => Ok(None),
        Err(NotMaster::Standby) => Err(role::refusal(paths, NotMaster::Standby)),
        found => Ok(found.ok()),
    }
}

/// Waits for other pushes. `None`: the records cannot be written, which prevents a push only with staging.
pub fn lock(master: &Master, purpose: &str) -> Result<Option<PushLock>, Fail> {
    let mut wait = |holder: &str| {
        // An agent that a push has started would wait for that push.
        let waits = std::env::var_os(PUSHED).is_none();
        if waits {
            stderr_line(&format!("cfrun: waiting for another push: {holder}"));
        }
        waits
    };
    match PushLock::acquire(master, purpose, &mut wait) {
        Ok(lock) => Ok(Some(lock)),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(Fail::new(Exit::Failed, "another push is running").because(error))
        }
        Err(error) if staging::is_enabled(master) => Err(failed(error.into())),
        Err(error) => {
            unrecorded(&error);
            Ok(None)
        }
    }
}

fn unrecorded(error: &io::Error) {
    // A user who may not write the records can still call hosts.
    if error.kind() != io::ErrorKind::PermissionDenied {
        stderr_line(&format!("cfrun: this push will not be in the history: {error}"));
    }
}

pub fn failed(error: StagingError) -> Fail {
    let hint = match error {
        StagingError::Read { .. } => "restore the records, or start over with 'csync_wizard --enable staging'",
        _ => NOT_PUSHED,
    };
    Fail::new(Exit::Failed, error).hint(hint)
}

pub fn check_policy(paths: &Paths, options: &Options) -> Result<(), Fail> {
    if options.no_check {
        return Ok(());
    }
    policy_check::check(paths).map_err(|fail| fail.hint("nothing was pushed; --no-check pushes anyway"))
}

/// Checks the working tree and freezes it as a revision.
pub fn freeze(master: &Master, staging: &mut Staging<'_>, options: &Options, is_dry: bool) -> Result<TreeState, Fail> {
    let checked = TreeState::read(&master.tree().join("inputs"), &TreeState::default());
    check_policy(master.paths(), options)?;
    let frozen = staging.freeze().map_err(failed)?;
    if !checked.is_ok_and(|checked| checked.changes(&frozen.below("inputs")).is_empty()) {
        return Err(Fail::new(Exit::Failed, "the policy changed while it was being checked").hint(NOT_PUSHED));
    }
    let review = staging.review(&frozen).map_err(failed)?;
    warn(&review);
    let Some((deleted, total)) = review.mass_deletion else {
        return Ok(frozen);
    };
    let text = format!("this push deletes {deleted} of {total} golden files");
    let confirm = || io::stdin().is_terminal() && ask_yes_no(&format!("cfrun: {text}. Continue? (yes/no)"));
    if is_dry || options.allow_deletions || options.pushes.is_rollback() || confirm() {
        return Ok(frozen);
    }
    Err(Fail::new(Exit::Failed, text).hint("nothing was pushed; use --allow-deletions to confirm"))
}

fn warn(review: &Review) {
    let lines = review
        .warnings
        .iter()
        .map(|warning| BString::from(format!("cfrun: warning: {warning}")));
    print_some("", &lines.collect::<Vec<_>>());
}

fn print_some(indent: &str, lines: &[BString]) {
    for line in lines.iter().take(MAX_LISTED) {
        stderr_line(&format!("{indent}{}", harmless(line).as_bstr()));
    }
    if lines.len() > MAX_LISTED {
        stderr_line(&format!("  and {} more", lines.len() - MAX_LISTED));
    }
}

/// Adds a push of a frozen tree to the history; returns its number and its revision.
pub fn record(master: &Master, mut entry: Push, frozen: &TreeState) -> io::Result<(u64, Revision)> {
    match git_commit(master.tree()) {
        Ok(commit) => entry.commit = commit.unwrap_or_default(),
        Err(error) => stderr_line(&format!(
            "cfrun: warning: cannot read the git commit for the history: {error}"
        )),
    }
    let log = master.push_log()?;
    let number = log.record(entry, frozen)?;
    Ok((number, log.revision(number, frozen)?))
}

/// Adds a push without staging to the history, if that is possible.
pub fn record_live(master: &Master, lock: &PushLock, restores: u64) -> Option<u64> {
    let recorded = || {
        let log = master.push_log()?;
        let (before, frozen) = (log.newest()?, log.freeze(Retention::History)?);
        drop(log);
        warn(&Review::of_modes(&before, &frozen));
        let kept = before.left_on_clients(&frozen);
        if !kept.is_empty() {
            stderr_line("cfrun: removed here, but clients keep their copies unless the rule has purge=true:");
            print_some("  ", &kept);
            stderr_line("  hint: 'cexec -w @cfrun rm FILE' removes a file on the clients; the master has its own copy");
        }
        record(
            master,
            Push {
                restores,
                ..lock.entry()
            },
            &frozen,
        )
    };
    recorded().inspect_err(unrecorded).ok().map(|(number, _)| number)
}

/// Records the outcome of a push, and drops what the history no longer needs.
pub fn conclude(master: &Master, staging: Option<&Staging<'_>>, number: u64, outcome: &str, stopped: bool) {
    let in_use = staging.map(|staging| staging.targets().in_use()).unwrap_or_default();
    let concluded = master.push_log().and_then(|log| {
        log.conclude(number, outcome, stopped)?;
        log.prune(&in_use)
    });
    if let Err(error) = concluded {
        stderr_line(&format!("cfrun: cannot update the history: {error}"));
    }
}
