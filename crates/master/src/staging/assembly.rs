//! Assembles a revision: all that the master adds to the files of a site, or changes in them, before it records the tree.
//!
//! 1. [`adopt`] gives a copy of a site what the master itself decides. The working tree has that already if it is read in place.
//! 2. A push checks the policy.
//! 3. [`Staging::complete`] adds what follows from the policy and the registry. [`Staging::freeze`] does so for a tree that needs no check.
//!
//! | file | owns |
//! |---|---|
//! | `own_files` | the list of hosts, and the recipients of secrets |
//! | `checkout` | the owners, modes and times of files from git |
//! | `members` | the members of groups |

mod checkout;
mod members;
mod own_files;

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{Staging, StagingError};
use crate::history::{GOLDEN, ObjectKind, PushLog, RECIPIENTS, Retention, TreeState, VALUES};
use dsau_policy::{Outline, SiteRules};

/// Where a copy of a site came from.
#[derive(Clone, Copy)]
pub(crate) enum CopyOf {
    WorkingTree,
    Checkout {
        /// The mode with which git creates files there.
        git_mode: Option<u32>,
        rules: SiteRules,
    },
    Revision,
}

/// Gives a stored copy the master's own files and the wizard's settings.
pub(crate) fn adopt(tree: &mut TreeState, copy: CopyOf, working_tree: &Path, log: &PushLog) -> io::Result<()> {
    match copy {
        CopyOf::WorkingTree => own_files::add_host_list(tree, working_tree, log)?,
        CopyOf::Checkout { git_mode, rules } => {
            own_files::add_host_list(tree, working_tree, log)?;
            if !tree.objects.contains_key(RECIPIENTS) {
                own_files::add_file(tree, working_tree, Path::new(RECIPIENTS), log)?;
            }
            checkout::disown(tree, git_mode, rules);
            checkout::set_times(tree, &log.newest()?);
        }
        CopyOf::Revision => {}
    }
    log.with_site(tree, None)
}

impl Staging<'_> {
    /// Stores the working tree, with the members of its groups as far as they are known.
    pub fn freeze(&mut self) -> Result<TreeState, StagingError> {
        let mut frozen = self
            .master
            .push_log()?
            .freeze(Retention::Revision)
            .map_err(StagingError::Freeze)?;
        self.mark_ranges(&mut frozen);
        let outline = self.accept(&frozen)?;
        self.add_members(&mut frozen, &outline)?;
        Ok(frozen)
    }

    /// Adds the members of the groups to a stored tree that is about to be pushed. Fails if these members are in doubt, or if a secret
    /// cannot be served. If the tree is that of the `earlier` revision, its groups keep their members.
    pub(crate) fn complete(&mut self, frozen: &mut TreeState, earlier: Option<u64>) -> Result<(), StagingError> {
        match earlier {
            Some(number) => frozen.expands_ranges = self.master.push_log()?.tree_or_empty(number).expands_ranges,
            None => self.mark_ranges(frozen),
        }

        let outline = self.accept(frozen)?;
        if earlier.is_none()
            && let Some(doubt) = self.add_members(frozen, &outline)?
        {
            return Err(StagingError::Members(doubt));
        }
        self.check_secrets(frozen)
    }

    /// Only a tree that has ranges keeps the mark, so that all others keep their IDs.
    fn mark_ranges(&self, frozen: &mut TreeState) {
        frozen.expands_ranges = true;
        frozen.expands_ranges = self.outline(frozen).has_ranges();
    }

    /// Checks that a tree can be served, and notes in the registry which of its directories are private. Returns the policy of the tree.
    fn accept(&mut self, frozen: &TreeState) -> Result<Arc<Outline>, StagingError> {
        let is_link = |name: &&str| {
            frozen
                .get(name.as_bytes())
                .is_some_and(|found| found.kind == ObjectKind::Link)
        };
        if let Some(name) = ["inputs", GOLDEN, VALUES].into_iter().find(is_link) {
            return Err(StagingError::Link(name));
        }
        if frozen.get(b"inputs/cfagent.conf").is_none() {
            return Err(StagingError::NoPolicy);
        }

        let outline = self.outline(frozen);
        self.targets.registry.protect_directories(frozen, &outline);
        Ok(outline)
    }
}
