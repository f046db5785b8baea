//! `--examples`, `--enable` and `--disable`.
//!
//! These switch the examples, which are named blocks of rules in the policy file cf.main, and four features that are not in cf.main:
//! staging, secrets, roaming and clog. `strict` is an example, but depends on staging.

use dsau_base::diag::Exit;
use dsau_base::sys::Paths;
use dsau_setup::dialog::Dialog;

use crate::clients::logs;
use crate::cluster::requirements::{require_of_members, require_owner};
use crate::context::{Environment, Wizard};
use crate::error::WizardError;
use crate::remote::client;
use crate::role;
use crate::site::current_config::CurrentConfig;
use crate::site::{clog, examples, local, roaming, secrets, staging, strict, trust};

impl Wizard<'_> {
    /// Lists the examples of cf.main.
    pub fn examples(&mut self) -> Result<Exit, WizardError> {
        require_owner(self.env())?;
        let listed = examples::list(self.paths)?;
        // Each row has a name, a description, and whether it is on.
        let mut all: Vec<_> = listed
            .iter()
            .map(|(name, about, is_on)| (name.as_str(), about.as_str(), *is_on))
            .collect();
        all.push((staging::NAME, staging::ABOUT, staging::is_wanted(self.paths)));
        all.push((secrets::NAME, secrets::ABOUT, secrets::is_enabled(self.paths)));
        all.push((roaming::NAME, roaming::ABOUT, trust::is_roaming(self.paths)));
        all.push((clog::NAME, clog::ABOUT, clog::is_wanted(self.paths)));

        let width = all.iter().map(|(name, ..)| name.len()).max().unwrap_or(0);
        for (name, about, is_on) in all {
            let state = if is_on { "on " } else { "off" };
            self.dialog.line(&format!("{state}  {name:width$}  {about}"))?;
        }
        Ok(Exit::Done)
    }

    /// Enables or disables examples, roaming, staging, secrets and clog. Before the master is set up this prepares it.
    pub fn switch_examples(&mut self, names: &[String], on: bool) -> Result<Exit, WizardError> {
        let _lock = local::lock(self.paths)?;
        require_owner(self.env())?;
        role::refuse_on_client(self.env())?;

        let is_named = |feature: &str| names.iter().any(|name| name == feature);
        let mut examples = names.to_vec();
        examples.retain(|name| ![staging::NAME, roaming::NAME, secrets::NAME, clog::NAME].contains(&name.as_str()));
        // Refuse impossible requests before anything is changed.
        if !on && is_named(secrets::NAME) {
            return Err(WizardError::CannotDisableSecrets);
        }

        let switches_strict = is_named(strict::NAME);
        if on && switches_strict && !is_named(staging::NAME) && !staging::is_wanted(self.paths) {
            return Err(WizardError::StrictNeedsStaging);
        }
        // Only a strict site may have downloads, so a site that has one must stay strict.
        if !on && switches_strict && strict::is_enabled(self.paths) {
            let download = secrets::master(self.paths).first_download();
            if let Some(path) = download.map_err(WizardError::io("cannot read the working tree"))? {
                return Err(WizardError::CannotDisableStrict {
                    download: path.to_string(),
                });
            }
        }
        // A site that stays strict cannot do without staging.
        let disables_staging = !on && is_named(staging::NAME);
        if disables_staging && !switches_strict && strict::is_enabled(self.paths) {
            return Err(WizardError::StrictNeedsStaging);
        }

        if !examples.is_empty() {
            examples::edit_examples(self.paths, self.dialog, &examples, on, self.options.is_quick)?;
            let has_policy = self.paths.master().join("inputs/cfagent.conf").exists();
            // Other lines of the policy may override the example that was just edited, so check that the edit has had its effect.
            if switches_strict && has_policy && strict::is_enabled(self.paths) != on {
                return Err(WizardError::StrictSettingIgnored);
            }
            explain_when_effective(self.paths, self.dialog, &examples, on)?;
        }

        if is_named(roaming::NAME) {
            roaming::switch_roaming(self.paths, self.names, self.dialog, on)?;
        }

        // Staging comes after the examples, so that the first revision has them.
        if is_named(staging::NAME) {
            staging::switch_staging(self.paths, self.dialog, on)?;
        }

        if is_named(secrets::NAME) {
            enable_secrets(self.env(), self.dialog)?;
        }
        if is_named(clog::NAME) {
            if on {
                return logs::enable(self.env(), self.dialog);
            }
            logs::disable(self.paths, self.dialog)?;
        }
        Ok(Exit::Done)
    }
}

/// Tells the administrator what else must happen before examples that were switched take effect.
fn explain_when_effective(
    paths: &Paths,
    dialog: &mut dyn Dialog,
    examples: &[String],
    on: bool,
) -> Result<(), WizardError> {
    if staging::targets(paths).is_some_and(|targets| targets.has_checkouts()) {
        let file = paths.master().join("inputs/cf.main");
        dialog.line(&format!(
            "The hosts get their revisions from checkouts, so this has no effect until you copy the change of {}, \
             with the files that it names, into your repository.",
            file.display()
        ))?;
    } else if staging::staged_master(paths).is_some() {
        dialog.line("With staging enabled, this takes effect on the next push: run cfrun.")?;
    } else if on
        && examples.iter().any(|name| name == "schedule" || name == "cron")
        && CurrentConfig::read(paths).is_ok_and(|site| !site.clients.is_empty())
    {
        dialog.line("Existing clients start their schedule with the next push: run cfrun.")?;
    }
    Ok(())
}
fn enable_secrets(env: Environment<'_>, dialog: &mut dyn Dialog) -> Result<(), WizardError> {
    if !staging::is_wanted(env.paths) {
        return Err(WizardError::SecretsNeedStaging);
    }

    let master = secrets::master(env.paths);
    if master.is_package() {
        require_of_members(env, client::require_age)?;
    }

    let recipients = dsau_master::secrets::enable(&master).map_err(WizardError::io("cannot enable secrets"))?;
    let recipients = recipients.display();
    let identity = dsau_master::secrets::identity_file(&master);
    dialog.line(&format!(
        "Secrets are enabled: encrypt them with 'age -R {recipients}', and add your own public key to that file."
    ))?;
    Ok(dialog.line(&format!(
        "Back up {}: the master cannot decrypt them without it.",
        identity.display()
    ))?)
}
