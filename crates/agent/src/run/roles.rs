//! What a run knows about the roles that describe themselves. `actions/roles` acts on it.

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use bstr::{BString, ByteSlice};

use dsau_policy::canonify;
use dsau_policy::role_description::{Refusal, RoleDescription};
use dsau_policy::role_paths::RolePath;

/// These fields of [`dsau_policy::Program`].
#[derive(Default)]
pub struct DescribedRoles {
    pub descriptions: BTreeMap<String, Arc<RoleDescription>>,
    pub refusals: Vec<Refusal>,
    pub refused_paths: Vec<BString>,
}

impl DescribedRoles {
    /// Whether the run lacks the rules of a refused role. What no rule names may then still be wanted, so nothing is dropped for that.
    pub fn has_refusal(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// Whether a class directory belongs with a refused role: it is a part of the role, or has its name.
    pub fn is_of_refused(&self, directory: &[u8]) -> bool {
        let class = RolePath::of(directory).map_or_else(|| canonify(directory), |path| path.role.into());
        self.refusals.iter().any(|refusal| refusal.role == class.as_bstr())
    }
}

/// What outlasts a phase.
#[derive(Debug, Default)]
pub struct RoleState {
    /// The paths, with wildcards, at which roles that come to this host in this run have looked for hand-made files.
    pub examined: Vec<BString>,
    /// The files that have been seen at those paths.
    pub seen: HashSet<PathBuf>,
}
