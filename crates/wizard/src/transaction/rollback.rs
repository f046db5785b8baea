//! The rollback of a run that has failed or was interrupted.

use std::fs;
use std::io;
use std::path::Path;

use dsau_base::rcconf::{RcFile, UnknownLines};
use dsau_base::sys::{self, Paths};
use dsau_setup::backup::SavedFile;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;

use super::journal::{OpenRun, START_UP};
use super::policy_place::{self, PolicyPlace, policy_place};
use super::revert::{Revert, Versions, revert};
use super::{journal_copy, steps};
use crate::context::Environment;
use crate::dialog::prompt::Prompt;
use crate::error::WizardError;
use crate::remote::client::CONFIGURED;
use crate::site::answers::Action;
use crate::site::trust::KEY_PREFIX;
use crate::site::{files, local, staging};

/// The start of the error message when a run cannot be rolled back.
pub(crate) const ROLLBACK_FAILED: &str = "cannot roll back the interrupted run";

/// Takes a run back, on all systems that it has changed. Can be repeated after a crash.
pub(crate) fn roll_back(env: Environment<'_>, dialog: &mut dyn Dialog, run: &OpenRun) -> Result<(), WizardError> {
    if matches!(run.journal.action(), Some(Action::Master | Action::Add)) {
        steps::undo_all(env, dialog, run)?;
    }
    restore_files(env, dialog, run)?;
    staging::follow_restore(env.paths)?;
    if !run.is_copy {
        let verb = if run.journal.was_running { "restart" } else { "stop" };
        if let Err(error) = local::service(env.paths, verb) {
            dialog.note(&format!(
                "cfservd on this system could not be returned to its earlier state: {error}."
            ));
        }
    }
    journal_copy::end_run(env, run)
}

/// Puts the saved files back. The master's policy files are restored on the member that runs its package, if it has one.
pub(crate) fn restore_files(env: Environment<'_>, dialog: &mut dyn Dialog, run: &OpenRun) -> Result<(), WizardError> {
    let saved = run.backups.read(None).map_err(WizardError::io(ROLLBACK_FAILED))?;
    let place = policy_place(env)?;
    for saved in saved {
        if files::NAMES.contains(&saved.name.as_str()) {
            if run.is_copy && run.journal.new_package {
                // These are files of the earlier standalone master, on the node that started the run. That node restores them itself.
                continue;
            }
            restore_policy(env.paths, env.remote, dialog, run, &saved, &place)?;
        } else if !run.is_copy || saved.name.starts_with(KEY_PREFIX) {
            // Keys are the same on all members. Any other file belongs to the member that started the run, and is restored only there.
            restore_local(&saved).map_err(WizardError::io(ROLLBACK_FAILED))?;
            if saved.name.starts_with(KEY_PREFIX) {
                policy_place::restore_key_at(env.remote, &place, &saved)?;
            }
        }
    }
    Ok(())
}

fn restore_policy(
    paths: &Paths,
    remote: &dyn ScriptRunner,
    dialog: &mut dyn Dialog,
    run: &OpenRun,
    saved: &SavedFile,
    place: &PolicyPlace,
) -> Result<(), WizardError> {
    let name = &saved.name;
    let old = saved.content.as_ref().map(|(_, bytes)| bytes.as_slice());
    let now = policy_place::read_policy(paths, remote, place, name)?;
    let written = run.backups.written(name);
    let versions = Versions {
        old,
        written: written.as_deref(),
        now: now.as_deref(),
    };
    let new = match revert(name, versions, &run.journal.touched, &paths.templates()) {
        Revert::Keep => {
            if old.is_none() && now.is_some() {
                dialog.note(&format!("{name} was edited after the run and has been kept."));
            }
            return Ok(());
        }
        Revert::Restore => old,
        Revert::SetAside => {
            let kept = run
                .backups
                .keep_edited(name, now.as_deref().unwrap_or_default())
                .map_err(WizardError::io(ROLLBACK_FAILED))?;
            dialog.note(&format!(
                "{name} was edited after the run. That version has been saved as {}.",
                kept.display()
            ));
            old
        }
        Revert::Merge(ref merged) => {
            dialog.note(&format!("{name} was edited after the run; the edits have been kept."));
            return policy_place::write_policy_at(paths, remote, place, name, Some(merged));
        }
    };
    policy_place::write_policy_at(paths, remote, place, name, new)
}

/// Puts a file of this system back. In the start-up file only the line of the wizard changes.
fn restore_local(saved: &SavedFile) -> io::Result<()> {
    if saved.name == START_UP
        && let Some((_, old)) = &saved.content
        && let Some(merged) = with_old_start(&saved.path, old)
    {
        return sys::replace(&saved.path, &merged, 0o644);
    }
    saved.put_back()
}

/// The current start-up file of cfservd with the old value of [`CONFIGURED`]; `None` if the old file lacks that setting, or if either
/// file cannot be read.
fn with_old_start(path: &Path, old: &[u8]) -> Option<Vec<u8>> {
    let parse = |bytes: &[u8]| RcFile::parse("cfservd", bytes, UnknownLines::Keep).ok();
    let value = parse(old)?.get(CONFIGURED)?.to_vec();
    let mut now = parse(&fs::read(path).ok()?)?;
    now.set(CONFIGURED, value).ok()?;
    Some(now.to_bytes())
}
