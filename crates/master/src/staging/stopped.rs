//! Finds stopped changes in a tree. A change that was stopped or rolled back stays in the working tree or in git, where the next push would
//! take it along. It is found even in a file that has been edited further.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap};
use std::fmt;

use bstr::{BString, ByteSlice};

use super::targets::{StopCause, Stopped};
use super::{Plan, Staging, StagingError};
use crate::history::{Contents, ObjectKind, PushLog, TreeObject, TreeState, path_of};
use dsau_base::text::normalized_host_name;

/// The largest file that is compared line by line.
const MAX_TEXT: u64 = 4 << 20;

impl fmt::Display for StoppedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.cause {
            StopCause::Interruption => "whose rollout was interrupted",
            StopCause::Rollback => "which was rolled back",
            StopCause::Failure => "whose rollout was stopped",
        };
        write!(f, "revision {}, {what}", self.revision)
    }
}

/// What a tree has of a stopped change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedChange {
    pub revision: u64,
    pub cause: StopCause,
    /// The files that still have their change.
    pub paths: Vec<BString>,
    /// `paths` are all the files that the revision changed.
    pub is_whole: bool,
}

impl Plan {
    /// Records each change that this rollback takes from a host as a stopped change, so that a later push does not bring it back unnoticed.
    pub(super) fn mark_rolled_back(&mut self) {
        let withdrawn_moves = self.before.registry.identities.keys().filter_map(|host| {
            let [from, to] = [&self.before, &self.wanted].map(|targets| targets.target_of(host));
            let is_gone = to.withdrawn.contains(&from.stack.last()?.generation);
            is_gone.then_some((from.revision, to.revision))
        });
        for (revision, base) in BTreeSet::from_iter(withdrawn_moves.filter(|(_, base)| *base > 0)) {
            self.wanted.add_stopped(Stopped {
                revision,
                base,
                cause: StopCause::Rollback,
                hosts: BTreeSet::new(),
            });
        }
    }
}

/// Whether `now` has the change from `old` to `new`: its permissions, all lines that it added, and none that it removed.
fn has_change([old, new, now]: [Option<&TreeObject>; 3], contents: &Contents) -> bool {
    let (new, now) = match (new, now) {
        (Some(new), Some(now)) if !new.equals(now) => (new, now),
        // The object is exactly as the change left it, or one of the two is absent. A removal is still there if both are absent.
        _ => return new.is_some() == now.is_some(),
    };
    let permissions = |object: &TreeObject| (object.kind, object.mode, object.uid, object.gid);
    if permissions(new) != permissions(now) || new.kind != ObjectKind::File {
        return false;
    }
    // The usual case after a rollback, which must not read the files again in every later push.
    if old.is_some_and(|old| old.digest == now.digest && old.digest != new.digest) {
        return false;
    }

    // For each line: how often the three versions have it.
    let mut counts = HashMap::<BString, [usize; 3]>::new();
    for (version, object) in [old, Some(new), Some(now)].into_iter().enumerate() {
        let Some(text) = object.map_or(Some(Vec::new()), |object| contents.text(&object.digest, MAX_TEXT)) else {
            return false;
        };
        for line in text.lines().map(|line| line.trim()).filter(|line| !line.is_empty()) {
            counts.entry(line.into()).or_default()[version] += 1;
        }
    }
    // Keep the lines that the change added or removed. An added one must still be there as often, and a removed one as rarely.
    counts.retain(|_, [old, new, _]| old != new);
    let is_kept = |[old, new, now]: &[usize; 3]| if new > old { now >= new } else { now <= new };
    if counts.is_empty() {
        // No line was added or removed. The change counts only if it left the content alone, and so was one of permissions.
        return old.is_some_and(|old| old.digest == new.digest);
    }
    counts.values().all(is_kept)
}

