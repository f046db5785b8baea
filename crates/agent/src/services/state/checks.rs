//! Remembers the `validate=` and `health=` commands, or *checks*, that the files of a service have last passed.
//!
//! A push may change a service's files and its checks together: it adds a page `/status` to nginx, and a health check that fetches this
//! page. If the new files fail and are reverted, the old files would fail the new check too. So the old files are judged by the checks
//! that are recorded here.
//!
//! A *withdrawal* takes a whole revision back, with its files and its rules. The *key* of a service names its state directory.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::DIR;
use crate::services::decisions::outcome::Passed;
use crate::services::decisions::spec::Spec;
use dsau_transfer::state::Store;
use dsau_transfer::state::files::CHECKS;

/// What the rule of one service said when its promise last succeeded.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AcceptedChecks {
    /// The paths that the rule watched. They are recorded because a new rule may watch other paths, and because `cfagent --undo` reads no
    /// policy.
    #[serde(default)]
    pub watch: Vec<PathBuf>,
    /// No rule has run the service with its present files: the rule keeps it stopped, or a withdrawal has stopped it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stopped: bool,
    validate: Vec<String>,
    health: Vec<String>,
    timeout: Duration,
    health_timeout: Duration,
    settle: Option<Duration>,
}

impl AcceptedChecks {
    /// Reads the record from the state directory of a service. `None` if the file is missing or damaged.
    pub fn read(dir: &Path) -> Option<AcceptedChecks> {
        Store::load(&dir.join(CHECKS))
    }

    /// As [`AcceptedChecks::read`], for the service with this key. `state` is the state directory of the agent.
    pub fn of_service(state: &Path, key: &str) -> Option<AcceptedChecks> {
        AcceptedChecks::read(&state.join(DIR).join(key))
    }

    /// Records that a withdrawal has stopped the service with this key. The withdrawal restores files with which no rule has run the
    /// service, such as the defaults of its package. So the next start counts as a first start: if it fails, the service stays off, and
    /// is not started with those files.
    pub fn note_stop(state: &Path, key: &str) -> io::Result<()> {
        if AcceptedChecks::of_service(state, key).is_none_or(|checks| checks.is_stopped) {
            return Ok(());
        }
        let store = Store::open(&state.join(DIR).join(key))?;
        store.update(CHECKS, |checks: &mut AcceptedChecks| checks.is_stopped = true)
    }

    /// Returns `spec` as it applies to the old files after a revert: with the recorded checks in place of its own, and with the longer of
    /// each time limit.
    pub fn apply_to(self, spec: &Spec) -> Spec {
        Spec {
            validate: self.validate,
            health: self.health,
            timeout: spec.timeout.max(self.timeout),
            health_timeout: spec.health_timeout.max(self.health_timeout),
            settle: spec.settle.max(self.settle),
            ..spec.clone()
        }
    }

    /// Records the rule `spec` after its promise has succeeded. `passed` says which kinds of checks have run and passed in this promise.
    pub fn record(dir: &Path, spec: &Spec, passed: Passed) -> io::Result<()> {
        let old = AcceptedChecks::read(dir);
        let mut new = AcceptedChecks {
            watch: spec.watch.clone(),
            is_stopped: !spec.running,
            validate: spec.validate.clone(),
            health: spec.health.clone(),
            timeout: spec.timeout,
            health_timeout: spec.health_timeout,
            settle: spec.settle,
        };

        // A check that did not run has proved nothing, so it is kept only if the old record has it too. New time limits likewise wait
        // until the health checks have passed. Without an old record, the rule is taken as it is.
        if let Some(old) = &old {
            new.validate
                .retain(|check| passed.validate || old.validate.contains(check));
            new.health.retain(|check| passed.health || old.health.contains(check));
            if !passed.health {
                new.timeout = old.timeout;
                new.health_timeout = old.health_timeout;
                new.settle = old.settle;
            }
        }

        if old.as_ref() == Some(&new) {
            return Ok(());
        }
        Store::open(dir)?.update(CHECKS, |checks: &mut AcceptedChecks| checks.clone_from(&new))
    }
}
