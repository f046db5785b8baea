//! Recognizes the checkout of another site, which would replace every file of this one.

use std::path::Path;

use super::{Doubt, Origin, Source};
use crate::Master;
use crate::checkout::{Ancestry, base_of};
use crate::history::{CLIENTS, outline_in};
use dsau_base::hosts::{CfrunHosts, HostName};

/// The master and the clients that the site in a directory names.
fn machines(site: &Path) -> (Vec<String>, Vec<String>) {
    let inputs = site.join("inputs");
    let masters = ["update.conf", "cfagent.conf"].map(|file| outline_in(&inputs, file).constant("policyhost"));
    let hosts = CfrunHosts::read(&site.join(CLIENTS)).unwrap_or_default().hosts;
    (
        masters.into_iter().flatten().collect(),
        hosts.into_iter().map(|host| host.name).collect(),
    )
}

/// To be called before the source is given the master's own settings.
pub(super) fn doubt(master: &Master, source: &Source) -> Option<Doubt> {
    if !matches!(source.origin(), Origin::Checkout(_)) {
        return None;
    }

    let (masters, hosts) = machines(source.dir());
    let (own_masters, own_hosts) = machines(master.tree());
    let overlap = |theirs: &[String], own: &[String]| {
        theirs
            .iter()
            .any(|name| own.iter().any(|other| HostName::new(name).is_alike(other)))
    };
    // A checkout may leave these settings to the master. It is then not known to be another site.
    let is_comparable =
        (!masters.is_empty() && !own_masters.is_empty()) || (!hosts.is_empty() && !own_hosts.is_empty());
    if !is_comparable || overlap(&masters, &own_masters) || overlap(&hosts, &own_hosts) {
        return None;
    }

    let pushes = master.push_log().and_then(|log| log.pushes()).unwrap_or_default();
    let mut commits: Vec<_> = pushes.iter().rev().map(|push| base_of(&push.commit)).collect();
    commits.dedup();
    let is_contained = |commit: &String| source.ancestry(commit, &pushes) == Some(Ancestry::Contained);
    if !commits.iter().any(is_contained) {
        return Some(Doubt::Foreign(source.name()));
    }

    // One repository may serve two masters, so only the first push of such a clone is in doubt.
    let is_known = pushes.iter().any(|push| push.from == source.place());
    (!is_known).then(|| Doubt::OtherMachines(source.name()))
}
