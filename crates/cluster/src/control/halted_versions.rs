//! Finds out that a node has been upgraded while it is halted. Such a node publishes nothing, so it is asked over ssh.

use std::{fs, io};

use super::probe::probe_node;
use crate::configuration::Configuration;
use crate::engine::EngineState;
use crate::node::readiness::now;
use crate::package::keeper;
use crate::upgrade::Versions;
use dsau_base::sys::Paths;

/// The action of cmserviced(8) that runs [`ask`].
pub const ACTION: &str = "versions";
/// The file with the time of the last try, in seconds on the monotonic clock.
const LAST_TRY: &str = "/run/dsau/versions-asked";
/// The seconds between two tries.
const INTERVAL: u64 = 30;

/// Starts [`ask`] now and then while a node of another release is not running.
pub(super) fn start_if_due(paths: &Paths, versions: &Versions, state: &EngineState) {
    let is_running = |name: &str| state.node(name).is_some_and(|node| node.online);
    if versions.others().all(is_running) {
        return;
    }

    let file = paths.at(LAST_TRY);
    let last: Option<u64> = fs::read_to_string(&file).ok().and_then(|text| text.parse().ok());
    // On a full /run, every round would log in.
    if last.is_none_or(|last| now() >= last + INTERVAL) && fs::write(&file, now().to_string()).is_ok() {
        keeper::start_detached(ACTION);
    }
}

/// Asks the nodes of other releases for their versions, and saves the answers.
pub fn ask(paths: &Paths) -> io::Result<()> {
    let load = || Versions::of_applied(paths).map_err(io::Error::other);
    let (Some(known), Some(configuration)) = (load()?, Configuration::load(paths)) else {
        return Ok(());
    };

    for name in known.others() {
        // The table is read again, because the upkeep may have changed it during the login.
        if let Some(info) = configuration
            .cluster
            .node(name)
            .and_then(|node| probe_node(node, paths))
            && let Some(mut versions) = load()?
        {
            versions.note(name, &info.version);
            versions.save(paths)?;
        }
    }
    Ok(())
}
