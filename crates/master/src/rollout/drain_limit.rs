//! Keeps half of the hosts of a service with `drain=` in service.
//!
//! The master cannot know whether a call will drain its host, so every call counts as a drain. A *pool* is a set of hosts that provide one
//! service. Reports give the exact names of services, and the policy knows the rules that hosts have yet to get. Both yield pools, and a
//! host may be called only if that keeps all of its pools within the limit.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::calls::health::Availability;
use crate::calls::{CallResult, Progress, Run};
use crate::fleet::NewestReports;
use crate::staging::{Plan, Staging};
use dsau_base::text::normalized_host_name;
use dsau_policy::Membership;

/// The hosts that have or get each rule with `drain=`, by its service, its file and its class as they are written.
fn hosts_of_rules(staging: &Staging<'_>, plan: &Plan, names: &[&str]) -> BTreeMap<[String; 3], BTreeSet<usize>> {
    let mut pools = BTreeMap::<_, BTreeSet<usize>>::new();
    let mut outlines = HashMap::new();
    for (host, name) in names.iter().enumerate() {
        for number in [plan.revision_before(name).number, plan.revision_of(name).number] {
            let read = || {
                let outline = staging.outline(&staging.tree_of(number).ok()?);
                outline.has_attribute("drain").then_some(outline)
            };
            let Some(outline) = outlines.entry(number).or_insert_with(read) else {
                continue;
            };

            let name = normalized_host_name(name);
            let classes = outline.classes_with(staging.targets().registry.known_host(&name), &|_| None);
            for (rule, applies) in outline.all_rules().zip(outline.memberships_of_rules(&classes)) {
                if applies != Membership::No && rule.attrs.get("drain").is_some() {
                    let rule = [
                        rule.promiser.to_string(),
                        rule.pos.file.to_string(),
                        rule.class.text().to_string(),
                    ];
                    pools.entry(rule).or_default().insert(host);
                }
            }
        }
    }
    pools
}

/// The pools, and which of their hosts are *out* of service.
///
/// Hosts are indices into [`Run::hosts`]. The hosts of `cfrun.hosts` that the push does not call count too, and get the indices after
/// those.
#[derive(Default)]
pub(crate) struct DrainLimit {
    /// The pools by the names of services in reports.
    of_services: BTreeMap<String, BTreeSet<usize>>,
    /// The pools of the rules in the policy.
    of_rules: Vec<BTreeSet<usize>>,
    /// The hosts of each rule that names its services by a variable. The variable may be an empty list, so these hosts become a pool only
    /// when one of them reports a new service.
    of_variables: Vec<BTreeSet<usize>>,
    /// The hosts that are drained or unhealthy, or have not answered.
    out: BTreeSet<usize>,
    /// Those hosts of `out` that no call will bring back.
    absent: BTreeSet<usize>,
    /// The services for which a host still takes requests although it is out. It may be the last host of one of them.
    serving: BTreeMap<usize, BTreeSet<String>>,
}

impl DrainLimit {
    pub fn new(staging: &Staging<'_>, plan: &Plan, run: &Run<'_>) -> DrainLimit {
        let called: BTreeSet<_> = run.hosts.iter().map(|host| &host.name).collect();
        let others = run.list.hosts.iter().filter(|host| !called.contains(&host.name));
        let hosts: Vec<_> = run.hosts.iter().copied().chain(others).collect();
        let names: Vec<_> = hosts.iter().map(|host| host.name.as_str()).collect();
        let mut limit = DrainLimit::default();
        let rules = hosts_of_rules(staging, plan, &names);
        if rules.is_empty() {
            return limit;
        }

        for ([service, ..], hosts) in rules {
            if service.contains('$') {
                limit.of_variables.push(hosts);
            } else {
                limit.of_rules.push(hosts);
            }
        }

        // Without the reports, the pools of the policy remain.
        let reports = NewestReports::read(staging.master()).unwrap_or_default();
        for (host, name) in names.iter().enumerate() {
            for (service, is_drained) in reports.of(name).unwrap_or_default().drains {
                limit.of_services.entry(service.clone()).or_default().insert(host);
                if is_drained {
                    limit.out.insert(host);
                } else {
                    limit.serving.entry(host).or_default().insert(service);
                }
            }
        }
        limit.survey(&run.of_others(&hosts), run.hosts.len());
        limit
    }

