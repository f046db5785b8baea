//! Checks that the master still serves its clients once it has the revision itself. Some clients, the *witnesses*, make a dry run before
//! and after the run of the master.

use std::collections::BTreeMap;

use super::Rollout;
use crate::Master;
use crate::calls::{CallResult, FailureKind, Progress, Run};

pub(super) struct Witnesses<'a> {
    clients: &'a Run<'a>,
    master: &'a str,
    /// The clients that have answered before, with the copies that failed then.
    before: BTreeMap<usize, BTreeMap<String, String>>,
    /// The revision changes the master's access rules.
    has_new_rules: bool,
}

/// The copies that failed in a run, each with its cause.
fn failed_copies(result: &CallResult) -> BTreeMap<String, String> {
    result
        .report
        .iter()
        .flat_map(|report| &report.failures)
        .filter(|note| note.promise.starts_with("copy "))
        .map(|note| (note.promise.clone(), note.text.clone()))
        .collect()
}

fn rehearse(clients: &Run<'_>, hosts: &[usize]) -> BTreeMap<usize, CallResult> {
    let mut results = BTreeMap::new();
    clients.each(hosts, &|client| clients.rehearse(client), &mut |progress| {
        if let Progress::Ended(client, result) = progress {
            results.insert(client, result);
        }
    });
    results
}

impl<'a> Witnesses<'a> {
    /// Makes the dry runs before the run of the master, which is the host `master_index`. If a host is known to be `good`, it is the only
    /// witness, unless the access rules change.
    pub fn find(rollout: &'a Rollout<'a>, master: &Master, master_index: usize, good: Option<usize>) -> Self {
        let clients = rollout.batches.clients;
        let name = rollout.name(master_index);
        let rules = |number: u64| {
            let tree = master.push_log().ok()?.tree(number).ok()??;
            Some(tree.get(b"inputs/cfservd.conf")?.digest.clone())
        };
        let has_new_rules =
            rules(rollout.plan.revision_before(name).number) != rules(rollout.plan.revision_of(name).number);

        let sole_witness = if has_new_rules {
            None
        } else {
            good.map(|host| rollout.name(host))
        };
        let is_asked = |client: &usize| sole_witness.is_none_or(|witness| witness == clients.hosts[*client].name);
        let mut before = rehearse(clients, &Vec::from_iter((0..clients.hosts.len()).filter(is_asked)));
        before.retain(|_, result| result.failure.is_none());

        Witnesses {
            clients,
            master: name,
            before: before
                .iter()
                .map(|(client, result)| (*client, failed_copies(result)))
                .collect(),
            has_new_rules,
        }
    }

    /// Repeats the dry runs after the run of the master, and returns the first new failure.
    pub fn failure(&self) -> Option<(FailureKind, String)> {
        let master = self.master;
        // New access rules could lock the clients out. So they need a witness, unless the site has no clients.
        if self.before.is_empty() && self.has_new_rules && !self.clients.hosts.is_empty() {
            let text = format!("no client is responding, so the new cfservd.conf of {master} cannot be tested");
            return Some((FailureKind::Failed, text));
        }

        let witnesses: Vec<usize> = self.before.keys().copied().collect();
        rehearse(self.clients, &witnesses)
            .into_iter()
            .find_map(|(client, result)| {
                let before = self.before.get(&client)?;
                let why = failed_copies(&result)
                    .into_iter()
                    .find(|(promise, _)| !before.contains_key(promise))
                    .map(|(_, why)| dsau_base::log::clean(&why))
                    .or(result.failure.map(|(_, why)| why))?;
                let client = &self.clients.hosts[client].name;
                Some((
                    FailureKind::Failed,
                    format!("with this revision, {master} no longer serves {client}: {why}"),
                ))
            })
    }
}
