//! Calls a package manager for several rules: simulates, waits for locks, repairs what keeps it from working, and reports
//! what it changes.

use std::time::{Duration, Instant};

use bstr::{BString, ByteSlice};

use super::database::Database;
use super::error::{Output, PackageError};
use super::manager::{Installer, Manager, Operation, fill};
use super::plan::Step;
use super::program;
use super::rule::{Comparison, PackageRule};
use super::tool::{Request, Tool};
use crate::commands::label;
use crate::event::ChangeKind;
use crate::{Level, Run};
use dsau_base::sys::procfs;

/// How long all commands of a run wait for another package manager, such as unattended-upgrades.
const LOCK_WAIT: Duration = Duration::from_secs(600);
const LOCK_RETRY: Duration = Duration::from_secs(2);
/// What apt, dpkg and zypper print then. dnf and yum wait by themselves.
const LOCK_MESSAGES: [&str; 3] = [
    "Could not get lock",
    "locked by another process",
    "System management is locked",
];
/// The scripts of these packages restart or stop the daemons of a cluster.
const CLUSTER_PACKAGES: [&str; 4] = ["corosync", "corosync-qdevice", "pacemaker", "sbd"];

/// What the transactions of one run share.
#[derive(Default)]
pub(super) struct History {
    /// Packages that rules remove. An installation may replace them.
    pub unwanted: Vec<BString>,
    /// Commands that repair or refresh, each of which runs once.
    remedies: Vec<Vec<BString>>,
    reported: Vec<Step>,
    waited: Duration,
}

pub(super) struct Transaction<'a, 'r> {
    pub run: &'a mut Run<'r>,
    pub history: &'a mut History,
    pub database: &'a Database,
    pub operation: Operation,
}

/// A command, and what it would do if that is known.
struct Prepared {
    words: Vec<BString>,
    steps: Option<Vec<Step>>,
}

impl Transaction<'_, '_> {
    /// Reports what [`Transaction::apply`] would do. `None`: the command cannot be simulated.
    pub fn preview(&mut self, rules: &[&PackageRule]) -> Result<Option<Vec<Step>>, PackageError> {
        let Prepared { words, steps } = self.prepare(rules)?;
        if steps.as_ref().is_none_or(|steps| !steps.is_empty()) {
            let text = format!("execute script {}", bstr::join(" ", &words).as_bstr());
            self.run.effects.report.say(Level::Silent, text);
        }
        self.report(steps.as_deref().unwrap_or_default());
        Ok(steps)
    }

    /// Success means only that the command has succeeded.
    pub fn apply(&mut self, rules: &[&PackageRule]) -> Result<(), PackageError> {
        let tool = self.installer()?.tool(self.database.manager);
        let refresh = tool.filter(|_| self.operation == Operation::Install).map(Tool::refresh);
        if rules.iter().any(|rule| rule.wants_newest()) {
            self.try_remedy(refresh.clone())?;
        }
        loop {
            let result = self.prepare(rules).and_then(|prepared| self.execute(prepared));
            let remedy = match &result {
                _ if self.are_met(rules) => None,
                Ok(()) => refresh.clone(),
                Err(error) if error.may_be_stale() => {
                    let repair = tool.zip(error.output()).and_then(|(tool, output)| tool.remedy(output));
                    repair.or_else(|| refresh.clone())
                }
                Err(_) => None,
            };
            if !self.try_remedy(remedy)? {
                return result;
            }
        }
    }

    fn are_met(&self, rules: &[&PackageRule]) -> bool {
        let verify = |rule: &&PackageRule| rule.verify(self.database, &rule.state(self.database)?);
        rules.iter().all(|rule| verify(rule).is_ok())
    }

    fn installer(&self) -> Result<Installer, PackageError> {
        self.database.manager.installer(&self.run.query, self.operation)
    }

    /// False if there is none, or it has run before. Its own failure is reported, and the next attempt shows whether it matters.
    fn try_remedy(&mut self, remedy: Option<Vec<BString>>) -> Result<bool, PackageError> {
        let Some(words) = remedy.filter(|words| !self.history.remedies.contains(words)) else {
            return Ok(false);
        };
        self.history.remedies.push(words.clone());
        match self.execute(Prepared { words, steps: None }) {
            Err(PackageError::Command(output)) => self.run.effects.report.say(Level::Silent, output),
            other => other?,
        }
        Ok(true)
    }

