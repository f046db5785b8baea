//! Connections to servers over the csync protocol: one for each server, kept for the whole run.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bstr::{BStr, ByteSlice};

use super::{OpenOptions, Sources, is_local};

use dsau_base::hosts::{HostName, kernel_host_name};
use dsau_base::sys::Paths;
use dsau_transfer::fsx::{Local, Revision, Source, SourceError};
use dsau_transfer::keys::KeyStore;
use dsau_transfer::route::{Route, Uplink};
use dsau_transfer::state::{CurrentPolicy, Direction, Sighting, Store};
use dsau_transfer::sync::{self, ManifestCache, Remote};
use dsau_transfer::wire::{self, RunningPolicy};

/// How long a server is tried again while it is busy, or has the connection of another run of this machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// The pause before the next attempt doubles between these two.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// How long a server may take to accept a connection for a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The [`Sources`] of a run.
pub struct Servers {
    paths: Paths,
    port: u16,
    /// The addresses of this machine.
    own: Vec<IpAddr>,
    force_net: bool,
    waits_for_other_runs: bool,
    open: BTreeMap<String, Remote>,
    /// Servers that did not answer, and the error: many copies from a dead server wait for it only once.
    unreachable: BTreeMap<String, String>,
    sightings: Vec<Sighting>,
    /// The policy that was reported to the servers.
    policy: Option<CurrentPolicy>,
    /// `--candidate`
    candidate: Option<String>,
    /// Opens the revision of this machine, if it is a master with staging.
    open_own: Option<OpenRevision>,
    /// The result of `open_own`. It stays open for the whole run, so that all copies read the same revision.
    own_revision: Option<Box<dyn Source>>,
    /// The name of the master, if the master is this machine. In a cluster, another node may have that name by the next report.
    own_master: Option<String>,
    /// Set for a run that applies its revision.
    choose: Option<Choose>,
    /// The number of the revision that this run has put on trial.
    own_trial: Option<u64>,
}

/// What a run makes of the revision that the master offers over the link.
#[derive(Debug)]
pub enum Choice {
    /// The revision is kept already, or is on the trial of a rollout.
    AsOffered,
    /// The offered revision, on a trial that the run must end.
    OnTrial(Revision),
    /// The revision that this host has.
    Present(Revision),
}

type Choose = Box<dyn Fn(&Revision) -> Choice>;

type OpenRevision = Box<dyn Fn() -> Result<Option<Box<dyn Source>>, SourceError>>;

impl Servers {
    /// `own`: the addresses of this machine. Copies from a server with one of them are local, unless `force_net` is set
    /// (`-b`).
    pub fn new(paths: &Paths, own: Vec<IpAddr>, force_net: bool) -> Self {
        let port = sync::Options::default().port;
        Servers {
            paths: paths.clone(),
            port,
            own,
            force_net,
            waits_for_other_runs: true,
            open: BTreeMap::new(),
            unreachable: BTreeMap::new(),
            sightings: Vec::new(),
            policy: None,
            candidate: None,
            open_own: None,
            own_revision: None,
            own_master: None,
            choose: None,
            own_trial: None,
        }
    }

    /// For a run that applies its revision. On the route ssh, `choose` is asked about the revision that the master offers.
    pub fn with_trials(self, choose: impl Fn(&Revision) -> Choice + 'static) -> Self {
        Servers {
            choose: Some(Box::new(choose)),
            ..self
        }
    }

    /// The revision whose trial the caller must end after the run.
    pub fn own_trial(&self) -> Option<u64> {
        self.own_trial
    }

    /// Asks the master for this unpushed tree instead of the revision of this host.
    pub fn with_candidate(self, candidate: Option<String>) -> Self {
        Servers { candidate, ..self }
    }

    /// Whether to wait while a server has the connection of another run of this machine. That is the default.
    pub fn with_waiting(self, waits_for_other_runs: bool) -> Self {
        Servers {
            waits_for_other_runs,
            ..self
        }
    }

    /// Where a server is this machine, copies read what `open` returns instead of the working tree. `None`: no staging.
    pub fn with_own_revision(self, open: impl Fn() -> Result<Option<Box<dyn Source>>, SourceError> + 'static) -> Self {
        Servers {
            open_own: Some(Box::new(open)),
            ..self
        }
    }

