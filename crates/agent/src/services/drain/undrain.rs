//! Brings drained services back: those that have loaded their files and are healthy.
//!
//! A drained service is *held* if `cfagent --drain` has drained it, and *retired* if it was drained to be stopped for good. A run
//! undrains neither kind.

use std::collections::BTreeMap;
use std::io;

use super::record::{Drained, Record};
use crate::changes::undo::Scope;
use crate::quiet_command;
use crate::services::activation::verify::check_health;
use crate::services::decisions::failure::Failure;
use crate::services::decisions::spec::Spec;
use crate::services::managers::manager_of;
use crate::services::state::watch::Watch;
use dsau_base::sys::Paths;

/// Why a service was not drained, or not undrained.
#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    #[error("it is not running")]
    NotRunning,
    #[error("it has yet to load its changed files")]
    PendingChange,
    #[error("it has the same undrain command as {0}, which is not ready")]
    Shared(String),
    #[error("{0}")]
    Failed(Failure),
    #[error("cannot update its state: {0}")]
    State(#[from] io::Error),
}

impl DrainError {
    /// Without the output of any program.
    pub(crate) fn cause(&self) -> String {
        match self {
            DrainError::Failed(failure) => failure.cause(),
            other => other.to_string(),
        }
    }
}

/// Undrains the services that are ready, and returns the result for each one that is neither held nor retired, by its key. `watches`
/// are those of the run, if there is one.
pub(crate) fn undrain_all(
    paths: &Paths,
    watches: &mut BTreeMap<String, Watch>,
) -> io::Result<BTreeMap<String, Result<(), DrainError>>> {
    let state = paths.state();
    let mut results = BTreeMap::new();
    note_retired(paths)?;
    let record = Record::read(&state)?;
    for (key, drained) in &record.drained {
        if !drained.is_held && !drained.is_retired {
            let open = || Watch::open(&state, key, Scope::Below(Vec::new()));
            let watch = watches.entry(key.clone()).or_insert_with(open);
            results.insert(
                key.clone(),
                check_readiness(drained, record.rules.get(key), watch, paths),
            );
        }
    }

    // A command that two services share would bring both back, so it waits until both are ready.
    let unready: Vec<_> = record
        .drained
        .iter()
        .filter(|(key, drained)| drained.is_held || results.get(*key).is_some_and(Result::is_err))
        .collect();
    for (key, result) in results.iter_mut().filter(|(_, result)| result.is_ok()) {
        let drained = &record.drained[key];
        let shares = |other: &Drained| other.owed.iter().any(|command| drained.owed.contains(command));
        *result = match unready.iter().find(|(_, other)| shares(other)) {
            Some((other, _)) => Err(DrainError::Shared(other.to_string())),
            None => undrain(drained, record.rules.get(key).unwrap_or(&drained.spec), paths),
        };
    }
    Ok(results)
}

/// Records as retired the drained services that are stopped, and that no rule wants to run.
fn note_retired(paths: &Paths) -> io::Result<()> {
    let record = Record::read(&paths.state())?;
    for (key, drained) in record.drained.iter().filter(|(_, drained)| !drained.is_held) {
        let is_stopped = || {
            manager_of(&drained.spec, paths)
                .status()
                .is_ok_and(|status| status.stopped)
        };
        let is_retired = record.rules.get(key).is_none_or(|rule| !rule.running) && is_stopped();
        if is_retired != drained.is_retired {
            Record::update(&paths.state(), |record| record.set_retired(key, is_retired))?;
        }
    }
    Ok(())
}

fn check_readiness(drained: &Drained, rule: Option<&Spec>, watch: &mut Watch, paths: &Paths) -> Result<(), DrainError> {
    // If another agent has drained the service, it holds this lock until the end of its run, so its drain is not undone too early.
    watch.lock()?;
    // After a rejection the service runs with its previous files, which the checks of the present rule may not fit. So in that case, and
    // if the service has no rule any more, the checks that those files once passed are used.
    let spec = match rule {
        Some(rule) if watch.record.rejection.is_none() => rule.clone(),
        _ => watch.with_accepted_checks(&drained.spec),
    };
    match check_health(&spec, paths) {
        Err(Failure::Died(..)) => Err(DrainError::NotRunning),
        Err(failure) => Err(DrainError::Failed(failure)),
        Ok(()) if watch.has_changes() => Err(DrainError::PendingChange),
        Ok(()) => Ok(()),
    }
}

pub(super) fn undrain(drained: &Drained, rule: &Spec, paths: &Paths) -> Result<(), DrainError> {
    let run = |command: &String| quiet_command::shell(command.as_str(), rule.timeout);
    // The commands of earlier rules run first. Their failure is ignored, because it may be the reason why they were replaced.
    for command in drained.owed.iter().filter(|command| !rule.undrain.contains(command)) {
        let _ = run(command);
    }
    for command in &rule.undrain {
        run(command).map_err(|failed| DrainError::Failed(Failure::Undrain(failed)))?;
    }
    Ok(Record::update(&paths.state(), |record| record.remove(rule))?)
}
