//! Staging: clients get the revision that was pushed to them instead of the working tree.
//!
//! The wizard's own settings must take effect at once, but the working tree may hold a colleague's draft. So they are also
//! applied to each revision in use, and a new client starts with the files of the default revision.

use std::fs;
use std::path::PathBuf;

use dsau_base::sys::Paths;
use dsau_master::{Master, secrets, staging};
use dsau_setup::dialog::Dialog;

use super::current_config::{CurrentConfig, value};
use super::files::{self, own_setting, set_line};
use super::local;
use crate::error::WizardError;

/// The name for `--enable` and `--disable`.
pub(crate) const NAME: &str = "staging";
/// The description in `--examples`.
pub(crate) const ABOUT: &str = "clients get what was pushed to them, never the working tree.";

/// The master, if it runs here and has staging.
pub(crate) fn staged_master(paths: &Paths) -> Option<Master> {
    Master::find(paths).ok().filter(staging::is_enabled)
}

/// The table of which revision each host gets; `None` without staging, or if the table cannot be read.
pub(crate) fn targets(paths: &Paths) -> Option<staging::Targets> {
    staging::Targets::read(&staged_master(paths)?).ok()?
}

/// A note for a client that has just been added, if it gets no revision yet, or if the hosts do not all have the same one.
pub(crate) fn revision_note(targets: &staging::Targets, name: &str) -> Option<String> {
    if targets.is_waiting(name) {
        return Some(format!(
            "{name} applies nothing until a push: the clients like it have different revisions."
        ));
    }
    let number = targets.revision_of(name).number;
    (targets.current().len() > 1).then(|| format!("{name} gets revision {number}; other hosts have different ones."))
}

/// This file exists if staging was enabled before the master was set up.
fn request_file(paths: &Paths) -> PathBuf {
    paths.wizard_answers().with_file_name("csync_wizard.staging")
}

/// Whether staging is on, or will be once the master is set up.
pub(crate) fn is_wanted(paths: &Paths) -> bool {
    request_file(paths).exists() || staged_master(paths).is_some()
}

/// The policy file `name` as it is served to `host`. Without a host, it is the file as a new client gets it.
pub(crate) fn served_policy(paths: &Paths, host: Option<&str>, name: &str) -> Result<Vec<u8>, WizardError> {
    if name != "cfrun.hosts"
        && let Some(master) = staged_master(paths)
        && let Some(text) = staging::read(&master, host, &format!("inputs/{name}"))?
    {
        return Ok(text);
    }
    let path = paths.master().join("inputs").join(name);
    fs::read(&path).map_err(WizardError::io(format!("cannot read {}", path.display())))
}

/// Copies the wizard's settings, such as `policyhost`, from the working tree to the revisions in use. Other edits in the working tree are
/// not copied.
pub(crate) fn publish_settings(paths: &Paths) -> Result<(), WizardError> {
    let Some(master) = staged_master(paths) else {
        return Ok(());
    };

    let files = files::NAMES.map(|name| format!("inputs/{name}"));
    // Returns the new text of a file in a revision, or `None` to leave it as it is.
    let mut edit = |path: &str, old: &[u8]| {
        let setting = own_setting(path.strip_prefix("inputs/")?)?;
        let new = value(&fs::read(master.tree().join(path)).ok()?, setting)?;
        if value(old, setting)? == new {
            return None;
        }
        set_line(old, setting, &new)
    };
    staging::amend(
        &master,
        "settings changed",
        &files.each_ref().map(String::as_str),
        &mut edit,
    )?;
    Ok(staging::refresh_hosts(&master, &[])?)
}

/// Records the names of hosts that have been added, perhaps not for the first time.
pub(crate) fn renew_hosts(paths: &Paths, names: &[String]) -> Result<(), WizardError> {
    if !names.is_empty()
        && let Some(master) = staged_master(paths)
    {
        staging::refresh_hosts(&master, names)?;
    }
    Ok(())
}

/// Enables staging that was requested before the master was set up, so that the first run of each client gets a revision.
pub(super) fn enable_requested(paths: &Paths) -> Result<(), WizardError> {
    if request_file(paths).exists() {
        staging::enable(&find_master(paths)?)?;
    }
    Ok(())
}

/// Ends the request of [`enable_requested`], when the master is set up.
pub(crate) fn clear_request(paths: &Paths) -> Result<(), WizardError> {
    local::remove(&request_file(paths))
}

/// Brings staging in line with policy files that were restored. A system that is no longer a master has none.
pub(crate) fn follow_restore(paths: &Paths) -> Result<(), WizardError> {
    let Some(master) = staged_master(paths) else {
        return Ok(());
    };
    match CurrentConfig::read(paths)?.policy_host {
        Some(_) => publish_settings(paths),
        None => Ok(staging::disable(&master)?),
    }
}

pub(crate) fn find_master(paths: &Paths) -> Result<Master, WizardError> {
    Master::find(paths).map_err(|_| WizardError::NotMaster)
}

/// `--enable staging` and `--disable staging`.
pub(crate) fn switch_staging(paths: &Paths, dialog: &mut dyn Dialog, on: bool) -> Result<(), WizardError> {
    let message = match (on, CurrentConfig::read(paths)?.policy_host) {
        (true, None) => {
            local::write(&request_file(paths), b"", files::MODE)?;
            "Staging is enabled: clients will get only what cfrun has pushed to them.".to_string()
        }
        (true, Some(_)) => {
            let master = find_master(paths)?;
            let revision = staging::enable(&master)?;
            format!("Staging is enabled: clients get revision {revision} until cfrun pushes another one to them.")
        }
        (false, _) => {
            clear_request(paths)?;
            if let Some(master) = staged_master(paths) {
                // Staging must stay on while the tree has a secret: without it, clients would get the encrypted files in the place of the
                // decrypted ones.
                if let Some(path) =
                    secrets::first_in_tree(&master).map_err(WizardError::io("cannot read the working tree"))?
                {
                    return Err(WizardError::CannotDisableStaging {
                        secret: path.to_string(),
                    });
                }
                staging::disable(&master)?;
            }
            "Staging is disabled: clients get the working tree, and each can read all of it.".to_string()
        }
    };
    Ok(dialog.detail(&message)?)
}