    /// The source for a server that is this machine: its revision, or without staging its files.
    fn this_machine(&mut self, options: &OpenOptions) -> Result<Box<dyn Source + '_>, SourceError> {
        if let Some(open) = &self.open_own {
            self.own_revision = open()?;
            self.open_own = None;
        }
        Ok(match &mut self.own_revision {
            Some(revision) => Box::new(revision.as_mut()),
            None => Box::new(Local::new(options.stealth)),
        })
    }

    /// Sends the report of the run to the servers that the run was connected to. If the run has reached no server, it tries the `known`
    /// servers, with a short timeout. Returns the servers to remember for the next report: those that have accepted this report, and this
    /// machine if it is the master.
    pub fn report(&mut self, report: &[u8], known: &[String]) -> Vec<String> {
        if self.open.is_empty() && self.own_master.is_none() {
            for name in known.iter().filter(|name| !self.unreachable.contains_key(*name)) {
                let options = sync::Options {
                    paths: self.paths.clone(),
                    port: self.port,
                    connect: REPORT_TIMEOUT,
                    timeout: REPORT_TIMEOUT,
                    ..sync::Options::default()
                };
                if self.is_here(name).unwrap_or(false) {
                    self.own_master = Some(name.clone());
                } else if let Ok(remote) = sync::connect(name, &options) {
                    self.open.insert(name.clone(), remote);
                }
            }
        }

        let mut masters = Vec::new();
        for (name, remote) in &mut self.open {
            let is_accepted = remote.send_report(report);
            if is_accepted {
                masters.push(name.clone());
            }
        }
        masters.extend(self.own_master.clone());
        masters
    }

    /// Whether a server is this machine, and is read without a connection.
    fn is_here(&self, name: &str) -> Result<bool, SourceError> {
        // The name at the other end of a link need not resolve here, or may resolve to the loopback.
        let store = KeyStore::at(self.paths.ppkeys());
        if self.force_net || Uplink::to(&self.paths, name).is_some() || store.route(name) == Route::Ssh {
            return Ok(false);
        }

        let own_name = kernel_host_name();
        let addresses = match sync::addresses_of_server(name, self.port, &self.paths) {
            // The name of this machine need not resolve.
            Err(_) if own_name.eq_ignore_ascii_case(name) => Vec::new(),
            resolved => resolved?,
        };

        // The name of this machine may resolve to an address that a router translates. Its own key is then trusted there.
        let is_translated = |address: IpAddr| {
            HostName::new(name).is_alike(&own_name)
                && store
                    .load_local()
                    .is_ok_and(|key| store.trusted("root", address).ok().flatten() == Some(key.public()))
        };
        let is_own = |address: IpAddr| address.is_loopback() || self.own.contains(&address) || is_translated(address);
        Ok(addresses.iter().all(|address| is_own(address.ip())))
    }

    /// Decides which revision a run copies over the link.
    fn choose_revision(&mut self, remote: &mut Remote) -> Result<(), SourceError> {
        let (Some(offered), Some(choose)) = (remote.revision(), &self.choose) else {
            return Ok(());
        };
        match choose(offered) {
            Choice::AsOffered => Ok(()),
            Choice::OnTrial(revision) => {
                self.own_trial = Some(revision.number);
                remote.choose_revision(revision)
            }
            Choice::Present(revision) => remote.choose_revision(revision),
        }
    }

    /// A server accepts one connection from each host. The lock of the agent does not ensure that it is free: a dry run takes no lock, and
    /// a run sends its report after it has released the lock.
    fn connect_in_turn(&self, name: &str, options: &sync::Options) -> Result<Remote, SourceError> {
        let deadline = Instant::now() + PATIENCE;
        let mut interval = MIN_INTERVAL;
        loop {
            match sync::connect(name, options) {
                Err(SourceError::Refused(why))
                    if self.waits_for_other_runs && why.ends_with(wire::REPEATED_CONNECTION) =>
                {
                    if Instant::now() >= deadline {
                        return Err(SourceError::Unreachable(why));
                    }
                    std::thread::sleep(interval);
                    interval = MAX_INTERVAL.min(interval * 2);
                }
                result => return result,
            }
        }
    }

    /// Opens the connection to a server, and notes the contact or its failure.
    fn connect(&mut self, name: &str, options: &OpenOptions) -> Result<(), SourceError> {
        let defaults = sync::Options::default();
        if self.policy.is_none() {
            self.policy = Store::load(&self.paths.state().join(CurrentPolicy::FILE));
        }
        let connection = sync::Options {
            paths: self.paths.clone(),
            port: self.port,
            trustkey: options.trust,
            bind: options.bind,
            compress: options.compress,
            ipv4_only: options.ipv4_only,
            patience: PATIENCE,
            candidate: self.candidate.clone(),
            policy: self.policy.as_ref().map(running_policy),
            timeout: options.timeout.unwrap_or(defaults.timeout),
            connect: options.timeout.unwrap_or(defaults.connect),
            ..defaults
        };

        let mut remote = self.connect_in_turn(name, &connection).inspect_err(|error| {
            if let SourceError::Unreachable(why) = error {
                self.unreachable.insert(name.to_string(), why.clone());
            }
        })?;

        // A server of another release counts as dead, but gets the report, which tells it the version of this host.
        if let Err(error) = remote.check_release() {
            self.unreachable.insert(name.to_string(), error.to_string());
            self.open.insert(name.to_string(), remote);
            return Err(error);
        }

        if remote.is_uplink() {
            self.choose_revision(&mut remote)?;
        } else if options.is_master {
            // After an error the next run tries again.
            let _ = sync::MasterAddress::record(&self.paths, name, remote.address().ip());
        }
        self.sightings.push(Sighting {
            direction: Direction::Out,
            address: remote.address().ip(),
            name: name.to_string(),
            at: jiff::Timestamp::now().as_second(),
            policy: None,
            refused: None,
        });
        self.open.insert(name.to_string(), remote);
        Ok(())
    }

    /// For servers on another port than `cfengine` of /etc/services.
    pub fn on_port(self, port: u16) -> Self {
        Servers { port, ..self }
    }
}