    /// Asks the hosts for their health, because a host may have been drained, or its service may have crashed, since its last report. The
    /// first `called` hosts of `run` are those that the push calls.
    fn survey(&mut self, run: &Run<'_>, called: usize) {
        // Only the pools with a called host matter. A pool is sorted and called hosts have the lowest indices, so its first host tells.
        let hosts = Vec::from_iter(
            self.of_services
                .values()
                .filter(|pool| pool.first().is_some_and(|host| *host < called))
                .flatten()
                .copied()
                .collect::<BTreeSet<_>>(),
        );
        run.each(&hosts, &|host| run.health(host), &mut |progress| {
            let Progress::Ended(host, Some(health)) = progress else {
                return;
            };
            self.serving.insert(host, health.serving);
            if health.worst == Availability::InService {
                self.out.remove(&host);
                return;
            }

            self.out.insert(host);
            // The push cannot bring back a host that is absent, or that it does not call.
            if health.worst == Availability::Absent || host >= called {
                self.absent.insert(host);
            }
        });
    }

    fn pools_of(&self, host: usize) -> impl Iterator<Item = &BTreeSet<usize>> {
        self.of_rules
            .iter()
            .chain(self.of_services.values())
            .filter(move |pool| pool.contains(&host))
    }

    /// Takes the result of a call.
    pub fn note(&mut self, host: usize, result: &CallResult) {
        for service in result.report.iter().flat_map(|report| report.drains.keys()) {
            // If the service is new for this host, a rule with a variable may have named it. Such rules count as pools from here on.
            if self.of_services.entry(service.clone()).or_default().insert(host) {
                self.of_rules
                    .extend(self.of_variables.extract_if(.., |hosts| hosts.contains(&host)));
            }
        }

        // A paused host has not looked at its services.
        if result.pause().is_some() {
            return;
        }

        let is_out = result
            .report
            .as_ref()
            .map_or(result.failure.is_some(), |report| report.drained().next().is_some());
        if is_out {
            self.set_out(host);
        } else {
            self.out.remove(&host);
        }

        if let Some(report) = &result.report {
            let undrained = report.drains.iter().filter(|(_, is_drained)| !**is_drained);
            self.serving
                .insert(host, undrained.map(|(service, _)| service.clone()).collect());
        }
    }

    /// Notes that a host may not be taking requests.
    pub fn set_out(&mut self, host: usize) {
        self.serving.remove(&host);
        if self.pools_of(host).next().is_some() {
            self.out.insert(host);
        }
    }

    /// Puts the hosts first that are out of service: their calls cost nothing, and may bring them back.
    pub fn sort(&self, hosts: &mut [usize]) {
        hosts.sort_by_key(|host| !self.out.contains(host));
    }

    /// Whether `host` may be called together with the hosts in `batch`. The first host of a pool in a batch always may.
    pub fn admits(&self, host: usize, batch: &[usize]) -> bool {
        self.pools_of(host).all(|pool| {
            let called: Vec<_> = batch.iter().filter(|other| pool.contains(other)).collect();
            let newly_out = called.iter().filter(|other| !self.out.contains(other)).count();
            // Calling a host that is out takes nothing out of service. It may be back since its last report, however, so the calls are
            // still limited to half of the pool. For any other host, count all that are out or will be.
            let unavailable = if self.out.contains(&host) {
                called.len()
            } else {
                pool.intersection(&self.out).count() + newly_out
            };
            called.is_empty() || unavailable < pool.len() / 2
        })
    }

    /// Whether a host is the last of a pool of several to be in service.
    pub fn is_last(&self, host: usize) -> bool {
        self.is_last_without(host, &self.out)
    }

    /// Whether draining `service` on this host would cause an outage: the host is the last of several that provide this service. A drain
    /// may take the whole host out, so it also counts if the host is the last of any other pool.
    pub fn is_needed_for(&self, host: usize, service: &str) -> bool {
        let serves = |host: &&usize| self.serves(**host, service);
        let is_last_of = |pool: &BTreeSet<usize>| pool.len() > 1 && pool.iter().filter(serves).eq([&host]);
        self.is_last(host) || self.of_services.get(service).is_some_and(is_last_of)
    }

    /// Whether [`DrainLimit::is_needed_for`] holds for any service.
    pub fn is_needed(&self, host: usize) -> bool {
        self.is_last(host) || self.of_services.keys().any(|service| self.is_needed_for(host, service))
    }

    fn serves(&self, host: usize, service: &str) -> bool {
        !self.out.contains(&host) || self.serving.get(&host).is_some_and(|own| own.contains(service))
    }

    /// Whether a host is the last one even after all others have been called.
    pub fn stays_last(&self, host: usize) -> bool {
        !self.out.contains(&host) && self.is_last_without(host, &self.absent)
    }

    /// Whether some pool of several hosts has only `host` left when the hosts in `out` are taken away.
    fn is_last_without(&self, host: usize, out: &BTreeSet<usize>) -> bool {
        self.pools_of(host)
            .any(|pool| pool.len() > 1 && pool.difference(out).eq([&host]))
    }

