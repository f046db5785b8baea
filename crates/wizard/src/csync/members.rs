//! Configures members that are added to the master's cluster or deleted from it, for csync_dispatcher(1). This code runs on the master,
//! which is the member that runs the package `csync`.

use std::net::IpAddr;

use dsau_base::sys::Paths;
use dsau_logs::setup::Visit;
use dsau_master::Master;
use dsau_setup::dialog::ReplayDialog;
use dsau_setup::remote::ScriptRunner;
use dsau_transfer::keys::KeyStore;

use super::open_gate;
use crate::clients::logs;
use crate::cluster::{membership, shared_files};
use crate::error::{ClientError, WizardError};
use crate::names::{self, NameService, ResolvedHost};
use crate::remote::client::{self, ClientStep};
use crate::remote::logins;
use crate::site::{clog, files, local, policy, staging};

/// Why a member is not, or not wholly, configured.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The member's key cannot be stored without an address.
    #[error("cannot resolve {0}")]
    NoAddress(String),
    /// A step on a member.
    #[error("{member}: {source}")]
    Member {
        /// The member.
        member: String,
        /// What failed there.
        source: ClientError,
    },
    /// A step on this node.
    #[error(transparent)]
    Local(#[from] WizardError),
}

impl MemberError {
    /// A remedy for the administrator.
    pub fn hint(&self) -> Option<String> {
        match self {
            MemberError::Member { member, source } => source.hint(member),
            _ => None,
        }
    }
}

/// The members of the cluster, seen from the one that runs the package.
pub struct Members<'a> {
    /// The paths of this node.
    pub paths: &'a Paths,
    /// Finds the addresses of members.
    pub names: &'a dyn NameService,
    /// Runs scripts on members.
    pub remote: &'a dyn ScriptRunner,
    /// The other members that are up. One that is down gets the keys when it runs the package: see `trusted_keys`.
    pub others: Vec<String>,
}

