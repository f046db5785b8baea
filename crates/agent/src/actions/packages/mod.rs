//! `packages`: compares installed packages with the rules, and installs or removes them.
//!
//! The commands run at the end, one for all packages of a package manager. The outcome of a rule is what the package database
//! says afterwards: package managers succeed without having done what was asked, and fail after having done it.
//!
//! | file | owns |
//! |---|---|
//! | `rule`, `demands` | what one rule asks for; what all rules of the host ask for |
//! | `system`, `database` | the package systems dpkg, rpm and Portage; what their databases say |
//! | `frontend`, `plan` | the command lines of apt, dnf, yum and zypper; the output of their simulations |
//! | `package_command` | the choice between a front end and a command of the policy |
//! | `planner`, `transaction` | simulating and checking a command; running it |
//! | `protection`, `marks` | holds, and the marks of manually installed packages |
//! | `subprocess`, `lock` | starting any of these programs; waiting for another package manager |

mod database;
mod demands;
mod error;
mod frontend;
mod lock;
mod marks;
mod package_command;
mod plan;
mod planner;
mod protection;
mod rule;
mod subprocess;
mod system;
mod transaction;

use std::collections::BTreeMap;

use bstr::{BString, ByteSlice};

use crate::action::whole;
use crate::reporting::event::ChangeKind;
use crate::{Action, Job, Level, Outcome, Promises, RuleSwitches, Run, Work};
use database::{Database, Installed};
use demands::Demands;
use dsau_policy::Section;
use error::PackageError;
use lock::LockWait;
use package_command::PackageCommand;
use plan::Step;
use protection::Protection;
use rule::PackageRule;
use system::{Operation, PackageSystem};
use transaction::{History, Transaction};

pub static ACTION: Action = Action {
    name: "packages",
    section: Section::Packages,
    operator: "packages",
    expand: whole,
    work: Work::All(work),
    ..Action::DEFAULT
};

/// `None` if the package database of this system cannot tell.
pub(super) fn is_installed(query: &crate::Query<'_>, name: &str) -> Option<bool> {
    let database = Database::new(query, PackageSystem::of_host(std::path::Path::new("/"))?);
    Some(!database.installed(name.into(), false).ok()?.versions.is_empty())
}

/// Rules with the same key share a command.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BatchKey {
    system: PackageSystem,
    operation: Operation,
    allows_removal: bool,
}

/// A promise that has begun.
struct Pending {
    job: Job,
    rule: PackageRule,
    system: PackageSystem,
    before: Installed,
}

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let mut batches: BTreeMap<BatchKey, Vec<Pending>> = BTreeMap::new();
    let mut history = History::default();
    let lock = LockWait::default();
    let mut protection = Protection::new(&lock);
    let mut holds = Vec::new();
    // Compare each rule with the database. One that needs a command joins a batch, and its promise stays open.
    for job in promises.due(run) {
        if run.effects.stop.is_some() {
            break;
        }
        if !promises.begin(run, &job) {
            continue;
        }
        run.effects.report.rule = run.rule_switches(&job);
        match compare(run, &job) {
            Ok((Some(key), pending)) => {
                run.effects.park(&job);
                if key.operation == Operation::Remove {
                    history.unwanted.push(job.object);
                }
                batches.entry(key).or_default().push(pending);
            }
            // Holds come last, because another rule may install the plugin that dnf needs for them.
            Ok((None, pending)) if pending.rule.hold == Some(true) => {
                run.effects.park(&job);
                holds.push(pending);
            }
            Ok((None, pending)) => pending.finish(run, promises, &mut protection, Ok(Outcome::Kept)),
            Err(error) => {
                fail(run, &job, &error);
                promises.end(run, &job);
            }
        }
        run.effects.report.rule = RuleSwitches::default();
    }

    // All holds are lifted first, because packages of different commands may have to change together.
    for batch in batches.values_mut() {
        batch.retain(|pending| pending.lift_hold(run, promises, &mut protection));
    }
    // Run one command for each batch.
    for (key, batch) in batches.into_iter().filter(|(_, batch)| !batch.is_empty()) {
        run.effects.report.forget_heard();
        let database = Database::new(&run.query, key.system);
        let transaction = Transaction {
            run,
            history: &mut history,
            lock: &lock,
            database: &database,
            operation: key.operation,
        };
        run_batch(transaction, promises, &mut protection, &batch);
    }

    for pending in holds {
        run.enter(&pending.job);
        pending.finish(run, promises, &mut protection, Ok(Outcome::Kept));
    }
}

