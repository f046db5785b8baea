//! Chooses the command for several rules. It is simulated first, and refused if it would do more than the policy allows.
//!
//! A *front end* is apt, dnf, yum or zypper. A simulation gives *steps*, one for each package that would be installed, upgraded or removed.
//! The steps are checked against the *demands*: what all other rules of this host install, remove or hold.

use bstr::{BString, ByteSlice};

use super::database::Database;
use super::demands::Demands;
use super::error::PackageError;
use super::frontend::{Frontend, Request};
use super::lock::LockWait;
use super::package_command::{PackageCommand, fill};
use super::plan::Step;
use super::rule::{Comparison, PackageRule};
use super::subprocess;
use super::system::Operation;
use crate::Run;
use crate::reporting::event::ChangeKind;
use dsau_base::sys::procfs;

/// The scripts of these packages restart or stop the daemons of a cluster.
const CLUSTER_PACKAGES: [&str; 4] = ["corosync", "corosync-qdevice", "pacemaker", "sbd"];

/// A command, and what it would do if that is known.
pub(super) struct Prepared {
    pub words: Vec<BString>,
    pub steps: Option<Vec<Step>>,
}

/// What a dry run has planned so far. The package database does not show it.
#[derive(Default)]
pub(super) struct Forecast {
    pub installations: Vec<PackageRule>,
    pub steps: Vec<Step>,
}

pub(super) struct Planner<'a, 'r> {
    pub run: &'a mut Run<'r>,
    pub lock: &'a LockWait,
    pub database: &'a Database,
    pub operation: Operation,
    /// Packages that rules remove in this run. An installation may replace them.
    pub unwanted: &'a [BString],
    pub forecast: &'a Forecast,
}

impl Planner<'_, '_> {
    pub fn prepare(&mut self, rules: &[&PackageRule]) -> Result<Prepared, PackageError> {
        let rules: Vec<_> = rules.iter().copied().filter(|rule| !self.is_obsolete(rule)).collect();
        if rules.is_empty() {
            return Ok(Prepared {
                words: Vec::new(),
                steps: Some(Vec::new()),
            });
        }

        let system = self.database.system;
        let package_command = PackageCommand::of(system, &self.run.query, self.operation)?;
        let demands = Demands::of(self.run, system);
        let mut names = Vec::new();
        for rule in &rules {
            let name = match (&package_command, self.operation) {
                (PackageCommand::BuiltIn(frontend), Operation::Install) => frontend.argument(self.database, rule)?,
                _ => rule.name.clone(),
            };
            if !names.contains(&name) {
                names.push(name);
            }
        }

        let prepared = match &package_command {
            PackageCommand::Policy(command) => Prepared {
                words: fill(command, &names),
                steps: None,
            },
            PackageCommand::BuiltIn(frontend) => self.resolve(*frontend, &demands, &rules, &names)?,
        };
        // A command that cannot be simulated is checked by an estimate of its steps.
        if prepared.steps.is_none() {
            let frontend = if package_command.is_site_script() {
                None
            } else {
                Frontend::find(system)
            };
            demands.check(self.database, &self.estimate(frontend, &rules, &names))?;
        }
        Ok(prepared)
    }

    /// Whether a rule of removal has nothing left to do, because an installation in this run has already removed or replaced the version
    /// that the rule names. A dry run finds that in its forecast, and a real run in the database.
    fn is_obsolete(&self, rule: &PackageRule) -> bool {
        let replaces = |step: &Step| {
            step.name == rule.name
                && (step.is_removal()
                    || matches!(rule.matches_version(self.database, step.version.as_bstr()), Ok(false)))
        };
        self.operation == Operation::Remove && (self.forecast.steps.iter().any(replaces) || rule.is_met(self.database))
    }

    fn request(&self, rules: &[&PackageRule]) -> Request {
        // A target such as `= 1.2` or `< 2.0` may lie below the installed version. Only `>` and `>=` never need a downgrade.
        let may_downgrade = rules
            .iter()
            .filter_map(|rule| rule.target())
            .any(|target| !matches!(target.comparison, Comparison::Gt | Comparison::Ge));

        Request {
            operation: self.operation,
            // If other rules remove packages, the installation may replace those. The solver is then free to propose any removal, and
            // `check_side_effects` refuses the removals that no rule allows.
            may_remove: self.allows_removal(rules) || !self.unwanted.is_empty(),
            may_downgrade,
            wants_newest: rules.iter().any(|rule| rule.wants_newest()),
            keeps_unused: false,
        }
    }

    fn allows_removal(&self, rules: &[&PackageRule]) -> bool {
        self.operation == Operation::Remove || rules.iter().all(|rule| rule.allows_removal)
    }

    /// Returns `None` if the front end cannot simulate.
    fn simulate(
        &mut self,
        frontend: Frontend,
        request: Request,
        names: &[BString],
    ) -> Result<Option<Vec<Step>>, PackageError> {
        let Some(words) = frontend.simulation(request, names) else {
            return Ok(None);
        };
        let output = self.lock.retry(self.run, |_| subprocess::capture(words.clone()))?;
        frontend.read_simulation(output).map(Some)
    }

    /// The likely steps of a command that cannot be simulated itself.
    fn estimate(&mut self, frontend: Option<Frontend>, rules: &[&PackageRule], names: &[BString]) -> Vec<Step> {
        let request = Request {
            keeps_unused: true,
            ..self.request(rules)
        };
        if let Some(frontend) = frontend
            && let Ok(Some(steps)) = self.simulate(frontend, request, names)
        {
            return steps;
        }
        match self.operation {
            Operation::Remove => names
                .iter()
                .map(|name| Step::new(ChangeKind::Removed, name, b""))
                .collect(),
            Operation::Install => Vec::new(),
        }
    }