impl Sources for Servers {
    fn open(&mut self, server: &BStr, options: &OpenOptions) -> Result<Box<dyn Source + '_>, SourceError> {
        if is_local(server) && !self.force_net {
            return Ok(Box::new(Local::new(options.stealth)));
        }

        let name = server
            .to_str()
            .map_err(|_| SourceError::Unreachable(format!("invalid host name {server}")))?;
        // Each name is resolved once a run.
        if let Some(why) = self.unreachable.get(name) {
            return Err(SourceError::Unreachable(why.clone()));
        }
        if !self.open.contains_key(name) {
            if self.is_here(name)? {
                if options.is_master {
                    self.own_master = Some(name.into());
                }
                return self.this_machine(options);
            }

            self.connect(name, options)?;
        }

        match self.open.get_mut(name) {
            Some(remote) => {
                let store = options.manifest_store.clone();
                remote.set_manifest_cache(store.map(|store| Arc::new(Manifests(store)) as _));
                Ok(Box::new(remote))
            }
            None => Err(SourceError::Missing),
        }
    }

    fn hang_up(&mut self) {
        self.open.values_mut().for_each(Remote::hang_up);
    }

    fn runs(&mut self, policy: &CurrentPolicy) {
        if self.policy.as_ref() == Some(policy) {
            return;
        }
        self.policy = Some(policy.clone());
        for remote in self.open.values_mut() {
            remote.tell_policy(running_policy(policy));
        }
    }

    fn take_sightings(&mut self) -> Vec<Sighting> {
        std::mem::take(&mut self.sightings)
    }

    fn take_notes(&mut self) -> Vec<String> {
        self.open.values_mut().flat_map(Remote::take_notes).collect()
    }
}

fn running_policy(policy: &CurrentPolicy) -> RunningPolicy {
    let short = |text: &str| {
        let bytes = <Vec<u8> as bstr::ByteVec>::unescape_bytes(text);
        bytes.into_iter().take(wire::MAX_NAME).collect::<Vec<u8>>().into()
    };
    RunningPolicy {
        id: short(&policy.id),
        since: policy.since,
        version: short(&policy.version),
    }
}

/// The cache of manifests in the state directory, one file for each. Its checksum is the digest of the manifest.
struct Manifests(Store);

const MANIFESTS: &str = "manifests";

impl ManifestCache for Manifests {
    fn find(&self, name: &str) -> Option<(Vec<u8>, [u8; 32])> {
        self.0.cached(&format!("{MANIFESTS}/{name}"))
    }

    fn keep(&self, name: &str, body: &[u8], _digest: &[u8; 32]) {
        // An error only means that the manifest is sent again.
        let _ = self.0.cache_in(MANIFESTS, name, body);
    }
}
