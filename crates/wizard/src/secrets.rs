//! `--enable secrets`: the master's age identity, and the file of recipients.

use dsau_base::sys::Paths;
use dsau_master::{Master, secrets};

use super::context::Wizard;
use super::error::WizardError;
use super::{client, staging};

/// The name for `--enable`.
pub(super) const NAME: &str = "secrets";
/// Its line in `--examples`.
pub(super) const ABOUT: &str = "the master decrypts files of age for the hosts of their class.";

/// Before the master is set up: the one that this system will be.
fn master(paths: &Paths) -> Master {
    Master::find(paths).unwrap_or_else(|_| Master::single(paths))
}

pub(super) fn is_enabled(paths: &Paths) -> bool {
    secrets::is_enabled(&master(paths))
}

impl Wizard<'_> {
    pub(super) fn enable_secrets(&mut self) -> Result<(), WizardError> {
        if !staging::is_wanted(self.paths) {
            return Err(WizardError::SecretsNeedStaging);
        }
        let master = master(self.paths);
        if master.is_package() {
            self.require_of_members(client::supports_secrets)?;
        }
        let recipients = secrets::enable(&master).map_err(WizardError::io("cannot enable secrets"))?;
        let (recipients, identity) = (recipients.display(), secrets::identity_file(&master));
        self.dialog.line(&format!(
            "Secrets are enabled: encrypt them with 'age -R {recipients}', and add your own public key to that file."
        ))?;
        Ok(self.dialog.line(&format!(
            "Back up {}: the master cannot decrypt them without it.",
            identity.display()
        ))?)
    }
}
