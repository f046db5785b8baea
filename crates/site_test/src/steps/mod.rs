//! Each step of a test, and how it is judged.
//!
//! | file | owns |
//! |---|---|
//! | `push` | calling `cfrun` on the master, and reading its events |
//! | `units`, `services` | the units of a host; what the hosts say about their services |
//! | `access` | whether the master still reaches a host, and can log in |
//! | `record` | what the hosts have carried out, and so what is not tested |
//! | `hints` | the failures that the test itself may have caused |
//! | `scripts` | running the scripts of the tests |

mod access;
mod hints;
mod push;
mod record;
mod scripts;
mod services;
mod units;

use std::collections::BTreeMap;
use std::fs::File;
use std::time::Duration;

use crate::containers::{Input, Lab, Machine, failure_of, in_parallel};
use crate::error::TestError;
use crate::report::{Failure, Observer, Step};
use crate::subject::{Bundle, HostPlan, Plan};
pub(crate) use hints::explain;
use push::{Call, PUSH_TIMEOUT};
pub(crate) use record::Record;
pub(crate) use units::Units;

/// How long services get to crash after a reboot that no scripts follow.
const CRASH_TIME: Duration = Duration::from_secs(5);

/// The failures of each host that has taken a step.
pub(crate) type Findings = BTreeMap<String, Vec<Failure>>;

/// The steps for one state of a site in one lab.
pub(crate) struct Steps<'a> {
    pub lab: &'a Lab<'a>,
    pub plan: &'a Plan,
    pub bundle: &'a Bundle,
    pub record: &'a Record,
    pub observer: &'a dyn Observer,
}

fn merge(findings: &mut Findings, more: Findings) {
    for (host, failures) in more {
        findings.entry(host).or_default().extend(failures);
    }
}

/// Those of the hosts that have no failure.
pub(crate) fn passing<'h>(hosts: &[&'h HostPlan], findings: &Findings) -> Vec<&'h HostPlan> {
    let has_passed = |host: &&HostPlan| findings.get(&host.name).is_none_or(Vec::is_empty);
    hosts.iter().copied().filter(has_passed).collect()
}

