//! Keeps a push from silently taking away a commit that hosts have got from a checkout.

use std::collections::BTreeSet;

use bstr::BString;

use super::{Doubt, Notice, Operator, Origin, Pace, PushError, Request, Source};
use crate::checkout::{Ancestry, base_of, hash_of, recorded_ancestry};
use crate::history::{Push, SECRET_SUFFIX, TreeState, path_of, place_of};
use crate::staging::Staging;

/// Compares the tree of a push with the revisions that hosts have got from checkouts.
pub(super) struct Deployed<'a> {
    staging: &'a Staging<'a>,
    request: &'a Request<'a>,
    /// The tree that is pushed.
    tree: &'a TreeState,
    pushes: Vec<Push>,
}

/// How a checkout relates to the revisions in use. See the fields of [`Push`].
#[derive(Default)]
pub(super) struct Comparison {
    pub ancestors: Vec<String>,
    pub lacks: Vec<u64>,
    pub cut_off: Vec<u64>,
}

impl<'a> Deployed<'a> {
    pub fn new(staging: &'a Staging<'a>, request: &'a Request<'a>, tree: &'a TreeState) -> Result<Self, PushError> {
        let pushes = staging.master().push_log().and_then(|log| log.pushes());
        Ok(Deployed {
            staging,
            request,
            tree,
            pushes: pushes.map_err(PushError::History)?,
        })
    }

    pub fn compare(&self, source: &Source, operator: &mut dyn Operator) -> Result<Comparison, PushError> {
        let doubt = match source.origin() {
            Origin::Checkout(_) => return self.compare_checkout(source, operator),
            Origin::WorkingTree => self.doubt_working_tree(source),
            Origin::Revision(number) => self.doubt_revision(*number),
        };
        if let Some(doubt) = doubt {
            self.request.settle(doubt, operator)?;
        }
        Ok(Comparison::default())
    }

    /// The first entry of the history with this revision. If that entry is a checkout with uncommitted edits, and the same tree was later
    /// pushed from a clean commit, the later entry is returned.
    fn first_with(&self, revision: u64) -> Option<&Push> {
        let entries = || self.pushes.iter().filter(|push| push.tree == revision);
        let is_clean_checkout = |push: &&Push| !push.from.is_empty() && hash_of(&push.commit).is_some();

        let first = entries().next()?;
        if first.from.is_empty() {
            return Some(first);
        }
        entries().find(is_clean_checkout).or(Some(first))
    }

    /// The title of the commit of a revision that was pushed from a checkout.
    fn commit_of(&self, revision: u64) -> Option<&str> {
        let first = self.first_with(revision)?;
        (!first.from.is_empty() && !first.commit.is_empty()).then_some(first.commit.as_str())
    }

    /// The paths in which hosts would see a difference between a revision and the tree.
    fn differences(&self, revision: u64) -> Option<Vec<BString>> {
        let log = self.staging.master().push_log().ok()?;
        let old = log.tree_or_empty(revision);
        let old_delivers = old.delivered(&log.contents);
        let new_delivers = self.tree.delivered(&log.contents);
        let mut paths = old.differing_files(self.tree);
        paths.retain(|path| old_delivers(path) || new_delivers(path));
        Some(paths)
    }

    fn differs_from(&self, revision: u64) -> bool {
        self.differences(revision).is_none_or(|paths| !paths.is_empty())
    }

    /// The title of the commit that the tree must contain to lose nothing of a revision. A revision with uncommitted edits has a title
    /// with `-dirty`, which no tree contains. That mark is removed if the tree has these edits too, or if no host gets them.
    fn required_commit(&self, revision: u64, title: &str) -> String {
        let edits = self.first_with(revision).map_or(&[][..], |push| &push.edits);
        // Whether a path is at or below one of the uncommitted edits.
        let is_edit = |path: &BString| {
            edits.iter().map(|key| path_of(key)).any(|edit| {
                path.strip_prefix(edit.as_slice())
                    .is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
            })
        };
        let is_kept = || {
            self.differences(revision)
                .is_some_and(|paths| !paths.iter().any(is_edit))
        };
        if !edits.is_empty() && is_kept() {
            base_of(title)
        } else {
            title.into()
        }
    }

    /// The revisions that the hosts of the push have now.
    fn replaced(&self) -> BTreeSet<u64> {
        self.request
            .hosts
            .iter()
            .map(|host| self.staging.targets().revision_of(host).number)
            .collect()
    }

