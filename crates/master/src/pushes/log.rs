//! The list of pushes, with the tree of each.

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};
use serde::{Deserialize, Serialize};

use super::content::{Contents, Retention};
use super::diff::diff;
use super::restore::{keep_site, restore};
use super::tree::{Change, TreeState};
use dsau_transfer::fsx::{Dir, Revision};
use dsau_transfer::state::{Store, key_of};

/// The list of clients in the tree.
const CLIENTS: &[u8] = b"inputs/cfrun.hosts";

/// Pushes in the list.
const MAX_PUSHES: usize = 500;
/// Bytes of all contents. The oldest trees are dropped beyond that, their entries in the list stay.
const MAX_BYTES: u64 = 1 << 30;
/// Changed paths that an entry names.
const MAX_PATHS: usize = 50;
/// Pushes beyond [`MAX_PUSHES`] that are dropped together.
const PRUNE_STEP: usize = 20;

pub(super) const LOG: &str = "log";
const TREE: &str = "tree.";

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
    /// The tree is that of this earlier push; 0: it is not a rollback.
    pub restores: u64,
    /// What differs from the push before: letter and path. The paths are escaped.
    pub changes: Vec<(char, String)>,
    /// Changes beyond those.
    pub left_out: usize,
    /// Its result: `12 hosts: 12 done`. Empty if it was interrupted.
    pub outcome: String,
    /// It is a rollout that did not succeed. A rollback skips it.
    pub stopped: bool,
    /// With staging: only some hosts got it. A rollback of all hosts skips it.
    pub partial: bool,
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
    /// Held as long as this exists: two pushes at once would have one number.
    _lock: File,
}

impl PushLog {
    /// Opens the log in a directory of records, for this working tree.
    pub(crate) fn open(records: &Path, tree: &Path) -> io::Result<PushLog> {
        let store = Store::open(&records.join("pushes"))?;
        let lock = Dir::open(store.dir())?.open_or_create(b"lock".as_bstr(), 0o600)?;
        lock.lock()?;
        let contents = Contents::of(store.dir());
        Ok(PushLog {
            store,
            contents,
            tree: tree.to_path_buf(),
            _lock: lock,
        })
    }

    /// All pushes, the oldest first.
    pub fn pushes(&self) -> io::Result<Vec<Push>> {
        Ok(self.store.read::<Pushes>(LOG)?.0.pushes)
    }

    /// The tree that a push had first; `None` if it is not kept any more.
    pub(crate) fn tree(&self, number: u64) -> io::Result<Option<TreeState>> {
        Store::peek(&self.store.dir().join(file_of(number)))
    }

    /// The tree of a push.
    pub fn tree_at(&self, number: u64) -> io::Result<TreeState> {
        let pushes = self.pushes()?;
        let push = pushes.iter().find(|push| push.number == number);
        let push = push.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no such push"))?;
        let gone = || io::Error::new(io::ErrorKind::NotFound, "its files are no longer kept");
        self.tree(push.tree)?.ok_or_else(gone)
    }

    /// The tree of the last push; empty if there is none.
    pub fn newest(&self) -> io::Result<TreeState> {
        let last = self.pushes()?.last().map(|push| push.tree);
        Ok(last.and_then(|tree| self.tree(tree).ok().flatten()).unwrap_or_default())
    }

    /// What has changed in the tree since the last push. `None` before the first one.
    pub fn unpushed(&self) -> io::Result<Option<Vec<(BString, Change)>>> {
        if self.pushes()?.is_empty() {
            return Ok(None);
        }
        let before = self.newest()?;
        let now = TreeState::read(&self.tree, &before)?;
        Ok(Some(before.changes(&now)))
    }

    /// Stores the contents of the working tree as it is now.
    pub fn freeze(&self, retention: Retention) -> io::Result<TreeState> {
        TreeState::freeze(&self.tree, &self.newest()?, &self.contents, retention)
    }

