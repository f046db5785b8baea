//! The reports of runs that the master has stored for clients which are being removed or renamed.

use std::collections::BTreeSet;
use std::net::IpAddr;

use dsau_base::sys::Paths;
use dsau_base::text::same_host;
use dsau_master::Master;
use dsau_master::fleet::Archive;

use crate::error::WizardError;
use crate::names::{NameService, ResolvedHost};
use crate::site::current_config::CurrentConfig;

/// The archives of reports that exist: one among the master's records, and one in the state directory of this system.
fn archives(paths: &Paths) -> Vec<Archive> {
    let dirs = Master::find(paths)
        .map(|master| master.records().to_path_buf())
        .into_iter()
        .chain([paths.state()]);
    dirs.filter(|dir| dir.exists())
        .map(|dir| Archive::below(&dir))
        .collect()
}

/// For a client whose name no longer resolves: the addresses that it has reported from, unless another host has them now.
pub(crate) fn reported_addresses(
    paths: &Paths,
    names: &dyn NameService,
    name: &str,
    site: &CurrentConfig,
    master: &ResolvedHost,
) -> Vec<IpAddr> {
    let mut addresses: BTreeSet<IpAddr> = archives(paths)
        .into_iter()
        .flat_map(|archive| archive.all().unwrap_or_default())
        .filter(|stored| same_host(&stored.name, name))
        .filter_map(|stored| stored.address.parse().ok())
        .collect();
    let mut in_use = master.addresses.clone();
    in_use.extend(site.clients.iter().flat_map(|client| names.addresses(client)));
    for used in in_use {
        addresses.remove(&used);
    }
    addresses.into_iter().collect()
}

/// Takes removed clients out of the overview and the metrics.
pub(crate) fn retire_reports(paths: &Paths, names: &[String]) -> Result<(), WizardError> {
    for archive in archives(paths) {
        for name in names {
            archive
                .retire(name)
                .map_err(WizardError::io(format!("cannot remove the reports of {name}")))?;
        }
    }
    Ok(())
}