/// Compares a rule with the database, and defines its classes: `define=` and `elsedefine=` depend on the state before any command.
/// A rule that needs no command gets no key.
fn compare(run: &mut Run<'_>, job: &Job) -> Result<(Option<BatchKey>, Pending), PackageError> {
    let rule = PackageRule::of(&run.query, job)?;
    let database = Database::new(&run.query, PackageSystem::of(&run.query, job)?);
    let before = rule.state(&database)?;
    let matches = rule.matches(&database, &before)?;
    run.effects
        .report
        .verbose(format_args!("Package {} is {before}", rule.name));
    // As in cfengine 2, a match sets the classes of `define=`, and no match those of `elsedefine=`.
    run.record_match(job, if matches { Outcome::Repaired } else { Outcome::Kept });

    let system = database.system;
    if rule.hold == Some(false) {
        Demands::of(run, system).check_release(&rule)?;
    }

    let key = rule.operation(matches).map(|operation| BatchKey {
        system,
        operation,
        allows_removal: rule.allows_removal,
    });
    let pending = Pending {
        job: job.clone(),
        rule,
        system,
        before,
    };
    Ok((key, pending))
}

fn fail(run: &mut Run<'_>, job: &Job, error: &PackageError) {
    let object = format!("package {}", job.object);
    run.effects
        .report
        .error(format_args!("{}: {object}: {error}", job.rule.pos));
    let output: Vec<BString> = error.output().map(|output| output.reason()).into_iter().collect();
    run.effects.failed(object, error.public_cause(), &output);
    run.record(job, Outcome::Failed);
}

/// Makes one call for all rules. One unknown name makes a package manager refuse all, so after a failure each rule that is not met
/// gets a call of its own.
fn run_batch(
    mut transaction: Transaction<'_, '_>,
    promises: &mut dyn Promises,
    protection: &mut Protection<'_>,
    batch: &[Pending],
) {
    if transaction.run.effects.stop.is_some() {
        let run = transaction.run;
        run.effects
            .report
            .verbose("The run was stopped before the package manager was called");
        for Pending { job, rule, .. } in batch {
            protection.restore(run, transaction.database, rule);
            run.effects.left(job);
            promises.end(run, job);
        }
        return;
    }

    let is_dry = transaction.run.effects.dry;
    // Runs the package manager for some rules. A dry run simulates it, and returns the steps if they are known.
    let call = |transaction: &mut Transaction<'_, '_>, part: &[Pending]| {
        let rules: Vec<&PackageRule> = part.iter().map(|pending| &pending.rule).collect();
        if let Some(first) = part.first() {
            transaction.run.enter(&first.job);
        }
        if is_dry {
            transaction.preview(&rules)
        } else {
            transaction.apply(&rules).map(|()| None)
        }
    };
    // The joint call. Its error is dropped if there are several rules, because it does not say which of them has caused it.
    let mut steps = None;
    let mut failure = None;
    let result = call(&mut transaction, batch);
    let succeeded = result.is_ok();
    match result {
        Ok(planned) => steps = planned,
        // A single rule has had its own call already.
        Err(error) if batch.len() == 1 => failure = Some(error),
        Err(_) => {}
    }

    protection.invalidate();
    for pending in batch {
        let database = transaction.database;
        // If the joint call has failed, it may have done the work of this rule all the same. Otherwise the rule gets a call of its own.
        let is_repaired = || !is_dry && matches!(pending.verify(database), Ok(Outcome::Repaired));
        let result = match failure.take() {
            Some(error) => Err(error),
            None if succeeded || is_repaired() => Ok(steps.clone()),
            None => {
                protection.invalidate();
                call(&mut transaction, std::slice::from_ref(pending))
            }
        };

        let run = &mut *transaction.run;
        run.enter(&pending.job);
        let outcome = if is_dry {
            pending.predict(run, database, result)
        } else {
            pending.conclude(run, database, result.err())
        };
        pending.finish(run, promises, protection, outcome);
    }
}

impl Pending {
    /// Lifts the hold on the package for the time of the command. Returns false if that has failed, which ends the promise.
    fn lift_hold(&self, run: &mut Run<'_>, promises: &mut dyn Promises, protection: &mut Protection<'_>) -> bool {
        let database = Database::new(&run.query, self.system);
        let Err(error) = protection.lift(run, &database, &self.rule) else {
            return true;
        };
        self.finish(run, promises, protection, Err(error));
        false
    }

    /// Sets the marks of the package, and ends the promise.
    fn finish(
        &self,
        run: &mut Run<'_>,
        promises: &mut dyn Promises,
        protection: &mut Protection<'_>,
        outcome: Result<Outcome, PackageError>,
    ) {
        let database = Database::new(&run.query, self.system);
        let outcome = outcome.and_then(|outcome| {
            let may_be_virtual = self.before.versions.is_empty();
            let has_changed = protection.apply(run, &database, &self.rule, may_be_virtual)?;
            Ok(if has_changed { Outcome::Repaired } else { outcome })
        });
        match outcome {
            Ok(outcome) => run.effects.mark(&self.job, outcome),
            Err(error) => {
                protection.restore(run, &database, &self.rule);
                fail(run, &self.job, &error);
            }
        }
        promises.end(run, &self.job);
    }

