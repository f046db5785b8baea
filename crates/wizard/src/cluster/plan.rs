//! What the wizard knows before it makes the package or changes it, and names of the cluster that other choices ask for.

use dsau_base::hosts::HostName;
use std::net::IpAddr;

use crate::WizardError;
use crate::answers::{Action, Answers};
use crate::client;
use crate::context::Wizard;
use crate::current_config::{CurrentConfig, followed_master};
use crate::fleet::Fleet;
use crate::journal::Journal;
use crate::local;
use crate::names::{self, ResolvedHost};
use crate::staging;
use crate::transaction::Run;

use super::error::ClusterError;
use super::host::ThisNode;
use super::membership::{Cluster, PACKAGE, PackageState};
use super::node_step::{self, Storage};
use super::settings::PackageSettings;

impl<'w> Wizard<'w> {
    /// A run that sets the master up as a package, and the clients that cannot be part of it. Changes nothing.
    pub(crate) fn plan_package(
        &mut self,
        answers: &Answers,
        package: &PackageSettings,
    ) -> Result<(Run<'w>, Vec<String>), WizardError> {
        let cluster = self.cluster()?.ok_or(ClusterError::NotMember)?;
        self.refuse_over_subnets(&cluster)?;
        let new = cluster.ready(self.host)? == PackageState::Absent;
        if new {
            let subnet = cluster.subnet_of(self.host, package.address)?;
            if package.subnet != subnet.to_string() && package.subnet != subnet.network().to_string() {
                return Err(ClusterError::OtherSubnet {
                    address: package.address,
                    subnet: package.subnet.clone(),
                }
                .into());
            }
            cluster.check_free(self.host, package.address)?;
        } else if PackageSettings::installed(self.paths).as_ref() != Some(package) {
            return Err(ClusterError::OtherSettings.into());
        }
        let master = self.package_host(package.address, answers.policy_host.as_deref())?;
        local::check_writable(self.paths)?;
        let site = CurrentConfig::read(self.paths)?;
        // If a standalone master becomes a package, it keeps its clients.
        let mut wanted: Vec<String> = answers.clients.clone();
        let old = site.clients.iter().filter(|old| !answers.clients.contains(old));
        wanted.extend(old.cloned());
        wanted.retain(|name| !cluster.has(self.names, name));
        let (clients, lost) = self.members(&wanted, &master, &site.clients)?;
        let mut clients = Fleet::new(self.remote, clients);
        self.probe_clients(&mut clients)?;
        if new {
            self.check_storage(&cluster, "all", &Storage::of(package))?;
        }
        let mut nodes = node_step::nodes(self.remote, cluster.others());
        nodes.all(|node| client::probe(&node.host.name));
        node_step::all_done(&mut nodes)?;
        if staging::is_wanted(self.paths) {
            self.require_staging_support()?;
        }
        let members = self.member_names()?;
        let asked = Answers {
            action: Action::Master,
            policy_host: Some(master.name.clone()),
            clients: self.without_refused(&wanted, &lost),
            package: Some(package.clone()),
        };
        let mut journal = Journal::new(Some(asked), clients.succeeded_names(), site.running.is_some());
        journal.new_package = new;
        self.name_members(&mut journal)?;
        let run = Run {
            journal,
            master,
            site,
            clients,
            nodes,
            members,
            made: Vec::new(),
            agent: None,
        };
        Ok((run, lost))
    }

    /// Checks on all members what was said about the storage: see [`node_step::check`].
    pub(super) fn check_storage(&self, cluster: &Cluster, what: &str, storage: &Storage) -> Result<(), ClusterError> {
        let this = ThisNode {
            host: self.host,
            paths: self.paths,
        };
        let checked = node_step::check(&cluster.here, what, storage).run(&this);
        checked.map_err(|source| ClusterError::node(&cluster.here, source))?;
        let mut nodes = node_step::nodes(self.remote, cluster.others());
        nodes.all(|node| node_step::check(&node.host.name, what, storage));
        node_step::all_done(&mut nodes)?;
        // The wizard mounts the disk before cmapplyconf sees it.
        if ["group", "device", "all"].contains(&what) {
            let conflicts = self.host.disk_conflicts(self.paths, storage.names())?;
            if let Some(conflict) = conflicts.into_iter().next() {
                return Err(conflict.into());
            }
        }
        Ok(())
    }

    /// The cluster of this system; `None`: it is in none.
    pub(crate) fn cluster(&self) -> Result<Option<Cluster>, WizardError> {
        Ok(Cluster::find(self.paths, self.names)?)
    }

    /// The error if this system has no files of a master: it is not one, or the package runs on another member or nowhere.
    pub(crate) fn not_master(&self) -> WizardError {
        let Ok(Some(cluster)) = self.cluster() else {
            return WizardError::NotMaster;
        };
        match cluster.package(self.host) {
            Ok(PackageState::Absent) => WizardError::NotMaster,
            Ok(PackageState::Here) => ClusterError::NotServed.into(),
            Ok(PackageState::On(node)) => ClusterError::RunsOn(node).into(),
            Ok(PackageState::Halted) => ClusterError::Halted.into(),
            Err(error) => error.into(),
        }
    }

