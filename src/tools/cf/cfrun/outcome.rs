//! The result of a push: hosts by outcome, and failed promises with their reasons, each listed once with its hosts.
//!
//! A *promise* is one rule of the policy, which a run keeps or fails to keep. A host's `number` is its index in the list of called hosts.

use std::collections::BTreeMap;

use super::calls::{CallResult, FailureKind};
use crate::tools::cf::host_list::folded;
use dsau_base::hosts::CfrunHost;
use dsau_base::text::counted;
use dsau_master::fleet::PromiseNote;

/// The summary names the hosts with a policy if there are at most this many.
const MAX_NAMED_HOSTS: usize = 5;

/// The results of all calls, by index of the host.
#[derive(Debug, Default)]
pub struct Outcome {
    done: usize,
    /// Hosts among [`Outcome::done`] that changed.
    done_changed: usize,
    /// All hosts that changed, or would.
    changed: usize,
    /// Hosts where none of the classes holds.
    not_concerned: usize,
    /// For the description of each pause: the hosts that it has kept from running, or in a dry run would keep from running.
    pauses: BTreeMap<String, Vec<usize>>,
    /// The number of hosts that a pause has kept from running; a dry run counts none.
    paused: usize,
    /// Hosts that failed or could not be reached, or whose agent could not keep promises.
    pub failed: Vec<usize>,
    /// The number of failed hosts, by kind of failure.
    kinds: BTreeMap<FailureKind, usize>,
    /// The hosts whose call failed, grouped by the error, in which [`ANY_HOST`] stands for the name of the host.
    errors: Vec<(String, Vec<usize>)>,
    /// For each host in `errors`: its original error, with its name and address.
    full_errors: BTreeMap<usize, String>,
    /// The hosts that could not keep promises. Hosts form a group if they have the same key: (count of failed promises, their notes).
    unkept: Vec<((u64, Vec<PromiseNote>), Vec<usize>)>,
    /// The hosts by the ID of the policy that they have run.
    policies: BTreeMap<String, Vec<usize>>,
}

/// Adds a host to the group with this key, or starts that group.
fn add_to_group<T: PartialEq>(groups: &mut Vec<(T, Vec<usize>)>, key: T, number: usize) {
    match groups.iter_mut().find(|(known, _)| *known == key) {
        Some((_, numbers)) => numbers.push(number),
        None => groups.push((key, vec![number])),
    }
}

impl Outcome {
    /// Counts a result; `true` if the host did what was asked.
    pub fn add(&mut self, number: usize, host: &CfrunHost, result: &CallResult) -> bool {
        let report = result.run();
        // `owed` is what earlier runs have left undone, such as a reload. It counts as failed.
        let failed = report.failed + report.owed.len() as u64;
        let has_changed = if report.dry {
            report.has_changed()
        } else {
            report.has_changed_host()
        };
        self.changed += usize::from(has_changed);
        self.note_pause(number, result);
        if let Some(ran) = result.ran.as_ref().filter(|ran| !ran.policy.is_empty()) {
            let policy = dsau_base::log::clean(&ran.policy.to_string());
            self.policies.entry(policy).or_default().push(number);
        }

        let notes = [&report.failures[..], &report.owed].concat();
        if failed > 0 || !notes.is_empty() {
            add_to_group(&mut self.unkept, (failed, notes), number);
        }
        if let Some((kind, text)) = &result.failure {
            *self.kinds.entry(*kind).or_default() += 1;
            add_to_group(&mut self.errors, without_host(text, &host.name), number);
            self.full_errors.insert(number, text.clone());
            self.failed.push(number);
            return false;
        }

        if failed > 0 {
            *self.kinds.entry(FailureKind::Failed).or_default() += 1;
            self.failed.push(number);
            return false;
        }
        if result.pause().is_some() {
            self.paused += 1
        } else if report.not_concerned {
            self.not_concerned += 1
        } else {
            self.done += 1;
            self.done_changed += usize::from(has_changed);
        }
        true
    }

    pub fn note_pause(&mut self, number: usize, result: &CallResult) {
        if let Some(pause) = result.report.as_ref().and_then(|report| report.pause.as_ref()) {
            self.pauses.entry(pause.to_string()).or_default().push(number);
        }
    }

