//! Chooses the steps that lead from the status of a service to what its rules ask for.

use serde::{Deserialize, Serialize};

use super::spec::Spec;
use super::status::{Status, Step};

/// What has changed since the service loaded its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigChange {
    Files,
    /// A file that systemd reads, which needs a daemon-reload and a restart.
    Unit,
}

/// Which version of its files a service finds on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// They have changed, and the service has yet to accept them.
    New,
    Unchanged,
    /// They are back after a revert, and are judged by the checks that accepted them.
    Previous,
}

/// The steps from a status to the spec. A service is enabled last, so that one that fails does not start at boot.
pub fn plan(spec: &Spec, status: Status, change: Option<ConfigChange>) -> Vec<Step> {
    // The step by which a running service would get its files: a reload if that is enough and allowed, and otherwise a restart.
    let load = match change {
        Some(ConfigChange::Files) if status.is_up && status.can_reload && !spec.restart && !status.is_outdated => {
            Some(Step::Reload)
        }
        None if !status.is_outdated => None,
        _ => Some(Step::Restart),
    };
    // The cluster decides where the unit of a package runs, so the agent never starts, stops or enables it. It only has the unit load its
    // files where it runs.
    if status.is_clustered {
        let runs_here = (status.is_up && !status.stopped) || spec.is_claimed;
        return match load {
            Some(step) if runs_here => vec![step],
            _ => Vec::new(),
        };
    }

    let state_step = if !spec.running {
        (!status.stopped).then_some(Step::Stop)
    } else if status.is_up && !status.stopped {
        load
    } else if status.is_up {
        // A oneshot that has succeeded runs again only if it has something to load.
        load.is_some().then_some(Step::Start)
    } else if status.stopped && !status.has_triggered {
        Some(Step::Start)
    } else {
        // Something of the service may still run with the old files.
        load.or(Some(Step::Start))
    };

    let at_boot = match (status.enabled, spec.enabled) {
        (Some(false), true) => Some(Step::Enable),
        (Some(true), false) => Some(Step::Disable),
        _ => None,
    };
    state_step.into_iter().chain(at_boot).collect()
}

/// Whether the steps of [`plan`] end the processes of the service.
pub fn interrupts(spec: &Spec, status: Status, change: Option<ConfigChange>) -> bool {
    plan(spec, status, change)
        .iter()
        .any(|step| matches!(step, Step::Restart | Step::Stop))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_leads_from_every_state_to_the_wanted_one() {
        use Step::{Reload, Restart, Start, Stop};
        let spec: Spec = serde_json::from_str(
            r#"{"name":"a","running":true,"enabled":true,"watch":[],"validate":[],"health":[],"restart":false,
                "timeout":{"secs":1,"nanos":0},"health_timeout":{"secs":1,"nanos":0},"settle":null,"optional":false}"#,
        )
        .unwrap();
        let to_stop = Spec {
            running: false,
            ..spec.clone()
        };

        // The steps to run it, to run it with changed files, and to stop it.
        for (is_up, stopped, is_clustered, expected) in [
            (true, false, false, [None, Some(Reload), Some(Stop)]),
            (false, true, false, [Some(Start), Some(Start), None]),
            (false, false, false, [Some(Start), Some(Restart), Some(Stop)]),
            (true, true, false, [None, Some(Start), None]),
            (true, false, true, [None, Some(Reload), None]),
            (false, true, true, [None; 3]),
            (false, false, true, [None; 3]),
        ] {
            let enabled = is_clustered.then_some(false);
            let status = Status {
                is_up,
                stopped,
                is_clustered,
                enabled,
                can_reload: true,
                ..Status::default()
            };
            let cases = [(&spec, None), (&spec, Some(ConfigChange::Files)), (&to_stop, None)];
            let steps = cases.map(|(spec, change)| plan(spec, status, change));
            assert_eq!(steps, expected.map(Vec::from_iter), "{status:?}");
        }
    }
}
