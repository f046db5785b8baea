//! The wizard's connections to the outside, and its options.

use std::net::IpAddr;

use dsau_base::sys::Paths;
use dsau_setup::dialog::Dialog;
use dsau_setup::remote::ScriptRunner;

use crate::names::NameService;
use crate::remote::installation::Package;
use crate::this_node::ClusterHost;
use dsau_transfer::route::Route;

/// Everything that a command works with: the files of this system, the name service, other hosts over ssh, the cluster, and the
/// administrator. Tests replace each of them.
pub struct Wizard<'a> {
    pub paths: &'a Paths,
    pub names: &'a dyn NameService,
    pub remote: &'a dyn ScriptRunner,
    pub host: &'a dyn ClusterHost,
    pub dialog: &'a mut dyn Dialog,
    pub options: Options,
}

/// The systems that the wizard works on, without its dialog. A step that needs only one or two of these takes them separately.
#[derive(Clone, Copy)]
pub(crate) struct Environment<'a> {
    pub paths: &'a Paths,
    pub names: &'a dyn NameService,
    pub remote: &'a dyn ScriptRunner,
    pub host: &'a dyn ClusterHost,
}

impl<'a> Wizard<'a> {
    pub(crate) fn env(&self) -> Environment<'a> {
        Environment {
            paths: self.paths,
            names: self.names,
            remote: self.remote,
            host: self.host,
        }
    }
}

/// How clients are added.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Install dsau where it is missing or older.
    pub install: bool,
    /// What to install; without any, the programs of this system.
    pub packages: Vec<Package>,
    /// Leave out the first run of cfagent.
    pub no_run: bool,
    /// A new cf.main is short.
    pub is_quick: bool,
    /// The route of all these clients. Without one, a client keeps its route, and a new one gets the one that works.
    pub route: Option<Route>,
    /// The address at which clients on the route direct reach the master. Without one, the wizard looks for it.
    pub master_address: Option<IpAddr>,
}
