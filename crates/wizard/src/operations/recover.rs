//! Recovery from a run that was killed.

use dsau_base::diag::Exit;
use dsau_base::sys::DeferredSignals;
use dsau_setup::backup::Backups;
use dsau_setup::dialog::Dialog;

use super::add::add_again;
use super::{dispatch, rekey};
use crate::context::{Environment, Wizard};
use crate::dialog::prompt::Prompt;
use crate::dialog::{question, text};
use crate::error::WizardError;
use crate::remote::logins;
use crate::site::answers::Action;
use crate::transaction::journal::{Journal, OpenRun};
use crate::transaction::journal_copy;
use crate::transaction::rollback::{self, ROLLBACK_FAILED, roll_back};

/// Finishes or rolls back an interrupted run. Without an answer it is rolled back.
pub(crate) fn recover(wizard: &mut Wizard<'_>) -> Result<Exit, WizardError> {
    logins::load_logins(wizard.paths, wizard.names, wizard.remote);
    let Some(run) = interrupted(wizard.env(), wizard.dialog)? else {
        return Ok(Exit::Done);
    };

    let journal = &run.journal;
    for client in &journal.logins {
        logins::take_login(wizard.names, wizard.remote, client);
    }
    wizard.options.no_run |= journal.no_run;
    if journal.run_id.is_empty() {
        // There are saved files and no journal: nothing else is known of the run.
        rollback::restore_files(wizard.env(), wizard.dialog, &run)?;
        run.backups.finish().map_err(WizardError::io(ROLLBACK_FAILED))?;
        wizard.dialog.say(text::FILES_TAKEN_BACK)?;
        return Ok(Exit::Done);
    }

    if journal.action() == Some(Action::Keys) {
        return recover_keys(wizard.env(), wizard.dialog, &run);
    }

    let elsewhere = if run.is_copy { journal.origin.as_deref() } else { None };
    wizard.dialog.note(&text::interrupted(journal.doing(), elsewhere));
    // If the dialog ends at this question, the run is rolled back before that error is returned.
    let finish = match journal.answers {
        Some(_) => wizard.dialog.ask_yes(&question::FINISH),
        None => Ok(false),
    };
    if matches!(finish, Ok(true)) {
        journal_copy::can_finish(wizard.env(), journal)?;
    }

    let deferred_signals = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
    // To finish a run means to roll it back and repeat it.
    roll_back(wizard.env(), wizard.dialog, &run)?;
    let mut exit = Exit::Done;
    match (&journal.answers, &finish) {
        (Some(answers), Ok(true)) => {
            exit = match dispatch::execute_anywhere(wizard, answers) {
                // The failed run is already rolled back, so the wizard can continue with the menu.
                Err(error) if !matches!(error, WizardError::Dialog(_)) => {
                    wizard.dialog.report_error(&error)?;
                    error.exit()
                }
                done => done?,
            };
        }
        _ => {
            wizard.dialog.note(text::TAKEN_BACK);
            // Clients that were being removed are in the files again and need their configuration.
            let leaving = matches!(journal.action(), None | Some(Action::Remove));
            if leaving && !journal.touched.is_empty() {
                exit = add_again(wizard, &journal.touched)?;
            }
        }
    }
    deferred_signals.release();
    finish?;
    Ok(exit)
}

/// The run that was interrupted on this system, or on another member of its cluster.
fn interrupted(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<Option<OpenRun>, WizardError> {
    let backups = Backups::at(env.paths.backups());
    let unfinished = backups.unfinished();
    let journal = match Journal::load(env.paths)? {
        Some(journal) => journal,
        None if unfinished => Journal::default(),
        None => return journal_copy::interrupted_elsewhere(env),
    };
    let run = OpenRun {
        journal,
        backups,
        is_copy: false,
    };

    // A change of keys is the only run that saves no files.
    let has_files = run.journal.action() != Some(Action::Keys);
    if has_files && !unfinished {
        // The run was interrupted before its first change or after its last one.
        journal_copy::end_run(env, &run)?;
        return Ok(None);
    }

    // Another member may have recovered the run, but only if that member had a copy of the journal. A run that saves files sends the
    // copies at its start. A change of keys sends them only when the systems begin to switch.
    let is_known_to_members = has_files || run.journal.switching;
    if is_known_to_members && journal_copy::was_recovered(env.remote, &run.journal) {
        if has_files {
            journal_copy::restore_this_member(env, dialog, &run)?;
        } else {
            // The master gives this member the new keys.
            rekey::discard_next_key(env.paths)?;
            journal_copy::end_run(env, &run)?;
        }
        return Ok(None);
    }
    Ok(Some(run))
}

/// Recovers an interrupted change of keys. If the switch to the new keys has begun, all remaining systems switch too. Otherwise the new
/// keys are removed, and the change is repeated if the administrator wants that.
fn recover_keys(env: Environment<'_>, dialog: &mut dyn Dialog, run: &OpenRun) -> Result<Exit, WizardError> {
    let journal = &run.journal;
    if journal.switching {
        dialog.note(text::KEYS_GO_ON);
        return rekey::finish_keys(env, dialog, run);
    }
    dialog.note(&text::interrupted(journal.doing(), None));

    let finish = dialog.ask_yes(&question::FINISH);
    rekey::drop_next_keys(env.paths, env.remote, &journal.touched)?;
    if matches!(finish, Ok(true)) {
        return rekey::new_keys(env, dialog);
    }
    dialog.note(text::TAKEN_BACK);
    finish?;
    Ok(Exit::Done)
}
