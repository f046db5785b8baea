//! Sets up the logins of clients on the route ssh, proves them, and revokes them; see cflink(8).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::net::IpAddr;
use std::process::Command;
use std::thread;
use std::time::Duration;

use super::jumps::{self, Jump};
use crate::cluster::lookup::own_cluster;
use crate::context::Environment;
use crate::error::{ClientError, WizardError};
use crate::names::{ResolvedHost, is_name};
use crate::remote::fleet::Fleet;
use crate::remote::route_steps::{self, Sshd, Survey};
use crate::site::local;
use dsau_base::hosts::HostName;
use dsau_base::sys::Paths;
use dsau_base::sys::names::is_reachable_by_others;
use dsau_fanout::ssh::known_hosts::{HostConfig, PublicKey};
use dsau_link::login;
use dsau_setup::process::run_with_input;
use dsau_transfer::keys::KeyStore;
use dsau_transfer::route::{self, Hop, LinkRecord, Route};

/// The account on each host whose only command is the relay.
pub(crate) const ACCOUNT: &str = "cflink";

/// The logins that are tried at once. A jump host drops connections from the tenth (`MaxStartups`).
const AT_ONCE: usize = 8;

/// How long cfservd may take to start the keeper.
const KEEPER_PATIENCE: Duration = Duration::from_secs(10);

/// What becomes of the keys that a link has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    Kept,
    Replaced,
}

/// The records of links, by the names of their hosts.
pub(crate) type Records = BTreeMap<String, LinkRecord>;

/// The records of those hosts that have a readable one.
pub(crate) fn records(paths: &Paths, hosts: &[String]) -> Records {
    let store = KeyStore::at(paths.ppkeys());
    hosts
        .iter()
        .filter_map(|host| Some((host.clone(), store.link(host).ok()??)))
        .collect()
}

/// Sets up the link of each client that has a survey. Its record is stored once a login with it has worked; otherwise the client gets a
/// fault.
pub(crate) fn establish(
    env: Environment<'_>,
    master: &ResolvedHost,
    fleet: &mut Fleet<'_>,
    surveys: &HashMap<String, Survey>,
    keys: Keys,
) -> Result<(), WizardError> {
    if surveys.is_empty() {
        return Ok(());
    }

    let store = KeyStore::at(env.paths.ppkeys());
    let old = records(env.paths, &store.linked_hosts().unwrap_or_default());
    let mut planner = Planner {
        env,
        sshds: HashMap::new(),
        owners: address_owners(&store, master, &old),
    };
    let mut planned = Records::new();
    let mut faults = BTreeMap::new();
    for member in fleet.succeeded() {
        let name = &member.host.name;
        let Some(survey) = surveys.get(name) else { continue };
        let reused = if keys == Keys::Kept { old.get(name) } else { None };
        match planner.plan(&member.host, survey, reused) {
            Ok(record) => drop(planned.insert(name.clone(), record)),
            Err(why) => drop(faults.insert(name.clone(), why)),
        }
    }
    let unopened = open_jumps(&mut planned);

    fleet.run_optional(
        |member| {
            let name = &member.host.name;
            match faults.get(name) {
                Some(why) => Err(ClientError::Link(why.clone())),
                None => Ok(planned
                    .get(name)
                    .map(|record| route_steps::authorize_link(name, &record.login.public_key))),
            }
        },
        |member, is_admitted| {
            if is_admitted {
                let note = member.route_note.get_or_insert_with(|| "route ssh".into());
                note.push_str(&format!(
                    "; sshd now admits {ACCOUNT}, by sshd_config.d/zz-dsau-link.conf"
                ));
            }
        },
    );

    let mut authorized = planned.clone();
    authorized.retain(|name, _| fleet.succeeded().any(|member| member.host.name == *name));
    let mut failures = prove(env.paths, &mut authorized, unopened);
    // A client that has failed gets back the key that it had, if any. Nobody has the new one, so an error here lets nobody in.
    fleet.run_optional(
        |member| {
            let name = &member.host.name;
            let key = old.get(name).map_or("", |old| &old.login.public_key);
            Ok(failures
                .contains_key(name)
                .then(|| route_steps::authorize_link(name, key)))
        },
        |_, _| {},
    );
    for member in &mut fleet.members {
        let name = &member.host.name;
        if let Some(why) = failures.remove(name) {
            member.fault = Some(ClientError::LinkLogin(why));
        } else if let Some(record) = authorized.get(name) {
            store.store_link(name, record)?;
            if record.proxy_command.as_deref().is_some_and(jumps::is_proxy_of_root) {
                let note = member.route_note.get_or_insert_with(|| "route ssh".into());
                note.push_str("; the jump host takes no key, so the link uses root's own login there");
            }
        }
    }

    // The new keys of a client that has failed are lost, so those that stay on a jump host are of no use to anybody.
    for (login, hops) in jumps::by_login(unused_jumps(env.paths, &planned)) {
        let _ = jumps::revoke(login, &hops);
    }
    Ok(())
}

