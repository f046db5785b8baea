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
use crate::transaction::journal::{Interrupted, Journal};
use crate::transaction::journal_copy;
use crate::transaction::rollback::{self, TAKE_BACK, roll_back};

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
    if journal.run.is_empty() {
        // There are saved files and no journal: nothing else is known of the run.
        rollback::restore_files(wizard.env(), wizard.dialog, &run)?;
        run.backups.finish().map_err(WizardError::io(TAKE_BACK))?;
        wizard.dialog.say(text::FILES_TAKEN_BACK)?;
        return Ok(Exit::Done);
    }

    if journal
        .answers
        .as_ref()
        .is_some_and(|answers| answers.action == Action::Keys)
    {
        return recover_keys(wizard.env(), wizard.dialog, &run);
    }
    wizard.dialog.note(&text::interrupted(
        journal.doing(),
        run.is_copy.then_some(journal.origin.as_deref()).flatten(),
    ));

    let finish = match journal.answers {
        Some(_) => wizard.dialog.ask_yes(&question::FINISH),
        None => Ok(false),
    };
    if matches!(finish, Ok(true)) {
        journal_copy::can_finish(wizard.env(), journal)?;
    }

    let hold = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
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
        (answers, _) => {
            wizard.dialog.note(text::TAKEN_BACK);
            // Clients that were being removed are in the files again and need their configuration.
            let leaving = answers.as_ref().is_none_or(|answers| answers.action == Action::Remove);
            if leaving && !journal.touched.is_empty() {
                exit = add_again(wizard, &journal.touched)?;
            }
        }
    }
    hold.release();
    finish.map(|_| exit)
}

/// The run that was interrupted on this system, or on another member of its cluster.
fn interrupted(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<Option<Interrupted>, WizardError> {
    let backups = Backups::at(env.paths.backups());
    let unfinished = backups.unfinished();
    let journal = match Journal::load(env.paths)? {
        Some(journal) => journal,
        None if unfinished => Journal::default(),
        None => return journal_copy::interrupted_elsewhere(env),
    };
    let run = Interrupted {
        journal,
        backups,
        is_copy: false,
    };
    let has_files = run
        .journal
        .answers
        .as_ref()
        .is_none_or(|answers| answers.action != Action::Keys);
    if has_files && !unfinished {
        // The run was interrupted before its first change or after its last one.
        journal_copy::end_run(env, &run)?;
        return Ok(None);
    }

    // New keys that no system uses yet concern no other member.
    if (has_files || run.journal.switching) && journal_copy::was_recovered(env.remote, &run.journal) {
        if has_files {
            journal_copy::restore_this_member(env, dialog, &run)?;
        } else {
            // The master gives this member the new keys.
            rekey::discard_next_key(env.paths).and_then(|()| journal_copy::end_run(env, &run))?;
        }
        return Ok(None);
    }
    Ok(Some(run))
}

/// New keys that no system uses yet are removed or created again. If one system uses them, all others switch too.
fn recover_keys(env: Environment<'_>, dialog: &mut dyn Dialog, run: &Interrupted) -> Result<Exit, WizardError> {
    let journal = &run.journal;
    if journal.switching {
        dialog.note(text::KEYS_GO_ON);
        return rekey::finish_keys(env, dialog, run);
    }
    dialog.note(&text::interrupted(journal.doing(), None));

    let finish = dialog.ask_yes(&question::FINISH);
    rekey::drop_next_keys(env.paths, env.remote, &journal.touched)?;
    match finish {
        Ok(true) => rekey::new_keys(env, dialog),
        other => {
            dialog.note(text::TAKEN_BACK);
            other.map(|_| Exit::Done)
        }
    }
}