impl Steps<'_> {
    fn machine(&self, host: &HostPlan) -> &Machine {
        self.lab.machine(&host.name).unwrap_or(self.lab.master())
    }

    /// Does something on all hosts at once.
    fn on_each<T: Send>(
        &self,
        hosts: &[&HostPlan],
        work: impl Fn(&HostPlan, &Machine) -> Result<T, TestError> + Sync,
    ) -> Result<BTreeMap<String, T>, TestError> {
        let results = in_parallel(hosts, |host| Ok((host.name.clone(), work(host, self.machine(host))?)))?;
        Ok(results.into_iter().collect())
    }

    /// Gives the master the site, and the hosts the tests.
    pub fn send(&self) -> Result<(), TestError> {
        const WHAT: &str = "copy the site to the master";
        let archive = File::open(&self.bundle.path).map_err(TestError::io("read", &self.bundle.path))?;
        let words = ["bash", "/opt/cftest/master.sh", "receive"];
        let output = self
            .lab
            .exec(WHAT, self.lab.master(), &words, Input::File(archive), PUSH_TIMEOUT)?;
        if !output.status.success() {
            return Err(failure_of(WHAT, &output));
        }
        self.send_tests()
    }

    fn send_tests(&self) -> Result<(), TestError> {
        let mut hosts: Vec<_> = self.plan.hosts.iter().collect();
        hosts.retain(|host| !host.prepare_scripts.is_empty() || !host.use_scripts.is_empty());
        self.on_each(&hosts, |_, machine| {
            self.lab.host_script(
                "copy the tests",
                machine,
                &["receive-tests"],
                Input::Bytes(&self.plan.tests),
            )
        })
        .map(drop)
    }

    /// Runs the scripts `prepare.sh`. What they add to the site stays for later pushes to kept hosts.
    pub fn prepare(&self, hosts: &[&HostPlan]) -> Result<Findings, TestError> {
        let findings = self.run_scripts(hosts, Step::Prepare)?;
        if hosts.iter().any(|host| !host.prepare_scripts.is_empty()) {
            let words = ["bash", "/opt/cftest/master.sh", "keep-prepared"];
            self.lab
                .must("save the prepared site", self.lab.master(), &words, Input::Empty)?;
        }
        Ok(findings)
    }

    /// One push sets each host up, and its services are healthy.
    pub fn fresh(&self, hosts: &[&HostPlan]) -> Result<Findings, TestError> {
        let mut waves = BTreeMap::<_, Vec<_>>::new();
        for host in hosts {
            // Hosts that are set up already need not wait for each other.
            let wave = if self.lab.is_reused { 0 } else { host.wave };
            waves.entry(wave).or_default().push(*host);
        }

        let mut findings = Findings::new();
        for wave in waves.values() {
            merge(&mut findings, self.call(Call::Push, wave)?.failures);
        }
        self.with_health(hosts, findings)
    }

    /// What is wrong after a push although the agent has succeeded: systemd rejects a unit, or the way in is lost.
    pub fn inspect(&self, hosts: &[&HostPlan]) -> Result<Findings, TestError> {
        let mut findings = self.on_each(hosts, |host, machine| self.rejected_units(host, machine))?;
        merge(&mut findings, self.lost_access(hosts)?);
        Ok(findings)
    }

    /// Adds the unhealthy services of the hosts that have no other failure.
    fn with_health(&self, hosts: &[&HostPlan], mut findings: Findings) -> Result<Findings, TestError> {
        let unhealthy = self.on_each(&passing(hosts, &findings), |host, machine| {
            self.unhealthy(host, machine)
        })?;
        merge(&mut findings, unhealthy);
        Ok(findings)
    }

    /// Another run changes nothing, and restarts nothing.
    pub fn second_run(&self, hosts: &[&HostPlan]) -> Result<Findings, TestError> {
        let before = self.units(hosts)?;
        let result = self.call(Call::Rerun, hosts)?;
        let mut findings = result.failures;
        merge(&mut findings, result.changes);

        let more = self.on_each(hosts, |host, machine| {
            if findings.get(&host.name).is_some_and(|failures| !failures.is_empty()) {
                return Ok((self.changed_files(machine)?, Vec::new()));
            }
            // The reboot will reset the counters of restarts.
            let units = self.read_units(machine)?;
            let loops = self.crash_loops(host, machine, &units)?;
            if !loops.is_empty() {
                return Ok((Vec::new(), loops));
            }
            let restarted = units.restarted_since(&before[&host.name]);
            let failures = restarted
                .iter()
                .map(|unit| self.unit_failure(host, machine, unit, "was restarted although nothing had changed"));
            Ok((Vec::new(), failures.collect()))
        })?;
        for (host, (changed_files, restarts)) in more {
            let failures = findings.entry(host).or_default();
            if let Some(first) = failures.first_mut().filter(|first| first.output.is_empty()) {
                first.output = changed_files;
            }
            failures.extend(restarts);
        }
        Ok(findings)
    }

    /// After a restart of its container, and before the agent has run, the services of a host are healthy, the units that were active
    /// `before` are so again, and the master reaches it.
    pub fn reboot(
        &self,
        hosts: &[&HostPlan],
        before: &BTreeMap<String, Units>,
        event: &str,
    ) -> Result<Findings, TestError> {
        self.on_each(hosts, |_, machine| self.lab.reboot(machine))?;
        let mut findings = self.on_each(hosts, |host, machine| {
            self.services_lost(host, machine, &before[&host.name], event)
        })?;
        merge(&mut findings, self.lost_access(hosts)?);
        Ok(findings)
    }

    /// The scripts of the tests succeed.
    pub fn use_services(&self, hosts: &[&HostPlan]) -> Result<Findings, TestError> {
        self.run_scripts(hosts, Step::Use)
    }

    /// When the services have run for a while, none keeps restarting, and all are still healthy. `units` is their present state.
    pub fn last_look(&self, hosts: &[&HostPlan], units: &BTreeMap<String, Units>) -> Result<Findings, TestError> {
        let loops = self.on_each(hosts, |host, machine| {
            self.crash_loops(host, machine, &units[&host.name])
        })?;
        // The scripts of a case break its service on purpose.
        if self.lab.blueprint.case.is_empty() {
            let mut findings = self.with_health(hosts, loops)?;
            let mut used = passing(hosts, &findings);
            used.retain(|host| !host.use_scripts.is_empty());
            merge(&mut findings, self.lost_access(&used)?);
            Ok(findings)
        } else {
            Ok(loops)
        }
    }

    /// Gives hosts a past: they are prepared, set up, used and rebooted.
    pub fn set_up_and_use(&self, hosts: &[&HostPlan]) -> Result<Findings, TestError> {
        let mut findings = self.prepare(hosts)?;
        merge(&mut findings, self.fresh(hosts)?);
        let set_up = passing(hosts, &findings);
        merge(&mut findings, self.lost_access(&set_up)?);
        // The reboot ends the units that the scripts have started, so those are not expected back.
        let units = self.units(&set_up)?;
        merge(&mut findings, self.use_services(&set_up)?);
        merge(&mut findings, self.reboot(&set_up, &units, "a reboot")?);
        Ok(findings)
    }

    /// The last reboot of a step, with a look for services that keep restarting after it.
    fn final_reboot(
        &self,
        hosts: &[&HostPlan],
        before: &BTreeMap<String, Units>,
        event: &str,
    ) -> Result<Findings, TestError> {
        let mut findings = self.reboot(hosts, before, event)?;
        let loops = self.on_each(&passing(hosts, &findings), |host, machine| {
            std::thread::sleep(CRASH_TIME);
            self.crash_loops(host, machine, &self.read_units(machine)?)
        })?;
        merge(&mut findings, loops);
        Ok(findings)
    }

    /// The state of the services of each host.
    pub fn units(&self, hosts: &[&HostPlan]) -> Result<BTreeMap<String, Units>, TestError> {
        self.on_each(hosts, |_, machine| self.read_units(machine))
    }

    /// A rollout of this state succeeds on hosts that have an earlier one, with the units `before`. They then take the steps of a fresh
    /// host. Also returns whether they have kept this state.
    pub fn upgrade(
        &self,
        hosts: &[&HostPlan],
        before: &BTreeMap<String, Units>,
    ) -> Result<(Findings, bool), TestError> {
        self.expect_logins(hosts);
        let findings = self.call(Call::Rollout, hosts)?.failures;
        if passing(hosts, &findings).len() < hosts.len() {
            return Ok((findings, false));
        }

        let mut findings = self.with_health(hosts, findings)?;
        let healthy = passing(hosts, &findings);
        merge(&mut findings, self.inspect(&healthy)?);
        let sound = passing(hosts, &findings);
        merge(&mut findings, self.second_run(&sound)?);

        // The commit may have stopped a unit on purpose.
        let sound = passing(hosts, &findings);
        let upgraded = self.units(&sound)?;
        for host in &sound {
            let Some(before) = before.get(&host.name) else { continue };
            for (unit, _) in upgraded[&host.name].lost_since(before, host) {
                self.warn(host, &format!("{unit} is down after the upgrade"));
            }
        }

        // The scripts come before the reboot, which would hide that a service has not loaded its new files.
        merge(&mut findings, self.run_scripts(&sound, Step::Upgrade)?);
        let used = passing(hosts, &findings);
        merge(&mut findings, self.last_look(&used, &self.units(&used)?)?);

        let sound = passing(hosts, &findings);
        self.observer.progress("upgrade: reboot");
        merge(
            &mut findings,
            self.final_reboot(&sound, &upgraded, "a reboot of the upgraded host")?,
        );
        Ok((findings, true))
    }

    /// After a rollback to this state, the hosts have its files and the services that ran `before` the upgrade, its scripts succeed,
    /// and they survive a reboot. Also returns what was not undone.
    pub fn rollback(
        &self,
        hosts: &[&HostPlan],
        before: &BTreeMap<String, Units>,
    ) -> Result<(Findings, Vec<String>), TestError> {
        let mut findings = self.call(Call::Rollback, hosts)?.failures;
        let lost = self.on_each(&passing(hosts, &findings), |host, machine| {
            self.services_lost(host, machine, &before[&host.name], "the rollback")
        })?;
        merge(&mut findings, lost);
        let running = passing(hosts, &findings);
        merge(&mut findings, self.lost_access(&running)?);
        self.send_tests()?;
        let restored = passing(hosts, &findings);
        let units = self.units(&restored)?;
        merge(&mut findings, self.run_scripts(&restored, Step::Rollback)?);

        // A daemon that was not restarted may depend on something that the rollback has removed.
        let used = passing(hosts, &findings);
        self.observer.progress("rollback: reboot");
        merge(
            &mut findings,
            self.final_reboot(&used, &units, "the rollback and a reboot")?,
        );

        let leftovers = self.on_each(hosts, |_, machine| self.leftovers(machine))?;
        let not_undone = leftovers
            .iter()
            .flat_map(|(host, lines)| lines.iter().map(move |line| format!("{host}: {line}")))
            .collect();
        Ok((findings, not_undone))
    }
}
