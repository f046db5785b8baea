//! What the wizard does on this system apart from editing files: it queries the cluster, mounts storage, runs scripts and tries pushes.
//! Tests replace [`ClusterHost`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use dsau_base::sys::Paths;
use dsau_cluster::configuration::Configuration;
use dsau_cluster::control::{DiskConflict, check_new_storage};
use dsau_cluster::engine::{Engine, EngineError, EngineState, LocalRunner};
use dsau_cluster::node::MemberError;
use dsau_cluster::package::address;
use dsau_cluster::package::disks::Name;
use dsau_setup::process::run_with_input;
use dsau_setup::remote::{RemoteError, ScriptCall, ScriptOutput, ScriptRunner};
use ipnetwork::IpNetwork;

use crate::error::WizardError;
use crate::remote::push::{self, PushFailure};
use crate::site::local;
use crate::site::package_settings::PACKAGE;

/// This node, seen from the wizard.
pub trait ClusterHost {
    /// The current state of the cluster's nodes and packages.
    fn state(&self) -> Result<EngineState, EngineError>;

    /// The network of an interface of this node that has this address.
    fn network_with(&self, address: IpAddr) -> Option<IpNetwork>;

    /// Who has an address, in words; `None`: nobody, as far as this node can tell.
    fn owner_of(&self, address: IpAddr) -> Option<String>;

    /// Runs a program that mounts a file system or makes its device available.
    fn storage(&self, paths: &Paths, program: &str, args: &[&str]) -> Result<(), WizardError>;

    /// What else claims or uses the storage of the new package, on any member. A system without shared disks has no conflicts.
    fn disk_conflicts(&self, _paths: &Paths, _names: Vec<Name>) -> Result<Vec<DiskConflict>, MemberError> {
        Ok(Vec::new())
    }

    /// Tries a push that changes nothing, and returns the failures by the names of the clients.
    fn try_push(&self, paths: &Paths, clients: &[String]) -> BTreeMap<String, PushFailure>;

    /// Runs here what a [`ScriptRunner`] runs on the other members.
    fn script(&self, paths: &Paths, call: &ScriptCall) -> Result<ScriptOutput, RemoteError>;
}

/// The system that the wizard runs on.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClusterHost;

impl ClusterHost for SystemClusterHost {
    fn state(&self) -> Result<EngineState, EngineError> {
        Engine::new(&LocalRunner).state()
    }

    fn network_with(&self, ip: IpAddr) -> Option<IpNetwork> {
        address::network_with(ip).ok().flatten()
    }

    fn owner_of(&self, ip: IpAddr) -> Option<String> {
        // The start of the package checks it again.
        address::owner_of(ip).ok().flatten()
    }

    fn storage(&self, paths: &Paths, program: &str, args: &[&str]) -> Result<(), WizardError> {
        local::run(paths, Path::new(program), args)
    }

    fn disk_conflicts(&self, paths: &Paths, names: Vec<Name>) -> Result<Vec<DiskConflict>, MemberError> {
        match Configuration::load(paths) {
            Some(configuration) => check_new_storage(&configuration, PACKAGE, names, paths),
            None => Ok(Vec::new()),
        }
    }

    fn try_push(&self, paths: &Paths, clients: &[String]) -> BTreeMap<String, PushFailure> {
        push::try_push(paths, clients)
    }

    fn script(&self, paths: &Paths, call: &ScriptCall) -> Result<ScriptOutput, RemoteError> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", dsau_setup::remote::LOCAL_WRAPPER, "sh", call.script]);
        command.args(&call.args);
        let root = paths.at("/");
        if root != Path::new("/") {
            command.env("DSAU_ROOT", root);
        }
        Ok(run_with_input(&mut command, &call.stdin)?)
    }
}

/// This node as one of the members that scripts run on.
pub(crate) struct ThisNode<'a> {
    host: &'a dyn ClusterHost,
    paths: &'a Paths,
}

/// The host name for a step that runs on [`ThisNode`], which needs none.
pub(crate) const THIS_HOST: &str = "";
impl<'a> ThisNode<'a> {
    pub fn new(host: &'a dyn ClusterHost, paths: &'a Paths) -> Self {
        ThisNode { host, paths }
    }
}

impl ScriptRunner for ThisNode<'_> {
    fn run(&self, call: &ScriptCall) -> Result<ScriptOutput, RemoteError> {
        self.host.script(self.paths, call)
    }
}
