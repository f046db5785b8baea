//! Whether a checkout or a revision has the commit of an earlier push.
//!
//! A shallow clone still names the parents of its oldest commits, and the push history records the ancestors that earlier pushes found for
//! those commits. So a job that deploys every commit from a clone of depth 1 loses nothing.

use bstr::{BString, ByteSlice};

use super::git::{GitError, Repository};
use crate::history::Push;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ancestry {
    Contained,
    /// The commit is not contained, or the earlier push had uncommitted edits, or git cannot tell.
    Missing,
    /// The history of a shallow clone ends before it can tell.
    CutOff,
}

/// The abbreviated hash in the title of a commit; `None` for a dirty one.
pub(crate) fn hash_of(title: &str) -> Option<&str> {
    let hash = title.split(' ').next()?;
    (!hash.is_empty() && hash.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(hash)
}

/// Compares two abbreviated hashes. Clones abbreviate to different lengths.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    !one.is_empty() && !other.is_empty() && (one.starts_with(other) || other.starts_with(one))
}

fn has_ancestor(push: &Push, hash: &str) -> bool {
    push.ancestors
        .iter()
        .any(|ancestor| is_same(ancestor.as_bytes(), hash.as_bytes()))
}

/// Whether `revision` contains the commit of the revision `earlier`, judged by the history alone. One revision can be pushed several times,
/// from clones of different depths. Returns `None` unless the first push of `revision` has recorded that commit as missing.
pub(crate) fn recorded_ancestry(pushes: &[Push], revision: u64, earlier: u64) -> Option<Ancestry> {
    let pushes_of_revision = || pushes.iter().filter(|push| push.tree == revision);
    let first = pushes_of_revision().next()?;
    if !first.lacks.contains(&earlier) {
        return None;
    }

    // A later push of the same revision, from a deeper clone, may have found the commit after all.
    let hash = pushes
        .iter()
        .find(|push| push.tree == earlier)
        .and_then(|push| hash_of(&push.commit));
    if hash.is_some_and(|hash| pushes_of_revision().any(|push| has_ancestor(push, hash))) {
        return Some(Ancestry::Contained);
    }

    // The commit is certainly missing only if a clone that was deep enough has failed to find it.
    let is_certain = pushes_of_revision().any(|push| push.lacks.contains(&earlier) && !push.cut_off.contains(&earlier));
    Some(if is_certain {
        Ancestry::Missing
    } else {
        Ancestry::CutOff
    })
}

impl Repository {
    /// How the last commit relates to the one with this title. `pushes` is the history.
    pub fn ancestry(&self, title: &str, pushes: &[Push]) -> Ancestry {
        let Some(hash) = hash_of(title) else {
            return Ancestry::Missing;
        };
        if self.holds(&["merge-base", "--is-ancestor", hash, "HEAD"]) == Ok(true) {
            return Ancestry::Contained;
        }

        // Git has not found the commit. That is final, unless the clone is shallow and the commit may lie beyond its oldest ones.
        let Ok(Some(commits)) = self.commits_if_cut_off() else {
            return Ancestry::Missing;
        };

        let is_known = |hash: &str| commits.iter().any(|commit| is_same(commit, hash.as_bytes()));
        // An earlier push can bridge the gap: the pushed commit is an ancestor of HEAD, and `hash` is a recorded ancestor of that commit.
        let is_proof = |push: &Push| {
            // The title of a commit is `HASH Subject` or `HASH-dirty Subject`.
            let pushed_hash = push.commit.split([' ', '-']).next();
            has_ancestor(push, hash) && pushed_hash.is_some_and(is_known)
        };
        if is_known(hash) || pushes.iter().any(is_proof) {
            Ancestry::Contained
        } else {
            Ancestry::CutOff
        }
    }

    /// The last commit, its ancestors in this clone, and the parents that the clone lacks. `None` if it lacks none.
    fn commits_if_cut_off(&self) -> Result<Option<Vec<BString>>, GitError> {
        if self.ask(&["rev-parse", "--is-shallow-repository"], b"")?.trim() != b"true" {
            return Ok(None);
        }

        // Git treats the oldest commits of a shallow clone as roots, but their headers still name their parents.
        let mut commits = Vec::new();
        for oldest in self.ask(&["rev-list", "--max-parents=0", "HEAD", "--"], b"")?.lines() {
            let text = self.ask(&[b"cat-file", &b"commit"[..], oldest], b"")?;
            commits.extend(
                text.lines()
                    .take_while(|line| !line.is_empty())
                    .filter_map(|line| line.strip_prefix(b"parent ").map(BString::from)),
            );
        }

        if commits.is_empty() {
            return Ok(None);
        }
        commits.extend(self.ask(&["rev-list", "HEAD", "--"], b"")?.lines().map(BString::from));
        Ok(Some(commits))
    }
}
