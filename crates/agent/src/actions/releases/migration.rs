//! Runs the migration of a release once on each host, and never on the way back: the command of an old release may harm a newer database.
//! The master sees to it that one host runs it first and alone.

use super::ReleaseError;
use super::deployment::Deployment;
use crate::Level;
use crate::actions::files::Missing;
use crate::records::releases::Application;
use crate::records::remnant::Remnant;
use crate::releases::Spec;
use crate::releases::command::{self, Step};
use crate::reporting::event::ChangeKind;
use crate::run::releases::Offer;

/// The number of migrations that a host remembers.
const REMEMBERED: usize = 100;

#[derive(PartialEq, Eq)]
pub(super) enum Need {
    /// There is none, it has run, or a rollback goes behind a release whose migration this host has begun.
    Nothing,
    /// The host catches up on a release that the master has superseded since.
    Skip,
    Run,
}

pub(super) fn need(application: &Application, spec: &Spec, offer: &Offer) -> Need {
    let has_run = application.migrations.contains(&spec.migration_key(offer));
    if spec.migrate.is_empty() || has_run || offer.pushed < application.newest {
        Need::Nothing
    } else if offer.is_superseded {
        Need::Skip
    } else {
        Need::Run
    }
}

/// Records that the migration of a release has begun, and with a `key` that it need not run again.
pub(super) fn note(application: &mut Application, offer: &Offer, key: Option<&str>) {
    application.newest = application.newest.max(offer.pushed);
    let migrations = &mut application.migrations;
    if let Some(key) = key.filter(|key| !migrations.iter().any(|known| known == key)) {
        migrations.push(key.into());
    }
    migrations.drain(..migrations.len().saturating_sub(REMEMBERED));
}

/// Returns the key of the migration if it is skipped.
pub(super) fn run_if_due(deployment: &mut Deployment<'_, '_>) -> Result<Option<String>, ReleaseError> {
    let spec = deployment.spec;
    let offer = deployment.offer;
    let link = spec.link.display();
    let key = spec.migration_key(offer);
    match need(&deployment.application(), spec, offer) {
        Need::Nothing => return Ok(None),
        Need::Skip => {
            let text =
                format_args!("Release {link}: the migration is skipped, because a later release has been pushed");
            deployment.run.effects.report.say(Level::Silent, text);
            return Ok(Some(key));
        }
        Need::Run => {}
    }

    // A rule that fails must do so before the step that cannot be undone.
    deployment.apply_file_rules(Missing::Fails)?;
    deployment.update(|application| note(application, offer, None))?;
    let effects = &mut deployment.run.effects;
    effects
        .report
        .inform(format_args!("Running the migration of release {} of {link}", spec.id));
    effects
        .state
        .trial
        .note_irreversible(|| Remnant::Other(format!("the migration of {link}")));
    command::run(&deployment.state, spec, &deployment.account, Step::Migration)?
        .map_err(|failed| ReleaseError::Command(Step::Migration, failed))?;
    deployment
        .run
        .effects
        .changed(link, ChangeKind::Migrated, format_args!("to release {}", spec.id));
    deployment.has_changed = true;

    // A migration may rewrite members too, as Rails does with its schema.
    deployment.note_built()?;
    deployment.update(|application| note(application, offer, Some(&key)))?;
    Ok(None)
}
