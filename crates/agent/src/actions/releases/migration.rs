//! Runs the migration of a release once on each host, and never unasked against a database that may be newer: the command of an old
//! release may harm that. The master sees to it that one host runs it first and alone.

use super::deployment::Deployment;
use super::goal::Goal;
use super::present::Present;
use super::{ReleaseError, recall};
use crate::Level;
use crate::actions::files::Missing;
use crate::records::leftovers;
use crate::records::releases::{Application, Skipped};
use crate::records::remnant::Remnant;
use crate::releases::command::{Commands, Step};
use crate::releases::{Database, Spec};
use crate::reporting::event::ChangeKind;

/// The number of migrations that a host remembers.
const REMEMBERED: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// There is none, or this host has completed it.
    Nothing,
    /// This host has completed it and then a later one, and a push brings its release back.
    NotAgain,
    /// The database may be newer than the release.
    Skip,
    /// The database is declared as shared, has been given a later release, and lacks no migration up to this one.
    Excused,
    Run,
}

pub(super) fn need(application: &Application, goal: &Goal) -> Need {
    let Goal { spec, offer, .. } = goal;
    if spec.migrate.is_empty() {
        return Need::Nothing;
    }
    if goal.is_asked_to_migrate {
        return Need::Run;
    }

    let key = spec.migration_key(offer);
    let is_this = |done: &String| is_same_migration(done, &entry(spec, &key));
    let has_run = application.migrations.iter().any(is_this);
    let is_pushed_again = goal.present != Present::Wanted && offer.pushed > application.newest;
    match (has_run, obstacle(application, goal, &key)) {
        (false, obstacle) => obstacle.unwrap_or(Need::Run),
        (true, _) if !is_pushed_again => Need::Nothing,
        // Somebody may have taken the migration back together with its release.
        (true, None) if application.migrations.last().is_some_and(is_this) => Need::Run,
        (true, _) => Need::NotAgain,
    }
}

/// The entry of a migration in [`Application::migrations`].
fn entry(spec: &Spec, key: &str) -> String {
    match spec.database.name() {
        "" => key.into(),
        name => format!("{key}@{name}"),
    }
}

/// A database that is not declared may be any.
fn is_same_migration(one: &str, other: &str) -> bool {
    match (one.split_once('@'), other.split_once('@')) {
        (Some((key, _)), None) => key == other,
        (None, Some((key, _))) => key == one,
        _ => one == other,
    }
}

/// Whether the database may be newer than the release whose migration has this key. For a shared database, only the master's order counts.
/// For the host's own, what the host has migrated counts. An undeclared one may be either, so any sign of a later release is enough.
fn obstacle(application: &Application, goal: &Goal, key: &str) -> Option<Need> {
    let standing = goal.label.standing.unwrap_or_default();
    let is_way_back = goal.offer.pushed < application.newest;
    let may_be_newer = match (&goal.spec.database, goal.label.standing) {
        (Database::Shared(_), Some(_)) if standing.has_successor && standing.is_migrated => return Some(Need::Excused),
        (Database::Shared(_), Some(_)) => standing.has_successor,
        (Database::Own, _) => is_way_back || (standing.has_returned && standing.since < application.newest),
        _ => {
            // A push that has nothing to do with the release does not end a skip.
            let was_skipped = application.skipped.as_ref().is_some_and(|skipped| skipped.key == key);
            is_way_back || goal.is_superseded || standing.has_returned || (was_skipped && standing.has_successor)
        }
    };
    may_be_newer.then_some(Need::Skip)
}

/// What to say about a migration that does not run.
pub(super) fn explanation(need: Need, goal: &Goal) -> Option<String> {
    let why = match need {
        Need::Nothing | Need::Run => return None,
        Need::NotAgain => "it has run here before a later one",
        Need::Skip if goal.spec.database == Database::Own => "this host has had a later release",
        Need::Skip => "its database may have a later release",
        Need::Excused => "its database has been given a later release",
    };
    let link = goal.spec.link.display();
    Some(format!(
        "the migration is skipped, because {why}; if it is needed, use 'cfrun --migrate {link} HOST'"
    ))
}

