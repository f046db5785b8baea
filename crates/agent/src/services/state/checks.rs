//! The checks that have accepted the files which a service runs with. A new check may be meant for new files only, so after a
//! revert these judge the old ones.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::services::decisions::outcome::Passed;
use crate::services::decisions::spec::Spec;
use dsau_transfer::state::Store;

/// In the directory of the service.
const FILE: &str = "checks";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AcceptedChecks {
    /// For `cfagent --undo`, which reads no policy.
    #[serde(default)]
    pub watch: Vec<PathBuf>,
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
                (new.timeout, new.health_timeout, new.settle) = (old.timeout, old.health_timeout, old.settle);
            }
        }
        if old.as_ref() == Some(&new) {
            return Ok(());
        }
        let updated = Store::open(dir)?.update(FILE, |checks: &mut AcceptedChecks| checks.clone_from(&new));
        updated.map(drop)
    }
}