    /// Fails on a member that does not run the package now, and names the one that does. Every command starts with this: a
    /// standby has neither the master's files nor its records.
    pub(crate) fn require_owner(&self) -> Result<(), WizardError> {
        let is_served = self.paths.master().is_symlink() && self.paths.master().join("inputs").is_dir();
        match self.cluster() {
            Ok(Some(cluster)) if cluster.has_package() && !is_served => Err(self.not_master()),
            _ => Ok(()),
        }
    }

    /// Fails if the cluster has the package. `what`: the choice that is not possible then.
    pub(crate) fn refuse_beside_package(&self, what: &'static str) -> Result<(), WizardError> {
        match self.cluster()? {
            Some(cluster) if cluster.has_package() => Err(ClusterError::PackageExists(what).into()),
            _ => Ok(()),
        }
    }

    /// A cluster whose members share no subnet can only be a client: the package's address could not move.
    pub(crate) fn refuse_over_subnets(&self, cluster: &Cluster) -> Result<(), WizardError> {
        if cluster.has_common_subnet(self.host) {
            return Ok(());
        }
        let master = self.master_elsewhere();
        Err(ClusterError::CrossSubnet { master }.into())
    }

    /// The deleted package that was the master of this cluster. This system still has its package files, and is still its client.
    pub(crate) fn ended_package(&self) -> Result<Option<PackageSettings>, WizardError> {
        if self.cluster()?.is_some_and(|cluster| cluster.has_package())
            || self.paths.master().join("inputs/update.conf").exists()
        {
            return Ok(None);
        }
        let Some(followed) = followed_master(self.paths) else {
            return Ok(None);
        };
        // The name may have gone from DNS together with the package.
        let addresses = self.names.addresses(&followed);
        let package = PackageSettings::installed(self.paths);
        Ok(package.filter(|package| addresses.is_empty() || addresses.contains(&package.address)))
    }

    /// The fully qualified names of all members; none outside a cluster.
    pub(crate) fn member_names(&self) -> Result<Vec<String>, WizardError> {
        let Some(cluster) = self.cluster()? else {
            return Ok(Vec::new());
        };
        let names = cluster.node_names();
        let names = names.map(|name| Ok(names::find_qualified(self.names, name, name == cluster.here)?.name));
        names.collect()
    }

    /// The master that this system follows, with its address.
    fn master_elsewhere(&self) -> Option<String> {
        let name = followed_master(self.paths)?;
        Some(match self.names.addresses(&name).first() {
            Some(address) => format!("{name} ({address})"),
            None => name,
        })
    }

    /// The master under the package's name: the one that is wanted, the one that its address has, or `csync` in the domain of
    /// this system.
    pub(crate) fn package_host(&self, address: IpAddr, wanted: Option<&str>) -> Result<ResolvedHost, WizardError> {
        let full = |name: String| {
            let name = self
                .names
                .canonical(&name)
                .filter(|full| HostName::new(full).domain().is_some())
                .unwrap_or(name);
            Some(name.trim_end_matches('.').to_ascii_lowercase())
                .filter(|name| HostName::new(name).domain().is_some() && names::is_name(name))
        };
        let known = wanted.map(String::from).or_else(|| self.names.name_of(address));
        let name = match known.and_then(full) {
            Some(name) => name,
            None => {
                let own = names::find_qualified(self.names, &self.own_name()?, true)?;
                format!("{PACKAGE}.{}", own.domain())
            }
        };
        let found = self.names.addresses(&name);
        if let Some(there) = found.first().copied() && !found.contains(&address)
            // The wizard corrects its own line in /etc/hosts, which a package with another address has left.
            && !local::is_own_hosts_line(self.paths, &name, there)
        {
            return Err(ClusterError::OtherAddress { name, there, address }.into());
        }
        let mut addresses = vec![address];
        if let Some(cluster) = self.cluster()? {
            addresses.extend(cluster.addresses());
        }
        Ok(ResolvedHost { name, addresses })
    }

    /// The package that this master runs as.
    pub(crate) fn package_of(&self, master: &ResolvedHost) -> Option<PackageSettings> {
        PackageSettings::installed(self.paths).filter(|package| master.addresses.contains(&package.address))
    }

    /// Whether a name is that of this system, which is among the clients of a cluster's master.
    pub(crate) fn is_own(&self, name: &str) -> bool {
        matches!(self.cluster(), Ok(Some(cluster)) if cluster.is_here(self.names, name))
    }

    /// Whether a name is that of a member of this system's cluster.
    pub(crate) fn is_node(&self, name: &str) -> bool {
        matches!(self.cluster(), Ok(Some(cluster)) if cluster.has(self.names, name))
    }
}
