//! The list of pushes, with the tree of each.
//!
//! Every push has a number. A tree is stored once, under the number of the push that had it first, and that number is its *revision*. If
//! push 9 sends the same files as push 8, its entry has `number` 9 and `tree` 8.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};
use serde::{Deserialize, Serialize};

use super::content::Contents;
use super::diff::diff;
use super::inputs::outline_in;
use super::outcome::Outcome;
use super::recent::RecentTrees;
use super::restore::keep_site;
use super::tree::{TreeChange, TreeState};
use dsau_base::hosts::{self, Host};
use dsau_base::sys::lock;
use dsau_transfer::fsx::{Dir, Revision};
use dsau_transfer::state::{Store, key_of};

/// Pushes in the list.
const MAX_PUSHES: usize = 500;
/// Bytes of all contents. The oldest trees are dropped beyond that, their entries in the list stay.
const MAX_BYTES: u64 = 1 << 30;
/// Changed paths that an entry names.
pub(crate) const MAX_PATHS: usize = 50;
/// Bytes of the names of the hosts of one move.
const MAX_HOST_LIST: usize = 4000;
/// Reruns that an entry keeps.
const MAX_RERUNS: usize = 20;
/// Pushes beyond [`MAX_PUSHES`] that are dropped together.
const PRUNE_STEP: usize = 20;
/// The newest pushes, which stay even if they changed nothing.
const KEPT_IDLE: usize = 50;

pub(super) const LOG: &str = "log";
const TREE: &str = "tree.";
const NOT_KEPT: &str = "its files are no longer kept";

pub(crate) fn file_of(number: u64) -> String {
    format!("{TREE}{number}")
}

/// One push.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Push {
    /// Counted from 1.
    pub number: u64,
    /// The push that had this tree first: the number of its revision. 0: the tree was not recorded.
    pub tree: u64,
    /// In seconds since the epoch.
    pub at: i64,
    /// Who did it.
    pub user: String,
    /// The commit of the tree, if it is under git.
    pub commit: String,
    /// The author of that commit.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// The escaped paths in which a checkout differed from that commit, unless they were too many.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub edits: Vec<String>,
    /// The checkout that the tree came from; empty for the working tree.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from: String,
    /// The revisions that were in use at that time, and whose commits the checkout lacked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<u64>,
    /// Those of `lacks` whose commits a shallow clone could not look up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<u64>,
    /// The hashes of the commits of the revisions in use that the checkout did contain.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<String>,
    /// With staging: the hosts that got another revision. `None` without staging, and in the entries of version 0.4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moves: Option<Vec<HostMove>>,
    /// The classes that the push defined for the agents with `-D`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub defines: Vec<String>,
    /// The tree is that of this earlier push; 0: it is not a rollback.
    pub restores: u64,
    /// The changes, each as its letter ([`TreeChange::letter`]) and its escaped path. With `moves` they are what the moves changed, and
    /// otherwise what differs from the push before.
    pub changes: Vec<(char, String)>,
    /// The number of changes that `changes` does not list.
    pub left_out: usize,
    pub outcome: Outcome,
    /// It is a rollout that did not succeed.
    pub stopped: bool,
    /// With staging: only some hosts got it.
    pub partial: bool,
    /// With staging: the last calls between this push and the next that have pushed nothing, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reruns: Vec<Rerun>,
}

/// A call that has had hosts run the revisions that they have. It gets no entry of its own, because the last entry names the newest
/// revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rerun {
    /// In seconds since the epoch.
    pub at: i64,
    pub user: String,
    /// As [`HostMove::hosts`].
    pub hosts: String,
    pub defines: Vec<String>,
    pub outcome: Outcome,
}

impl Rerun {
    /// `entry` says who calls these hosts, and when.
    pub(crate) fn of(entry: Push, hosts: &[&str], defines: &[String]) -> Rerun {
        let hosts: Vec<_> = hosts.iter().filter_map(|name| Host::named(name).ok()).collect();
        Rerun {
            at: entry.at,
            user: entry.user,
            hosts: host_list(&hosts),
            defines: defines.to_vec(),
            outcome: Outcome::Unfinished,
        }
    }
}