impl Members<'_> {
    /// Makes a new member a managed client that can run the package. Can be repeated. After a step has failed, the steps that do not
    /// depend on it are still done. Returns all errors.
    pub fn add(&self, host: &str) -> Vec<MemberError> {
        let mut errors = Vec::new();
        if let Err(error) = self.configure(host, &mut errors) {
            errors.push(error);
        }
        errors
    }

    /// An error that ends the configuration is returned, and the others are added to `errors`.
    fn configure(&self, host: &str, errors: &mut Vec<MemberError>) -> Result<(), MemberError> {
        let at_host = |source| MemberError::Member {
            member: host.to_string(),
            source,
        };
        let member = self.resolve(host)?;
        client::probe_release(host).run(self.remote).map_err(at_host)?;

        let store = KeyStore::at(self.paths.ppkeys());
        let key = store.load_local().map_err(WizardError::from)?.public();
        local::trust(&store, &member.addresses, &key)?;
        // The other members must trust the new member too. All members share one key, so `key` is also that of the new member.
        errors.extend(self.run_on_others(&member.name, |other| client::trust(other, &member, &key)));
        if let Some(master) = membership::package_master(self.paths, self.names) {
            // The master's name may be in /etc/hosts only, so the member needs a line for it.
            client::prepare(host, "member", &master, client::Contact::default(), &key)
                .run(self.remote)
                .map_err(at_host)?;
        }

        let files = shared_files::member_files(self.paths)?;
        let rc = client::receive(host, files).run(self.remote).map_err(at_host)?;

        // The agent runs on this node first, so that the policy which the new member gets includes the last change.
        if let Err(error) = local::run_agent(self.paths) {
            errors.push(error.into());
        }
        let read = |name| staging::served_policy(self.paths, None, name);
        let update = read("update.conf")?;
        let server = read("cfservd.conf")?;
        let is_member = true;
        self.list(host, is_member)?;

        let no_run = false;
        let (_, warning) = client::set_up(host, &self.listed_name(host), [&update, &server], &rc, no_run)
            .and_then(|step| step.run(self.remote))
            .map_err(at_host)?;
        errors.extend(warning.map(at_host));
        errors.extend(self.follow_with_logs(host));
        Ok(())
    }

    /// Makes the log collector follow a member that has come or gone.
    fn follow_with_logs(&self, host: &str) -> Vec<MemberError> {
        if !clog::is_wanted(self.paths) {
            return Vec::new();
        }
        logins::load_logins(self.paths, self.names, self.remote);
        let names = [self.listed_name(host)];
        let mut messages = Vec::new();
        let dialog = &mut ReplayDialog::new(&mut messages);
        let hosts = || Ok(clog::log_site(self.paths)?.hosts);
        let errors = logs::update(self.paths, self.remote, dialog, Visit::Named(&names), hosts);
        for line in String::from_utf8_lossy(&messages).lines() {
            ::log::info!("{line}");
        }
        errors.into_iter().map(MemberError::from).collect()
    }

    /// The name of a member in cfrun.hosts: its fully qualified name, or `host` if that does not resolve.
    fn listed_name(&self, host: &str) -> String {
        names::find(self.names, host, false).map_or_else(|_| host.to_string(), |found| found.name)
    }

    /// Adds a member to cfrun.hosts, so that cfrun and `csync_wizard --check` know it, or removes it.
    fn list(&self, host: &str, is_member: bool) -> Result<(), MemberError> {
        let inputs = self.paths.master().join("inputs");
        let full = self.listed_name(host);
        let listed = if is_member {
            files::with_client(&inputs, &full)
        } else {
            files::without_clients(&inputs, &[&full, host])
        };
        let listed = listed.map_err(WizardError::from)?;
        Ok(policy::write_policy_file(self.paths, "cfrun.hosts", &listed)?)
    }

    /// Ends the trust in a member that was deleted, on all members. `nodes` has the remaining members, each with its addresses from the
    /// cluster file.
    pub fn delete(&self, host: &str, nodes: &[(&str, Vec<IpAddr>)]) -> Vec<MemberError> {
        // The removed member may have been the last one of another release. If not, the step that needs the records says so.
        if let Ok(master) = Master::find(self.paths) {
            let _ = open_gate(&master);
        }
        let store = KeyStore::at(self.paths.ppkeys());
        let member = match self.former_addresses(host, &store, nodes) {
            Ok(addresses) if addresses.is_empty() => return vec![MemberError::NoAddress(host.to_string())],
            Ok(addresses) => ResolvedHost {
                name: host.to_string(),
                addresses,
            },
            Err(error) => return vec![error],
        };

        let mut errors = Vec::new();
        if let Err(error) = local::distrust(&store, &member.addresses) {
            errors.push(error.into());
        }
        let is_member = false;
        errors.extend(self.list(host, is_member).err());
        errors.extend(self.run_on_others(host, |other| client::distrust(other, &member)));
        errors.extend(self.follow_with_logs(host));
        errors
    }

    /// Runs a step on each of the other members that are up, apart from `except`. Returns the failures.
    fn run_on_others(&self, except: &str, step: impl Fn(&str) -> ClientStep<()>) -> Vec<MemberError> {
        self.others
            .iter()
            .filter(|other| *other != except)
            .filter_map(|other| {
                step(other).run(self.remote).err().map(|source| MemberError::Member {
                    member: other.clone(),
                    source,
                })
            })
            .collect()
    }

    /// The addresses of a deleted member. Its name is not enough to find them: it may not resolve any more, or not to an address in each
    /// network of the cluster. All members share one key, so each address for which that key is trusted counts too. Addresses of the
    /// remaining members are left out.
    fn former_addresses(
        &self,
        host: &str,
        store: &KeyStore,
        nodes: &[(&str, Vec<IpAddr>)],
    ) -> Result<Vec<IpAddr>, MemberError> {
        let own = store.load_local().map_err(WizardError::from)?.public();
        let mut used = self.names.interfaces();
        for (node, addresses) in nodes {
            used.extend(addresses);
            used.extend(self.names.addresses(node));
        }

        let mut found: Vec<IpAddr> = self
            .names
            .addresses(host)
            .into_iter()
            .filter(|address| !address.is_loopback())
            .collect();
        let trusted = store.all_trusted().map_err(WizardError::from)?.into_iter();
        found.extend(
            trusted
                .filter(|trusted| trusted.user == local::USER && trusted.key == own)
                .map(|trusted| trusted.address),
        );
        found.retain(|address| !used.contains(address));
        found.sort();
        found.dedup();
        Ok(found)
    }

    fn resolve(&self, host: &str) -> Result<ResolvedHost, MemberError> {
        let mut addresses: Vec<IpAddr> = self
            .names
            .addresses(host)
            .into_iter()
            .filter(|address| !address.is_loopback())
            .collect();
        addresses.sort();
        addresses.dedup();

        if addresses.is_empty() {
            Err(MemberError::NoAddress(host.to_string()))
        } else {
            Ok(ResolvedHost {
                name: host.to_string(),
                addresses,
            })
        }
    }
}
