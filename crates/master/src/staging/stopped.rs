//! The change of a stopped rollout stays in the working tree, where the next push would take it along. This finds it there, also
//! in a file that has been edited further.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap};

use bstr::{BString, ByteSlice};
use serde::{Deserialize, Serialize};

use super::targets::Targets;
use super::{Plan, Staging, StagingError};
use crate::pushes::{Contents, MASTER_ONLY, ObjectKind, PushLog, TreeObject, TreeState};

/// Stopped changes that are remembered.
const MAX_STOPPED: usize = 8;
/// The largest file that is compared line by line.
const MAX_TEXT: u64 = 4 << 20;

/// The change from `base` to `revision` has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stopped {
    pub revision: u64,
    pub base: u64,
}

/// What a tree has of the change of a stopped rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedChange {
    pub revision: u64,
    /// The files that still have their change.
    pub paths: Vec<BString>,
    /// They are all that the revision changed.
    pub is_whole: bool,
}

impl Targets {
    /// Marks the change from the newest revision before, and from those that the failed hosts had.
    pub(super) fn mark_stopped(&mut self, revision: u64, bases: impl IntoIterator<Item = u64>) {
        let newest = self.newest(|entry| entry.origin != revision && !self.rolled_back.contains(&entry.origin));
        let bases: BTreeSet<u64> = bases.into_iter().chain(newest.map(|entry| entry.revision)).collect();
        self.stopped.retain(|stopped| stopped.revision != revision);
        self.stopped
            .extend(bases.into_iter().map(|base| Stopped { revision, base }));
        self.stopped.drain(..self.stopped.len().saturating_sub(MAX_STOPPED));
    }
}

/// Whether `now` has the change from `old` to `new`: its permissions, all lines that it added, and none that it removed.
fn has_change([old, new, now]: [Option<&TreeObject>; 3], contents: &Contents) -> bool {
    let (new, now) = match (new, now) {
        (Some(new), Some(now)) if !new.equals(now) => (new, now),
        _ => return new.is_some() == now.is_some(),
    };
    let permissions = |object: &TreeObject| (object.kind, object.mode, object.uid, object.gid);
    if permissions(new) != permissions(now) || new.kind != ObjectKind::File {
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
    counts.retain(|_, [old, new, _]| old != new);
    let is_kept = |[old, new, now]: &[usize; 3]| if new > old { now >= new } else { now <= new };
    (!counts.is_empty() || old.is_some_and(|old| old.digest == new.digest)) && counts.values().all(is_kept)
}

impl Stopped {
    /// `None` if the tree has nothing of it, or the revisions are no longer kept.
    fn found_in(self, tree: &TreeState, log: &PushLog) -> Option<StoppedChange> {
        let (base, stopped) = (log.tree(self.base).ok()??, log.tree(self.revision).ok()??);
        let mut paths: Vec<BString> = base.changes(&stopped).into_iter().map(|(path, _)| path).collect();
        paths.retain(|path| MASTER_ONLY.iter().all(|own| path != own));
        let changed = paths.len();
        paths.retain(|path| has_change([&base, &stopped, tree].map(|tree| tree.get(path)), &log.contents));
        let is_whole = paths.len() == changed;
        // A directory that was made for a file is no change of its own.
        paths.retain(|path| is_whole || tree.get(path).is_none_or(|object| object.kind != ObjectKind::Dir));
        (!paths.is_empty()).then_some(StoppedChange {
            revision: self.revision,
            paths,
            is_whole,
        })
    }
}

impl Staging<'_> {
    /// What a tree would bring to these hosts of stopped rollouts: a whole change if there is one, else a part.
    pub fn stopped_change(&self, tree: &TreeState, hosts: &[&str]) -> Result<Option<StoppedChange>, StagingError> {
        if self.targets.stopped.is_empty() {
            return Ok(None);
        }
        let log = self.master.push_log()?;
        let current: BTreeSet<u64> = hosts.iter().map(|host| self.targets.target_of(host).revision).collect();
        let current = LazyCell::new(|| Vec::from_iter(current.iter().map(|number| log.tree(*number).ok().flatten())));
        let found = self.targets.stopped.iter().filter_map(|stopped| {
            let mut found = stopped.found_in(tree, &log)?;
            let had = |tree: &Option<TreeState>| Some(stopped.found_in(tree.as_ref()?, &log)?.paths);
            let had: Vec<BTreeSet<BString>> = current
                .iter()
                .map(|tree| had(tree).into_iter().flatten().collect())
                .collect();
            found.paths.retain(|path| !had.iter().all(|paths| paths.contains(path)));
            (!found.paths.is_empty()).then_some(found)
        });
        Ok(found.max_by_key(|found| found.is_whole))
    }

    /// For a push to all hosts or a rollout, which an administrator wants although it has stopped changes: they are no longer
    /// marked once the plan is committed.
    pub fn forgive(&self, plan: &mut Plan, tree: &TreeState) -> Result<(), StagingError> {
        if !plan.wanted.stopped.is_empty() {
            let log = self.master.push_log()?;
            let is_absent = |stopped: &Stopped| stopped.found_in(tree, &log).is_none_or(|found| !found.is_whole);
            plan.wanted.stopped.retain(is_absent);
        }
        Ok(())
    }
}