/// Logs in with each record, and returns the failures by host. `unopened` has the hosts whose jump hosts have refused their keys.
///
/// A jump host may take its keys from elsewhere. So a record that fails is replaced by one with root's own login there, if that works.
fn prove(paths: &Paths, records: &mut Records, unopened: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut opened = records.clone();
    opened.retain(|name, _| !unopened.contains_key(name));
    let mut failures = check_here(paths, &opened);
    failures.extend(unopened.into_iter().filter(|(name, _)| records.contains_key(name)));

    let mut alternatives = Records::new();
    for (name, record) in records.iter().filter(|(name, _)| failures.contains_key(*name)) {
        if let Some(last) = record.jumps.last() {
            alternatives.insert(name.clone(), by_login_of_root(record, Some(&last.admin_login)));
        }
    }
    let still_failing = check_here(paths, &alternatives);
    alternatives.retain(|name, _| !still_failing.contains_key(name));
    failures.retain(|name, _| !alternatives.contains_key(name));
    records.extend(alternatives);
    failures
}

/// The record with root's own login at this jump host in the place of all its jumps.
fn by_login_of_root(record: &LinkRecord, login: Option<&String>) -> LinkRecord {
    LinkRecord {
        jumps: Vec::new(),
        proxy_command: login.map(|login| jumps::proxy_of_root(login)),
        ..record.clone()
    }
}

/// The host that has each address. The master has the empty name.
fn address_owners(store: &KeyStore, master: &ResolvedHost, links: &Records) -> HashMap<IpAddr, String> {
    let mut owners = HashMap::new();
    owners.extend(
        store
            .all_trusted()
            .into_iter()
            .flatten()
            .map(|key| (key.address, String::new())),
    );
    for named in store.all_named() {
        owners.extend(named.addresses.iter().map(|address| (*address, named.name.clone())));
    }
    owners.extend(
        links
            .iter()
            .filter_map(|(name, link)| Some((link.address?, name.clone()))),
    );
    owners.extend(master.addresses.iter().map(|address| (*address, String::new())));
    owners
}

struct Planner<'a> {
    env: Environment<'a>,
    /// The jump hosts that were asked, by their logins. `None` for one that runs no commands.
    sshds: HashMap<String, Option<Sshd>>,
    owners: HashMap<IpAddr, String>,
}

impl Planner<'_> {
    /// The record of a link as root's ssh_config describes the way to the host. The accounts on its jump hosts are not known yet.
    fn plan(&mut self, host: &ResolvedHost, survey: &Survey, old: Option<&LinkRecord>) -> Result<LinkRecord, String> {
        let config = self.env.remote.ssh_config(&host.name).ok_or("cannot read ssh_config")?;
        let chain = jumps::before(&config)?;
        for Jump { login, .. } in &chain {
            self.sshds
                .entry(login.clone())
                .or_insert_with(|| jumps::describe(login));
        }

        let first = chain.first().map_or(&config, |jump| &jump.config);
        let mut record = LinkRecord {
            login: hop(self.env.paths, &config, &survey.sshd, old.map(|old| &old.login))?,
            jumps: Vec::new(),
            proxy_command: first
                .proxy_command
                .as_ref()
                .map(|command| with_own_names(command, first)),
            address: self.claim_address(host, &config, survey),
        };

        let sshds: Option<Vec<&Sshd>> = chain.iter().map(|jump| self.sshds[&jump.login].as_ref()).collect();
        let Some(sshds) = sshds else {
            return Ok(by_login_of_root(&record, chain.last().map(|jump| &jump.login)));
        };
        for (Jump { login, config }, sshd) in chain.iter().zip(sshds) {
            let old = old.and_then(|old| old.jumps.iter().find(|jump| jump.admin_login == *login));
            record.jumps.push(Hop {
                admin_login: login.clone(),
                ..hop(self.env.paths, config, sshd, old)?
            });
        }
        Ok(record)
    }

    /// The address that stands for a host in rules and templates. It is that of its name if ssh arrives there at the same port, which a
    /// router for several hosts does not. Otherwise it is the one at which the host has taken the login. No two hosts get the same.
    fn claim_address(&mut self, host: &ResolvedHost, config: &HostConfig, survey: &Survey) -> Option<IpAddr> {
        let own = survey.destination.map(|destination| destination.ip());
        let is_translated = config.proxied
            || survey
                .destination
                .is_some_and(|destination| destination.port() != config.port);
        let mut candidates = if is_translated {
            Vec::new()
        } else {
            host.addresses.clone()
        };
        candidates.sort_by_key(|address| (Some(*address) != own, address.is_ipv6()));

        // In the master's network, a private address may be that of another machine, whose name would become an alias of this host.
        let is_unclaimed = |address: &IpAddr| {
            let is_own_name = |name: String| HostName::new(&name).is_alike(&host.name);
            host.addresses.contains(address) || self.env.names.name_of(*address).is_none_or(is_own_name)
        };
        candidates.extend(
            own.filter(|address| is_reachable_by_others(*address))
                .filter(is_unclaimed),
        );

        let address = candidates
            .into_iter()
            .find(|address| self.owners.get(address).is_none_or(|owner| *owner == host.name))?;
        self.owners.insert(address, host.name.clone());
        Some(address)
    }
}

