//! The checks that have accepted the files which a service runs with. A new check may be meant for new files only, so after a
//! revert these judge the old ones.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::DIR;
use crate::services::decisions::outcome::Passed;
use crate::services::decisions::spec::Spec;
use dsau_transfer::state::Store;

/// In the directory of the service.
const FILE: &str = "checks";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AcceptedChecks {
    /// The paths of the files that it runs with. A new rule may name others, and `cfagent --undo` reads no policy.
    #[serde(default)]
    pub watch: Vec<PathBuf>,
    /// The rule has kept it stopped, or was withdrawn together with its files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stopped: bool,
    validate: Vec<String>,
    health: Vec<String>,
    timeout: Duration,
    health_timeout: Duration,
    settle: Option<Duration>,
}

impl AcceptedChecks {
    /// `None` if they are unknown: the file is missing or damaged.
    pub fn read(dir: &Path) -> Option<AcceptedChecks> {
        Store::peek(&dir.join(FILE)).ok().flatten()
    }

    /// Those of the service with this key.
    pub fn of_service(state: &Path, key: &str) -> Option<AcceptedChecks> {
        AcceptedChecks::read(&state.join(DIR).join(key))
    }

    /// Records that a withdrawal has stopped the service with this key. No rule has run it with the files that the withdrawal restores.
    pub fn note_stop(state: &Path, key: &str) -> io::Result<()> {
        if AcceptedChecks::of_service(state, key).is_none_or(|checks| checks.is_stopped) {
            return Ok(());
        }
        let store = Store::open(&state.join(DIR).join(key))?;
        let updated = store.update(FILE, |checks: &mut AcceptedChecks| checks.is_stopped = true);
        updated.map(drop)
    }

    /// The spec for the old files: with these checks, and the longer of each time limit.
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

    /// Records a successful promise. A check that did not run counts only if it has passed before, or is in the first rule
    /// that is seen for the service.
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
        let updated = Store::open(dir)?.update(FILE, |checks: &mut AcceptedChecks| checks.clone_from(&new));
        updated.map(drop)
    }
}