    /// Fails unless the rule is met. The outcome says whether the package has changed since the rule was compared.
    fn verify(&self, database: &Database) -> Result<Outcome, PackageError> {
        let after = self.rule.state(database)?;
        self.rule.verify(database, &after)?;
        Ok(if after == self.before {
            Outcome::Kept
        } else {
            Outcome::Repaired
        })
    }

    /// Whether the exit status of the command decides instead of the database. That is so if the rule accepts any version, and the
    /// command is a script of the site, which may install software without the database.
    fn relies_on_status(&self, run: &Run<'_>, database: &Database) -> bool {
        let package_command = PackageCommand::of(database.system, &run.query, Operation::Install);
        self.rule.action == rule::PackageAction::Install
            && self.rule.target().is_none()
            && package_command.is_ok_and(|package_command| package_command.is_site_script())
    }

    /// The outcome after a call that may have failed.
    fn conclude(
        &self,
        run: &mut Run<'_>,
        database: &Database,
        failure: Option<PackageError>,
    ) -> Result<Outcome, PackageError> {
        match (self.verify(database), failure) {
            (Err(error @ PackageError::Unmet { .. }), None) if self.relies_on_status(run, database) => {
                let text = format!("Warning: package {}: {error}", self.rule.name);
                run.effects.report.say(Level::Silent, text);
                Ok(Outcome::Repaired)
            }
            (outcome, None) => outcome,
            (Ok(Outcome::Repaired), Some(error)) => {
                let text = format!(
                    "Package {} is in the required state, despite an error: {error}",
                    self.rule.name
                );
                run.effects.report.inform(text);
                Ok(Outcome::Repaired)
            }
            (_, Some(error)) => Err(error),
        }
    }

    /// The outcome of a dry run. A simulation that fails with the current package lists may succeed with newer lists, or with a repository
    /// that an earlier rule adds. So such a failure only makes the change one that "may follow".
    fn predict(
        &self,
        run: &mut Run<'_>,
        database: &Database,
        steps: Result<Option<Vec<Step>>, PackageError>,
    ) -> Result<Outcome, PackageError> {
        let object = format!("package {}", self.rule.name);
        let is_removal = self.rule.action == rule::PackageAction::Remove;

        // The reason why the result cannot be predicted, if there is one.
        let doubt = match steps {
            // The command cannot be simulated, and is assumed to succeed.
            Ok(None) => None,
            Ok(Some(steps)) => {
                let step_of_package = steps.iter().find(|step| step.name == self.rule.package());
                // Whether the simulated steps would meet the rule.
                let is_reached = match (step_of_package, self.rule.target()) {
                    // The package is the newest already.
                    (None, _) if self.rule.wants_newest() => return Ok(Outcome::Kept),
                    (Some(step), Some(target)) => target.accepts(database, step.version.as_bstr())?,
                    // The rule wants a certain version, but no step installs the package.
                    (None, Some(_)) => false,
                    // The rule has no target version. A removal counts as done. For an installation any step will do, because a package of
                    // another name may provide the name of the rule.
                    (_, None) => is_removal || !steps.is_empty(),
                };
                if is_reached {
                    run.effects.plan_unknown_effects();
                    return Ok(Outcome::Repaired);
                }

                let target = self.rule.target();
                Some(target.map_or(PackageError::Unknown, |target| {
                    PackageError::NoVersion(target.to_string())
                }))
            }
            Err(error) if error.may_be_stale() || matches!(error, PackageError::Locked(_)) => Some(error),
            Err(error) => return Err(error),
        };

        run.effects.plan_unknown_effects();
        match doubt {
            Some(error) => {
                let text = format!("Cannot predict the result for {object}: {error}");
                run.effects.report.say(Level::Silent, text);
                let change = if is_removal { "removed" } else { "installed" };
                if error.is_unknown_package() {
                    let text = format_args!("{change} if the package lists have it after their refresh");
                    run.effects.may_follow(object, text);
                } else {
                    let text = format!("{change} (currently: {})", error.public_cause());
                    run.effects.may_follow(object, text);
                }
            }
            None if is_removal => run.effects.changed(object, ChangeKind::Removed, ""),
            None => run.effects.changed(object, ChangeKind::Installed, ""),
        }
        Ok(Outcome::Repaired)
    }
}
