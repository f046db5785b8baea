//! The list of pushes in the state directory, with the tree of each.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};
use serde::{Deserialize, Serialize};

use super::content::Contents;
use super::restore::restore;
use super::tree::{Change, TreeState, path_of};
use dsau_base::diff;
use dsau_transfer::fsx::Dir;
use dsau_transfer::state::{Store, key_of};

/// The list of clients in the tree.
const CLIENTS: &[u8] = b"inputs/cfrun.hosts";

/// Pushes in the list.
const MAX_PUSHES: usize = 500;
/// Bytes of all contents. The oldest trees are dropped beyond that, their entries in the list stay.
const MAX_BYTES: u64 = 1 << 30;
/// Changed paths that an entry names.
const MAX_PATHS: usize = 50;
/// The largest file that a diff shows line by line.
const MAX_DIFF: u64 = 1 << 20;

const LOG: &str = "log";
const TREE: &str = "tree.";

fn file_of(number: u64) -> String {
    format!("{TREE}{number}")
}

/// One push.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Push {
    /// Counted from 1.
    pub number: u64,
    /// The push that had this tree first.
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
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Pushes {
    pushes: Vec<Push>,
}

/// The pushes of a master.
pub struct PushLog {
    store: Store,
    contents: Contents,
    tree: PathBuf,
    /// Held as long as this exists: two pushes at once would have one number.
    _lock: File,
}

