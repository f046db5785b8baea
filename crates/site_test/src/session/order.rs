//! The order of the steps, and which hosts take each.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

use super::options::Session;
use crate::containers::Images;
use crate::error::TestError;
use crate::report::{HostReport, Outcome, Step, StepReport, TestReport};
use crate::steps::{Findings, Record, Steps, explain, passing};
use crate::subject::{Bundle, HostPlan, Plan, Selection, SiteTree, check_out, folded_paths, select};
use dsau_base::hosts::HostName;

/// A site, or the site of a case, with what is needed to try it.
pub(super) struct Test<'a> {
    session: &'a Session<'a>,
    tree: &'a SiteTree,
    scratch: &'a Path,
    report: TestReport,
    /// The encrypted files whose stand-ins are random.
    random_secrets: BTreeSet<String>,
}

impl<'a> Test<'a> {
    /// `scratch` is a directory for temporary files.
    pub fn new(session: &'a Session<'a>, tree: &'a SiteTree, scratch: &'a Path, case: Option<String>) -> Self {
        Test {
            session,
            tree,
            scratch,
            random_secrets: BTreeSet::new(),
            report: TestReport {
                case,
                ..TestReport::default()
            },
        }
    }

    pub fn run(mut self, images: &mut Images<'_>) -> Result<TestReport, TestError> {
        let Session { options, observer, .. } = *self.session;
        self.tree.check_names()?;
        let earlier = self.earlier_site()?;

        let selection = select(self.tree, &options.hosts, earlier.as_ref())?;
        if selection.hosts.is_empty() {
            let since = options.since.as_deref().unwrap_or_default();
            observer.note(&if selection.has_changes() {
                format!("no host was tried: since {since}, only the master gets something else")
            } else {
                format!("nothing differs for any host since {since}")
            });
            self.report.untested.extend(selection.untested(self.tree, &|_| false));
            return Ok(self.report);
        }

        let plan = self.plan(self.tree, &selection.hosts, &selection)?;
        let record = Record::default();
        let set_up = self.try_fresh_hosts(&plan, &selection, &record, images)?;
        if let Some(earlier) = &earlier {
            if options.fail_fast && self.report.has_failed() {
                self.report.untested.push("the upgrade: a fresh host has failed".into());
            } else {
                self.try_upgrade(earlier, &plan, &selection, &record, images)?;
            }
        }
        self.conclude(&plan, &selection, &record, &set_up);
        Ok(self.report)
    }

    fn plan(&self, tree: &SiteTree, hosts: &[String], selection: &Selection) -> Result<Plan, TestError> {
        let mut plan = Plan::new(tree, hosts, self.session.options.image.as_deref())?;
        if selection.is_master_extra {
            plan.drop_scripts(&tree.master);
        }
        Ok(plan)
    }

    /// Completes the report with what was tried and what was not, and with hints.
    fn conclude(&mut self, plan: &Plan, selection: &Selection, record: &Record, set_up: &[&HostPlan]) {
        let tree = self.tree;
        let report = &mut self.report;
        let observations = record.lock();
        let host_count = if tree.is_for_role { 1 } else { tree.hosts().len() };
        let (tried, untested) = observations.conclude(plan, set_up, host_count);
        report.tried = Some(tried);
        report.warnings.extend(observations.warnings.iter().cloned());
        report.untested.extend(untested);
        report
            .untested
            .extend(selection.untested(tree, &|host| plan.host(host).is_some()));

        let mut all_secrets = BTreeSet::<&String>::new();
        for row in &mut report.hosts {
            let of_host = plan
                .host(&row.host)
                .map(|host| host.secrets.intersection(&self.random_secrets));
            let secrets: Vec<_> = of_host.into_iter().flatten().collect();
            for step in &mut row.steps {
                let Outcome::Failed(failures) = &mut step.outcome else {
                    continue;
                };
                for failure in failures {
                    explain(failure, &secrets);
                }
            }
            all_secrets.extend(secrets);
        }
        if !all_secrets.is_empty() {
            let files = folded_paths(all_secrets);
            report.untested.push(format!("{files}: the stand-in is random text"));
        }
    }

