//! Calls a package manager for several rules: refreshes its lists, repairs what keeps it from working, and reports what it changes.

use std::collections::BTreeMap;

use bstr::{BString, ByteSlice};

use super::database::Database;
use super::error::PackageError;
use super::frontend::Frontend;
use super::lock::LockWait;
use super::package_command::PackageCommand;
use super::plan::Step;
use super::planner::{Forecast, Planner, Prepared};
use super::rule::{PackageAction, PackageRule};
use super::subprocess;
use super::system::{Operation, PackageSystem};
use crate::changes::undo::PackageOwners;
use crate::commands::launch::label;
use crate::reporting::event::ChangeKind;
use crate::{Level, Run};

/// The exit statuses with which zypper(8) succeeds, but recommends updates or a reboot.
const ZYPPER_ADVICE: std::ops::RangeInclusive<i32> = 100..=103;

/// What the transactions of one run share.
#[derive(Default)]
pub(super) struct History {
    /// See [`Planner::unwanted`].
    pub unwanted: Vec<BString>,
    /// The remedies that have run: commands that repair the database or refresh the package lists. Each is stored with the number of
    /// changes in `reported` at its end, which tells later whether a package has changed since.
    remedies: BTreeMap<Vec<BString>, usize>,
    /// The changes that have been reported so far.
    reported: Vec<Step>,
    forecasts: BTreeMap<PackageSystem, Forecast>,
}

pub(super) struct Transaction<'a, 'r> {
    pub run: &'a mut Run<'r>,
    pub history: &'a mut History,
    pub lock: &'a LockWait,
    pub database: &'a Database,
    pub operation: Operation,
}

impl Transaction<'_, '_> {
    /// Reports what [`Transaction::apply`] would do. `None`: the command cannot be simulated.
    pub fn preview(&mut self, rules: &[&PackageRule]) -> Result<Option<Vec<Step>>, PackageError> {
        let Prepared { words, steps } = self.prepare(rules)?;
        let has_nothing_to_do = steps.as_ref().is_some_and(Vec::is_empty);
        if !has_nothing_to_do {
            let text = format!("execute script {}", bstr::join(" ", &words).as_bstr());
            self.run.effects.report.say(Level::Silent, text);
        }
        if let Some(steps) = &steps {
            self.drain_services(steps)?;
            self.report(steps);
            let forecast = self.history.forecasts.entry(self.database.system).or_default();
            let installations = rules
                .iter()
                .copied()
                .filter(|rule| rule.action == PackageAction::Install);
            forecast.installations.extend(installations.cloned());
            forecast.steps.extend_from_slice(steps);
        }
        Ok(steps)
    }

    /// Runs the command for these rules. Success means only that the command has succeeded, not that the rules are met.
    pub fn apply(&mut self, rules: &[&PackageRule]) -> Result<(), PackageError> {
        let paths = self.run.query.paths;
        let absent = self.run.effects.state.trial.absent_services(paths);
        let result = self.apply_with_remedies(rules);
        if let Err(error) = self.run.effects.state.trial.note_installed(absent, paths) {
            self.run.effects.report.error(error);
        }
        result
    }

    fn apply_with_remedies(&mut self, rules: &[&PackageRule]) -> Result<(), PackageError> {
        let frontend = self.package_command()?.frontend(self.database.system);
        let refresh = match self.operation {
            Operation::Install => frontend.map(Frontend::refresh),
            Operation::Remove => None,
        };
        // With outdated package lists, an installation may succeed but bring the wrong version. So the lists are refreshed before the
        // first installation of a run.
        if let Some(words) = &refresh
            && !self.history.remedies.contains_key(words)
        {
            self.try_remedy(refresh.clone())?;
        }

        loop {
            let result = self.prepare(rules).and_then(|prepared| self.execute(prepared));
            // While a rule is not met, look for a remedy and try again. If the command has succeeded, only outdated package lists can be
            // the cause, so the remedy is a refresh. If it has failed, its output may point to a specific remedy; otherwise a refresh is
            // tried too. The loop ends when there is no remedy, or when the remedy has been tried already.
            let remedy = match &result {
                _ if rules.iter().all(|rule| rule.is_met(self.database)) => None,
                Ok(()) => refresh.clone(),
                Err(error) if error.may_be_stale() => frontend
                    .zip(error.output())
                    .and_then(|(frontend, output)| frontend.remedy(output))
                    .or_else(|| refresh.clone()),
                Err(_) => None,
            };
            if !self.try_remedy(remedy)? {
                return result;
            }
        }
    }