impl PushLog {
    /// Opens the log in this state directory for the tree that the master serves.
    pub fn open(state: &Path, tree: &Path) -> io::Result<PushLog> {
        Store::open(state)?;
        let store = Store::open(&state.join("pushes"))?;
        let lock = Dir::open(store.dir())?.open_or_create(b"lock".as_bstr(), 0o600)?;
        lock.lock()?;
        let contents = Contents::at(&store.dir().join("contents"))?;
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
    fn tree(&self, number: u64) -> io::Result<Option<TreeState>> {
        Store::peek(&self.store.dir().join(file_of(number)))
    }

    fn tree_at(&self, number: u64) -> io::Result<TreeState> {
        let pushes = self.pushes()?;
        let push = pushes.iter().find(|push| push.number == number);
        let push = push.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "there is no such push"))?;
        let gone = || io::Error::new(io::ErrorKind::NotFound, "its tree is not kept any more");
        self.tree(push.tree)?.ok_or_else(gone)
    }

    fn newest(&self) -> io::Result<TreeState> {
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

    /// Records the tree as it is now. The number, the changes and the time of `push` are filled in; gives the number.
    pub fn record(&self, mut push: Push, now: i64) -> io::Result<u64> {
        let before = self.newest()?;
        let state = TreeState::read(&self.tree, &before)?;
        let tree = Dir::open(&self.tree)?;
        for (key, object) in state.objects.iter().filter(|(_, object)| object.kind == "f") {
            match self.contents.add(&tree, path_of(key).as_bstr(), &object.digest) {
                // Gone or changed meanwhile: the next push has it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => other?,
            }
        }
        let changes = before.changes(&state);
        let last = self.pushes()?.last().cloned().unwrap_or_default();
        push.number = last.number + 1;
        push.tree = if changes.is_empty() { last.tree } else { push.number };
        push.at = now;
        push.left_out = changes.len().saturating_sub(MAX_PATHS);
        let named = changes.into_iter().take(MAX_PATHS);
        push.changes = named.map(|(path, change)| (change.letter(), key_of(&path))).collect();
        let number = push.number;
        if push.tree == number {
            self.store
                .update(&file_of(number), |old: &mut TreeState| *old = state)?;
        }
        self.store.update(LOG, |log: &mut Pushes| log.pushes.push(push))?;
        self.forget()?;
        Ok(number)
    }

    /// Records the result of a push.
    pub fn conclude(&self, number: u64, outcome: &str) -> io::Result<()> {
        let change = |log: &mut Pushes| {
            if let Some(push) = log.pushes.iter_mut().find(|push| push.number == number) {
                outcome.clone_into(&mut push.outcome);
            }
        };
        self.store.update(LOG, change).map(drop)
    }

    /// Keeps the list, the trees and the contents within their limits.
    fn forget(&self) -> io::Result<()> {
        let mut pushes = self.pushes()?;
        let surplus = pushes.len().saturating_sub(MAX_PUSHES);
        if surplus > 0 {
            self.store
                .update(LOG, |log: &mut Pushes| drop(log.pushes.drain(..surplus)))?;
            pushes.drain(..surplus);
        }
        if surplus == 0 && self.size() <= MAX_BYTES {
            return Ok(());
        }
        let mut trees: Vec<u64> = pushes.iter().map(|push| push.tree).collect();
        trees.dedup();
        loop {
            let mut used = HashSet::new();
            for tree in &trees {
                let state = self.tree(*tree).ok().flatten().unwrap_or_default();
                used.extend(state.objects.into_values().map(|object| object.digest));
            }
            self.contents.keep_only(&used);
            for name in std::fs::read_dir(self.store.dir())?
                .flatten()
                .map(|entry| entry.file_name())
            {
                let name = name.to_string_lossy();
                let number = name.strip_prefix(TREE).and_then(|number| number.parse().ok());
                if number.is_some_and(|number| !trees.contains(&number)) {
                    self.store.remove(&name)?;
                }
            }
            // The last two trees stay in any case: the one before is what a rollback needs.
            if self.size() <= MAX_BYTES || trees.len() <= 2 {
                return Ok(());
            }
            trees.drain(..(trees.len() / 2).min(trees.len() - 2));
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
    pub fn before_last(&self) -> io::Result<Option<u64>> {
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
        for push in pushes.iter().rev().filter(|push| push.tree < now.tree) {
            if !self.without_clients(push.number)?.changes(&current).is_empty() {
                return Ok(Some(push.number));
            }
        }
        Ok(None)
    }

    /// The tree of a push without the list of clients, which a rollback leaves alone.
    fn without_clients(&self, number: u64) -> io::Result<TreeState> {
        let mut tree = self.tree_at(number)?;
        tree.objects.remove(&key_of(CLIENTS));
        Ok(tree)
    }

    /// Restores the tree of a push; returns the changed paths. The list of clients is not changed, because clients are added
    /// together with their keys.
    pub fn restore(&self, number: u64) -> io::Result<Vec<BString>> {
        let mut wanted = self.tree_at(number)?;
        let now = TreeState::read(&self.tree, &self.newest()?)?;
        let clients = key_of(CLIENTS);
        match now.objects.get(&clients) {
            Some(object) => drop(wanted.objects.insert(clients, object.clone())),
            None => drop(wanted.objects.remove(&clients)),
        }
        restore(&self.tree, &now, &wanted, &self.contents)
    }

    /// The differences that a push made, as unified diffs.
    pub fn diff(&self, number: u64) -> io::Result<Vec<BString>> {
        let new = self.tree_at(number)?;
        let pushes = self.pushes()?;
        let before = pushes
            .iter()
            .rev()
            .map(|push| push.number)
            .find(|earlier| *earlier < number);
        let old = match before {
            Some(before) => self.tree_at(before)?,
            None => TreeState::default(),
        };
        Ok(self.diff_of(&old, &new))
    }

    fn diff_of(&self, old: &TreeState, new: &TreeState) -> Vec<BString> {
        let mut lines = Vec::new();
        for (path, change) in old.changes(new) {
            let key = key_of(&path);
            let [before, after] = [old, new].map(|state| state.objects.get(&key));
            let text = |object: Option<&super::tree::TreeObject>| match object {
                Some(object) if object.kind == "f" => self.contents.text(&object.digest, MAX_DIFF),
                Some(object) if object.kind == "l" => Some(format!("-> {}\n", object.target).into_bytes()),
                _ => Some(Vec::new()),
            };
            let digest = |object: Option<&super::tree::TreeObject>| {
                object.map(|object| (object.digest.clone(), object.target.clone()))
            };
            let names = [
                if change == Change::Added {
                    "/dev/null".into()
                } else {
                    format!("a/{path}")
                },
                if change == Change::Removed {
                    "/dev/null".into()
                } else {
                    format!("b/{path}")
                },
            ];
            if let (Some(before), Some(after)) = (before, after)
                && (before.mode, before.uid, before.gid) != (after.mode, after.uid, after.gid)
            {
                lines.push(BString::from(format!(
                    "{path}: mode {:o} owner {}:{} -> mode {:o} owner {}:{}",
                    before.mode, before.uid, before.gid, after.mode, after.uid, after.gid
                )));
            }
            if digest(before) == digest(after) {
                continue;
            }
            match (text(before), text(after)) {
                (Some(old), Some(new)) if !old.contains(&0) && !new.contains(&0) => {
                    let hunks = diff::unified(&names[0], &names[1], &old, &new);
                    if hunks.is_empty() {
                        lines.push(BString::from(format!("{} {path}", change.letter())))
                    } else {
                        lines.extend(hunks)
                    }
                }
                _ => lines.push(BString::from(format!(
                    "{} {path}: binary, too long or not kept",
                    change.letter()
                ))),
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn earlier_tree_is_restored() {
        let top = tempfile::tempdir().unwrap();
        let (state, tree) = (top.path().join("state"), top.path().join("tree"));
        fs::create_dir_all(tree.join("inputs")).unwrap();
        fs::write(tree.join("inputs/cf.main"), "one\n").unwrap();
        fs::write(tree.join("motd"), "hello\n").unwrap();
        std::os::unix::fs::symlink("motd", tree.join("link")).unwrap();
        let log = PushLog::open(&state, &tree).unwrap();
        assert_eq!((log.before_last().unwrap(), log.unpushed().unwrap()), (None, None));
        log.record(Push::default(), 10).unwrap();
        fs::write(tree.join("inputs/cf.main"), "two\n").unwrap();
        fs::remove_file(tree.join("motd")).unwrap();
        fs::create_dir(tree.join("new")).unwrap();
        fs::write(tree.join("new/file"), "new\n").unwrap();
        assert_eq!(log.unpushed().unwrap().unwrap().len(), 4);
        assert_eq!(log.record(Push::default(), 20).unwrap(), 2);
        // A push without a change is no step of its own.
        assert_eq!(log.record(Push::default(), 30).unwrap(), 3);
        assert_eq!(log.unpushed().unwrap().unwrap(), []);
        let diff = bstr::join("\n", log.diff(2).unwrap()).to_str_lossy().into_owned();
        assert!(
            diff.contains("-one\n+two") && diff.contains("--- a/motd\n+++ /dev/null"),
            "{diff}"
        );
        assert_eq!(log.before_last().unwrap(), Some(1));
        assert_eq!(log.restore(1).unwrap().len(), 4);
        assert_eq!(fs::read_to_string(tree.join("inputs/cf.main")).unwrap(), "one\n");
        assert_eq!(fs::read_to_string(tree.join("link")).unwrap(), "hello\n");
        assert!(!tree.join("new").exists());
        let rollback = Push {
            restores: 1,
            ..Push::default()
        };
        log.record(rollback, 40).unwrap();
        assert_eq!(log.before_last().unwrap(), None);
        // The way forward is still there.
        log.restore(3).unwrap();
        assert_eq!(fs::read_to_string(tree.join("new/file")).unwrap(), "new\n");
    }

    #[test]
    fn file_that_is_too_large_to_be_kept_is_not_removed() {
        let top = tempfile::tempdir().unwrap();
        let (state, tree) = (top.path().join("state"), top.path().join("tree"));
        fs::create_dir_all(&tree).unwrap();
        fs::write(tree.join("a"), "one").unwrap();
        let log = PushLog::open(&state, &tree).unwrap();
        log.record(Push::default(), 1).unwrap();
        File::create(tree.join("image")).unwrap().set_len(65 << 20).unwrap();
        fs::write(tree.join("a"), "two").unwrap();
        log.record(Push::default(), 2).unwrap();
        let error = log.restore(1).unwrap_err().to_string();
        assert!(error.starts_with("image would be lost"), "{error}");
        assert!(tree.join("image").exists());
        assert_eq!(fs::read_to_string(tree.join("a")).unwrap(), "two");
    }

    #[test]
    fn nothing_is_touched_when_a_content_is_missing() {
        let top = tempfile::tempdir().unwrap();
        let (state, tree) = (top.path().join("state"), top.path().join("tree"));
        fs::create_dir_all(&tree).unwrap();
        for text in ["one", "two"] {
            fs::write(tree.join("a"), text).unwrap();
            fs::write(tree.join("b"), format!("b{text}")).unwrap();
            PushLog::open(&state, &tree)
                .unwrap()
                .record(Push::default(), 1)
                .unwrap();
        }
        let old = blake3::hash(b"bone").to_hex().to_string();
        fs::write(state.join("pushes/contents").join(old), "damaged").unwrap();
        let error = PushLog::open(&state, &tree).unwrap().restore(1).unwrap_err();
        assert!(
            error.to_string().contains("the old content of b was not kept"),
            "{error}"
        );
        assert_eq!(fs::read_to_string(tree.join("a")).unwrap(), "two");
    }
}
