//! What surrounds each action of the package agent in a running cluster: a start that does not hold up other packages, and the
//! entries in the [history](crate::history).

mod background;

use crate::configuration::Configuration;
use crate::engine::{Engine, LocalRunner, Mode};
use crate::history::{Observation, Recorder};
use crate::package::{Parameters, Refusal};
use background::Start;
use dsau_base::sys::Paths;

/// Runs an OCF action; `agent` does the action itself.
pub fn run(
    action: &str,
    parameters: &Parameters,
    paths: &Paths,
    agent: impl FnOnce() -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let start = Start::new(parameters, paths);
    if action == "monitor" {
        return start.status().unwrap_or_else(agent);
    }
    // An agent that is called outside of a cluster has nothing to wait for and nobody to report to.
    let configuration = ["start", "stop"].contains(&action).then(|| Configuration::load(paths));
    let Some(configuration) = configuration.flatten() else {
        return agent();
    };
    let recorder = Recorder::new(paths, &configuration, &parameters.node);
    let package = &parameters.package;
    if action == "stop" {
        // The cause must be read while it is still visible, and must not delay the halt.
        let cancelled = start.cancel();
        let (observation, result) = std::thread::scope(|scope| {
            let observation = scope.spawn(|| Observation::now(&recorder));
            let result = agent();
            (observation.join().unwrap_or_default(), result)
        });
        start.clear();
        if !cancelled || result.is_err() {
            recorder.halted(package, &observation, reason(&result));
        }
        return result;
    }
    if !background::is_worker() {
        return start.spawn_worker();
    }
    start.work(&configuration, agent, &recorder)
}

fn reason(result: &Result<(), Refusal>) -> Option<&str> {
    result.as_ref().err().map(|refusal| refusal.why.as_str())
}

/// Whether the cluster leaves a package alone, as in maintenance mode. Its failures must not be reported then.
pub fn is_unmanaged(package: &str) -> bool {
    let state = Engine::new(&LocalRunner).state();
    state.is_ok_and(|state| state.instances(package).any(|instance| !instance.managed))
}

/// Whether the services of a package are left to the administrator. Those of a detached package are still restarted.
pub(crate) fn is_in_maintenance(package: &str) -> bool {
    let is_detached = || {
        let flags = Engine::new(&LocalRunner).flags();
        flags.is_ok_and(|flags| matches!(flags.modes.get(package), Some(Mode::Detached(_))))
    };
    // An instance whose halt has failed is unmanaged, too.
    let state = Engine::new(&LocalRunner).state();
    state.is_ok_and(|state| state.instances(package).any(|one| !one.managed && !one.blocked)) && !is_detached()
}
