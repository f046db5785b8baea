//! The format of the file `targets`, which has the fields of the registry at its top. `serde(flatten)` would buffer the records of all
//! hosts while it reads them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Stopped, Targets, UnfinishedRollback, UnfinishedRollout};
use crate::registry::{FormerHost, Record, Registry};
use crate::shared::{Shared, dense_map};
use crate::staging::stack::Target;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredTargets {
    default: Target,
    #[serde(deserialize_with = "dense_map")]
    hosts: Shared<BTreeMap<String, Target>>,
    ids: BTreeMap<u64, String>,
    #[serde(deserialize_with = "dense_map")]
    identities: Shared<BTreeMap<String, Record>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former: Vec<FormerHost>,
    private: Shared<BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rollout: Option<UnfinishedRollout>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rollback: Option<UnfinishedRollback>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_refused: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unfinished_hosts: Option<BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    undeployed: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    stopped: Vec<Stopped>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rolled_back: Vec<u64>,
}

impl From<StoredTargets> for Targets {
    fn from(stored: StoredTargets) -> Targets {
        Targets {
            registry: Registry {
                identities: stored.identities,
                former: stored.former,
                private: stored.private,
            },
            default: stored.default,
            hosts: stored.hosts,
            ids: stored.ids,
            rollout: stored.rollout,
            rollback: stored.rollback,
            was_refused: stored.was_refused,
            unfinished_hosts: stored.unfinished_hosts,
            undeployed: stored.undeployed,
            stopped: stored.stopped,
            rolled_back: stored.rolled_back,
        }
    }
}

impl From<Targets> for StoredTargets {
    fn from(targets: Targets) -> StoredTargets {
        StoredTargets {
            identities: targets.registry.identities,
            former: targets.registry.former,
            private: targets.registry.private,
            default: targets.default,
            hosts: targets.hosts,
            ids: targets.ids,
            rollout: targets.rollout,
            rollback: targets.rollback,
            was_refused: targets.was_refused,
            unfinished_hosts: targets.unfinished_hosts,
            undeployed: targets.undeployed,
            stopped: targets.stopped,
            rolled_back: targets.rolled_back,
        }
    }
}
