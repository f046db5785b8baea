//! Makes a change completely, or rolls it back.

use std::net::IpAddr;

use dsau_base::sys::Paths;
use dsau_base::sys::accounts::caller;
use dsau_setup::backup::Backups;
use dsau_setup::dialog::Dialog;

use super::journal::{Journal, OpenRun, files_to_save};
use super::rollback::roll_back;
use super::run::Run;
use super::{journal_copy, policy_place, steps};
use crate::clients::links;
use crate::clients::managed_jumps;
use crate::context::{Environment, Options};
use crate::dialog::prompt::Prompt;
use crate::dialog::text;
use crate::error::WizardError;
use crate::remote::logins;
use crate::site::answers::Action;
use crate::site::local;

/// Does all steps, or rolls them back.
pub(crate) fn set_up_run(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    options: &Options,
    run: &mut Run<'_>,
) -> Result<(), WizardError> {
    let journal = run.journal.clone();
    let keys = run.keys();
    let stops_server = run.answers().action == Action::Master && run.answers().package.is_none();
    transact(env, dialog, options, &journal, &keys, stops_server, |dialog| {
        steps::run_all(env, dialog, options, run)
    })
}

/// Writes the journal, saves the files, calls `change`, and rolls everything back if `change` fails.
///
/// `keys` has the addresses whose trusted keys may change, so that their key files are saved too. With `stops_server`, a running cfservd
/// is stopped before the change.
pub(crate) fn transact<R>(
    env: Environment<'_>,
    dialog: &mut dyn Dialog,
    options: &Options,
    journal: &Journal,
    keys: &[IpAddr],
    stops_server: bool,
    change: impl FnOnce(&mut dyn Dialog) -> Result<R, WizardError>,
) -> Result<R, WizardError> {
    let saved_files = files_to_save(env.paths, &journal.touched, keys)?;
    let links = links::records(env.paths, &journal.touched);
    let mut journal = journal.clone();
    // A recovery needs the ssh users and ports of the clients that have any. For all others, the login is just the name.
    journal.logins = journal
        .touched
        .iter()
        .map(|name| (name, logins::with_login(env.names, env.remote, name)))
        .filter(|(name, login)| *name != login)
        .map(|(_, login)| login)
        .collect();
    journal.no_run = options.no_run;
    journal.store(env.paths)?;

    let run = OpenRun {
        journal: journal.clone(),
        backups: Backups::at(env.paths.backups()),
        is_copy: false,
    };
    let begun = run
        .backups
        .begin(&saved_files)
        .map_err(WizardError::io("cannot save the configuration files"));
    // Nothing has changed yet, so after a failure the run is ended without a rollback.
    if let Err(error) = begun.and_then(|()| journal_copy::copy_journal(env.paths, env.remote, &run)) {
        journal_copy::end_run(env, &run)?;
        return Err(error);
    }
    if stops_server {
        dialog.progress(&text::saved_at(&run.backups.dir().display().to_string()));
    }

    // The change runs only if cfservd could be stopped; a failure of either is rolled back.
    let stopped = if stops_server && journal.was_running {
        local::service(env.paths, "stop")
    } else {
        Ok(())
    };
    match stopped.and_then(|()| change(dialog)) {
        Ok(value) => {
            log_change(&journal);
            policy_place::remove_keys_on_members(env.remote, &run);
            journal_copy::end_run(env, &run)?;
            managed_jumps::revoke_unused(env, dialog, &links);
            Ok(value)
        }
        Err(cause) => {
            let cause = Box::new(cause);
            let backup_dir = run.backups.dir().to_path_buf();
            Err(match roll_back(env, dialog, &run) {
                Ok(()) => WizardError::RolledBack(cause),
                Err(error) => WizardError::RollbackFailed {
                    cause,
                    rollback_error: Box::new(error),
                    backup_dir,
                },
            })
        }
    }
}

/// Makes the backup for `--undo` before a change that needs no rollback, because repeating the command completes it.
pub(crate) fn back_up(paths: &Paths, hosts: &[String], keys: &[IpAddr]) -> Result<(), WizardError> {
    let backups = Backups::at(paths.backups());
    backups
        .begin(&files_to_save(paths, hosts, keys)?)
        .and_then(|()| backups.finish())
        .map_err(WizardError::io("cannot save the configuration files"))
}

/// Writes the change to the system log, because the logged command line does not show what was chosen in the menu or in an answer file.
pub(crate) fn log_change(journal: &Journal) {
    let change = match journal.action() {
        Some(Action::Master) => "set up the master",
        Some(Action::Add) => "add clients",
        Some(Action::Remove) => "remove clients",
        Some(Action::Keys) => "replace the keys",
        None => "restore a backup",
    };
    let hosts = journal.touched.join(", ");
    dsau_base::log::notice(c"dsau", &format!("csync_wizard by {}: {change} ({hosts})", caller()));
}
