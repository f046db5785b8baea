//! A journal is an undo log that a change depends on: it is synced before the change, cannot be switched off, and stays until it is
//! cleared. A change that it cannot record is refused, unless it is the journal of a revision that is not on trial.
//!
//! The limits of the undo log do not apply to it, except for the files that `tidy:` removes. The journals of revisions have limits of
//! their own, in `revisions/trial/stack` and `revisions/trial/open`.
//!
//! Each service has a journal of its watched paths, and each revision has one of all paths. A journal consists of one log for each run. A
//! *method* is a policy that runs in an agent of its own; it *borrows* the journals of the agent that calls it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bstr::BString;
use serde::{Deserialize, Serialize};

use super::{ObjectChange, ObjectState, OldContent, Restore, Scope, Undo, UndoStore, Verdict, expand, path_of};
use dsau_base::sys::lock;
use dsau_transfer::fsx::Dir;
use dsau_transfer::state::{Durability, Store};

/// How long another agent may hold a journal.
const LOCK_TIMEOUT: Duration = Duration::from_secs(120);

fn moved_to(change: &ObjectChange) -> Option<PathBuf> {
    match &change.keep {
        OldContent::Moved(to) => Some(path_of(&super::record::bytes(to))),
        _ => None,
    }
}

/// Clones refer to the same journal.
#[derive(Clone, Debug)]
pub struct Journal(Rc<Shared>);

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    scope: RefCell<Rc<Scope>>,
    state: RefCell<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The log of this run; opened by the first change.
    log: Option<Undo>,
    lock: Option<File>,
    /// The agent that has started this one holds the lock.
    is_borrowed: bool,
    /// The paths that this run changed, or would change in a dry run.
    touched: BTreeSet<PathBuf>,
    /// In a method: the changed paths that it has left to its caller.
    set_aside: BTreeSet<PathBuf>,
    early_load: Option<EarlyLoad>,
    /// Its owner holds back changes that the service has rejected.
    is_contested: bool,
    /// In the journal of a revision: the paths that were recorded since [`Journal::take_recent`].
    recent: Vec<PathBuf>,
    /// The lock keys of the promises that made the changes of this run.
    causes: BTreeSet<String>,

    /// See [`Journal::set_optional`].
    is_optional: bool,
    /// See [`Journal::set_only_known`].
    only_known: bool,
    /// The paths of earlier runs; read when first needed.
    known: Option<BTreeSet<PathBuf>>,
}

/// A method has had the service load all changes in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyLoad {
    /// With `onchange=restart`.
    pub restart: bool,
}

impl Journal {
    /// The journal in a directory, which is created when it is first needed.
    pub fn new(dir: PathBuf, scope: Scope) -> Journal {
        let scope = RefCell::new(Rc::new(scope));
        let state = RefCell::default();
        Journal(Rc::new(Shared { dir, scope, state }))
    }

    /// The journal of the agent that has called this method.
    pub fn borrowed(dir: PathBuf, scope: Scope) -> Journal {
        let journal = Journal::new(dir, scope);
        journal.0.state.borrow_mut().is_borrowed = true;
        journal
    }

    pub fn is_borrowed(&self) -> bool {
        self.0.state.borrow().is_borrowed
    }

    /// Notes that a method has borrowed the journal and changed these paths. It may also have cleared the journal. Later changes go to a
    /// new log, so that a revert finds all changes in their order.
    pub fn note_borrower(&self, paths: impl ExactSizeIterator<Item = PathBuf>, cause: &str) {
        let mut state = self.0.state.borrow_mut();
        state.log = None;
        if paths.len() > 0 {
            state.touched.extend(paths);
            state.causes.insert(cause.into());
        }
    }

    /// Whether, and how, a method has had the service load the changes. The next change resets this.
    pub fn early_load(&self) -> Option<EarlyLoad> {
        self.0.state.borrow().early_load
    }

    pub fn set_early_load(&self, load: Option<EarlyLoad>) {
        self.0.state.borrow_mut().early_load = load;
    }

    pub fn is_contested(&self) -> bool {
        self.0.state.borrow().is_contested
    }

    pub fn set_contested(&self, is_contested: bool) {
        self.0.state.borrow_mut().is_contested = is_contested;
    }

    /// As [`Journal::take_touched`], but the paths are kept for [`Journal::take_for_caller`].
    pub fn set_touched_aside(&self) {
        let touched = self.take_touched();
        self.0.state.borrow_mut().set_aside.extend(touched);
    }

    pub fn take_for_caller(&self) -> BTreeSet<PathBuf> {
        self.set_touched_aside();
        std::mem::take(&mut self.0.state.borrow_mut().set_aside)
    }

    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    pub fn scope(&self) -> Rc<Scope> {
        Rc::clone(&self.0.scope.borrow())
    }