/// The link has its own user and host alias, so these two tokens of a `ProxyCommand` get the values of root's login.
fn with_own_names(command: &str, config: &HostConfig) -> String {
    let user = config.user.as_deref().unwrap_or("root");
    let name = if config.given_name.is_empty() {
        &config.hostname
    } else {
        &config.given_name
    };
    let parts: Vec<_> = command
        .split("%%")
        .map(|part| part.replace("%r", user).replace("%n", name))
        .collect();
    parts.join("%%")
}

fn hop(paths: &Paths, config: &HostConfig, sshd: &Sshd, old: Option<&Hop>) -> Result<Hop, String> {
    let host = config.hostname.to_ascii_lowercase();
    if !is_name(host.trim_end_matches('.')) && host.parse::<IpAddr>().is_err() {
        return Err(format!(
            "ssh_config has the unusable HostName '{}'",
            dsau_base::log::clean(&host)
        ));
    }
    if sshd.host_keys.is_empty() {
        return Err(format!("cannot read the ssh host keys of {host}"));
    }

    let (private_key, public_key) = match old {
        Some(old) => (old.private_key.clone(), old.public_key.clone()),
        // In FIPS mode, this system cannot make an Ed25519 key.
        None => new_key(paths, sshd.key_type).or_else(|_| new_key(paths, "ecdsa"))?,
    };
    Ok(Hop {
        user: ACCOUNT.into(),
        host,
        port: config.port,
        host_keys: sshd.host_keys.clone(),
        private_key,
        public_key,
        admin_login: String::new(),
    })
}

/// A private and its public key.
fn new_key(paths: &Paths, kind: &str) -> Result<(String, String), String> {
    let failed = |error: std::io::Error| format!("cannot create a key: {error}");
    let private = local::tmpdir(paths).map_err(failed)?.join("link-key");
    let public = private.with_extension("pub");
    let remove = || [&private, &public].map(fs::remove_file);

    let _ = remove();
    let mut keygen = Command::new("ssh-keygen");
    let output = run_with_input(
        keygen.args(["-q", "-t", kind, "-N", "", "-C", "", "-f"]).arg(&private),
        b"",
    );
    let texts = fs::read_to_string(&private).ok().zip(fs::read_to_string(&public).ok());
    let _ = remove();

    let output = output.map_err(failed)?;
    texts
        .and_then(|(private, public)| Some((private, PublicKey::parse(&public)?.to_string())))
        .ok_or_else(|| format!("cannot create a key: {}", output.last_line()))
}

/// The jumps with this login, each with its next hop.
pub(super) fn hops_at<'a>(login: &str, records: &'a Records) -> Vec<(&'a Hop, &'a Hop)> {
    records
        .values()
        .flat_map(|record| record.jumps.iter().zip(record.hops().skip(1)))
        .filter(|(jump, _)| jump.admin_login == login)
        .collect()
}

