//! What the hosts say about their services and files, apart from any run of the agent.

use std::collections::BTreeSet;
use std::time::Duration;

use bstr::ByteSlice;

use super::Steps;
use super::push::PUSH_TIMEOUT;
use super::units::{Loss, Units, file_name};
use crate::containers::{Input, Machine};
use crate::error::TestError;
use crate::report::{Failure, last_lines};
use crate::subject::HostPlan;
use dsau_base::hosts::HostName;
use dsau_base::sys::wait;

const JOURNAL_LINES: usize = 15;
const MAX_CHANGED_FILES: usize = 10;
/// The time that services get to return, as when one waits for another host that is still booting.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(15);

/// `host.sh verify` prints this before the name of each unit that systemd rejects.
const REJECTED: &str = "cftest-rejected ";
/// The lines of systemd about an ordering cycle have one of these.
const CYCLE: [&str; 3] = ["ordering cycle", "Found dependency on", "order is cyclic"];

impl Steps<'_> {
    /// Also notes the time for [`Steps::changed_files`].
    pub(super) fn read_units(&self, machine: &Machine) -> Result<Units, TestError> {
        let output = self
            .lab
            .host_script("list the services", machine, &["units"], Input::Empty)?;
        let units = Units::parse(&output.to_str_lossy());

        let mut record = self.record.lock();
        let started = units
            .started()
            .into_iter()
            .flat_map(|unit| [unit.clone(), file_name(unit)]);
        record.started_units.extend(started);
        record.barred_units.extend(units.barred().into_iter().cloned());
        Ok(units)
    }

    /// A line for each of the first files that have changed since the last [`Steps::read_units`].
    pub(super) fn changed_files(&self, machine: &Machine) -> Result<Vec<String>, TestError> {
        let output = self
            .lab
            .host_script("list the changed files", machine, &["changed-files"], Input::Empty)?;
        Ok(output
            .lines()
            .take(MAX_CHANGED_FILES)
            .map(|path| format!("changed: {}", path.as_bstr()))
            .collect())
    }

    /// The lines of `cfagent --leftovers`.
    pub(super) fn leftovers(&self, machine: &Machine) -> Result<Vec<String>, TestError> {
        let output = self.lab.must(
            "list what was not undone",
            machine,
            &["cfagent", "--leftovers"],
            Input::Empty,
        )?;
        Ok(last_lines(&output, usize::MAX))
    }

    /// The end of the journal of a service in this boot.
    pub(super) fn journal(&self, machine: &Machine, service: &str) -> Vec<String> {
        let words = ["journal", service, &JOURNAL_LINES.to_string()];
        let output = self.lab.host_script("read the journal", machine, &words, Input::Empty);
        last_lines(&output.unwrap_or_default(), JOURNAL_LINES)
    }

    fn service_failure(&self, host: &HostPlan, machine: &Machine, service: &str, message: String) -> Failure {
        let rule = host.service_rule(service);
        Failure {
            file: rule
                .map(|pos| pos.file.to_string())
                .or_else(|| host.units.get(service).cloned()),
            line: rule.map(|pos| pos.line),
            output: self.journal(machine, service),
            ..Failure::new(message)
        }
    }

    pub(super) fn unit_failure(&self, host: &HostPlan, machine: &Machine, unit: &str, what: &str) -> Failure {
        self.service_failure(host, machine, unit, format!("{unit} {what}"))
    }

    /// Asks `cfagent --health`, which repairs nothing.
    pub(super) fn unhealthy(&self, host: &HostPlan, machine: &Machine) -> Result<Vec<Failure>, TestError> {
        let output = self.lab.exec(
            "check the services",
            machine,
            &["cfagent", "--health"],
            Input::Empty,
            PUSH_TIMEOUT,
        )?;
        let mut failures = Vec::new();
        for line in last_lines(&output.stdout, usize::MAX) {
            if let Some((service, _)) = line.strip_prefix("service ").and_then(|rest| rest.split_once(": ")) {
                failures.push(self.service_failure(host, machine, service, line.clone()));
            } else if let Some(service) = line.strip_prefix("drained: ") {
                failures.push(self.service_failure(host, machine, service, format!("service {service} stays drained")));
            }
        }

        if failures.is_empty() && !output.status.success() {
            failures.push(Failure {
                output: last_lines(&[output.stdout, output.stderr].concat(), JOURNAL_LINES),
                ..Failure::new("'cfagent --health' has failed")
            });
        }
        Ok(failures)
    }

    /// The units that systemd has restarted by itself, and does so again while they are watched. One restart is common while a host boots.
    pub(super) fn crash_loops(
        &self,
        host: &HostPlan,
        machine: &Machine,
        units: &Units,
    ) -> Result<Vec<Failure>, TestError> {
        let before = units.automatic_restarts();
        if before.is_empty() {
            return Ok(Vec::new());
        }

        let look = || {
            let units = self.read_units(machine)?;
            let mut restarts = units.automatic_restarts();
            restarts.retain(|name, count| before.get(name).is_some_and(|earlier| *count > *earlier));
            Ok(restarts
                .keys()
                .map(|unit| self.unit_failure(host, machine, unit, "keeps restarting"))
                .collect())
        };
        let is_final = |result: &Result<Vec<Failure>, TestError>| !result.as_ref().is_ok_and(Vec::is_empty);
        wait::poll(SETTLE_TIME, Duration::from_secs(1), look, is_final)
    }

    pub(super) fn warn(&self, host: &HostPlan, text: &str) {
        let name = HostName::new(&host.name).short();
        self.record.lock().warnings.insert(format!("{name}: {text}"));
    }

    /// The services that are unhealthy after an `event`, or that ran `before` it and no longer do. Other lost units get a warning.
    pub(super) fn services_lost(
        &self,
        host: &HostPlan,
        machine: &Machine,
        before: &Units,
        event: &str,
    ) -> Result<Vec<Failure>, TestError> {
        let what = format!("is down after {event}");
        let mut remarks = Vec::new();
        let look = || {
            let mut failures = self.unhealthy(host, machine)?;
            for failure in &mut failures {
                failure.message += &format!(" after {event}");
            }
            // The units of an unhealthy service would only repeat its failure.
            if failures.is_empty() {
                remarks.clear();
                for (unit, loss) in self.read_units(machine)?.lost_since(before, host) {
                    match loss {
                        Loss::Fault if before.is_daemon(unit) => {
                            failures.push(self.lost_daemon(host, machine, unit, &what))
                        }
                        Loss::Fault => failures.push(self.unit_failure(host, machine, unit, &what)),
                        Loss::Remark => remarks.push(unit),
                    }
                }
            }
            Ok(failures)
        };
        let is_final =
            |result: &Result<Vec<Failure>, TestError>| !result.as_ref().is_ok_and(|failures| !failures.is_empty());
        let failures = wait::poll(SETTLE_TIME, Duration::from_secs(1), look, is_final)?;

        for unit in remarks {
            self.warn(host, &format!("{unit} {what}"));
        }
        Ok(failures)
    }

    fn lost_daemon(&self, host: &HostPlan, machine: &Machine, unit: &str, what: &str) -> Failure {
        let hint = format!(
            "no rule names it; in services:, '{unit}' keeps it running, and '{unit} state=stopped' keeps it off"
        );
        Failure {
            hint: host.service_rule(unit).is_none().then_some(hint),
            ..self.unit_failure(host, machine, unit, what)
        }
    }

    /// Asks systemd-analyze(1) about the boot and the units of the site. A unit in use that systemd rejects is a failure, and so is an
    /// ordering cycle, for which it drops a job. All else that it says about those units gets a warning.
    pub(super) fn rejected_units(&self, host: &HostPlan, machine: &Machine) -> Result<Vec<Failure>, TestError> {
        let units = self.read_units(machine)?;
        let in_use = units.own_in_use(host);
        let of_files = host.units.keys().filter(|unit| !unit.contains("@."));
        let own: BTreeSet<_> = in_use.iter().copied().chain(of_files).map(String::as_str).collect();

        let words: Vec<_> = ["verify"].into_iter().chain(own.iter().copied()).collect();
        let output = self
            .lab
            .host_script("verify the units", machine, &words, Input::Empty)?;
        let (rejected, mut lines): (Vec<_>, Vec<_>) = last_lines(&output, usize::MAX)
            .into_iter()
            .partition(|line| line.starts_with(REJECTED));
        let mut seen = BTreeSet::new();
        lines.retain(|line| seen.insert(line.clone()));

        let mut failures = Vec::new();
        let cycle: Vec<_> = lines
            .extract_if(.., |line| CYCLE.iter().any(|words| line.contains(words)))
            .collect();
        if !cycle.is_empty() {
            let unit = own.iter().find(|unit| cycle.iter().any(|line| line.contains(**unit)));
            failures.push(Failure {
                file: unit.and_then(|unit| host.units.get(*unit)).cloned(),
                output: cycle.into_iter().take(JOURNAL_LINES).collect(),
                ..Failure::new("the units have an ordering cycle, so systemd drops a job at each boot")
            });
        }

        let is_about = |line: &str, unit: &str| line.contains(unit) || line.contains(&file_name(unit));
        for unit in rejected.iter().filter_map(|line| line.strip_prefix(REJECTED)) {
            let output: Vec<_> = lines.iter().filter(|line| is_about(line, unit)).cloned().collect();
            if !output.is_empty() && in_use.iter().any(|used| *used == unit) {
                lines.retain(|line| !output.contains(line));
                failures.push(Failure {
                    output,
                    ..self.unit_failure(host, machine, unit, "is rejected by 'systemd-analyze verify'")
                });
            }
        }
        for line in lines.iter().filter(|line| own.iter().any(|unit| is_about(line, unit))) {
            self.warn(host, line);
        }
        Ok(failures)
    }
}