    /// Adds to the scope. A path that has dropped out, as the target of a removed link, may still have to be reverted.
    pub fn widen_scope(&self, mut scope: Scope) {
        if let (Scope::Below(new), Scope::Below(old)) = (&mut scope, &*self.scope()) {
            *new = Vec::from_iter(BTreeSet::from_iter(new.iter().chain(old).cloned()));
        }
        self.0.scope.replace(Rc::new(scope));
    }

    /// Lets changes go ahead that it cannot record. [`Journal::finish`] tells whether there were any.
    pub fn set_optional(&self) {
        self.0.state.borrow_mut().is_optional = true;
    }

    /// Makes the journal of a revision record only further changes of the paths that it has.
    pub fn set_only_known(&self, only_known: bool) {
        self.0.state.borrow_mut().only_known = only_known;
    }

    /// Whether the journal records a change of this path; see [`Journal::set_only_known`].
    pub(super) fn admits(&self, path: &Path) -> bool {
        if !self.0.state.borrow().only_known {
            return true;
        }
        if self.0.state.borrow().known.is_none() {
            let known = self.earlier_paths().unwrap_or_default();
            self.0.state.borrow_mut().known = Some(known);
        }
        let state = self.0.state.borrow();
        state.touched.contains(path) || state.known.as_ref().is_some_and(|known| known.contains(path))
    }

    /// The log of this run, if it has made a change.
    pub(super) fn own_log(&self) -> Option<Undo> {
        self.0.state.borrow().log.clone()
    }

    /// The number of runs that it has, and the bytes that they have saved.
    pub fn size(&self) -> io::Result<(usize, u64)> {
        match UndoStore::open(self.dir())? {
            Some(store) => Ok((store.runs()?.len(), store.bytes()?)),
            None => Ok((0, 0)),
        }
    }

    /// The paths that the journal of a revision has recorded since the last call, without backups.
    pub fn take_recent(&self) -> Vec<PathBuf> {
        let mut recent = std::mem::take(&mut self.0.state.borrow_mut().recent);
        recent.retain(|path| path.extension().is_none_or(|extension| extension != "cfsaved"));
        recent
    }

    /// Whether this run has changed a path for which `test` holds.
    pub fn has_touched(&self, test: impl Fn(&Path) -> bool) -> bool {
        self.0.state.borrow().touched.iter().any(|path| test(path))
    }

    pub fn has_touched_path(&self, path: &Path) -> bool {
        self.0.state.borrow().touched.contains(path)
    }

    pub(super) fn is_same(&self, other: &Journal) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    /// Keeps other agents out until the journal is dropped; runs with `-K` do not take the lock of the agent.
    pub fn lock(&self) -> io::Result<()> {
        let mut state = self.0.state.borrow_mut();
        if state.lock.is_some() || state.is_borrowed {
            return Ok(());
        }

        let is_new = !self.dir().is_dir();
        Store::open(self.dir())?;
        if is_new {
            // The directory and its parent may both be new. Their names must outlast a power cut, so the two directories above are
            // synced.
            for above in self.dir().ancestors().skip(1).take(2) {
                Dir::open(above)?.sync()?;
            }
        }

        let file = Dir::open(self.dir())?.open_or_create("lock".into(), 0o600)?;
        if !lock::exclusive_within(&file, LOCK_TIMEOUT)? {
            let why = format!("{} is locked by another cfagent", self.dir().display());
            return Err(io::Error::new(io::ErrorKind::WouldBlock, why));
        }
        state.lock = Some(file);
        Ok(())
    }

    /// Notes a change, and returns the log for it.
    pub(super) fn log_for(&self, path: &Path, cause: &str) -> Undo {
        self.touch(path);
        let locked = self.lock();
        let mut state = self.0.state.borrow_mut();
        state.causes.insert(cause.to_string());
        let is_for_revision = matches!(*self.scope(), Scope::Everything);
        if is_for_revision {
            state.recent.push(path.to_path_buf());
        }
        let is_optional = state.is_optional;
        let log = state
            .log
            .get_or_insert_with(|| Undo::durable(self.dir(), is_for_revision, is_optional));
        if let Err(error) = locked {
            log.failed(&error);
        }
        log.clone()
    }

    pub(super) fn touch(&self, path: &Path) {
        let mut state = self.0.state.borrow_mut();
        state.touched.insert(path.to_path_buf());
        state.early_load = None;
    }

    pub(super) fn flush(&self) {
        if let Some(log) = &self.0.state.borrow().log {
            log.flush();
        }
    }

    /// The paths that this run has changed since [`Journal::take_touched`], or would change in a dry run.
    pub fn touched(&self) -> BTreeSet<PathBuf> {
        self.0.state.borrow().touched.clone()
    }

    pub fn take_touched(&self) -> BTreeSet<PathBuf> {
        std::mem::take(&mut self.0.state.borrow_mut().touched)
    }

    pub fn is_touched(&self) -> bool {
        !self.0.state.borrow().touched.is_empty()
    }

