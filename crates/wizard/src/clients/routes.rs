//! Chooses the route of each client, and the address at which it reaches the master; see csync_wizard(1), "Routes".

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::thread;

use super::{identity, links, managed_jumps};
use crate::context::{Environment, Options};
use crate::error::{ClientError, WizardError};
use crate::names::ResolvedHost;
use crate::remote::client::{Contact, Way};
use crate::remote::fleet::{Fleet, Member};
use crate::remote::route_steps::{self, MasterProbe, Search, Survey};
use crate::site::trust;
use dsau_base::hosts::CfrunHosts;
use dsau_base::sys::names::is_reachable_by_others;
use dsau_link::probe::{self, Responder};
use dsau_transfer::keys::{KeyStore, PublicKey};
use dsau_transfer::route::Route;
use dsau_transfer::sync;
use dsau_transfer::tls::Identity;

/// The clients whose ports are tried at once.
const AT_ONCE: usize = 128;

/// The master of a run.
pub(crate) struct MasterSide<'a> {
    pub host: &'a ResolvedHost,
    pub key: &'a PublicKey,
    pub is_package: bool,
    /// The clients that it had before the run.
    pub clients: &'a [String],
}

/// What a client is to be told: the master with the address for this client first, and how to find it.
pub(crate) type Directions = (ResolvedHost, Contact);

/// Decides the route of each client, and sets up the links of those on the route ssh. A client for which that fails gets a fault.
pub(crate) fn choose(
    env: Environment<'_>,
    options: &Options,
    master: &MasterSide<'_>,
    fleet: &mut Fleet<'_>,
) -> Result<HashMap<String, Directions>, WizardError> {
    let mut surveys = HashMap::new();
    fleet.run_and_store(
        |member| Ok(route_steps::survey(&member.host.name)),
        |member, survey| drop(surveys.insert(member.host.name.clone(), survey)),
    );
    identity::refuse_other_machines(env, fleet, &surveys);

    let store = KeyStore::at(env.paths.ppkeys());
    let mut chooser = Chooser {
        env,
        options,
        master,
        is_roaming: trust::is_roaming(env.paths),
        store,
        surveys,
        probes: HashMap::new(),
        reached: Vec::new(),
    };
    chooser.probe(fleet)?;

    let clients = [master.clients, &fleet.succeeded_names()].concat();
    let mut directions = HashMap::new();
    let mut linked = HashMap::new();
    let mut given = HashSet::new();
    for member in fleet.members.iter_mut().filter(|member| member.fault.is_none()) {
        let name = member.host.name.clone();
        match chooser.decide(member, &clients, &given) {
            Ok(Route::Direct) => {
                given.extend(&member.host.addresses);
                directions.insert(name, chooser.direct(member));
            }
            Ok(Route::Ssh) => {
                let contact = Contact {
                    way: Way::Link,
                    is_named: true,
                    source: None,
                };
                linked.insert(name.clone(), chooser.survey(member).clone());
                directions.insert(name, (master.host.clone(), contact));
            }
            Err(fault) => member.fault = Some(fault),
        }
    }

    links::establish(env, master.host, fleet, &linked, links::Keys::Kept)?;
    managed_jumps::move_keys(env, &clients, &fleet.succeeded_names(), &chooser.surveys)?;
    if master.is_package {
        links::warn_of_members(env, fleet, &linked)?;
    }
    Ok(directions)
}

struct Chooser<'a> {
    env: Environment<'a>,
    options: &'a Options,
    master: &'a MasterSide<'a>,
    store: KeyStore,
    is_roaming: bool,
    surveys: HashMap<String, Survey>,
    probes: HashMap<String, MasterProbe>,
    /// The clients that have proved their keys at their ports.
    reached: Vec<String>,
}