    /// The doubt about pushing the working tree to hosts that have a revision from a checkout. It arises if the working tree is not known
    /// to contain the commit of that revision, and hosts would see a difference.
    fn doubt_working_tree(&self, source: &Source) -> Option<Doubt> {
        let revisions = self.staging.targets().of_checkouts(self.request.hosts);
        revisions.into_iter().rev().find_map(|revision| {
            let Push { from, commit, .. } = self.first_with(revision).cloned().unwrap_or_default();
            let ancestry = source.ancestry(&self.required_commit(revision, &commit), &self.pushes);
            (ancestry != Some(Ancestry::Contained) && self.differs_from(revision)).then(|| Doubt::Stale {
                revision,
                from: if from.is_empty() { "a checkout".into() } else { from },
                is_shallow: ancestry == Some(Ancestry::CutOff),
            })
        })
    }

    /// The doubt about pushing the stored revision `number` again. Its repository is not available, so it is taken to lack the commit of
    /// every later revision. For an earlier revision, the history says what git found when `number` was pushed.
    fn doubt_revision(&self, number: u64) -> Option<Doubt> {
        self.replaced().into_iter().find_map(|revision| {
            let ancestry = if revision > number {
                Ancestry::Missing
            } else {
                recorded_ancestry(&self.pushes, number, revision)?
            };
            let commit = self.commit_of(revision)?;
            (ancestry != Ancestry::Contained && self.differs_from(revision)).then(|| Doubt::Outdated {
                number,
                revision,
                commit: commit.into(),
                is_shallow: ancestry == Ancestry::CutOff,
            })
        })
    }

    /// Compares a checkout with the revisions in use. A missing commit stops no script, because test hosts go from branch to branch.
    fn compare_checkout(&self, source: &Source, operator: &mut dyn Operator) -> Result<Comparison, PushError> {
        let replaced = self.replaced();
        let mut comparison = Comparison::default();
        for revision in self.staging.targets().in_use() {
            let Some(commit) = self.commit_of(revision) else {
                continue;
            };

            let required = self.required_commit(revision, commit);
            match source.ancestry(&required, &self.pushes) {
                Some(Ancestry::Contained) => comparison.ancestors.extend(hash_of(&required).map(String::from)),
                Some(ancestry) if self.differs_from(revision) => {
                    let is_shallow = ancestry == Ancestry::CutOff;
                    comparison.lacks.push(revision);
                    if is_shallow {
                        comparison.cut_off.push(revision);
                    }
                    if replaced.contains(&revision) {
                        operator.tell(Notice::LacksCommit {
                            revision,
                            commit,
                            is_shallow,
                        });
                    }
                }
                _ => {}
            }
        }

        if self.request.pace != Pace::Preview
            && let Some(doubt) = replaced
                .iter()
                .rev()
                .find_map(|revision| self.doubt_checkout(*revision, source))
        {
            self.request.settle(doubt, operator)?;
        }
        if let Some(doubt) = self.doubt_modes(source) {
            self.request.settle(doubt, operator)?;
        }
        Ok(comparison)
    }

    /// The doubt about new objects whose modes are taken for those of a umask. The review compares the others with their earlier modes.
    fn doubt_modes(&self, source: &Source) -> Option<Doubt> {
        let mut paths = source.guessed_modes();
        paths.retain(|path| place_of(path).is_some() && !path.ends_with(SECRET_SUFFIX.as_bytes()));
        if paths.is_empty() {
            return None;
        }

        let log = self.staging.master().push_log().ok()?;
        for revision in self.staging.targets().in_use() {
            let tree = log.tree_or_empty(revision);
            paths.retain(|path| tree.get(path).is_none());
        }
        (!paths.is_empty()).then_some(Doubt::Opened(paths))
    }

    /// The doubt about replacing a revision by a checkout. The revision may also come from a working tree under git.
    fn doubt_checkout(&self, revision: u64, source: &Source) -> Option<Doubt> {
        let push = self.first_with(revision).filter(|push| !push.commit.is_empty())?;
        // Whoever goes on editing in a clone replaces her own uncommitted edits. Those of the working tree are not recorded.
        let required = if push.from.is_empty() || push.from == source.place() {
            base_of(&push.commit)
        } else {
            self.required_commit(revision, &push.commit)
        };
        let ancestry = source.ancestry(&required, &self.pushes)?;
        let is_deployer = push.author.is_empty() || push.author == push.user;
        (ancestry != Ancestry::Contained && self.differs_from(revision)).then(|| Doubt::Behind {
            revision,
            commit: push.commit.clone(),
            author: if is_deployer {
                push.user.clone()
            } else {
                format!("{}, deployed by {}", push.author, push.user)
            },
            is_shallow: ancestry == Ancestry::CutOff,
        })
    }
}