    /// Whether it has no log.
    pub fn is_empty(&self) -> bool {
        matches!(UndoStore::open(self.dir()), Ok(None))
    }

    /// The lock keys of the promises that made the changes of this run.
    pub fn causes(&self) -> BTreeSet<String> {
        self.0.state.borrow().causes.clone()
    }

    /// The logs, oldest first.
    pub(super) fn logs(&self, undo: &Undo) -> io::Result<Vec<Restore>> {
        self.flush();
        UndoStore::open(self.dir())?
            .map_or(Ok(Vec::new()), |store| store.runs())?
            .into_iter()
            .filter_map(|run| Restore::read(self.dir(), run, undo.clone()).transpose())
            .collect()
    }

    /// The paths that earlier runs have left in it.
    pub fn earlier_paths(&self) -> io::Result<BTreeSet<PathBuf>> {
        let own = self.0.state.borrow().log.as_ref().and_then(Undo::run);
        match UndoStore::open(self.dir())? {
            Some(store) => store.changed_since(i128::MIN, own),
            None => Ok(BTreeSet::new()),
        }
    }

    /// The paths that differ from what they were before their first change.
    pub fn changed(&self) -> io::Result<BTreeSet<PathBuf>> {
        let mut seen = BTreeSet::<BString>::new();
        let mut changed = BTreeSet::new();
        for log in self.logs(&Undo::default())? {
            for change in log.changes() {
                // Only the first change of an object has its original state. A change of mode and owner alone (`rights`) does not use
                // that place up, because it says nothing about the content, which a later log may have.
                let is_first = !seen.contains(change.location());
                if !change.rights {
                    seen.insert(change.location().clone());
                }
                if is_first && !self.is_irrelevant(change) && !matches!(log.look(change), Ok(Verdict::Already)) {
                    changed.insert(path_of(&change.path));
                    // A directory that was renamed from outside of the scope also counts under its new name.
                    if let Some(new_path) = moved_to(change)
                        && !self.scope().contains(&path_of(&change.path))
                    {
                        changed.insert(new_path);
                    }
                }
            }
        }
        Ok(changed)
    }

    /// Whether a change does not concern the service. With `/etc/app/web.conf` watched and `/etc/app` missing, the journal also records
    /// `/etc/app` (a [`super::Pattern::FutureLink`]). That counts only if it has brought the watched path along, as a link or by a
    /// rename.
    pub(super) fn is_irrelevant(&self, change: &ObjectChange) -> bool {
        let path = path_of(&change.path);
        let Some(awaited) = self.scope().awaited_below(&path) else {
            return false;
        };
        let links_to_watched = path.is_symlink()
            && awaited
                .iter()
                .flat_map(|pattern| expand(pattern))
                .any(|path| path.exists());
        !links_to_watched && moved_to(change).is_none()
    }

    /// The old and new paths of the directories that were renamed.
    pub fn moves(&self) -> Vec<(PathBuf, PathBuf)> {
        let logs = self.logs(&Undo::default()).unwrap_or_default();
        logs.iter()
            .flat_map(Restore::changes)
            .filter_map(|change| Some((path_of(&change.path), moved_to(change)?)))
            .collect()
    }

    /// The targets that its links had before their first change; `None` where there was no link.
    pub fn old_links(&self) -> BTreeMap<PathBuf, Option<PathBuf>> {
        let mut links = BTreeMap::new();
        for log in self.logs(&Undo::default()).unwrap_or_default() {
            for change in log.changes().filter(|change| !change.rights) {
                let target = match &change.was {
                    ObjectState::Link { target, .. } => Some(path_of(&super::record::bytes(target))),
                    _ => None,
                };
                links.entry(path_of(change.location())).or_insert(target);
            }
        }
        links
    }

    /// Forgets all changes, in one step.
    pub fn clear(&self) -> io::Result<()> {
        self.clear_as(Durability::Synced)
    }

    /// As [`Journal::clear`]. Without a sync, a power cut may bring any part of it back.
    pub fn clear_as(&self, durability: Durability) -> io::Result<()> {
        let mut state = self.0.state.borrow_mut();
        *state = State {
            lock: state.lock.take(),
            is_borrowed: state.is_borrowed,
            is_contested: state.is_contested,
            ..State::default()
        };
        UndoStore::discard(self.dir(), durability)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scope_follows_links_and_wildcards() {
        let top = tempfile::tempdir().unwrap();
        let at = |path: &str| top.path().join(path);
        std::fs::create_dir(at("real")).unwrap();
        std::os::unix::fs::symlink("real", at("link")).unwrap();
        for watched in ["real", "link", "link/", "r*l"] {
            let scope = Scope::below([at(watched)]);
            assert!(scope.contains(&at("real/a")), "{watched}");
            assert!(scope.contains(&at("link/a")), "{watched}");
            assert!(!scope.contains(&at("really/a")), "{watched}");
        }
    }
}