    fn package_command(&self) -> Result<PackageCommand, PackageError> {
        PackageCommand::of(self.database.system, &self.run.query, self.operation)
    }

    /// Runs a remedy, and returns whether it did. A remedy runs again only if a package has changed since its last run: a new package may
    /// add a repository. If the remedy fails, that is reported, and the next attempt shows whether it matters.
    fn try_remedy(&mut self, remedy: Option<Vec<BString>>) -> Result<bool, PackageError> {
        let Some(words) = remedy else { return Ok(false) };
        if self.history.remedies.get(&words) == Some(&self.history.reported.len()) {
            return Ok(false);
        }

        let result = self.execute(Prepared {
            words: words.clone(),
            steps: None,
        });
        self.history.remedies.insert(words, self.history.reported.len());
        match result {
            Err(PackageError::Command(output)) => self.run.effects.report.say(Level::Silent, output),
            other => other?,
        }
        Ok(true)
    }

    fn prepare(&mut self, rules: &[&PackageRule]) -> Result<Prepared, PackageError> {
        let mut planner = Planner {
            run: self.run,
            lock: self.lock,
            database: self.database,
            operation: self.operation,
            unwanted: &self.history.unwanted,
            forecast: self.history.forecasts.entry(self.database.system).or_default(),
        };
        planner.prepare(rules)
    }

    fn execute(&mut self, Prepared { words, steps }: Prepared) -> Result<(), PackageError> {
        if steps.as_ref().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        self.drain_services(&steps.unwrap_or_default())?;
        let shown = BString::from(bstr::join(" ", &words));
        self.run.effects.report.inform(format_args!("Executing {shown}"));

        let mut before = None;
        let output = self.lock.retry(self.run, |run| {
            // Taken for each attempt, so that it has what another package manager did meanwhile.
            before = self.database.snapshot();
            let report = &mut run.effects.report;
            subprocess::run(words.clone(), &mut |line| {
                if report.shows(Level::Inform) && !line.trim().is_empty() && !self.lock.is_repetition(line) {
                    report.labelled(label(&shown), line);
                }
            })
        })?;

        if let Some((before, after)) = before.zip(self.database.snapshot()) {
            self.report(&before.changes_to(&after));
        }

        let is_advice = self.database.system == PackageSystem::Rpm
            && output.program.ends_with(b"/zypper")
            && ZYPPER_ADVICE.contains(&output.status);
        if output.status == 0 || is_advice {
            Ok(())
        } else {
            Err(PackageError::Command(output))
        }
    }

    /// Drains the services whose programs the steps replace or remove, because the scripts of a package restart or stop its services.
    fn drain_services(&mut self, steps: &[Step]) -> Result<(), PackageError> {
        // A name may end in an architecture.
        let replaced: Vec<_> = steps
            .iter()
            .filter(|step| step.kind != ChangeKind::Installed)
            .filter_map(|step| step.name.split_str(":").next())
            .collect();
        if replaced.is_empty() {
            return Ok(());
        }

        let owners = PackageOwners::default();
        let drained = self.run.effects.drain_where(|drainer| {
            drainer
                .program_files()
                .into_iter()
                .filter_map(|file| owners.of(&file))
                .any(|package| replaced.contains(&package.as_bytes()))
        });
        drained.map_err(PackageError::NotDrained)
    }

    fn report(&mut self, steps: &[Step]) {
        for step in steps {
            if self.history.reported.contains(step) {
                continue;
            }
            self.history.reported.push(step.clone());
            let (done, needed, detail) = match step.kind {
                ChangeKind::Removed => ("Removed", "remove", String::new()),
                ChangeKind::Upgraded => ("Updated", "update", format!("to {}", step.version)),
                _ => ("Installed", "install", step.version.to_string()),
            };

            let object = format!("package {}", step.name);
            let text = format!("{object} {detail}");
            let effects = &mut self.run.effects;
            let text = text.trim_end();
            effects.say_change(format_args!("{done} {text}"), format_args!("{needed} {text}"));
            effects.changed(object, step.kind, detail);
        }
    }
}