impl Staging<'_> {
    /// What `tree` has of a change. Returns `None` if it has nothing of it, or the revisions are no longer kept.
    fn found_in(&self, stopped: &Stopped, tree: &TreeState, log: &PushLog) -> Option<StoppedChange> {
        let edits = self.known_edits.of(stopped, log)?;
        let mut paths = Vec::new();
        for edit in edits.iter() {
            let versions = [edit.old.as_ref(), edit.new.as_ref(), tree.objects.get(&edit.key)];
            if has_change(versions, &log.contents) {
                paths.push(path_of(&edit.key));
            }
        }

        let is_whole = paths.len() == edits.len();
        // In a partial change, a directory does not count: it was only made for a file.
        paths.retain(|path| is_whole || tree.get(path).is_none_or(|object| object.kind != ObjectKind::Dir));
        (!paths.is_empty()).then_some(StoppedChange {
            revision: stopped.revision,
            cause: stopped.cause,
            paths,
            is_whole,
        })
    }

    /// Spares later pushes from reading the trees of the stopped changes.
    pub(crate) fn cache_stopped_changes(&self) -> Result<(), StagingError> {
        Ok(self.known_edits.save(&self.targets.stopped, &self.master.push_log()?)?)
    }

    /// Finds a stopped change that a push of `tree` would bring to `hosts`. Only the changes that were stopped for one of `causes` count.
    /// If there are several, a change that `tree` has as a whole is preferred to one that it has in part.
    pub fn stopped_change(
        &self,
        tree: &TreeState,
        hosts: &[&str],
        causes: &[StopCause],
    ) -> Result<Option<StoppedChange>, StagingError> {
        let marks: Vec<_> = self
            .targets
            .stopped
            .iter()
            .filter(|stopped| causes.contains(&stopped.cause))
            .collect();
        if marks.is_empty() {
            return Ok(None);
        }

        let log = self.master.push_log()?;
        let revisions: BTreeSet<u64> = hosts.iter().map(|host| self.targets.target_of(host).revision).collect();
        let current_trees =
            LazyCell::new(|| Vec::from_iter(revisions.iter().map(|number| log.tree(*number).ok().flatten())));
        let found = marks.into_iter().filter_map(|stopped| {
            let mut found = self.found_in(stopped, tree, &log)?;

            // A path is left out if all the hosts have its change already.
            let changed_paths = |tree: &Option<TreeState>| Some(self.found_in(stopped, tree.as_ref()?, &log)?.paths);
            let present: Vec<BTreeSet<BString>> = current_trees
                .iter()
                .map(|tree| changed_paths(tree).into_iter().flatten().collect())
                .collect();
            found
                .paths
                .retain(|path| !present.iter().all(|paths| paths.contains(path)));
            (!found.paths.is_empty()).then_some(found)
        });
        Ok(found.max_by_key(|found| (found.is_whole, found.cause)))
    }

    /// Finds a revision that was rolled back on other hosts, and of whose change `tree` has nothing. Returns its number, and those of
    /// `hosts` that still have the revision and so would lose the change.
    pub fn spread_rollback(
        &self,
        tree: &TreeState,
        hosts: &[&str],
    ) -> Result<Option<(u64, Vec<String>)>, StagingError> {
        for stopped in self
            .targets
            .stopped
            .iter()
            .filter(|stopped| stopped.cause == StopCause::Rollback)
        {
            let holders: Vec<_> = hosts
                .iter()
                .filter(|host| self.targets.target_of(host).revision == stopped.revision)
                .map(ToString::to_string)
                .collect();
            if !holders.is_empty() && self.found_in(stopped, tree, &self.master.push_log()?).is_none() {
                return Ok(Some((stopped.revision, holders)));
            }
        }
        Ok(None)
    }

    /// Makes the plan forget the stopped changes that `tree` contains as a whole. This is for a push to all hosts, which the administrator
    /// wants despite these changes.
    pub fn forgive(&self, plan: &mut Plan, tree: &TreeState) -> Result<(), StagingError> {
        self.unmark(plan, tree, |_| true)
    }

    /// As [`Staging::forgive`], for a rollout to some hosts. It forgets only the changes whose stopped rollouts it completes.
    pub fn forgive_completed(&self, plan: &mut Plan, tree: &TreeState, hosts: &[&str]) -> Result<(), StagingError> {
        let hosts: BTreeSet<_> = hosts
            .iter()
            .map(|host| normalized_host_name(host).into_owned())
            .collect();
        self.unmark(plan, tree, |stopped| {
            !stopped.hosts.is_empty() && stopped.hosts.is_subset(&hosts)
        })
    }

    /// Makes the plan forget each stopped change that `is_settled` accepts and that `tree` contains as a whole.
    fn unmark(
        &self,
        plan: &mut Plan,
        tree: &TreeState,
        is_settled: impl Fn(&Stopped) -> bool,
    ) -> Result<(), StagingError> {
        if !plan.wanted.stopped.is_empty() {
            let log = self.master.push_log()?;
            let is_in_tree = |stopped: &Stopped| self.found_in(stopped, tree, &log).is_some_and(|found| found.is_whole);
            plan.wanted
                .stopped
                .retain(|stopped| !(is_settled(stopped) && is_in_tree(stopped)));
        }
        Ok(())
    }
}
