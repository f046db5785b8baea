//! `--check`: one line about each client: ssh, keys, policy, cfservd, connections, clock, the last run of cfagent, and the changes that a
//! run would make now. Changes nothing.

use std::collections::BTreeMap;
use std::time::SystemTime;

use dsau_base::diag::Exit;
use dsau_base::sys::Paths;
use dsau_transfer::keys::KeyStore;

use crate::clients::health::{self, ClientHealth, digest, evaluate, unreachable_client};
use crate::clients::links;
use crate::clients::logs;
use crate::cluster::lookup::{self, own_cluster};
use crate::context::Wizard;
use crate::error::{ClientError, WizardError};
use crate::names::{NameService, ResolvedHost};
use crate::remote::fleet::{self, Member};
use crate::remote::{client, logins};
use crate::role;
use crate::site::current_config::CurrentConfig;
use crate::site::package_settings::package_of;
use crate::site::staging;
use crate::this_node::ThisNode;

impl Wizard<'_> {
    /// Checks all clients. `json`: prints one object per line.
    pub fn check(&mut self, json: bool) -> Result<Exit, WizardError> {
        let (site, master) = role::require_master(self.env())?;
        logins::load_logins(self.paths, self.names, self.remote);
        logins::follow_moves(self.paths, self.remote, &site.clients);
        let is_package = package_of(self.paths, &master).is_some();
        let (own_name, others) = hosts_to_check(self.paths, self.names, &site, &master)?;
        let store = KeyStore::at(self.paths.ppkeys());
        let mut master_state = health::master_state(self.paths, &store)?;
        let this = ThisNode::new(self.host, self.paths);

        // This system runs the script directly, and the others over ssh.
        let mut results = Vec::new();
        for mut fleet in [
            fleet::named(&this, std::slice::from_ref(&own_name)),
            fleet::named(self.remote, &others),
        ] {
            let mut outputs = BTreeMap::new();
            fleet.run_and_store(
                |member| Ok(client::collect_facts(&member.host.name, &master)),
                |member, output| {
                    outputs.insert(member.host.name.clone(), output);
                },
            );
            for member in fleet.members {
                results.push((outputs.remove(&member.host.name), member));
            }
        }

        master_state.now = SystemTime::now();
        // Whether the master's cfservd is down. That is judged only on a single machine: in a cluster, the package watches cfservd.
        let is_down = site.running.is_none() && !is_package;
        let is_staged = staging::staged_master(self.paths).is_some();
        let mut link_failures = self.check_links(&others, is_package)?;

        let mut all = Vec::new();
        for (output, member) in &results {
            let name = &member.host.name;
            let mut health = match (&member.fault, output) {
                (None, Some(output)) => {
                    let addresses = if *name == own_name {
                        master.addresses.clone()
                    } else {
                        self.names.addresses(name)
                    };
                    let known = store.key_of(name, &addresses).map(|key| digest(key.pem().as_bytes()));
                    if is_staged {
                        // With staging, each host is compared with its own revision.
                        master_state.policy = health::policy_digests(self.paths, Some(name))?;
                    }
                    evaluate(name, output, &master_state, known.as_deref())
                }
                (fault, _) => unreachable_client(name, fault.as_ref()),
            };
            health.route = store.route(name);
            if let Some(why) = link_failures.remove(name) {
                health.ok = false;
                health.trouble.push(ClientError::Link(why).to_string());
            }

            // A master on a single machine is not a client, and is listed only if a rule has failed in its last run.
            let is_single_master = *name == own_name && !is_package;
            if is_single_master && health.failed.unwrap_or(0) == 0 {
                continue;
            }

            if is_down {
                health.ok = false;
                health
                    .trouble
                    .insert(0, "cfservd is not running on the master".to_string());
            }
            all.push((health, member));
        }

        let checked = all.iter_mut().map(|(health, _)| health).collect();
        health::check_connections(self.env(), checked, &master_state, is_down);

        let mut width = others.iter().map(String::len).max().unwrap_or(0);
        if is_package {
            width = width.max(own_name.len());
        }
        self.report_health(all, json, width)
    }

    /// A link that is up says nothing about the next login, so each node logs in once. Returns the first failure of each host.
    fn check_links(&self, hosts: &[String], is_package: bool) -> Result<BTreeMap<String, String>, WizardError> {
        let mut records = links::records(self.paths, hosts);
        let mut failures = links::check_here(self.paths, &records);
        if is_package {
            records.retain(|name, _| !failures.contains_key(name));
            failures.extend(links::check_from_members(self.env(), &records)?);
        }
        Ok(failures)
    }

    /// Adds the problems of log collection, and prints a line for each host with its name padded to `width`. Returns the exit status.
    fn report_health(
        &mut self,
        all: Vec<(ClientHealth, &Member)>,
        json: bool,
        width: usize,
    ) -> Result<Exit, WizardError> {
        let mut exit = Exit::Done;
        let uncollected = logs::problems(self.paths)?;
        for (mut health, member) in all {
            if let Some(problem) = uncollected.get(&health.client) {
                health.ok = false;
                health.trouble.push(format!("its logs are not collected: {problem}"));
            }

            // The status is `Unreachable` only if nothing else has failed.
            if !health.ok && exit != Exit::Failed {
                exit = match member.fault {
                    Some(ClientError::Unreachable(_)) => Exit::Unreachable,
                    _ => Exit::Failed,
                };
            }

            let line = if json {
                serde_json::to_string(&health).unwrap_or_default()
            } else {
                health.line(width)
            };
            self.dialog.line(&line)?;
        }
        Ok(exit)
    }
}

/// The name of this system, and those of the other members and the clients, each once.
pub(super) fn hosts_to_check(
    paths: &Paths,
    names: &dyn NameService,
    site: &CurrentConfig,
    master: &ResolvedHost,
) -> Result<(String, Vec<String>), WizardError> {
    let clients = site.clients.iter().filter(|name| **name != master.name).cloned();
    if package_of(paths, master).is_none() {
        let clients = clients.filter(|name| !lookup::is_own(paths, names, name));
        return Ok((master.name.clone(), clients.collect()));
    }
    let (own, mut others): (Vec<_>, Vec<_>) = lookup::member_names(paths, names)?
        .into_iter()
        .partition(|name| lookup::is_own(paths, names, name));
    let cluster = own_cluster(paths, names)?;
    others.extend(clients.filter(|name| !cluster.as_ref().is_some_and(|cluster| cluster.has(names, name))));
    Ok((own.into_iter().next().unwrap_or_else(|| master.name.clone()), others))
}
