//! The commits that a checkout has. With them, a master can tell whether a checkout on another machine contains an earlier commit.

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use super::git::{GitError, Repository};

/// The digits that are kept of a hash. The history has abbreviated hashes, which are compared by their beginnings.
const HASH_LENGTH: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// The last commit, its ancestors in this clone, and the parents that a shallow clone names but lacks.
    pub(super) commits: Vec<String>,
    /// The clone lacks such a parent.
    pub(super) is_cut_off: bool,
}

impl Repository {
    pub(super) fn is_shallow(&self) -> Result<bool, GitError> {
        Ok(self.ask(&["rev-parse", "--is-shallow-repository"], b"")?.trim() == b"true")
    }

    pub(crate) fn lineage(&self) -> Result<Lineage, GitError> {
        let shortened = |hash: &[u8]| hash[..hash.len().min(HASH_LENGTH)].to_str_lossy().into_owned();
        let mut commits = Vec::new();
        if self.is_shallow()? {
            // Git treats the oldest commits of a shallow clone as roots, but their headers still name their parents.
            for oldest in self.ask(&["rev-list", "--max-parents=0", "HEAD", "--"], b"")?.lines() {
                let text = self.ask(&[&b"cat-file"[..], b"commit", oldest], b"")?;
                commits.extend(
                    text.lines()
                        .take_while(|line| !line.is_empty())
                        .filter_map(|line| line.strip_prefix(b"parent ").map(shortened)),
                );
            }
        }

        let is_cut_off = !commits.is_empty();
        let own = self.ask(&["rev-list", "--ignore-missing", "HEAD", "--"], b"")?;
        commits.extend(own.lines().map(shortened));
        Ok(Lineage { commits, is_cut_off })
    }
}