/// Authorizes the keys on all jump hosts, with one login for each, and enters their accounts. Returns the failures by host.
fn open_jumps(planned: &mut Records) -> BTreeMap<String, String> {
    let logins: BTreeSet<String> = planned
        .values()
        .flat_map(|record| &record.jumps)
        .map(|jump| jump.admin_login.clone())
        .collect();

    let mut failures = BTreeMap::new();
    for login in logins {
        let allowed = jumps::allow(&login, &hops_at(&login, planned));
        for (name, record) in planned.iter_mut() {
            for jump in record.jumps.iter_mut().filter(|jump| jump.admin_login == login) {
                match &allowed {
                    Ok(user) => jump.user.clone_from(user),
                    Err(why) => drop(failures.insert(
                        name.clone(),
                        format!("cannot add a key on the jump host {login}: {why}"),
                    )),
                }
            }
        }
    }
    failures
}

/// Logs in once with each record. Returns the failures by host.
pub(crate) fn check_here(paths: &Paths, records: &Records) -> BTreeMap<String, String> {
    let check = |name: &String, record| Some((name.clone(), login::check(paths, name, record).err()?.to_string()));
    let mut failures = BTreeMap::new();
    for records in Vec::from_iter(records).chunks(AT_ONCE) {
        thread::scope(|scope| {
            let checks: Vec<_> = records
                .iter()
                .map(|(name, record)| scope.spawn(|| check(name, record)))
                .collect();
            failures.extend(checks.into_iter().filter_map(|check| check.join().ok().flatten()));
        });
    }
    failures
}

/// Logs in once with each record from every other node of the cluster. Returns the first failure of each host.
pub(crate) fn check_from_members(
    env: Environment<'_>,
    records: &Records,
) -> Result<BTreeMap<String, String>, WizardError> {
    let mut failures = BTreeMap::new();
    let cluster = if records.is_empty() {
        None
    } else {
        own_cluster(env.paths, env.names)?
    };
    for node in cluster.iter().flat_map(|cluster| cluster.others()) {
        let node = &node.name;
        // A node that is down is not asked again for each host.
        let mut absence: Option<String> = None;
        for records in Vec::from_iter(records).chunks(AT_ONCE) {
            let mut steps: Vec<_> = records
                .iter()
                .map(|(_, record)| route_steps::check_link(node, &serde_json::to_vec(record).unwrap_or_default()))
                .collect();
            let calls: Vec<_> = steps.iter_mut().map(|step| step.take_call()).collect();
            let mut results = if absence.is_some() {
                Vec::new()
            } else {
                env.remote.run_all(&calls)
            }
            .into_iter();

            for ((name, _), step) in records.iter().zip(steps) {
                let why = match results.next().map(|result| step.read(result)) {
                    Some(Ok(())) => continue,
                    Some(Err(ClientError::Step { why, .. })) => format!(
                        "the node {node} cannot take over its link: {}",
                        why.trim_start_matches("cflink: ")
                    ),
                    Some(Err(error)) => absence
                        .insert(format!("its link was not tried from the node {node}: {error}"))
                        .clone(),
                    None => absence.clone().unwrap_or_default(),
                };
                failures.entry((*name).clone()).or_insert(why);
            }
        }
    }
    Ok(failures)
}

/// Gives a warning to each of the `linked` clients that another node could not reach after a failover.
pub(crate) fn warn_of_members(
    env: Environment<'_>,
    fleet: &mut Fleet<'_>,
    linked: &HashMap<String, Survey>,
) -> Result<(), WizardError> {
    let mut names = fleet.succeeded_names();
    names.retain(|name| linked.contains_key(name));
    let mut failures = check_from_members(env, &records(env.paths, &names))?;
    for member in &mut fleet.members {
        member.warning = failures.remove(&member.host.name).map(ClientError::Link);
    }
    Ok(())
}

/// If one of these hosts has the route ssh, waits until the keeper has tried each link. The first runs report those that are down.
pub(crate) fn await_links(paths: &Paths, hosts: &[String]) {
    let store = KeyStore::at(paths.ppkeys());
    if hosts.iter().any(|host| store.route(host) == Route::Ssh) {
        let _ = route::link_states(paths, KEEPER_PATIENCE);
    }
}

/// The jump hosts of these records whose keys are in no stored record of the same host.
pub(super) fn unused_jumps<'a>(paths: &Paths, earlier: &'a Records) -> Vec<&'a Hop> {
    let stored = records(paths, &Vec::from_iter(earlier.keys().cloned()));
    let is_used = |name: &String, jump: &Hop| {
        stored
            .get(name)
            .is_some_and(|record| record.jumps.iter().any(|used| used.public_key == jump.public_key))
    };
    earlier
        .iter()
        .flat_map(|(name, record)| record.jumps.iter().filter(move |jump| !is_used(name, jump)))
        .collect()
}
