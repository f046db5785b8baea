//! What surrounds each action of the package agent in a running cluster: the checks with the other nodes, a start that does
//! not hold up other packages, and the entries in the [history](crate::history).

mod background;

use crate::configuration::Configuration;
use crate::control;
use crate::engine::RecentState;
use crate::history::{Observation, Recorder};
use crate::package::{ActionFailure, ClusterChecks, Parameters};
use background::Start;
use dsau_base::sys::Paths;

/// Runs an OCF action; `agent` does the action itself.
pub fn run(
    action: &str,
    checks: &Checks<'_>,
    agent: impl FnOnce() -> Result<(), ActionFailure>,
) -> Result<(), ActionFailure> {
    let Checks {
        parameters,
        paths,
        state,
    } = checks;
    let start = Start::new(parameters, paths);
    if action == "monitor" {
        // A start that runs in the background answers for the package. If there is no such answer, the agent does the check.
        return start.status().unwrap_or_else(agent);
    }
    if action != "start" && action != "stop" {
        return agent();
    }

    // An agent that is called outside of a cluster has nothing to wait for and nobody to report to.
    let Some(configuration) = Configuration::load(paths) else {
        return agent();
    };

    let recorder = Recorder::new(paths, &configuration, &parameters.node);
    let package = &parameters.package;
    if action == "stop" {
        let cancelled = start.cancel();
        // The cause of the halt must be read while it is still visible, and must not delay the halt.
        let (observation, result) = std::thread::scope(|scope| {
            let observation = scope.spawn(|| Observation::now(&recorder));
            let result = agent();
            (observation.join().unwrap_or_default(), result)
        });
        start.clear();
        // A package whose start was cancelled has never been up, so its halt is recorded only if it fails.
        if !cancelled || result.is_err() {
            recorder.halted(package, &observation, reason(&result));
        }
        return result;
    }

    // The action is `start`, and it takes two processes. The one that Pacemaker has called runs this program again as a background
    // worker. The worker also arrives here, and does the real start.
    if !background::is_worker() {
        return start.spawn_worker();
    }
    start.work(&configuration, agent, &recorder, state)
}

fn reason(result: &Result<(), ActionFailure>) -> Option<&str> {
    result.as_ref().err().map(|refusal| refusal.why.as_str())
}

/// Records that a service of a package has been started again.
pub fn record_restart(parameters: &Parameters, paths: &Paths, why: &str) {
    if let Some(configuration) = Configuration::load(paths) {
        Recorder::new(paths, &configuration, &parameters.node).restarted(&parameters.package, why);
    }
}

/// The checks for one package in the cluster of this node.
pub struct Checks<'a> {
    pub parameters: &'a Parameters,
    pub paths: &'a Paths,
    pub state: RecentState,
}

impl ClusterChecks for Checks<'_> {
    fn ensure_current(&self) -> Result<(), String> {
        control::ensure_current(self.paths, &self.parameters.package, &self.state).map_err(|error| error.to_string())
    }

    fn ensure_accounted(&self) -> Result<(), String> {
        control::ensure_accounted(self.paths, &self.parameters.package, &self.state).map_err(|error| error.to_string())
    }

    fn ensure_disks_free(&self, warn: &dyn Fn(&str)) -> Result<(), String> {
        let check = control::taken_elsewhere(self.paths, &self.parameters.package, &self.parameters.node);
        for warning in check.warnings() {
            warn(&warning);
        }
        check.conflict.map_or(Ok(()), |conflict| Err(conflict.to_string()))
    }
}