    /// A line for each pause, with its hosts. `verb` says what has become of them.
    pub fn pauses(&self, hosts: &[&CfrunHost], verb: &str) -> Vec<String> {
        let line =
            |(pause, numbers): (&String, &Vec<usize>)| format!("cfrun: {verb} {}: {pause}", names(hosts, numbers));
        self.pauses.iter().map(line).collect()
    }

    /// A rollout checks hosts again after their first result was counted. If that check fails, this replaces the host's result by the
    /// failure.
    pub fn relapse(&mut self, number: usize, host: &CfrunHost, result: &CallResult) {
        // Take back the earlier count, and then count the new result.
        if self.failed.contains(&number) {
            self.failed.retain(|failed| *failed != number);
            self.kinds.entry(FailureKind::Failed).and_modify(|count| *count -= 1);
        } else {
            self.done = self.done.saturating_sub(1);
            self.done_changed = self.done_changed.saturating_sub(1);
        }
        self.add(number, host, result);
    }

    /// Sorts everything by host. To be called when all results are there.
    pub fn finish(&mut self) {
        self.failed.sort_unstable();
        for (_, numbers) in &mut self.errors {
            numbers.sort_unstable();
        }
        for (_, numbers) in &mut self.unkept {
            numbers.sort_unstable();
        }
        for numbers in self.policies.values_mut() {
            numbers.sort_unstable();
        }
        self.errors.sort_by_key(|(_, numbers)| numbers.first().copied());
        self.unkept.sort_by_key(|(_, numbers)| numbers.first().copied());
    }

    /// The number of hosts that have failed in this way.
    pub fn count(&self, kind: FailureKind) -> usize {
        self.kinds.get(&kind).copied().unwrap_or_default()
    }

    /// `5 hosts: 3 done (1 changed), 1 failed, 1 unreachable`. `missing` counts named hosts that are not in the file.
    pub fn summary(&self, missing: usize) -> String {
        let failed = self.count(FailureKind::Failed) + self.count(FailureKind::Outdated) + missing;
        let unreachable = self.count(FailureKind::Unreachable);
        let changed = match self.done_changed {
            0 => String::new(),
            changed => format!(" ({changed} changed)"),
        };
        let others = [(self.not_concerned, "not concerned"), (self.paused, "paused")];
        let others: String = others
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, what)| format!(", {count} {what}"))
            .collect();
        format!(
            "{} hosts: {} done{changed}, {failed} failed, {unreachable} unreachable{others}",
            self.done + failed + unreachable + self.not_concerned + self.paused,
            self.done
        )
    }

    /// `3 of 12 would change, 1 cannot say`
    pub fn preview(&self, total: usize) -> String {
        // Count the hosts that could not keep promises, but whose call has succeeded.
        let failing = self
            .unkept
            .iter()
            .flat_map(|(_, numbers)| numbers)
            .filter(|number| !self.full_errors.contains_key(number))
            .count();
        // A host cannot say what would change if its call has failed, or if it has no result at all.
        let without_result = total.saturating_sub(self.done + self.failed.len() + self.not_concerned);
        let silent = self.full_errors.len() + without_result;
        let mut text = format!("{} of {total} would change", self.changed);
        if failing > 0 {
            text += &format!(", {failing} could not keep every promise");
        }
        if silent > 0 {
            text += &format!(", {silent} cannot say");
        }
        text
    }

    /// The policies, the most frequent first: `policy 3f9a1c0b77e2 on 940 hosts, 77ab12cd90ef on web1 web2`.
    pub fn policies(&self, hosts: &[&CfrunHost]) -> Option<String> {
        let mut all: Vec<(&String, &Vec<usize>)> = self.policies.iter().collect();
        all.sort_by_key(|(_, numbers)| std::cmp::Reverse(numbers.len()));
        let shown = |(policy, numbers): &(&String, &Vec<usize>)| match numbers.len() {
            1..=MAX_NAMED_HOSTS if all.len() > 1 => {
                let names: Vec<&str> = numbers.iter().map(|number| hosts[*number].name.as_str()).collect();
                format!("{policy} on {}", names.join(" "))
            }
            count => format!("{policy} on {count} hosts"),
        };
        let parts: Vec<String> = all.iter().map(shown).collect();
        (!parts.is_empty()).then(|| format!("policy {}", parts.join(", ")))
    }

    /// Every failure with its hosts, one line each; the reasons of promises are indented below them.
    pub fn failures(&self, hosts: &[&CfrunHost]) -> Vec<String> {
        let names = |numbers: &[usize]| names(hosts, numbers);
        let error = |(text, numbers): &(String, Vec<usize>)| match numbers.as_slice() {
            [one] => format!("cfrun: {}", self.full_errors.get(one).unwrap_or(text)),
            _ => format!("cfrun: {}", text.replace(ANY_HOST, &names(numbers))),
        };
        let mut lines: Vec<String> = self.errors.iter().map(error).collect();
        for ((failed, notes), numbers) in &self.unkept {
            let colon = if notes.is_empty() { "" } else { ":" };
            lines.push(match failed {
                0 => format!("cfrun: {}{colon}", names(numbers)),
                _ => format!(
                    "cfrun: {} could not keep {}{colon}",
                    names(numbers),
                    counted(failed, "promise")
                ),
            });
            lines.extend(
                notes
                    .iter()
                    .map(|note| format!("  {}", dsau_base::log::clean(&note.to_string()))),
            );
        }
        lines
    }
}