    /// Simulates the command of a front end, and adjusts its arguments until it contradicts no other rule. Fails if that is impossible.
    fn resolve(
        &mut self,
        frontend: Frontend,
        demands: &Demands,
        rules: &[&PackageRule],
        names: &[BString],
    ) -> Result<Prepared, PackageError> {
        let mut request = self.request(rules);
        let mut arguments = names.to_vec();
        let mut steps = match self.simulate(frontend, request, names) {
            Ok(Some(steps)) => steps,
            Ok(None) => {
                return Ok(Prepared {
                    words: frontend.command(request, names),
                    steps: None,
                });
            }
            Err(error @ PackageError::Command(_)) if frontend != Frontend::Apt && !request.may_remove => {
                // The command fails in any case, but a contradiction with another rule would be the better message. dnf and zypper
                // list the packages that are in the way only if they may remove them.
                request.may_remove = true;
                let steps = self.simulate(frontend, request, names).ok().flatten();
                demands.check(self.database, &steps.unwrap_or_default())?;
                return Err(error);
            }
            Err(error) => return Err(error),
        };

        // The steps may install a package that another rule removes. It may only be recommended, or be one of several alternatives,
        // so exclude it and simulate again. If it still comes, or the command needs it, the two rules contradict each other.
        while let Some(remover) = demands.remover(self.database, &steps)? {
            let exclusion = frontend.exclusion(&remover.name);
            if arguments.contains(&exclusion) || rules.iter().any(|rule| rule.package() == remover.name) {
                return Err(remover.contradicted_by("install"));
            }
            arguments.insert(0, exclusion);
            steps = match self.simulate(frontend, request, &arguments) {
                Err(PackageError::Command(_)) => return Err(remover.contradicted_by("install")),
                result => result?.unwrap_or_default(),
            };
        }

        // The steps may remove or change a package that another rule wants. There are two ways to avoid that.
        if demands.check(self.database, &steps).is_err() {
            // The package may only be removed because nothing depends on it any more, so keep such packages.
            request.keeps_unused = true;
            steps = self.simulate(frontend, request, &arguments)?.unwrap_or_default();
            // In a dry run, an installation that was only planned may provide what the package needs, so simulate both together.
            let planned = &self.forecast.installations;
            if !planned.is_empty()
                && matches!(frontend, Frontend::Apt | Frontend::Zypper)
                && let Ok(Some(joint)) = self.simulate_with(frontend, planned, names)
            {
                steps = joint;
                steps.retain(|step| !(step.is_removal() && self.forecast.steps.contains(step)));
            }
            demands.check(self.database, &steps)?;
        }

        self.check_forecast(frontend, names)?;
        self.check_side_effects(rules, &steps)?;
        request.may_remove = self.allows_removal(rules) || steps.iter().any(Step::is_removal);
        Ok(Prepared {
            words: frontend.command(request, &arguments),
            steps: Some(steps),
        })
    }

    /// Simulates this change in one command with the installations of other rules.
    fn simulate_with(
        &mut self,
        frontend: Frontend,
        others: &[PackageRule],
        names: &[BString],
    ) -> Result<Option<Vec<Step>>, PackageError> {
        let request = Request {
            operation: Operation::Install,
            may_remove: true,
            may_downgrade: true,
            ..self.request(&[])
        };
        let others = others
            .iter()
            .filter_map(|rule| frontend.argument(self.database, rule).ok());
        let this_change = names.iter().map(|name| match self.operation {
            Operation::Install => name.clone(),
            Operation::Remove => frontend.removal_argument(name),
        });
        let arguments: Vec<_> = others.chain(this_change).collect();
        self.simulate(frontend, request, &arguments)
    }

    /// Fails if a package that a dry run would have installed by now cannot be installed together with this change.
    fn check_forecast(&mut self, frontend: Frontend, names: &[BString]) -> Result<(), PackageError> {
        let installations = &self.forecast.installations;
        let mut conflicts = |rules: &[PackageRule]| {
            matches!(
                self.simulate_with(frontend, rules, names),
                Err(PackageError::Command(_))
            )
        };
        if installations.is_empty() || !conflicts(installations) {
            return Ok(());
        }
        match installations.iter().find(|rule| conflicts(std::slice::from_ref(rule))) {
            Some(rule) => Err(rule.contradicted_by("remove")),
            None => Ok(()),
        }
    }

    /// Fails if the steps remove a package without permission, or would restart a running cluster.
    fn check_side_effects(&self, rules: &[&PackageRule], steps: &[Step]) -> Result<(), PackageError> {
        let refused: Vec<&BString> = steps
            .iter()
            .filter(|step| step.is_removal())
            .map(|step| &step.name)
            .filter(|name| !self.unwanted.contains(name))
            .collect();
        if !self.allows_removal(rules) && !refused.is_empty() {
            return Err(PackageError::WouldRemove(
                bstr::join(", ", refused).as_bstr().to_string(),
            ));
        }

        let changes_cluster_package =
            |step: &&Step| step.kind != ChangeKind::Installed && CLUSTER_PACKAGES.iter().any(|name| step.name == *name);
        if let Some(step) = steps.iter().find(changes_cluster_package)
            && procfs::daemon_runs("pacemakerd")
        {
            return Err(PackageError::WouldRestartCluster(step.name.clone()));
        }
        Ok(())
    }
}