    /// Appends a push of a frozen tree. Its numbers and changes are filled in; returns its number.
    pub fn record(&self, mut push: Push, frozen: &TreeState) -> io::Result<u64> {
        let pushes = self.pushes()?;
        let last = pushes.last().map_or(0, |push| push.tree);
        let before = self.tree(last).ok().flatten();
        let changes = before.as_ref().unwrap_or(&TreeState::default()).changes(frozen);
        // The trees count too: a revision that is in use must keep its number even if the list is lost.
        let numbers = pushes.iter().map(|push| push.number).chain(self.trees()?);
        let number = numbers.max().unwrap_or_default() + 1;
        push.number = number;
        push.tree = if before.is_some() && changes.is_empty() {
            last
        } else {
            number
        };
        push.left_out = changes.len().saturating_sub(MAX_PATHS);
        let named = changes.into_iter().take(MAX_PATHS);
        push.changes = named.map(|(path, change)| (change.letter(), key_of(&path))).collect();
        if push.tree == number {
            self.store
                .update(&file_of(number), |tree: &mut TreeState| tree.clone_from(frozen))?;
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
            confirm_timeout: None,
        })
    }

    /// Records the result of a push. `stopped`: it was a rollout that failed and was taken back.
    pub fn conclude(&self, number: u64, outcome: &str, stopped: bool) -> io::Result<()> {
        let change = |log: &mut Pushes| {
            if let Some(push) = log.pushes.iter_mut().find(|push| push.number == number) {
                outcome.clone_into(&mut push.outcome);
                push.stopped = stopped;
            }
        };
        self.store.update(LOG, change).map(drop)
    }

    /// The numbers of the trees that are kept.
    fn trees(&self) -> io::Result<BTreeSet<u64>> {
        let names = std::fs::read_dir(self.store.dir())?
            .flatten()
            .map(|entry| entry.file_name());
        Ok(names
            .filter_map(|name| name.to_str()?.strip_prefix(TREE)?.parse().ok())
            .collect())
    }

    /// Keeps the list, the trees and the contents within their limits. The trees `in_use` stay in any case.
    pub fn prune(&self, in_use: &BTreeSet<u64>) -> io::Result<()> {
        let mut pushes = self.pushes()?;
        let surplus = pushes.len().saturating_sub(MAX_PUSHES);
        // Several at once, because all trees are read to find unused contents.
        if surplus >= PRUNE_STEP {
            self.store
                .update(LOG, |log: &mut Pushes| drop(log.pushes.drain(..surplus)))?;
            pushes.drain(..surplus);
        } else if self.size() <= MAX_BYTES {
            return Ok(());
        }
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
                    used.extend(state.objects.into_values().map(|object| object.digest));
                } else {
                    self.store.remove(&file_of(tree))?;
                    self.store.remove(&format!("{}.lock", file_of(tree)))?;
                }
            }
            self.contents.keep_only(&used);
            // The last two trees stay in any case: the one before is what a rollback needs.
            if self.size() <= MAX_BYTES || recent.len() <= 2 {
                return Ok(());
            }
            recent.drain(..(recent.len() / 2).min(recent.len() - 2));
        }
    }

    fn size(&self) -> u64 {
        let files = std::fs::read_dir(self.store.dir()).into_iter().flatten().flatten();
        let trees = files
            .filter_map(|file| file.metadata().ok())
            .filter(std::fs::Metadata::is_file);
        trees.map(|meta| meta.len()).sum::<u64>() + self.contents.size()
    }

    /// The push whose tree a rollback restores: the newest one with an older tree than the last push. After a rollback the
    /// search starts from the restored tree, so that another rollback goes further back.
    pub fn before_last(&self, for_all: bool) -> io::Result<Option<u64>> {
        let pushes = self.pushes()?;
        let find = |number: u64| pushes.iter().find(|push| push.number == number);
        let mut now = pushes.last();
        while let Some(push) = now
            && push.restores > 0
        {
            now = find(push.restores);
        }
        let Some(now) = now else { return Ok(None) };
        let current = self.without_clients(now.number)?;
        let earlier = pushes.iter().position(|push| push.tree == now.tree).unwrap_or_default();
        for push in pushes
            .iter()
            .take(earlier)
            .rev()
            .filter(|push| !(push.stopped || for_all && push.partial))
        {
            if !self.without_clients(push.number)?.changes(&current).is_empty() {
                return Ok(Some(push.number));
            }
        }
        Ok(None)
    }

    /// The tree of a push without what a rollback leaves alone: the list of clients, and the settings of the site.
    fn without_clients(&self, number: u64) -> io::Result<TreeState> {
        let mut tree = self.tree_at(number)?;
        tree.objects.remove(&key_of(CLIENTS));
        // If they cannot be kept, `restore` reports it.
        let _ = keep_site(&mut tree, &self.tree.join("inputs"), &self.contents);
        Ok(tree)
    }

    /// Restores the tree of a push; returns the changed paths. The list of clients is not changed, because clients are added
    /// together with their keys; nor is the name of the master, which clients could not reach under an earlier one.
    pub fn restore(&self, number: u64) -> io::Result<Vec<BString>> {
        let mut wanted = self.tree_at(number)?;
        keep_site(&mut wanted, &self.tree.join("inputs"), &self.contents)?;
        let now = TreeState::read(&self.tree, &self.newest()?)?;
        let clients = key_of(CLIENTS);
        match now.objects.get(&clients) {
            Some(object) => drop(wanted.objects.insert(clients, object.clone())),
            None => drop(wanted.objects.remove(&clients)),
        }
        restore(&self.tree, &now, &wanted, &self.contents)
    }

    /// The differences that a push made, as unified diffs. Private files are only named, unless `show_private` is set.
    pub fn diff(&self, number: u64, show_private: bool) -> io::Result<Vec<BString>> {
        let new = self.tree_at(number)?;
        let pushes = self.pushes()?;
        let old = match pushes.iter().take_while(|push| push.number != number).last() {
            Some(before) if before.tree > 0 => self.tree_at(before.number)?,
            _ => TreeState::default(),
        };
        Ok(diff(&old, &new, &self.contents, show_private))
    }
}
