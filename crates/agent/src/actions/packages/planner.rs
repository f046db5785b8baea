//! Chooses the command for several rules. It is simulated first, and refused if it would do more than the policy allows.

use bstr::{BString, ByteSlice};

use super::database::Database;
use super::demands::Demands;
use super::error::PackageError;
use super::installer::{Installer, fill};
use super::lock::LockWait;
use super::manager::Operation;
use super::plan::Step;
use super::program;
use super::rule::{Comparison, PackageRule};
use super::tool::{Request, Tool};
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

        let manager = self.database.manager;
        let installer = Installer::of(manager, &self.run.query, self.operation)?;
        let demands = Demands::of(self.run, manager);
        let mut names = Vec::new();
        for rule in &rules {
            let name = match (&installer, self.operation) {
                (Installer::BuiltIn(tool), Operation::Install) => tool.argument(self.database, rule)?,
                _ => rule.name.clone(),
            };
            if !names.contains(&name) {
                names.push(name);
            }
        }

        let prepared = match &installer {
            Installer::Policy(command) => Prepared {
                words: fill(command, &names),
                steps: None,
            },
            Installer::BuiltIn(tool) => self.resolve(*tool, &demands, &rules, &names)?,
        };
        if prepared.steps.is_none() {
            let tool = Tool::find(manager).filter(|_| !installer.is_site_script());
            demands.check(self.database, &self.estimate(tool, &rules, &names))?;
        }
        Ok(prepared)
    }

    /// Whether an installation in this run has already removed or replaced the version that a rule removes.
    fn is_obsolete(&self, rule: &PackageRule) -> bool {
        let replaces = |step: &Step| {
            step.name == rule.name
                && (step.is_removal()
                    || matches!(rule.matches_version(self.database, step.version.as_bstr()), Ok(false)))
        };
        self.operation == Operation::Remove && (self.forecast.steps.iter().any(replaces) || rule.is_met(self.database))
    }

    fn request(&self, rules: &[&PackageRule]) -> Request {
        let mut targets = rules.iter().filter_map(|rule| rule.target());
        Request {
            operation: self.operation,
            // The solver may then propose removals, which are checked afterwards.
            may_remove: self.allows_removal(rules) || !self.unwanted.is_empty(),
            may_downgrade: targets.any(|target| !matches!(target.comparison, Comparison::Gt | Comparison::Ge)),
            wants_newest: rules.iter().any(|rule| rule.wants_newest()),
            keeps_unused: false,
        }
    }

    fn allows_removal(&self, rules: &[&PackageRule]) -> bool {
        self.operation == Operation::Remove || rules.iter().all(|rule| rule.allows_removal)
    }

    /// Returns `None` if the tool cannot simulate.
    fn simulate(&mut self, tool: Tool, request: Request, names: &[BString]) -> Result<Option<Vec<Step>>, PackageError> {
        let Some(words) = tool.simulation(request, names) else {
            return Ok(None);
        };
        let output = self.lock.retry(self.run, |_| program::capture(words.clone()))?;
        tool.read_simulation(output).map(Some)
    }

    /// The likely steps of a command that cannot be simulated itself.
    fn estimate(&mut self, tool: Option<Tool>, rules: &[&PackageRule], names: &[BString]) -> Vec<Step> {
        let request = Request {
            keeps_unused: true,
            ..self.request(rules)
        };
        let steps = tool.and_then(|tool| self.simulate(tool, request, names).ok()?);
        let removed = names.iter().filter(|_| self.operation == Operation::Remove);
        steps.unwrap_or_else(|| removed.map(|name| Step::new(ChangeKind::Removed, name, b"")).collect())
    }

    fn resolve(
        &mut self,
        tool: Tool,
        demands: &Demands,
        rules: &[&PackageRule],
        names: &[BString],
    ) -> Result<Prepared, PackageError> {
        let mut request = self.request(rules);
        let mut arguments = names.to_vec();
        let mut steps = match self.simulate(tool, request, names) {
            Ok(Some(steps)) => steps,
            Ok(None) => {
                return Ok(Prepared {
                    words: tool.command(request, names),
                    steps: None,
                });
            }
            Err(error @ PackageError::Command(_)) if tool != Tool::Apt && !request.may_remove => {
                // dnf and zypper list the packages that are in the way only if they may remove them.
                request.may_remove = true;
                let steps = self.simulate(tool, request, names).ok().flatten();
                return demands.check(self.database, &steps.unwrap_or_default()).and(Err(error));
            }
            Err(error) => return Err(error),
        };

        // An unwanted package may only be recommended, or be one of several alternatives.
        while let Some(remover) = demands.remover(self.database, &steps)? {
            let exclusion = tool.exclusion(&remover.name);
            if arguments.contains(&exclusion) || rules.iter().any(|rule| rule.package() == remover.name) {
                return Err(remover.contradicted_by("install"));
            }
            arguments.insert(0, exclusion);
            steps = match self.simulate(tool, request, &arguments) {
                Err(PackageError::Command(_)) => return Err(remover.contradicted_by("install")),
                result => result?.unwrap_or_default(),
            };
        }

        if demands.check(self.database, &steps).is_err() {
            // A wanted package may be among the steps only because nothing depends on it any more.
            request.keeps_unused = true;
            steps = self.simulate(tool, request, &arguments)?.unwrap_or_default();
            // An installation that a dry run has planned may provide what the wanted package needs.
            let planned = &self.forecast.installations;
            if !planned.is_empty()
                && matches!(tool, Tool::Apt | Tool::Zypper)
                && let Ok(Some(joint)) = self.simulate_with(tool, planned, names)
            {
                steps = joint;
                steps.retain(|step| !(step.is_removal() && self.forecast.steps.contains(step)));
            }
            demands.check(self.database, &steps)?;
        }

        self.check_forecast(tool, names)?;
        self.check_side_effects(rules, &steps)?;
        request.may_remove = self.allows_removal(rules) || steps.iter().any(Step::is_removal);
        Ok(Prepared {
            words: tool.command(request, &arguments),
            steps: Some(steps),
        })
    }

    /// Simulates this change in one command with the installations of other rules.
    fn simulate_with(
        &mut self,
        tool: Tool,
        others: &[PackageRule],
        names: &[BString],
    ) -> Result<Option<Vec<Step>>, PackageError> {
        let request = Request {
            operation: Operation::Install,
            may_remove: true,
            may_downgrade: true,
            ..self.request(&[])
        };
        let others = others.iter().filter_map(|rule| tool.argument(self.database, rule).ok());
        let own = names.iter().map(|name| match self.operation {
            Operation::Install => name.clone(),
            Operation::Remove => tool.removal_argument(name),
        });
        let arguments: Vec<_> = others.chain(own).collect();
        self.simulate(tool, request, &arguments)
    }

    /// Fails if a package that a dry run would have installed by now cannot be installed together with this change.
    fn check_forecast(&mut self, tool: Tool, names: &[BString]) -> Result<(), PackageError> {
        let installations = &self.forecast.installations;
        let mut conflicts =
            |rules: &[PackageRule]| matches!(self.simulate_with(tool, rules, names), Err(PackageError::Command(_)));
        if installations.is_empty() || !conflicts(installations) {
            return Ok(());
        }
        let rule = installations.iter().find(|rule| conflicts(std::slice::from_ref(rule)));
        rule.map_or(Ok(()), |rule| Err(rule.contradicted_by("remove")))
    }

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

        let mut changed = steps.iter().filter(|step| step.kind != ChangeKind::Installed);
        if let Some(step) = changed.find(|step| CLUSTER_PACKAGES.iter().any(|name| step.name == *name))
            && procfs::daemon_runs("pacemakerd")
        {
            return Err(PackageError::WouldRestartCluster(step.name.clone()));
        }
        Ok(())
    }
}