impl Chooser<'_> {
    fn survey(&self, member: &Member) -> &Survey {
        // Each client without a fault has been surveyed.
        &self.surveys[&member.host.name]
    }

    /// The route that no test can change: that of the option, or the one that the client has.
    fn given_route(&self, member: &Member) -> Option<Route> {
        let name = &member.host.name;
        let has_key = || member.was_managed && self.store.key_of(name, &member.host.addresses).is_some();
        if self.options.route.is_some() {
            self.options.route
        } else if self.store.route(name) == Route::Ssh {
            Some(Route::Ssh)
        } else if has_key() {
            Some(Route::Direct)
        } else if self.survey(member).is_linked {
            // The keys of the master were lost, and only the host still knows its route.
            Some(Route::Ssh)
        } else {
            None
        }
    }

    /// Has each client that may get the route direct look for the master, and tries the ports of those whose route is open.
    fn probe(&mut self, fleet: &mut Fleet<'_>) -> Result<(), WizardError> {
        let is_probed = |member: &Member| {
            self.survey(member).has_port
                && !member.host.addresses.is_empty()
                && self.given_route(member) != Some(Route::Ssh)
        };
        if !fleet.succeeded().any(is_probed) {
            return Ok(());
        }

        let identity = Identity::new(&self.store.load_local()?)
            .map_err(std::io::Error::other)
            .map_err(WizardError::io("cannot use the key of this system"))?;
        let responder = Responder::bind(sync::port()).map(|listener| Responder::start(listener, identity.clone()));
        let is_open = |member: &Member| is_probed(member) && self.given_route(member).is_none();
        let mut probes = HashMap::new();
        fleet.run_optional(
            |member| {
                let step = || route_steps::probe_master(&member.host.name, &self.search(member), is_open(member));
                Ok(is_probed(member).then(step))
            },
            |member, probe| drop(probes.insert(member.host.name.clone(), probe)),
        );
        drop(responder);

        let called: Vec<_> = fleet
            .succeeded()
            .filter(|member| is_open(member))
            .filter_map(|member| Some((&member.host, probes.get(&member.host.name)?)))
            .filter(|(_, probe)| probe.answer.is_some())
            .collect();
        let bind = CfrunHosts::read(&self.env.paths.cfrun_hosts())
            .ok()
            .and_then(|list| list.bind_to);
        let reached = called
            .chunks(AT_ONCE)
            .flat_map(|hosts| answering(&identity, hosts, bind))
            .collect();
        fleet.run_optional(
            |member| Ok(is_open(member).then(|| route_steps::stop_answering(&member.host.name))),
            |_, ()| {},
        );

        self.probes = probes;
        self.reached = reached;
        Ok(())
    }

    /// All nodes of a cluster answer with the key of the master, so for a package only its own address and its name count.
    fn search(&self, member: &Member) -> Search<'_> {
        let mut others = self.by_preference(member).addresses;
        if self.master.is_package {
            others.truncate(1);
        } else {
            others.extend(self.survey(member).source);
            others.extend(self.env.names.interfaces());
        }
        Search {
            name: &self.master.host.name,
            key: self.master.key,
            only: self.options.master_address,
            others,
        }
    }

    /// The master with the most likely address first: that of its package, or the one from which it reaches the client.
    fn by_preference(&self, member: &Member) -> ResolvedHost {
        if self.master.is_package {
            self.master.host.clone()
        } else {
            self.master.host.seen_from(&member.host, self.env.names)
        }
    }

    /// Why the route direct does not work for a client whose route is open.
    fn obstacle(&self, member: &Member) -> Option<String> {
        let name = &member.host.name;
        let port = sync::port();
        match self.probes.get(name) {
            _ if member.host.addresses.is_empty() => Some("its name does not resolve here".into()),
            Some(probe) if probe.answer.is_none() => Some(format!("it cannot reach the master at port {port}")),
            Some(_) if !self.reached.contains(name) => Some(format!("it does not answer at port {port}")),
            _ => None,
        }
    }

    /// Also notes what the administrator is told about the route. `clients` are all hosts of the site, including those of this run, and
    /// `given` the addresses of those that have got the route direct in this run.
    fn decide(&self, member: &mut Member, clients: &[String], given: &HashSet<IpAddr>) -> Result<Route, ClientError> {
        let name = &member.host.name;
        let old_route = self.store.route(name);
        let note = match self.given_route(member) {
            Some(Route::Ssh) => Some("route ssh".into()),
            Some(Route::Direct) => None,
            None => self
                .obstacle(member)
                .map(|obstacle| format!("route ssh, because {obstacle}")),
        };

        if note.is_some() {
            if old_route != Route::Ssh {
                member.route_note = note;
            }
            return Ok(Route::Ssh);
        }

        if member.host.addresses.is_empty() {
            return Err(ClientError::Link(
                "its name does not resolve, so it cannot have the route direct".into(),
            ));
        }
        // Without its key at its port, a machine must not take an address from a client that is still there.
        let is_taken = |address: &IpAddr| {
            let trusted = self.store.trusted("root", *address).ok().flatten();
            given.contains(address) || trusted.is_some_and(|key| Some(key) != self.survey(member).key)
        };
        if !self.reached.contains(name)
            && member.host.addresses.iter().any(is_taken)
            && let Some(other) = identity::sharing_address(self.env, &member.host, clients)
        {
            return Err(ClientError::SharedAddress(other.clone()));
        }
        if old_route == Route::Ssh {
            // A closed port on the client is no reason: its policy may open that, which it can only if it can fetch.
            if self.probes.get(name).is_some_and(|probe| probe.answer.is_none()) {
                return Err(ClientError::Link(format!(
                    "it keeps this route, because it cannot reach the master at port {}",
                    sync::port()
                )));
            }
            member.route_note = Some("route direct".into());
        }
        Ok(Route::Direct)
    }

    /// The directions for a client on the route direct.
    fn direct(&self, member: &Member) -> Directions {
        let survey = self.survey(member);
        let probe = self.probes.get(&member.host.name);
        let resolved = probe.and_then(|probe| probe.resolved.first().copied());
        // If the master has answered nowhere, a firewall is the likely cause, and a name that resolves is left alone.
        let address = self
            .options
            .master_address
            .or(probe.and_then(|probe| probe.answer))
            .or(resolved.filter(|address| is_reachable_by_others(*address)));

        let mut master = self.by_preference(member);
        if let Some(address) = address {
            master.addresses.retain(|other| *other != address);
            master.addresses.insert(0, address);
        }
        let contact = Contact {
            way: if address.is_some() && address == resolved {
                Way::Resolver
            } else {
                Way::HostsFile
            },
            is_named: self.is_roaming,
            source: survey.source,
        };
        (master, contact)
    }
}

/// The names of those hosts that prove their keys at the port of cfservd.
fn answering(identity: &Identity, hosts: &[(&ResolvedHost, &MasterProbe)], bind: Option<IpAddr>) -> Vec<String> {
    let port = sync::port();
    let call = |host: &ResolvedHost, key| {
        let addresses: Vec<_> = host
            .addresses
            .iter()
            .map(|address| SocketAddr::new(*address, port))
            .collect();
        probe::first_answer(identity, key, &addresses, bind).map(|_| host.name.clone())
    };
    thread::scope(|scope| {
        let calls: Vec<_> = hosts
            .iter()
            .map(|(host, probe)| scope.spawn(|| call(host, probe.key)))
            .collect();
        calls
            .into_iter()
            .filter_map(|call| call.join().ok().flatten())
            .collect()
    })
}