    /// The fewest batches that the hosts in pools need.
    pub fn batch_count(&self, hosts: &[usize]) -> usize {
        let count = |pool: &BTreeSet<usize>| {
            hosts
                .iter()
                .filter(|host| pool.contains(host))
                .count()
                .div_ceil((pool.len() / 2).max(1))
        };
        self.of_rules
            .iter()
            .chain(self.of_services.values())
            .map(count)
            .max()
            .unwrap_or(0)
    }

    /// Takes as many hosts out of `rest` as may be called together.
    pub fn next_batch(&self, rest: &mut Vec<usize>) -> Vec<usize> {
        self.sort(rest);
        let mut batch = Vec::new();
        for host in std::mem::take(rest) {
            if self.admits(host, &batch) {
                batch.push(host);
            } else {
                rest.push(host);
            }
        }
        batch
    }

    /// Calls all hosts, in as few batches as the limit allows.
    pub fn call_all(
        mut self,
        run: &Run<'_>,
        call: &(dyn Fn(usize) -> CallResult + Sync),
        observe: &mut dyn FnMut(Progress<CallResult>),
    ) {
        let mut rest = Vec::from_iter(0..run.hosts.len());
        while !rest.is_empty() {
            let batch = self.next_batch(&mut rest);
            self.warn_of_last(run, &batch);
            run.each(&batch, call, &mut |progress| {
                if let Progress::Ended(host, result) = &progress {
                    self.note(*host, result);
                }
                observe(progress);
            });
        }
    }

    pub fn warn_of_last(&self, run: &Run<'_>, batch: &[usize]) {
        for host in batch.iter().copied().filter(|host| self.is_needed(*host)) {
            (run.note)(
                run.hosts[host],
                "warning: it may be drained now, and the other hosts of its service are drained or do not answer",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(pools: &[&[usize]], out: &[usize]) -> DrainLimit {
        DrainLimit {
            of_rules: pools.iter().map(|pool| pool.iter().copied().collect()).collect(),
            out: out.iter().copied().collect(),
            ..DrainLimit::default()
        }
    }

    /// The batches of five hosts, of which those that are out stay so.
    fn batches(pools: &[&[usize]], out: &[usize]) -> String {
        let limit = limit(pools, out);
        let mut rest = Vec::from_iter(0..5);
        let mut batches = Vec::new();
        while !rest.is_empty() {
            batches.push(
                limit
                    .next_batch(&mut rest)
                    .iter()
                    .map(usize::to_string)
                    .collect::<String>(),
            );
        }
        batches.join(" ")
    }

    #[test]
    fn half_of_each_pool_stays_in_service() {
        assert_eq!(batches(&[], &[]), "01234");
        assert_eq!(batches(&[&[0, 1, 2, 3, 4]], &[]), "01 23 4");
        assert_eq!(batches(&[&[0, 1], &[2, 3], &[4]], &[]), "024 13");
        assert_eq!(batches(&[&[0, 1], &[0, 1, 2, 3]], &[]), "024 13");
    }

    #[test]
    fn rule_with_a_variable_counts_once_a_host_has_its_service() {
        let mut limit = DrainLimit {
            of_variables: vec![[0, 1, 2].into()],
            ..DrainLimit::default()
        };
        assert!(limit.admits(2, &[1]));
        let mut result = CallResult::default();
        result
            .report
            .get_or_insert_default()
            .set_drains([("shop".into(), false)]);
        limit.note(0, &result);
        assert!(!limit.admits(2, &[1]));
    }

    #[test]
    fn host_that_is_out_is_needed_for_its_other_service() {
        let mut limit = DrainLimit::default();
        for (host, is_blog_drained) in [(0, false), (1, true)] {
            let mut result = CallResult::default();
            let drains = [("shop".into(), true), ("blog".into(), is_blog_drained)];
            result.report.get_or_insert_default().set_drains(drains);
            limit.note(host, &result);
        }
        assert!(limit.is_needed_for(0, "blog"));
        assert!(!limit.is_needed_for(0, "shop"));
        assert!(!limit.is_needed(1));
    }

    #[test]
    fn drained_hosts_count_and_go_first() {
        assert_eq!(batches(&[&[0, 1, 2, 3]], &[3]), "304 1 2");
        assert_eq!(batches(&[&[0, 1, 2, 9]], &[9]), "034 1 2");
        assert_eq!(batches(&[&[0, 1]], &[0, 1]), "0234 1");
        assert_eq!(batches(&[&[0, 1]], &[1]), "1234 0");
        assert_eq!(
            [0, 1, 2].map(|host| limit(&[&[0, 1], &[2]], &[1]).is_last(host)),
            [true, false, false]
        );
    }
}