/// Stands for the name of the host in a text that several hosts share.
const ANY_HOST: &str = "\u{0}";

/// An error without the name of its host and without its address, which differ from host to host.
fn without_host(text: &str, name: &str) -> String {
    let mut text = text.replace(name, ANY_HOST);
    // `cannot connect to HOST (10.0.0.1:5308): no answer in time`
    if let Some((start, rest)) = text.split_once(&format!("{ANY_HOST} ("))
        && let Some((address, end)) = rest.split_once(')')
        && address.parse::<std::net::SocketAddr>().is_ok()
    {
        text = format!("{start}{ANY_HOST}{end}");
    }
    text
}

/// The folded names of hosts.
pub fn names(hosts: &[&CfrunHost], numbers: &[usize]) -> String {
    let names: Vec<&str> = numbers.iter().map(|number| hosts[*number].name.as_str()).collect();
    folded(&names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_base::hosts::CfrunHosts;
    use dsau_master::fleet::RunReport;

    fn hosts(count: usize) -> CfrunHosts {
        let lines: String = (1..=count).map(|number| format!("c{number}.x.y\n")).collect();
        let mut none = |_: &std::path::Path, _| unreachable!();
        CfrunHosts::parse("cfrun.hosts".as_ref(), lines.as_bytes(), &mut none).unwrap()
    }

    fn failing(kind: FailureKind, text: &str) -> CallResult {
        CallResult {
            failure: Some((kind, text.into())),
            ..CallResult::default()
        }
    }

    #[test]
    fn every_host_is_counted_once() {
        let list = hosts(4);
        let all: Vec<&CfrunHost> = list.hosts.iter().collect();
        let mut outcome = Outcome::default();
        let broken = RunReport {
            failed: 1,
            failures: vec![PromiseNote::new("cf.main:3", "copy /a -> /b", "gone")],
            ..RunReport::default()
        };
        let unkept = || CallResult {
            report: Some(broken.clone()),
            ..CallResult::default()
        };

        assert!(outcome.add(0, all[0], &CallResult::default()));
        assert!(!outcome.add(3, all[3], &unkept()));
        assert!(!outcome.add(
            1,
            all[1],
            &failing(FailureKind::Unreachable, "No response hailing c2.x.y: why")
        ));
        assert!(!outcome.add(2, all[2], &unkept()));
        outcome.finish();
        assert_eq!(outcome.failed, [1, 2, 3]);
        assert_eq!(outcome.summary(0), "4 hosts: 1 done, 2 failed, 1 unreachable");
        assert_eq!(outcome.summary(2), "6 hosts: 1 done, 4 failed, 1 unreachable");

        assert_eq!(
            outcome.failures(&all),
            [
                "cfrun: No response hailing c2.x.y: why",
                "cfrun: c[3-4] could not keep 1 promise:",
                "  cf.main:3: copy /a -> /b: gone"
            ]
        );
    }

    #[test]
    fn equal_errors_are_told_once() {
        let list = hosts(3);
        let all: Vec<&CfrunHost> = list.hosts.iter().collect();
        let mut outcome = Outcome::default();
        for (number, host) in all.iter().enumerate() {
            let text = format!("cannot connect to {} (10.0.0.{number}:5308): no answer", host.name);
            outcome.add(number, host, &failing(FailureKind::Unreachable, &text));
        }
        outcome.finish();
        assert_eq!(outcome.failures(&all), ["cfrun: cannot connect to c[1-3]: no answer"]);
    }
}