    fn prepare(&mut self, rules: &[&PackageRule]) -> Result<Prepared, PackageError> {
        let installer = self.installer()?;
        let mut names = Vec::new();
        for rule in rules {
            let name = match (&installer, self.operation) {
                (Installer::BuiltIn(tool), Operation::Install) => tool.argument(self.database, rule)?,
                _ => rule.name.clone(),
            };
            if !names.contains(&name) {
                names.push(name);
            }
        }
        match installer {
            Installer::Policy(command) => Ok(Prepared {
                words: fill(&command, &names),
                steps: None,
            }),
            Installer::BuiltIn(tool) => self.simulate(tool, rules, &names),
        }
    }

    fn simulate(&mut self, tool: Tool, rules: &[&PackageRule], names: &[BString]) -> Result<Prepared, PackageError> {
        let mut targets = rules.iter().filter_map(|rule| rule.target());
        let allows_removal = self.operation == Operation::Remove || rules.iter().all(|rule| rule.allows_removal);
        let mut request = Request {
            operation: self.operation,
            // The solver may then propose removals, which are checked below.
            may_remove: allows_removal || !self.history.unwanted.is_empty(),
            may_downgrade: targets.any(|target| !matches!(target.comparison, Comparison::Gt | Comparison::Ge)),
            wants_newest: rules.iter().any(|rule| rule.wants_newest()),
        };
        let Some(simulation) = tool.simulation(request, names) else {
            let words = tool.command(request, names);
            return Ok(Prepared { words, steps: None });
        };
        let output = self.when_unlocked(|_| program::capture(simulation.clone()))?;
        let steps = tool.read_simulation(output)?;
        let removed = || steps.iter().filter(|step| step.is_removal()).map(|step| &step.name);
        let refused: Vec<&BString> = removed().filter(|name| !self.history.unwanted.contains(name)).collect();
        if !allows_removal && !refused.is_empty() {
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
        request.may_remove = allows_removal || removed().next().is_some();
        Ok(Prepared {
            words: tool.command(request, names),
            steps: Some(steps),
        })
    }

    fn execute(&mut self, Prepared { words, steps }: Prepared) -> Result<(), PackageError> {
        if steps.is_some_and(|steps| steps.is_empty()) {
            return Ok(());
        }
        let shown = BString::from(bstr::join(" ", &words));
        self.run.effects.report.inform(format_args!("Executing {shown}"));
        let mut before = None;
        let output = self.when_unlocked(|this| {
            // Taken for each attempt, so that it has what another package manager did meanwhile.
            before = this.database.snapshot();
            let report = &mut this.run.effects.report;
            let is_repeated = !this.history.waited.is_zero();
            program::run(words.clone(), &mut |line| {
                if report.shows(Level::Inform) && !line.trim().is_empty() && !(is_repeated && is_lock_message(line)) {
                    report.labelled(label(&shown), line);
                }
            })
        })?;
        if let Some((before, after)) = before.zip(self.database.snapshot()) {
            self.report(&before.changes_to(&after));
        }
        // With 100 to 103, zypper(8) recommends updates or a reboot.
        let is_advice = self.database.manager == Manager::Rpm && (100..=103).contains(&output.status);
        if output.status == 0 || (is_advice && output.program.ends_with(b"/zypper")) {
            Ok(())
        } else {
            Err(PackageError::Command(output))
        }
    }

    /// Repeats a command while another process holds a lock. A dry run does not wait.
    fn when_unlocked(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<Output, PackageError>,
    ) -> Result<Output, PackageError> {
        loop {
            let start = Instant::now();
            let output = attempt(self)?;
            if output.status == 0 || !LOCK_MESSAGES.iter().any(|text| output.contains(text)) {
                return Ok(output);
            }
            if self.run.effects.dry || self.history.waited >= LOCK_WAIT {
                return Err(PackageError::Locked(output));
            }
            if self.history.waited.is_zero() {
                self.run.effects.report.inform("Waiting for another package manager");
            }
            std::thread::sleep(LOCK_RETRY);
            self.history.waited += start.elapsed();
        }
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
            let (effects, text) = (&mut self.run.effects, text.trim_end());
            effects.say_change(format_args!("{done} {text}"), format_args!("{needed} {text}"));
            effects.changed(object, step.kind, detail);
        }
    }
}

/// Includes the lines that apt prints after it.
fn is_lock_message(line: &[u8]) -> bool {
    let after = ["Unable to acquire", "Unable to lock", "removing the lock file"];
    LOCK_MESSAGES.iter().chain(&after).any(|text| line.contains_str(text))
}