    /// The site at the commit of `--since`. `None` without that option, or if that commit had no site.
    fn earlier_site(&mut self) -> Result<Option<SiteTree>, TestError> {
        let Some(revision) = &self.session.options.since else {
            return Ok(None);
        };
        let dir = check_out(&self.tree.files.dir, revision, &self.scratch.join("earlier"))?;
        if !SiteTree::is_at(&dir) {
            self.report
                .untested
                .push(format!("the upgrade: {revision} has no site"));
            return Ok(None);
        }
        self.of_earlier_commit(SiteTree::read(&dir))
    }

    /// The present commit may be the repair of an error in the earlier one, so such an error only leaves the upgrade untested.
    fn of_earlier_commit<T>(&mut self, result: Result<T, TestError>) -> Result<Option<T>, TestError> {
        match result {
            Err(TestError::Site { message, .. }) => {
                self.report
                    .untested
                    .push(format!("the upgrade: in the earlier commit, {message}"));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn progress(&self, activity: &str) {
        let text = self.report.case.as_ref().map(|case| format!("{case}: {activity}"));
        self.session.observer.progress(text.as_deref().unwrap_or(activity));
    }

    fn bundle(&self, name: &str, tree: &SiteTree, plan: &Plan) -> Result<Bundle, TestError> {
        let Session { engine, observer, .. } = *self.session;
        Bundle::write(self.scratch.join(name), tree, self.tree, plan, engine.cache(), observer)
    }

    /// Takes a step with the hosts that may, and notes the outcome of each host of the plan. `skip` gives the reason why a host may not.
    fn take(
        &mut self,
        step: Step,
        hosts: &[&HostPlan],
        skip: &dyn Fn(&HostPlan) -> Option<String>,
        work: impl FnOnce(&[&HostPlan]) -> Result<Findings, TestError>,
    ) -> Result<Findings, TestError> {
        let start = Instant::now();
        let taking: Vec<_> = hosts.iter().copied().filter(|host| skip(host).is_none()).collect();
        if !taking.is_empty() && step != Step::Prepare {
            let names: Vec<_> = taking.iter().map(|host| HostName::new(&host.name).short()).collect();
            self.progress(&format!("{}: {}", step.name(), names.join(", ")));
        }
        let findings = work(&taking)?;

        for host in hosts {
            let outcome = match (skip(host), findings.get(&host.name)) {
                (Some(reason), _) => Outcome::Skipped(reason),
                (None, Some(failures)) => Outcome::of(failures.clone()),
                (None, None) => Outcome::Skipped("another host has failed first".into()),
            };
            if step != Step::Prepare || outcome != Outcome::Held {
                self.row(&host.name).steps.push(StepReport {
                    step,
                    outcome,
                    duration: start.elapsed(),
                });
            }
        }
        Ok(findings)
    }

    /// Fails a step that is in the report already.
    fn add_failures(&mut self, step: Step, findings: Findings) {
        for (host, mut failures) in findings.into_iter().filter(|(_, failures)| !failures.is_empty()) {
            let Some(report) = self.row(&host).steps.iter_mut().find(|report| report.step == step) else {
                continue;
            };
            if let Outcome::Failed(earlier) = &mut report.outcome {
                failures.splice(..0, earlier.drain(..));
            }
            report.outcome = Outcome::Failed(failures);
        }
    }

    fn row(&mut self, host: &str) -> &mut HostReport {
        let rows = &mut self.report.hosts;
        let position = rows.iter().position(|row| row.host == host).unwrap_or_else(|| {
            rows.push(HostReport {
                host: host.into(),
                steps: Vec::new(),
            });
            rows.len() - 1
        });
        &mut rows[position]
    }

    /// Returns the hosts that the first push has set up.
    fn try_fresh_hosts<'p>(
        &mut self,
        plan: &'p Plan,
        selection: &Selection,
        record: &Record,
        images: &mut Images<'_>,
    ) -> Result<Vec<&'p HostPlan>, TestError> {
        let bundle = self.bundle("present.tar", self.tree, plan)?;
        self.random_secrets.clone_from(&bundle.random_secrets);
        self.report
            .untested
            .extend(plan.untested.iter().chain(&bundle.untested).cloned());
        let lab = self
            .session
            .open_lab(&[(self.tree, plan)], self.report.case.as_deref(), false, images)?;
        let steps = Steps {
            lab: &lab,
            plan,
            bundle: &bundle,
            record,
            observer: self.session.observer,
        };
        let hosts: Vec<_> = plan.hosts.iter().collect();
        for host in &hosts {
            self.row(&host.name);
        }

        steps.send()?;
        let mut prepared = Findings::new();
        if !lab.is_reused {
            prepared = self.take(Step::Prepare, &hosts, &|_| None, |hosts| steps.prepare(hosts))?;
        }
        if self.session.options.keep {
            let is_prepared = prepared.values().all(Vec::is_empty);
            lab.keep(self.session.subject.dir(), false, is_prepared)?;
        }

        if lab.is_reused {
            self.report
                .untested
                .push("a fresh host and a reboot: the hosts were kept from an earlier call".into());
        }

        // The scripts of the others rely on the master as it is, so it comes last unless the site names it.
        let (last, first): (Vec<_>, Vec<_>) = hosts
            .iter()
            .partition(|host| selection.is_master_extra && host.name == self.tree.master);
        let mut set_up = self.take_steps(&steps, &first, &prepared)?;
        set_up.extend(self.take_steps(&steps, &last, &prepared)?);
        self.report.refused.extend(lab.refused());
        Ok(set_up)
    }

    /// Takes prepared hosts from their first push to their use. Returns those that this push has set up.
    fn take_steps<'p>(
        &mut self,
        steps: &Steps<'_>,
        hosts: &[&'p HostPlan],
        prepared: &Findings,
    ) -> Result<Vec<&'p HostPlan>, TestError> {
        let first = if steps.lab.is_reused { Step::Push } else { Step::Fresh };
        let unprepared = |host: &HostPlan| has_failed(prepared, host).then(|| "prepare.sh has failed".into());
        let pushed = self.take(first, hosts, &unprepared, |hosts| steps.fresh(hosts))?;

        let is_set_up = |host: &HostPlan| pushed.get(&host.name).is_some_and(Vec::is_empty);
        let not_set_up = |host: &HostPlan| (!is_set_up(host)).then(|| "the host is not set up".into());
        let set_up: Vec<_> = hosts.iter().copied().filter(|host| is_set_up(host)).collect();
        self.add_failures(first, steps.inspect(&set_up)?);
        let rerun = self.take(Step::SecondRun, hosts, &not_set_up, |hosts| steps.second_run(hosts))?;

        let mut rebooted = Findings::new();
        if !steps.lab.is_reused {
            rebooted = self.take(Step::Reboot, hosts, &not_set_up, |hosts| {
                steps.reboot(hosts, &steps.units(hosts)?, "the reboot")
            })?;
        }

        let up = passing(&set_up, &rebooted);
        let used = self.use_services(steps, hosts, &up)?;

        // On a host that has failed already, the last look would only repeat that failure.
        let units = steps.units(&set_up)?;
        let sound = passing(&passing(&up, &rerun), &used);
        self.add_failures(Step::Use, steps.last_look(&sound, &units)?);
        for (host, units) in &units {
            let lines = units.failed().into_iter().map(|unit| format!("{host}: {unit}"));
            self.report.failed_units.extend(lines);
        }
        steps.survey(hosts)?;
        Ok(set_up)
    }

