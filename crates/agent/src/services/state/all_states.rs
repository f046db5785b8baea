//! Operations on the stored state of all services of a host, for callers that do not go by the rules of one policy, such as `cfagent
//! --undo` and `--dismiss`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::DIR;
use super::checks::AcceptedChecks;
use super::watch::{METHOD_MARK, Watch};
use crate::changes::undo::Scope;
use crate::services::decisions::plan::ConfigChange;
use crate::services::decisions::spec::Spec;
use dsau_base::sys::Paths;
use dsau_transfer::fsx::{self, Dir};

/// For the service manager, where no rule gives a limit.
const QUERY_TIMEOUT: Duration = Duration::from_secs(120);

fn keys(state: &Path) -> io::Result<Vec<String>> {
    match Dir::open(&state.join(DIR)) {
        Ok(dir) => Ok(dir.names()?.iter().map(ToString::to_string).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// The directories of the services that have a state, and of `more`, by their keys.
pub fn state_dirs<'k>(
    state: &Path,
    more: impl IntoIterator<Item = &'k String>,
) -> io::Result<BTreeMap<String, PathBuf>> {
    let known = keys(state)?.into_iter().filter(|key| !key.contains(METHOD_MARK));
    let with_dir = |key: String| (key.clone(), state.join(DIR).join(key));
    Ok(known.chain(more.into_iter().cloned()).map(with_dir).collect())
}

/// Has the next run load paths that were changed outside of a run. Returns the services that watch them.
pub fn owe_reloads(paths: &Paths, changed: &BTreeSet<PathBuf>) -> io::Result<Vec<String>> {
    let mut owing = Vec::new();
    for (name, dir) in state_dirs(&paths.state(), [])? {
        let watch = AcceptedChecks::read(&dir).unwrap_or_default().watch;
        let spec = Spec {
            name,
            watch,
            timeout: QUERY_TIMEOUT,
            ..Spec::default()
        };
        let scope = spec.scope(paths);
        let own = changed.iter().filter(|path| scope.contains(path)).cloned().collect();
        if let Some(change) = ConfigChange::of(&spec, paths, &own) {
            Watch::open(&paths.state(), &spec.name, scope).add_owed(Some(change))?;
            owing.push(spec.name);
        }
    }
    Ok(owing)
}

/// Lets the next run try rejected changes again. Returns the services that had any.
pub fn dismiss_rejections(state: &Path) -> io::Result<Vec<String>> {
    let mut dismissed = Vec::new();
    for key in keys(state)? {
        let mut watch = Watch::open(state, &key, Scope::Below(Vec::new()));
        watch.lock()?;
        watch.dismiss()?;
        if watch.record.rejection.is_some()
            && let Some(service) = key.split(METHOD_MARK).next()
        {
            dismissed.push(service.to_string());
        }
    }
    dismissed.dedup();
    Ok(dismissed)
}

/// Removes the state of each service for which `is_known` returns false.
pub fn forget_states(state: &Path, is_known: impl Fn(&str) -> bool) -> io::Result<()> {
    for key in keys(state)?.into_iter().filter(|key| !is_known(key)) {
        fsx::remove_tree(&Dir::open(&state.join(DIR))?, key.as_str().into(), &mut |_, _, _| ())?;
    }
    Ok(())
}
