//! Draining outside of a run, by the rules of the last one. The caller holds the lock of the agent.
//!
//! A drained service is *held* if `cfagent --drain` has drained it, and *retired* if it was drained to be stopped for good.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::drainer::{Drainer, drain, serving_status};
use super::record::Record;
use super::undrain::{DrainError, undrain, undrain_all};
use dsau_base::sys::Paths;

/// The result for each service, by its key.
type Results = BTreeMap<String, Result<(), DrainError>>;

/// `cfagent --drain`: drains all services that run or are meant to. If that succeeds, no run undrains them.
pub fn hold(paths: &Paths) -> io::Result<Results> {
    let results = drain_where(paths, |drainer| {
        drainer.spec.running || serving_status(&drainer.spec, paths).is_some()
    })?;
    if results.values().all(Result::is_ok) {
        set_held(paths, true)?;
    }
    Ok(results)
}

/// `cfagent --undrain`. A service that is not ready stays drained until a later run. Retired services are undrained only if no other
/// service is drained. So the call that ends a maintenance leaves them alone, and a second call undrains them.
pub fn release(paths: &Paths) -> io::Result<Results> {
    let drained = Record::read(&paths.state())?.drained;
    if drained.values().all(|drained| drained.is_retired) {
        return Ok(drained
            .into_iter()
            .map(|(key, drained)| (key, undrain(&drained, &drained.spec, paths)))
            .collect());
    }
    set_held(paths, false)?;
    undrain_all(paths, &mut BTreeMap::new())
}

/// `cfagent --undo`: drains the services that the next run restarts for these paths.
pub fn before_undo(paths: &Paths, restored: &[PathBuf]) -> io::Result<Results> {
    drain_where(paths, |drainer| {
        restored.iter().any(|path| drainer.is_interrupted_by(path))
    })
}

/// `cfagent --dismiss`: forgets the owed undrain of services that are retired or have lost `drain=`, and returns their keys.
pub fn dismiss(state: &Path) -> io::Result<Vec<String>> {
    let Record { rules, mut drained } = Record::read(state)?;
    // What is left in `drained` is dismissed: the retired services, and those that have no rule and are not held by `cfagent --drain`.
    drained.retain(|key, drained| drained.is_retired || !(rules.contains_key(key) || drained.is_held));
    Record::update(state, |record| {
        record.drained.retain(|key, _| !drained.contains_key(key))
    })?;
    Ok(drained.into_keys().collect())
}

fn drain_where(paths: &Paths, is_wanted: impl Fn(&Drainer) -> bool) -> io::Result<Results> {
    let mut results = Results::new();
    for (key, spec) in Record::read(&paths.state())?.rules {
        let drainer = Drainer::new(spec, paths);
        if is_wanted(&drainer) {
            results.insert(key, drain(&drainer.spec, paths).map_err(DrainError::Failed));
        }
    }
    Ok(results)
}

fn set_held(paths: &Paths, is_held: bool) -> io::Result<()> {
    Record::update(&paths.state(), |record| {
        for drained in record.drained.values_mut().filter(|drained| !drained.is_retired) {
            drained.is_held = is_held;
        }
    })
}