impl Deployment<'_, '_> {
    pub fn migrate_if_due(&mut self) -> Result<(), ReleaseError> {
        // What has run before the database was declared was for this one, and does not count for the next.
        self.update(|application| {
            for done in application.migrations.iter_mut().filter(|done| !done.contains('@')) {
                *done = entry(self.spec, done);
            }
        })?;

        if need(&self.application(), &self.progress.goal) == Need::Run {
            // A rule that fails must do so before the step that cannot be undone.
            self.apply_file_rules(Missing::Fails)?;
            let needs_answer = true;
            recall::before_step(self.run, &mut self.progress.goal, needs_answer)?;
        }

        match need(&self.application(), &self.progress.goal) {
            Need::Run => self.migrate(),
            Need::Nothing if self.follows_own_migration() => {
                Ok(leftovers::forget_remnant(&self.state, &self.remnant())?)
            }
            need => {
                self.skip(need);
                Ok(())
            }
        }
    }

    /// Whether the link is about to go to the release whose migration was the last to begin, as when an interrupted push is repeated.
    fn follows_own_migration(&self) -> bool {
        !self.spec.migrate.is_empty()
            && self.progress.goal.present != Present::Wanted
            && self.offer.pushed >= self.application().newest
    }

    fn remnant(&self) -> Remnant {
        Remnant::Other(format!("the migration of {}", self.spec.link.display()))
    }

    fn skip(&mut self, need: Need) {
        let goal = &self.progress.goal;
        let Some(text) = explanation(need, goal) else { return };
        let link = self.spec.link.display();
        let skipped = (need != Need::NotAgain).then(|| Skipped {
            key: self.spec.migration_key(self.offer),
            line: (need == Need::Skip).then(|| format!("not migrated: {link}: {text}")),
        });

        if goal.present != Present::Wanted || self.application().skipped != skipped {
            let effects = &mut self.run.effects;
            effects
                .report
                .say(Level::Silent, format_args!("Release {link}: {text}"));
            // A push shows a line among the leftovers anyway.
            if need != Need::Skip {
                effects.changed(link, ChangeKind::Changed, text);
            }
        }
        self.progress.skipped = skipped;
    }

    fn migrate(&mut self) -> Result<(), ReleaseError> {
        let Deployment { spec, offer, .. } = *self;
        let link = spec.link.display();
        let key = entry(spec, &spec.migration_key(offer));
        self.update(|application| {
            application.newest = application.newest.max(offer.pushed);
            application.migrations.retain(|done| !is_same_migration(done, &key));
        })?;

        let remnant = self.remnant();
        let effects = &mut self.run.effects;
        effects
            .report
            .inform(format_args!("Running the migration of release {} of {link}", spec.id));
        effects.state.trial.note_irreversible(|| remnant.clone());
        let commands = Commands {
            state: &self.state,
            spec,
            account: &self.progress.account,
            commit: self.progress.goal.label.commit.as_deref(),
        };
        let result = commands.run(Step::Migration, &mut || true)?;

        let remark = if result.is_ok() {
            ""
        } else {
            " (failed, perhaps halfway)"
        };
        effects.changed(
            link,
            ChangeKind::Migrated,
            format_args!("to release {}{remark}", spec.id),
        );
        result.map_err(|failed| ReleaseError::Command(Step::Migration, failed))?;
        self.progress.has_changed = true;
        self.progress.has_waited = true;

        // A migration may rewrite members too, as Rails does with its schema.
        self.note_built()?;
        self.update(|application| {
            let migrations = &mut application.migrations;
            migrations.push(key.clone());
            migrations.drain(..migrations.len().saturating_sub(REMEMBERED));
        })?;
        // The database fits the release again, whatever an earlier rollback has left.
        Ok(leftovers::forget_remnant(&self.state, &remnant)?)
    }
}