/// Folds hosts, and cuts the list off after [`MAX_HOST_LIST`] bytes.
fn host_list(hosts: &[Host]) -> String {
    let list = hosts::fold(hosts);
    if list.len() > MAX_HOST_LIST {
        return list.chars().take(MAX_HOST_LIST).chain(['…']).collect();
    }
    list
}

/// Hosts that went from one revision to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostMove {
    /// A host list, cut off after [`MAX_HOST_LIST`] bytes.
    pub hosts: String,
    pub from: u64,
    /// For [`PushLog::record`], 0 stands for the revision that is being recorded.
    pub to: u64,
}

impl HostMove {
    /// Groups hosts by their revisions before and after. Those that keep theirs are left out.
    pub(crate) fn of<'a>(hosts: impl IntoIterator<Item = (&'a str, u64, u64)>) -> Vec<HostMove> {
        let mut groups = BTreeMap::<_, Vec<Host>>::new();
        for (name, from, to) in hosts.into_iter().filter(|(_, from, to)| from != to) {
            groups.entry((from, to)).or_default().extend(Host::named(name).ok());
        }
        let of_group = |((from, to), hosts): (_, Vec<Host>)| {
            let hosts = host_list(&hosts);
            HostMove { hosts, from, to }
        };
        groups.into_iter().map(of_group).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pushes {
    pub pushes: Vec<Push>,
}

/// The pushes of a master.
pub struct PushLog {
    pub(crate) store: Store,
    pub(crate) contents: Contents,
    pub(super) tree: PathBuf,
    pub(super) recent: RecentTrees,
    /// Held as long as this exists: two pushes at once would have one number.
    _lock: File,
}

impl PushLog {
    /// Opens the log in a directory of records, for this working tree.
    pub(crate) fn open(records: &Path, tree: &Path, recent: RecentTrees) -> io::Result<PushLog> {
        let store = Store::open(&records.join("pushes"))?;
        let lock = Dir::open(store.dir())?.open_or_create(b"lock".as_bstr(), 0o600)?;
        lock::exclusive(&lock)?;
        let contents = Contents::of(store.dir());
        Ok(PushLog {
            store,
            contents,
            tree: tree.to_path_buf(),
            recent,
            _lock: lock,
        })
    }

    /// As [`PushLog::pushes`] for the log in this directory, without its lock; empty if it cannot be read.
    pub(crate) fn peek(dir: &Path) -> Vec<Push> {
        Store::load::<Pushes>(&dir.join(LOG)).pushes
    }

    /// All pushes, the oldest first.
    pub fn pushes(&self) -> io::Result<Vec<Push>> {
        Ok(self.store.read::<Pushes>(LOG)?.0.pushes)
    }

    /// The tree that a push had first; `None` if it is not kept any more.
    pub(crate) fn tree(&self, number: u64) -> io::Result<Option<TreeState>> {
        self.recent.read(&self.store.dir().join(file_of(number)))
    }

    /// For comparisons that a lost tree must not prevent.
    pub(crate) fn tree_or_empty(&self, number: u64) -> TreeState {
        self.tree(number).ok().flatten().unwrap_or_default()
    }

    /// The tree of a push.
    pub fn tree_at(&self, number: u64) -> io::Result<TreeState> {
        let pushes = self.pushes()?;
        let push = pushes
            .iter()
            .find(|push| push.number == number)
            .ok_or_else(|| not_found("no such push"))?;
        if matches!(push.outcome, Outcome::Placeholder(_)) {
            return Err(not_found("it is only the empty policy of a new host"));
        }
        self.tree(push.tree)?.ok_or_else(|| not_found(NOT_KEPT))
    }

    /// The entry that has given a revision its number; an empty one if it was dropped.
    pub(crate) fn first_with(&self, revision: u64) -> io::Result<Push> {
        Ok(self
            .pushes()?
            .into_iter()
            .find(|push| push.tree == revision)
            .unwrap_or_default())
    }

    /// The tree of the last push; empty if there is none.
    pub fn newest(&self) -> io::Result<TreeState> {
        let last = self.pushes()?.last().map(|push| push.tree);
        Ok(last.and_then(|tree| self.tree(tree).ok().flatten()).unwrap_or_default())
    }

    /// Appends a push of a frozen tree, fills in its numbers and changes, and returns its number. If `push.tree` already names a revision
    /// with this tree, the push keeps that revision.
    pub fn record(&self, mut push: Push, frozen: &TreeState) -> io::Result<u64> {
        let pushes = self.pushes()?;
        let last = pushes.last().map_or(0, |push| push.tree);
        let restored = pushes
            .iter()
            .find(|other| other.number == push.restores)
            .map_or(push.restores, |restored| restored.tree);

        // The trees count too: a revision that is in use must keep its number even if the list is lost.
        let highest = pushes.iter().map(|push| push.number).chain(self.trees()?).max();
        let number = highest.unwrap_or_default() + 1;

        // Compares an earlier tree with the frozen one, once for each. Returns whether that tree is still kept and has the same
        // marks, and the changes.
        let mut differences = BTreeMap::new();
        let mut changes_since = |tree: u64| -> (bool, Vec<(BString, TreeChange)>) {
            let compare = || {
                let before = self.tree(tree).ok().flatten();
                let is_alike = before.as_ref().is_some_and(|before| before.has_marks_of(frozen));
                (is_alike, before.unwrap_or_default().changes(frozen))
            };
            differences.entry(tree).or_insert_with(compare).clone()
        };

        // The push reuses an earlier revision if that has the same tree. Otherwise its own number becomes that of a new revision.
        let is_equal = |tree: &u64| *tree > 0 && changes_since(*tree) == (true, Vec::new());
        push.number = number;
        push.tree = [push.tree, last, restored].into_iter().find(is_equal).unwrap_or(number);

        // Collect the changes of all moves, and drop the moves that have none.
        let mut changes = BTreeMap::new();
        let has_checkouts = pushes.iter().chain([&push]).any(|push| !push.from.is_empty());
        if let Some(moves) = &mut push.moves {
            moves.retain_mut(|step| {
                // A move to 0 is one to the frozen tree.
                let stored = (step.to != 0).then(|| self.tree_or_empty(step.to));
                let new = stored.as_ref().unwrap_or(frozen);
                let old = self.tree_or_empty(step.from);
                let paths = old.changes(new);
                if step.to == 0 {
                    step.to = push.tree;
                }

                let has_changes = !paths.is_empty() || !old.has_marks_of(new);
                // Between a checkout and the working tree the owners of all files differ, which no host sees.
                let is_seen = |(path, _): &(BString, TreeChange)| match (old.get(path), new.get(path)) {
                    (Some(old), Some(new)) if has_checkouts => old.differs_on_hosts(new, path),
                    _ => true,
                };
                changes.extend(paths.into_iter().filter(is_seen));
                has_changes
            });
        } else {
            let (_, since_last) = changes_since(last);
            changes.extend(since_last);
        }

        push.left_out = changes.len().saturating_sub(MAX_PATHS);
        push.changes = changes
            .into_iter()
            .take(MAX_PATHS)
            .map(|(path, change)| (change.letter(), key_of(&path)))
            .collect();
        if push.tree == number {
            self.store.put(&file_of(number), frozen)?;
            self.recent
                .note_written(&self.store.dir().join(file_of(number)), frozen);
        }
        if push.from.is_empty() {
            // Without the cache, the next push only takes longer.
            let _ = self.cache_stamps(frozen, &self.tree_or_empty(push.tree));
        }
        self.store.update(LOG, |log: &mut Pushes| log.pushes.push(push))?;
        Ok(number)
    }

    /// The revision of a push that was recorded with this tree.
    pub fn revision(&self, number: u64, frozen: &TreeState) -> io::Result<Revision> {
        let push = self.pushes()?.into_iter().find(|push| push.number == number);
        Ok(Revision {
            number: push.ok_or(io::ErrorKind::NotFound)?.tree,
            id: frozen.id(),
            ..Revision::default()
        })
    }

    /// Records the result of a push. `stopped`: it was a rollout that failed and was taken back.
    pub fn conclude(&self, number: u64, summary: &str, stopped: bool) -> io::Result<()> {
        self.amend(number, |push| {
            push.outcome = Outcome::Finished(summary.into());
            push.stopped = stopped;
        })
    }

    /// Adds a rerun to the last entry, or gives it its outcome if it is there already.
    pub(crate) fn record_rerun(&self, rerun: &Rerun) -> io::Result<()> {
        self.store.update(LOG, |log: &mut Pushes| {
            if let Some(Push { reruns, .. }) = log.pushes.last_mut() {
                reruns.pop_if(|last| last.outcome == Outcome::Unfinished && last.at == rerun.at);
                reruns.push(rerun.clone());
                reruns.drain(..reruns.len().saturating_sub(MAX_RERUNS));
            }
        })
    }

    pub(crate) fn amend(&self, number: u64, change: impl FnOnce(&mut Push)) -> io::Result<()> {
        let update = |log: &mut Pushes| {
            if let Some(push) = log.pushes.iter_mut().find(|push| push.number == number) {
                change(push);
            }
        };
        self.store.update(LOG, update)
    }

    /// The numbers of the trees that are kept.
    fn trees(&self) -> io::Result<BTreeSet<u64>> {
        Ok(std::fs::read_dir(self.store.dir())?
            .flatten()
            .map(|entry| entry.file_name())
            .filter_map(|name| name.to_str()?.strip_prefix(TREE)?.parse().ok())
            .collect())
    }

    /// Keeps the list, the trees and the contents within their limits. The trees `in_use` stay in any case.
    pub fn prune(&self, in_use: &BTreeSet<u64>) -> io::Result<()> {
        let mut pushes = self.pushes()?;
        let surplus = pushes.len().saturating_sub(MAX_PUSHES);
        // Several pushes are dropped at once, because all trees have to be read to find the unused contents.
        if surplus >= PRUNE_STEP {
            // Pushes without a change go first, so that a frequent job does not push the changes out.
            let idle: HashSet<u64> = pushes
                .iter()
                .take(pushes.len() - KEPT_IDLE)
                .filter(|push| push.changes.is_empty() && push.restores == 0 && push.defines.is_empty())
                .take(surplus)
                .map(|push| push.number)
                .collect();
            pushes.retain(|push| !idle.contains(&push.number));
            pushes.drain(..surplus - idle.len());
            self.store
                .update(LOG, |log: &mut Pushes| log.pushes.clone_from(&pushes))?;
        } else if self.size_of_trees() + self.contents.estimated_size(&self.store) <= MAX_BYTES {
            return Ok(());
        }

        // Remove the trees and contents that nothing needs. While the rest is too large, give up the older half of the recent trees.
        let mut recent: Vec<u64> = pushes.iter().map(|push| push.tree).collect();
        recent.dedup();
        loop {
            let mut used = HashSet::new();
            for tree in self.trees()? {
                if in_use.contains(&tree) || recent.contains(&tree) {
                    let state = match self.tree(tree) {
                        Err(error) if in_use.contains(&tree) => return Err(error),
                        read => read.ok().flatten().unwrap_or_default(),
                    };
                    used.extend(state.objects.values().map(|object| object.digest.clone()));
                } else {
                    self.store.remove(&file_of(tree))?;
                    self.store.remove(&format!("{}.lock", file_of(tree)))?;
                }
            }

            self.contents.keep_only(&used);
            // The last two trees stay in any case: the one before is what a rollback needs.
            if self.size_of_trees() + self.contents.size() <= MAX_BYTES || recent.len() <= 2 {
                return Ok(());
            }
            recent.drain(..(recent.len() / 2).min(recent.len() - 2));
        }
    }

    fn size_of_trees(&self) -> u64 {
        std::fs::read_dir(self.store.dir())
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|file| file.metadata().ok())
            .filter(std::fs::Metadata::is_file)
            .map(|meta| meta.len())
            .sum()
    }

    /// Without staging, the push whose tree a rollback restores. Repeated rollbacks must go further back, so the history is replayed as a
    /// stack: a push adds its tree, and a rollback removes all above the push that it restored. Drafts and stopped rollouts do not count.
    pub fn before_last(&self) -> io::Result<Option<u64>> {
        let pushes = self.pushes()?;
        let mut stack = Vec::<&Push>::new();
        for push in pushes
            .iter()
            .filter(|push| push.outcome != Outcome::Draft && !push.stopped)
        {
            let restored = pushes.iter().find(|other| other.number == push.restores);
            if let Some(restored) = restored {
                stack.retain(|earlier| earlier.number < restored.number);
            }
            stack.pop_if(|top| top.tree == push.tree);
            stack.push(restored.unwrap_or(push));
        }

        // The top is the present state. The result is the next entry below it whose restoration would change something.
        let Some(now) = stack.pop() else { return Ok(None) };
        let current = self.restorable(now.number)?;
        for push in stack.into_iter().rev() {
            if !self.restorable(push.number)?.changes(&current).is_empty() {
                return Ok(Some(push.number));
            }
        }
        Ok(None)
    }

    /// The tree of a push without what a rollback leaves alone: the list of clients, and the settings of the site.
    fn restorable(&self, number: u64) -> io::Result<TreeState> {
        let mut tree = self.tree_at(number)?.without_additions();
        // If the settings cannot be kept, the rollback fails later, when it calls `with_site` itself.
        let _ = self.with_site(&mut tree, None);
        Ok(tree)
    }

    /// Gives `tree` the name of the master and the domains of its clients, because clients could not reach the master under an earlier
    /// name. These settings are taken from the tree `from`, or with `None` from the working tree.
    pub fn with_site(&self, tree: &mut TreeState, from: Option<&TreeState>) -> io::Result<()> {
        let current = |file: &str| match from {
            Some(from) => from.outline(file, &self.contents),
            None => outline_in(&self.tree.join("inputs"), file),
        };
        keep_site(tree, &current, &self.contents)
    }

    /// The revisions before and after a push, for each group of its hosts. Without staging, the one before is that of the last push.
    pub(super) fn moves(&self, push: &Push, pushes: &[Push]) -> Vec<HostMove> {
        let before = pushes.iter().take_while(|other| other.number != push.number).last();
        push.moves.clone().unwrap_or_else(|| {
            vec![HostMove {
                hosts: String::new(),
                from: before.map_or(0, |before| before.tree),
                to: push.tree,
            }]
        })
    }

    /// The differences that a push made, as unified diffs below a line that names their hosts. Private files are only named, unless
    /// `show_private` is set.
    pub fn diff(&self, number: u64, show_private: bool) -> io::Result<Vec<BString>> {
        let pushes = self.pushes()?;
        let mut lines = Vec::new();
        let push = pushes
            .iter()
            .find(|push| push.number == number)
            .ok_or_else(|| not_found("no such push"))?;
        let kept = |tree| self.tree(tree)?.ok_or_else(|| not_found(NOT_KEPT));
        for HostMove { hosts, from, to } in self.moves(push, &pushes) {
            let old = if from > 0 { kept(from)? } else { TreeState::default() };
            if !hosts.is_empty() {
                lines.push(format!("# {hosts}: from revision {from} to {to}").into());
            }
            lines.extend(diff(&old, &kept(to)?, &self.contents, show_private));
        }
        Ok(lines)
    }
}

fn not_found(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, text)
}
