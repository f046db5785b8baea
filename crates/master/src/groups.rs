//! The groups of a policy, as the master reads them.

mod inputs;
mod outline_cache;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use crate::Master;
use crate::staging::Targets;
use dsau_base::sys::Paths;
use dsau_policy::Outline;
use dsau_transfer::sync;
pub(crate) use inputs::Inputs;

/// The classes that `classes:` and `groups:` define in a policy.
#[derive(Debug)]
pub struct Groups(pub(crate) Arc<Outline>);

impl Groups {
    /// Reads the policy in a directory. Nothing in it is executed.
    pub fn read(inputs: &Path) -> Groups {
        Groups(outline_in(inputs, "cfagent.conf"))
    }

    /// Those of the policy in `inputs`. By default that is the working tree, unless the last push came from a checkout.
    pub fn of_site(paths: &Paths, inputs: Option<&Path>) -> Groups {
        let deployed = || {
            let master = Master::find(paths)
                .ok()
                .filter(|_| paths.edited_inputs() != paths.inputs())?;
            let revision = Targets::read(&master).ok()??.of_checkouts(&[]).pop_last()?;
            let log = master.push_log().ok()?;
            Some(Groups(log.tree(revision).ok()??.outline("cfagent.conf", &log.contents)))
        };
        inputs
            .map(Groups::read)
            .or_else(deployed)
            .unwrap_or_else(|| Groups::read(&paths.edited_inputs()))
    }

    pub fn site_rules(&self) -> dsau_policy::SiteRules {
        self.0.site_rules()
    }

    // SHIM: is_strict() -> site_rules().FIELD
    pub fn is_strict(&self) -> bool {
        self.0.is_strict()
    }

    pub fn names(&self) -> BTreeSet<String> {
        self.0.groups()
    }
}

pub(crate) fn outline_in(inputs: &Path, entry: &str) -> Arc<Outline> {
    Inputs::directory(inputs).outline(entry)
}

/// Empty if the name does not resolve.
pub(crate) fn addresses_of(host: &str) -> Vec<IpAddr> {
    let addresses = sync::resolve(host, 0).unwrap_or_default();
    addresses.iter().map(std::net::SocketAddr::ip).collect()
}