    /// Runs the scripts of each host that is `up`, if the hosts that it names are too. Otherwise their failure would hide the real one.
    fn use_services(
        &mut self,
        steps: &Steps<'_>,
        hosts: &[&HostPlan],
        up: &[&HostPlan],
    ) -> Result<Findings, TestError> {
        let is_up = |host: &HostPlan| up.iter().any(|other| other.name == host.name);
        let missing_host = |host: &HostPlan| {
            let other = host
                .named
                .iter()
                .filter_map(|name| steps.plan.host(name))
                .find(|other| !is_up(other))?;
            Some(format!("it names {}, which has failed", other.name))
        };
        for host in up.iter().filter(|host| !host.use_scripts.is_empty()) {
            let text = missing_host(host).map(|reason| format!("the scripts of {}: {reason}", host.name));
            self.report.untested.extend(text);
        }
        let unusable = |host: &HostPlan| match host.use_scripts[..] {
            [] => Some("it has no scripts".into()),
            _ if !is_up(host) => Some("an earlier step has failed".into()),
            _ => missing_host(host),
        };
        self.take(Step::Use, hosts, &unusable, |hosts| steps.use_services(hosts))
    }

    /// Sets hosts up with the earlier commit, rolls the present state out, and takes it back.
    fn try_upgrade(
        &mut self,
        earlier: &SiteTree,
        fresh_plan: &Plan,
        selection: &Selection,
        record: &Record,
        images: &mut Images<'_>,
    ) -> Result<(), TestError> {
        let skips_master = selection.is_master_extra && fresh_plan.hosts.len() > 1;
        if skips_master {
            self.report
                .untested
                .push("the upgrade of the master: name it to try that".into());
        }
        let among = |tree: &SiteTree, plans: &[&Plan]| {
            let mut hosts = tree.hosts();
            hosts.retain(|host| plans.iter().any(|plan| plan.host(host).is_some()));
            hosts.retain(|host| !skips_master || *host != tree.master);
            hosts
        };
        let earlier_plan = self.plan(earlier, &among(earlier, &[fresh_plan]), selection);
        let Some(earlier_plan) = self.of_earlier_commit(earlier_plan)? else {
            return Ok(());
        };
        let plan = self.plan(self.tree, &among(self.tree, &[fresh_plan, &earlier_plan]), selection)?;
        if earlier_plan.hosts.is_empty() {
            self.report
                .untested
                .push("the upgrade: all tested hosts are new".into());
            return Ok(());
        }

        let earlier_bundle = self.bundle("earlier.tar", earlier, &earlier_plan);
        let Some(earlier_bundle) = self.of_earlier_commit(earlier_bundle)? else {
            return Ok(());
        };
        let bundle = self.bundle("present.tar", self.tree, &plan)?;
        let lab = self.session.open_lab(
            &[(self.tree, &plan), (earlier, &earlier_plan)],
            self.report.case.as_deref(),
            true,
            images,
        )?;
        if self.session.options.keep {
            lab.keep(self.session.subject.dir(), true, false)?;
        }
        let before = Steps {
            lab: &lab,
            plan: &earlier_plan,
            bundle: &earlier_bundle,
            record: &Record::default(),
            observer: self.session.observer,
        };
        let after = Steps {
            lab: &lab,
            plan: &plan,
            bundle: &bundle,
            record,
            observer: self.session.observer,
        };

        // If the earlier commit fails, the present one may be its repair. So the upgrade is still tried, but there is no way back to judge.
        self.progress("setting up the earlier commit");
        let mut earlier_hosts: Vec<_> = earlier_plan.hosts.iter().collect();
        before.send()?;
        let set_up = before.set_up_and_use(&earlier_hosts)?;
        let units = before.units(&earlier_hosts)?;
        let earlier_failure = |host: &HostPlan| {
            let failure = set_up.get(&host.name)?.first()?;
            Some(format!("the earlier commit fails: {}", failure.title()))
        };

        after.send()?;
        let hosts: Vec<_> = plan.hosts.iter().collect();
        let new_hosts: Vec<_> = hosts
            .iter()
            .copied()
            .filter(|host| earlier_plan.host(&host.name).is_none())
            .collect();
        let prepared = after.prepare(&new_hosts)?;
        let mut is_upgraded = false;
        self.take(Step::Upgrade, &hosts, &|_| None, |hosts| {
            let (findings, is_kept) = after.upgrade(hosts, &units)?;
            is_upgraded = is_kept;
            Ok(findings)
        })?;

        self.add_failures(Step::Upgrade, prepared);
        if is_upgraded {
            for (host, units) in after.units(&hosts)? {
                let mut lines: Vec<_> = units.failed().iter().map(|unit| format!("{host}: {unit}")).collect();
                lines.retain(|line| !self.report.failed_units.contains(line));
                self.report.failed_units.extend(lines);
            }
        }

        earlier_hosts.retain(|host| plan.host(&host.name).is_some());
        for host in &earlier_hosts {
            let reason = earlier_failure(host).map(|reason| format!("the rollback of {}: {reason}", host.name));
            self.report.untested.extend(reason);
        }
        let no_way_back = |host: &HostPlan| {
            if is_upgraded {
                earlier_failure(host)
            } else {
                Some("the rollout has stopped".into())
            }
        };
        let mut not_undone = Vec::new();
        self.take(Step::Rollback, &earlier_hosts, &no_way_back, |hosts| {
            let (findings, lines) = before.rollback(hosts, &units)?;
            not_undone = lines;
            Ok(findings)
        })?;
        self.report.not_undone = not_undone;
        self.report.refused.extend(lab.refused());
        Ok(())
    }
}

fn has_failed(findings: &Findings, host: &HostPlan) -> bool {
    findings.get(&host.name).is_some_and(|failures| !failures.is_empty())
}
